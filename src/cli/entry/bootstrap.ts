#!/usr/bin/env node
import { join } from 'node:path';
import { HELP } from '../../generated/help.ts';
import { hasAsset } from '../../util/assets.ts';
import { endOnClosedStreams } from '../streams.ts';
import { cacheName, loadScript } from './load-program.ts';

/** The version in `engines`, which npm does not enforce for users. An older one would crash halfway through a command. */
const OLDEST_NODE = 26;

const argv = process.argv.slice(2);
const help = prebuiltHelp();
const main = join(__dirname, 'main.cjs');
if (help !== undefined) {
  endOnClosedStreams();
  process.stdout.write(help);
} else if (Number.parseInt(process.versions.node, 10) < OLDEST_NODE) {
  fail(
    `bootstrap needs Node.js ${OLDEST_NODE} or later, but ${process.execPath} is ${process.versions.node}`,
    'install a newer one, and use it in scheduled jobs too; `bootstrap certs schedule` prints a new job for renewals',
  );
} else if (hasAsset(main)) {
  const program = loadScript(main, join(__dirname, cacheName())).exports() as typeof import('../main.ts');
  process.on('uncaughtException', program.crash);
  void program.main(argv);
} else {
  fail(
    `this copy of bootstrap is incomplete: ${main} is missing`,
    'copy the whole package folder, or create a symbolic link to this file',
  );
}

function fail(message: string, hint: string): void {
  process.stderr.write(`error: ${message}\n  ${hint}\n`);
  process.exitCode = 1;
}

/** The help text generated at build time, if only help was requested and the terminal is wide enough for it. */
function prebuiltHelp(): string | undefined {
  const last = argv.at(-1);
  const words = argv.slice(0, -1);
  const asked = last === undefined || last === '--help' || last === '-h';
  return asked && (process.stdout.columns ?? 80) >= 80 ? HELP[words.join(' ')] : undefined;
}

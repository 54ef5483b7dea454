#!/usr/bin/env node
import { join } from 'node:path';
import { HELP } from '../../generated/help.ts';
import { hasAsset } from '../../util/assets.ts';
import { endOnClosedStreams } from '../streams.ts';
import { cacheName, loadScript } from './load-program.ts';

const argv = process.argv.slice(2);
const help = prebuiltHelp();
if (help === undefined) {
  const main = join(__dirname, 'main.cjs');
  if (hasAsset(main)) {
    const program = loadScript(main, join(__dirname, cacheName())).exports() as typeof import('../main.ts');
    process.on('uncaughtException', program.crash);
    void program.main(argv);
  } else {
    process.stderr.write(
      `error: this copy of bootstrap is incomplete: ${main} is missing\n  copy the whole package folder, or create a symbolic link to this file\n`,
    );
    process.exitCode = 1;
  }
} else {
  endOnClosedStreams();
  process.stdout.write(help);
}

/** The help text generated at build time, if only help was requested and the terminal is wide enough for it. */
function prebuiltHelp(): string | undefined {
  const last = argv.at(-1);
  const words = argv.slice(0, -1);
  const asked = last === undefined || last === '--help' || last === '-h';
  return asked && (process.stdout.columns ?? 80) >= 80 ? HELP[words.join(' ')] : undefined;
}

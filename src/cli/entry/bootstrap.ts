#!/usr/bin/env node
import { join } from 'node:path';
import { HELP, VERSION } from '../../generated/help.ts';
import { hasAsset } from '../../util/assets.ts';
import { EXIT_STATUS } from '../../util/errors.ts';
import { endOnClosedStreams } from '../streams.ts';

/**
 * The file that Node.js starts. It prints prebuilt texts such as the help itself, and loads the large `main.cjs` only for other commands.
 */

/** The version in `engines`, which npm does not enforce for users. An older one would crash halfway through a command. */
const OLDEST_NODE = 26;

const argv = process.argv.slice(2);
const prebuilt = prebuiltOutput();
const main = join(__dirname, 'main.cjs');
if (prebuilt !== undefined) {
  endOnClosedStreams();
  process.stdout.write(prebuilt);
} else if (Number.parseInt(process.versions.node, 10) < OLDEST_NODE) {
  fail(
    `bootstrap needs Node.js ${OLDEST_NODE} or later, but ${process.execPath} is ${process.versions.node}`,
    'install a newer one, and use it in scheduled jobs too; `bootstrap certs schedule` prints a new job for renewals',
  );
} else if (hasAsset(main)) {
  void run();
} else {
  fail(
    `this copy of bootstrap is incomplete: ${main} is missing`,
    'copy the whole package folder, or create a symbolic link to this file',
  );
}

async function run(): Promise<void> {
  // imported only here, because these two files load modules of Node.js that the prebuilt output does not need
  const { loadProgram } = await import('./load-program.ts');
  const { delayOptimization } = await import('./v8-settings.ts');
  const program = loadProgram(__dirname);
  const { main, crash } = program.exports as typeof import('../main.ts');
  process.on('uncaughtException', crash);

  let isRunning = true;
  const hasFailed = () => !isRunning && process.exitCode !== 0 && process.exitCode !== EXIT_STATUS.difference;
  program.willRun(commandName(), hasFailed);
  const command = main(argv);
  // Change V8's settings only now: `main` begins by loading the modules of Node.js for its streams, and V8 accepts their compiled
  // code only with the default settings.
  delayOptimization();
  await command;
  isRunning = false;
}

/**
 * The command on the command line, such as `certs renew`. It is stored in the cache, so it has no arguments, which may be secret.
 */
function commandName(): string {
  let name = '';
  for (const word of argv) {
    const longer = name ? `${name} ${word}` : word;
    if (Object.hasOwn(HELP, longer)) name = longer;
  }
  return name;
}

function fail(message: string, hint: string): void {
  process.stderr.write(`error: ${message}\n  ${hint}\n`);
  process.exitCode = 1;
}

/** The text from the build, if only the version was requested, or only help and the terminal is wide enough for it. */
function prebuiltOutput(): string | undefined {
  if (argv.length === 1 && (argv[0] === '--version' || argv[0] === '-V')) return `${VERSION}\n`;

  const last = argv.at(-1);
  const words = argv.slice(0, -1);
  const asked = last === undefined || last === '--help' || last === '-h';
  return asked && (process.stdout.columns ?? 80) >= 80 ? HELP[words.join(' ')] : undefined;
}

import { relative } from 'node:path';
import { CommanderError } from 'commander';
import type { KeyPool } from '../pki/x509/keys.ts';
import { forgetChanges } from '../util/changed.ts';
import { BootstrapError, EXIT_STATUS, firstError } from '../util/errors.ts';
import { convertFileError } from '../util/file-error.ts';
import { forgetSecrets, hasFilterFailed } from '../util/known-secrets.ts';
import { logFile } from '../util/log.ts';
import { commandFirst } from './command-first.ts';
import { type Io, processIo } from './io.ts';
import { Interrupted, reportError, reportErrorData } from './output/format.ts';
import { program } from './program.ts';
import { endOnClosedStreams, hasLostOutput } from './streams.ts';

/**
 * Runs a command line, prints the error if the command throws one, and sets the exit status.
 * @param typed the arguments without the program name
 */
export async function main(typed: readonly string[], keyPool?: KeyPool): Promise<void> {
  const argv = commandFirst(typed);
  const io = processIo({
    output: (['json', 'yaml'] as const).find((format) => format === readOption(argv, 'o', 'output').at(-1)),
    dir: readOption(argv, 'd', 'dir').at(-1),
    file: readOption(argv, 'f', 'file').at(-1),
    // `init` writes the profiles to the cluster file, so suggested commands do not need them
    profile: argv[0] === 'init' ? [] : readOption(argv, 'p', 'profile'),
    color: !argv.includes('--no-color'),
  });

  let status = 0;
  forgetChanges();
  forgetSecrets();
  endOnClosedStreams(() => status);
  // the exit status if the event loop becomes empty before the command has finished
  process.exitCode = EXIT_STATUS.internal;

  try {
    requireWorkingDirectory();
    const root = program((exitStatus) => {
      status = exitStatus;
    }, argv[0]);
    // the pool travels as an option, because commands pass their options on to `workspaceFor`, which needs it
    if (keyPool) root.setOptionValue('keyPool', keyPool);
    await root.parseAsync(argv, { from: 'user' });
  } catch (error) {
    io.progress('');
    status = await reportFailure(convertFileError(firstError(error)), argv, io);
  }

  // a command has failed after all if a text was withheld because its secrets could not be hidden, or if output was lost
  const hasCompleted = status === 0 || status === EXIT_STATUS.difference;
  if (hasCompleted && hasFilterFailed()) status = EXIT_STATUS.internal;
  else if (hasCompleted && hasLostOutput()) status = EXIT_STATUS.failed;
  process.exitCode = status;
}

/** Prints the error and returns the exit status. */
async function reportFailure(error: unknown, argv: readonly string[], io: Io): Promise<number> {
  if (error instanceof Interrupted) {
    io.err(error.message);
    if (error.hint) io.err(`  ${error.hint}`);
    return error.status;
  }
  if (error instanceof CommanderError) {
    // --help and --version
    if (error.exitCode === 0) return 0;
    const message = error.code === 'commander.help' ? 'no command given' : error.message.replace(/^error: /, '');
    // commander has already printed its message
    reportErrorData(new BootstrapError('usage', message), io);
    return EXIT_STATUS.usage;
  }
  if (!(error instanceof BootstrapError)) return reportBug(error, argv, io);

  reportError(error, io);
  // the log of actions on the nodes may help to find the cause
  const isLocal = ['usage', 'cluster-file', 'locked'].includes(error.code);
  const log = isLocal ? undefined : logFile();
  if (log !== undefined) io.err(`  Log of all actions on the nodes: ${relative(process.cwd(), log)}`);
  reportErrorData(error, io);
  return EXIT_STATUS[error.code];
}

async function reportBug(thrown: unknown, argv: readonly string[], io: Io): Promise<number> {
  const { recordInternalError } = await import('./internal-error.ts');
  const error = recordInternalError(thrown);
  const log = logFile();

  io.err(`${io.color.red('internal error:')} ${error.name}: ${error.message}`);
  if (log === undefined || argv.includes('--verbose') || argv.includes('-v')) io.err(error.stack ?? '');
  const evidence = log === undefined ? 'this output' : `the stack trace in ${relative(process.cwd(), log)}`;
  io.err(`  This is a bug in bootstrap. Please report it with ${evidence}`);
  reportErrorData(error, io);
  return EXIT_STATUS.internal;
}

let isCrashing = false;

/** Exits after an error that no command can catch, such as one in a timer. Node.js would print a line of the minified program. */
export async function crash(thrown: unknown): Promise<void> {
  // many promises can be rejected for one reason
  if (isCrashing) return;
  isCrashing = true;

  try {
    await reportBug(thrown, process.argv, processIo({ color: false }));
  } finally {
    process.exit(EXIT_STATUS.internal);
  }
}

/** The values of an option that error messages need. Read directly from the arguments, because parsing them may have failed. */
function readOption(argv: readonly string[], short: string, long: string): readonly string[] {
  // the arguments are joined with NUL, which none can contain, so that one pattern finds `-d x`, `-dx`, `--dir x` and `--dir=x`
  const option = new RegExp(`\\0(?:-${short}\\0?|--${long}[\\0=])([^\\0]+)`, 'g');
  return [...`\0${argv.join('\0')}`.matchAll(option)].map(([, value = '']) => value);
}

function requireWorkingDirectory(): void {
  try {
    process.cwd();
  } catch (cause) {
    throw new BootstrapError('failed', 'the working directory has been deleted', {
      hint: 'change to a different directory, for example with `cd /`',
      cause,
    });
  }
}

/**
 * Runs the shell scripts of `templates/node` on a node, and parses their output. A "verb" is a subcommand of such a script, and a
 * "record" is a line of its output, with tab-separated fields.
 */

import { join } from 'node:path';
import { readAdvice } from '../util/advice.ts';
import { readAsset } from '../util/assets.ts';
import { nothingChanged } from '../util/changed.ts';
import { BootstrapError, type ErrorCode } from '../util/errors.ts';
import { logAction } from '../util/log.ts';
import { MEBIBYTE, PROGRAM_STATUS } from '../util/run-program.ts';
import { INCLUDE, readScript } from '../util/shell-script.ts';
import { groupByKey } from '../util/text.ts';
import { FACTOR_VARIABLE, scaled, timeoutFactor } from '../util/timeouts.ts';
import type { CommandResult, Transport } from './transport.ts';

interface NodeScript {
  /** With all verbs, as it is installed on nodes. */
  readonly complete: Buffer;
  /** Without comments and the parts that the verb does not need, as it is sent. */
  forVerb(verb: string): Buffer;
}

const scripts = new Map<string, NodeScript>();

/**
 * Reads `node.sh` and its parts. A verb needs the part that defines `do_VERB`, and every part that a needed part lists in `# Uses:`.
 * @param packageDir the package's root, which contains `templates/`
 */
export const readNodeScript = (packageDir: string): NodeScript =>
  scripts.getOrInsertComputed(packageDir, () => assembleNodeScript(packageDir));

function assembleNodeScript(packageDir: string): NodeScript {
  const dir = join(packageDir, 'templates', 'node');
  const text = String(readAsset(join(dir, 'node.sh')));
  const parts = new Map([...text.matchAll(INCLUDE)].map(([, name = '']) => [name, String(readAsset(join(dir, name)))]));
  const withParts = (names: { has(name: string): boolean }) =>
    text.replace(INCLUDE, (_, name: string) => (names.has(name) ? (parts.get(name) ?? '') : ''));

  const reduceTo = (verb: string) => {
    const definition = `\ndo_${verb.replaceAll('-', '_')}() `;
    const needed = new Set([...parts.keys()].filter((name) => parts.get(name)?.includes(definition)));
    // the loop also visits the parts that it adds
    for (const name of needed) {
      const uses = /^# Uses: (.*)/.exec(parts.get(name) ?? '')?.[1]?.split(' ') ?? [];
      for (const used of uses) needed.add(`parts/${used}.sh`);
    }
    return Buffer.from(withParts(needed).replace(/^ *#.*\n/gm, ''));
  };

  const reduced = new Map<string, Buffer>();
  return {
    complete: Buffer.from(withParts(parts)),
    forVerb: (verb) => reduced.getOrInsertComputed(verb, () => reduceTo(verb)),
  };
}

/**
 * The command that runs a script. The script is sent through standard input, followed by the input of the verb, so that it is not
 * installed on the node and process lists stay short. `dd` reads exactly the given number of bytes, unlike some versions of
 * `head -c` (uutils reads ahead on a pipe) and the shell itself. The command ends with `exit 70`, so that a truncated script is an
 * error.
 */
export function scriptCommand(
  script: Buffer,
  verb: string,
  args: readonly string[],
  payload: Buffer = Buffer.alloc(0),
): { readonly argv: readonly string[]; readonly input: Buffer } {
  // sudo does not pass the environment on
  const factorAssignment = timeoutFactor() > 1 ? `${FACTOR_VARIABLE}=${timeoutFactor()}; ` : '';
  const loader = `${factorAssignment}s=$(dd bs=${script.length} count=1 iflag=fullblock status=none) && eval "$s"; exit 70`;
  return { argv: ['sh', '-c', loader, 'bootstrap', verb, ...args], input: Buffer.concat([script, payload]) };
}

/** Where the scripts are, and what interrupts them. */
export interface ScriptOptions {
  /** The root of this package, which contains `templates/`. */
  readonly packageDir: string;
  readonly signal: AbortSignal;
  /** Shell commands that run before the script. */
  readonly preamble?: string;
}

interface ScriptCall {
  readonly name: 'firewall-sources.sh' | 'firewalld.sh' | 'packages.sh' | 'preflight.sh' | 'probe.sh' | 'updates.sh';
  readonly verb: string;
  readonly args: readonly string[];
  readonly payload?: Buffer | undefined;
  readonly seconds: number;
}

/** Verbs whose output ends with the line `end`. */
const VERBS_WITH_END_LINE = ['look', 'recheck', 'diagnose', 'probe', 'copied'];

/** The lines of a script's output by their first word, with their other fields, which are separated by tabs. */
export type Records = ReadonlyMap<string, readonly (readonly string[])[]>;

/**
 * Runs a script that needs no lock on the node, and logs it.
 * @throws BootstrapError with its error output if it fails
 */
export async function runScript(
  transport: Transport,
  { packageDir, signal, preamble = '' }: Partial<ScriptOptions> & Pick<ScriptOptions, 'packageDir'>,
  { name, verb, args, payload, seconds }: ScriptCall,
): Promise<Records> {
  const script = Buffer.from(preamble + readScript(join(packageDir, 'templates', 'node', name)));
  const { argv, input } = scriptCommand(script, verb, args, payload);
  const { status, stdout, stderr } = await logAction(
    `${transport.node}: ${name} ${verb} ${args.join(' ')}`.slice(0, 150),
    () => transport.run(argv, { input, seconds, ...(signal && { signal }) }),
    (result) => `exit ${result.status}`,
  );

  const records = readRecords(stdout);
  if (status !== 0) throw scriptError(transport.node, `${name} ${verb}`, seconds, { status, stderr });
  if (VERBS_WITH_END_LINE.includes(verb) && !records.has('end'))
    throw new BootstrapError('failed', `the output of ${name} ${verb} is incomplete`, { node: transport.node });
  return records;
}

/** The script prints this phrase, but knows only its own node and step. `nothingChanged` adapts it to the entire run. */
const UNCHANGED_NODE = 'nothing was changed';

/** Converts a failed run of a script to an error for the user. */
export function scriptError(
  node: string,
  command: string,
  seconds: number,
  { status, stderr }: Pick<CommandResult, 'status' | 'stderr'>,
): BootstrapError {
  if (status === PROGRAM_STATUS.timedOut)
    return new BootstrapError('failed', `${command} took longer than ${scaled(seconds)} s on the node`, {
      node,
      timedOut: true,
      hint: 'run the same command again to resume',
    });

  // The scripts exit with 75 for a held lock, 76 for a rejected change, and 64 for wrong arguments. 70 means a truncated script.
  const codeByExitStatus: Readonly<Record<number, ErrorCode>> = {
    75: 'locked',
    76: 'refused',
    64: 'internal',
    70: 'internal',
  };
  const reported = readAdvice(stderr.trim().replaceAll(UNCHANGED_NODE, nothingChanged()));
  // indented, so that its lines are not mistaken for our own
  const text =
    reported.replaceAll('\n', '\n  ') || `\`${command}\` failed with status ${status} on the node, without a message`;
  return new BootstrapError(codeByExitStatus[status] ?? 'failed', text, { node });
}

function readRecords(output: Buffer | string): Records {
  const lines = String(output).split('\n');
  return groupByKey(lines.map((line) => line.split('\t')).map(([word = '', ...fields]) => [word, fields]));
}

/** Returns the other fields of all lines that begin with this word. */
export type RecordLookup = (word: string) => readonly (readonly string[])[];

/** Finds lines of a script's output by their first word. */
export function recordsIn(output: Buffer | string): RecordLookup {
  const records = readRecords(output);
  return (word) => records.get(word) ?? [];
}

/** Bytes per transfer, limited so that each one completes within the timeout of its verb. */
export const PART_BYTES = 16 * MEBIBYTE;

/** Sends a local file in several parts. */
export async function sendInParts(
  pieces: AsyncIterable<Buffer>,
  send: (offset: number, part: Buffer) => Promise<unknown>,
): Promise<void> {
  let offset = 0;
  let buffered: Buffer[] = [];
  const flush = async () => {
    const part = Buffer.concat(buffered);
    buffered = [];
    await send(offset, part);
    offset += part.length;
  };

  let bytesRead = 0;
  for await (const piece of pieces) {
    buffered.push(piece);
    bytesRead += piece.length;
    if (bytesRead - offset >= PART_BYTES) await flush();
  }
  if (buffered.length) await flush();
}

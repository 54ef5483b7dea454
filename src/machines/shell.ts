/** A long-lived shell on a node that runs one command after another. Random marks in its output show where each result ends. */

import { randomBytes } from 'node:crypto';
import type { Readable } from 'node:stream';
import { posixQuoted } from '../util/posix-quote.ts';
import { PROGRAM_STATUS, type Program, startProgram } from '../util/run-program.ts';

/** A random word that cannot appear in other output. */
export const newMark = (): string => `bootstrap-${randomBytes(8).toString('hex')}`;

/** Quotes a command for the login shell of the node. */
export const shellLine = (argv: readonly string[], sudo: boolean): string =>
  [...(sudo ? ['sudo', '-n', '--'] : []), ...argv].map(posixQuoted).join(' ');

/**
 * Runs one command after the other, until its input ends. It is one line without `!`, because the login shell may be csh.
 * - Each request is a line that starts with the shell's key, so that input of a command is never mistaken for a request.
 * - Marks enclose the output of the command on both streams. The last one has the exit status.
 * - The command starts only after the first mark was acknowledged. Before that, it is safe to try a different shell.
 * - `dd` reads the complete input, even if the command does not. Without the third descriptor, the shell would give it none.
 * - `timeout` creates a process group, so its process ID is enough to terminate the command from another shell.
 *
 * Variables: k = key, w and l = first word and rest of the line, m = mark, n = timeout in seconds, b and c = block size and count of
 * the input, a = argument (see `encodeArgument`), p = process ID, s = exit status.
 */
const LOOP = [
  'k=$1; exec 3<&0',
  'while read -r w l && [ "$w" = "$k" ]; do eval "set -- $l"; m=$1 n=$2 b=$3 c=$4; shift 4',
  'for a do case $a in %b*) a=$(printf %b. "${a#%b}"); a=${a%.} ;; esac; set -- "$@" "$a"; shift; done',
  'echo "$m"; echo "$m" >&2; read -r w || exit',
  'dd "bs=$b" "count=$c" iflag=fullblock status=none <&3 2>/dev/null | timeout -k 5 "$n" "$@" 3<&- & p=$! ',
  'echo "$m pids $p $$" >&2; wait "$p"; s=$?; wait; echo "$m end $s"; echo "$m end $s" >&2; done',
].join('; ');

/** A request is one line of printable ASCII. LOOP decodes arguments that contain other characters. */
function encodeArgument(word: string): string {
  if (/^(?!%b)[ -~]*$/.test(word)) return word;
  const octal = (byte: number) => `\\0${byte.toString(8).padStart(3, '0')}`;
  return `%b${word.replace(/[^ -~]+|\\/g, (odd) => Array.from(Buffer.from(odd), octal).join(''))}`;
}

export interface ShellRequest {
  readonly argv: readonly string[];
  readonly input: Buffer | undefined;
  readonly seconds: number;
  /** Stops waiting for the result. The command may still run. */
  readonly signal: AbortSignal;
  /** Maximum size of each output. */
  readonly maxBytes: number;
  readonly onTooMuch: () => void;
  /** Called with the process IDs of the command and the shell on the node. */
  readonly onPids: (pids: readonly string[]) => void;
}

export interface ShellResult {
  /** Whether the command may have started. Otherwise, the output is that of ssh, the login shell and sudo. */
  readonly began: boolean;
  /** The exit status of the command, if known. */
  readonly status: number | undefined;
  readonly stdout: Buffer;
  readonly stderr: string;
  /** The exit status of the local process, if it has exited; ssh returns 255 if it fails itself. */
  readonly localStatus: number | null | undefined;
}

export interface Shell {
  run(request: ShellRequest): Promise<ShellResult>;
  close(): void;
}

/**
 * Starts a root shell on a node for many commands: a new ssh process, login shell and sudo would take longer than most of them.
 * @param words the local command that runs a line in the login shell of the node
 */
export async function openShell(words: (line: string) => readonly string[], sudo: boolean): Promise<Shell> {
  const key = newMark();
  return attachShell(await startProgram(words(shellLine(shellCommand(key), sudo))), key);
}

/**
 * The command that is the shell on the node.
 * @param key a `newMark`
 */
export const shellCommand = (key: string): readonly string[] => ['sh', '-c', LOOP, 'sh', key];

/** Uses a local process that runs `shellCommand` on a node. */
export function attachShell(child: Program, key: string): Shell {
  const { stdin, stdout, stderr } = child;
  let localStatus: number | null | undefined;
  // set by each `run`; called when its command or the local process has ended
  let stopWaiting = () => {};
  const onProcessExit = (status: number | null) => {
    localStatus ??= status;
    stopWaiting();
  };
  child.on('close', onProcessExit).on('error', () => onProcessExit(PROGRAM_STATUS.notFound));

  async function run({ argv, input, seconds, signal, maxBytes, onTooMuch, onPids }: ShellRequest) {
    const mark = newMark();
    const endLine = new RegExp(`${mark} end (\\d+)\\n`);
    const pidsLine = new RegExp(`${mark} pids (\\d+ \\d+)\\n`);
    const unfinished = new Set([stdout, stderr]);
    let began = false;

    // When the first mark arrives, an empty line lets the shell start the command (see `LOOP`). The input follows it.
    const acknowledgeStart = (stream: Readable, tail: string) => {
      if (began || stream !== stdout || !tail.includes(`${mark}\n`)) return;
      began = true;
      stdin.write('\n');
      if (input) stdin.write(input);
    };

    const finish = (stream: Readable) => {
      const wasUnfinished = unfinished.delete(stream);
      if (wasUnfinished && !unfinished.size) stopWaiting();
    };

    // Collects the output of one stream until its end mark, and watches it for the other marks.
    const collect = (stream: Readable) => {
      const chunks: Buffer[] = [];
      let bytes = 0;
      let tail = '';
      stream.on('data', (chunk: Buffer) => {
        chunks.push(chunk);
        bytes += chunk.length;
        // a mark can be split between two chunks
        tail = tail.slice(-2 * mark.length) + chunk.toString('latin1');

        acknowledgeStart(stream, tail);
        const found = pidsLine.exec(tail)?.[1];
        if (found) onPids(found.split(' '));

        if (bytes > maxBytes) {
          stream.destroy();
          onTooMuch();
        } else if (endLine.test(tail)) {
          finish(stream);
        }
      });
      return chunks;
    };

    const stdoutChunks = collect(stdout);
    const stderrChunks = collect(stderr);
    // the block size and the number of blocks for `dd`
    const size = input?.length ? [input.length, 1] : [1, 0];
    const words = [mark, seconds, ...size, ...argv.map(encodeArgument)].map(String);
    stdin.write(`${key} ${shellLine(words, false)}\n`);

    await new Promise<void>((resolve) => {
      stopWaiting = () => resolve();
      signal.addEventListener('abort', stopWaiting);
      if (localStatus !== undefined) resolve();
    });
    signal.removeEventListener('abort', stopWaiting);
    for (const stream of [stdout, stderr]) stream.removeAllListeners('data');

    const stderrText = Buffer.concat(stderrChunks).toString('utf8');
    return {
      began,
      status: unfinished.size ? undefined : Number(endLine.exec(stderrText)?.[1]),
      stdout: betweenMarks(mark, Buffer.concat(stdoutChunks)),
      stderr: String(betweenMarks(mark, Buffer.from(stderrText.replace(pidsLine, '')))).replace(/\n+$/, ''),
      localStatus,
    };
  }

  return {
    run,
    close(): void {
      for (const stream of [stdin, stdout, stderr]) stream.destroy();
      child.kill();
    },
  };
}

/** The output of the command. If a mark is missing, nothing is cut off at that end. */
function betweenMarks(mark: string, all: Buffer): Buffer {
  const first = all.indexOf(`${mark}\n`);
  const last = all.lastIndexOf(`${mark} end `);
  return all.subarray(first < 0 ? 0 : first + mark.length + 1, last < 0 ? undefined : last);
}

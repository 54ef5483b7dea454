import { type ChildProcess, spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { RIG, RIG_SCRIPTS, ROOT } from './places.ts';

export interface Ran {
  readonly status: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

const SCRIPT = join(RIG_SCRIPTS, 'rig');

/** Starts the script of the rig, without input unless `stdin` is `pipe`. */
export function startRig(args: readonly string[], stdin: 'ignore' | 'pipe' = 'ignore', cwd = ROOT): ChildProcess {
  return spawn(SCRIPT, args, { cwd, env: { ...process.env, RIG }, stdio: [stdin, 'pipe', 'pipe'] });
}

/** Waits until a process exits. */
export function ended(child: ChildProcess): Promise<Ran> {
  return new Promise((resolve, reject) => {
    let stdout = '';
    let stderr = '';
    child.stdout?.setEncoding('utf8').on('data', (part) => {
      stdout += part;
    });
    child.stderr?.setEncoding('utf8').on('data', (part) => {
      stderr += part;
    });
    child.on('error', reject);
    child.on('close', (status) => resolve({ status, stdout, stderr }));
  });
}

export async function tryRig(...args: readonly string[]): Promise<Ran> {
  return ended(startRig(args));
}

/** @throws Error with the output if the command fails */
export async function rig(...args: readonly string[]): Promise<string> {
  const { status, stdout, stderr } = await tryRig(...args);
  if (status !== 0) throw new Error(`rig ${args.join(' ')}: status ${status}\n${stdout}${stderr}`);
  return stdout;
}

/** Runs a shell command as root in the namespaces of a host, without SSH. */
export const inHost = (host: string, command: string): Promise<string> => rig('exec', host, 'sh', '-c', command);

/** Runs a program in the administrator's network namespace, which can connect to all hosts. */
export const admin = (...argv: readonly string[]): Promise<string> => rig('admin', ...argv);

/** Returns the load averages of this machine, such as `0.52 1.80 2.04`. */
export function load(): string {
  return readFileSync('/proc/loadavg', 'utf8').split(' ').slice(0, 3).join(' ');
}

import { spawn } from 'node:child_process';
import { appendFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { shellQuoted } from '../../src/util/posix-quote.ts';
import type { Options } from './options.ts';
import { type Machine, NAME } from './readme.ts';

const FACTOR = Number(process.env['BOOTSTRAP_TIMEOUT_FACTOR']) || 1;
/** In milliseconds: for one call of ssh or kubectl, for an effect to show, and for a command of `bootstrap`. */
const LIMITS = { call: 60_000 * FACTOR, effect: 300_000 * FACTOR, command: 3_600_000 * FACTOR };

interface How {
  /** The expected exit statuses; default: 0. */
  readonly status?: readonly number[];
  /** A short query, whose output is only logged. */
  readonly quiet?: boolean;
  readonly input?: string;
}

export type Session = ReturnType<typeof openSession>;

/** Runs commands in `dir`, and logs them to acceptance.log there. The signal interrupts them. */
export function openSession(dir: string, { sshConfig }: Options, signal: AbortSignal) {
  const log = (text: string) => appendFileSync(join(dir, 'acceptance.log'), text);
  const say = (text: string) => {
    log(text);
    process.stderr.write(text);
  };

  /** @returns stdout @throws Error with the command and its reason */
  async function shell(command: string, { status = [0], quiet = false, input = '' }: How = {}): Promise<string> {
    signal.throwIfAborted();
    const show = quiet ? log : say;
    show(`$ ${command}\n`);
    // KUBECONFIG: never the user's own cluster. detached: Ctrl-C must arrive once, not also from the terminal
    const env = { ...process.env, KUBECONFIG: join(dir, NAME, 'admin.conf') };
    // with exec, the program has finished its cleanup when the child exits
    const line = command.includes(' && ') ? command : `exec ${command}`;
    const child = spawn('sh', ['-c', line], { cwd: dir, env, detached: true });
    const output = { stdout: '', stderr: '' };
    for (const stream of ['stdout', 'stderr'] as const)
      child[stream].setEncoding('utf8').on('data', (text: string) => {
        output[stream] += text;
        show(text);
      });
    child.stdin.on('error', () => {}).end(input);
    const interrupt = () => signalGroup(child.pid, 'SIGINT');
    signal.addEventListener('abort', interrupt);
    const limit = quiet ? LIMITS.call : LIMITS.command;
    const timer = setTimeout(() => {
      output.stderr += `\nerror: no result after ${limit / 1000} s`;
      signalGroup(child.pid, 'SIGKILL');
    }, limit);
    const code = await new Promise((resolve, reject) => child.on('error', reject).on('close', resolve)).finally(() => {
      clearTimeout(timer);
      signal.removeEventListener('abort', interrupt);
    });
    signal.throwIfAborted();
    if (status.some((each) => each === code)) return output.stdout.trim();
    const name = /^(?:ssh|bootstrap \w+|kubectl \w+)/.exec(command)?.[0] ?? command;
    const exit = code === null ? 'was terminated' : `exited with ${code}${code === 0 ? ` instead of ${status}` : ''}`;
    throw new Error(`\`${name}\` ${exit}: ${reasonIn(output.stderr.trim() || output.stdout.trim())}`);
  }

  const run = (words: readonly string[], how?: How) => shell(words.map(shellQuoted).join(' '), how);

  /** Runs a command as the user of the login. */
  const ssh = ({ name, user, host }: Machine, command: string, input = '') => {
    const settings = ['BatchMode=yes', 'StrictHostKeyChecking=accept-new', `ConnectTimeout=${Math.ceil(15 * FACTOR)}`];
    const options = [...(sshConfig ? ['-F', sshConfig] : []), ...settings.flatMap((each) => ['-o', each])];
    return run(['ssh', ...options, '-l', user, host, command], { quiet: true, input }).catch((error: Error) => {
      throw new Error(`${name} (${host}): ${error.message}`);
    });
  };

  return {
    dir,
    say,
    shell,
    ssh,
    bootstrap: (args: readonly string[], how?: How) => run(['bootstrap', ...args, '--dir', NAME], how),
    kubectl: (args: readonly string[], input = '') => run(['kubectl', ...args], { quiet: true, input }),
    /** The script is sent as input, because the login shell can be any. */
    asRoot: (machine: Machine, script: string) =>
      ssh(machine, machine.user === 'root' ? 'sh' : 'sudo -n sh', `PATH=$PATH:/usr/sbin:/sbin\n${script}\n`),
    /** Repeats a check until it throws no error. */
    async eventually(what: string, check: () => Promise<unknown>): Promise<void> {
      say(`checking that ${what}\n`);
      const end = performance.now() + LIMITS.effect;
      for (;;) {
        try {
          return void (await check());
        } catch (error) {
          if (performance.now() > end) throw new Error(`timed out waiting until ${what}: ${(error as Error).message}`);
        }
        await sleep(3000, undefined, { signal });
      }
    },
  };
}

function reasonIn(output: string): string {
  const lines = output.split('\n');
  return (lines.find((line) => /^error\b/i.test(line)) ?? lines.at(-1))?.trim() || 'no output';
}

function signalGroup(pid: number | undefined, signal: NodeJS.Signals): void {
  try {
    if (pid !== undefined) process.kill(-pid, signal);
  } catch {
    // it has already exited
  }
}

import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';
import { MessageChannel, receiveMessageOnPort, SHARE_ENV, Worker } from 'node:worker_threads';
import { onTestFinished, vi } from 'vitest';
import { keyPool } from './keys.ts';

/** The built program. `npm test` builds it first. */
export const BOOTSTRAP = fileURLToPath(new URL('../../dist/bootstrap.cjs', import.meta.url));

/** The original working directory. */
const FOUND = process.cwd();

/** Time limit of a command on a machine with ten times its capacity of work. */
const TIMEOUT_MS = 180_000;

export interface Ran {
  readonly status: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

/**
 * Leaves out the note of `init` and `upgrade` on a version's end of life, so that no test depends on today's date. To see it, use
 * `bootstrapHere` with a fake date.
 */
const onAnyDate = (ran: Ran): Ran => ({
  ...ran,
  stderr: ran.stderr.replace(/^Kubernetes \S+ \w+ its end of life .*\n/gm, ''),
});

const MANUAL = fileURLToPath(new URL('../../docs/', import.meta.url));

/** Shortens the paths of the manual, so that no line width depends on the place of the repository. */
const inAnyPlace = (ran: Ran): Ran => ({
  ...ran,
  stdout: ran.stdout.replaceAll(MANUAL, 'docs/'),
  stderr: ran.stderr.replaceAll(MANUAL, 'docs/'),
});

/** Runs `bootstrap` in a separate process without a terminal, for tests of the process or the package. */
export function bootstrapProcess(cwd: string, ...args: readonly string[]): Ran {
  const { status, stdout, stderr } = spawnSync(process.execPath, [BOOTSTRAP, ...args], {
    cwd,
    encoding: 'utf8',
    timeout: TIMEOUT_MS,
  });
  return onAnyDate({ status, stdout, stderr });
}

/** Runs `bootstrap` in a thread that has already loaded the program, which takes a fifth of the time. */
export function bootstrap(cwd: string, ...args: readonly string[]): Ran {
  return bootstrapWith({}, cwd, ...args);
}

/** Runs `bootstrap` in the thread with these environment variables. */
export function bootstrapWith(env: NodeJS.ProcessEnv, cwd: string, ...args: readonly string[]): Ran {
  const found = Object.keys(env).map((name) => [name, process.env[name]] as const);
  process.chdir(cwd);
  try {
    Object.assign(process.env, env);
    return inAnyPlace(onAnyDate(runInThread(args)));
  } finally {
    process.chdir(FOUND);
    for (const [name, value] of found) {
      if (value === undefined) delete process.env[name];
      else process.env[name] = value;
    }
  }
}

let thread: Worker | undefined;
const ended = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));

function runInThread(args: readonly string[]): Ran {
  // working directory and environment belong to the whole process
  thread ??= new Worker(new URL('program-thread.cjs', import.meta.url), {
    env: SHARE_ENV,
    execArgv: [],
    workerData: { program: BOOTSTRAP, ended },
  });
  thread.unref();
  const { port1, port2 } = new MessageChannel();
  Atomics.store(ended, 0, 0);
  thread.postMessage({ args, answer: port2 }, [port2]);
  // the notification of the previous command can come this late
  while (Atomics.wait(ended, 0, 0, TIMEOUT_MS) === 'ok');
  const answer: { readonly ran: Ran; readonly last: boolean } | undefined = receiveMessageOnPort(port1)?.message;
  port1.close();
  if (!answer || answer.last) {
    void thread.terminate();
    thread = undefined;
  }
  return answer?.ran ?? { status: null, stdout: '', stderr: '' };
}

/** Runs the source code in the test process, for tests that mock modules or the clock. */
export async function bootstrapHere(cwd: string, ...args: readonly string[]): Promise<Ran> {
  const { main } = await import('../../src/cli/main.ts');
  const streams = [process.stdout, process.stderr] as const;
  const printed = streams.map(() => '');
  const spies = streams.map((stream, i) =>
    vi.spyOn(stream, 'write').mockImplementation((chunk) => {
      printed[i] += chunk.toString();
      return true;
    }),
  );
  const listeners = streams.map((stream) => stream.listeners('error'));
  const exitCode = process.exitCode;
  process.chdir(cwd);
  try {
    await main(args, keyPool);
    const [stdout = '', stderr = ''] = printed;
    const ran = { status: Number(process.exitCode), stdout, stderr };
    return vi.isFakeTimers() ? ran : onAnyDate(ran);
  } finally {
    process.chdir(FOUND);
    process.exitCode = exitCode;
    for (const spy of spies) spy.mockRestore();
    for (const [i, stream] of streams.entries()) {
      for (const listener of stream.listeners('error'))
        if (!listeners[i]?.includes(listener)) stream.removeListener('error', listener as () => void);
    }
  }
}

/** Starts `bootstrap` in the background. */
export function startBootstrap(cwd: string, ...args: readonly string[]): ChildProcess {
  return spawn(process.execPath, [BOOTSTRAP, ...args], { cwd, stdio: 'ignore' });
}

/** An empty directory that is removed after the test. */
export function emptyDir(): string {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-test-'));
  onTestFinished(() => rmSync(dir, { recursive: true, force: true }));
  return dir;
}

/** A directory with this cluster file. */
export function clusterDir(text: string): string {
  const dir = emptyDir();
  writeFileSync(join(dir, 'cluster.yaml'), text);
  return dir;
}

/** Relative paths of all files below a directory, sorted. */
export function filesOf(dir: string): readonly string[] {
  return readdirSync(dir, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => relative(dir, join(entry.parentPath, entry.name)))
    .sort();
}

/** Files of a directory that `git add .` would add. */
export function inGit(dir: string): readonly string[] {
  const git = (...args: readonly string[]) => spawnSync('git', args, { cwd: dir, encoding: 'utf8' }).stdout;
  git('init', '-q');
  git('add', '.');
  const files = git('ls-files').split('\n').filter(Boolean);
  rmSync(join(dir, '.git'), { recursive: true });
  return files;
}

/** Path → mode and SHA-256 of everything below a directory except `logs/`, which also changes in failed runs. */
export function snapshot(dir: string): Readonly<Record<string, string>> {
  return Object.fromEntries(
    filesOf(dir)
      .filter((path) => !path.startsWith('logs/'))
      .map((path) => {
        const mode = (statSync(join(dir, path)).mode & 0o7777).toString(8);
        return [
          path,
          `${mode} ${createHash('sha256')
            .update(readFileSync(join(dir, path)))
            .digest('hex')}`,
        ];
      }),
  );
}

/** Options of `init` for a cluster file without the protections. */
export const WITHOUT_DEFAULTS = [
  'podSecurity',
  'networking.networkPolicy',
  'networking.blockMetadata',
  'networking.firewallSources',
  'encryption',
  'pki.extendOnNodes',
  'etcd.backup',
].flatMap((field) => ['--set', `spec.${field}=null`]);

export const HA_OPTIONS = [
  '--profile',
  'ha',
  '--endpoint',
  'api.example.com',
  '--node',
  'cp1=10.0.0.11',
  '--node',
  'cp2=10.0.0.12',
  '--node',
  'cp3=10.0.0.13',
] as const;

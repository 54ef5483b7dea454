import type { ChildProcess } from 'node:child_process';
import { join } from 'node:path';
import type { Followed } from '../programs/follower.ts';
import type { Requests } from '../programs/no-retries.ts';
import type { Visited } from '../programs/visitor.ts';
import type { Watched } from '../programs/watcher.ts';
import type { Written } from '../programs/writer.ts';
import { NODE_ADDRESSES } from './cluster.ts';
import { CLUSTER, ROOT } from './places.ts';
import { ended, startRig } from './rig.ts';

export interface CheckResult<T> {
  readonly did: T;
  readonly written: Written;
  readonly followed: Followed;
  readonly visited: Visited;
  readonly watched: Watched;
}

/**
 * Runs some work while test clients use the control-plane endpoint: one writes every 50 ms, two read what it writes, and new ones
 * connect every 100 ms. The state of all control-plane nodes is checked every 250 ms.
 */
export async function withTestClients<T>(
  work: () => Promise<T>,
  kubeconfig = join(CLUSTER, 'admin.conf'),
): Promise<CheckResult<T>> {
  const writer = await startProgram<Written>('writer', kubeconfig);
  const follower = await startProgram<Followed>('follower', kubeconfig);
  const visitor = await startProgram<Visited>('visitor', kubeconfig);
  const watcher = await startWatcher();
  try {
    const did = await work();
    const written = await writer.found();
    // the watch needs some time to report the last write
    await new Promise((resolve) => setTimeout(resolve, 2000));
    const visited = await visitor.found();
    return { did, written, visited, followed: await follower.found(), watched: await watcher.found() };
  } finally {
    writer.stop();
    follower.stop();
    visitor.stop();
    watcher.stop();
  }
}

/** Runs some work while a client writes to these servers, such as `10.99.0.11:6443`, and does not retry. */
export async function withoutRetries<T>(servers: readonly string[], work: () => Promise<T>, perSecond = 10) {
  const client = await startProgram<Requests>('no-retries', join(CLUSTER, 'admin.conf'), `${perSecond}`, ...servers);
  try {
    const did = await work();
    const { writes, checks } = await client.found();
    const failedOf = (requests: Requests['writes']) => requests.filter(({ error }) => error !== undefined);
    const [failed, slowest] = [failedOf(writes), Math.max(...writes.map(({ seconds }) => seconds))];
    const summary = `${failed.length} of ${writes.length} writes failed; the slowest took ${slowest.toFixed(1)} s`;
    const acknowledged = writes.flatMap(({ error, object }) => (error === undefined && object ? [object] : []));
    return { did, failed, acknowledged, slowest, summary, unready: failedOf(checks) };
  } finally {
    client.stop();
  }
}

/** Checks all control-plane nodes until `found` is called. */
export function startWatcher(): Promise<Program<Watched>> {
  return startProgram<Watched>(
    'watcher',
    CLUSTER,
    ...Object.entries(NODE_ADDRESSES).map(([name, address]) => `${name}=${address}`),
  );
}

interface Program<T> {
  /** Stops the program and returns its result. @throws Error if it failed */
  found(): Promise<T>;
  stop(): void;
}

export async function startProgram<T>(name: string, ...args: readonly string[]): Promise<Program<T>> {
  const file = join(ROOT, 'test/e2e/programs', `${name}.ts`);
  const child = startRig(['admin', process.execPath, file, ...args], 'pipe');
  const end = ended(child);
  await waitForStderr(child);
  return {
    found: async () => {
      child.stdin?.end();
      const { status, stdout, stderr } = await end;
      if (status !== 0) throw new Error(`${name}: status ${status}\n${stderr}`);
      return JSON.parse(stdout);
    },
    stop: () => void child.kill('SIGKILL'),
  };
}

/** Waits until a program writes to stderr, which it does when it is ready, or exits. `found` then reports the error. */
function waitForStderr(child: ChildProcess): Promise<void> {
  return new Promise((resolve) => {
    child.stderr?.once('data', () => resolve());
    child.once('close', () => resolve());
  });
}

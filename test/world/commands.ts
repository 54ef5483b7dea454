import { lstatSync, readdirSync } from 'node:fs';
import { join, relative } from 'node:path';
import { connect } from 'node:tls';
import { afterAll, beforeAll, expect, type RunnerTask, type RunnerTestCase, type RunnerTestSuite } from 'vitest';
import { bootstrapWith, type Ran } from '../support/cli.ts';
import { type Running, running } from '../support/running.ts';
import { type Json, listAt, textAt } from './json.ts';
import { startWorld, type World } from './world.ts';

/** Long enough for a machine with ten times the work that it can do; nothing here waits for it. */
export const TIMEOUT_MS = 180_000;

export interface RunOptions {
  readonly env?: Readonly<Record<string, string>>;
  /** The expected exit status. Any other one fails the test, which then shows the output. */
  readonly status?: number;
}

/** Runs `bootstrap` without a terminal. Of stderr that is left out which every cluster file of the world is warned about. */
export function run(dir: string, args: readonly string[], { env = {}, status }: RunOptions = {}): Ran {
  const found = bootstrapWith(env, dir, ...args);
  const ran = { ...found, stderr: withoutTheUsual(found.stderr) };
  expectCleanOutput(ran, args);
  if (status !== undefined) expect(ran.status, `bootstrap ${args.join(' ')}\n${ran.stdout}${ran.stderr}`).toBe(status);
  return ran;
}

/** Like `run`, but in the background. Its `said` has only stderr. */
export function begin(dir: string, args: readonly string[]): Running {
  const command = running(dir, ...args);
  const ended = command.ended.then((found) => {
    const ran = { ...found, stderr: withoutTheUsual(found.stderr) };
    expectCleanOutput(ran, args);
    return ran;
  });
  return { ...command, ended, said: () => command.output.stderr };
}

/** The world's apiservers listen on loopback only, and most of its clusters have no worker. */
function withoutTheUsual(stderr: string): string {
  return stderr
    .replace(/^warning: cluster\.yaml:.*: kube-apiserver listens on 127\.0\.0\.1 only, .*\n/gm, '')
    .replace(/^No node runs ordinary pods[\s\S]*?control-plane-`\.\n/m, '');
}

/** Checks what no command may print: a stack trace, a warning of Node.js, a secret, or control characters for a terminal. */
function expectCleanOutput({ status, stdout, stderr }: Ran, args: readonly string[]): void {
  const printed = `${stdout}${stderr}`;
  const what = `bootstrap ${args.join(' ')}\n${printed}`;
  expect(status, what).not.toBe(70);
  expect(printed, what).not.toMatch(/\n\s+at .+:\d+:\d+|\(node:\d+\)|Warning: |UnhandledPromise|undefined|\[object/);
  expect(printed, what).not.toMatch(/PRIVATE KEY|LS0tLS1CRUdJTiB[PER]/);
  expect(printed, what).not.toMatch(/[\u001b\r]/);
}

const testsIn = (suite: Readonly<RunnerTestSuite>): readonly RunnerTestCase[] =>
  suite.tasks.flatMap((task) => (task.type === 'suite' ? testsIn(task) : [task]));

/**
 * Makes the tests before the last selected one run too, although `-t` has filtered them out. Slow tests are not added to a quick one:
 * `npm test` skips them, so it cannot depend on them.
 */
function includeEarlierTests(suite: Readonly<RunnerTestSuite>): void {
  const tests = testsIn(suite);
  const last = tests.findLastIndex(({ mode }) => mode === 'run');
  const isNeeded = ({ mode, tags = [] }: RunnerTestCase) =>
    mode === 'skip' && tags.every((tag) => tests[last]?.tags?.includes(tag));
  for (const test of tests.slice(0, last).filter(isNeeded))
    for (let task: RunnerTask | undefined = test; task?.mode === 'skip'; task = task.suite) task.mode = 'run';
}

/**
 * A world for all tests of a `describe` block or file, in which `init` was run. Each test starts in the state that the previous one has left,
 * so `-t` also runs the tests before the selected one. To skip one of them, call `skip()` in it instead of using `test.runIf`.
 */
export function sharedWorld(nodes: number): () => World {
  let world: World | undefined;
  const ends: (() => Promise<void>)[] = [];
  // biome-ignore lint/correctness/noEmptyPattern: Vitest requires a pattern for the fixtures
  beforeAll(async ({}, suite) => {
    includeEarlierTests(suite);
    world = await startWorld({ nodes, whenOver: (stop) => ends.push(stop) });
    run(world.dir, ['init'], { status: 0 });
  }, TIMEOUT_MS);
  afterAll(async () => {
    for (const end of ends) await end();
  }, TIMEOUT_MS);
  return () => {
    if (!world) throw new Error('there is no world yet');
    return world;
  };
}

/** What runs on a node: process ids of its pods; and the systemctl commands for the kubelet. */
export function alive(world: World, node: string) {
  const pods = Object.entries(world.node(node).pods()).map(([name, { pid, running }]) => [name, running ? pid : 0]);
  return {
    pods: Object.fromEntries(pods) as Record<string, number>,
    systemctl: world
      .node(node)
      .systemctl()
      .filter((line) => /^(?!show|is-).*kubelet/.test(line)),
  };
}

/** The names in the certificate that an apiserver shows now. */
export const servedNames = (world: World): Promise<string> =>
  new Promise((resolve, reject) => {
    const port = world.ports('cp1').apiServer;
    const socket = connect({ host: '127.0.0.1', port, rejectUnauthorized: false }, () => {
      resolve(String(socket.getPeerCertificate().subjectaltname));
      socket.destroy();
    });
    socket.on('error', reject);
  });

/** Places where programs other than bootstrap write, below a node's root. */
const OTHERS = ['proc', 'run', 'tmp', 'var/log', 'var/lib/etcd', 'var/lib/kubelet/pods', 'var/lib/kubelet/pki'];

/** Path → mode, inode and time of the last change of every file and directory of a node that only bootstrap writes. */
export function marks(world: World, node: string): Readonly<Record<string, string>> {
  const { root } = world.node(node);
  const found: Record<string, string> = {};
  const visit = (path: string): void => {
    const name = relative(root, path);
    if (OTHERS.includes(name)) return;
    const { mode, ino, mtimeNs, size } = lstatSync(path, { bigint: true });
    const isDirectory = (mode & 0o170000n) === 0o040000n;
    // taking and giving back the lock makes and removes a file
    found[`/${name}`] = `${mode.toString(8)} ${isDirectory ? '' : `${ino} ${mtimeNs} ${size}`}`;
    if (isDirectory) for (const each of readdirSync(path)) visit(join(path, each));
  };
  visit(root);
  return found;
}

/** Names of the static pods that the API calls ready. */
export async function readyPods(world: World, through?: string): Promise<readonly string[]> {
  const { body } = await world.api(through).request('/api/v1/namespaces/kube-system/pods');
  return listAt(body, 'items')
    .filter((pod: Json) => textAt(pod, 'status', 'conditions', 0, 'status') === 'True')
    .map((pod: Json) => textAt(pod, 'metadata', 'name'))
    .sort();
}

/** The answer of `-o json`. */
export const parsed = ({ stdout }: Ran): Json => JSON.parse(stdout) as Json;

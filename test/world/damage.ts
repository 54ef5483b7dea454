import { execFileSync } from 'node:child_process';
import { closeSync, cpSync, openSync, readdirSync, readFileSync, rmSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { apiClient } from './api-client.ts';
import { listAt, textAt } from './json.ts';
import type { WorldNode } from './node.ts';
import { eventually, type World } from './world.ts';

const CONFIG_MAPS = '/api/v1/namespaces/default/configmaps';

export const dataOf = ({ root }: WorldNode): string => join(root, 'var/lib/etcd');

/** Overwrites a part of a file. */
function overwrite(path: string, offset: number, bytes: Buffer): void {
  const file = openSync(path, 'r+');
  writeSync(file, bytes, 0, bytes.length, offset);
  closeSync(file);
}

/** What power failures and failing disks do to a directory `member`. */
export const DAMAGES = {
  database: (member: string) => overwrite(join(member, 'snap/db'), 0, Buffer.alloc(8192)),
  log(member: string) {
    const [name = ''] = readdirSync(join(member, 'wal')).filter((each) => each.endsWith('.wal'));
    const path = join(member, 'wal', name);
    // inside of a record: etcd takes a wrong length for the end of the log
    overwrite(path, readFileSync(path).indexOf('/registry/'), Buffer.from('xxxx'));
  },
} as const;

/** Waits until the databases of these members contain a text: etcd writes them later than its log. */
export const awaitWritten = (nodes: readonly WorldNode[], text: string): Promise<void> =>
  eventually('the databases have it', () => nodes.every((node) => readFileSync(databaseOf(node)).includes(text)));

const databaseOf = (node: WorldNode): string => join(dataOf(node), 'member/snap/db');

/** Overwrites the beginning of a text in the database of a running member, which does not notice it. */
export function changeText(node: WorldNode, text: string, to: string): void {
  const bytes = readFileSync(databaseOf(node));
  for (let at = bytes.indexOf(text); at >= 0; at = bytes.indexOf(text, at + 1))
    overwrite(databaseOf(node), at, Buffer.from(to));
}

/** Raises the alarm CORRUPT for the member of a node, as the leader does. */
export async function raiseCorrupt(world: World, node: string): Promise<void> {
  const memberID = textAt(await callEtcd(world, 'maintenance/status', {}, node), 'header', 'member_id');
  await callEtcd(world, 'maintenance/alarm', { action: 'ACTIVATE', alarm: 'CORRUPT', memberID }, node);
}

/** Damages the data of these members at the same moment, and waits until each has been restarted and has failed. */
export async function damage(nodes: readonly WorldNode[], kind: keyof typeof DAMAGES = 'database'): Promise<void> {
  const before = nodes.map((node) => ({ node, pid: 0, starts: 0, ...node.pods()['etcd'] }));
  for (const { pid } of before) expect(pid).toBeGreaterThan(0);
  for (const { pid } of before) process.kill(pid, 'SIGSTOP');
  for (const { node } of before) DAMAGES[kind](join(dataOf(node), 'member'));
  for (const { pid } of before) process.kill(pid, 'SIGKILL');
  for (const { node, starts } of before) await awaitCrash(node, starts);
}

/** @param starts of its etcd before */
function hasCrashed(node: WorldNode, starts: number): boolean {
  const now = node.pods()['etcd'];
  return now !== undefined && now.starts > starts && !now.running;
}

export const awaitCrash = (node: WorldNode, starts: number): Promise<void> =>
  eventually(`etcd fails on ${node.name}`, () => hasCrashed(node, starts));

/**
 * Restarts a machine with an older copy of its etcd data.
 * @returns true when its API server can read from it again, false if its etcd fails
 */
export async function catchesUpFrom(world: World, node: WorldNode, copy: string): Promise<boolean> {
  await node.kill();
  const { starts = 0 } = node.pods()['etcd'] ?? {};
  rmSync(dataOf(node), { recursive: true });
  cpSync(copy, dataOf(node), { recursive: true });
  await node.start();
  let reads = false;
  await eventually(`etcd fails or catches up on ${node.name}`, async () => {
    if (hasCrashed(node, starts)) return true;
    const answer = await world
      .api(node.name)
      .request(CONFIG_MAPS, { timeoutMs: 1000 })
      .catch(() => undefined);
    reads = answer?.status === 200;
    return reads;
  });
  return reads;
}

/** Restarts a machine without the files of a cluster. @param more other directories that are lost */
export async function reinstall(node: WorldNode, ...more: readonly string[]): Promise<void> {
  await node.kill();
  for (const path of ['var/lib/etcd', 'var/lib/bootstrap', 'etc/kubernetes', 'etc/systemd', 'var/lib/kubelet', ...more])
    rmSync(join(node.root, path), { recursive: true, force: true });
  await node.start();
}

/** Runs the service of the timer for snapshots, with the paths of the node. */
export function takeScheduledSnapshot(node: WorldNode, PATH = process.env['PATH']): void {
  const unit = node.read('/etc/systemd/system/bootstrap-backup.service') ?? '';
  const [, , ...args] = (/^ExecStart=((?:.*\\\n)*.*)/m.exec(unit)?.[1] ?? '').split(/[\s\\]+/);
  const env = { PATH, BOOTSTRAP_NODE_ROOT: node.root };
  execFileSync('sh', [join(node.root, 'var/lib/bootstrap/node.sh'), ...args], { env, stdio: 'pipe' });
}

/** Calls the JSON API of the etcd member of a node, such as `kv/put`. */
export async function callEtcd(world: World, path: string, body = {}, node = 'cp1') {
  const [ca = '', cert = '', key = ''] = [
    'etcd/ca-bundle.crt',
    'apiserver-etcd-client.crt',
    'apiserver-etcd-client.key',
  ].map((name) => world.node(node).read(`/etc/kubernetes/pki/${name}`));
  const client = apiClient('127.0.0.1', world.ports(node).etcdClient, { ca, cert, key });
  return (await client.request(`/v3/${path}`, { method: 'POST', body })).body;
}

/** Creates a ConfigMap, to find out later which data the cluster has. */
export async function mark(world: World, name: string): Promise<void> {
  const body = { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name: `mark-${name}` } };
  const post = () => world.api().request(CONFIG_MAPS, { method: 'POST', body });
  await eventually('it is written', async () =>
    [201, 409].includes((await post().catch(() => undefined))?.status ?? 0),
  );
}

/** The names that were given to `mark`, according to the API server of a node. */
export async function marksOn(world: World, node = 'cp1'): Promise<readonly string[]> {
  const { body } = await world.api(node).request(CONFIG_MAPS, { timeoutMs: 20_000 });
  return listAt(body, 'items').flatMap((item) => /^mark-(.*)/.exec(textAt(item, 'metadata', 'name'))?.[1] ?? []);
}

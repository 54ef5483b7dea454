import { existsSync, mkdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import {
  ensureClusterWith,
  must,
  NAMES,
  NO_SHUTDOWN_DELAY,
  reinstallHosts,
  toggleLogLevel,
  waitUntilHealthy,
} from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { CLUSTER, HOME } from '../support/places.ts';
import { rig } from '../support/rig.ts';
import { withTestClients } from '../support/test-clients.ts';

const SCENARIO = 'lost directory';
const FILE = join(CLUSTER, 'cluster.yaml');
const KUBECONFIG = join(HOME, 'found.conf');

interface Change {
  readonly command: string | null;
  readonly revisions: Readonly<Record<string, number>> | null;
  readonly restarted: readonly string[] | null;
  readonly error: string | null;
}

const history = async (): Promise<readonly Change[]> =>
  JSON.parse(must(await bootstrap('history', '-o', 'json')).stdout).changes;

describe('a cluster whose cluster directory is lost', { timeout: 40 * 60_000 }, () => {
  beforeAll(() => ensureClusterWith(NO_SHUTDOWN_DELAY));

  test('has a history of its changes', async () => {
    toggleLogLevel('scheduler');
    must(await bootstrap('apply', '--yes'));
    const last = (await history()).at(-1);
    expect(last).toMatchObject({ command: 'apply', restarted: ['kube-scheduler'], error: null });
    expect(Object.keys(last?.revisions ?? {}).sort()).toEqual(NAMES);
  });

  test('gets its directory back from the API and the nodes', async () => {
    const before = readFileSync(FILE, 'utf8');
    await rig('pull', 'cp1', '/etc/kubernetes/admin.conf', KUBECONFIG);
    rmSync(CLUSTER, { recursive: true });
    mkdirSync(CLUSTER, { mode: 0o700 });
    const { seconds } = must(await bootstrap('init', '--from-cluster', KUBECONFIG));
    figure(SCENARIO, '`init --from-cluster`', seconds, 's');
    expect(readFileSync(FILE, 'utf8')).toBe(before);
    expect(existsSync(join(CLUSTER, 'pki/etcd/ca.key'))).toBe(false);
    const { nodes, objects } = JSON.parse((await bootstrap('plan', '-o', 'json')).stdout);
    expect(nodes.filter(({ changes }: { readonly changes: boolean }) => changes)).toEqual([]);
    expect(objects.map(({ object }: { readonly object: string }) => object)).toEqual([
      'ConfigMap kube-system/bootstrap',
    ]);
  });

  test('gets new CAs for the two lost keys while a client writes', async () => {
    const restore = ['init', '--from-cluster', KUBECONFIG, '--apply', '--yes'];
    const { did, written } = await withTestClients(async () => must(await bootstrap(...restore)));
    expect(existsSync(join(CLUSTER, 'pki/etcd/ca.key'))).toBe(true);
    figure(SCENARIO, 'the same with `--apply`, which rotates two CAs', did.seconds, 's');
    expect(written, written.seen.join('\n')).toMatchObject({ failed: 0, kept: written.acknowledged });
    expect(await bootstrap('plan')).toMatchObject({ status: 0 });
  });

  test('can replace a control-plane node with the restored directory', async () => {
    await reinstallHosts('cp3');
    must(await bootstrap('apply', '--yes'));
    await waitUntilHealthy();
    expect((await history()).at(-1)?.command).toBe('apply');
  });
});

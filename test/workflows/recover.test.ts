import { expect, test } from 'vitest';
import { ETCD_MANIFEST } from '../../src/health/managed-node.ts';
import type { EtcdMemberView } from '../../src/health/quorum.ts';
import { makeNodeFiles } from '../../src/node-files/node-files.ts';
import { etcdDataState } from '../../src/workflows/etcd/data-state.ts';
import { fakeCluster } from '../support/control-plane-fixtures.ts';
import { member } from '../support/status-fixtures.ts';

interface Seen {
  /** Nodes with etcd data. */
  readonly holders: readonly string[];
  readonly members: readonly EtcdMemberView[];
  /** Nodes whose member responds. */
  readonly answering: readonly string[];
  /** Node → the line with which its etcd has ended. */
  readonly crashed?: Record<string, string>;
}

const urlOf = (host: string) => `https://${host}:2380`;
const at = (name: string, host: string, healthy = false) =>
  member(name, { healthy, leader: false, peerUrls: [urlOf(host)] });

/** The result of `recover` for nodes cp1, cp2, …, whose members should be at `https://cp1:2380`. */
async function damage(names: readonly string[], { holders, members, answering, crashed = {} }: Seen) {
  const { controlPlane, context, facts, etcdLogs } = fakeCluster(names);
  for (const [name, line] of Object.entries(crashed)) etcdLogs.set(name, [line]);
  for (const name of names) facts.set(name, { etcdData: holders.includes(name) ? ['/var/lib/etcd'] : [] });
  const manifest = (name: string) => `apiVersion: v1
kind: Pod
metadata: {name: etcd, namespace: kube-system}
spec:
  containers:
    - name: etcd
      command: [etcd, --name=${name}, '--initial-advertise-peer-urls=${urlOf(name)}']
`;
  const view = await context.observer.cluster();
  const observer = {
    ...context.observer,
    cluster: async () => ({ ...view, etcd: { ...view.etcd, members, answering: new Set(answering) } }),
  };
  const nodes = controlPlane.map((node) => {
    const content = Buffer.from(manifest(node.name));
    const effect = { kind: 'manifest', pod: 'etcd' } as const;
    const file = { path: ETCD_MANIFEST, content, mode: 0o600, owner: 'root:root', sensitive: false, effect };
    return { ...node, fileSet: makeNodeFiles(node.name, [], [file]) };
  });
  const cluster = { controlPlaneNodes: nodes.map(({ node }) => node) };
  return etcdDataState(cluster, { controlPlane: nodes, observer, unreachable: new Map(), signal: context.signal });
}

const THREE = ['cp1', 'cp2', 'cp3'];

test('a member that serves linearizable reads is never turned into a separate cluster, wherever the others are', async () => {
  const moved = [at('cp1', 'cp1', true), at('cp2', '10.0.0.12'), at('cp3', '10.0.0.13')];
  const seen = { holders: ['cp1'], members: moved, answering: ['cp1'] };
  await expect(damage(THREE, seen)).rejects.toThrow(
    'etcd has a quorum, because cp1 can read from it, but these members are not in the cluster file: cp2 (https://10.0.0.12:2380) and cp3 (https://10.0.0.13:2380)',
  );
});

test('after a lost quorum, only machines that were checked are reported to have no data', async () => {
  const members = [at('cp1', 'cp1'), at('cp2', 'cp2'), at('cp3', '10.0.0.13')];
  expect(await damage(THREE, { holders: ['cp1'], members, answering: ['cp1'] })).toEqual({
    kind: 'quorum',
    damaged: new Map(),
    holders: ['cp1'],
    lost: ['cp2'],
    elsewhere: ['cp3 (https://10.0.0.13:2380)'],
  });
});

test('members that do not respond count as undamaged, unless etcd has said that their data is damaged', async () => {
  const seen = { holders: THREE, members: THREE.map((name) => at(name, name)), answering: ['cp1'] };
  const [full, broken] = ['panic: failed to open database: no space left on device', 'panic: invalid database'];
  expect(await damage(THREE, { ...seen, crashed: { cp2: full } })).toMatchObject({ kind: 'none', damaged: new Map() });
  expect(await damage(THREE, { ...seen, crashed: { cp2: broken, cp3: broken } })).toMatchObject({
    kind: 'quorum',
    holders: ['cp1'],
  });
});

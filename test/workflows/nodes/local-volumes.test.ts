import { describe, expect, test } from 'vitest';
import { readLocalVolumes } from '../../../src/health/state/local-volumes.ts';
import { findDataOnOldMachines } from '../../../src/workflows/apply/check/old-volumes.ts';
import { createNodeRemovalTask, deleteRemovedNodes } from '../../../src/workflows/apply/finish/removed-nodes.ts';
import { clusterOf, file } from '../../support/spec.ts';

const { signal } = new AbortController();
const HOST = 'kubernetes.io/hostname';
const LOCAL = { local: { path: '/mnt/ssd' } };
const CSI = { csi: { driver: 'example.com' } };

const on = (key: string, ...values: readonly string[]) => ({
  nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions: [{ key, operator: 'In', values }] }] } },
});

/** The nodes w1 to w3, each in its own zone, and one volume. */
function cluster(
  spec: object,
  { claim = {} as object | null, isMounted = false, ready = 'True', annotations = {} } = {},
) {
  const nodes = ['w1', 'w2', 'w3'].map((name) => ({
    metadata: { name, labels: { [HOST]: name, zone: `zone-${name}`, 'openebs.io/nodeid': `id-${name}` } },
    status: {
      conditions: [{ type: 'Ready', status: ready }],
      nodeInfo: { machineID: 'old' },
      addresses: [{ type: 'InternalIP', address: '192.0.2.21' }],
    },
  }));
  const volume = {
    metadata: { name: 'pv1', annotations },
    spec: { claimRef: { namespace: 'shop', name: 'data' }, ...spec },
  };
  const pod = {
    metadata: { namespace: 'shop' },
    spec: { volumes: [{ persistentVolumeClaim: { claimName: 'data' } }] },
  };
  const lists: Record<string, unknown> = { nodes, persistentvolumes: [volume], pods: isMounted ? [pod] : [] };
  return {
    list: async (path: string) => lists[path.split('/').at(-1) ?? ''],
    get: async () => claim ?? undefined,
  } as never;
}

const LOCAL_PATH = { isMounted: true, annotations: { 'pv.kubernetes.io/provisioned-by': 'rancher.io/local-path' } };
const OF_A_POD = { metadata: { ownerReferences: [{ kind: 'Pod', controller: true }] } };

test.for([
  ['a local disk', cluster({ ...LOCAL, ...on(HOST, 'w1') }), ['w1']],
  ['a local disk that is selected by another label', cluster({ ...LOCAL, ...on('zone', 'zone-w1') }), ['w1']],
  ['a disk of another node', cluster({ ...LOCAL, ...on(HOST, 'w3') }), []],
  [
    'a mounted hostPath without an affinity',
    cluster({ hostPath: { path: '/data' } }, { isMounted: true }),
    ['w1', 'w2'],
  ],
  ['a CSI volume on one node', cluster({ ...CSI, ...on('openebs.io/nodeid', 'id-w2') }), ['w2']],
  ['a CSI volume whose replicas all go', cluster({ ...CSI, ...on(HOST, 'w1', 'w2') }), ['w1', 'w2']],
  ['a CSI volume with a replica that stays', cluster({ ...CSI, ...on(HOST, 'w1', 'w3') }), []],
  ['a disk in the zone of only that node', cluster({ ...CSI, ...on('zone', 'zone-w1') }), []],
  ['a local-path volume', cluster({ ...LOCAL, ...on(HOST, 'w1') }, { ...LOCAL_PATH, isMounted: false }), ['w1']],
  ['a local-path volume on a shared file system', cluster({ hostPath: { path: '/shared' } }, LOCAL_PATH), []],
  ['a network file system', cluster({ nfs: {} }, { isMounted: true }), []],
  ['a disk that was never claimed', cluster({ ...LOCAL, ...on(HOST, 'w1'), claimRef: undefined }), []],
  ['an ephemeral volume', cluster({ ...LOCAL, ...on(HOST, 'w1') }, { claim: OF_A_POD }), []],
  ['a released disk', cluster({ ...LOCAL, ...on(HOST, 'w1') }, { claim: null }), []],
  [
    'a released disk that is retained',
    cluster({ ...LOCAL, ...on(HOST, 'w1'), persistentVolumeReclaimPolicy: 'Retain' }, { claim: null }),
    ['w1'],
  ],
] as const)('the nodes that %s is lost with, if w1 and w2 are destroyed', async ([, api, expected]) => {
  expect((await readLocalVolumes(api, ['w1', 'w2'], signal)).map(({ node }) => node)).toEqual(expected);
});

describe('the plan of `apply`', () => {
  const volume = { ...LOCAL, ...on(HOST, 'w1') };
  const text = 'w1 has the only copy of the claim shop/data (PersistentVolume pv1)';
  const loadedWith = (...workers: readonly object[]) => ({ cluster: { controlPlaneNodes: [], workers } });

  test('names the volumes of a node that is removed, as losses', async () => {
    const input = {
      api: cluster(volume),
      config: loadedWith(),
      chosen: new Set(),
      rendered: { former: new Set(['w1']) },
      signal,
    };
    const planned = await deleteRemovedNodes(input as never);
    expect(planned?.part?.rows).toContain(text);
    expect(planned?.losses).toMatchObject([{ message: text }]);
  });

  test.for([
    ['an empty machine at a new address', '192.0.2.22', 'True', 'old', [], true],
    ['a reinstalled machine whose Node still seems ready', '192.0.2.21', 'True', 'new', [], true],
    ['an empty machine without an ID whose Node is down', '192.0.2.21', 'Unknown', '', [], true],
    ['a running machine of kubeadm', '192.0.2.21', 'True', 'old', [], false],
    ['the same machine after `reset`', '192.0.2.21', 'Unknown', 'old', [], false],
    ['the same machine, which is down', '192.0.2.21', 'Unknown', '', [{ number: 1 }], false],
  ] as const)('finds lost volumes for %s', async ([, address, ready, id, revisions, isLost]) => {
    const agent = { read: async () => new Map([['/etc/machine-id', `${id}\n`]]) };
    const input = {
      api: cluster(volume, { ready }),
      machines: [{ name: 'w1', node: { name: 'w1', addresses: [address], staticPods: [] }, agent }],
      surveyed: new Map([['w1', { facts: { revisions } }]]),
      signal,
    };
    const { losses = [] } = (await findDataOnOldMachines(input as never)) ?? {};
    expect(losses.map(({ message }) => message)).toEqual(isLost ? [`the old machine of ${text}`] : []);
  });
});

describe('the hostPath of a static pod', () => {
  const specWith = (path: string) => ({
    containers: [{ name: 'main', image: 'postgres:18', volumeMounts: [{ name: 'data', mountPath: '/data' }] }],
    volumes: [{ name: 'data', hostPath: { path } }],
  });
  const mirrorOf = (namespace: string, name: string, path: string) => ({
    metadata: { namespace, name: `${name}-w1`, annotations: { 'kubernetes.io/config.mirror': 'a' } },
    spec: specWith(path),
  });
  const manifest = { apiVersion: 'v1', kind: 'Pod', metadata: { name: 'db' }, spec: specWith('/srv/db') };
  const { workers } = clusterOf(
    file(`nodes: [{name: cp1, addresses: [192.0.2.11]}, {name: w1, role: worker, addresses: [192.0.2.21]}]
staticPods: [{manifest: ${JSON.stringify(manifest)}, nodes: [w1]}]`),
  );
  const LOST = ['w1 has the data of the pod default/db-w1 in /srv/db (hostPath)'];

  test.for([
    ['counts if only its mirror pod shows it', [mirrorOf('default', 'db', '/srv/db')], [], LOST],
    ['counts if only the cluster file shows it', [], workers, LOST],
    ['counts once if both show it', [mirrorOf('default', 'db', '/srv/db')], workers, LOST],
    ['does not count for etcd', [mirrorOf('kube-system', 'etcd', '/var/lib/etcd')], [], []],
  ] as const)('%s', async ([, pods, removed, expected]) => {
    const lists: Record<string, unknown> = { nodes: [{ metadata: { name: 'w1' } }], persistentvolumes: [], pods };
    const input = {
      api: { list: async (path: string) => lists[path.split('/').at(-1) ?? ''] },
      config: { cluster: { controlPlaneNodes: [], workers: [] } },
      chosen: new Set(),
      rendered: { former: new Set(['w1']) },
      signal,
    };
    const planned = await createNodeRemovalTask({ removed, willReset: true })(input as never);
    expect(planned?.losses?.map(({ message }) => message)).toEqual(expected);
  });
});

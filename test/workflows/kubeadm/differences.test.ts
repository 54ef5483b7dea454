import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { expect, test } from 'vitest';
import { stringify } from 'yaml';
import { applySet } from '../../../src/config/merge/set-option.ts';
import { readYaml } from '../../../src/config/read/read-yaml.ts';
import { fromJson, type Tree, toJson } from '../../../src/config/tree.ts';
import { loadCatalogue } from '../../../src/kubernetes/catalogue.ts';
import { draftCluster } from '../../../src/render/draft-node.ts';
import { POD_COMPONENTS, type PodComponent } from '../../../src/render/layout.ts';
import { builtinTemplates } from '../../../src/render/template/builtin.ts';
import {
  type Differences,
  kubeletConfigDifferences,
  manifestDifferences,
  placeSettings,
} from '../../../src/workflows/kubeadm/differences.ts';
import { clusterOf, file } from '../../support/spec.ts';

/** Manifests that `kubeadm init` of 1.36.2 has written for a node with all defaults. */
const KUBEADM = fileURLToPath(new URL('./kubeadm-1.36.2', import.meta.url));

const CLUSTER = file(`
kubernetesVersion: v1.36.2
networking: {podSubnet: 10.244.0.0/16}
nodes: [{name: master-0, addresses: [10.0.0.11]}]
`);

/** The cluster file settings that reproduce these manifests after some lines were replaced. */
async function compared(
  text: string,
  edits: Partial<Record<PodComponent, readonly (readonly [string, string])[]>> = {},
): Promise<readonly Differences[]> {
  const cluster = clusterOf(text);
  const context = { catalogue: await loadCatalogue(cluster.version.minor), templates: builtinTemplates() };
  const [plan] = draftCluster(cluster, context, true);
  return (plan?.pods ?? []).map((pod) => {
    const manifest = readFileSync(join(KUBEADM, `${pod.component}.yaml`), 'utf8');
    const found = (edits[pod.component] ?? []).reduce((all, [old, next]) => {
      expect(all).toContain(old);
      return all.replace(old, next);
    }, manifest);
    return manifestDifferences(
      pod,
      treeOf(found, `cp1:${pod.component}.yaml`),
      cluster.controlPlaneNodes[0] ?? never(),
    );
  });
}

function never(): never {
  throw new Error('the cluster has no node');
}

function treeOf(text: string, name: string): Tree {
  const [tree] = readYaml({ file: name, text, origin: (place) => ({ kind: 'file', place }) }).documents;
  return tree ?? never();
}

const fieldsOf = (found: readonly Differences[]) =>
  Object.fromEntries(placeSettings([found.flatMap(({ settings }) => settings)]).map((s) => [s.path, toJson(s.tree)]));

test('unchanged kubeadm manifests only need a setting for the etcd version', async () => {
  const found = await compared(CLUSTER);
  expect(found).toHaveLength(POD_COMPONENTS.length);
  expect(fieldsOf(found)).toEqual({ 'spec.etcd.local.imageTag': '3.6.8-0' });
  expect(found.flatMap(({ left }) => left)).toEqual([]);
});

test('manual changes become settings that reproduce them, and the others are listed with their lines', async () => {
  const edits = {
    'kube-apiserver': [
      [
        '    - --allow-privileged=true\n',
        '    - --allow-privileged=true\n    - --audit-log-path=/var/log/audit/a.log\n',
      ],
      ['    - --enable-bootstrap-token-auth=true\n', ''],
      ['    volumeMounts:\n', '    volumeMounts:\n    - {mountPath: /var/log/audit, name: audit}\n'],
      ['  volumes:\n', '  volumes:\n  - {name: audit, hostPath: {path: /srv/audit, type: DirectoryOrCreate}}\n'],
      ['        cpu: 250m', '        cpu: 500m'],
      [
        '    name: kube-apiserver\n    ports',
        '    name: kube-apiserver\n    env: [{name: GOGC, value: "80"}]\n    ports',
      ],
      ['      failureThreshold: 8', '      failureThreshold: 80'],
    ],
    'kube-scheduler': [['    - --leader-elect=true\n', '    - --leader-elect=true\n    - --v=4\n']],
  } as const;
  const found = await compared(CLUSTER, edits);
  const fields = fieldsOf(found);
  expect(fields).toEqual({
    'spec.apiServer.extraArgs.audit-log-path': '/var/log/audit/a.log',
    'spec.apiServer.extraArgs.enable-bootstrap-token-auth': null,
    'spec.apiServer.extraEnvs': [{ name: 'GOGC', value: '80' }],
    'spec.apiServer.extraVolumes': [
      {
        name: 'audit',
        hostPath: '/srv/audit',
        mountPath: '/var/log/audit',
        readOnly: false,
        pathType: 'DirectoryOrCreate',
      },
    ],
    'spec.apiServer.resources': { requests: { cpu: '500m' } },
    'spec.etcd.local.imageTag': '3.6.8-0',
    'spec.scheduler.extraArgs.v': '4',
  });
  expect(found.flatMap(({ left }) => left)).toMatchObject([
    {
      at: {
        path: 'spec.containers[0].livenessProbe',
        origin: { place: { file: 'cp1:kube-apiserver.yaml', line: 45 } },
      },
      message: expect.stringContaining('spec.patches'),
    },
  ]);
  const changed = Object.entries(fields).reduce<Tree>(
    (tree, [path, value]) => applySet(tree, `${path}=${JSON.stringify(value)}`),
    treeOf(CLUSTER, 'cluster.yaml'),
  );
  expect((await compared(stringify(toJson(changed)), edits)).flatMap(({ settings }) => settings)).toEqual([]);
});

test('a setting belongs to the cluster if all nodes have it, otherwise to the node', () => {
  const at = { path: '', origin: { kind: 'default', rule: '' } } as const;
  const v = (value: string) => ({ path: ['scheduler', 'extraArgs', 'v'], value, at });
  const profiling = { path: ['scheduler', 'extraArgs', 'profiling'], value: 'false', at };
  expect(
    placeSettings([
      [v('3'), profiling],
      [v('4'), profiling],
    ]).map(({ path, tree }) => [path, toJson(tree)]),
  ).toEqual([
    ['spec.scheduler.extraArgs.profiling', 'false'],
    ['spec.nodes[0].scheduler.extraArgs.v', '3'],
    ['spec.nodes[1].scheduler.extraArgs.v', '4'],
  ]);
});

test('only differences from the cluster-wide kubelet configuration belong to the node', () => {
  const cluster = {
    maxPods: 110,
    evictionHard: { 'memory.available': '100Mi' },
    authentication: { x509: { clientCAFile: 'a' } },
  };
  const own = { ...cluster, maxPods: 250, containerRuntimeEndpoint: 'unix:///x', resolvConf: '/run/resolv.conf' };
  const found = kubeletConfigDifferences(fromJson(own, '', { kind: 'default', rule: '' }), cluster);
  expect(found.map(({ path, value }) => [path.join('.'), value])).toEqual([
    ['kubelet.config.maxPods', 250],
    ['kubelet.config.resolvConf', '/run/resolv.conf'],
  ]);
  // a value that kubeadm has detected on the machine is detected again
  const resolved = fromJson({ ...cluster, resolvConf: '/run/systemd/resolve/resolv.conf' }, '', {
    kind: 'default',
    rule: '',
  });
  expect(kubeletConfigDifferences(resolved, cluster)).toEqual([]);
});

test('the host name of the only node belongs to that node, not to the cluster', () => {
  const at = { path: 'hostname', origin: { kind: 'default', rule: 'the host name of cp1' } } as const;
  const placed = placeSettings([[{ path: ['hostname'], value: 'machine', at }]]);
  expect(placed.map(({ path }) => path)).toEqual(['spec.nodes[0].hostname']);
});

test.each([
  ['extraArgs.address', 'spec.nodes[0]'],
  ['extraArgs.register-with-taints', 'spec.nodes[0]'],
  ['extraArgs.node-labels', 'spec.nodes[0]'],
  ['config.providerID', 'spec.nodes[0]'],
  ['extraArgs.cloud-provider', 'spec'],
])('the kubelet setting %s of the only node is written to %s', (name, place) => {
  const at = { path: '', origin: { kind: 'default', rule: '' } } as const;
  const placed = placeSettings([[{ path: ['kubelet', ...name.split('.')], value: 'x', at }]]);
  expect(placed.map(({ path }) => path)).toEqual([`${place}.kubelet.${name}`]);
});

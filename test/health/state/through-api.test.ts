import { expect, test } from 'vitest';
import { statusOf } from '../../../src/health/checks/status/status-of.ts';
import { type ApiView, addressesIn, nodeThroughApi } from '../../../src/health/state/through-api.ts';
import { makeNodeFiles, type NodeFiles } from '../../../src/node-files/node-files.ts';
import { stampPod } from '../../../src/render/manifests/stamp.ts';
import type { JsonMap } from '../../../src/util/json.ts';
import { emitYaml } from '../../../src/util/yaml-emit.ts';

const PATH = '/etc/kubernetes/manifests/kube-scheduler.yaml';

const manifest = (flag: string) =>
  stampPod(
    {
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: { name: 'kube-scheduler', namespace: 'kube-system', labels: { component: 'kube-scheduler' } },
      spec: { containers: [{ name: 'kube-scheduler', command: ['kube-scheduler', flag] }] },
    },
    'x',
  );

const bundleOf = (pod: JsonMap): NodeFiles => {
  const file = { path: PATH, content: Buffer.from(emitYaml(pod)), mode: 0o600, owner: 'root:root', sensitive: false };
  return makeNodeFiles('cp1', [], [{ ...file, effect: { kind: 'manifest', pod: 'kube-scheduler' } }]);
};

/** As the API has it: with what the kubelet and the apiserver add. */
function mirrorOf(pod: JsonMap): JsonMap {
  const { metadata, spec } = pod as { readonly metadata: JsonMap; readonly spec: { readonly containers: JsonMap[] } };
  return {
    metadata: { ...metadata, name: 'kube-scheduler-cp1', uid: '1' },
    spec: {
      nodeName: 'cp1',
      dnsPolicy: 'ClusterFirst',
      containers: spec.containers.map((each) => ({ ...each, terminationMessagePath: '/dev/termination-log' })),
    },
    status: { phase: 'Running', conditions: [{ type: 'Ready', status: 'True' }] },
  };
}

const ready = { metadata: { name: 'cp1' }, status: { conditions: [{ type: 'Ready', status: 'True' }] } };

const silent = { status: { conditions: [{ type: 'Ready', status: 'Unknown', lastHeartbeatTime: '09:00' }] } };

function view(pod: JsonMap, more: Partial<ApiView> = {}): ApiView {
  return {
    nodes: new Map([['cp1', ready]]),
    pods: new Map([['kube-scheduler-cp1', mirrorOf(pod)]]),
    ...more,
  };
}

test('a pod of the desired manifest results in that manifest, byte for byte', () => {
  const fileSet = bundleOf(manifest('--v=2'));
  const { contents, pods, health } = nodeThroughApi(view(manifest('--v=2')), fileSet);
  expect(contents.get(PATH)).toEqual(fileSet.files[0]?.content);
  expect([pods?.get('kube-scheduler')?.ready, health.kubelet?.ok]).toEqual([true, true]);
});

test("a pod of a different manifest shows the differences, without the API server's defaults", () => {
  const { contents } = nodeThroughApi(view(manifest('--v=2')), bundleOf(manifest('--v=4')));
  expect(contents.get(PATH)?.toString()).toBe(emitYaml(manifest('--v=2')));
});

test('a manual change of a manifest is detected, although its digest is unchanged', () => {
  const fileSet = bundleOf(manifest('--authorization-mode=RBAC'));
  const { metadata } = manifest('--authorization-mode=RBAC');
  const edited = { ...manifest('--authorization-mode=AlwaysAllow'), metadata } as JsonMap;
  expect(nodeThroughApi(view(edited), fileSet).contents.get(PATH)?.toString()).toContain('AlwaysAllow');
});

test.each([
  [
    'that has told nothing for long',
    { nodes: new Map([['cp1', silent]]) },
    'it has not reported to the API since 09:00',
  ],
  ['that the API does not know', { nodes: new Map() }, 'the API has no Node with this name'],
])('a kubelet %s is unhealthy', (_, more, seen) => {
  const pod = manifest('--v=2');
  expect(nodeThroughApi(view(pod, more), bundleOf(pod)).health.kubelet).toMatchObject({ ok: false, seen });
});

test('status reports missing pods', () => {
  const fileSet = bundleOf(manifest('--v=2'));
  const other = { ...manifest('x'), metadata: { name: 'kube-vip', labels: { tier: 'control-plane' } } } as JsonMap;
  const more = bundleOf(other).files.map((file) => ({ ...file, path: '/etc/kubernetes/manifests/kube-vip.yaml' }));
  const wanted = makeNodeFiles('cp1', [], [...fileSet.files, ...more]);
  const node = nodeThroughApi(view(manifest('--v=2')), wanted);
  const about = { name: 'x', kubernetesVersion: 'v1.36.2', endpoint: undefined, members: ['cp1'] };
  const seen = { ...about, nodes: [node], etcd: { kind: 'external', files: [], endpoints: [] } } as const;
  const problems = (fileSets: readonly NodeFiles[]) => statusOf(seen, fileSets, 0).problems.map(({ code }) => code);
  expect(problems([fileSet])).not.toContain('not-applied');
  expect(problems([wanted])).toContain('not-applied');
});

test('the cluster is identified by the addresses of its nodes', () => {
  const { pods } = view(manifest('--advertise-address=10.0.0.1'));
  const node = { status: { addresses: [{ type: 'InternalIP', address: '10.0.0.2' }] } };
  expect(addressesIn({ pods, nodes: new Map([['x', node]]) })).toEqual(['10.0.0.2', '10.0.0.1']);
});

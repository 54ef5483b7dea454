import { expect, test } from 'vitest';
import { makeNodeFiles } from '../../../src/node-files/node-files.ts';
import { planAll, type RolloutRequest } from '../../../src/rollout/control-plane/plan.ts';
import type { BootstrapError } from '../../../src/util/errors.ts';
import { fakeCluster } from '../../support/control-plane-fixtures.ts';

const NAMES = ['cp1', 'cp2', 'cp3'];
const API_SERVER = '/etc/kubernetes/manifests/kube-apiserver.yaml';

const manifest = (tag: string): Buffer =>
  Buffer.from(
    JSON.stringify({
      kind: 'Pod',
      spec: { containers: [{ name: 'kube-apiserver', image: `registry.k8s.io/kube-apiserver:${tag}` }] },
    }),
  );

/** Three control-plane nodes with one API server each, and the desired version. */
function site(now: string, desired: string) {
  const cluster = fakeCluster(NAMES);
  const controlPlane = cluster.controlPlane.map((controlPlaneNode) => ({
    ...controlPlaneNode,
    node: { ...controlPlaneNode.node, etcd: { dataDir: '/var/lib/etcd' } } as typeof controlPlaneNode.node,
    fileSet: makeNodeFiles(
      controlPlaneNode.name,
      [],
      [
        {
          path: API_SERVER,
          content: manifest(desired),
          mode: 0o600,
          owner: 'root:root',
          sensitive: false,
          effect: { kind: 'manifest', pod: 'kube-apiserver' },
        },
      ],
    ),
  }));
  for (const name of NAMES) cluster.instead.set(`${name} read`, async () => new Map([[API_SERVER, manifest(now)]]));
  const rolloutRequest: RolloutRequest = {
    cluster: 'kubernetes',
    controlPlane,
    nodes: NAMES,
    hasOwnEtcd: true,
    chosen: new Set(NAMES),
    workers: [],
    served: [],
    networking: undefined,
    retired: new Set(),
    isStored: async () => true,
    api: async () => undefined,
    endpointAnswers: async () => false,
    findRunningApi: async () => undefined,
    now: () => 0,
    deliver: async () => 2,
  };
  const planned = () =>
    planAll(rolloutRequest, cluster.observer).then(
      ({ plan }) => plan,
      (error: BootstrapError) => `${error.code}: ${error.message}`,
    );
  return { ...cluster, planned };
}

test('a plan with unsupported version changes of a running cluster is rejected', async () => {
  const { planned, calls } = site('v1.36.2', 'v1.34.10');
  expect(await planned()).toMatch(/^refused: .*nothing was changed:\n {2}spec\.kubernetesVersion: cp1, cp2 and cp3: /);
  expect(calls.filter((call) => /stage|activate|lock/.test(call))).toEqual([]);
});

test('a cluster that has never started may get any version', async () => {
  const { planned, facts, instead } = site('v1.37.0', 'v1.35.10');
  for (const name of NAMES)
    facts.set(name, { current: undefined, transaction: { state: 'placed', to: 1, digest: 'of another', from: 0 } });
  const nobody = { answering: new Set(), dead: new Set(NAMES), healthy: new Set(), versions: new Map(), members: [] };
  instead.set('all cluster', async () => ({ readyApis: new Set(), etcd: { ...nobody, mayNotLose: () => [] } }));
  expect(await planned()).toMatchObject({ mode: 'first-boot' });
});

test('kubelet versions are queried if they matter, and the plan reports if that fails', async () => {
  const patch = site('v1.36.2', 'v1.36.6');
  expect(await patch.planned()).toMatchObject({ unknown: [] });
  expect(patch.calls).not.toContain('all kubelets');

  const minor = site('v1.36.2', 'v1.37.4');
  minor.instead.set('all kubelets', async () => new Map([['w1', 'v1.33.0']]));
  expect(await minor.planned()).toContain('the kubelet of w1 is 1.33');

  const silent = site('v1.36.2', 'v1.37.4');
  Object.assign(silent.observer, { kubelets: async () => 'no answer within 15 s' });
  expect(await silent.planned()).toMatchObject({ unknown: [expect.stringContaining('no answer within 15 s')] });
});

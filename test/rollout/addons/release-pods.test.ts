import { describe, expect, test } from 'vitest';
import { retryFor } from '../../../src/clients/api-retry.ts';
import { CILIUM } from '../../../src/health/checks/network/pods.ts';
import type { ClusterObject } from '../../../src/render/cluster/object.ts';
import { type AddonsRun, keyOf } from '../../../src/rollout/addons/addon-run.ts';
import { checkRelease, describeUnreadSettings, replaceFailingPods } from '../../../src/rollout/addons/release-pods.ts';
import type { JsonMap } from '../../../src/util/json.ts';
import { agent, apiWith, node } from '../../support/cilium-pods.ts';

const daemonSet = (spec: JsonMap = {}): ClusterObject => ({ ...CILIUM, data: { spec } });

describe('a release is already broken', () => {
  function check(w1: ReturnType<typeof node>, pods: readonly JsonMap[]) {
    const status = { desiredNumberScheduled: 1, updatedNumberScheduled: 1 };
    return checkRelease(apiWith({ nodes: [w1], pods, cilium: { status } }), [daemonSet()]);
  }

  test('if a pod crashes, or a workload has no pods', async () => {
    expect(await check(node('w1'), [agent('w1', 'crashing')])).toEqual({
      why: 'DaemonSet kube-system/cilium has 0 of 1 pods ready',
      failing: [{ namespace: 'kube-system', name: 'cilium-w1' }],
    });
    expect(await check(node('w1'), [])).toMatchObject({ failing: [] });
  });

  test('but not if the pod is starting, or its node is down', async () => {
    expect(await check(node('w1'), [agent('w1', 'starting')])).toBeUndefined();
    expect(await check(node('w1', 'down'), [agent('w1', 'crashing')])).toBeUndefined();
  });
});

test('a correction deletes only the pods that still fail', async () => {
  const api = apiWith({ 'cilium-w1': agent('w1', 'crashing'), 'cilium-w2': agent('w2', 'ready') });
  const failing = ['cilium-w1', 'cilium-w2'].map((name) => ({ namespace: 'kube-system', name }));
  await replaceFailingPods({ api, retry: retryFor(0), onObject() {} } as unknown as AddonsRun, { why: '', failing });
  expect(api.changes).toEqual(['DELETE cilium-w1']);
});

describe('a changed ConfigMap or Secret', () => {
  const settings = (kind: string, a: string): ClusterObject => ({
    ...{ apiVersion: 'v1', kind, namespace: 'kube-system', name: 'settings' },
    data: { data: { a, b: 'same' } },
  });
  const fromKey = (key: string) => ({
    containers: [{ env: [{ valueFrom: { secretKeyRef: { name: 'settings', key } } }] }],
  });
  const mounted = { volumes: [{ configMap: { name: 'settings' } }] };

  function warnings(kind: string, spec: JsonMap, next: JsonMap = {}) {
    const before = [settings(kind, 'old'), daemonSet({ template: { spec } })];
    const after = [settings(kind, 'new'), daemonSet({ template: { spec }, ...next })];
    return describeUnreadSettings(after, new Map(before.map((each) => [keyOf(each), each]))).map(([what]) => what);
  }

  test.each([
    ['ConfigMap', mounted],
    ['ConfigMap', { volumes: [{ projected: { sources: [{ configMap: { name: 'settings' } }] } }] }],
    ['Secret', { volumes: [{ secret: { secretName: 'settings' } }] }],
    ['Secret', fromKey('a')],
  ])('is reported if the pods that use it keep running: %s %j', (kind, spec) => {
    expect(warnings(kind, spec)).toEqual([
      `no pod of DaemonSet kube-system/cilium restarts, although it uses ${kind} kube-system/settings, which changes`,
    ]);
  });

  test("is reported for Cilium's agents, which do not mount theirs", () => {
    const config = (a: string) => ({ ...settings('ConfigMap', a), name: CILIUM.config });
    const before = new Map([config('old'), daemonSet()].map((each) => [keyOf(each), each]));
    expect(describeUnreadSettings([config('new'), daemonSet()], before)).toHaveLength(1);
  });

  test('is not reported if the pods restart, or use other data', () => {
    const template = { metadata: { annotations: { checksum: 'new' } }, spec: mounted };
    expect(warnings('ConfigMap', mounted, { template })).toEqual([]);
    expect(warnings('ConfigMap', mounted, { template, updateStrategy: { type: 'OnDelete' } })).toHaveLength(1);
    expect(warnings('Secret', mounted)).toEqual([]);
    expect(warnings('Secret', fromKey('b'))).toEqual([]);
  });
});

import { setMaxListeners } from 'node:events';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { openApi } from '../../../src/clients/api-client.ts';
import type { Cluster } from '../../../src/config/cluster.ts';
import { readKubeconfig } from '../../../src/directory/kubeconfig.ts';
import { diagnose } from '../../../src/health/causes/diagnose.ts';
import { checkClusterWork } from '../../../src/health/checks/work/work.ts';
import type { ManagedNode } from '../../../src/health/connect/managed-node.ts';
import type { NodeClient } from '../../../src/health/connect/node-client.ts';
import { testDaemonSetAdmission } from '../../../src/workflows/smoke-test/steps/admission.ts';
import { deleteTestObjects } from '../../../src/workflows/smoke-test/steps/objects.ts';
import { generateTestName, testWorkload } from '../../../src/workflows/smoke-test/steps/workload.ts';
import { realApi } from '../../support/real-api.ts';
import { stateOf } from '../../support/status-fixtures.ts';
import { needTool } from '../../support/tools.ts';

// @module-tag slow: 20 s

const RBAC = '/apis/rbac.authorization.k8s.io/v1';
const LEASES = '/apis/coordination.k8s.io/v1/namespaces/kube-system/leases';
const ELECTED = ['kube-controller-manager', 'kube-scheduler'];

const cluster = { proxy: {}, dns: {}, networking: {} } as Cluster;
const { signal } = new AbortController();
setMaxListeners(0, signal);

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('the checks of the work of components', () => {
  const { dir, get, send, apply } = realApi();
  const connect = () => openApi(readKubeconfig(join(dir, 'super-admin.conf'), 'super-admin.conf'));
  const renew = (name: string, spec = {}) =>
    send('PATCH', `${LEASES}/${name}`, {
      spec: {
        holderIdentity: 'cp1_a',
        leaseDurationSeconds: 15,
        renewTime: new Date().toISOString().replace('Z', '000Z'),
        ...spec,
      },
    });

  /** With the rendered manifests of a node whose processes respond, and whose logs are empty. */
  async function check(edit = (manifest: string) => manifest) {
    const api = connect();
    const manifests = ELECTED.map((name) => {
      const path = `/etc/kubernetes/manifests/${name}.yaml`;
      return { path, text: edit(readFileSync(join(dir, 'nodes/cp1', path), 'utf8')) };
    });
    const client = {
      manifests: () => manifests,
      health: async () => ({ ok: true }),
      controllerMetrics: async () => {},
    };
    const findings = await checkClusterWork({
      api,
      cluster,
      controlPlane: [
        { name: 'cp1', nodeName: 'cp1', agent: { containerLogs: async () => [] } } as unknown as ManagedNode,
      ],
      state: stateOf(new Map([['cp1', client as unknown as NodeClient]])),
      signal,
    }).finally(() => api.close());
    return diagnose(findings).map(({ causedBy, message, hint }) => (causedBy ? `- ${message}` : `${message}: ${hint}`));
  }
  const checkWithLeaders = async (...args: Parameters<typeof check>) => {
    await Promise.all(ELECTED.map((name) => renew(name)));
    return check(...args);
  };

  test('find nothing in a cluster with leaders', async () => {
    await apply();
    for (const name of ELECTED) await send('POST', LEASES, { metadata: { name } });
    await expect.poll(() => checkWithLeaders(), { timeout: 20_000 }).toEqual([]);
  });

  test.each([
    ['leader-elect=true', 'leader-elect-resource-namespace=absent', /namespace absent of its Lease does not exist/],
    ['use-service-account-credentials=true', 'use-service-account-credentials=false', /manager may not create/],
  ])('find what breaks if %s becomes %s', async (flag, other, expected) =>
    expect((await checkWithLeaders((text) => text.replace(flag, other))).join('\n')).toMatch(expected),
  );

  test('name a deleted binding as the cause of missing rights', async () => {
    const name = 'system:controller:replicaset-controller';
    const { metadata, ...binding } = await get(`${RBAC}/clusterrolebindings/${name}`);
    await send('DELETE', `${RBAC}/clusterrolebindings/${name}`);
    await expect
      .poll(() => checkWithLeaders(), { timeout: 20_000 })
      .toEqual([
        expect.stringMatching(/does not exist.*--serviceaccount=kube-system:replicaset-controller`/),
        expect.stringMatching(/^- .*may not create pods/),
      ]);
    // as the advised command creates it: without labels
    await send('POST', `${RBAC}/clusterrolebindings`, { ...binding, metadata: { name: metadata.name } });
    await expect.poll(() => checkWithLeaders(), { timeout: 20_000 }).toEqual([]);
  });

  test('advise deleting a Lease whose holder does not renew it', async () => {
    await renew('kube-controller-manager');
    await renew('kube-scheduler', { holderIdentity: 'ghost', leaseDurationSeconds: 86_400 });
    expect(await check()).toEqual([
      expect.stringMatching(/not renewed by its holder ghost.*delete lease kube-scheduler/),
    ]);
  });

  test('find pods without a decision, but not those of another scheduler or with a volume', async () => {
    await send('POST', '/api/v1/namespaces/default/serviceaccounts', { metadata: { name: 'default' } });
    for (const schedulerName of ['default-scheduler', 'other']) {
      const spec = { schedulerName, containers: [{ name: 'a', image: 'a' }] };
      await send('POST', '/api/v1/namespaces/default/pods', { metadata: { name: schedulerName }, spec });
    }
    const volumes = [{ name: 'data', persistentVolumeClaim: { claimName: 'data' } }];
    await send('POST', '/api/v1/namespaces/default/pods', {
      metadata: { name: 'database' },
      spec: { volumes, containers: [{ name: 'a', image: 'a' }] },
    });
    vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + 60_000 });
    onTestFinished(() => void vi.useRealTimers());
    // a minute later, a workload whose status the stand-in has not written yet is a finding too
    const ofScheduler = (await checkWithLeaders()).filter((finding) => !finding.includes('has not processed'));
    expect(ofScheduler).toEqual([expect.stringMatching(/1 waiting pod: default\/default-scheduler:/)]);
  });

  const connectForTest = () => {
    const api = connect();
    onTestFinished(() => api.close());
    return { api, otherApis: [], signal };
  };

  /** No controller runs, so at best the workload waits for its pod. */
  async function startWorkload() {
    const input = connectForTest();
    const results = await testWorkload({
      ...{
        ...input,
        cluster,
        name: generateTestName(),
        apiServer: undefined,
        first: {},
        testPods: new Set<string>(),
        onCreate: () => {},
      },
      machine: { name: 'cp1', nodeName: 'cp1' } as ManagedNode,
      program: { kind: 'coredns', image: 'coredns', serviceAccountName: 'coredns' },
    });
    return results.find(({ state }) => state !== 'passed');
  }

  async function listTestObjects() {
    const paths = [
      '/api/v1/services',
      '/api/v1/configmaps',
      '/apis/apps/v1/deployments',
      '/apis/scheduling.k8s.io/v1/priorityclasses',
    ];
    const objects = (await Promise.all(paths.map((path) => get(path)))).flatMap(({ items }) => items);
    return objects.filter(({ metadata }) => metadata.name.includes('smoke-test'));
  }

  test('find that the pods of kube-proxy would be rejected', async () => {
    const admission = async () => (await testDaemonSetAdmission(connectForTest(), cluster)).text;
    expect(await admission()).toBe('');
    const labels = { 'pod-security.kubernetes.io/enforce': 'restricted' };
    await send('PATCH', '/api/v1/namespaces/kube-system', { metadata: { labels } });
    await expect.poll(admission).toMatch(/kube-proxy cannot be created: violates PodSecurity/);
  });

  test('create a workload that is `restricted` and preempts nothing, and delete it without a garbage collector', async () => {
    expect(await startWorkload()).toMatchObject({ step: 'creation', component: 'kube-controller-manager' });
    const [, , { spec }] = await listTestObjects();
    const pod = { metadata: { name: 'a' }, spec: spec.template.spec };
    const admit = () =>
      connectForTest().api.request('POST', '/api/v1/namespaces/kube-system/pods', {
        body: pod,
        query: { dryRun: 'All' },
      });
    await expect.poll(admit).toMatchObject({ body: { spec: { preemptionPolicy: 'Never' } } });
    await deleteTestObjects(connectForTest().api);
    expect(await listTestObjects()).toEqual([]);
  });

  test('do not blame the change for a quota', async () => {
    const quotas = '/api/v1/namespaces/kube-system/resourcequotas';
    const hard = { pods: '0' };
    await send('POST', quotas, { metadata: { name: 'full' }, spec: { hard } });
    await send('PATCH', `${quotas}/full/status`, { status: { hard, used: hard } });
    await expect.poll(startWorkload, { timeout: 20_000 }).toMatchObject({ step: 'admission', state: 'blocked' });
  });
});

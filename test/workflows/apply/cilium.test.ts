import { once } from 'node:events';
import { createServer } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import { gzipSync } from 'node:zlib';
import { expect, onTestFinished, test } from 'vitest';
import type { ApiClient } from '../../../src/clients/api-client.ts';
import { startProxy } from '../../../src/clients/helm-proxy.ts';
import type { Rollout } from '../../../src/health/checks/work/rollout.ts';
import { ciliumValues, type LoadedChart, valuesForHelm } from '../../../src/render/cluster/charts.ts';
import { inboundTraffic } from '../../../src/render/machine/node-ports.ts';
import type { JsonMap } from '../../../src/util/json.ts';
import { resetRestoredNetwork } from '../../../src/workflows/apply/finish/restored-network.ts';
import { readRevisionForRollback } from '../../../src/workflows/apply/objects/workloads/cilium.ts';
import { planWorkloads } from '../../../src/workflows/apply/objects/workloads/plan.ts';
import { awaitNetworkOfNewNodes } from '../../../src/workflows/apply/verify/pod-network.ts';
import { agent, ago, apiWith, configChanged, node } from '../../support/cilium-pods.ts';
import { clusterOf, specOf } from '../../support/render-fixtures.ts';

const cluster = clusterOf(specOf(1, { networking: { plugin: 'cilium', cilium: { version: '1.20.0' } } }));

test('Helm restarts the agents unless the user says otherwise, but does not run only to restart them', () => {
  expect(valuesForHelm({ isCilium: true, values: { operator: { replicas: 1 } } })).toMatchObject({
    rollOutCiliumPods: true,
    operator: { replicas: 1, rollOutPods: true },
  });
  expect(valuesForHelm({ isCilium: true, values: { rollOutCiliumPods: false } })['rollOutCiliumPods']).toBe(false);
  for (const values of [{ name: 'agent' }, { namespaceOverride: 'cilium' }])
    expect(valuesForHelm({ isCilium: true, values })).toEqual(values);
  expect(valuesForHelm({ isCilium: false, values: {} })).toEqual({});
  // these values are part of the digest that decides whether Helm runs
  expect(JSON.stringify(ciliumValues(cluster))).not.toContain('rollOut');
});

test("Helm's patch pauses only the DaemonSet of the agents", async () => {
  const echo = createServer((request, response) => request.pipe(response));
  await once(echo.listen(0, '127.0.0.1'), 'listening');
  const api = { connect: () => connect((echo.address() as AddressInfo).port, '127.0.0.1') } as unknown as ApiClient;
  const proxy = await startProxy(api, { beforeChange: async () => {}, keeps: async () => false, paused: '/agents' });
  onTestFinished(() => {
    proxy.close();
    echo.close();
  });

  const patch = { spec: { template: { a: 1 }, updateStrategy: { rollingUpdate: { maxUnavailable: 3 } } } };
  const send = async (path: string) =>
    (await fetch(`${proxy.url}${path}`, { method: 'PATCH', body: JSON.stringify(patch) })).json();
  expect(await send('/agents?fieldManager=helm')).toEqual({
    spec: { template: { a: 1 }, updateStrategy: { type: 'OnDelete', rollingUpdate: { maxUnavailable: 3 } } },
  });
  expect(await send('/other')).toEqual(patch);
});

test.each([
  ['all agents have read the installed release', 'ready', 7200, [4]],
  ['no agent has read it', 'ready', 60, [2]],
  ['one fails, and the others have not read it', 'crashing', 60, []],
  ['one fails, but another works with it', 'crashing', 7200, [4]],
] as const)('the target of a rollback if %s', async (_, w1, configAge, revisions) => {
  const release = { version: 4, info: { status: 'deployed' }, chart: { metadata: { version: '1.20.0' } } };
  const stored = Buffer.from(gzipSync(JSON.stringify(release)).toString('base64')).toString('base64');
  const revision = (version: string, status: string, age: number) => ({
    metadata: { name: `v${version}`, labels: { version, status }, creationTimestamp: ago(age) },
  });
  const api = apiWith({
    secrets: [
      revision('1', 'superseded', 9000),
      revision('2', 'superseded', 8000),
      revision('3', 'failed', 7500),
      revision('4', 'deployed', configAge),
    ],
    v4: { data: { release: stored } },
    'cilium-config': configChanged('helm', configAge),
  });
  const current: readonly JsonMap[] = [agent('cp1', 'ready'), agent('w1', w1)];
  const rollout = { live: {}, nodes: [node('cp1'), node('w1')], current, outdated: [] } as Rollout;

  const targets = await readRevisionForRollback(api, cluster.charts[0] as LoadedChart, rollout);
  expect(targets.map((each) => each['revision'])).toEqual(revisions);
});

test('a run waits for the agents of its new nodes, and of no others', async () => {
  async function addWorker(name: string) {
    const directApi = apiWith({
      nodes: [node('w1', 'no-network'), node('w2')],
      pods: [agent('w1', 'starting'), agent('w2', 'ready')],
      cilium: { status: { desiredNumberScheduled: 2, numberReady: 1 } },
    });
    const input = {
      loaded: { cluster },
      newMachines: new Set([name]),
      connections: { directApi, controlPlane: [], workers: [] },
    };
    const run = { signal: new AbortController().signal, onEvent() {} };
    const task = await awaitNetworkOfNewNodes(input as never);
    await task?.run?.({ run, times: { bootSeconds: 0 } } as never);
  }

  await expect(addWorker('w1')).rejects.toThrow(/w1 joined the cluster, but .*\n.*Cilium's agent is starting/);
  await expect(addWorker('w2')).resolves.toBeUndefined();
});

test('a restore restarts no agent', async () => {
  const chosen = new Set(cluster.controlPlaneNodes.map(({ name }) => name));
  const input = { loaded: { cluster }, chosen, read: { annotation: async () => 'pending' } };
  expect((await resetRestoredNetwork(input as never))?.part?.restarts).toEqual(['kube-proxy', 'CoreDNS']);
});

test.each([
  [{}, true],
  [{ updateStrategy: { type: 'OnDelete' } }, false],
])('with the values %j and a chart that only the cluster can render, agents restart: %s', async (values, restarts) => {
  const chart = { ...cluster.charts[0], values, objects: [], sourceDigest: 'a' };
  const changes = [{ kind: 'change', object: 'DaemonSet kube-system/cilium', fields: ['spec.template.metadata'] }];
  const read = {
    objectDiff: async () => ({ changes: [] }),
    desiredObjects: () => undefined,
    annotation: async () => '',
    addons: async () => ({ desired: { charts: [chart] }, plan: { changes } }),
  };
  const planned = await planWorkloads({ api: apiWith({}), loaded: { cluster, charts: () => [chart] }, read } as never);
  expect(planned.map(({ own }) => own.workload)).toEqual(restarts ? ['Cilium'] : []);
});

test("firewalls must accept Cilium's tunnel, health checks and Hubble", () => {
  const traffic = cluster.controlPlaneNodes.flatMap((each) => inboundTraffic(cluster, each));
  expect(traffic).toEqual(expect.arrayContaining(['port=8472/udp', 'port=4240/tcp', 'port=4244/tcp']));
});

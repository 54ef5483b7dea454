import { once } from 'node:events';
import { createServer } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import { gzipSync } from 'node:zlib';
import { describe, expect, onTestFinished, test } from 'vitest';
import type { ApiClient } from '../../../src/clients/api-client.ts';
import { retryFor } from '../../../src/clients/api-retry.ts';
import { startProxy } from '../../../src/clients/helm-proxy.ts';
import { CILIUM } from '../../../src/health/checks/network/pods.ts';
import type { Rollout } from '../../../src/health/checks/work/rollout.ts';
import { ciliumValues, type LoadedChart, valuesForHelm } from '../../../src/render/cluster/charts.ts';
import { inboundTraffic } from '../../../src/render/machine/firewall.ts';
import { finishCilium } from '../../../src/rollout/addons/apply-charts.ts';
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

describe('the target of a rollback', () => {
  const RELAY = 'apiVersion: v1\nkind: Service\nmetadata: {name: hubble-relay}\n';
  const rebooted = (name: string, secondsAgo: number) => {
    const pod = agent(name, 'ready');
    const initContainerStatuses = [{ state: { terminated: { finishedAt: ago(secondsAgo) } } }];
    return { ...pod, status: { ...pod.status, initContainerStatuses } };
  };

  /** @param ages of the revisions in seconds; the last one is installed. The agents have started 3600 s ago */
  async function targetFor(ages: readonly number[], w1: JsonMap = agent('w1', 'ready'), manifest = '') {
    const secrets = ages.map((age, i) => {
      const isInstalled = i === ages.length - 1;
      const labels = { version: `${i + 1}`, status: isInstalled ? 'deployed' : 'superseded' };
      const chart = { metadata: { version: '1.20.0' } };
      const release = { version: i + 1, info: labels, chart, manifest: isInstalled ? manifest : '' };
      const stored = btoa(gzipSync(JSON.stringify(release)).toString('base64'));
      return { metadata: { name: `r${i + 1}`, labels, creationTimestamp: ago(age) }, data: { release: stored } };
    });
    const api = apiWith({
      secrets,
      ...Object.fromEntries(secrets.map((each) => [each.metadata.name, each])),
      v1: { resources: [{ name: 'services', kind: 'Service', namespaced: true }] },
      'cilium-config': configChanged('helm', ages.at(-1) ?? 0),
    });
    const current: readonly JsonMap[] = [agent('cp1', 'ready'), w1, agent('w2', 'ready')];
    const rollout = {
      live: {},
      nodes: ['cp1', 'w1', 'w2'].map((name) => node(name)),
      current,
      outdated: [],
    } as Rollout;

    const hints: unknown[] = [];
    const chart = cluster.charts[0] as LoadedChart;
    const targets = await readRevisionForRollback(api, chart, rollout, (_, hint) => hints.push(hint));
    return [...targets.map((each) => each['revision']), ...hints];
  }

  test('is the installed revision if an agent works with it', async () => {
    expect(await targetFor([9000, 7200])).toEqual([2]);
    expect(await targetFor([9000, 7200], agent('w1', 'crashing'))).toEqual([2]);
  });

  test('is missing if that revision has only been read by an agent that fails', async () => {
    expect(await targetFor([9000, 60], agent('w1', 'crashing'))).toEqual([]);
  });

  test('is otherwise the one that most agents have read', async () => {
    const older = [2, 'a rollback goes to revision 2, which the others run'];
    expect(await targetFor([9000, 8000, 600, 60])).toEqual(older);
    expect(await targetFor([9000, 8000, 600, 60], rebooted('w1', 300))).toEqual(older);
  });

  test('unless Helm will not have it, or it lacks objects', async () => {
    const keeps = 'a rollback keeps these values';
    expect(await targetFor([600, 60])).toEqual([2, keeps]);
    expect(await targetFor([9000, 800, 700, 600, 500, 400, 300, 200, 100])).toEqual([9, keeps]);
    expect(await targetFor([9000, 60], undefined, RELAY)).toEqual([2, keeps]);
  });
});

test.each([
  ['fails if it is stuck', [0, 0], 'ready', 'starting', false],
  ['passes if it progresses', [4, 6], 'ready', 'starting', true],
  ['fails if it has progressed to a pod that crashes', [4, 6], 'ready', 'crashing', false],
  ['passes if it waits for a node that is down', [2, 2], 'down', 'starting', true],
] as const)('after the timeout, the rollout of Envoy %s', async (_, updated, w1, podState, passes) => {
  let hasWaited = false;
  const status = { desiredNumberScheduled: 9, numberUnavailable: 1 };
  const envoy = {
    get status() {
      return { ...status, updatedNumberScheduled: updated[hasWaited ? 1 : 0] };
    },
  };
  const pod = agent('w1', podState);
  pod.metadata.ownerReferences = [{ controller: true, name: 'cilium-envoy' }];
  const api = apiWith({ nodes: [node('w1', w1)], pods: [pod], 'cilium-envoy': envoy });
  const awaited = [{ ...CILIUM, name: 'cilium-envoy' }];
  const inventory = { objects: new Set(), records: new Map([['Helm release kube-system/cilium', { awaited }]]) };
  const { signal } = new AbortController();
  const onPending = () => {
    hasWaited = true;
  };
  const run = { api, inventory, signal, seconds: 0.2, retry: retryFor(0), onPending, warn() {} };

  const finished = finishCilium(run as never, { ...cluster.charts[0], secrets: [] } as never);
  await (passes ? expect(finished).resolves.toBeUndefined() : expect(finished).rejects.toThrow('is not ready'));
});

test('a run waits for the agents of its new nodes, and of no others', async () => {
  async function addWorker(name: string) {
    const directApi = apiWith({
      nodes: [node('w1', 'no-network'), node('w2')],
      pods: [agent('w1', 'starting'), agent('w2', 'ready')],
      cilium: { status: { desiredNumberScheduled: 2, numberReady: 1 } },
    });
    const input = {
      config: { cluster },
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
  const input = { config: { cluster }, chosen, read: { annotation: async () => 'pending' } };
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
  const planned = await planWorkloads({ api: apiWith({}), config: { cluster, charts: () => [chart] }, read } as never);
  expect(planned.map(({ own }) => own.workload)).toEqual(restarts ? ['Cilium'] : []);
});

test("firewalls must accept Cilium's tunnel, health checks and Hubble", () => {
  const traffic = cluster.controlPlaneNodes.flatMap((each) => inboundTraffic(cluster, each));
  expect(traffic).toEqual(expect.arrayContaining(['port=8472/udp', 'port=4240/tcp', 'port=4244/tcp']));
});

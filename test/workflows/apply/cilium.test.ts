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
import { readRevisionForRollback } from '../../../src/workflows/apply/objects/workloads/cilium.ts';
import { awaitNetworkOfNewNodes } from '../../../src/workflows/apply/verify/pod-network.ts';
import { agent, apiWith, configChanged, node } from '../../support/cilium-pods.ts';
import { clusterOf, specOf } from '../../support/render-fixtures.ts';

const cluster = clusterOf(specOf(1, { networking: { plugin: 'cilium', cilium: { version: '1.20.0' } } }));

test('Helm restarts the agents unless the user says otherwise, but does not run only to restart them', () => {
  expect(valuesForHelm({ isCilium: true, values: { operator: { replicas: 1 } } })).toMatchObject({
    rollOutCiliumPods: true,
    operator: { replicas: 1, rollOutPods: true },
  });
  expect(valuesForHelm({ isCilium: true, values: { rollOutCiliumPods: false } })['rollOutCiliumPods']).toBe(false);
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
  ['all agents work', 'ready', 60, true],
  ['one fails, and the others have not read the configuration', 'crashing', 60, false],
  ['one fails, but another works with the same configuration', 'crashing', 7200, true],
] as const)('the installed release as the target of a rollback: %s', async (_, w1, configAge, isTarget) => {
  const release = { version: 4, info: { status: 'deployed' }, chart: { metadata: { version: '1.20.0' } } };
  const stored = Buffer.from(gzipSync(JSON.stringify(release)).toString('base64')).toString('base64');
  const api = apiWith({
    secrets: [{ metadata: { name: 'v4', labels: { version: '4', status: 'deployed' } } }],
    v4: { data: { release: stored } },
    'cilium-config': configChanged('helm', configAge),
  });
  const current: readonly JsonMap[] = [agent('cp1', 'ready'), agent('w1', w1)];
  const rollout = { live: {}, nodes: [node('cp1'), node('w1')], current, outdated: [] } as Rollout;

  const targets = await readRevisionForRollback(api, cluster.charts[0] as LoadedChart, rollout);
  expect(targets.map((each) => each['revision'])).toEqual(isTarget ? [4] : []);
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

test("firewalls must accept Cilium's tunnel, health checks and Hubble", () => {
  const traffic = cluster.controlPlaneNodes.flatMap((each) => inboundTraffic(cluster, each));
  expect(traffic).toEqual(expect.arrayContaining(['port=8472/udp', 'port=4240/tcp', 'port=4244/tcp']));
});

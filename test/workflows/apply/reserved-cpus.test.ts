import { expect, test } from 'vitest';
import { makeNodeFiles } from '../../../src/node-files/node-files.ts';
import { planWorkers } from '../../../src/rollout/workers/plan.ts';
import { rollOutWorkers } from '../../../src/rollout/workers/roll-out.ts';
import { drainForKubeletPolicyChange } from '../../../src/workflows/apply/workers/drains.ts';
import { fakeHost, fakeRun, kubeletFile } from '../../support/worker-fixtures.ts';

const STATE = '/var/lib/kubelet/cpu_manager_state';

/** A worker that reserves half a CPU, and is to reserve `cpu`. */
function worker(name: string, cpu: string, entries = {}) {
  const reserving = (amount: string) =>
    kubeletFile(JSON.stringify({ cpuManagerPolicy: 'static', kubeReserved: { cpu: amount } }));
  const current = reserving('500m');
  const fake = fakeHost(name, makeNodeFiles(name, [], [reserving(cpu)]), makeNodeFiles(name, [], [current]));

  const state = Buffer.from(JSON.stringify({ policyName: 'static', defaultCpuSet: '0,2-3', entries }));
  fake.host.instead.set(
    'read',
    async () =>
      new Map([
        [current.path, current.content],
        [STATE, state],
      ]),
  );
  return fake;
}

async function plan(...workers: readonly ReturnType<typeof worker>[]) {
  const nodes = workers.map(({ node }) => node);
  return (await planWorkers(nodes, { now: () => 0 })).plans;
}

test('a node that reserves another CPU is drained if an evicted pod may take that CPU first', async () => {
  const plans = await plan(worker('w1', '2', { uid: { web: '1' } }), worker('w2', '2'), worker('w3', '1'));
  const drain = { files: [STATE], drains: true };
  expect(plans.map((each) => each.plan.staleState)).toEqual([drain, drain, undefined]);
});

test('it is also drained if another node is drained for a different setting', async () => {
  const withPolicy = (cpuManagerPolicy: string) =>
    makeNodeFiles('w1', [], [kubeletFile(JSON.stringify({ cpuManagerPolicy }))]);
  const other = fakeHost('w1', withPolicy('none'), withPolicy('static'));
  other.host.instead.set(
    'read',
    async () => new Map(withPolicy('static').files.map(({ path, content }) => [path, content])),
  );

  const plans = await plan(other, worker('w2', '2'));
  expect(plans.map((each) => each.plan.staleState?.drains)).toEqual([true, true]);
});

test('a node is uncordoned if an interrupted run has drained it, although it needs no drain now', async () => {
  const drained = worker('w1', '2');
  const changing = await plan(drained);
  expect(changing[0]?.plan.staleState).toBeUndefined();

  const node = {
    metadata: { annotations: { 'bootstrap/cordoned-for-a-while': 'true' } },
    spec: { unschedulable: true },
  };
  const request = async (_method: string, _path: string, { body }: { body?: object }) => ({
    status: 200,
    body: Object.assign(node, body),
  });
  const task = await drainForKubeletPolicyChange({
    changing,
    connections: { directApi: { request } },
    config: { cluster: { controlPlaneNodes: [{}] } },
    read: { anyApi: async () => ({ request }) },
  } as never);

  await rollOutWorkers({ ...fakeRun([drained]).context, settleMs: 0, ...task?.onNodes?.({} as never) }, changing);
  expect(node.spec.unschedulable).toBeNull();
});

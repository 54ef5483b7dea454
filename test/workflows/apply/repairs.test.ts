import { describe, expect, test } from 'vitest';
import type { Finding } from '../../../src/health/causes/table.ts';
import { createChangeProgress } from '../../../src/workflows/apply/change.ts';
import type { TaskContext } from '../../../src/workflows/apply/context.ts';
import { predictEviction } from '../../../src/workflows/apply/finish/evicting-taints.ts';
import type { TaskInput } from '../../../src/workflows/apply/input.ts';
import { wasCordoned } from '../../../src/workflows/apply/repair/cordons.ts';
import { describeRepairResults } from '../../../src/workflows/apply/repair/results.ts';
import { runRepairs } from '../../../src/workflows/apply/repair/run.ts';
import { chooseRepairs } from '../../../src/workflows/apply/repair/table.ts';
import { fakeCluster } from '../../support/control-plane-fixtures.ts';
import { CONTROL_PLANE, FOUND, problemsIn, WORKERS } from '../../support/repair-fixtures.ts';

const NODES = [...CONTROL_PLANE, ...WORKERS];
const ACTS = / (?:restart|restart-runtime|start|renew-kubelet|note-repairs)\b/;

/** A cluster in which a repair removes the findings of its node, unless the test says otherwise. */
function clusterWith(planned: readonly Finding[], gate?: string) {
  const fake = fakeCluster(NODES);
  const { controlPlane: machines, instead, calls } = fake;
  const state = { found: planned, isSilent: true, notes: [] as string[] };
  for (const node of NODES)
    for (const verb of ['restart', 'restart-runtime', 'start', 'renew-kubelet'])
      instead.set(`${node} ${verb}`, async () => {
        state.found = state.found.filter((each) => each.node !== node);
      });
  const hangs = (node: string) =>
    state.isSilent && state.found.some((each) => each.node === node && each.cause === 'hangs');
  const clientOf = (node: string) => ({
    etcd: async () => ({ serves: true, status: state.isSilent ? undefined : {} }),
    health: async () => ({ ok: !hangs(node), failing: [], seen: '', problem: hangs(node) ? 'timeout' : undefined }),
  });
  const controlPlane = machines.slice(0, 3);
  const input = {
    machines,
    connections: { controlPlane, nodeClients: new Map(CONTROL_PLANE.map((name) => [name, clientOf(name)])) },
    config: { cluster: { controlPlaneNodes: controlPlane } },
  } as unknown as TaskInput;
  const say = (text: string) => void state.notes.push(text);
  const times = { readySeconds: 0, gate };
  const run = { note: say, warn: say, waiting: () => {} };
  const context = {
    ...fake.context,
    gateSeconds: 0,
    gate,
    run,
    times,
    results: {},
    change: createChangeProgress(),
  } as unknown as TaskContext;
  const findProblems = async () => problemsIn(state.found);
  const apply = async () => {
    await runRepairs({ input, context, findProblems }, chooseRepairs(problemsIn(planned), NODES));
    return { acts: acts(), result: describeRepairResults(context.results.repairs) };
  };
  const acts = () => calls.filter((call) => ACTS.test(call)).map((call) => call.trim());
  const refusals = () => [...context.change.repairs.refusals.values()].map(({ message }) => message);
  return { ...fake, state, apply, acts, refusals };
}

describe('a repair', () => {
  test.each<[keyof typeof FOUND, string]>([
    ['frozen', 'cp1 restart kube-apiserver:etcd etcd:etcd'],
    ['hangs', 'cp1 restart kube-apiserver'],
    ['node-missing', 'cp1 restart'],
    ['kubelet-identity', 'cp1 renew-kubelet'],
    ['runtime-stopped', 'cp1 start containerd'],
  ])('of %s is made, unless the gate fails or the cause is gone', async (cause, act) => {
    const found = [FOUND[cause]('cp1')];
    expect((await clusterWith(found).apply()).acts).toEqual([act]);

    const forbidden = clusterWith(found, 'false');
    await expect(forbidden.apply()).rejects.toThrow('cp1 was not changed: false exited with status 1');
    expect(forbidden.acts()).toEqual([]);

    const recovered = clusterWith(found);
    recovered.state.found = [];
    expect(await recovered.apply()).toEqual({ acts: [], result: [expect.stringMatching(/ on cp1 needed no restart/)] });
    expect(recovered.state.notes).toEqual([expect.stringMatching(/is not restarted: the problem is gone/)]);
  });

  test('is dropped if the cause disappears while the gates wait', async () => {
    const { apply, instead, state } = clusterWith([FOUND['node-missing']('cp1')], 'true');
    instead.set('all cluster', async () => {
      state.found = [];
    });
    expect((await apply()).acts).toEqual([]);
  });

  test('is dropped if the process or the runtime responds after all', async () => {
    const { apply, state } = clusterWith([FOUND.hangs('cp1'), FOUND.frozen('cp2'), FOUND['runtime-hangs']('w1')]);
    state.isSilent = false;
    expect((await apply()).acts).toEqual([]);
    expect(state.notes).toEqual(Array(3).fill(expect.stringMatching(/was only slow/)));
  });

  test('is not reported if the node has found the process working at the last moment', async () => {
    const { apply, instead } = clusterWith([FOUND.frozen('cp1')]);
    instead.set('cp1 restart', async () => ['kube-apiserver', 'etcd']);
    expect((await apply()).result).toEqual(['etcd on cp1 needed no restart']);
  });

  test('restarts etcd members that work one at a time, each only if the quorum allows it', async () => {
    const { apply, instead, view, state, refusals } = clusterWith(
      CONTROL_PLANE.map((node) => FOUND['stale-mount'](node)),
    );
    const degraded = { ...view, etcd: { ...view.etcd, mayNotLose: () => ['etcd member cp1 is behind'] } };
    instead.set('cp1 restart', async () => {
      state.found = state.found.slice(1);
      instead.set('all cluster', async () => degraded);
    });
    expect((await apply()).acts).toEqual(['cp1 restart kube-vip kube-apiserver etcd']);
    expect(refusals()).toEqual(Array(2).fill(expect.stringMatching(/cp1 is behind/)));
  });

  test('does not terminate an API server that hangs while no other one is ready', async () => {
    const { apply, instead, view, refusals } = clusterWith([FOUND.hangs('cp1')]);
    instead.set('all cluster', async () => ({ ...view, readyApis: new Set() }));
    expect((await apply()).acts).toEqual([]);
    expect(refusals()).toEqual([expect.stringMatching(/no apiserver is ready/)]);
  });

  test('that has not helped is recorded on its node, and not tried on the next one', async () => {
    const { apply, instead } = clusterWith(WORKERS.map(FOUND['forwarding-off']));
    instead.delete('w1 restart');
    expect(await apply()).toEqual({
      acts: ['w1 restart', 'w1 note-repairs machine,w1,,'],
      result: ['a restart of kubelet on w1 did not help', 'did not restart kubelet on w2, kubelet on w3'],
    });
  });

  test('starts all runtimes that are stopped, also if one fails', async () => {
    const { apply, instead } = clusterWith(WORKERS.map(FOUND['runtime-stopped']));
    instead.delete('w1 start');
    expect((await apply()).result).toEqual([
      'started containerd on w2, containerd on w3',
      'a restart of containerd on w1 did not help',
    ]);
  });
});

const at = (minute: number) => `2030-01-01T00:0${minute}:00Z`;
const event = (reason: string, minute: number) => ({ reason, lastTimestamp: at(minute) });
const command = (is: boolean, minute: number) => ({ begun: at(minute), by: 'ann', cordoned: { w1: is } });

test.each([
  ['nothing is known', [event('NodeReady', 1)], [], false],
  ['its kubelet has reported a cordon', [event('NodeNotSchedulable', 1), event('NodeReady', 2)], [], true],
  ['it was uncordoned afterwards', [event('NodeSchedulable', 2), event('NodeNotSchedulable', 1)], [], false],
  ['the history has a drain', [], [command(true, 1), { begun: at(2), by: 'ann' }], true],
  ['the drain was more than a day ago', [], [{ ...command(true, 1), begun: '2029-12-31T00:00:00Z' }], false],
  ['kubectl has uncordoned it after the drain', [event('NodeSchedulable', 2)], [command(true, 1)], false],
  ['the history has an uncordon', [event('NodeNotSchedulable', 1)], [command(false, 2)], false],
])('a Node that registers again is cordoned, or not, if %s', (_, events, history, expected) =>
  expect(wasCordoned('W1', events, history, Date.parse(at(5)))).toBe(expected),
);

test.each([
  [[], 'now'],
  [[{ key: 'gpu', value: 'other' }], 'now'],
  [[{ key: 'gpu', operator: 'Exists', effect: 'NoSchedule' }], 'now'],
  [[{ key: 'gpu', value: 'a100', tolerationSeconds: 60 }], 'later'],
  [[{ operator: 'Exists' }], undefined],
])('a new taint evicts a pod with the tolerations %j: %s', (tolerations, when) =>
  expect(
    predictEviction({ spec: { containers: [], tolerations } }, [{ key: 'gpu', value: 'a100', effect: 'NoExecute' }]),
  ).toBe(when),
);

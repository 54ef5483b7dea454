import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { factsRequest } from '../../../src/health/connect/managed-node.ts';
import { atOnce, planWorkers } from '../../../src/rollout/workers/plan.ts';
import { rollOutWorkers } from '../../../src/rollout/workers/roll-out.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import { known } from '../../../src/util/fact.ts';
import { printed } from '../../support/printed.ts';
import {
  bundleOf,
  fakeHost,
  fakeRun,
  kubeconfigFile,
  kubeletFile,
  running,
  webFile,
} from '../../support/worker-fixtures.ts';

beforeEach(
  () =>
    void vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance', 'setInterval', 'clearInterval'] }),
);
afterEach(() => void vi.useRealTimers());

/** The result with fake timers. */
async function outcome(work: Promise<unknown>): Promise<string> {
  let ended: string | undefined;
  work.then(
    () => {
      ended = 'done';
    },
    (error: BootstrapError) => {
      ended = `${error.code}: ${error.message}\n${error.hint}`;
    },
  );
  while (ended === undefined) await vi.advanceTimersByTimeAsync(500);
  return ended;
}

/** Workers that run web:1 and should run web:2. */
function hosts(count: number) {
  return Array.from({ length: count }, (_, i) => {
    const name = `node0${i + 1}`;
    return fakeHost(name, bundleOf(name, webFile('web:2')), bundleOf(name, webFile('web:1')));
  });
}

const crashed = { containers: [running('web', { state: 'exited', restarts: 4 })] };

/** Only the new pod of a worker fails. */
function breaks(host: ReturnType<typeof fakeHost>, how: object | 'gone' = crashed): void {
  host.host.pods.set('default/web', () => (host.host.isUnconfirmed() ? how : {}));
}

async function carriedOut(all: ReturnType<typeof hosts>, run = fakeRun(all)) {
  const plans = await run.plan();
  return { ...run, result: await outcome(rollOutWorkers(run.context, plans)) };
}

describe('workers', () => {
  test('one worker is updated first, then four in parallel', async () => {
    const all = hosts(6);
    const { result, order, events } = await carriedOut(all);
    expect(result).toBe('done');
    expect(order.slice(0, 2)).toEqual(['node01 activate 2 none 600', 'node01 commit 2']);
    expect(order.slice(2, 6)).toEqual(
      ['node02', 'node03', 'node04', 'node05'].map((name) => `${name} activate 2 none 600`),
    );
    expect(all.map(({ host }) => host.revision())).toEqual([2, 2, 2, 2, 2, 2]);
    expect(events[0]).toEqual({ kind: 'worker-order', nodes: all.map(({ node }) => node.name), atOnce: 4 });
    for (const { calls } of all) {
      expect(calls.indexOf('lock')).toBeLessThan(calls.indexOf('stage'));
      expect(calls.at(-1)).toBe('unlock');
    }
  });

  test('are updated in parallel as maxUnavailable allows: a number, a percentage, or a tenth by default', () => {
    expect([5, 40, 90].map((all) => atOnce(all, undefined))).toEqual([4, 4, 9]);
    expect(atOnce(90, { nodes: 2 })).toBe(2);
    expect([3, 90].map((all) => atOnce(all, { percent: 20 }))).toEqual([1, 18]);
  });

  test('a kubelet that sent heartbeats must resume them after its restart, regardless of the local clock', async () => {
    const changed = bundleOf('node01', { ...webFile('web:1'), path: '/etc/a.yaml', effect: { kind: 'kubelet' } });
    const lastOf = async (isBack: boolean) => {
      const host = fakeHost('node01', changed, bundleOf('node01'));
      const run = fakeRun([host]);
      const began = performance.now();
      const { clock: last } = await host.node.agent.facts(factsRequest(host.node));
      const readLease = async () => {
        const seconds = isBack && host.host.isUnconfirmed() ? Math.floor((performance.now() - began) / 10_000) : 0;
        return known({ spec: { renewTime: new Date(last + seconds).toISOString() } });
      };
      return outcome(rollOutWorkers({ ...run.context, readLease }, await run.plan()));
    };
    expect(await lastOf(true)).toBe('done');
    expect(await lastOf(false)).toContain('kubelet: has not renewed its Lease since its restart');
  });

  test('are skipped if they have no changes', async () => {
    const host = fakeHost('node01', bundleOf('node01', webFile('web:1')), bundleOf('node01', webFile('web:1')));
    const run = fakeRun([host]);
    const plans = await run.plan();
    host.calls.length = 0;
    expect(await outcome(rollOutWorkers(run.context, plans))).toBe('done');
    expect(host.calls).toEqual([]);
    expect(run.events).toEqual([]);
  });

  test('are not changed after the first one has failed, which is rolled back and reported with the last log lines of its pod', async () => {
    const all = hosts(3);
    const [first] = all;
    if (first) breaks(first);
    const { result, order, events } = await carriedOut(all);
    expect(printed(result)).toBe(
      [
        'failed: revision 2 does not work on node01: default/web: crashes (4 restarts)',
        'last lines of default/web:',
        '  default/web says why',
        'node01 was rolled back, and is healthy',
        'not changed: node02, node03',
        'correct cluster.yaml and run `bootstrap apply` again',
      ].join('\n'),
    );
    expect(order).toEqual(['node01 activate 2 none 600', 'node01 revert']);
    expect(events.at(-1)).toEqual({ kind: 'rolled-back', node: 'node01', healthy: true });
  });

  test.each([
    [30, 'was rolled back, and is healthy', true],
    [Infinity, 'was rolled back, and its components run, but its Node is not ready', false],
  ])('a worker whose Node needs %d s to become ready %s', async (seconds, text, healthy) => {
    const all = hosts(1);
    for (const host of all) breaks(host);
    const run = fakeRun(all);
    let firstRead: number | undefined;
    let status = '';
    const readNode = async () => {
      firstRead ??= performance.now();
      status = performance.now() - firstRead >= seconds * 1000 ? 'True' : 'Unknown';
      return { status: { conditions: [{ type: 'Ready', status }] } };
    };

    const { result, events } = await carriedOut(all, { ...run, context: { ...run.context, readNode } });
    expect(result).toContain(`node01 ${text}`);
    expect(status).toBe(healthy ? 'True' : 'Unknown');
    expect(events.at(-1)).toEqual({ kind: 'rolled-back', node: 'node01', healthy });
  });

  test('if a worker fails, the updates in progress are finished and no others are started', async () => {
    const all = hosts(7);
    const [, second] = all;
    if (second) breaks(second);
    const { result } = await carriedOut(all);
    expect(result).toContain('revision 2 does not work on node02');
    expect(result).toContain('not changed: node06, node07');
    expect(all.map(({ host }) => host.revision())).toEqual([2, 1, 2, 2, 2, 1, 1]);
    expect(all.some(({ host }) => host.isUnconfirmed())).toBe(false);
  });

  test('are not configured with an endpoint to which they cannot connect', async () => {
    const sent = (name: string) =>
      fakeHost(name, bundleOf(name, kubeconfigFile('new:6443')), bundleOf(name, kubeconfigFile('old:6443')));
    const all = [sent('node01'), sent('node02')];
    all[0]?.host.cutOff.set('new', 'its certificate is not for new');
    const { result, order } = await carriedOut(all);
    expect(result).toContain(
      'refused: node01 would lose access to the API: it cannot connect to new:6443: its certificate is not for new\nnot changed: node02\n',
    );
    expect(order).toEqual([]);
    all[0]?.host.cutOff.clear();
    expect((await carriedOut(all)).result).toBe('done');
    expect(all[0]?.host.placed()?.files.some(({ content }) => content.includes('new:6443'))).toBe(true);
  });

  test('count as failed if they become unreachable', async () => {
    const all = hosts(2);
    all[0]?.host.instead.set('lock', async () => {
      throw new BootstrapError('unreachable', 'no route to host', { node: 'node01' });
    });
    const { result, order } = await carriedOut(all);
    expect(result).toMatch(/^unreachable: node01: no route to host\nnot changed: node02\n/);
    expect(order).toEqual([]);
  });

  test('are not updated if they have changed since planning', async () => {
    const [host] = hosts(1);
    if (!host) throw new Error('no host');
    const run = fakeRun([host]);
    const plans = await run.plan();
    host.host.leave(bundleOf('node01', webFile('web:3')));
    expect(await outcome(rollOutWorkers(run.context, plans))).toMatch(
      /^refused: the files of node01 have changed since it was planned/,
    );
    expect(run.order).toEqual([]);
  });
});

describe('a step on a worker', () => {
  const only = (...args: Parameters<typeof fakeHost>) => {
    const host = fakeHost(...args);
    return { host, run: fakeRun([host]) };
  };
  const take = async ({ run }: ReturnType<typeof only>) => outcome(rollOutWorkers(run.context, await run.plan()));

  test('starts a new node with its kubelet, without a possible rollback', async () => {
    const it = only('node01', bundleOf('node01', webFile('web:1')));
    expect(await take(it)).toBe('done');
    expect(it.run.order).toEqual(['node01 activate 1 start 0', 'node01 commit 1']);
    const failing = only('node01', bundleOf('node01', webFile('web:1')));
    breaks(failing.host, 'gone');
    expect(printed(await take(failing))).toBe(
      [
        'failed: revision 1 does not work on node01: default/web: does not run yet',
        'node01 was not rolled back, because it has no working revision, and so that you can find the cause',
        'correct cluster.yaml and run `bootstrap apply` again',
      ].join('\n'),
    );
    expect(failing.run.order).toEqual(['node01 activate 1 start 0']);
  });

  test('reports the error of the container runtime for a pod without logs', async () => {
    const it = only('node01', bundleOf('node01', webFile('web:2')), bundleOf('node01', webFile('web:1')));
    breaks(it.host, { uid: 'u2', containers: [] });
    it.host.host.instead.set('logs', async () => undefined);
    it.host.host.kubeletLog = [
      'E0731 10:00:00.000001       1 pod_workers.go:1324] "Error syncing pod, skipping" err="failed to \\"StartContainer\\" for \\"web\\" with ErrImagePull: \\"rpc error: code = NotFound desc = failed to pull and unpack image \\\\\\"web:2\\\\\\": failed to resolve reference \\\\\\"web:2\\\\\\": web:2: not found\\"" pod="default/web-node01" podUID="u2"',
      'I0731 10:00:01.000001       1 kubelet.go:2405] "SyncLoop ADD" source="file" pods=["default/web-node01"]',
    ].join('\n');
    const message = await take(it);
    expect(message).toContain('default/web: its container web does not exist yet');
    expect(message).toContain('\ndefault/web: ErrImagePull: web:2: not found\n');
    expect(message).not.toContain('last lines of default/web');
  });

  test('replaces pods before it restarts the kubelet, and checks both', async () => {
    const changed = [kubeletFile('kind: KubeletConfiguration\nmaxPods: 5\n'), webFile('web:2')];
    const desired = { ...bundleOf('node01'), files: changed.sort((a, b) => (a.path < b.path ? -1 : 1)) };
    const it = only('node01', desired, bundleOf('node01', webFile('web:1')));
    expect(await take(it)).toBe('done');
    expect(it.run.order).toEqual([
      'node01 activate 2 restart-later 600',
      'node01 activate 2 restart 600',
      'node01 commit 2',
    ]);
  });

  test('is rolled back if the kubelet is unhealthy with its new configuration', async () => {
    const desired = { ...bundleOf('node01'), files: [kubeletFile('kind: KubeletConfiguration\nmaxPods: x\n')] };
    const it = only('node01', desired, bundleOf('node01'));
    it.host.host.instead.set('kubelet', async () => (it.host.host.isUnconfirmed() ? 'activating' : undefined));
    expect(await take(it)).toMatch(
      /^failed: revision 2 does not work on node01: kubelet: its service is activating\n[\s\S]*node01 was rolled back, and is healthy/,
    );
  });

  test('finishes an active revision of an earlier run with its number', async () => {
    const it = only('node01', bundleOf('node01', webFile('web:2')), bundleOf('node01', webFile('web:1')));
    it.host.host.leave(bundleOf('node01', webFile('web:2')));
    expect(await take(it)).toBe('done');
    expect(it.host.calls).not.toContain('stage');
    expect(it.run.order.at(-1)).toBe('node01 commit 2');
  });

  test('first rolls back an unfinished revision that is no longer desired', async () => {
    const it = only('node01', bundleOf('node01', webFile('web:2')), bundleOf('node01', webFile('web:1')));
    it.host.host.leave(bundleOf('node01', webFile('web:9')), 'placing');
    expect(await take(it)).toBe('done');
    expect(it.run.order).toEqual(['node01 revert', 'node01 activate 2 none 600', 'node01 commit 2']);
    expect(it.run.events).toContainEqual({
      kind: 'rolling-back',
      node: 'node01',
      why: ['revision 2 was never confirmed and is no longer desired'],
    });
  });

  test('reports the rollback of an unfinished revision if nothing else changes, and requires a healthy node afterwards', async () => {
    const takenBack = async (isWell: boolean) => {
      const it = only('node01', bundleOf('node01', webFile('web:1')), bundleOf('node01', webFile('web:1')));
      it.host.host.leave(bundleOf('node01', webFile('web:9')));
      it.host.host.pods.set('default/web', () => (isWell || it.host.host.isUnconfirmed() ? {} : 'gone'));
      const message = await take(it);
      expect(it.run.order).toEqual(['node01 revert']);
      return { message, last: it.run.events.at(-1) };
    };
    expect(await takenBack(true)).toMatchObject({
      message: 'done',
      last: { kind: 'committed', node: 'node01', revision: 1 },
    });
    const { message, last } = await takenBack(false);
    expect(message).toMatch(/^failed: node01 was rolled back, but did not become healthy within 120 s/);
    expect(last).toEqual({ kind: 'rolled-back', node: 'node01', healthy: false });
  });

  test.each([
    ['True', true],
    ['False', false],
  ])('after the rollback of an unfinished revision, a Node with Ready=%s is healthy: %s', async (status, healthy) => {
    const { host, run } = only('node01', bundleOf('node01', webFile('web:1')), bundleOf('node01', webFile('web:1')));
    host.host.leave(bundleOf('node01', webFile('web:9')));
    const readNode = async () => ({ status: { conditions: [{ type: 'Ready', status }] } });
    expect(await take({ host, run: { ...run, context: { ...run.context, readNode } } })).toBe('done');
    expect(run.events).toContainEqual({ kind: 'rolled-back', node: 'node01', healthy });
  });

  test('reports which nodes roll back automatically if it is interrupted, and changes no others', async () => {
    const all = hosts(2);
    const run = fakeRun(all);
    const [first] = all;
    first?.host.pods.set('default/web', () => {
      if (first.host.isUnconfirmed()) run.controller.abort();
      return 'gone';
    });
    const { result, order } = await carriedOut(all, run);
    expect(printed(result)).toBe(
      'failed: interrupted while the new revision was checked on node01\nnot changed: node02\n' +
        'run `bootstrap apply` to resume; otherwise the new revision is automatically rolled back within 600 s',
    );
    expect(order).toEqual(['node01 activate 2 none 600']);
    expect(first?.calls.at(-1)).toBe('unlock');
  });

  test('survives a temporarily broken connection', async () => {
    const it = only('node01', bundleOf('node01', webFile('web:2')), bundleOf('node01', webFile('web:1')));
    let left = 3;
    const lost = async () => {
      left -= 1;
      if (left >= 0 && it.run.order.length)
        throw new BootstrapError('unreachable', 'the connection broke', { node: 'node01' });
      return undefined;
    };
    for (const verb of ['activate', 'runtime']) it.host.host.instead.set(verb, lost);
    expect(await take(it)).toBe('done');
    expect(it.host.host.revision()).toBe(2);
  });

  test('reports what could not be checked if the container runtime cannot be queried', async () => {
    const it = only('node01', bundleOf('node01', webFile('web:2')), bundleOf('node01', webFile('web:1')));
    it.host.host.source = 'none';
    expect(await take(it)).toBe('done');
    expect(it.run.events).toContainEqual({
      kind: 'unchecked',
      node: 'node01',
      what: ['default/web: it has written a log, but could not be checked (crictl is not installed on the node)'],
    });
  });
});

test('a machine with the files of a control-plane node does not become a worker', async () => {
  const etcd = { ...webFile('etcd'), path: '/etc/kubernetes/manifests/etcd.yaml' };
  const host = fakeHost('cp3', bundleOf('cp3', webFile('web:1')), bundleOf('cp3', etcd));
  const { blockers } = await planWorkers([host.node], { now: () => Date.UTC(2026, 6, 28, 12) });
  expect(blockers).toEqual([expect.stringMatching(/^cp3: it has an etcd member: /)]);
});

test('a node that becomes unreachable during planning is skipped and reported', async () => {
  const all = hosts(2);
  all[1]?.host.instead.set('facts', async () => {
    throw new BootstrapError('unreachable', 'the connection broke', { node: 'node02' });
  });
  const planned = await planWorkers(
    all.map(({ node }) => node),
    { now: () => 0 },
  );
  expect(planned.plans.map(({ node }) => node.name)).toEqual(['node01']);
  expect([...planned.unreachable.keys()]).toEqual(['node02']);
});

test('a pod that restarts during the checks is observed from the beginning', async () => {
  const [host] = hosts(1);
  if (!host) throw new Error('no host');
  let started: number | undefined;
  host.host.pods.set('default/web', () => {
    if (!host.host.isUnconfirmed()) return {};
    started ??= performance.now();
    return { containers: [running('web', { restarts: performance.now() - started >= 3000 ? 1 : 0 })] };
  });
  const run = fakeRun([host]);
  const plans = await run.plan();
  const began = performance.now();
  expect(await outcome(rollOutWorkers(run.context, plans))).toBe('done');
  expect(performance.now() - began).toBeGreaterThan(7000);
  expect(host.host.revision()).toBe(2);
});

import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import type { NodeClient } from '../../../src/health/connect/node-client.ts';
import { type MemberReport, unreachableMember } from '../../../src/health/etcd/etcd-report.ts';
import { lockNodes } from '../../../src/machines/node-locks.ts';
import { startAllAtOnce } from '../../../src/rollout/control-plane/all-at-once.ts';
import { liveObserver } from '../../../src/rollout/control-plane/live-observer.ts';
import { rollingSteps } from '../../../src/rollout/control-plane/steps.ts';
import { takeSteps } from '../../../src/rollout/take-steps.ts';
import { pause } from '../../../src/util/concurrency.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import { failing, fakeCluster, GOOD, lost } from '../../support/control-plane-fixtures.ts';
import { printed } from '../../support/printed.ts';

beforeEach(
  () =>
    void vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance', 'setInterval', 'clearInterval'] }),
);
afterEach(() => void vi.useRealTimers());

const rollOut = (...[context, ...rest]: Parameters<typeof rollingSteps>) =>
  takeSteps(rollingSteps(context, ...rest), context.signal);

/** The result with fake timers. */
async function outcome(work: Promise<unknown>): Promise<BootstrapError | 'done'> {
  let ended: BootstrapError | 'done' | undefined;
  work.then(
    () => {
      ended = 'done';
    },
    (error: BootstrapError) => {
      ended = error;
    },
  );
  while (ended === undefined) await vi.advanceTimersByTimeAsync(500);
  return ended;
}

const textOf = (error: BootstrapError | 'done'): string =>
  error === 'done' ? 'done' : printed(`${error.code}: ${error.message}\n${error.hint}`);

/** The status that an etcd member reports. @param leader '' if there is none */
function member(name: string, leader: string, all: readonly string[]): MemberReport {
  const idOf = (of: string) => of.slice(2) || '0';
  const status = {
    ...{ clusterId: '7', memberId: idOf(name), leaderId: idOf(leader), isLearner: false, raftTerm: 3, revision: 1 },
    ...{
      raftIndex: 5000,
      raftAppliedIndex: 5000,
      dbSize: 1,
      dbSizeInUse: 1,
      dbSizeQuota: undefined,
      errors: [],
      isDowngrading: false,
    },
    ...{ version: '3.6.8', storageVersion: '3.6.0' },
  };
  const members = all.map((each) => ({
    ...{ id: idOf(each), name: each, isLearner: false, clientUrls: [], peerUrls: [`https://${each}:2380`] },
  }));
  return { ...unreachableMember(name, ''), status, members, serves: leader !== '' };
}

/** An observer of a cluster whose etcd members report this status. */
function seeing(nodes: readonly string[], etcd: (node: string) => MemberReport, hasOwnEtcd = true) {
  const nodeClient = (name: string) =>
    ({ node: name, etcd: async () => etcd(name), health: async () => ({ ok: true }) }) as unknown as NodeClient;
  return liveObserver(new Map(nodes.map((name) => [name, nodeClient(name)])), nodes, hasOwnEtcd).cluster;
}

const PLACED = { unfinished: { revision: 2, state: 'placed' }, changes: [] };
const placed = { state: 'placed', to: 2, digest: 'd', from: 1 } as const;
const CRASHING = { ...GOOD, scheduler: 'no answer' };

describe('control-plane nodes are updated one at a time', () => {
  test('each node is activated, checked and committed before the next node changes', async () => {
    const { context, fleet, stepOf, changes } = fakeCluster();
    expect(
      await outcome(
        rollOut(
          context,
          fleet,
          ['cp1', 'cp2', 'cp3'].map((name) => stepOf(name)),
        ),
      ),
    ).toBe('done');
    expect(changes()).toEqual(['cp1', 'cp2', 'cp3'].flatMap((name) => [`${name} activate 2 600`, `${name} commit 2`]));
  });

  test('a broken connection during activation, checks or commit does not end the rollout', async () => {
    const { context, fleet, stepOf, instead, changes } = fakeCluster();
    instead.set('cp1 activate', failing(2, lost('cp1')));
    instead.set('cp1 proofs', failing(3, lost('cp1')));
    instead.set('cp1 commit', failing(2, lost('cp1')));
    expect(await outcome(rollOut(context, fleet, [stepOf('cp1')]))).toBe('done');
    expect(changes().filter((call) => call.includes('revert'))).toEqual([]);
    expect(changes().at(-1)).toBe('cp1 commit 2');
  });

  test('a command that still runs on the node after a broken connection is waited for', async () => {
    const { context, fleet, stepOf, instead } = fakeCluster();
    const errors = [
      lost('cp1'),
      new BootstrapError('locked', 'this node is being changed by another process', { node: 'cp1' }),
    ];
    instead.set('cp1 activate', async () => {
      const error = errors.shift();
      if (error) throw error;
    });
    expect(await outcome(rollOut(context, fleet, [stepOf('cp1')]))).toBe('done');
  });

  test('if a node is lost permanently, the error reports what happens to it, and no other node changes', async () => {
    const { context, fleet, stepOf, instead, changes } = fakeCluster();
    // a check that is running when the node loses power takes longer than the node is waited for
    instead.set('cp1 proofs', () => pause(60_000, undefined));
    instead.set('cp1 monitor', async () => {
      await pause(20_000, undefined);
      throw new BootstrapError('unreachable', 'no response for 20 s: the connection broke', { node: 'cp1' });
    });
    const began = performance.now();
    const patient = { ...context, readySeconds: 300 };
    const message = textOf(await outcome(rollOut(patient, fleet, [stepOf('cp1'), stepOf('cp2')])));
    expect((performance.now() - began) / 1000).toBeLessThan(22);
    expect(message).toBe(
      'unreachable: cp1 became unreachable while revision 2 was installed: no response for 20 s: the connection broke\nnot changed: cp2\n' +
        'once it is reachable, `bootstrap apply` resumes; otherwise cp1 automatically rolls back within 600 s',
    );
    expect(changes().filter((call) => call.startsWith('cp2'))).toEqual([]);
  });

  test('if a working revision cannot be committed, the error reports that, and what will happen', async () => {
    const { context, fleet, stepOf, instead, changes } = fakeCluster();
    instead.set('cp1 commit', failing(1000, lost('cp1')));
    const message = textOf(await outcome(rollOut(context, fleet, [stepOf('cp1'), stepOf('cp2')])));
    expect(message).toMatch(
      /^unreachable: revision 2 works on cp1, but could not be confirmed there: the connection broke/,
    );
    expect(message).toContain('otherwise cp1 automatically rolls back within 600 s');
    expect(changes()).not.toContain('cp1 revert');
    expect(changes().some((call) => call.startsWith('cp2'))).toBe(false);
  });

  test('a lost lock ends the rollout: nothing that another process may have taken over is changed', async () => {
    const { context, fleet, stepOf, instead, changes } = fakeCluster();
    instead.set(
      'cp1 commit',
      failing(1000, new BootstrapError('locked', 'the lock of this node was lost', { node: 'cp1' })),
    );
    const message = textOf(await outcome(rollOut(context, fleet, [stepOf('cp1'), stepOf('cp2')])));
    expect(message).toMatch(
      /^locked: revision 2 works on cp1, but could not be confirmed there: the lock of this node was lost/,
    );
    expect(changes()).toEqual(['cp1 activate 2 600', 'cp1 commit 2']);
  });

  test('if the kubelet cannot be restarted, the revision is rolled back', async () => {
    const { context, fleet, stepOf, instead, changes } = fakeCluster();
    instead.set(
      'cp1 activate',
      failing(1, new BootstrapError('failed', 'the kubelet was not restarted', { node: 'cp1' })),
    );
    expect(textOf(await outcome(rollOut(context, fleet, [stepOf('cp1')])))).toContain(
      'failed: revision 2 does not work on cp1: the kubelet was not restarted\ncp1 was rolled back, and is healthy',
    );
    expect(changes()).toEqual(['cp1 activate 2 600', 'cp1 revert']);
  });

  test.each([true, false])('the error of a rollout shows whether a readiness check timed out: %s', async (timedOut) => {
    const { context, fleet, stepOf, instead } = fakeCluster();
    instead.set('cp1 proofs', async () => ({ ...GOOD, etcd: { code: 'unhealthy', message: 'is silent', timedOut } }));
    expect(await outcome(rollOut(context, fleet, [stepOf('cp1')]))).toMatchObject({
      message: expect.stringContaining('revision 2 does not work on cp1: etcd: is silent\n'),
      timedOut,
    });
  });

  test('unfinished revisions of an interrupted run are finished one at a time', async () => {
    const { context, fleet, stepOf, facts, changes } = fakeCluster();
    for (const name of ['cp1', 'cp3']) facts.set(name, { transaction: placed });
    const steps = [stepOf('cp1', PLACED), stepOf('cp3', PLACED), stepOf('cp2')];
    const ends = {
      ...context,
      onEvent: (event: Parameters<typeof context.onEvent>[0]) => {
        if (event.kind === 'committed') facts.delete(event.node);
      },
    };
    expect(await outcome(rollOut(ends, fleet, steps))).toBe('done');
    expect(changes().filter((call) => call.includes('commit'))).toEqual([
      'cp1 commit 2',
      'cp3 commit 2',
      'cp2 commit 2',
    ]);
  });

  test('an unfinished revision on a node that is not updated blocks the rollout, unless it has changed nothing yet', async () => {
    const { context, fleet, stepOf, facts, changes } = fakeCluster();
    facts.set('cp3', { transaction: { ...placed, state: 'preparing' } });
    expect(await outcome(rollOut(context, fleet, [stepOf('cp1')]))).toBe('done');
    facts.set('cp3', { transaction: placed });
    expect(textOf(await outcome(rollOut(context, fleet, [stepOf('cp2')])))).toMatch(
      /^refused: cp2 was not changed.*revision 2 on cp3 is not confirmed yet/,
    );
    expect(changes().some((call) => call.startsWith('cp2'))).toBe(false);
  });

  test('a node that has just rolled back automatically must be healthy before another one changes', async () => {
    const { context, fleet, stepOf, facts, instead, changes } = fakeCluster();
    const reverted = { revision: 2, at: '2029-12-31T23:59:50Z', why: 'nobody confirmed it' };
    facts.set('cp3', { reverted });
    instead.set('cp3 proofs', async () => ({ ...GOOD, etcd: 'no member answers on this node yet' }));
    expect(textOf(await outcome(rollOut(context, fleet, [stepOf('cp2')])))).toContain(
      'cp3 has just rolled back revision 2: etcd: no member answers on this node yet',
    );
    expect(changes()).toEqual([]);
    facts.set('cp3', { reverted: { ...reverted, at: '2029-12-31T23:00:00Z' } });
    expect(await outcome(rollOut(context, fleet, [stepOf('cp2')]))).toBe('done');
  });

  test('the only ready API server is not stopped, even if the other control-plane nodes are unreachable', async () => {
    const { context, fleet, stepOf, view, observer, changes } = fakeCluster();
    const alone = { ...observer, cluster: async () => ({ ...view, readyApis: new Set(['cp1']) }) };
    const reached = { ...fleet, controlPlane: fleet.controlPlane.slice(0, 1) };
    expect(textOf(await outcome(rollOut({ ...context, observer: alone }, reached, [stepOf('cp1')])))).toMatch(
      /^refused: .*the apiserver of cp1 is the only one that is ready/,
    );
    expect(changes()).toEqual([]);
  });

  test('a control-plane node that has failed in the meantime blocks the next one', async () => {
    const { context, fleet, stepOf, instead, changes } = fakeCluster();
    instead.set('cp3 facts', failing(1000, lost('cp3')));
    expect(textOf(await outcome(rollOut(context, fleet, [stepOf('cp2')])))).toMatch(
      /^refused: .*cp3 cannot be checked/,
    );
    expect(changes()).toEqual([]);
  });

  test('a revision that has run for a long time is not rolled back while other nodes depend on it', async () => {
    const { context, fleet, stepOf, view, observer, facts, instead, changes } = fakeCluster();
    facts.set('cp1', { transaction: placed });
    instead.set('cp1 proofs', async () => CRASHING);
    const etcd = { ...view.etcd, mayNotLose: () => ['etcd member cp2 is not healthy'] };
    const needed = { ...observer, cluster: async () => ({ ...view, etcd }) };
    const message = textOf(await outcome(rollOut({ ...context, observer: needed }, fleet, [stepOf('cp1', PLACED)])));
    expect(message).toContain('cp1 could not be rolled back: cp1 was not changed, because that would endanger');
    expect(changes()).not.toContain('cp1 revert');
  });

  test('a node without a previous revision is never emptied again, neither by bootstrap nor automatically', async () => {
    const { context, fleet, stepOf, instead, changes } = fakeCluster();
    instead.set('cp3 proofs', async () => CRASHING);
    const message = textOf(await outcome(rollOut(context, fleet, [stepOf('cp3', {}, false)])));
    expect(message).toContain('cp3 was not rolled back, because it has no working revision');
    expect(changes()).toEqual(['cp3 activate 2 0']);
  });

  test('a node whose older etcd could no longer start keeps the new revision and gets no automatic rollback', async () => {
    const { context, fleet, stepOf, instead, changes, events } = fakeCluster();
    instead.set('cp3 proofs', async () => CRASHING);
    const minorUpgrade = { from: { major: 3, minor: 6, patch: 16 }, isLast: true };
    const message = textOf(await outcome(rollOut(context, fleet, [{ ...stepOf('cp3'), minorUpgrade }])));
    expect(message).toContain('cp3 was not rolled back: all other members are newer than etcd 3.6');
    expect(changes()).toEqual(['cp3 activate 2 0', 'cp3 activate 2 0', 'cp3 commit 2 unproven']);
    expect(events.some(({ kind }) => kind === 'kept')).toBe(true);
  });

  test('a node whose older etcd can still join members of that version is rolled back', async () => {
    const { context, fleet, stepOf, instead, changes, view, observer } = fakeCluster();
    instead.set('cp1 proofs', async () => CRASHING);
    const versions = new Map([
      ['cp1', '3.7.3'],
      ['cp2', '3.6.16'],
      ['cp3', '3.6.16'],
    ]);
    const mixed = { ...observer, cluster: async () => ({ ...view, etcd: { ...view.etcd, versions } }) };
    const minorUpgrade = { from: { major: 3, minor: 6, patch: 16 }, isLast: false };
    await outcome(rollOut({ ...context, observer: mixed }, fleet, [{ ...stepOf('cp1'), minorUpgrade }]));
    expect(changes()).toEqual(['cp1 activate 2 600', 'cp1 revert']);
  });

  test('an interruption between two control-plane nodes reports which ones were not changed', async () => {
    const { context, fleet, stepOf, interrupted, instead } = fakeCluster();
    instead.set('cp1 commit', async () => interrupted.abort());
    const message = textOf(await outcome(rollOut(context, fleet, [stepOf('cp1'), stepOf('cp2'), stepOf('cp3')])));
    expect(message).toBe('failed: interrupted\nnot changed: cp2, cp3\nrun `bootstrap apply` to resume');
  });

  test('the readiness checks know which pods must disappear and whether the kubelet restarts', async () => {
    const { context, fleet, stepOf, began } = fakeCluster();
    const pods = [{ pod: 'etcd', kind: 'stop', why: [] }] as const;
    expect(await outcome(rollOut(context, fleet, [stepOf('cp1', { pods, kubelet: 'restart' })]))).toBe('done');
    expect(began.get('cp1')).toEqual({ stops: ['etcd-cp1'], changed: [], heartbeat: true });
  });
});

describe('the etcd quorum', () => {
  const NODES = ['cp1', 'cp2', 'cp3'];
  const dead = (name: string) => ({ ...unreachableMember(name, 'connection refused'), isDead: true });

  /** The result of a step on cp1. */
  async function stepOnFirst(cluster: ReturnType<typeof seeing>, nodes = NODES, keepsMembers = false) {
    const { context, fleet, stepOf, observer, changes } = fakeCluster(nodes);
    const seen = { ...context, observer: { ...observer, cluster } };
    const message = await outcome(rollOut(seen, { ...fleet, keepsMembers }, [stepOf('cp1')]));
    return { message: textOf(message), changes: changes() };
  }

  test('is not lost if only two of three members run: the third one is repaired first', async () => {
    const left = ['cp1', 'cp3'];
    const etcd = (name: string) => (left.includes(name) ? member(name, 'cp3', left) : dead(name));
    const { message, changes } = await stepOnFirst(seeing(NODES, etcd));
    expect(message).toMatch(/^refused: cp1 was not changed, because that would endanger the cluster now: without etcd/);
    expect(message).toContain(
      'cp2 is not an etcd member yet: first `bootstrap apply --node cp2`, or remove it from the',
    );
    expect(changes).toEqual([]);
    // that is impossible before the unconfirmed revision on cp1 is rolled back
    expect((await stepOnFirst(seeing(NODES, etcd), NODES, true)).message).toBe('done');
  });

  test.each([
    [['cp1'], ['cp1']],
    [
      ['cp1', 'cp2'],
      ['cp1', 'cp2'],
    ],
    // the first of three
    [NODES, ['cp1']],
  ])('is interrupted for a moment if that is unavoidable: nodes %j, members %j', async (nodes, all) => {
    const etcd = (name: string) => (all.includes(name) ? member(name, 'cp1', all) : dead(name));
    expect((await stepOnFirst(seeing(nodes, etcd), nodes)).message).toBe('done');
  });

  test('is ignored with an external etcd', async () => {
    const etcd = (name: string) => unreachableMember(name, 'has no etcd manifest');
    expect((await stepOnFirst(seeing(NODES, etcd, false))).message).toBe('done');
  });

  test('is also protected during an election', async () => {
    let polls = 0;
    const etcd = (name: string) => {
      if (name === 'cp3') return dead(name);
      polls += 1;
      return member(name, polls > 4 ? 'cp2' : '', NODES);
    };
    const { message, changes } = await stepOnFirst(seeing(NODES, etcd));
    expect(message).toContain('etcd member cp3 is not healthy: connection refused');
    expect(changes).toEqual([]);
  });

  test('does not prevent repairs if it is already lost', async () => {
    const etcd = (name: string) => (name === 'cp1' ? member(name, '', NODES) : dead(name));
    const cluster = seeing(NODES, etcd);
    const { context, fleet, stepOf, observer } = fakeCluster(NODES);
    const patient = { ...context, gateSeconds: 60, observer: { ...observer, cluster } };
    expect(await outcome(rollOut(patient, fleet, [stepOf('cp1')]))).toBe('done');
  });
});

describe('all control-plane nodes are updated together', () => {
  test.each([
    ['first-boot', 900, 30],
    ['first-boot', 30, 15],
    ['cold-start', 900, 0],
  ] as const)('in a %s with a timeout of %i s, start errors are read after %i s', async (mode, timeout, seconds) => {
    const { context, stepOf, began } = fakeCluster();
    const steps = [stepOf('cp1', {}, false)];
    expect(await outcome(startAllAtOnce({ ...context, readySeconds: timeout }, steps, mode))).toBe('done');
    expect(began.get('cp1')?.startSeconds).toBe(seconds);
  });

  test('if one node fails at the start, the others do not wait for it, and all are reported', async () => {
    const { context, stepOf, instead, changes } = fakeCluster();
    instead.set(
      'cp2 activate',
      failing(1000, new BootstrapError('failed', 'no space left; nothing was changed', { node: 'cp2' })),
    );
    for (const name of ['cp1', 'cp3'])
      instead.set(`${name} proofs`, async () => ({ ...GOOD, etcd: 'it has no leader' }));
    const began = performance.now();
    const steps = ['cp1', 'cp2', 'cp3'].map((name) => stepOf(name, {}, false));
    const message = textOf(await outcome(startAllAtOnce(context, steps, 'cold-start')));
    expect(performance.now() - began).toBeLessThan(5000);
    expect(message).toContain(
      'failed: the control plane did not start\ncp1: etcd: it has no leader\n' +
        'cp2: no space left; nothing was changed\ncp3: etcd: it has no leader',
    );
    expect(changes().some((call) => /commit|revert/.test(call))).toBe(false);
  });

  const START_ERROR = {
    pods: [{ component: 'kube-apiserver', name: 'kube-apiserver-cp1', digest: 'new', containers: [] }],
    startErrors: new Map([['kube-apiserver-cp1', 'ErrImagePull']]),
  };

  test.each([
    ['adds its error if another node has ended the wait', true, {}, 1],
    ['does not repeat its error', true, { runtime: 'does not respond: EOF' }, 1],
    ['adds nothing to a known start error', true, START_ERROR, 0],
    ['adds nothing after a complete wait', false, {}, 0],
  ])('a last query of the container runtime %s', async (_, doesOtherFail, seen, mentions) => {
    const { context, stepOf, instead } = fakeCluster();
    if (doesOtherFail)
      instead.set('cp2 activate', failing(1000, new BootstrapError('failed', 'no space left', { node: 'cp2' })));
    instead.set('cp1 proofs', async () => ({ ...GOOD, apiServer: 'connection refused', ...seen }));
    instead.set('cp1 runtime', async () => ({ source: 'cgroup', pods: [], problem: 'EOF' }));
    const first = stepOf('cp1', {}, false);
    const effect = { kind: 'manifest', pod: 'kube-apiserver' } as const;
    const files = first.node.fileSet.files.map((file) => ({ ...file, content: Buffer.from('kind: Pod'), effect }));
    const node = { ...first.node, fileSet: { ...first.node.fileSet, files } };
    const steps = [{ ...first, node }, stepOf('cp2', {}, false)];

    const message = textOf(await outcome(startAllAtOnce(context, steps, 'first-boot')));

    expect(message).toContain('the control plane did not start');
    expect(message.match(/container runtime:? does not respond: EOF/g) ?? [], message).toHaveLength(mentions);
  });

  test('working nodes are committed even if another one is down by then', async () => {
    const { context, stepOf, instead, changes } = fakeCluster();
    instead.set('cp1 commit', failing(1000, lost('cp1')));
    const steps = ['cp1', 'cp2', 'cp3'].map((name) => stepOf(name, {}, false));
    expect(textOf(await outcome(startAllAtOnce(context, steps, 'cold-start')))).toMatch(
      /^unreachable: revision 2 works on cp1, but/,
    );
    expect(changes()).toEqual(expect.arrayContaining(['cp2 commit 2', 'cp3 commit 2']));
  });
});

describe('control-plane nodes with expired certificates', () => {
  const restarted = { kubelet: 'restart', kubeletWhy: ['its client certificate has expired'] } as const;

  test('get new certificates together and without a rollback; a kubelet discards its certificate and must send heartbeats', async () => {
    const { context, stepOf, changes, began, events } = fakeCluster();
    const steps = [
      stepOf('cp1'),
      stepOf('cp2', { ...restarted, discardsKubeletCertificate: true }),
      stepOf('cp3', restarted),
    ];
    expect(await outcome(startAllAtOnce(context, steps, 'renewal'))).toBe('done');
    expect(changes().slice().sort()).toEqual(
      ['cp1', 'cp2', 'cp3']
        .flatMap((name) => [`${name} activate 2 0`, `${name} commit 2`])
        .concat('cp2 renew-kubelet')
        .sort(),
    );
    expect(changes().indexOf('cp2 renew-kubelet')).toBeGreaterThan(changes().indexOf('cp2 activate 2 0'));
    expect([...began].map(([name, { heartbeat }]) => [name, heartbeat])).toEqual([
      ['cp1', false],
      ['cp2', true],
      ['cp3', true],
    ]);
    expect(events.flatMap((event) => (event.kind === 'activated' ? [[event.node, event.kubelet]] : [])).sort()).toEqual(
      [
        ['cp1', 'none'],
        ['cp2', 'restart'],
        ['cp3', 'restart'],
      ],
    );
  });

  test('are not rolled back to expired certificates: healthy nodes are committed, the others are reported', async () => {
    const { context, stepOf, instead, changes } = fakeCluster();
    instead.set('cp3 proofs', async () => ({ ...GOOD, apiServer: 'no answer' }));
    const steps = ['cp1', 'cp2', 'cp3'].map((name) => stepOf(name));
    const message = textOf(await outcome(startAllAtOnce(context, steps, 'renewal')));
    expect(message).toBe(
      'failed: the new files are installed, but the control plane is not healthy\ncp3: kube-apiserver: no answer\n' +
        'nothing was rolled back; `bootstrap status` shows the problem, `bootstrap apply` resumes',
    );
    expect(
      changes()
        .filter((call) => /commit|revert/.test(call))
        .sort(),
    ).toEqual(['cp1 commit 2', 'cp2 commit 2']);
  });

  test('do not wait for a node that has become unreachable', async () => {
    const { context, stepOf, instead, changes } = fakeCluster();
    instead.set('cp1 activate', failing(1000, new BootstrapError('failed', 'no space left', { node: 'cp1' })));
    const steps = ['cp1', 'cp2', 'cp3'].map((name) => stepOf(name));
    expect(textOf(await outcome(startAllAtOnce(context, steps, 'renewal')))).toContain('cp1: no space left');
    expect(changes()).toEqual(expect.arrayContaining(['cp2 commit 2', 'cp3 commit 2']));
  });
});

describe('node locks', () => {
  test('are acquired in the order of the names, renewed during the work, and always released', async () => {
    const { controlPlane, calls } = fakeCluster();
    const work = async () => {
      await using _locks = await lockNodes(controlPlane.toReversed(), 'bootstrap apply');
      await new Promise<never>((_, reject) => setTimeout(() => reject(new Error('x')), 31_000));
    };
    await outcome(work());
    expect(calls.filter((call) => call.endsWith(' lock'))).toEqual(['cp1 lock', 'cp2 lock', 'cp3 lock']);
    expect(calls.filter((call) => call === 'cp2 keep')).toHaveLength(2);
    expect(calls.slice(-3)).toEqual(['cp1 unlock', 'cp2 unlock', 'cp3 unlock']);
  });

  test('are also released on a node whose response was lost, because it may be locked', async () => {
    const { controlPlane, calls, instead } = fakeCluster();
    instead.set('cp2 lock', failing(1, lost('cp2')));
    expect(textOf(await outcome(lockNodes(controlPlane, 'bootstrap apply')))).toContain(
      'unreachable: cp2: the connection broke',
    );
    expect(calls).toEqual(['cp1 lock', 'cp2 lock', 'cp1 unlock', 'cp2 unlock']);
  });
});

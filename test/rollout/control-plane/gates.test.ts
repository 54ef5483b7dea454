import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { type Gates, passGates, waitAtGate } from '../../../src/rollout/control-plane/gates.ts';
import type { ClusterView } from '../../../src/rollout/control-plane/observer.ts';
import type { BootstrapError } from '../../../src/util/errors.ts';
import { checkResult } from '../../../src/util/wait.ts';
import { fakeCluster, GOOD, lost } from '../../support/control-plane-fixtures.ts';
import { member } from '../../support/member-fixtures.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

type Fake = ReturnType<typeof fakeCluster>;

interface Situation {
  readonly names?: readonly string[];
  readonly readyApis?: readonly string[];
  readonly etcd?: Partial<ClusterView['etcd']>;
  readonly gates?: Partial<Gates>;
  readonly gateSeconds?: number;
  readonly prepare?: (fake: Fake) => unknown;
}

/** Why cp1 may not be changed; '' if it may. */
async function refusal({ names, readyApis, etcd, gates, gateSeconds = 0, prepare }: Situation): Promise<string> {
  const fake = fakeCluster(names);
  const { view, instead, context, fleet } = fake;
  instead.set('all cluster', async () => ({
    readyApis: new Set(readyApis ?? view.readyApis),
    etcd: { ...view.etcd, ...etcd },
  }));
  prepare?.(fake);
  const result = passGates({ ...context, gateSeconds }, 'cp1', { ...fleet, ...gates }).then(
    () => '',
    ({ code, message, timedOut }: BootstrapError) =>
      `${code}${timedOut ? ', slow' : ''}: ${message.replace(/^.*? now: /, '')}`,
  );
  await vi.runAllTimersAsync();
  return result;
}

const NEEDED = { mayNotLose: () => ['cp2 is down'] };
const SILENT = { ...NEEDED, answering: new Set(['cp3']) };
const LEADERLESS = { members: [member('cp1')], leader: undefined };
const JOINING = { joining: { node: 'cp1', peerUrls: ['url'], entries: [], member: undefined, replaces: undefined } };
const unconfirmed =
  (name: string) =>
  ({ facts }: Fake) =>
    facts.set(name, { transaction: { state: 'placed', to: 2, from: 1, digest: '' } });
const rolledBack =
  (at: string, kubelet?: string) =>
  ({ facts, instead }: Fake) => {
    facts.set('cp2', { reverted: { revision: 2, at, why: '' } });
    instead.set('cp2 proofs', async () => ({ ...GOOD, kubelet: kubelet && { code: 'unhealthy', message: kubelet } }));
  };

test.each<[string, Situation, string | RegExp]>([
  ['may be changed in a healthy cluster', { etcd: { members: [member('cp1')], leader: 'cp1' } }, ''],
  [
    'waits if it needs another API server, and none is ready',
    { readyApis: [], gates: { needsOtherApi: true } },
    'refused: no apiserver is ready',
  ],
  ['waits while its member is needed', { etcd: NEEDED }, 'refused: cp2 is down'],
  ['reports that etcd is slow', { etcd: { ...NEEDED, slow: ['cp2'] } }, 'refused, slow: cp2 is down'],
  ['waits if its member is only silent', { etcd: SILENT }, 'refused: cp2 is down'],
  ['does not wait if its member is stuck', { etcd: SILENT, gates: { isStuck: true } }, ''],
  ['waits if its member was stuck, but responds', { etcd: NEEDED, gates: { isStuck: true } }, 'refused: cp2 is down'],
  [
    'joins only if a member may be added',
    { etcd: { ...NEEDED, mayNotAdd: (urls) => urls }, gates: JOINING },
    'refused: url',
  ],
  [
    'waits during an election',
    { etcd: LEADERLESS, gateSeconds: 8, prepare: () => vi.advanceTimersByTime(60_000) },
    /may be about to elect one/,
  ],
  ['does not wait for an election that does not end', { etcd: LEADERLESS, gateSeconds: 12 }, ''],
  ['waits if it has the only ready API server', { readyApis: ['cp1'] }, /apiserver of cp1 is the only one/],
  ['does not wait if one more is ready', { readyApis: ['cp1', 'cp3'] }, ''],
  ['does not wait if none is ready', { readyApis: [] }, ''],
  ['does not wait for another API server if it is the only node', { names: ['cp1'] }, ''],
  [
    'waits for the unconfirmed revision of another node',
    { prepare: unconfirmed('cp2') },
    'refused: revision 2 on cp2 is not confirmed yet',
  ],
  ['does not wait for its own', { prepare: unconfirmed('cp1') }, ''],
  [
    'does not wait for one that was started with it',
    { prepare: unconfirmed('cp2'), gates: { startedTogether: new Set(['cp2']) } },
    '',
  ],
  [
    'waits for one that was not',
    { prepare: unconfirmed('cp2'), gates: { startedTogether: new Set(['cp3']) } },
    /not confirmed/,
  ],
  [
    'waits for a node that has just rolled back',
    { prepare: rolledBack('2029-12-31T23:58:00Z', 'down') },
    /cp2 has just rolled back revision 2: .*down/,
  ],
  ['does not wait if that node is healthy again', { prepare: rolledBack('2029-12-31T23:58:00Z') }, ''],
  ['does not wait for an earlier rollback', { prepare: rolledBack('2029-12-31T23:57:59Z', 'down') }, ''],
  [
    'does not take an internal error for a node that cannot be checked',
    { prepare: ({ instead }) => instead.set('cp3 facts', () => Promise.reject(new Error('bug'))) },
    'undefined: bug',
  ],
  [
    'waits for a node that cannot be checked',
    { prepare: ({ instead }) => instead.set('cp3 facts', () => Promise.reject(lost('cp3'))) },
    /cp3 cannot be checked: the connection broke/,
  ],
])('a control-plane node %s', async (_, situation, expected) =>
  expect(await refusal(situation)).toEqual(typeof expected === 'string' ? expected : expect.stringMatching(expected)),
);

test('the user sees what a node waits for', async () => {
  const [{ context }, onEvent] = [fakeCluster(), vi.fn()];
  const waiting = waitAtGate({ ...context, onEvent, gateSeconds: 1 }, 'cp1', async () => checkResult(['cp2 is down']));
  await vi.runAllTimersAsync();
  await waiting;
  expect(onEvent).toHaveBeenCalledWith({ kind: 'gate', node: 'cp1', pending: ['cp2 is down'] });
});

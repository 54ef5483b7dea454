import { describe, expect, test } from 'vitest';
import { type DataVerdict, NO_DAMAGE } from '../../../src/health/etcd/data/verdict.ts';
import type { RestoreFacts } from '../../../src/machines/node-facts.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import {
  etcdDataState,
  findUnfinishedRestore,
  membersToDiscard,
  type ObservedEtcd,
  rejectIfImproved,
  stateOf,
  unfinishedRestore,
} from '../../../src/workflows/recovery/data-state.ts';
import { member } from '../../support/member-fixtures.ts';
import { printed } from '../../support/printed.ts';

const NOW = Date.parse('2026-12-30T12:00:00Z');
const urlOf = (host: string) => `https://${host}:2380`;

/**
 * Nodes cp1, cp2, …, each described by words: `empty` has no data, `away` is unreachable, `serves` reads through a quorum, `responds`
 * without one, `moved` is listed at another address, `learner` does not vote, and the state of a restore.
 */
function observed(...nodes: readonly string[]): ObservedEtcd {
  const all = nodes.map((text, i) => ({ name: `cp${i + 1}`, is: (word: string) => text.split(' ').includes(word) }));
  const reached = all.filter(({ is }) => !is('away'));
  const restoreOf = (is: (word: string) => boolean): RestoreFacts | undefined => {
    const state = (['awaited', 'prepared', 'stopped', 'mixed', 'placed'] as const).find(is);
    return state && { state, sha256: 'x', time: is('old') ? '2026-12-29T120000Z' : '2026-12-29T120001Z' };
  };
  const members = all.map(({ name, is }) =>
    member(name, {
      endpointNode: name,
      healthy: is('serves'),
      voter: !is('learner'),
      peerUrls: [urlOf(is('moved') ? `old-${name}` : name)],
    }),
  );
  const voters = members.filter(({ voter }) => voter);
  return {
    nodes: all.map(({ name }) => name),
    facts: new Map(
      reached.map(({ name, is }) => [name, { etcdData: is('empty') ? [] : ['/var/lib/etcd'], restore: restoreOf(is) }]),
    ),
    peerUrls: reached.map(({ name }) => [urlOf(name)]),
    members: all.some(({ is }) => is('serves') || is('responds')) ? members : [],
    leader: voters.filter(({ healthy }) => healthy).length > voters.length / 2 ? 'cp1' : undefined,
    now: NOW,
  };
}

const damagedOn = (...names: readonly string[]) =>
  new Map(names.map((name) => [name, { kind: 'log', evidence: '' } as const]));
const verdict = (damaged: readonly string[], more: Partial<DataVerdict> = {}): DataVerdict => ({
  ...NO_DAMAGE,
  damaged: damagedOn(...damaged),
  ...more,
});

/** The result, or the text and the hint with which it is refused. */
function outcome(decide: () => unknown): unknown {
  try {
    return decide();
  } catch (error) {
    if (error instanceof BootstrapError && error.code === 'refused') return `${error.message} | ${error.hint}`;
    throw error;
  }
}

const refusal = (pattern: RegExp) => expect.stringMatching(pattern);
const like = (fields: object) => expect.objectContaining(fields);

describe('the members', () => {
  test.each<[string, ObservedEtcd, DataVerdict, unknown]>([
    [
      'continue if they have a quorum',
      observed('serves', 'serves', 'away'),
      NO_DAMAGE,
      like({ kind: 'none', canRebuild: true }),
    ],
    [
      'continue if a quorum is outside of the reachable nodes',
      observed('serves', 'serves away', 'empty'),
      NO_DAMAGE,
      like({ kind: 'none' }),
    ],
    [
      'continue if they are only silent',
      observed('', '', 'empty'),
      NO_DAMAGE,
      like({ kind: 'none', canRebuild: false }),
    ],
    [
      'rebuild a damaged one',
      observed('serves', 'serves', ''),
      verdict(['cp3']),
      like({ kind: 'none', canRebuild: true }),
    ],
    [
      'must start before they rebuild one',
      observed('serves', '', 'serves'),
      verdict(['cp3']),
      like({ kind: 'none', canRebuild: false }),
    ],
    [
      'rebuild the minority that keeps them from starting',
      observed('', '', 'responds'),
      verdict(['cp3'], { confirmed: ['cp1', 'cp2'] }),
      like({ kind: 'none', canRebuild: true }),
    ],
    ['need only a quorum of the voters', observed('responds', 'learner empty'), NO_DAMAGE, like({ kind: 'none' })],
    [
      'are restored if only a voter and a learner have data',
      observed('responds', 'empty', 'learner'),
      NO_DAMAGE,
      like({ kind: 'quorum', holders: ['cp1', 'cp3'], nonVoters: ['cp3'], lost: ['cp2'] }),
    ],
    [
      'are not reported to recover when a learner returns',
      observed('responds', 'empty', 'learner away'),
      NO_DAMAGE,
      refusal(/^cp3 cannot be reached, but a recovery needs all .* without user-data/),
    ],
    [
      'are restored if too few have undamaged data',
      observed('', 'empty', ''),
      verdict(['cp3']),
      { kind: 'quorum', damaged: damagedOn('cp3'), holders: ['cp1'], disputed: [], lost: ['cp2'], elsewhere: [] },
    ],
    [
      'are reported to have no data only if their machines were checked',
      observed('responds moved', 'empty', 'empty moved'),
      NO_DAMAGE,
      like({ kind: 'quorum', holders: ['cp1'], lost: ['cp2'], elsewhere: ['cp3 (https://old-cp3:2380)'] }),
    ],
    [
      'are restored if none has undamaged data',
      observed('', 'empty', ''),
      verdict(['cp1', 'cp3']),
      { kind: 'all', damaged: damagedOn('cp1', 'cp3') },
    ],
    [
      'are restored if damaged ones hold their quorum',
      observed('serves', 'serves', 'serves'),
      verdict(['cp1', 'cp2']),
      like({ kind: 'quorum', holders: ['cp3'] }),
    ],
    [
      'are restored if it is unknown which are right',
      observed('serves', 'serves', 'serves'),
      verdict([], { disputed: ['cp1', 'cp2'] }),
      like({ kind: 'quorum', disputed: ['cp1', 'cp2'] }),
    ],
    [
      'are not restored while an unreachable node may have the data',
      observed('', 'empty', 'away'),
      NO_DAMAGE,
      refusal(
        /^cp3 cannot be reached, and may have the missing data \| start it: .* If it is permanently lost, set up a new machine/,
      ),
    ],
    [
      'are not restored while several may have it',
      observed('empty', 'away', 'away'),
      NO_DAMAGE,
      refusal(/^cp2 and cp3 cannot .* start them: .* If they are .* new machines/),
    ],
    [
      'are not restored while one of them reads from a quorum elsewhere',
      observed('serves', 'empty moved', 'empty moved'),
      NO_DAMAGE,
      refusal(
        /^etcd has a quorum, because cp1 can read from it, but .*: cp2 \(https:..old-cp2:2380\) and cp3 .* second cluster/,
      ),
    ],
    [
      'are not restored then even if that one is damaged',
      observed('serves', 'empty moved', 'empty moved'),
      verdict(['cp1']),
      refusal(/^etcd has a quorum/),
    ],
    [
      'are not restored while an undamaged one serves',
      observed('serves', '', 'empty'),
      verdict(['cp2']),
      refusal(/too few of its members respond/),
    ],
  ])('%s', (_, seen, judged, expected) => expect(outcome(() => etcdDataState(seen, judged))).toEqual(expected));
});

describe('an earlier restore', () => {
  const resumed = (isResumable: boolean, ...names: readonly string[]) => ({ isResumable, begun: names });
  const KEEPS_QUORUM = refusal(/but etcd has a quorum now.* `bootstrap etcd restore FILE`/);

  test.each<[string, ObservedEtcd, unknown]>([
    ['does not count if it was only prepared', observed('prepared', 'prepared', 'away'), undefined],
    [
      'does not count if it has stopped too few members',
      observed('stopped', 'prepared serves', 'prepared serves'),
      undefined,
    ],
    [
      'is resumed if it has stopped all members',
      observed('stopped', 'stopped', 'stopped empty'),
      resumed(true, 'cp1', 'cp2', 'cp3'),
    ],
    ['is resumed if it has replaced some data', observed('placed', 'stopped', ''), resumed(true, 'cp1', 'cp2')],
    ['is resumed if just enough nodes have data', observed('placed', 'stopped', 'empty'), resumed(true, 'cp1', 'cp2')],
    [
      'is finished if its members run',
      observed('placed serves', 'placed serves', 'serves'),
      resumed(true, 'cp1', 'cp2'),
    ],
    ['is finished if its members run elsewhere', observed('placed serves', 'empty', 'empty'), resumed(true, 'cp1')],
    [
      'is finished without a node that has lost its disk',
      observed('placed', 'placed', 'awaited empty'),
      resumed(true, 'cp1', 'cp2'),
    ],
    [
      'begins again if a node has lost its copy',
      observed('placed', 'prepared', 'placed'),
      resumed(false, 'cp1', 'cp2', 'cp3'),
    ],
    [
      'begins again if too few nodes have data',
      observed('placed', 'stopped empty', 'empty'),
      resumed(false, 'cp1', 'cp2'),
    ],
    [
      'goes on if its members run, although too few nodes have data',
      observed('placed serves', 'stopped empty', 'empty'),
      resumed(true, 'cp1', 'cp2'),
    ],
    [
      'is resumed on empty nodes',
      observed('stopped empty', 'stopped empty', 'stopped empty'),
      resumed(true, 'cp1', 'cp2', 'cp3'),
    ],
    [
      'is resumed without an empty node that was only prepared',
      observed('stopped', 'stopped', 'prepared empty'),
      resumed(true, 'cp1', 'cp2'),
    ],
    [
      'goes on while its new cluster is created',
      observed('awaited', 'awaited empty', 'empty'),
      resumed(false, 'cp1', 'cp2'),
    ],
    ['goes on in its new cluster', observed('awaited serves'), resumed(false, 'cp1')],
    ['goes on a day later if that does not run', observed('awaited old'), resumed(false, 'cp1')],
    ['does not replace a new cluster that has run for a day', observed('awaited old serves'), KEEPS_QUORUM],
    [
      'does not replace the data of a quorum that has kept it',
      observed('placed', 'prepared serves', 'prepared serves'),
      KEEPS_QUORUM,
    ],
    ['does not replace the data of a restore before it', observed('mixed serves'), KEEPS_QUORUM],
    ['waits for an unreachable node', observed('placed', 'stopped', 'away'), refusal(/^cp3 cannot be reached/)],
  ])('%s', (_, seen, expected) => {
    const found = outcome(() => {
      const state = unfinishedRestore(seen);
      if (state) expect(state.kind).toBe('unfinished');
      return state && resumed(state.isResumable, ...state.begun.keys());
    });
    expect(printed(found)).toEqual(expected);
  });
});

test.each<[string, ObservedEtcd, readonly string[], object]>([
  ['is used if all nodes have it', observed('placed', 'placed', 'placed'), [], { kind: 'unfinished', isPlaced: true }],
  [
    'is used without a damaged member',
    observed('placed serves', 'placed', 'placed serves'),
    ['cp2'],
    { kind: 'unfinished', damaged: damagedOn('cp2') },
  ],
  [
    'is only one of the candidates if the quorum is lost',
    observed('placed', 'empty', 'empty'),
    [],
    { kind: 'quorum', holders: ['cp1'] },
  ],
  ['is not mentioned once the restore has ended', observed('serves'), [], { kind: 'none' }],
  [
    'is not judged while a node has its previous data',
    observed('placed', 'stopped', 'placed'),
    ['cp2'],
    { isPlaced: false, damaged: new Map() },
  ],
  [
    'is not judged if it is from different restores',
    observed('placed', 'placed old', 'placed'),
    ['cp2'],
    { isPlaced: false, isResumable: false },
  ],
])('restored data %s', async (_, seen, damaged, expected) =>
  expect(await stateOf(seen, async () => verdict(damaged))).toMatchObject(expected),
);

describe('the data of a member', () => {
  const [UP, DOWN] = [
    observed('serves', 'serves', 'serves', 'serves', 'serves').members,
    observed('responds', '', '').members,
  ];

  test.each<[string, DataVerdict, typeof UP, string | undefined, unknown]>([
    ['is moved aside if it is damaged', verdict(['cp2']), UP, 'cp2', ['cp2']],
    ['is moved aside with the other damaged ones', verdict(['cp2', 'cp3']), UP, undefined, ['cp2', 'cp3']],
    ['stays if it is not damaged', verdict(['cp2']), UP, 'cp1', []],
    ['stays if it only has to start again', verdict([], { blocked: ['cp1'] }), DOWN, 'cp1', []],
    ['stays if none is damaged', NO_DAMAGE, DOWN, undefined, []],
    [
      'stays if another one is damaged too',
      verdict(['cp2', 'cp3']),
      UP,
      'cp2',
      refusal(/^the etcd data of cp2 and cp3 is damaged; nothing was changed \| `bootstrap recover`/),
    ],
    [
      'stays if another one is the wrong one',
      verdict(['cp3'], { blocked: ['cp1'] }),
      UP,
      'cp1',
      refusal(/cp3 is damaged, not that of cp1/),
    ],
    [
      'stays if the others have no quorum',
      verdict(['cp2']),
      DOWN,
      'cp2',
      refusal(/have no quorum.*`bootstrap recover`/),
    ],
    [
      'stays if the others do not start',
      verdict(['cp2']),
      DOWN,
      undefined,
      refusal(/have no quorum.*`bootstrap status`/),
    ],
    [
      'stays without a majority',
      verdict([], { disputed: ['cp1', 'cp2'] }),
      UP,
      'cp1',
      refusal(/no majority .* cp1 and cp2 .* lets you choose/),
    ],
  ])('%s', (_, judged, members, only, expected) =>
    expect(printed(outcome(() => [...membersToDiscard(judged, members, members.length, only).keys()]))).toEqual(
      expected,
    ),
  );
});

test('nothing is restored if the quorum or a disk has returned while the prompt waited', () => {
  const after = (before: ObservedEtcd, now: ObservedEtcd) => outcome(() => rejectIfImproved(before, now));
  const lost = observed('', 'empty', 'empty');
  expect(after(lost, observed('responds', 'empty', 'empty'))).toBeUndefined();
  expect(after(lost, observed('', '', 'empty'))).toMatch(
    /^the etcd data of cp2 has returned, so nothing was restored \| run/,
  );
  expect(after(observed('', '', ''), observed('serves', 'serves', ''))).toMatch(/^etcd has a quorum again/);
  // with the alarm CORRUPT
  expect(after(observed('serves'), observed('serves'))).toBeUndefined();
});

test('a restore is resumed if it is active on any node, or prepared everywhere with etcd stopped; otherwise it starts again', () => {
  const ready = { sha256: 'x', time: '1', state: 'stopped' } as const;
  const placed = { ...ready, state: 'placed' } as const;
  expect(findUnfinishedRestore([undefined, undefined], 'x')).toBeUndefined();
  expect(findUnfinishedRestore([ready, ready], 'x')).toBe(ready);
  expect(findUnfinishedRestore([ready, { ...ready, state: 'prepared' }], 'x')).toBeUndefined();
  expect(findUnfinishedRestore([ready, undefined], 'x')).toBeUndefined();
  expect(findUnfinishedRestore([undefined, ready], 'x')).toBeUndefined();
  expect(findUnfinishedRestore([ready, { ...ready, time: '2' }], 'x')).toBeUndefined();
  // the last one is already finished
  expect(findUnfinishedRestore([ready, placed, undefined], 'x')).toBe(placed);
  expect(findUnfinishedRestore([placed, placed], 'another')).toBeUndefined();
  // one node has other data, or none
  for (const other of [{ ...placed, sha256: 'y' }, { ...ready, state: 'prepared' } as const])
    expect(findUnfinishedRestore([placed, other], 'x')).toBeUndefined();
});

test.each<[string, readonly string[], readonly string[], unknown]>([
  [
    'all are restored',
    ['moved', 'moved', 'moved'],
    [],
    like({ kind: 'quorum', holders: ['cp1', 'cp2', 'cp3'], lost: [] }),
  ],
  ['a majority is restored', ['responds', 'moved', 'moved'], [], like({ kind: 'quorum', elsewhere: [] })],
  ['one is left to the quorum', ['serves', 'serves', 'moved'], [], like({ kind: 'none' })],
  ['one is not restored while another one is unreachable', ['', 'away', 'moved'], [], like({ kind: 'none' })],
  ['one is restored if another one is damaged', ['', '', 'moved'], ['cp1'], like({ kind: 'quorum' })],
  [
    'an unreachable member may have newer data',
    ['away', 'moved', 'moved'],
    [],
    refusal(/cp1 cannot be reached, but a move/),
  ],
  ['clones of a running cluster are rejected', ['serves', 'moved', 'moved'], [], refusal(/second cluster/)],
])('members with new addresses: %s', (_, nodes, damaged, expected) => {
  const members = nodes.flatMap((text, i) => (text === 'moved' ? { node: `cp${i + 1}`, from: 'a', to: 'b' } : []));
  const move = { members, voters: 3, clientUrls: [] };
  expect(outcome(() => etcdDataState({ ...observed(...nodes), move }, verdict(damaged)))).toEqual(expected);
});

test.each([
  [['', 'away', 'away'], /keep only 1 .* file, with the profile single instead of ha$/],
  [['', '', 'away'], /keep only 1 .* instead of ha\. The node that you leave out must stay off/],
  [['', '', '', 'away', 'away'], /keep only 3 .* in that file$/],
  [['', '', '', '', 'away'], /keep only 3 .* file\. The node that you leave out/],
])('the advice for machines that are lost in a move leads to a valid cluster file: %j', (nodes, advice) => {
  const seen = observed(...nodes);
  const members = seen.nodes.map((node) => ({ node, from: urlOf('old'), to: urlOf(node) }));
  const move = { members, voters: nodes.length, clientUrls: [] };
  expect(outcome(() => etcdDataState({ ...seen, move }, NO_DAMAGE))).toMatch(advice);
});

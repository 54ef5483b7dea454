import { expect, test } from 'vitest';
import { findNewerTrust, type NewerTrust } from '../../../src/health/state/newer-trust.ts';

const EDIT = 'CAs, keys or control-plane nodes were changed';
const phase = (name: string, of = 'CAs kubernetes, etcd and front-proxy') => `rotation of the ${of}, phase ${name}`;
const back = (name: string) => `rollback of the ${phase(name)}`;
const TRUST = [phase('trust')];
const ISSUE = [...TRUST, phase('issue')];
const DONE = [...ISSUE, phase('distrust')];

interface Case {
  /** The generations of the directory after its first one. */
  readonly history: readonly string[];
  /** Names of keys; `*` marks the one that issues. The key `late` was created after all generations, the others before. */
  readonly own: string;
  readonly node: string;
  /** How many generations the node has recorded. */
  readonly recorded?: number;
}

function compare({ history, own, node, recorded = 0 }: Case) {
  const generations = ['first noted', ...history].map((what, i) => ({
    id: String(i),
    since: '2030-01-01T10:00:00.000Z',
    by: 'ann@desk',
    what,
  }));
  const keysOf = (names: string) =>
    names.split(' ').map((name) => ({
      line: `etcd trusts ${name.replace('*', '')}`,
      issues: name.endsWith('*'),
      createdAt: Date.parse(name.startsWith('late') ? '2030-01-02' : '2020-01-01'),
    }));
  const trust = keysOf(own).flatMap(({ line, issues }) => (issues ? [line, line.replace('trusts', 'issues')] : line));
  const record = { generations: generations.slice(0, recorded), keys: new Map([['etcd', keysOf(node)] as const]) };
  return findNewerTrust({ generations, trust: new Set(trust) }, record)[0]?.kind;
}

test.each<[string, Case, NewerTrust['kind']]>([
  ['is in the phase trust', { history: [], own: 'a*', node: 'a* b' }, 'unknown'],
  ['is in the phase issue', { history: [], own: 'a*', node: 'a b*', recorded: 1 }, 'unknown'],
  ['has completed a rotation', { history: [], own: 'a*', node: 'b*', recorded: 1 }, 'unknown'],
  ['has a CA from after the last edit', { history: [EDIT], own: 'a*', node: 'a* late', recorded: 2 }, 'unknown'],
  ['is in the next rotation, to an existing CA', { history: DONE, own: 'b*', node: 'b* c' }, 'unknown'],
  ['has completed the next rotation', { history: DONE, own: 'b*', node: 'late*', recorded: 4 }, 'unknown'],
  [
    'is in a rotation after a rollback',
    { history: [...TRUST, back('prepare')], own: 'a*', node: 'a* late' },
    'unknown',
  ],
  ['rotates another CA', { history: [phase('distrust', 'CA kubernetes')], own: 'a*', node: 'b a*' }, 'unknown'],
  [
    'rotates a CA after the encryption',
    { history: [phase('distrust', 'encryption of what etcd stores')], own: 'a*', node: 'b a*' },
    'unknown',
  ],
  ['issues while the directory is in trust', { history: TRUST, own: 'a* b', node: 'a b*' }, 'issuing'],
  ['distrusts while the directory is in trust', { history: TRUST, own: 'a* b', node: 'b*' }, 'removed'],
  ['distrusts while the directory is in issue', { history: ISSUE, own: 'x a b*', node: 'x b*' }, 'removed'],
  [
    'distrusts while the directory rolls back',
    { history: [...ISSUE, back('trust')], own: 'a* b', node: 'b*' },
    'removed',
  ],
])('a node is ahead if it %s', (_, given, kind) => {
  expect(compare(given)).toBe(kind);
});

test.each<[string, Case]>([
  ['has the same CAs', { history: [], own: 'x a*', node: 'x a*' }],
  ['waits for the phase trust', { history: TRUST, own: 'a* b', node: 'a*' }],
  ['waits for the phase issue', { history: ISSUE, own: 'a b*', node: 'a* b' }],
  ['waits for the phase distrust, which it has recorded', { history: DONE, own: 'x b*', node: 'x a b*', recorded: 4 }],
  ['was away at the end of a rotation', { history: DONE, own: 'x b*', node: 'a x b*' }],
  ['was away for a whole rotation', { history: DONE, own: 'b*', node: 'a*', recorded: 1 }],
  ['waits for the rollback of issue', { history: [...ISSUE, back('trust')], own: 'a* b', node: 'a b*' }],
  ['waits for the rollback of trust', { history: [...TRUST, back('prepare')], own: 'a*', node: 'a* b' }],
  ['has a company CA that the user has removed', { history: [EDIT], own: 'a*', node: 'a* x', recorded: 2 }],
  ['lacks a company CA that the user has added', { history: [EDIT], own: 'x a*', node: 'a*' }],
  ['has trusted the new CA before the rotation', { history: TRUST, own: 'b a*', node: 'b a*' }],
])('a node is not ahead if it %s', (_, given) => {
  expect(compare(given)).toBeUndefined();
});

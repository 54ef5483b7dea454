import { expect, test } from 'vitest';
import {
  findBegunMove,
  findMove,
  type MemberAddresses,
  moveText,
  needsRestore,
} from '../../../../src/health/etcd/data/addresses.ts';
import { nodesIn } from '../../../../src/health/etcd/data/contents.ts';

const memberAt = (name: string, site: string) => ({
  name,
  peerUrls: [`https://${name}.${site}:2380`],
  clientUrls: [`https://${name}.${site}:2379`],
});

/** For each node three letters: its site in its database, in its revision and in the cluster file. `-`: unknown. */
function seen(text: string): readonly MemberAddresses[] {
  const nodes = text
    .split(' ')
    .map(([stored = '', confirmed = '', desired = ''], i) => ({ node: `cp${i + 1}`, stored, confirmed, desired }));
  return nodes.map(({ node, stored, confirmed, desired }) => ({
    node,
    desired: memberAt(node, desired),
    confirmed: confirmed === '-' ? undefined : memberAt(node, confirmed),
    stored: stored === '-' ? [] : nodes.map((each) => memberAt(each.node, stored)),
  }));
}

test.each([
  ['unchanged addresses', 'aaa aaa aaa', undefined],
  ['one of three', 'aaa aab aaa', 'apply cp2'],
  ['one of two', 'aaa aab', 'recover cp2'],
  ['two of five', 'aab aab aaa aaa aaa', 'apply cp1 cp2'],
  ['a majority', 'aab aaa aab', 'recover cp1 cp3'],
  ['all, with files that the user has copied', 'abb abb abb', 'recover cp1 cp2 cp3'],
  ['all, with a new system and the old etcd disk', 'a-b a-b a-b', 'recover cp1 cp2 cp3'],
  ['databases that cannot be read', '-ab -ab -aa', 'recover cp1 cp2'],
  ['one of three, with databases that cannot be read', '-ab -aa -aa', 'apply cp1'],
  ['no evidence', '--b --b --b', undefined],
  ['data that a move has already replaced', 'bab bab bab', undefined],
  ['a single node', 'aab', 'recover cp1'],
  ['a single node whose address `apply` has changed earlier', 'abb', undefined],
  ['a single node without a revision', 'a-b', undefined],
])('the members that have moved, and the command for them: %s', (_, text, expected) => {
  const names = seen(text).map(({ node }) => node);
  const move = findMove(seen(text), names.length);
  const words = move && [needsRestore(move, names) ? 'recover' : 'apply', ...move.members.map(({ node }) => node)];
  expect(words?.join(' ')).toBe(expected);
});

test('members that are no longer in the cluster file count for the quorum, and their addresses are checked', () => {
  const move = findMove(seen('aab aaa aaa aaa aaa').slice(0, 3), 3) ?? expect.fail();
  expect(needsRestore(move, ['cp1', 'cp2', 'cp3'])).toBe(true);
  expect(move.clientUrls).toContain('https://cp5.a:2379');
  expect(moveText(move)).toContain('cp1 (cp1.a → cp1.b)');
});

test('a move has begun on a node only if its data has the new address, and its revision the old one', () => {
  expect(findBegunMove(seen('bab aab bbb -ab b-b'))).toMatchObject({
    members: [{ node: 'cp1' }],
    clientUrls: expect.arrayContaining(['https://cp1.a:2379']),
  });
});

test('objects in a namespace with the name minions are no Nodes', () => {
  expect(nodesIn(['/registry/pods/minions/web', '/registry/minions/w1', '/registry/namespaces/minions'])).toEqual([
    'w1',
  ]);
});

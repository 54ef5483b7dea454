import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { etcdView, reasonsNotToStop } from '../../../src/health/etcd/quorum.ts';
import { reports, STATES, type State } from '../../support/member-fixtures.ts';

/** Every way that 1 to 7 members can be, up to their order: the first is the one that is to be taken down. */
function* allStates(): Generator<readonly State[]> {
  const more = function* (count: number, from: number): Generator<readonly State[]> {
    if (!count) yield [];
    else
      for (let i = from; i < STATES.length; i++) {
        for (const rest of more(count - 1, i)) yield [STATES[i] ?? 'dead', ...rest];
      }
  };
  for (let members = 1; members <= 7; members++) {
    for (const first of STATES) for (const others of more(members - 1, 0)) yield [first, ...others];
  }
}

const truth = (states: readonly State[]) => ({
  working: states.filter((state) => state === 'healthy' || state === 'hidden').length,
  needed: Math.floor(states.filter((state) => state !== 'learner').length / 2) + 1,
});

describe('in all possible states of 1 to 7 members', () => {
  test('a permitted step never causes the loss of a quorum, even of one that is not visible from here', () => {
    let permitted = 0;
    const lost: (readonly State[])[] = [];
    for (const states of allStates()) {
      if (reasonsNotToStop(etcdView(reports(states)), 'cp1').length) continue;
      permitted++;
      const before = truth(states);
      const after = truth(states).working - Number(states[0] === 'healthy' || states[0] === 'hidden');
      if (before.working >= before.needed && after < before.needed) lost.push(states);
    }
    expect(lost).toEqual([]);
    expect(permitted).toBeGreaterThan(100);
  });

  test('only one healthy member is stopped at a time, and none during a membership change', () => {
    for (const states of allStates()) {
      const { working, needed } = truth(states);
      // a member is only healthy with a quorum
      if (states[0] !== 'healthy' || working < needed || reasonsNotToStop(etcdView(reports(states)), 'cp1').length)
        continue;
      expect(states.every((state) => state === 'healthy')).toBe(true);
      expect(states.length).toBeGreaterThan(2);
    }
  });

  test('a dead member, or one without a leader, may always be updated', () => {
    const refused: (readonly State[])[] = [];
    for (const states of allStates()) {
      // with no member that says who the members are nothing is permitted at all
      const isKnown = states.some((state) => state === 'healthy' || state === 'apart' || state === 'learner');
      if ((states[0] !== 'dead' && states[0] !== 'apart') || !isKnown) continue;
      if (reasonsNotToStop(etcdView(reports(states)), 'cp1').length) refused.push(states);
    }
    expect(refused).toEqual([]);
  });

  test('members are listed in the order of the cluster file, not in that of etcd or of the alphabet', () => {
    const { members, deadNodes } = etcdView(reports(['dead', 'healthy', 'healthy', 'healthy', 'dead']).toReversed());
    expect(members.map(({ name }) => name)).toEqual(['cp5', 'cp4', 'cp3', 'cp2', 'cp1']);
    expect(deadNodes).toEqual(['cp5', 'cp1']);
  });

  test('the existing members are counted, whatever the order of the responses', async () => {
    await fc.assert(
      fc.property(
        fc.array(fc.constantFrom(...STATES), { minLength: 1, maxLength: 7 }),
        fc.iterator(fc.nat()),
        (states, order) => {
          const given = reports(states);
          const shuffled = given
            .map((report) => ({ report, key: order.next().value ?? 0 }))
            .sort((a, b) => a.key - b.key);
          const view = etcdView(shuffled.map(({ report }) => report));
          const { members, deadNodes, disagreements, ...counts } = etcdView(given);
          expect(view).toMatchObject(counts);
          expect(new Set(view.members)).toEqual(new Set(members));
          expect(new Set(view.deadNodes)).toEqual(new Set(deadNodes));
          expect(view.disagreements).toHaveLength(disagreements.length);
          if (!view.members.length) return;
          expect(view.needed).toBe(truth(states).needed);
          expect(view.members.length).toBe(states.length);
          const { working, needed } = truth(states);
          const seen = states.filter((state) => state === 'healthy').length;
          expect(view.healthyVoters).toBe(working >= needed ? seen : 0);
        },
      ),
    );
  });
});

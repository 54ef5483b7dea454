import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import {
  compareGenerations,
  type Generation,
  generationsText,
  readGenerations,
  withCurrentState,
} from '../../../src/pki/records/generation.ts';

const origin = { since: '2030-01-01T00:00:00Z', by: 'ann@desk', what: 'a change' };
const history = (...states: readonly string[]): readonly Generation[] =>
  states.reduce<readonly Generation[]>((all, state) => withCurrentState(all, new Set([state]), origin), []);

describe('generations', () => {
  test('are added only if the trusted keys change', () => {
    expect(history('a', 'a', 'a')).toHaveLength(1);
    expect(history('a', 'b', 'b')).toHaveLength(2);
  });

  test('distinguish two copies with the same CAs if one has missed changes in between', () => {
    const [left, gone] = [history('a'), history('a', 'b', 'a')];
    expect(compareGenerations(left, gone)).toEqual({ kind: 'behind', by: gone.slice(1) });
    expect(compareGenerations(gone, left)).toEqual({ kind: 'ahead' });
  });

  test('diverge permanently after independent changes of two copies', () => {
    expect(compareGenerations(history('a', 'b'), history('a', 'c'))).toEqual({ kind: 'unrelated' });
    expect(compareGenerations(history('a', 'b', 'c'), history('a', 'c'))).toEqual({ kind: 'unrelated' });
  });

  test('show that a copy is out of date exactly if another one continues its history', async () => {
    const states = fc.array(fc.constantFrom('a', 'b', 'c'), { minLength: 1, maxLength: 6 });
    await fc.assert(
      fc.property(states, states, (before, more) => {
        const [copy, all] = [history(...before), history(...before, ...more)];
        expect(compareGenerations(all, copy).kind).toBe(all.length === copy.length ? 'same' : 'ahead');
        expect(compareGenerations(copy, all).kind).toBe(all.length === copy.length ? 'same' : 'behind');
      }),
    );
  });

  test('can be parsed again with any content', () => {
    const odd = withCurrentState([], new Set(['a']), { ...origin, what: 'a\ttab\nand a line' });
    expect(readGenerations(generationsText(odd))).toEqual([{ ...odd[0], what: 'a tab and a line' }]);
    expect(readGenerations('no generation\n\n')).toEqual([]);
  });
});

import { describe, expect, test } from 'vitest';
import {
  beginJournal,
  beginRollback,
  canRollBack,
  currentRecord,
  enterPhase,
  type Journal,
  lastPlaced,
  markResumed,
  markTime,
  markWorkersDone,
  nextAction,
  nextPhase,
  parseJournal,
} from '../../../src/pki/rotation/journal.ts';
import type { Subject } from '../../../src/pki/rotation/phases.ts';

const ALL: readonly Subject[] = ['kubernetes', 'etcd', 'front-proxy'];
const at = (minute: number) => new Date(Date.UTC(2026, 10, 23, 12, minute));

/** Performs all remaining actions and returns them. */
function walk(from: Journal): readonly string[] {
  const moves: string[] = [];
  let journal = from;
  for (let minute = 1; minute < 50; minute++) {
    const move = nextAction(journal);
    const phase = (move === 'enter' && nextPhase(journal)) || currentRecord(journal).phase;
    moves.push(move === 'end' ? move : `${move} ${phase}`);
    if (move === 'end') return moves;
    if (move === 'place') journal = markTime(journal, 'placed', at(minute));
    else if (move === 'prove') journal = markTime(journal, 'proven', at(minute));
    else journal = enterPhase(journal, phase, at(minute));
  }
  throw new Error('it never ends');
}

function inPhase(phase: 'trust' | 'issue' | 'distrust', how: 'begun' | 'placed' | 'proven' = 'begun'): Journal {
  const journal = enterPhase(beginJournal(ALL, at(0)), phase, at(1));
  if (how === 'begun') return journal;
  return how === 'placed'
    ? markTime(journal, 'placed', at(2))
    : markTime(markTime(journal, 'placed', at(2)), 'proven', at(3));
}

test('each phase is installed and verified before the next one starts', () => {
  expect(walk(beginJournal(['etcd'], at(0)))).toEqual([
    'enter trust',
    'place trust',
    'prove trust',
    'enter issue',
    'place issue',
    'prove issue',
    'enter distrust',
    'place distrust',
    'prove distrust',
    'end',
  ]);
});

test('an interrupted run continues with the remaining actions', () => {
  expect(walk(inPhase('issue', 'begun'))[0]).toBe('place issue');
  expect(walk(inPhase('issue', 'placed'))[0]).toBe('prove issue');
  expect(walk(inPhase('issue', 'proven'))[0]).toBe('enter distrust');
});

describe('a rollback', () => {
  test('undoes a partial phase with the files of the previous phase, until only the old key is left', () => {
    expect(walk(beginRollback(inPhase('issue'), at(5)))).toEqual([
      'place trust',
      'prove trust',
      'enter prepare',
      'place prepare',
      'prove prepare',
      'end',
    ]);
  });

  test('installs nothing if no control-plane node was changed yet', () => {
    expect(walk(beginRollback(beginJournal(ALL, at(0)), at(5)))).toEqual(['end']);
  });

  test('also undoes a phase that was only started, because some control-plane nodes may have its files', () => {
    expect(currentRecord(beginRollback(inPhase('trust'), at(5)))).toEqual({
      phase: 'prepare',
      begun: at(5).toISOString(),
    });
  });

  test('is possible until trust in the old key is removed, and a second one changes nothing', () => {
    expect(canRollBack(inPhase('issue', 'proven'))).toBe(true);
    expect(canRollBack(inPhase('distrust'))).toBe(false);
    const back = beginRollback(inPhase('issue'), at(5));
    expect(beginRollback(back, at(6))).toBe(back);
    expect(canRollBack(back)).toBe(true);
  });
});

test('the journal records the workers that have completed the current phase', () => {
  const some = markWorkersDone(markWorkersDone(inPhase('trust', 'proven'), ['w2']), ['w1', 'w2']);
  expect(currentRecord(some).workers).toEqual(['w1', 'w2']);
  const stored = { ...some, settings: 'digest' };
  expect(parseJournal(JSON.stringify(stored), 'rotation.json')).toEqual(stored);
  expect(currentRecord(enterPhase(some, 'issue', at(5))).workers).toBeUndefined();
});

test('processes get time to reload after the last change of files', () => {
  expect(lastPlaced(markTime(inPhase('trust'), 'placed', at(7)))).toBe(at(7).getTime());
  expect(lastPlaced(enterPhase(markTime(inPhase('trust'), 'placed', at(7)), 'issue', at(9)))).toBe(at(7).getTime());
});

test('before the old key is removed, a new run repeats the last phase and its verification', () => {
  const encrypt = enterPhase(beginJournal(['encryption'], at(0), {}), 'encrypt', at(1));
  const done = markTime(markTime(encrypt, 'placed', at(2)), 'proven', at(3));
  const moves = ['place encrypt', 'prove encrypt', 'enter distrust', 'place distrust', 'prove distrust', 'end'];
  expect(walk(markResumed(done, at(4)))).toEqual(moves);
  expect(walk(markResumed(beginRollback(done, at(4)), at(5)))[0]).toBe('place trust');
  // even if some nodes already work without it, because a rollback is no longer possible
  const dropping = enterPhase(done, 'distrust', at(4));
  expect(walk(markResumed(dropping, at(5)))).toEqual(moves);
  expect(canRollBack(markResumed(dropping, at(5)))).toBe(false);
  expect(markResumed(markTime(dropping, 'placed', at(5)), at(6))).toEqual(markTime(dropping, 'placed', at(5)));
  expect(walk(markResumed(enterPhase(beginRollback(done, at(4)), 'prepare', at(5)), at(6)))[0]).toBe('place trust');
  // no key is removed next
  const trust = markTime(
    markTime(enterPhase(beginJournal(['encryption'], at(0), {}), 'trust', at(1)), 'placed', at(2)),
    'proven',
    at(3),
  );
  expect(walk(markResumed(trust, at(4)))[0]).toBe('enter encrypt');
  expect(markResumed(inPhase('issue', 'proven'), at(4))).toEqual(inPhase('issue', 'proven'));
});

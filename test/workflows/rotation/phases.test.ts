import { expect, test } from 'vitest';
import { beginJournal, type Journal } from '../../../src/pki/rotation/journal.ts';
import { type Phase, phasesOf, type Subject } from '../../../src/pki/rotation/phases.ts';
import { stepsOf } from '../../../src/workflows/rotation/phases.ts';

/** The names of the steps of a phase in the order in which they run, with `|` where its files are installed. */
function steps(subject: Subject, direction: Journal['direction'], phase: Phase): string {
  const { pause, before = [], verify } = stepsOf({ ...beginJournal([subject], new Date()), direction }, phase);
  return [...(pause ? [pause] : []), ...before, { name: '|' }, ...verify].map(({ name }) => name).join(' ');
}

const SUBJECTS = ['kubernetes', 'service-account', 'encryption'] as const;

test.each(SUBJECTS)(
  'a rotation of %s has steps for each of its phases, and starts only in a healthy cluster',
  (subject) => {
    const journal = beginJournal([subject], new Date());
    const phases = phasesOf([subject]).slice(1);
    expect(phases.map((phase) => stepsOf(journal, phase).phase)).toEqual(phases);
    expect(steps(subject, 'forward', 'trust')).toMatch(/^rejectIfUnhealthy (checkPodServer )?uploadNewKeys \|/);
  },
);

test.each(SUBJECTS)(
  'a rollback of %s removes the new key with the same checks that a rotation uses to remove the old key',
  (subject) => {
    expect(steps(subject, 'back', 'prepare')).toBe(steps(subject, 'forward', 'distrust'));
  },
);

test('a rollback switches to the old CA or key without prior checks, and rewrites encrypted objects', () => {
  expect(SUBJECTS.map((subject) => steps(subject, 'back', 'trust'))).toEqual([
    '| awaitPublishedCas awaitConnectivity',
    '| awaitConnectivity verifyNewTokens',
    '| reencrypt',
  ]);
});

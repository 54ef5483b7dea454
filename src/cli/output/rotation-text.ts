import {
  canRollBack,
  currentRecord,
  isNotDeployed,
  isRollback,
  type Journal,
  resumeOption,
} from '../../pki/rotation/journal.ts';
import { commandOf, phasesOf, phaseText, subjectsText } from '../../pki/rotation/phases.ts';
import type { JsonMap } from '../../util/json.ts';
import type { Outcome } from '../../workflows/rotation/rotate.ts';
import type { TextOptions } from '../io.ts';

export function outcomeText({ journal, pause }: Outcome, io: TextOptions): string {
  if (pause !== undefined) return [pause, '', rotationText(journal, io)].join('\n');
  const what = subjectsText(journal.subjects);
  if (journal.encryption) return encryptionText(journal);
  if (isRollback(journal)) return `The rotation of ${what} was rolled back. Only the old one is trusted.`;
  const [is, old] = journal.subjects.length > 1 ? ['are', 'ones are'] : ['is', 'one is'];
  return `${what[0]?.toUpperCase()}${what.slice(1)} ${is} replaced. The old ${old} no longer trusted.`;
}

function encryptionText(journal: Journal): string {
  const present = journal.encryption?.[isRollback(journal) ? 'from' : 'to'];
  const how = present
    ? `All objects of ${present.resources.join(', ')} are stored with ${present.provider}.`
    : 'Nothing is encrypted any longer.';
  if (isRollback(journal))
    return `The rotation was rolled back. ${how}\nRestore the previous spec.encryption in the cluster file, too.`;
  return how;
}

export function outcomeData(outcome: Outcome) {
  return outcome.pause === undefined
    ? { outcome: isRollback(outcome.journal) ? 'taken-back' : 'done', rotation: null }
    : { outcome: 'paused', why: outcome.pause, ...rotationData(outcome.journal) };
}

/** The progress of a rotation and the next commands. */
export function rotationText(journal: Journal, { color, clusterFlags = '' }: TextOptions): string {
  const { subjects, records } = journal;
  const now = currentRecord(journal);
  const phases = phasesOf(subjects);
  const at = phases.indexOf(now.phase);
  const width = Math.max(...phases.map((phase) => phase.length));

  const lines = phases.map((phase, i) => {
    const isDone = i < at || (i === at && now.proven !== undefined);
    const mark = isDone ? color.green('✓') : i === at ? color.yellow('▸') : ' ';
    const record = records.findLast((each) => each.phase === phase);
    const when = i <= at && record ? minuteText(record.proven ?? record.placed ?? record.begun) : '';
    return `  ${mark} ${phase.padEnd(width)}  ${when.padEnd(16)}  ${i === at ? progressText(journal) : phaseText(phase, subjects)}`.trimEnd();
  });

  const command = `${commandOf(subjects)}${clusterFlags}`;
  return [
    `${isRollback(journal) ? 'Rollback of the rotation' : 'Rotation'} of ${subjectsText(subjects)}, started ${minuteText(records[0]?.begun ?? '')}`,
    ...lines,
    ...(isRollback(journal) ? [] : [`Resume:     ${command} ${resumeOption(journal)}`]),
    ...(isNotDeployed(journal) && !journal.encryption ? [`No SSH:     ${command} --next-phase`] : []),
    canRollBack(journal)
      ? `Roll back:  ${command} --rollback ${resumeOption(journal)}`
      : 'The rotation can no longer be rolled back.',
  ].join('\n');
}

function progressText(journal: Journal): string {
  const { phase, placed, proven } = currentRecord(journal);
  const text = phaseText(phase, journal.subjects);
  if (proven !== undefined) return text;
  return placed === undefined ? `in progress: ${text}` : `on all control-plane nodes, not verified yet: ${text}`;
}

/** `2026-11-23 18:30` (UTC). */
function minuteText(moment: string): string {
  return moment.slice(0, 16).replace('T', ' ');
}

export function rotationData(journal: Journal | undefined): JsonMap {
  if (!journal) return { rotation: null };
  const { subjects, direction, records } = journal;
  return {
    rotation: {
      subjects,
      direction,
      phase: currentRecord(journal).phase,
      phases: phasesOf(subjects),
      mayTurnBack: canRollBack(journal),
      records: records.map((record) => ({ ...record })),
    },
  };
}

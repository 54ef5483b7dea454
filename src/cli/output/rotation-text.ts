import {
  canRollBack,
  currentRecord,
  isOnlyPrepared,
  isRollback,
  type Journal,
  resumeOption,
} from '../../pki/rotation/journal.ts';
import { commandOf, phasesOf, phaseText, subjectsText } from '../../pki/rotation/phases.ts';
import { keyNameOf } from '../../pki/secrets/encryption.ts';
import { suggestLine } from '../../util/advice.ts';
import type { JsonMap } from '../../util/json.ts';
import { capitalized } from '../../util/text.ts';
import type { KeyCopies } from '../../workflows/rotation/old-keys.ts';
import type { Outcome } from '../../workflows/rotation/rotate.ts';
import type { TextOptions } from '../io.ts';

/**
 * Formats the progress and the result of a rotation of CAs or keys, as text and for `-o json`. The journal has a record for each
 * phase, with the times at which it was `begun`, `placed` on all control-plane nodes, and `proven` by the checks.
 */

export function outcomeText({ journal, pause }: Outcome, io: TextOptions): string {
  if (pause !== undefined) return [pause, '', rotationText(journal, io)].join('\n');
  const what = subjectsText(journal.subjects);
  if (journal.encryption) return encryptionText(journal);
  if (isRollback(journal)) return `The rotation of ${what} was rolled back. Only the old one is trusted.`;

  const subject = capitalized(what);
  if (journal.subjects.length > 1) return `${subject} are replaced. The old ones are no longer trusted.`;
  return `${subject} is replaced. The old one is no longer trusted.`;
}

/** Lists where copies of the removed keys remain: the old keys after a rotation, the new ones after a rollback. */
export function keyCopiesLines(journal: Journal, { files, isInGit }: KeyCopies): readonly string[] {
  const age = isRollback(journal) ? 'new' : 'old';
  const lines: string[] = [];
  if (files.length)
    lines.push(
      `These files may still contain ${age} keys; delete them, or generate them again:`,
      ...files.map((file) => `  ${file}`),
    );
  if (isInGit) lines.push(`The git history still contains ${age} keys.`);

  const { from, to } = journal.encryption ?? {};
  const removed = isRollback(journal) ? to : from;
  if (removed && keyNameOf(removed.provider) && !isOnlyPrepared(journal))
    lines.push(`The ${age} key stays in pki/encryption, because etcd snapshots may need it.`);
  return lines;
}

export const keyCopiesData = ({ files, isInGit }: KeyCopies) => ({ oldKeys: { files, inGitHistory: isInGit } });

function encryptionText(journal: Journal): string {
  const inEffect = journal.encryption?.[isRollback(journal) ? 'from' : 'to'];
  const how = inEffect
    ? `All objects of ${inEffect.resources.join(', ')} are stored with ${inEffect.provider}.`
    : 'Nothing is encrypted any longer.';
  if (isRollback(journal))
    return `The rotation was rolled back. ${how}\nIf you have changed spec.encryption in the cluster file, restore it too.`;
  return how;
}

export function outcomeData(outcome: Outcome) {
  const { journal, pause } = outcome;
  if (pause !== undefined) return { outcome: 'paused', why: pause, ...rotationData(journal) };
  return { outcome: isRollback(journal) ? 'taken-back' : 'done', rotation: null };
}

/** The progress of a rotation and the next commands. */
export function rotationText(journal: Journal, { color, clusterFlags = '' }: TextOptions): string {
  const { subjects, records } = journal;
  const title = isRollback(journal) ? 'Rollback of the rotation' : 'Rotation';
  const started = minuteText(records[0]?.begun ?? '');
  const lines = [`${title} of ${subjectsText(subjects)}, started ${started}`, ...phaseLines(journal, color)];

  const command = `${commandOf(subjects)}${clusterFlags}`;
  if (!isRollback(journal)) lines.push(`Resume:     ${suggestLine(`${command} ${resumeOption(journal)}`)}`);
  if (isOnlyPrepared(journal)) lines.push(`No SSH:     ${suggestLine(`${command} --next-phase`)}`);
  if (canRollBack(journal)) lines.push(`Roll back:  ${suggestLine(`${command} --rollback ${resumeOption(journal)}`)}`);
  else lines.push('The rotation can no longer be rolled back.');
  return lines.join('\n');
}

function phaseLines(journal: Journal, color: TextOptions['color']): readonly string[] {
  const { subjects, records } = journal;
  const current = currentRecord(journal);
  const phases = phasesOf(subjects);
  const currentIndex = phases.indexOf(current.phase);
  const width = Math.max(...phases.map((phase) => phase.length));

  return phases.map((phase, i) => {
    const isCurrent = i === currentIndex;
    const hasBegun = i <= currentIndex;
    let mark = ' ';
    if (isCurrent && current.proven === undefined) mark = color.yellow('▸');
    else if (hasBegun) mark = color.green('✓');

    const record = records.findLast((each) => each.phase === phase);
    const when = hasBegun && record ? minuteText(record.proven ?? record.placed ?? record.begun) : '';
    const text = isCurrent ? progressText(journal) : phaseText(phase, subjects);
    return `  ${mark} ${phase.padEnd(width)}  ${when.padEnd(16)}  ${text}`.trimEnd();
  });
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

import { join } from 'node:path';
import { renderIfPossible } from '../../../directory/cluster-directory.ts';
import { explainPhase, findPhaseChanges } from '../../../directory/phase-changes.ts';
import type { Workspace } from '../../../directory/workspace.ts';
import {
  canRollBack,
  currentPhaseText,
  currentRecord,
  isRollback,
  type Journal,
  nextPhase,
} from '../../../pki/rotation/journal.ts';
import { commandOf, phasesOf } from '../../../pki/rotation/phases.ts';
import { manualPage, suggest, suggestLine } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import type { PhaseContext, RotationRun } from '../../../workflows/rotation/context.ts';
import { runOnePhase } from '../../../workflows/rotation/manual/command.ts';
import { mustRewrite } from '../../../workflows/rotation/manual/encryption.ts';
import { listDeliverySteps } from '../../../workflows/rotation/manual/steps.ts';
import type { KeyCopies } from '../../../workflows/rotation/old-keys.ts';
import type { PhasePreview } from '../../../workflows/rotation/preview.ts';
import type { Outcome } from '../../../workflows/rotation/rotate.ts';
import type { RotationChoices } from '../../../workflows/rotation/settings.ts';
import { type Io, pick } from '../../io.ts';
import { detailedStepLines, effectsData, regeneratedLines, shortStepLines } from '../../output/delivery-text.ts';
import { wrap } from '../../output/format.ts';
import {
  keyCopiesData,
  keyCopiesLines,
  outcomeData,
  outcomeText,
  rotationData,
  rotationText,
} from '../../output/rotation-text.ts';
import { confirm } from '../../rollout/rollout-request.ts';
import { printCompletely } from '../../streams.ts';

/** The prompts and output of rotations without SSH: each run enters one phase, and the user then delivers the new files. */

type NextPhaseOptions = RotationChoices & { readonly yes?: boolean | undefined };

/** `--next-phase`: one phase of a rotation, for users who deliver `nodes/` themselves. */
export function runNextPhase(run: RotationRun, io: Io, options: NextPhaseOptions): Promise<number> {
  const { yes } = options;
  // if the delivery steps are printed, the workflow need not give its advice (`advises`), because the first step repeats it
  const showsSteps = !io.quiet && !io.isData && options.pauseBefore !== 'trust';

  return runOnePhase(run, options, {
    listsFiles: io.verbose,
    advises: !showsSteps,
    confirmWarnings: () => confirm(io, 'Continue despite these warnings?', { yes }),
    confirmDelivery: (journal, unverified) => confirmDelivery(journal, unverified, io, yes),
    onAlreadyFinished: io.err,
    deliver: (context, unverified) => printDelivery(context, io, unverified),
    paused: (journal, pause, unverified) => printPause({ journal, pause }, io, unverified),
    finished: (journal, copies, unverified) => printFinished(journal, copies, io, unverified),
  });
}

async function printDelivery(context: PhaseContext, io: Io, unverified: readonly string[]) {
  const delivery = describeDelivery(context, io, io.verbose);
  await printCompletely(() =>
    io.result({ outcome: 'deliver', ...delivery.data, unverified }, () => [
      ...unverifiedLines(unverified, io),
      ...delivery.lines,
    ]),
  );
  return 0;
}

async function printPause(result: Outcome, io: Io, unverified: readonly string[]) {
  await printCompletely(() =>
    io.result({ ...outcomeData(result), steps: [], unverified }, () => [
      ...unverifiedLines(unverified, io),
      outcomeText(result, io),
    ]),
  );
  return 0;
}

async function printFinished(journal: Journal, copies: KeyCopies, io: Io, unverified: readonly string[]) {
  const data = { ...outcomeData({ journal, pause: undefined }), ...keyCopiesData(copies), steps: [], unverified };
  await printCompletely(() =>
    io.result(data, () => [...unverifiedLines(unverified, io), ...finishedLines(journal, copies, io)]),
  );
  return 0;
}

/**
 * Asks whether the user has delivered the current phase, before the next one begins.
 * @param unverified what bootstrap could not check itself
 */
async function confirmDelivery(
  journal: Journal,
  unverified: readonly string[],
  io: Io,
  yes: boolean | undefined,
): Promise<void> {
  if (yes) return;

  const { phase } = currentRecord(journal);
  if (!io.interactive)
    throw new BootstrapError(
      'usage',
      `you must confirm that the phase "${phase}" was delivered, but stdin or stderr is not a terminal`,
      {
        hint: `${suggest(`${commandOf(journal.subjects)} --status`)} prints its steps. When all are done, add --yes`,
      },
    );

  io.err(unverifiedLines(unverified, io).join('\n'));
  const deletion =
    nextPhase(journal) || journal.encryption ? '' : ' The keys that are no longer trusted will be deleted.';
  await confirm(io, `Have you finished all steps of the phase "${phase}"?${deletion}`, { yes });
}

/** Mentions only the cluster directory: which keys the nodes trust depends on the user's delivery. */
function finishedLines(journal: Journal, copies: KeyCopies, io: Io): readonly string[] {
  const remaining = keyCopiesLines(journal, copies);
  if (journal.encryption) return [outcomeText({ journal, pause: undefined }, io), ...remaining];

  const text = isRollback(journal)
    ? 'The rollback is finished. The new keys were deleted from pki/.'
    : 'The rotation is finished. The old keys were deleted from pki/.';
  return [text, ...remaining];
}

/** `--status` while the user delivers a phase: prints its steps again. */
export async function showDelivery(run: RotationRun, journal: Journal, io: Io): Promise<number> {
  const rendered = await renderIfPossible(run, { dryRun: true });
  if (!rendered || rendered.nodes.changes.length)
    io.warn(`nodes/ is not up to date: run ${suggest('bootstrap render')} before you copy its files`);

  const delivery = rendered && describeDelivery({ run, journal, rendered }, io, true);
  io.result(delivery?.data ?? rotationData(journal), () => [rotationText(journal, io), '', ...(delivery?.lines ?? [])]);
  return 0;
}

function describeDelivery(context: PhaseContext, io: Io, isDetailed: boolean) {
  const { journal } = context;
  const { workspace } = context.run;
  const changes = findPhaseChanges(context);
  const effects = explainPhase(context);
  const yesOption = io.interactive && !io.isData ? '' : ' --yes';
  const steps = listDeliverySteps(context, changes, `${io.clusterFlags}${yesOption}`);

  const directory = workspace.show(join(workspace.dir, 'nodes'));
  const command = `${commandOf(journal.subjects)}${io.clusterFlags}`;
  const next = `${command}${isRollback(journal) ? ' --rollback' : ''} --next-phase`;

  const lines = [
    ...wrap(phaseTitle(journal), io),
    ...regeneratedLines(effects, { verb: 'Regenerated', directory }, io),
    '',
    `Next, deliver them (${manualPage('docs/guides/deliver-files.md')}); stop if a step fails:`,
    ...(isDetailed ? detailedStepLines(steps, io) : shortStepLines(steps, io)),
  ];
  lines.push(...wrap(announceNextRun(journal), io).filter(Boolean));
  if (!isDetailed) lines.push(`Details:    ${suggestLine(`${command} --status`)}`);
  lines.push(`Continue:   ${suggestLine(io.interactive ? next : `${next} --yes`)}`);
  if (isDetailed && canRollBack(journal) && !isRollback(journal))
    lines.push(`Roll back:  ${suggestLine(`${command} --rollback --next-phase`)}`);

  const stepData = steps.map((step) => pick(step, 'action', 'text', 'nodes', 'targets', 'commands'));
  return { lines, data: { ...rotationData(journal), directory, ...effectsData(effects), steps: stepData, next } };
}

function phaseTitle(journal: Journal): string {
  const { phase } = currentRecord(journal);
  const phases = phasesOf(journal.subjects);
  const progress = isRollback(journal) ? 'rollback' : `run ${phases.indexOf(phase)} of ${phases.length}`;
  return `Phase "${phase}" (${progress}): ${currentPhaseText(journal)}.`;
}

/** Announces that the next run rewrites objects or deletes keys. Returns '' if it does neither. */
function announceNextRun(journal: Journal): string {
  if (journal.encryption)
    return mustRewrite(journal) ? 'The next run rewrites all encrypted objects through the API.' : '';
  return nextPhase(journal) ? '' : 'The next run deletes the keys that are no longer trusted.';
}

/** `--dry-run`. */
export function showPreview(workspace: Workspace, preview: PhasePreview, io: Io): number {
  const { action, journal, hasTrialKeys } = preview;
  const directory = workspace.show(join(workspace.dir, 'nodes'));
  const { phase } = currentRecord(journal);

  const lines: string[] = [];
  if (action === 'end') lines.push(`The next run ends the ${isRollback(journal) ? 'rollback' : 'rotation'}.`);
  else if (action === 'pause') lines.push(`The next run stays in the phase "${phase}", because of --pause-before.`);
  else
    lines.push(
      ...wrap(phaseTitle(journal), io),
      ...regeneratedLines(preview, { verb: 'Would regenerate', directory }, io),
    );

  if (action === 'repeat') lines.push('This phase has begun already, and the next run resumes it.');
  if (hasTrialKeys) lines.push('The real run generates other keys, with other fingerprints.');
  lines.push('Dry run: nothing was written, and the cluster was not checked.');

  const { subjects, direction } = journal;
  const data = { outcome: 'dry-run', preview: { action, subjects, direction, phase }, ...effectsData(preview) };
  io.result(data, () => lines);
  return 0;
}

const unverifiedLines = (unverified: readonly string[], io: Io): readonly string[] =>
  unverified.length ? wrap(`Not verified: ${unverified.join('; ')}.`, io, '', 2) : [];

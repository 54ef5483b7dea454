import { join } from 'node:path';
import { renderIfPossible } from '../../../operation/cluster-directory.ts';
import { outdatedUserData } from '../../../operation/outdated-user-data.ts';
import {
  canRollBack,
  currentPhaseText,
  currentRecord,
  isNotDeployed,
  isRollback,
  type Journal,
  nextPhase,
} from '../../../pki/rotation/journal.ts';
import { commandOf } from '../../../pki/rotation/phases.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { warnAboutNewAuthorities } from '../../../workflows/rotation/begin.ts';
import type { PhaseContext, RotationRun } from '../../../workflows/rotation/context.ts';
import { advanceOnePhase, recordPrinted, reverseOnePhase } from '../../../workflows/rotation/manual/next-phase.ts';
import { type DeliveryStep, listDeliverySteps } from '../../../workflows/rotation/manual/steps.ts';
import type { Io } from '../../io.ts';
import { reportDiagnostics, wrap } from '../../output/format.ts';
import { outcomeData, outcomeText, rotationData, rotationText } from '../../output/rotation-text.ts';
import { confirm } from '../../rollout/rollout-request.ts';

type NextPhaseOptions = Partial<Readonly<Record<'yes' | 'rollback', boolean | undefined>>>;

/** `--next-phase`: one phase of a rotation, for users who deliver `nodes/` themselves. */
export async function runNextPhase(
  run: RotationRun,
  from: Journal,
  io: Io,
  { yes, rollback }: NextPhaseOptions,
): Promise<number> {
  const confirmDelivery = async (journal: Journal, unverified: readonly string[]) => {
    if (yes) return;
    const { phase } = currentRecord(journal);
    if (!io.interactive)
      throw new BootstrapError(
        'usage',
        `you must confirm that the phase ${phase} was delivered, but stdin or stderr is not a terminal`,
        {
          hint: `\`${commandOf(journal.subjects)} --status\` prints its steps. When all are done, add --yes`,
        },
      );
    io.err(unverifiedLines(unverified, io).join('\n'));
    const deletion = nextPhase(journal) ? '' : ' The keys that are no longer trusted will be deleted.';
    await confirm(io, `Have you finished all steps of the phase ${phase}?${deletion}`, { yes });
  };
  // the phase trust fixes the choice of the new CAs
  if (isNotDeployed(from) && !rollback && warnAboutNewAuthorities(run).length)
    await confirm(io, 'Continue despite these warnings?', { yes });
  const outcome = await (rollback && !isRollback(from)
    ? reverseOnePhase(run, from)
    : advanceOnePhase(run, from, confirmDelivery));
  const { journal, unverified } = outcome;
  if (outcome.kind !== 'paused') warnAboutUserData(run, journal, io);
  if (outcome.kind === 'deliver') {
    const delivery = describeDelivery(outcome, io);
    io.result({ outcome: 'deliver', ...delivery.data, unverified }, () => [
      ...unverifiedLines(unverified, io),
      ...delivery.lines,
    ]);
    await recordPrinted(outcome);
    return 0;
  }
  const result = { journal, pause: outcome.kind === 'paused' ? outcome.why : undefined };
  io.result({ ...outcomeData(result), steps: [], unverified }, () => [
    ...unverifiedLines(unverified, io),
    outcome.kind === 'finished' ? finishedText(journal) : outcomeText(result, io),
  ]);
  return 0;
}

/** Whether the old keys are still trusted depends on the user's delivery. */
const finishedText = (journal: Journal): string =>
  isRollback(journal)
    ? 'The rollback is finished. The new keys were deleted from the cluster directory.'
    : 'The rotation is finished. The old keys were deleted from the cluster directory.';

export function warnAboutUserData({ space, loaded }: RotationRun, journal: Journal, io: Io): void {
  // only the cluster CA is also on workers
  const isAffected = (name: string) =>
    journal.subjects.includes('kubernetes') || loaded.cluster.controlPlaneNodes.some((node) => node.name === name);
  if (!isRollback(journal)) reportDiagnostics(outdatedUserData(space, isAffected), io);
}

/** `--status` while the user delivers a phase: prints its steps again. */
export async function showDelivery(run: RotationRun, journal: Journal, io: Io): Promise<number> {
  const rendered = await renderIfPossible(run, { dryRun: true });
  if (!rendered || rendered.nodes.changes.length)
    io.warn('nodes/ is not up to date: run `bootstrap render` before you copy its files');
  const delivery = rendered && describeDelivery({ run, journal, rendered }, io);
  io.result(delivery?.data ?? rotationData(journal), () => [rotationText(journal, io), '', ...(delivery?.lines ?? [])]);
  return 0;
}

function describeDelivery(context: PhaseContext, io: Io) {
  const { journal } = context;
  const { space } = context.run;
  const steps = listDeliverySteps(context, `${io.clusterFlags}${io.interactive && !io.isData ? '' : ' --yes'}`);
  const directory = space.show(join(space.dir, 'nodes'));
  const command = `${commandOf(journal.subjects)}${io.clusterFlags}`;
  const next = `${command}${isRollback(journal) ? ' --rollback' : ''} --next-phase`;
  const order = isRollback(journal)
    ? 'If a control-plane node is down, begin with its steps.'
    : 'Stop if a step fails.';
  const lines = [
    ...wrap(`Phase ${currentRecord(journal).phase}: ${currentPhaseText(journal)}.`, io),
    ...wrap(`Next, deliver its files from ${directory}/NODE/, one step at a time. ${order}`, io),
    '',
    ...steps.flatMap((step, i) => stepLines(step, i + 1, io)),
    '',
    ...(nextPhase(journal) ? [] : ['The next run deletes the keys that are no longer trusted.']),
    `Continue:   ${next}`,
    ...(canRollBack(journal) && !isRollback(journal) ? [`Roll back:  ${command} --rollback --next-phase`] : []),
  ];
  return { lines, data: { ...rotationData(journal), directory, steps: steps.map((step) => ({ ...step })), next } };
}

function stepLines({ text, nodes, files, commands }: DeliveryStep, number: number, io: Io): readonly string[] {
  const place = nodes.length ? `${nodes.join(', ')}: ` : '';
  return [
    ...wrap(`${place}${text}`, io, `${number}. `.padStart(4)),
    ...[...files, ...commands].map((line) => `      ${line}`),
  ];
}

const unverifiedLines = (unverified: readonly string[], io: Io): readonly string[] =>
  unverified.length ? ['Not verified:', ...unverified.flatMap((text) => wrap(text, io, '  - ')), ''] : [];

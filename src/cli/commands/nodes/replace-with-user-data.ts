import type { Cluster } from '../../../config/cluster.ts';
import { load } from '../../../directory/load/load-cluster.ts';
import { quorumOf } from '../../../health/etcd/quorum.ts';
import { readReplacement } from '../../../pki/records/replacement.ts';
import { openPlainStore } from '../../../pki/store.ts';
import { machineDataLines } from '../../../session/machine-losses.ts';
import { rolloutTimes } from '../../../session/rollout-times.ts';
import { suggest } from '../../../util/advice.ts';
import { EXIT_STATUS } from '../../../util/errors.ts';
import { type Change, type ChangeInput, checkChange } from '../../../workflows/change-cluster-file.ts';
import {
  changesMembers,
  type PlanWithChange,
  type ReplacementPlan,
} from '../../../workflows/nodes/replacement/plan.ts';
import { prepareReplacement } from '../../../workflows/nodes/replacement/prepare.ts';
import { processIo, type TextOptions } from '../../io.ts';
import { reportDiagnostics, wrap } from '../../output/format.ts';
import { type ChangeOptions, changedLines } from '../../rollout/change-file.ts';
import { confirm, rejectIfCannotAsk } from '../../rollout/rollout-request.ts';
import { withRun } from '../../run.ts';
import { unlock } from '../../unlock.ts';
import { workspaceFor } from '../../workspace.ts';

/** `nodes replace NAME --user-data`: prepares the cluster for a new machine that the user creates. */
export async function replaceWithUserData(
  options: ChangeOptions,
  node: string,
  decide: (input: ChangeInput, isResumed: boolean) => Change,
): Promise<number> {
  const io = processIo(options);
  const { dryRun = false, force = false, yes } = options;
  const times = rolloutTimes(options);
  if (!dryRun) rejectIfCannotAsk(io, { yes });

  const workspace = workspaceFor(options);
  // pki/ records a replacement that an earlier run has begun; the workflow then chooses between the new and the resumed change
  const isRecorded = readReplacement(openPlainStore(workspace.dir))?.node === node;
  const firstChange = await checkChange(workspace, options, (input) => decide(input, false));
  const resumedChange = isRecorded ? await checkChange(workspace, options, (input) => decide(input, true)) : undefined;
  const { cluster, warnings } = firstChange.config;
  await unlock(io, workspace, cluster);
  reportDiagnostics(warnings, io);

  const describe = async (plan: PlanWithChange) => [
    ...(await changedLines(io, workspace, plan.change)),
    ...planLines(plan, cluster, io),
  ];
  const plan = await withRun(
    io,
    { command: 'bootstrap nodes replace', locked: dryRun ? undefined : workspace },
    (run) =>
      prepareReplacement(run, {
        workspace,
        firstChange,
        resumedChange,
        node,
        dryRun,
        force,
        times,
        before: load(workspace, options).cluster,
        confirm: async (planned) => {
          io.note((await describe(planned)).join('\n'));
          return confirm(io, 'Continue?', { yes });
        },
      }),
  );

  // a dry run that has found work to do
  const isPending = dryRun && changesMembers(plan);
  const data = {
    ...plan.change.data,
    changed: plan.change.isEdit,
    prepared: !isPending,
    needsMachine: needsMachine(plan),
    ...(plan.data.volumes.length && { volumes: plan.data.volumes }),
  };
  const lines = isPending ? await describe(plan) : nextLines(plan, cluster, io);
  io.result(data, () => lines);
  return isPending ? EXIT_STATUS.difference : 0;
}

/** Whether the user has yet to create the new machine. */
function needsMachine({ step }: ReplacementPlan): boolean {
  return step.kind === 'prepared' ? !step.hasStarted : step.kind !== 'joined';
}

function planLines(
  { step, drains, observed, data }: PlanWithChange,
  { loadBalancer, userData }: Cluster,
  io: TextOptions,
): readonly string[] {
  // `observed.own` is the etcd member that the new machine will run, and `observed.others` are those of the other nodes
  const { node, peerUrls } = observed.own;
  const actions = ['take a snapshot of etcd'];
  if (drains) actions.push(`drain ${node}`);
  if (step.kind === 'remove')
    actions.push(
      `permanently remove its etcd member, which ${step.member.healthy ? 'is healthy' : 'does not respond'}`,
    );
  actions.push('delete its Node object and its remaining pods', `add an etcd learner at ${peerUrls.join(', ')}`);

  const voters = observed.others.length;
  const notes = [`Until the new machine has joined, etcd has ${voters} voting members, and needs ${quorumOf(voters)}.`];
  if (step.kind === 'remove' && !step.member.healthy)
    notes.push('If the old machine may still run pods, turn it off first: they are started on other nodes.');
  if (step.kind === 'remove' && step.member.healthy && !userData.common.provider)
    notes.push(
      `Continue only if you have tried ${suggest(`bootstrap user-data --node ${node}`)} with your usual options, and read its warnings.`,
    );
  const isMoved = step.kind === 'remove' && step.member.peerUrls.join() !== peerUrls.join();
  if (isMoved && ['local', 'haproxy-keepalived'].includes(loadBalancer.type))
    notes.push(
      `The load balancers on the other machines keep the old address until you replace these machines too, or run ${suggest('bootstrap apply')} with SSH.`,
    );

  return [
    `To prepare a new machine for ${node}:`,
    ...actions.flatMap((action) => wrap(action, io, '  - ')),
    ...machineDataLines(data).flatMap((line) => wrap(line, io, 'loses ')),
    ...wrap(notes.join(' '), io),
  ];
}

function nextLines(plan: ReplacementPlan, { userData }: Cluster, io: TextOptions): readonly string[] {
  const { node } = plan.observed.own;
  if (!needsMachine(plan))
    return wrap(
      `The new machine of ${node} is running: ${suggest('bootstrap apply --objects')} finishes the replacement. To start again instead, turn that machine off, and repeat this command.`,
      io,
    );

  const steps = [
    `${suggest(`bootstrap user-data --node ${node}`)}${userData.common.provider ? '' : ', with your usual options'}; do not use earlier user-data`,
    'delete the old machine, and create the new one from this user-data, with an empty etcd disk',
    `${suggest('bootstrap apply --objects')} waits for the machine, and finishes the replacement`,
  ];
  return [
    `etcd is prepared for a new machine for ${node}.`,
    '',
    'Next',
    ...steps.flatMap((step, i) => wrap(step, io, `  ${i + 1}. `)),
  ];
}

import type { PlanPart } from '../../../rollout/plan/types.ts';
import { count } from '../../../util/text.ts';
import type { TaskContext } from '../context.ts';
import type { TaskInput } from '../input.ts';
import type { Task } from '../task.ts';
import { failIfControlPlaneDown } from './problems.ts';
import { describeRepairTargets, filterRepairsByOutcome, isRuntimeStart, serializeRepair } from './results.ts';
import { createRepairContext, repairDuringNodeUpdate, runRepairs } from './run.ts';
import {
  chooseRepairs,
  getRepairId,
  getRepairStage,
  getRepairTarget,
  groupRepairsByNode,
  type NodeRepair,
  type Repair,
  type RepairStage,
} from './table.ts';

/**
 * The tasks that schedule repairs within a run: container runtimes first, then failing processes before the rollout,
 * and the restarts that can wait after it. `table.ts` chooses the repairs, and `run.ts` carries them out.
 */

export async function chooseRepairsForPlan(input: TaskInput) {
  return chooseRepairs(
    await input.read.problems(),
    input.machines.map(({ name }) => name),
    (name) => input.changing.find(({ node }) => node.name === name)?.plan,
  );
}

const listRepairsForStage = async (input: TaskInput, stage: RepairStage): Promise<readonly Repair[]> =>
  (await input.read.repairs()).filter((each) => getRepairStage(each) === stage);

function describeRepair(each: Repair): string {
  const { node, state, effect = '', problem } = each;
  const subject = `${node}: ${getRepairTarget(each)}`;
  if (problem.isInBackOff) return `${subject} has crashed, and starts without the kubelet's back-off`;
  const condition = state === 'silent' ? ', unless it responds by then' : '';
  return `${subject} ${isRuntimeStart(each) ? 'starts' : 'restarts'}${effect}${condition}: ${problem.message}`;
}

function describeApiServerRestart({ node, repairs, pods }: NodeRepair): readonly string[] {
  const restartsApi = pods.some(({ pod }) => pod === 'kube-apiserver');
  const repairsApi = repairs.map(getRepairTarget).includes('kube-apiserver');
  return restartsApi && !repairsApi ? [`${node}: the API server restarts with its etcd member`] : [];
}

const describeRepairPlan = (repairs: readonly Repair[]): PlanPart => ({
  label: 'repair',
  rows: [...repairs.map(describeRepair), ...groupRepairsByNode(repairs).flatMap(describeApiServerRestart)],
  summary: [`${count(repairs.length, 'repair')} (${describeRepairTargets(repairs)})`],
  restarts: repairs.map(getRepairTarget),
  data: { repairs: repairs.map(serializeRepair) },
});

/** Repairs container runtimes, before anything needs them. It also describes all other repairs in the plan. */
export const repairContainerRuntimes: Task = async (input) => {
  const all = await input.read.repairs();
  const runtimeRepairs = await listRepairsForStage(input, 'runtime');
  if (!all.length) return undefined;

  return {
    part: describeRepairPlan(all),
    restartsEarly: runtimeRepairs.length > 0,
    run: async (context) => {
      context.change.repairs.planned.push(...all);
      const repairContext = createRepairContext(input, context);
      const isDownOnControlPlane = ({ node, needsGates }: NodeRepair) =>
        input.connections.nodeClients.has(node) && !needsGates;
      const mostUrgent = (some: readonly NodeRepair[]) =>
        some.filter(isDownOnControlPlane).flatMap(({ repairs }) => repairs);

      await runRepairs(repairContext, mostUrgent(groupRepairsByNode(runtimeRepairs)));
      // before the remaining runtimes, start the control-plane processes that are down: the gates of those runtimes may need them
      if (selectPendingRepairs(context, runtimeRepairs).length)
        await runRepairs(repairContext, mostUrgent(await listUrgentRepairs(input)));
      await runRepairs(repairContext, selectPendingRepairs(context, runtimeRepairs));
    },
  };
};

const willNodeChange = ({ changing }: TaskInput, name: string): boolean =>
  changing.some(({ node }) => node.name === name);

/** The repairs that have not been tried yet, or were skipped as unsafe. */
function selectPendingRepairs(context: TaskContext, repairs: readonly Repair[]): readonly Repair[] {
  const { results, refusals } = context.change.repairs;
  return repairs.filter((each) => !results.has(getRepairId(each)) || refusals.has(getRepairId(each)));
}

/**
 * The restarts that cannot wait until the nodes have changed. On a node that changes, these are the repairs that work without
 * its new files. On another node, only the restart of a working process with a mere warning can wait.
 */
async function listUrgentRepairs(input: TaskInput): Promise<readonly NodeRepair[]> {
  const byNode = groupRepairsByNode(await listRepairsForStage(input, 'processes'));
  return byNode.filter(({ node, repairs }) => {
    if (willNodeChange(input, node)) return repairs.some(({ needsNoFiles }) => needsNoFiles);
    return repairs.some(({ state, problem }) => state !== 'working' || problem.severity === 'error');
  });
}

/** Restarts what fails, before the nodes are changed: each change needs the others to be healthy. */
export const restartFailingProcesses: Task = async (input) => {
  const all = await listRepairsForStage(input, 'processes');
  if (!all.length) return undefined;

  const urgent = (await listUrgentRepairs(input)).flatMap(({ repairs }) => repairs);
  const done = new Set<string>();
  return {
    ...(urgent.length > 0 && { step: 'repairing the nodes' }),
    run: async (context) => {
      await runRepairs(createRepairContext(input, context), selectPendingRepairs(context, urgent));
      if (urgent.length && !input.changing.length) await failIfControlPlaneDown(input, context);
    },
    onNodes: (context) => ({
      afterActivation: async (name, permit) => {
        // after a node has got its files: its repairs that are still pending, and those that may be needed again
        const open = selectPendingRepairs(context, all);
        const own = all.filter((each) => each.node === name && (each.outlastsCause || open.includes(each)));
        if (!done.has(name)) await repairDuringNodeUpdate(createRepairContext(input, context), name, own, permit);
        done.add(name);
      },
    }),
  };
};

/** Restarts processes that still work, after the other nodes have been repaired or changed. That may also have made a repair safe. */
export const runDeferredRestarts: Task = async (input) => {
  const runtimes = await listRepairsForStage(input, 'runtime');
  const processes = (await listRepairsForStage(input, 'processes')).filter(({ node }) => !willNodeChange(input, node));
  if (!runtimes.length && !processes.length) return undefined;

  const run = async (context: TaskContext) => {
    const { refusals, results } = context.change.repairs;
    const hasImproved = input.changing.length > 0 || filterRepairsByOutcome(results.values(), 'helped').length > 0;
    for (const stage of [runtimes, processes]) {
      const due = selectPendingRepairs(context, stage).filter(
        (each) => hasImproved || !refusals.has(getRepairId(each)),
      );
      await runRepairs(createRepairContext(input, context), due);
    }
  };
  return { step: 'restarting containers', run };
};

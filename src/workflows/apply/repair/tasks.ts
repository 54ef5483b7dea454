import type { PlanPart } from '../../../rollout/plan/types.ts';
import { count } from '../../../util/text.ts';
import type { TaskContext } from '../context.ts';
import type { TaskInput } from '../input.ts';
import type { Task } from '../task.ts';
import { rejectIfDown } from './problems.ts';
import { isOnlyStart, repairData, subjectsText, withOutcome } from './results.ts';
import { repair, repairRun, repairWithinStep } from './run.ts';
import { byNode, idOf, type NodeRepair, type Repair, repairsFor, type Stage, stageOf, subjectOf } from './table.ts';

export async function planRepairs(input: TaskInput) {
  return repairsFor(
    await input.read.problems(),
    input.machines.map(({ name }) => name),
    (name) => input.changing.find(({ node }) => node.name === name)?.plan,
  );
}

const plannedIn = async (input: TaskInput, stage: Stage): Promise<readonly Repair[]> =>
  (await input.read.repairs()).filter((each) => stageOf(each) === stage);

function rowOf(each: Repair): string {
  const { node, state, effect = '', problem } = each;
  const subject = `${node}: ${subjectOf(each)}`;
  if (problem.isInBackOff) return `${subject} has crashed, and starts without the kubelet's back-off`;
  const condition = state === 'silent' ? ', unless it responds by then' : '';
  return `${subject} ${isOnlyStart(each) ? 'starts' : 'restarts'}${effect}${condition}: ${problem.what}`;
}

function alsoRestarted({ node, repairs, pods }: NodeRepair): readonly string[] {
  const isApi = (name: string) => name === 'kube-apiserver';
  return pods.some(({ pod }) => isApi(pod)) && !repairs.map(subjectOf).some(isApi)
    ? [`${node}: the API server restarts with its etcd member`]
    : [];
}

const partOf = (repairs: readonly Repair[]): PlanPart => ({
  label: 'repair',
  rows: [...repairs.map(rowOf), ...byNode(repairs).flatMap(alsoRestarted)],
  summary: [`${count(repairs.length, 'repair')} (${subjectsText(repairs)})`],
  restarts: repairs.map(subjectOf),
  data: { repairs: repairs.map(repairData) },
});

/** Repairs container runtimes, before anything needs them. It also describes all other repairs in the plan. */
export const startRuntimes: Task = async (input) => {
  const [all, own] = [await input.read.repairs(), await plannedIn(input, 'runtime')];
  if (!all.length) return undefined;
  return {
    part: partOf(all),
    restartsEarly: own.length > 0,
    run: async (context) => {
      context.change.repairs.planned.push(...all);
      const run = repairRun(input, context);
      const isFirst = ({ node, needsGates }: NodeRepair) => input.connections.nodeClients.has(node) && !needsGates;
      const first = (some: readonly NodeRepair[]) => some.filter(isFirst).flatMap(({ repairs }) => repairs);
      await repair(run, first(byNode(own)));
      // the control plane comes before the workers, and the gates of the other runtimes may depend on it
      if (stillOpen(context, own).length) await repair(run, first(await urgentRepairs(input)));
      await repair(run, stillOpen(context, own));
    },
  };
};

const isChanging = ({ changing }: TaskInput, name: string): boolean => changing.some(({ node }) => node.name === name);

/** Those that have not been tried, or were not safe then. */
function stillOpen(context: TaskContext, repairs: readonly Repair[]): readonly Repair[] {
  const { results, refusals } = context.change.repairs;
  return repairs.filter((each) => !results.has(idOf(each)) || refusals.has(idOf(each)));
}

/** The restarts that cannot wait until the nodes have changed. */
async function urgentRepairs(input: TaskInput): Promise<readonly NodeRepair[]> {
  return byNode(await plannedIn(input, 'processes')).filter(({ node, repairs }) =>
    isChanging(input, node)
      ? repairs.some(({ needsNoFiles }) => needsNoFiles)
      : repairs.some(({ state, problem }) => state !== 'working' || problem.severity === 'error'),
  );
}

/** Restarts what fails, before the nodes are changed: each change needs the others to be healthy. */
export const restartFailing: Task = async (input) => {
  const all = await plannedIn(input, 'processes');
  if (!all.length) return undefined;
  const now = (await urgentRepairs(input)).flatMap(({ repairs }) => repairs);
  const done = new Set<string>();
  return {
    ...(now.length > 0 && { step: 'repairing the nodes' }),
    run: async (context) => {
      await repair(repairRun(input, context), stillOpen(context, now));
      if (now.length && !input.changing.length) await rejectIfDown(input, context);
    },
    onNodes: (context) => ({
      afterActivation: async (name, permit) => {
        const open = stillOpen(context, all);
        const own = all.filter((each) => each.node === name && (each.outlastsCause || open.includes(each)));
        if (!done.has(name)) await repairWithinStep(repairRun(input, context), name, own, permit);
        done.add(name);
      },
    }),
  };
};

/** Restarts processes that still work, after the other nodes have been repaired or changed. That may also have made a repair safe. */
export const restartWorking: Task = async (input) => {
  const runtimes = await plannedIn(input, 'runtime');
  const processes = (await plannedIn(input, 'processes')).filter(({ node }) => !isChanging(input, node));
  if (!runtimes.length && !processes.length) return undefined;
  const run = async (context: TaskContext) => {
    const { refusals, results } = context.change.repairs;
    const hasImproved = input.changing.length > 0 || withOutcome(results.values(), 'helped').length > 0;
    for (const stage of [runtimes, processes]) {
      const due = stillOpen(context, stage).filter((each) => hasImproved || !refusals.has(idOf(each)));
      await repair(repairRun(input, context), due);
    }
  };
  return { step: 'restarting containers', run };
};

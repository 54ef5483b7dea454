import type { DiagnosedProblem } from '../../../health/causes/diagnose.ts';
import { placedMessage } from '../../../util/errors.ts';
import { scaled } from '../../../util/timeouts.ts';
import { checkResult, waitFor } from '../../../util/wait.ts';
import type { TaskContext } from '../context.ts';
import type { TaskInput } from '../input.ts';
import { prepareFollowUpRepairRunner } from '../repair/follow-ups.ts';
import type { HealthReport } from '../repair/problems.ts';
import {
  runFullHealthCheck,
  runQuickHealthCheck,
  selectProblemsToReport,
  selectRootCauses,
} from '../repair/problems.ts';
import { REPAIR_TIMEOUT_SECONDS } from '../repair/run.ts';

/** The waits of the final health check (`result.ts`): until the nodes work, and until repairs have taken effect. */

/** What must be true at the end of a run. */
export interface HealthGoal {
  /** The chosen nodes, and the components that elect a leader, must work, even if they did not before. */
  readonly mustBeHealthy: boolean;
  /** The problems that the plan does not repair. */
  readonly unrepaired: readonly DiagnosedProblem[];
}

interface FinalHealth {
  /** Causes, each followed by its consequences. */
  readonly problems: readonly DiagnosedProblem[];
  /** What violates `HealthGoal.mustBeHealthy`. */
  readonly unhealthy: readonly DiagnosedProblem[];
}

/** Seconds for the consequences of a repaired cause to end, such as a Node that is not ready. */
const RECOVERY_TIMEOUT_SECONDS = scaled(40);

const buildProblemKey = ({ cause, node, component }: DiagnosedProblem): string => [cause, node, component].join();

/** The problems that violate `HealthGoal.mustBeHealthy`. */
function findUnhealthyComponents(
  { machines, connections }: TaskInput,
  { problems, nodes }: HealthReport,
): readonly DiagnosedProblem[] {
  // a problem without a node belongs to the control plane
  const isChosen = (node: string | undefined): boolean => {
    if (node === undefined) return machines.some(({ name }) => connections.nodeClients.has(name));
    return machines.some(({ name }) => name === node);
  };

  return problems.filter(({ node, component, code, severity, cause, causedBy }) => {
    if (!isChosen(node)) return false;
    // a setting causes this, so waiting cannot help, and it must not fail a recovery or replacement
    if ((causedBy?.cause ?? cause) === 'work-disabled') return false;
    if (severity === 'error') return code === 'work' || cause === 'unreachable' || component !== undefined;
    if (cause !== 'starting') return false;

    // a pod that the kubelet still reports as starting is healthy if its process responds
    const health = Object.entries(nodes.find((each) => each.node === node)?.health ?? {});
    return health.some(([name, { ok }]) => name === component && !ok);
  });
}

function pollProblems({ run, signal, times }: TaskContext, findAwaited: () => Promise<readonly DiagnosedProblem[]>) {
  return waitFor(async () => checkResult((await findAwaited()).map(placedMessage)), {
    seconds: Math.min(REPAIR_TIMEOUT_SECONDS, times.readySeconds),
    signal,
    pauseMs: 2000,
    onPending: ([first = '']) => run.waiting(`not working yet: ${first}`),
  });
}

/** Waits until the chosen nodes work. */
export async function awaitHealth(input: TaskInput, context: TaskContext): Promise<FinalHealth> {
  let result: FinalHealth = { problems: [], unhealthy: [] };
  await pollProblems(context, async () => {
    const observed = await runQuickHealthCheck(input);
    result = {
      problems: selectProblemsToReport(observed.problems),
      unhealthy: findUnhealthyComponents(input, observed),
    };
    return result.unhealthy;
  });
  return result;
}

/**
 * Whether a problem is worth waiting for: no repair of it has failed, and it is transient or has appeared only recently.
 * @param firstSeen when each cause was first seen, from `performance.now()`; new causes are added
 */
function mayBeTransient({ change }: TaskContext, cause: DiagnosedProblem, firstSeen: Map<string, number>): boolean {
  const attempts = [...change.repairs.results.values()].filter(({ repair }) => repair.problem.key === cause.key);
  if (attempts.some(({ outcome }) => outcome === 'did-not-help' || outcome === 'skipped')) return false;

  const since = firstSeen.getOrInsertComputed(buildProblemKey(cause), () => performance.now());
  return cause.isTransient || performance.now() - since < RECOVERY_TIMEOUT_SECONDS * 1000;
}

/** Waits until the repairs have taken effect. They can uncover further repairs, each of which starts the wait again. */
export async function awaitRepairsAndRunFollowUps(
  input: TaskInput,
  context: TaskContext,
  goal: HealthGoal,
): Promise<FinalHealth> {
  const runFollowUps = await prepareFollowUpRepairRunner(input, context);
  const unrepaired = new Set(goal.unrepaired.map(buildProblemKey));
  const firstSeen = new Map<string, number>();

  let result: FinalHealth | undefined;
  const findAwaited = async () => {
    const observed = await runFullHealthCheck(input);
    const problems = selectProblemsToReport(observed.problems, { withTransient: true });
    const unexpected = problems.filter((each) => !unrepaired.has(buildProblemKey(each.causedBy ?? each)));
    if (await runFollowUps(observed.problems, unexpected)) {
      // ends this wait without a result, so that a new one begins
      result = undefined;
      return [];
    }

    const unhealthy = goal.mustBeHealthy ? findUnhealthyComponents(input, observed) : [];
    result = { problems, unhealthy };
    const transient = selectRootCauses(unexpected).filter((cause) => mayBeTransient(context, cause, firstSeen));
    return [...transient, ...unhealthy];
  };

  while (!result) await pollProblems(context, findAwaited);
  return result;
}

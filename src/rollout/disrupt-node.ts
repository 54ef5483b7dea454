import type { NodeAgent } from '../machines/agent.ts';
import type { Guarded, Permit } from '../machines/permit.ts';
import { suggest } from '../util/advice.ts';
import { markChanged } from '../util/changed.ts';
import { BootstrapError, replaceHint } from '../util/errors.ts';
import { type Pending, pendingLine } from '../util/failed-check.ts';
import { runProgram } from '../util/run-program.ts';
import { oneLine } from '../util/text.ts';
import { type CheckResult, retryable, type WaitOptions, type Watch, waitFor } from '../util/wait.ts';
import { transferLeadership } from './control-plane/change-members.ts';
import { type Gates, passGates } from './control-plane/gates.ts';
import type { ApplyContext } from './control-plane/observer.ts';
import type { StepContext } from './step.ts';
import type { StepOutcome } from './take-steps.ts';

/**
 * The common procedure for everything that stops or restarts something on a node: pass the gates, drain, act, wait
 * until the node is ready, and then commit or recover. The "gates" are the checks that the cluster can do without the
 * node (`control-plane/gates.ts`), and the user's `--gate` program. Operations that stop something need a `Permit`, so
 * that no caller can forget this procedure.
 */

/** Unlocks the operations that stop or restart something. Only `disruptNode` and `withoutGates` hand it out. */
const PERMIT = {
  use(guarded: Guarded<unknown>) {
    markChanged();
    return guarded;
  },
} as Permit;

/** All cases in which something stops or restarts without `disruptNode`. */
type Exception =
  /** A new cluster, or a new machine: nothing runs yet. */
  | 'new'
  /** A restore replaces the data of all members, so it stops them together. */
  | 'restore'
  /** A reset removes the node, after its own checks. */
  | 'reset'
  /** The control plane is known to be dead: no member runs, or the certificates have expired. */
  | 'dead';

/** Hands out the permit without any checks. The argument only makes each caller state its reason. */
export const withoutGates = (_: Exception): Permit => PERMIT;

/** A change that stops or restarts something on a node: a new revision, new packages, a reboot, a defragmentation, a repair. */
export interface DisruptiveStep {
  readonly node: string;
  /** Left out for workers. */
  readonly controlPlane?: ControlPlaneRole | undefined;
  /** An earlier run has made the change, so nothing stops: only the readiness checks are left. */
  readonly isAlreadyApplied?: boolean;
  /** @throws BootstrapError if the node has changed since the plan was made */
  readonly verify?: () => Promise<void>;
  /** Whether a repair is still needed after the gates, which can wait for hours. If so, the cluster is checked once more. */
  readonly isNeeded?: (() => Promise<boolean>) | undefined;
  /** Evicts its pods. That can take long, so the cluster is checked before and after it. */
  readonly drain?: ((permit: Permit) => Promise<void>) | undefined;
  /** Called once the cluster can do without the node. */
  readonly begin: (permit: Permit) => Promise<StepActions>;
}

/** Builds a `DisruptiveStep.begin` that only runs `work`, without readiness checks or rollback. If `work` throws, the step throws. */
export const only =
  (work?: (permit: Permit) => Promise<unknown>): DisruptiveStep['begin'] =>
  async (permit) => {
    await work?.(permit);
    return { actions: [], commit: async () => ({ kind: 'done' }), recover: (error) => Promise.reject(error) };
  };

/** The checks (gates) that must pass before a control-plane node is disrupted, and whether its etcd member stops. */
type ControlPlaneRole = (Gates | OwnGate) & {
  readonly context: ApplyContext;
  readonly stopsEtcd: boolean;
};

/** Replaces the usual gates during a repair, because `passGates` would reject the very problem that is being repaired. */
interface OwnGate {
  /**
   * Waits until the cluster can do without the node.
   * @throws BootstrapError `refused`
   */
  readonly passGate: () => Promise<void>;
}

const awaitSafe = (node: string, role: ControlPlaneRole): Promise<void> =>
  'passGate' in role ? role.passGate() : passGates(role.context, node, role);

export interface StepActions {
  /** The node must be ready after each one. */
  readonly actions: readonly Action[];
  /** Called once the node is ready after the last action. */
  readonly commit: () => Promise<StepOutcome>;
  /**
   * Undoes what can be undone.
   * @param error `NotReady`, or the error of an action
   */
  readonly recover: (error: unknown) => Promise<StepOutcome>;
}

export interface Action {
  /** Manifests that are removed while the action runs. The API server stops before etcd, and starts after it. */
  readonly without?: { readonly agent: NodeAgent; readonly permit: Permit; readonly manifests: readonly string[] };
  /** Records the state of the node, with which `isReady` compares. */
  readonly before?: () => Promise<void>;
  readonly run?: () => Promise<unknown>;
  /** Running it twice is harmless: it is repeated while the node is unreachable, and counts for the timeout. */
  readonly isRepeatable?: boolean;
  readonly isReady: () => Promise<CheckResult<Pending>>;
  readonly onReady?: () => Promise<void>;
  /** Timeout for the node to become ready. */
  readonly seconds: number;
  /** After the timeout, the next action runs anyway, unless a check has reported a permanent failure. */
  readonly mayTimeOut?: boolean;
  readonly pauseMs?: number;
  /** Reports changes in the API that `isReady` depends on. */
  readonly watch?: Watch | undefined;
  /** Rejects if the machine stops responding, until the signal is aborted. */
  readonly monitor?: (signal: AbortSignal) => Promise<unknown>;
}

/** A node did not become ready after an action. */
export class NotReady extends Error {
  readonly pending: readonly Pending[];

  constructor(pending: readonly Pending[]) {
    super(pendingLine(pending));
    this.pending = pending;
  }
}

type ActionContext = Pick<StepContext, 'onEvent' | 'signal'>;

/**
 * Takes a node out of service and back, without endangering the cluster. If its files change, the caller must hold its lock.
 * @throws BootstrapError `refused` before the node has changed
 */
export async function disruptNode(
  context: ActionContext & Pick<StepContext, 'gate'>,
  { node, controlPlane, isAlreadyApplied = false, verify, isNeeded, drain, begin }: DisruptiveStep,
): Promise<StepOutcome> {
  if (!isAlreadyApplied) {
    await runGateProgram(context, node);
    if (controlPlane) await awaitSafe(node, controlPlane);
  }

  if (isNeeded) {
    if (!(await isNeeded())) return { kind: 'done' };
    if (controlPlane) await awaitSafe(node, controlPlane);
  }

  if (drain) {
    await drain(PERMIT);
    if (controlPlane) await awaitSafe(node, controlPlane).catch(staysCordoned(node));
  }

  await verify?.();
  if (controlPlane?.stopsEtcd) await transferLeadership(controlPlane.context, node);
  return runAndCommit(context, node, await begin(PERMIT));
}

async function runAndCommit(
  context: ActionContext,
  node: string,
  { actions, commit, recover }: StepActions,
): Promise<StepOutcome> {
  try {
    for (const action of actions) {
      const pending = await runAction(context, node, action);
      if (pending.length) throw new NotReady(pending);
      await action.onReady?.();
    }
  } catch (error) {
    return recover(error);
  }
  return commit();
}

/** An error handler that adds to the hint of a refusal that the node is still cordoned. */
const staysCordoned =
  (node: string) =>
  (error: unknown): never => {
    if (!(error instanceof BootstrapError) || error.code !== 'refused') throw error;
    const hint = `${error.hint}. ${node} is drained, and stays cordoned until then, or until ${suggest(`bootstrap nodes uncordon ${node}`)}`;
    throw replaceHint(error, hint);
  };

/**
 * Runs an action and waits until the node is ready, without any checks before.
 * @returns the checks that still fail
 */
export async function runAction(
  { onEvent, signal }: ActionContext,
  node: string,
  action: Action,
): Promise<readonly Pending[]> {
  const { without, seconds, pauseMs = 1000, watch } = action;

  let hasRunSucceeded = false;
  const run = async (): Promise<void> => {
    const hidden = without?.manifests.length ? without : undefined;
    try {
      await hidden?.permit.use(hidden.agent).moveManifests('hide', hidden.manifests);
      await action.run?.();
      hasRunSucceeded = true;
    } finally {
      await hidden?.agent.moveManifests('show', hidden.manifests);
    }
  };

  await action.before?.();
  // a repeatable action is run by `check` instead, until it succeeds
  if (!action.isRepeatable) await run();

  let isRetry = false;
  let hasFailedPermanently = false;
  const check = async (): Promise<CheckResult<Pending>> => {
    if (!hasRunSucceeded) {
      // a retry may find the node locked, because the first command can still be running after the connection broke
      const retriedCodes = isRetry ? (['unreachable', 'locked'] as const) : (['unreachable'] as const);
      isRetry = true;
      const failure = await retryable(node, run, retriedCodes);
      if (failure) return failure;
    }

    const readinessResult = await retryable(node, action.isReady, ['unreachable', 'failed']);
    hasFailedPermanently = readinessResult.kind === 'failed';
    return readinessResult;
  };

  const ended = new AbortController();
  // the monitor ends the wait early: a check of a node that has lost power would first run into several timeouts
  const machineLost = new Promise<never>((_, reject) => action.monitor?.(ended.signal).catch(reject));
  const onPending: WaitOptions['onPending'] = (_, pending) => onEvent({ kind: 'readiness', node, pending });
  const options = { seconds, signal, pauseMs, watch, onPending };
  const pending = await waitFor(() => Promise.race([check(), machineLost]), options).finally(() => ended.abort());
  return action.mayTimeOut && !hasFailedPermanently ? [] : pending;
}

/**
 * Runs the user's `--gate` program with the node's name as argument, without a timeout.
 * @throws BootstrapError `refused` if it exits with a status other than 0
 */
export async function runGateProgram(
  { gate, signal }: { readonly gate?: string | undefined; readonly signal: AbortSignal },
  node: string,
): Promise<void> {
  if (gate === undefined) return;

  const { status, stdout, stderr } = await runProgram([gate, node], { signal, opensKeys: true });
  if (signal.aborted) throw new BootstrapError('failed', 'interrupted');
  if (status === 0) return;
  const cannotBeRun = status === 126 || status === 127;
  if (cannotBeRun) throw new BootstrapError('usage', `--gate: ${gate} cannot be run`);

  const last = oneLine(`${stdout}\n${stderr}`.trim().split('\n').at(-1) ?? '', 400);
  const message = `${node} was not changed: ${gate} exited with status ${status}${last && `: ${last}`}`;
  throw new BootstrapError('refused', message, { hint: 'run the same command again to resume' });
}

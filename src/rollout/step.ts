import type { ManagedNode } from '../health/connect/managed-node.ts';
import { manifestsOf } from '../health/pods/desired.ts';
import type { Node } from '../kubernetes/api/objects.ts';
import type { NodeFacts } from '../machines/node-facts.ts';
import type { Permit } from '../machines/permit.ts';
import { transactionJournal } from '../machines/revisions.ts';
import type { RollbackGuards } from '../machines/rollback-guards.ts';
import { shutdownDelay, shutdownDelayText } from '../render/manifests/process.ts';
import { suggest } from '../util/advice.ts';
import { BootstrapError, errorTextOn } from '../util/errors.ts';
import { anyTimedOut, errorCheck, type FailedCheck, type Pending, pendingLine } from '../util/failed-check.ts';
import { scaled } from '../util/timeouts.ts';
import type { CheckResult, Watch } from '../util/wait.ts';
import { type Action, NotReady, type StepActions } from './disrupt-node.ts';
import { commitStep, rollbackHint } from './end-transaction.ts';
import type { OnEvent } from './events.ts';
import { lastLogLines } from './failure-logs.ts';
import { startingPods } from './plan/has-changes.ts';
import { observedDigest } from './plan/plan-document.ts';
import type { NodePlan } from './plan/types.ts';
import { guardRenewals } from './renewals.ts';
import { rollBackNode } from './roll-back-node.ts';
import { changesRuntime, checkRuntime } from './runtime.ts';
import type { PlannedNode } from './survey.ts';
import type { StepOutcome } from './take-steps.ts';

/**
 * The update of one node, called a step. It stages a revision (copies the set of desired files to the node), activates
 * it (installs the files and restarts what reads them), waits until the node is ready, and commits it or rolls it back.
 * This file builds these actions for both control-plane nodes and workers; `disrupt-node.ts` runs them.
 */

/** Seconds to wait for an unreachable node, which may have lost power. */
const RECONNECT_TIMEOUT_SECONDS = 20;

/** Milliseconds for which a restarted kubelet, and new pods on workers or of the pod network, must run without a problem. */
export const MIN_READY_MS = 5000;

/** The update of one node to a revision that is already stored on it. */
export interface RevisionStep {
  readonly node: ManagedNode;
  readonly plan: NodePlan;
  readonly revision: number;
  /** The node had a working configuration before, so a rollback is possible. */
  readonly hasRollbackTarget: boolean;
  /** The kubelet was active before. */
  readonly wasActive: boolean;
  /** Its etcd member is not promoted yet, so the API server must wait. */
  readonly isLearner?: boolean;
  /** The components that already fail with a revision that could not be rolled back. A renewal does not wait for them. */
  readonly failing?: readonly string[];
  /** Judges the rollback of this step. Left out for workers, which store no data of the cluster. */
  readonly findGuards?: () => Promise<RollbackGuards>;
}

/** What the readiness checks must know about a step, in addition to the file set. */
export interface StepExpectations {
  /** Mirror pods that must disappear. */
  readonly stops: readonly string[];
  /**
   * User-defined pods that the step starts or replaces, and that must therefore become ready. Others may have been unhealthy
   * before: that is no reason for a rollback.
   */
  readonly changed: readonly string[];
  /** The kubelet is restarted and must send heartbeats afterwards. */
  readonly heartbeat: boolean;
  /** The cluster has no API objects yet. */
  readonly isFirstBoot?: boolean | undefined;
  /** How long pods may take to start, before the container runtime is asked why they do not run. Default: 0. */
  readonly startSeconds?: number | undefined;
}

/** The readiness checks of a node. Control-plane nodes and workers share all steps, but have different checks. */
export interface NodeChecks {
  /** Records the state of the node before the change. */
  begin(step: StepExpectations): Promise<void>;
  /** Whether the node runs its new revision correctly. */
  isReady(): Promise<CheckResult<FailedCheck>>;
  /** Reports changes in the API that `isReady` depends on. */
  readonly watch?: Watch | undefined;
  /** What could not be checked on this node and is assumed to work. */
  unchecked?(): readonly string[];
  /** Reasons for the failure other than the last lines of the logs; '' if there are none. */
  explainFailure?(pending: readonly Pending[]): Promise<string>;
  /**
   * Waits until a rollback is safe.
   * @returns why the node must keep its revision even though it fails; undefined if it may be rolled back
   * @throws BootstrapError `refused` if other nodes now depend on it
   */
  mustKeep?(pending: readonly Pending[]): Promise<string | undefined>;
  /**
   * Passes the gates again, before a rollback.
   * @throws BootstrapError `refused`
   */
  awaitSafe?(): Promise<void>;
  /** Whether the node works as before, after a rollback. */
  isReadyAsBefore(): Promise<CheckResult<FailedCheck>>;
}

/** Functional tests, which find out whether a node that is ready has broken something that worked before. */
export interface NodeTests {
  /** Whether this node must pass its tests before other nodes of its kind change. */
  isCanary(node: string): boolean;
  /**
   * Tests the nodes that were updated earlier again. Called before the gates of the node `next`.
   * @throws BootstrapError `failed` if a node that has passed no longer works
   */
  checkEarlierNodes(next: string): Promise<void>;
  /** Records the state of the node's pods. Called after its drain, just before its first restart. */
  recordPods(node: string): Promise<void>;
  /**
   * Tests an updated node, with its own timeouts.
   * @returns the failures that call for a rollback
   */
  test(node: string): Promise<readonly FailedCheck[]>;
  onRolledBack(node: string): void;
}

export interface NodeDrainer {
  evict(node: string, permit: Permit): Promise<void>;
  /** Never throws. */
  uncordon(node: string): Promise<void>;
}

/** The options that a step on a single node needs. */
export interface StepContext {
  readonly onEvent: OnEvent;
  /** Aborted when the user interrupts the run. */
  readonly signal: AbortSignal;
  /** Timeout in seconds for the node to become ready. */
  readonly readySeconds: number;
  /** Seconds after which the node automatically rolls back a revision that was not confirmed; 0 = never. */
  readonly confirmSeconds: number;
  /** The user's program that is run before each node (`--gate`). */
  readonly gate?: string | undefined;
  /** Called when the files of a revision are installed, before the node is checked; again if that is repeated. */
  readonly afterActivation?: (node: string, permit: Permit) => Promise<void>;
  /**
   * Called before the gates of a node.
   * @throws BootstrapError `refused` if its pods could not start again
   */
  readonly checkPodStarts?: ((node: string) => Promise<void>) | undefined;
  readonly tests?: NodeTests | undefined;
  /** Returns undefined if the Node does not exist, or cannot be read. */
  readonly readNode?: ((node: string) => Promise<Node | undefined>) | undefined;
  /** Left out without an API. */
  readonly drains?: NodeDrainer | undefined;
}

/** The `DisruptiveStep.drain` of a step, if its plan needs a drain. `buildRevisionActions` uncordons the node afterwards. */
export const buildDrainAction = ({ drains }: StepContext, { node, plan }: Pick<RevisionStep, 'node' | 'plan'>) =>
  drains && plan.staleState?.drains ? (permit: Permit) => drains.evict(node.name, permit) : undefined;

/** A step that has passed the gates of `disruptNode`. */
export type StepWithPermit = RevisionStep & { readonly permit: Permit };

/** Activates a revision, and commits it once the node is ready. A failed revision is rolled back if there is a previous one. */
export function buildRevisionActions(given: StepContext, checks: NodeChecks, step: StepWithPermit): StepActions {
  // the node's rollback timer must also cover the shutdown delay; 0 means that there is no timer, and must stay 0
  const confirmSeconds = given.confirmSeconds && given.confirmSeconds + getShutdownDelaySeconds(step);
  const context = { ...given, confirmSeconds };
  const began = performance.now();

  const actions = [
    ...buildContainerdActions(context, checks, step),
    ...listRestartScopes(step).map((scope) => buildActivationAction(context, checks, step, scope)),
  ];
  if (context.tests && step.hasRollbackTarget) actions.push(buildTestAction(context.tests, step.node));

  const commit = async (): Promise<StepOutcome> => {
    const what = checks.unchecked?.() ?? [];
    if (what.length) context.onEvent({ kind: 'unchecked', node: step.node.name, what });

    try {
      await commitStep(context, step, began);
      await uncordonIfDrained(context, step);
      return { kind: 'done' };
    } catch (error) {
      // returned instead of thrown, so that it is reported even if the user has interrupted the run
      if (!(error instanceof BootstrapError)) throw error;
      return { kind: 'failed', error };
    }
  };

  return { actions, commit, recover: (error) => recoverStep(context, checks, step, error) };
}

/** Uncordons the node if this run has drained it, or if an interrupted run may have. */
async function uncordonIfDrained({ drains }: StepContext, { node, plan }: RevisionStep): Promise<void> {
  if (plan.staleState?.drains || plan.unfinished || plan.cpuStateAtRisk) await drains?.uncordon(node.name);
}

/** Decides whether the error of a step calls for a rollback, and carries it out. */
async function recoverStep(
  context: StepContext,
  checks: NodeChecks,
  step: StepWithPermit,
  error: unknown,
): Promise<StepOutcome> {
  const { signal, confirmSeconds } = context;
  const { node, revision } = step;

  const isInterrupted = signal.aborted && !(error instanceof NotReady);
  if (isInterrupted) return { kind: 'interrupted', isPlaced: true, confirmSeconds };
  if (error instanceof BootstrapError) {
    // another process holds the lock, or nothing was started: there is nothing to roll back
    const hasNotBegun = error.code === 'locked' || error.code === 'refused';
    if (hasNotBegun) return { kind: 'failed', error };
    if (error.code === 'unreachable')
      return { kind: 'failed', error: buildUnreachableError(step, error, confirmSeconds) };
  }

  const pending = error instanceof NotReady ? error.pending : [errorCheck(node.name, error)];
  const what = `revision ${revision} does not work on ${node.name}: ${pendingLine(pending)}`;
  // first, because a rollback deletes the containers and their logs
  const evidence = [await lastLogLines(node, pending), await checks.explainFailure?.(pending)].filter(Boolean);
  const rollback = await rollBackNode(context, checks, step, pending);
  await uncordonIfDrained(context, step);

  const message = [what, ...evidence, ...rollback.lines].join('\n');
  const timedOut = rollback.timedOut || anyTimedOut(pending);
  const hint = step.plan.recorded
    ? `its settings have not changed: ${suggest('bootstrap status')} shows what is wrong with ${node.name}`
    : `correct cluster.yaml and run ${suggest('bootstrap apply')} again`;
  return { kind: 'failed', error: new BootstrapError('failed', message, { hint: rollback.hint ?? hint, timedOut }) };
}

/** Seconds for which a test is repeated while its node cannot be read. */
const TEST_TIMEOUT_SECONDS = scaled(420);

export function buildTestAction(tests: NodeTests, node: ManagedNode): Action {
  const isReady = async (): Promise<CheckResult<FailedCheck>> => {
    const pending = await tests.test(node.name);
    return pending.length ? { kind: 'failed', pending } : { kind: 'good' };
  };

  return {
    isReady,
    seconds: TEST_TIMEOUT_SECONDS,
    monitor: (signal) => node.monitor(RECONNECT_TIMEOUT_SECONDS, signal),
  };
}

/**
 * The extra seconds that a step needs for `--shutdown-delay-duration`: the longer of the running kube-apiserver's delay and the
 * desired one. After an interrupted run, the desired kube-apiserver may be the one that must stop.
 */
export const getShutdownDelaySeconds = ({
  node: { fileSet },
  plan: { pods },
}: Pick<RevisionStep, 'node' | 'plan'>): number =>
  Math.ceil(Math.max(shutdownDelay(manifestsOf(fileSet)), ...pods.map((pod) => pod.shutdownDelay ?? 0)));

/** The error for a node that became unreachable during its step. */
function buildUnreachableError(
  { node: { name }, revision }: RevisionStep,
  cause: BootstrapError,
  confirmSeconds: number,
): BootstrapError {
  const message = `${name} became unreachable while revision ${revision} was installed: ${errorTextOn(name, cause)}`;
  const hint = `once it is reachable, ${suggest('bootstrap apply')} resumes${rollbackHint(name, confirmSeconds)}`;
  return new BootstrapError('unreachable', message, { hint, cause });
}

/** Copies the revision to the node. A revision that an earlier run has activated is reused. */
export async function stageNodeRevision<N extends ManagedNode>(
  { onEvent }: Pick<StepContext, 'onEvent'>,
  { node, plan, facts }: PlannedNode<N>,
  deliver: (node: N) => Promise<number>,
): Promise<Omit<RevisionStep, 'hasRollbackTarget'>> {
  const revision = hasActivationStarted(plan) && plan.unfinished ? plan.unfinished.revision : await deliver(node);
  onEvent({ kind: 'staged', node: node.name, revision });
  return { node, plan, revision, wasActive: facts.kubelet.active === 'active' };
}

/** Whether the node had manifests, or any files, that this revision replaces, whichever tool has installed them. */
export async function replacesExistingFiles(
  { node, plan }: Pick<RevisionStep, 'node' | 'plan'>,
  what: 'manifest' | 'file',
): Promise<boolean> {
  if (plan.currentRevision !== undefined) return true;
  if (!hasActivationStarted(plan))
    return plan.changes.some(
      ({ effect, before }) => before !== undefined && (what === 'file' || effect.kind === 'manifest'),
    );

  // the plan does not list what an earlier run has replaced, but the node's journal does: each line starts with action and effect
  const journal = await transactionJournal(node.agent);
  const replacement = what === 'file' ? /^(?:change|remove)\t/m : /^(?:change|remove)\tmanifest\t/m;
  return replacement.test(journal);
}

/** @throws BootstrapError `refused` if the node has changed since it was planned */
export function rejectStaleNodePlan({ node, plan }: Pick<RevisionStep, 'node' | 'plan'>, facts: NodeFacts): void {
  if (observedDigest(facts, node.fileSet) === plan.observed) return;
  const message = `the files of ${node.name} have changed since it was planned`;
  const hint = 'check the node and run the command again: it creates a new plan';
  throw new BootstrapError('refused', message, { hint });
}

/** Whether an earlier run has activated the revision, or started to. */
export const hasActivationStarted = ({ unfinished }: NodePlan): boolean =>
  unfinished !== undefined && unfinished.state !== 'preparing';

/** What is replaced: only pods, then the kubelet; or everything at once. */
type RestartScope = 'pods' | 'kubelet' | 'all';

/**
 * A kubelet that has just started treats the old pods as orphans. It starts changed pods immediately, next to the old ones, and
 * they fail because their ports are in use (observed with 1.36.2). So the kubelet is restarted after the pods are replaced, or
 * after half of the timeout, since the old kubelet may be why they are not ready.
 */
export function listRestartScopes({
  plan,
  hasRollbackTarget,
}: Pick<RevisionStep, 'plan' | 'hasRollbackTarget'>): readonly RestartScope[] {
  // if pods only start, there is a single scope: they may have to wait for pods that only the restarted kubelet stops
  const replacesPods =
    hasRollbackTarget && (hasActivationStarted(plan) || plan.pods.some(({ kind }) => kind !== 'start'));
  const restartsKubelet = plan.kubelet === 'restart' || plan.kubelet === 'reload';
  // a revision that an earlier run has activated may still need the kubelet restart
  const mayRestartPodsAndKubelet = (restartsKubelet && plan.pods.length > 0) || plan.unfinished !== undefined;
  return replacesPods && mayRestartPodsAndKubelet && !plan.discardsKubeletCertificate ? ['pods', 'kubelet'] : ['all'];
}

/** If the settings of containerd change: installs them before anything else, restarts it and checks it. */
export function buildContainerdActions(
  { onEvent, readySeconds, confirmSeconds }: StepContext,
  checks: NodeChecks,
  step: StepWithPermit,
): readonly Action[] {
  if (!changesRuntime(step)) return [];

  const { node, plan, revision, permit } = step;
  const action: Action = {
    before: () => checks.begin({ stops: [], changed: [], heartbeat: false }),
    run: async () =>
      permit.use(node.agent).activate(revision, {
        kubelet: plan.kubelet,
        onlyRuntime: true,
        confirmSeconds,
        ...(await buildJournalOptions(step)),
      }),
    isRepeatable: true,
    isReady: () => checkRuntime(onEvent, step),
    onReady: async () => onEvent({ kind: 'runtime', node: node.name }),
    seconds: readySeconds,
    monitor: (signal) => node.monitor(RECONNECT_TIMEOUT_SECONDS, signal),
  };
  return [action];
}

/** What the node records with the first activation of a revision. */
export async function buildJournalOptions({
  node,
  plan,
  findGuards,
}: Pick<RevisionStep, 'node' | 'plan' | 'findGuards'>) {
  const guards = { ...guardRenewals(plan.changes), ...(await findGuards?.()) };
  const { files = [], podDirs = [] } = plan.staleState ?? {};
  return { guards, keptPaths: node.keptPaths, ...(plan.staleState && { staleFiles: [...files, ...podDirs] }) };
}

/** Activates the revision, but does not commit it. The script on the node stops the API server before etcd. */
export function buildActivationAction(
  { onEvent, readySeconds, confirmSeconds, afterActivation }: StepContext,
  checks: NodeChecks,
  step: StepWithPermit,
  scope: RestartScope,
): Action {
  const { node, plan, revision, isLearner, permit } = step;
  const { name, fileSet, agent } = node;
  const postponesKubelet = scope === 'pods';
  const timeoutSeconds = postponesKubelet ? readySeconds / 2 : readySeconds;
  const shutdownSeconds = scope === 'kubelet' ? 0 : getShutdownDelaySeconds(step);

  const stops = plan.pods.filter(({ kind }) => kind === 'stop').map(({ pod }) => `${pod}-${node.nodeName}`);
  // the plan does not list what an earlier run has already activated
  const declared = fileSet.files.flatMap(({ effect }) => (effect.kind === 'manifest' ? [effect.pod] : []));
  const changed = plan.unfinished ? declared : startingPods(plan);

  return {
    before: () => checks.begin({ stops, changed, heartbeat: !postponesKubelet && plan.kubelet !== 'none' }),
    run: async () => {
      // `renewKubelet` below discards the kubelet's certificate and restarts it, so the activation need not
      const kubelet = plan.discardsKubeletCertificate && plan.kubelet === 'restart' ? 'none' : plan.kubelet;
      const delay = scope === 'kubelet' ? 0 : Math.max(0, ...plan.pods.map((pod) => pod.shutdownDelay ?? 0));
      if (delay) onEvent({ kind: 'readiness', node: name, pending: [shutdownDelayText(delay)] });

      const { placed, removed } = await permit.use(agent).activate(revision, {
        kubelet,
        later: postponesKubelet,
        isLearner,
        confirmSeconds,
        ...(await buildJournalOptions(step)),
      });
      if (plan.discardsKubeletCertificate) await permit.use(agent).renewKubelet();
      await afterActivation?.(name, permit);

      // the scope `pods` has already reported the files, so the scope `kubelet` is reported only if it restarts the kubelet
      if (scope === 'kubelet' && plan.kubelet === 'none') return;
      const files = placed.length + removed.length;
      onEvent({ kind: 'activated', node: name, files, kubelet: postponesKubelet ? 'none' : plan.kubelet });
    },
    isRepeatable: true,
    isReady: () => checks.isReady(),
    seconds: timeoutSeconds + shutdownSeconds,
    mayTimeOut: postponesKubelet,
    watch: checks.watch,
    monitor: (signal) => node.monitor(RECONNECT_TIMEOUT_SECONDS, signal),
  };
}

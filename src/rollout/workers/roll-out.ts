import { factsRequest, type WorkerNode } from '../../health/connect/managed-node.ts';
import type { LeaseFact } from '../../health/readiness/heartbeat.ts';
import { formatHostPort } from '../../kubernetes/values/addresses.ts';
import { lockNodes } from '../../machines/node-locks.ts';
import type { Permit } from '../../machines/permit.ts';
import { sameEndpoint } from '../../pki/records/endpoints.ts';
import { serverIn } from '../../render/credentials/kubeconfig.ts';
import { KUBELET_KUBECONFIG, PORTS } from '../../render/layout.ts';
import { BootstrapError } from '../../util/errors.ts';
import type { Pending } from '../../util/failed-check.ts';
import type { Watch } from '../../util/wait.ts';
import { disruptNode, only, type StepActions } from '../disrupt-node.ts';
import { rollBackUnwanted } from '../end-transaction.ts';
import { whyNotRunning } from '../failure-logs.ts';
import { nodeChanges, restartsRuntime, startingPods, unconfirmedIn } from '../plan/has-changes.ts';
import { describeUnhealthyRollback, isHealthyAfterRollback, reportRollback } from '../roll-back-node.ts';
import {
  buildDrainAction,
  buildRevisionActions,
  hasActivationStarted,
  MIN_READY_MS,
  rejectStaleNodePlan,
  replacesExistingFiles,
  type StepContext,
  stageNodeRevision,
} from '../step.ts';
import { runOrSkip, type StepOutcome, takeSteps } from '../take-steps.ts';
import { createWorkerChecks } from './check-pods.ts';
import { atOnce, type MaxUnavailable, planWorker, type WorkerPlan, type WorkerPlanOptions } from './plan.ts';

/**
 * Updates the workers according to their plans (`plan.ts`). Each worker is locked, and then updated by the same step as a
 * control-plane node (`../step.ts`), with the checks of `check-pods.ts`.
 */

/** What all steps on workers of one run share. */
export interface WorkerContext extends WorkerPlanOptions, StepContext {
  /** `readySeconds` for a node without any revision, which must still pull all images. */
  readonly bootSeconds: number;
  /** How many workers are updated in parallel after the first one is ready. */
  readonly maxUnavailable?: MaxUnavailable | undefined;
  /** The holder that is recorded in the node locks. */
  readonly who: string;
  /**
   * Ensures that the node has the desired files as a revision.
   * @returns its number
   */
  readonly deliver: (node: WorkerNode) => Promise<number>;
  /** The Lease of a node's kubelet; left out without an API. */
  readonly readLease?: ((node: string) => Promise<LeaseFact>) | undefined;
  /** Watches the pods and the Lease of a node; left out without an API. */
  readonly watch?: (node: string) => Watch | undefined;
  /** Milliseconds for which started pods must run without a restart; default 5 s. */
  readonly settleMs?: number;
}

/**
 * Carries out the plans of workers: the first one alone, then several in parallel.
 * @param plans in the order of the rollout
 * @throws BootstrapError with the reason for each failed node, and the nodes that were not changed
 */
export async function rollOutWorkers(context: WorkerContext, plans: readonly WorkerPlan[]): Promise<void> {
  const due = plans.filter(({ plan }) => nodeChanges(plan));
  if (!due.length) return;

  // drains and containerd restarts disturb pods, so the default is then one node at a time. New machines have no pods yet
  const isOneByOne = due.some(
    ({ plan }) => (restartsRuntime(plan) && plan.currentRevision !== undefined) || plan.staleState?.drains,
  );
  const inParallel = atOnce(due.length, context.maxUnavailable ?? (isOneByOne ? { nodes: 1 } : undefined));
  context.onEvent({ kind: 'worker-order', nodes: due.map(({ node }) => node.name), atOnce: inParallel });

  const steps = due.map((planned) => ({
    node: planned.node.name,
    isCanary: () => context.tests?.isCanary(planned.node.name),
    take: () => updateWorker(context, planned),
  }));
  await takeSteps(steps, context.signal, inParallel);
}

async function updateWorker(context: WorkerContext, planned: WorkerPlan): Promise<StepOutcome> {
  const { node } = planned;
  const { skip, who } = context;
  await context.tests?.checkEarlierNodes(node.name);

  // a worker that is skipped after a failure counts as done, so that `takeSteps` continues with the others
  const outcome = await runOrSkip(node.name, skip, async () => {
    await using _locks = await lockNodes([node], who);
    return await updateLockedWorker(context, planned);
  });
  if (!outcome) return { kind: 'done' };
  if (!skip || outcome.kind !== 'failed' || context.signal.aborted) return outcome;

  skip(node.name, outcome.error);
  return { kind: 'done' };
}

async function updateLockedWorker(context: WorkerContext, planned: WorkerPlan): Promise<StepOutcome> {
  const due = await settleUnwantedRevision(context, planned);
  if (!due) return { kind: 'done' };

  await rejectLossOfAccess(due);
  await context.checkPodStarts?.(due.node.name);
  return disruptNode(context, {
    node: due.node.name,
    drain: buildDrainAction(context, due),
    begin: (permit) => stageRevision(context, due, permit),
  });
}

async function stageRevision(context: WorkerContext, due: WorkerPlan, permit: Permit): Promise<StepActions> {
  const { node, plan } = due;
  const staged = await stageNodeRevision(context, due, context.deliver);
  const hasRollbackTarget = await replacesExistingFiles(staged, 'file');
  const readySeconds = hasRollbackTarget ? context.readySeconds : context.bootSeconds;
  const confirmSeconds = hasRollbackTarget ? context.confirmSeconds : 0;

  // with a short timeout, the settling time must leave the pods enough time to start
  const settleMs = Math.min(context.settleMs ?? MIN_READY_MS, (readySeconds * 1000) / 4);
  const { wasActive } = staged;
  const { readLease } = context;
  const checks = createWorkerChecks(node, { settleMs, isPlaced: hasActivationStarted(plan), wasActive, readLease });
  const explainFailure = (pending: readonly Pending[]) => whyNotRunning(node, pending);
  const nodeChecks = { ...checks, explainFailure, watch: context.watch?.(node.name) };

  await context.tests?.recordPods(node.name);
  return buildRevisionActions({ ...context, readySeconds, confirmSeconds }, nodeChecks, {
    ...staged,
    hasRollbackTarget,
    permit,
  });
}

/**
 * Rolls back an unconfirmed revision that is no longer desired, and plans the worker again.
 * @returns what remains to be done; undefined if nothing does
 */
async function settleUnwantedRevision(context: WorkerContext, planned: WorkerPlan): Promise<WorkerPlan | undefined> {
  const { node } = planned;
  const facts = await node.agent.facts(factsRequest(node));
  rejectStaleNodePlan(planned, facts);
  const transaction = unconfirmedIn(facts);
  if (!transaction || transaction.digest === node.digest) return planned;

  const why = `revision ${transaction.to} was never confirmed and is no longer desired`;
  const began = performance.now();
  const { readLease } = context;
  const checks = createWorkerChecks(node, { settleMs: MIN_READY_MS, isPlaced: true, wasActive: true, readLease });
  const rollBack = async (permit: Permit) => {
    context.onEvent({ kind: 'rolling-back', node: node.name, why: [why] });
    await checks.begin({ stops: [], changed: startingPods(planned.plan), heartbeat: planned.plan.kubelet !== 'none' });
    await rollBackUnwanted(node, permit);
  };
  await disruptNode(context, { node: node.name, begin: only(rollBack) });

  const replanned = await planWorker(node, context);
  if (nodeChanges(replanned.plan)) return replanned;

  // the rollback has restored the desired files, and no later step checks them
  const healthy =
    facts.kubelet.active !== 'active' ||
    (await isHealthyAfterRollback({ isReadyAsBefore: checks.isReady }, context.signal));
  // a Node that is not ready does not fail the run, because the cluster may have no pod network yet
  await reportRollback(context, node.name, healthy);
  if (!healthy) throw new BootstrapError('failed', describeUnhealthyRollback(node.name, context.signal));

  const { current: revision } = replanned.facts;
  const seconds = (performance.now() - began) / 1000;
  if (revision !== undefined) context.onEvent({ kind: 'committed', node: node.name, revision, seconds });
  return undefined;
}

/**
 * A kubelet that is configured with an unreachable API endpoint keeps running, so the node itself would look healthy.
 * @throws BootstrapError `refused` if the node cannot connect to the new endpoint
 */
async function rejectLossOfAccess({ node, plan }: WorkerPlan): Promise<void> {
  const desired = node.fileSet.files.find(({ path }) => path === KUBELET_KUBECONFIG);
  if (!desired || !plan.changes.some(({ path, before }) => path === KUBELET_KUBECONFIG && before)) return;

  const installed = await node.agent.read([KUBELET_KUBECONFIG]);
  const currentEndpoint = serverIn(installed.get(KUBELET_KUBECONFIG)?.toString() ?? '');
  const nextEndpoint = serverIn(desired.content.toString());
  if (!currentEndpoint || !nextEndpoint || sameEndpoint(currentEndpoint, nextEndpoint)) return;
  // the revision also installs the node's own HAProxy; the readiness checks verify the connection through it
  if (nextEndpoint.port === PORTS.ownBalancer) return;

  const why = await node.reachesApi(nextEndpoint);
  if (why === undefined) return;
  const message = `${node.name} would lose access to the API: it cannot connect to ${formatHostPort(nextEndpoint)}: ${why}`;
  const hint = `it keeps using ${formatHostPort(currentEndpoint)}; check the name, the load balancer, firewalls, and the sshd of ${node.name}, which forwarded the connection (AllowTcpForwarding, PermitOpen)`;
  throw new BootstrapError('refused', message, { hint });
}

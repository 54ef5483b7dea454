/**
 * `nodes update` and `nodes reboot`: rolling updates of the operating system's packages, and rolling reboots, with a
 * drain of each node.
 */

import { factsRequest, type ManagedNode } from '../../health/connect/managed-node.ts';
import { desiredPods } from '../../health/pods/desired.ts';
import { judgeNode } from '../../health/readiness/node.ts';
import { readNode } from '../../health/state/node-objects.ts';
import { type NodeFacts, startsAtBoot } from '../../machines/node-facts.ts';
import type { Permit } from '../../machines/permit.ts';
import { controlPlaneChecks } from '../../rollout/control-plane/steps.ts';
import { type DisruptiveStep, NotReady, type StepActions } from '../../rollout/disrupt-node.ts';
import { drainNode, nodesToUncordon, rejectLossesOn, uncordonNode } from '../../rollout/drain.ts';
import { type StepOutcome, takeSteps } from '../../rollout/take-steps.ts';
import { createWorkerChecks } from '../../rollout/workers/check-pods.ts';
import { atOnce, type MaxUnavailable } from '../../rollout/workers/plan.ts';
import { type Connections, readyApi } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import { suggest } from '../../util/advice.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError, replaceHint } from '../../util/errors.ts';
import { toFact } from '../../util/fact.ts';
import { anyTimedOut, type Pending } from '../../util/failed-check.ts';
import { count, secondsText } from '../../util/text.ts';
import type { CheckResult } from '../../util/wait.ts';
import { listPoolWorkers, type Maintenance, type MaintenanceRequest, openMaintenance } from './maintain-nodes.ts';
import { beginUpdateTests, discardUpdateTests, type UpdateTests } from './update-tests.ts';

export interface UpdateRequest extends MaintenanceRequest {
  readonly installsUpdates: boolean;
  /** Also restarts machines that do not need it. */
  readonly alwaysReboots: boolean;
  readonly skipWorkChecks?: boolean | undefined;
  /** Default: a tenth of the workers, because evicted pods need other nodes to run on. */
  readonly maxUnavailable: MaxUnavailable | undefined;
  /**
   * Shows the nodes that will be taken out of service, and asks the user.
   * @throws if the answer is no
   */
  readonly confirm: (pending: readonly PendingUpdate[]) => Promise<void>;
}

/** What a machine needs. */
export interface PendingUpdate {
  readonly node: string;
  readonly packages: readonly string[];
  /** A reboot is due already. Even if this is false, the new packages may require one. */
  readonly reboots: boolean;
  /** An interrupted run has left it cordoned. */
  readonly isCordoned: boolean;
}

export interface UpdateResult {
  /** Only the machines that needed something. */
  readonly pending: readonly PendingUpdate[];
  readonly restarted: readonly string[];
  /** The pools of the cluster. Their workers are not in the cluster file, and so get no updates. */
  readonly pools: readonly string[];
}

/**
 * Installs updates and restarts machines: control-plane nodes one at a time, then the workers. If it is interrupted, the same call
 * resumes it.
 * @throws BootstrapError `refused` before a node that the cluster needs; `failed` for the first node that does not become healthy
 */
export async function updateNodes(run: Run, request: UpdateRequest): Promise<UpdateResult> {
  await using maintenance = await openMaintenance(run, request, request.nodes);
  const { connections } = maintenance;
  const machines = [...connections.controlPlane, ...connections.workers];
  const nodes = request.nodes.flatMap((name) => machines.filter((node) => node.name === name));
  const cordoned = await nodesToUncordon(await readyApi(connections), run.signal);
  const found = await run.step('checking the machines', () =>
    mapConcurrent(nodes, (node) => findPending(run, request, node, cordoned), MACHINES_AT_ONCE),
  );
  const pending = found.filter(({ packages, reboots, isCordoned }) => packages.length || reboots || isCordoned);
  const poolWorkers = await listPoolWorkers(await readyApi(connections), request.config.cluster);
  const pools = [...new Set(poolWorkers.values())].sort();
  if (request.dryRun) return { pending, restarted: [], pools };

  const pendingNames = pending.map(({ node }) => node);
  if (pending.length) {
    if (!request.force) await rejectLossesOn(await readyApi(connections), pendingNames, run.signal);
    await request.confirm(pending);
  }

  const changing = nodes.filter(({ name }) => pendingNames.includes(name));
  let tests: UpdateTests | undefined;
  if (!request.skipWorkChecks)
    tests = await beginUpdateTests(run, maintenance, {
      selected: nodes,
      machines: changing,
      cordoned,
      readySeconds: request.seconds,
    });
  else await discardUpdateTests(run, await readyApi(connections), pending.length > 0);

  if (!pending.length) {
    // the smoke test of an earlier run may have failed, or was interrupted
    await tests?.testAll();
    return { pending, restarted: [], pools };
  }

  const restarted = await updateInOrder({ run, request, maintenance, tests }, nodes, pending);
  return { pending, restarted, pools };
}

/** @returns the machines that were restarted */
async function updateInOrder(
  update: ClusterUpdate,
  nodes: readonly ManagedNode[],
  pending: readonly PendingUpdate[],
): Promise<readonly string[]> {
  const { run, request, maintenance, tests } = update;
  const { connections, record } = maintenance;

  const restarted: string[] = [];
  const stepFor = (node: ManagedNode, due: PendingUpdate) => ({
    node: node.name,
    isWorker: !connections.controlPlane.includes(node),
    isCordoned: due.isCordoned,
    hasRecord: tests?.hasRecord(node) === true,
    isCanary: () => request.installsUpdates && tests?.isCanary(node.name),
    take: async (): Promise<StepOutcome> => {
      const wasRestarted = await updateNode({ ...update, node }, due);
      if (wasRestarted) restarted.push(node.name);
      return { kind: 'done' };
    },
  });
  const steps = pending.flatMap((due) =>
    nodes.filter(({ name }) => name === due.node).map((node) => stepFor(node, due)),
  );

  // only workers that install updates go in parallel; control-plane nodes and plain reboots go one at a time, in the given order
  const isParallel = ({ isWorker }: { isWorker: boolean }) => isWorker && request.installsUpdates;
  const limit = atOnce(steps.filter(isParallel).length, request.maxUnavailable ?? { percent: 10 });
  const takeGroup = async (group: typeof steps, later: typeof steps = []) => {
    const laterNodes = later.map(({ node }) => node);
    const serialSteps = group.filter((step) => !isParallel(step));
    await takeSteps(serialSteps, run.signal, 1, laterNodes);
    await takeSteps(group.filter(isParallel), run.signal, limit, laterNodes);
  };

  // Cordoned nodes return to service first, because the tests of the others may need their pods, such as a DNS server. Next
  // come the nodes whose update an earlier run has begun (they have a test record). Both are tested before any further node
  // is changed.
  const cordoned = steps.filter(({ isCordoned }) => isCordoned);
  const recorded = steps.filter(({ isCordoned, hasRecord }) => !isCordoned && hasRecord);
  const further = steps.filter(({ isCordoned, hasRecord }) => !isCordoned && !hasRecord);

  await record(async () => {
    await takeGroup(cordoned, [...recorded, ...further]);
    await takeGroup(recorded, further);
    if (further.length) await tests?.testEarlierUpdates();
    await takeGroup(further);
    await tests?.testAll();
  }).catch((error: unknown) => endAfterError(update, error));
  return restarted;
}

async function endAfterError({ run, tests }: ClusterUpdate, error: unknown): Promise<never> {
  if (run.signal.aborted) {
    const hint = 'run the same command again to resume; until then, the node that was being changed stays cordoned';
    throw new BootstrapError('failed', 'interrupted', { hint });
  }

  await tests?.testFinishedNodes();
  await tests?.abandon();
  throw error;
}

async function findPending(
  run: Run,
  request: UpdateRequest,
  node: ManagedNode,
  cordoned: ReadonlySet<string>,
): Promise<PendingUpdate> {
  const { name } = node;
  const facts = await node.agent.facts(factsRequest(node));
  const { packages = [], warnings = [] } = request.installsUpdates
    ? await node.updates.list(keptPackages(request))
    : {};
  for (const warning of warnings)
    run.warn(`${name}: ${warning}`, 'the updates of this package source are not installed');

  const reboots = request.alwaysReboots || facts.needsReboot;
  if (reboots || packages.length) rejectUnsettled(name, facts);
  return { node: name, packages, reboots, isCordoned: cordoned.has(node.nodeName) };
}

/** The packages that are not updated, because the cluster file or the user chooses their versions. */
function keptPackages({ config }: UpdateRequest): readonly string[] {
  const { packages } = config.cluster;
  const configured = [packages?.kubelet, packages?.containerd].flatMap((origin) =>
    origin && 'name' in origin ? origin.name : [],
  );
  return [...new Set(['kubelet', 'containerd', 'containerd.io', ...configured])];
}

interface ClusterUpdate {
  readonly run: Run;
  readonly request: UpdateRequest;
  readonly maintenance: Maintenance;
  readonly tests: UpdateTests | undefined;
}

interface NodeUpdate extends ClusterUpdate {
  readonly node: ManagedNode;
}

/** @returns whether the machine was restarted */
async function updateNode(update: NodeUpdate, { packages, reboots }: PendingUpdate): Promise<boolean> {
  const { run, request, maintenance, node } = update;
  const { name, agent } = node;
  const began = performance.now();
  const install = async (permit: Permit) => {
    run.waiting(`${name}: installing ${count(packages.length, 'update')}`);
    await permit.use(node.updates).install(keptPackages(request));
    run.note(`${count(packages.length, 'update')} installed`, name);
  };

  // with neither updates nor a reboot, an earlier run was interrupted before the node was healthy: it is only checked
  const hasUpdateStep = packages.length > 0 || !reboots;
  if (hasUpdateStep) {
    const step = await buildDrainingStep(update, 'updates', packages.length ? install : async () => {});
    await maintenance.disrupt(name, step);
  }

  const willReboot = reboots || (await agent.facts(factsRequest(node))).needsReboot;
  if (willReboot) {
    const step = await buildDrainingStep(update, 'restart', (permit) => reboot(update, permit));
    // The quorum is checked again, because updates take a while; the --gate program is skipped if it has allowed the update step.
    // The script on the node stops the API server before etcd.
    await maintenance.disrupt(name, step, hasUpdateStep);
  }

  await update.tests?.testNode(node);
  const took = secondsText((performance.now() - began) / 1000);
  const cordon = (await uncordon(update)) ? '' : '; it stays cordoned, as before';
  run.note(`${willReboot ? 'was restarted, and ' : ''}is healthy (${took})${cordon}`, name);
  return willReboot;
}

/** Uses a signal that is never aborted, so that an interruption does not cancel the request. */
const uncordon = async ({ maintenance, node }: NodeUpdate): Promise<boolean> =>
  uncordonNode(await readyApi(maintenance.connections), node.name, new AbortController().signal);

/** If the reboot cannot be started, the node is uncordoned again, unless the user has interrupted the run. */
const reboot = (update: NodeUpdate, permit: Permit): Promise<void> =>
  permit
    .use(update.node.agent)
    .reboot()
    .catch(async (error: unknown) => {
      if (!update.run.signal.aborted) await uncordon(update).catch(() => undefined);
      throw error;
    });

/** Builds a step that drains the node, makes the change, and waits until the node is healthy. The node stays cordoned. */
async function buildDrainingStep(
  update: NodeUpdate,
  what: 'updates' | 'restart',
  change: (permit: Permit) => Promise<void>,
): Promise<Pick<DisruptiveStep, 'drain' | 'begin'>> {
  const { run, request, maintenance, node } = update;
  const { seconds, force } = request;
  const { connections } = maintenance;
  const { name } = node;
  const before = await node.agent.facts(factsRequest(node));
  rejectUnsettled(name, before);

  const evict = async (permit: Permit) => {
    await drainNode(run, await readyApi(connections), name, { permit, seconds, force, isTemporaryCordon: true });
    run.note('is drained', name);
    await update.tests?.recordNode(node);
  };

  const begin = async (permit: Permit): Promise<StepActions> => ({
    actions: [
      {
        run: () => change(permit),
        isReady: await healthChecks(connections, node, before, what),
        seconds,
        pauseMs: 2000,
      },
    ],
    commit: async () => ({ kind: 'done' }),
    recover: async (error) => {
      const noRollback = what === 'updates' ? 'packages cannot be rolled back; ' : '';
      const hint = `${noRollback}${suggest('bootstrap status')} shows the problem. Then run the same command again, or ${suggest(`bootstrap nodes uncordon ${name}`)}: until then, no new pods run there`;
      if (error instanceof NotReady)
        throw new BootstrapError('failed', `${name} is not healthy after its ${what}: ${error.message}`, {
          hint,
          timedOut: anyTimedOut(error.pending),
        });
      throw error instanceof BootstrapError && noRollback ? replaceHint(error, hint) : error;
    },
  });
  return { drain: evict, begin };
}

/** @throws BootstrapError `refused` if the node would not be the same after a restart */
function rejectUnsettled(name: string, { kubelet, transaction }: NodeFacts): void {
  if (!startsAtBoot(kubelet))
    throw new BootstrapError('refused', `the kubelet of ${name} does not start at boot`, {
      hint: `run \`systemctl enable kubelet\` on ${name}`,
    });
  if (transaction)
    throw new BootstrapError('refused', `revision ${transaction.to} on ${name} is not confirmed yet`, {
      hint: `run ${suggest('bootstrap apply')} first`,
    });
}

/** Checks that the static pods of the machine run, and that the API shows the node as ready. */
async function healthChecks(
  connections: Connections,
  node: ManagedNode,
  before: NodeFacts,
  what: 'updates' | 'restart',
): Promise<() => Promise<CheckResult<Pending>>> {
  const { observer, controlPlane } = connections;
  const { name, agent, fileSet } = node;
  const wasActive = before.kubelet.active === 'active';
  const onWorker = createWorkerChecks(node, { settleMs: 0, isPlaced: false, wasActive });
  const isControlPlane = controlPlane.includes(node);
  const pods = desiredPods(fileSet).map(({ component }) => component);
  if (!isControlPlane) await onWorker.begin({ stops: [], changed: pods, heartbeat: false });

  return async () => {
    const { bootId } = await agent.facts(factsRequest(node));
    const bootIds = what === 'restart' ? { before: before.bootId, now: bootId } : undefined;
    const boot = judgeNode({ bootIds, failures: [] });
    if (boot.kind !== 'good') return boot;

    // the control-plane checks are created for each attempt, so that they do not take the one restart of every pod for a crash
    const checks = isControlPlane ? controlPlaneChecks(observer, node, { heartbeat: false }) : onWorker;
    const processes = await checks.isReadyAsBefore();
    if (processes.kind !== 'good') return judgeNode({ failures: processes.pending });

    const object = await toFact(readyApi(connections).then((api) => readNode(api, name)));
    return judgeNode({ failures: [], registration: { object, bootId } });
  };
}

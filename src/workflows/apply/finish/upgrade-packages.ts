import type { ApiClient } from '../../../clients/api-client.ts';
import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { readKubeletLease } from '../../../health/readiness/heartbeat.ts';
import { nodeNameOf, PATHS } from '../../../kubernetes/api/objects.ts';
import { releaseOf } from '../../../kubernetes/versions/version.ts';
import { lockNodes } from '../../../machines/node-locks.ts';
import type { Permit } from '../../../machines/permit.ts';
import { COMPONENT_MANIFESTS } from '../../../render/layout.ts';
import { processOf } from '../../../render/manifests/process.ts';
import { controlPlaneChecks } from '../../../rollout/control-plane/steps.ts';
import { type Action, disruptNode, NotReady, runAction, type StepActions } from '../../../rollout/disrupt-node.ts';
import { drainNode, uncordonAfterFailure, uncordonNode } from '../../../rollout/drain.ts';
import { lastLogLines } from '../../../rollout/failure-logs.ts';
import { buildTestAction, MIN_READY_MS, type NodeChecks, type NodeTests } from '../../../rollout/step.ts';
import { takeSteps } from '../../../rollout/take-steps.ts';
import { createWorkerChecks } from '../../../rollout/workers/check-pods.ts';
import { atOnce } from '../../../rollout/workers/plan.ts';
import { effectiveMinorOf } from '../../../rules/releases.ts';
import { type Connections, readyApi } from '../../../session/connections.ts';
import type { Run } from '../../../session/run.ts';
import { BootstrapError, errorTextOn } from '../../../util/errors.ts';
import { anyTimedOut, pendingLine } from '../../../util/failed-check.ts';
import { jsonText } from '../../../util/json.ts';
import { secondsText } from '../../../util/text.ts';
import { scaled } from '../../../util/timeouts.ts';
import { checkResult } from '../../../util/wait.ts';
import type { TaskContext } from '../context.ts';
import type { TaskInput } from '../input.ts';
import type { PackageChange, PackageVersionChange } from '../prepare/package-changes.ts';
import { planPackageTests } from '../verify/test-plan.ts';
import { createNodeTests } from '../verify/tests.ts';

/** Upgrades the kubelet and containerd on running nodes, with packages that `../prepare/packages.ts` has downloaded. */

/**
 * Upgrades packages on machines that run pods: control-plane nodes one at a time, then one worker, then several in parallel. If a
 * node does not become ready, its previous version is reinstalled and the upgrade stops.
 */
export async function upgradePackages(
  context: TaskContext,
  { connections: givenConnections, controlPlane, config, force = false }: TaskInput,
  changes: readonly PackageChange[],
): Promise<void> {
  const { run, times } = context;
  const gates = {
    controlPlane: givenConnections.controlPlane,
    nodes: config.cluster.controlPlaneNodes.map(({ name }) => name),
  };
  // the plan's control-plane nodes are preferred, because their files have the flags that their etcd members were started with
  const connections = { ...givenConnections, ...(controlPlane && { controlPlane: controlPlane.controlPlane }) };

  const blocked = await findBlockedKubeletUpgrades(await readyApi(connections), changes);
  for (const [node, why] of blocked) run.warn(`the kubelet of ${node} is not upgraded: ${why}`);

  const readLease = (name: string) => readKubeletLease([...connections.nodeClients.values()], name);
  const workerCheckOptions = { settleMs: MIN_READY_MS, isPlaced: false, wasActive: true, readLease };
  const allowed = changes.filter(({ node }) => !blocked.has(node));
  const tests = createNodeTests(context.change, planPackageTests(allowed));

  const steps = allowed.map((change) => {
    const controlPlaneNode = connections.controlPlane.find(({ name }) => name === change.node);
    const isControlPlane = controlPlaneNode !== undefined;
    const node = controlPlaneNode ?? change.machine;
    const checks = isControlPlane
      ? controlPlaneChecks(context.observer, node, { heartbeat: true })
      : createWorkerChecks(node, workerCheckOptions);
    const upgrade = { node, change, checks, tests, force, seconds: times.readySeconds, connections };

    // Only a kubelet upgrade can stop etcd, because a new minor version restarts all static pods. While containerd is replaced,
    // containers keep running. So etcd's leadership is not transferred in that case, since a transfer can drop a write.
    const stopsEtcd = change.programs.some(({ program }) => program === 'kubelet');
    const role = isControlPlane ? { ...gates, context, stopsEtcd } : undefined;
    const begin = async (permit: Permit) => buildUpgradeActions(run, { ...upgrade, permit });
    const work = async () => {
      await tests.checkEarlierNodes(node.name);
      return disruptNode(context, { node: node.name, controlPlane: role, begin });
    };

    return {
      isControlPlane,
      isCanary: () => !isControlPlane && tests.isCanary(node.name),
      node: node.name,
      take: async () => {
        // the control-plane nodes are locked already
        await using _lock = await lockNodes(isControlPlane ? [] : [node], run.who);
        return await work();
      },
    };
  });

  const controlPlaneSteps = steps.filter(({ isControlPlane }) => isControlPlane);
  await takeSteps(controlPlaneSteps, run.signal);

  const workerSteps = steps.filter(({ isControlPlane }) => !isControlPlane);
  // evicted pods need other nodes to run on, so by default only a tenth of the workers are drained in parallel
  const limitsDrains = changes.some((change) => change.drains) && !times.maxUnavailable;
  const inParallel = limitsDrains
    ? Math.max(1, Math.floor(workerSteps.length / 10))
    : atOnce(workerSteps.length, times.maxUnavailable);
  if (workerSteps.length) await takeSteps(workerSteps, run.signal, inParallel);
}

/**
 * A kubelet must not be newer than any kube-apiserver.
 * @returns the nodes that must wait, with the reason
 */
export async function findBlockedKubeletUpgrades(
  api: ApiClient,
  changes: readonly PackageChange[],
): Promise<ReadonlyMap<string, string>> {
  const query = { labelSelector: 'component=kube-apiserver' };
  const pods = await api.list(PATHS.pods.in('kube-system'), { query });
  const apis = pods.flatMap((pod) => {
    const process = processOf(jsonText(pod), 'kube-apiserver');
    if (typeof process === 'string') return [];
    const minor = effectiveMinorOf({ processes: new Map([['kube-apiserver', process]]) });
    return [{ node: nodeNameOf(pod), minor }];
  });

  const blocked = new Map<string, string>();
  for (const { node, programs } of changes) {
    const to = programs.find(({ program }) => program === 'kubelet')?.to ?? '';
    const older = apis.find(({ minor }) => minor < (releaseOf(to)?.minor ?? 0));
    if (!older) continue;
    blocked.set(node, `${to} would be newer than the apiserver of ${older.node}, which behaves as 1.${older.minor}`);
  }
  return blocked;
}

interface NodeUpgrade {
  readonly permit: Permit;
  readonly node: ManagedNode;
  readonly change: PackageChange;
  readonly checks: Pick<NodeChecks, 'begin' | 'isReady' | 'watch'>;
  readonly tests: NodeTests;
  readonly force: boolean;
  readonly seconds: number;
  readonly connections: Connections;
}

/** Drains the node if necessary, installs one program after the other, and uncordons it. */
function buildUpgradeActions(run: Run, upgrade: NodeUpgrade): StepActions {
  const { node, change, connections, seconds, force, permit } = upgrade;
  const { name, packages } = node;
  const uncordon = async () => uncordonNode(await readyApi(connections), name, new AbortController().signal);
  const versionOf = async ({ program, to }: PackageVersionChange) =>
    (await packages?.installed())?.versions[program] ?? to;

  const draining: Action = {
    run: async () => {
      await drainNode(run, await readyApi(connections), name, { permit, seconds, force, isTemporaryCordon: true });
      run.note('is drained', name);
    },
    isReady: async () => checkResult([]),
    seconds,
  };

  // the actions record their progress here: `installing` is the program to roll back if the node does not become ready
  let installing: PackageVersionChange | undefined;
  let began = 0;
  // failures to pin an installed version are reported at the end, and cause no rollback
  const holdErrors: string[] = [];
  const installs = change.programs.map((each): Action => {
    const { program, from, to } = each;
    const checks = buildUpgradeReadinessChecks(upgrade, each);
    return {
      ...checks,
      before: async () => {
        await upgrade.tests.recordPods(name);
        await checks.before?.();
      },
      run: async () => {
        installing = each;
        began = performance.now();
        run.waiting(`${name}: installing ${program} ${to}`);
        const holdError = packages && (await permit.use(packages).install(program));
        if (holdError) holdErrors.push(holdError);
      },
      onReady: async () => {
        const installed = await versionOf(each);
        const what = from === installed ? `${program} ${installed} was restarted` : `${program} ${from} → ${installed}`;
        run.note(`${what} (${secondsText((performance.now() - began) / 1000)})`, name);
      },
    };
  });

  const rollBackAndDescribe = async ({ pending, message }: NotReady): Promise<BootstrapError> => {
    const timedOut = anyTimedOut(pending);
    if (!installing) return new BootstrapError('failed', `${name} does not become healthy: ${message}`, { timedOut });

    const what = `${name} does not become healthy with ${installing.program} ${await versionOf(installing)}: ${message}`;
    const logs = await lastLogLines(node, pending);
    const rollback = await rollBackPackage(run, upgrade, installing);
    const text = [what, logs, rollback.text, ...holdErrors].filter(Boolean).join('\n');
    return new BootstrapError('failed', text, { timedOut: timedOut || rollback.timedOut });
  };

  // if there is nothing to install, an earlier run was interrupted before the node was healthy, so only the checks are left
  const steps = installs.length ? installs : [buildUpgradeReadinessChecks(upgrade)];
  const testedSteps = steps.flatMap((action) => [action, buildTestAction(upgrade.tests, node)]);

  return {
    actions: change.drains ? [draining, ...testedSteps] : testedSteps,
    commit: async () => {
      await uncordon();
      if (holdErrors.length) throw new BootstrapError('failed', holdErrors.join('\n'), { node: name });
      return { kind: 'done' };
    },
    recover: async (cause) => {
      const error =
        cause instanceof NotReady ? await rollBackAndDescribe(cause).catch((other: unknown) => other) : cause;
      // the next run completes the checks
      if (run.signal.aborted) return { kind: 'interrupted', isPlaced: true, confirmSeconds: 0 };
      if (!(error instanceof BootstrapError) || error.code === 'unreachable') throw error;

      // the node is uncordoned, because the installed version is one that worked before
      throw await readyApi(connections)
        .then((api) => uncordonAfterFailure(api, name, error))
        .catch(() => error);
    },
  };
}

/** The checks around the installation of a program. If it would re-create the static pods, their manifests are removed meanwhile. */
function buildUpgradeReadinessChecks(
  { node: { agent, fileSet }, checks, seconds, permit }: NodeUpgrade,
  change?: PackageVersionChange,
): Action {
  const isOnNode = (path: string) => fileSet.files.some((file) => file.path === path);
  const manifests = change && willRecreateStaticPods(change) ? COMPONENT_MANIFESTS.filter(isOnNode) : [];

  return {
    without: { agent, permit, manifests },
    before: () => checks.begin({ stops: [], changed: [], heartbeat: change?.program === 'kubelet' }),
    isReady: checks.isReady,
    watch: checks.watch,
    seconds,
  };
}

/**
 * Whether the new kubelet would re-create all static pods. A kubelet of another minor version gives them new UIDs. It would stop
 * etcd while the API server still runs, and start the new pods while the old ones still use their ports.
 *
 * `from === to` counts too: an interrupted run has then installed the package, but the old kubelet still runs.
 */
export const willRecreateStaticPods = ({ program, from, to }: PackageVersionChange): boolean =>
  program === 'kubelet' && (from === to || releaseOf(from)?.minor !== releaseOf(to)?.minor);

/** Timeout in seconds for a node to become healthy with its previous version. */
const ROLLBACK_TIMEOUT_SECONDS = scaled(120);

/**
 * Reinstalls the previous version, even if the user has interrupted the run.
 * @returns the result as text, and whether something timed out
 */
async function rollBackPackage({ onEvent }: Run, upgrade: NodeUpgrade, change: PackageVersionChange) {
  const { program, from } = change;
  const { name, packages } = upgrade.node;
  const run = async () => packages && upgrade.permit.use(packages).back(program);

  try {
    const action = { ...buildUpgradeReadinessChecks(upgrade, change), run, seconds: ROLLBACK_TIMEOUT_SECONDS };
    const pending = await runAction({ onEvent, signal: new AbortController().signal }, name, action);
    upgrade.tests.onRolledBack(name);
    const state = pending.length ? `but the node is not healthy: ${pendingLine(pending)}` : 'and the node is healthy';
    return { text: `${program} ${from} was reinstalled, ${state}`, timedOut: anyTimedOut(pending) };
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return {
      text: `${program} ${from} could not be reinstalled: ${errorTextOn(name, error)}`,
      timedOut: error.timedOut,
    };
  }
}

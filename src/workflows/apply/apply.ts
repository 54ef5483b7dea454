import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { loadUnifiedDiff } from '../../config/unified-diff.ts';
import { rejectStaleDirectory } from '../../health/generations.ts';
import type { ManagedNode } from '../../health/managed-node.ts';
import { leaseRenewal } from '../../health/node-client.ts';
import { withNodeLocks } from '../../machines/node-locks.ts';
import {
  type RenderDirectoryOptions,
  type RenderedDirectory,
  renderClusterDirectory,
} from '../../operation/cluster-directory.ts';
import { apisOf, type Connections, withConnections } from '../../operation/connections.ts';
import { recordInHistory } from '../../operation/history.ts';
import type { CheckedCluster, Workspace } from '../../operation/load-cluster.ts';
import { machinesFor } from '../../operation/nodes.ts';
import type { RolloutTimes, Run } from '../../operation/run.ts';
import { GATE_SECONDS } from '../../rollout/control-plane/gates.ts';
import type { ApplyContext } from '../../rollout/control-plane/observer.ts';
import { rollOutPlan } from '../../rollout/control-plane/roll-out.ts';
import type { OnEvent } from '../../rollout/events.ts';
import { requestName } from '../../rollout/objects/kubelet-requests.ts';
import { allPlans, nodeChanges, planChanges } from '../../rollout/plan/has-changes.ts';
import { changesSincePlan, type PlanDocument } from '../../rollout/plan/plan-document.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import { rollOutWorkers } from '../../rollout/workers/roll-out.ts';
import { BootstrapError } from '../../util/errors.ts';
import { SNAPSHOT_FOLDERS, takeSnapshot, timeInName } from '../etcd/snapshot.ts';
import { addons, apiObjects, areWorkersFirst, coreDns, kubeVipObjects } from './api-objects.ts';
import { commit } from './commit.ts';
import { type FromNodes, newEndpoint, type ResolvedEndpoints, resolveFromNodes, sharedAddress } from './endpoints.ts';
import { images } from './images.ts';
import {
  approveCertificates,
  awaitCertified,
  type MissingServingCertificates,
  warnOfUncertified,
} from './kubelet-certificates.ts';
import { oldRevisions } from './old-revisions.ts';
import { missingPackages, packages } from './packages.ts';
import {
  type PlannedTask,
  type PlanRequest,
  planApply,
  planDigest,
  type RolloutPlan,
  stage,
  type Task,
  type TaskContext,
  type TaskInput,
} from './plan.ts';
import { awaitPodNetwork, lacksSchedulableNode } from './pod-network.ts';
import { publishedPods, serverCertificate } from './published-pods.ts';
import { nodesToReset, removedNodes } from './removed-nodes.ts';
import { storedDirectory } from './stored-directory.ts';

/** What `apply` does, in this order. `packages` and `images` also prepare the machines before the first node changes. */
export const APPLY: readonly Task[] = [
  generation,
  snapshot,
  controlPlaneNodes,
  workersBeforeObjects,
  kubeVipObjects,
  newEndpoint,
  apiObjects,
  sharedAddress,
  workersAfterObjects,
  coreDns,
  packages,
  images,
  removedNodes,
  oldRevisions,
  publishedPods,
  commit,
  storedDirectory,
  // last: a problem with them must not prevent anything else
  addons,
];

/** The first steps of an `upgrade` over several minors. */
export const WITHOUT_PACKAGES = APPLY.filter((task) => task !== packages);

/** `nodes remove --reset` */
export const REMOVE_AND_RESET = APPLY.map((task) => (task === removedNodes ? nodesToReset : task));

/** `certs renew` */
export const RENEW = [generation, snapshot, controlPlaneNodes, workers, images, oldRevisions, serverCertificate];

/** Each phase of `certs rotate-ca` and of the other rotations. */
export const ROTATE: readonly Task[] = [
  generation,
  snapshot,
  controlPlaneNodes,
  apiObjects,
  workers,
  images,
  oldRevisions,
  serverCertificate,
  storedDirectory,
];

/** `rollback` */
export const ROLL_BACK: readonly Task[] = [controlPlaneNodes, workers, images];

/** `recover`, for a new etcd cluster that gets the data of a snapshot. @param sha256 of the snapshot */
export const recovery = (sha256: string): readonly Task[] => [
  // recorded on the nodes until the snapshot is restored
  ({ connections }) => ({
    always: true,
    run: () =>
      Promise.all(connections.controlPlane.map(({ agent }) => agent.awaitRestore(sha256, timeInName(Date.now())))),
  }),
  ...APPLY.map((task) => (task === packages ? missingPackages : task)),
];

/** What is applied, and who decides on it. */
export interface ApplyRequest extends PlanRequest {
  /** By default `APPLY`. */
  readonly tasks?: readonly Task[] | undefined;
  /** Nodes that must be reachable; by default all chosen ones (see `neededNodes`). */
  readonly needed?: ReadonlySet<string>;
  readonly times: RolloutTimes;
  /** Shows the plan, and the workers that are skipped because they are unreachable. */
  readonly show: (plan: Plan, unreached: RolloutPlan['unreached']) => void;
  /** Asks the user. @throws if the answer is no */
  readonly confirm: () => Promise<void>;
  /** @throws if the plan does something the user did not request */
  readonly check?: (plan: Plan, rendered: RenderedDirectory) => void;
  /** Called after the preflight checks and the user's confirmation, before the first machine changes. */
  readonly onConfirmed?: () => Promise<void>;
}

export interface ApplyClusterRequest extends ApplyRequest {
  /** A saved plan and its file. If the new plan differs, nothing is applied. */
  readonly kept?: { readonly file: string; readonly plan: PlanDocument } | undefined;
  /** A previous endpoint that is removed from the certificates. */
  readonly dropEndpoint?: string | undefined;
  readonly onKey: RenderDirectoryOptions['onKey'];
  /** Reports changes in the cluster directory; called again if clients turn out to need other certificates. */
  readonly showRendered: (rendered: RenderedDirectory) => void;
}

export interface Applied {
  readonly plan: Plan;
  /** Revisions that have become current. */
  readonly revisions: ReadonlyMap<string, number>;
  readonly objects: readonly string[];
  /** Unreachable workers that were skipped, and why. */
  readonly unreached: ReadonlyMap<string, BootstrapError>;
  /** Nodes whose kubelets an API server that verifies their certificates could not connect to: no API server does so yet. */
  readonly uncertified?: MissingServingCertificates;
  /** There is no pod network, and the cluster file does not install one. */
  readonly lacksPodNetwork?: boolean;
  readonly lacksSchedulableNode?: boolean;
}

/** Applies the cluster file. The caller holds the lock of the cluster directory. */
export async function apply(run: Run, request: ApplyClusterRequest): Promise<Applied> {
  const { space, loaded, chosen, needed = chosen, kept, frozen, dropEndpoint: drop, onKey, showRendered } = request;
  const { cluster } = loaded;
  const render = async (known: FromNodes = {}) => {
    const options = { onKey, dryRun: frozen === true, ...known };
    if (kept) await rejectNewKeys(space, loaded, options);
    const rendered = await renderClusterDirectory(space, loaded, options);
    if (frozen) requireSaved(rendered);
    showRendered(rendered);
    return rendered;
  };
  const rendered = await run.step('rendering the cluster directory', () => render());
  const check =
    kept &&
    ((plan: Plan, { bundles }: RenderedDirectory) => rejectOutdatedPlan(kept, plan, planDigest(loaded, bundles)));
  const machines = machinesFor(cluster, chosen);
  return withConnections(run, { space, cluster, rendered, needed, machines }, async (connections) => {
    const input = { space, cluster, connections, rendered, chosen, drop, frozen };
    const resolve = () => resolveFromNodes(run, input, render);
    const applied = await applyConnected(run, { ...request, ...(check && { check }) }, connections, rendered, resolve);
    // a recovery restores the data first
    if (request.createsNewEtcd || isStopped(request, applied)) return applied;
    const lacksPodNetwork = await awaitPodNetwork(run, request, connections, applied);
    return { ...applied, lacksPodNetwork, lacksSchedulableNode: await lacksSchedulableNode(cluster, connections) };
  });
}

/** Whether nothing was applied, because the caller will keep the emulation of the previous minor version. */
const isStopped = ({ keepsEmulation }: PlanRequest, { plan }: Pick<Applied, 'plan'>): boolean =>
  keepsEmulation === true && plan.leaves !== undefined;

/**
 * Applies the rendered files, then approves the serving certificates that kubelets request. Once all nodes have one,
 * kube-apiservers start to verify them.
 * @param resolve see `applyRendered`
 */
export async function applyConnected(
  run: Run,
  request: ApplyRequest,
  connections: Connections,
  { identities: pki }: RenderedDirectory,
  resolve: () => Promise<ResolvedEndpoints>,
): Promise<Applied> {
  const applied = await applyRendered(run, request, connections, resolve);
  const { cluster } = request.loaded;
  const isAsked =
    cluster.common.kubelet.serverCertificates || applied.plan.objects?.some(({ isApproval }) => isApproval);
  if (!isAsked || !connections.controlPlane.length || isStopped(request, applied)) return applied;
  const approved = await run.step('approving certificates of kubelets', () =>
    approveCertificates(run, cluster, connections, pki),
  );
  const done = { ...applied, objects: [...applied.objects, ...approved.map(requestName)] };
  if (!applied.uncertified?.size || request.onlyFiles) return done;
  const due = new Set([...applied.revisions.keys(), ...approved.map(({ node }) => node)]);
  // without a confirmed change, the next plan shows that kube-apiservers can start to verify them
  const uncertified = planChanges(applied.plan)
    ? await run.step('checking the certificates of kubelets', () => awaitCertified(run, connections, pki, due))
    : applied.uncertified;
  warnOfUncertified(run, uncertified);
  if (uncertified.size) return { ...done, uncertified };
  const { space, loaded, chosen, times, show, force, frozen } = request;
  const more = { times, show, force, frozen, tasks: WITHOUT_PACKAGES, confirm: async () => undefined };
  const second = { space, loaded, chosen, ...more };
  const { revisions, unreached } = await applyRendered(run, second, connections, resolve);
  return { ...done, revisions: new Map([...applied.revisions, ...revisions]), unreached, uncertified };
}

/** Plans all tasks, asks the user, and runs them. @param resolve called once no other process can change the control-plane nodes */
export function applyRendered(
  run: Run,
  request: ApplyRequest,
  { controlPlane }: Connections,
  resolve: () => Promise<ResolvedEndpoints>,
): Promise<Applied> {
  return withNodeLocks(controlPlane, run.who, async () => {
    const found = await planApply(run, request, await resolve(), request.tasks ?? APPLY);
    const { plan, unreached, uncertified } = found;
    rejectStaleDirectory(plan.outdated);
    if (isStopped(request, found)) return { plan, revisions: new Map(), objects: [], unreached, uncertified };
    request.check?.(plan, found.rendered);
    const names = request.loaded.cluster.controlPlaneNodes.map(({ name }) => name);
    rejectPartOfFirstBoot(plan, request.chosen, names);
    if (planChanges(plan)) {
      request.show(plan, unreached);
      rejectBlocked(found);
      await request.confirm();
    }
    return { plan, unreached, uncertified, ...(await runTasks(run, found, request)) };
  });
}

/** Carries out a plan that the user has confirmed. */
export async function runTasks(
  run: Run,
  { plan, tasks, connections }: Pick<RolloutPlan, 'plan' | 'tasks'> & Pick<ResolvedEndpoints, 'connections'>,
  { space, times, onConfirmed }: Pick<ApplyRequest, 'space' | 'times' | 'onConfirmed'>,
): Promise<Pick<Applied, 'revisions' | 'objects'>> {
  const revisions = new Map<string, number>();
  const onEvent: OnEvent = (event) => {
    if (event.kind === 'committed') revisions.set(event.node, event.revision);
    run.onEvent(event);
  };
  const context: ApplyContext = {
    observer: connections.observer,
    signal: run.signal,
    onEvent,
    gate: times.gate,
    gateSeconds: GATE_SECONDS,
    proofSeconds: plan.mode === 'rolling' ? times.proofSeconds : times.bootSeconds,
    confirmSeconds: times.confirmSeconds,
  };
  const site: TaskContext = { run, context, times, revisions, objects: [] };
  const due = tasks.filter(({ always }) => always || planChanges(plan));
  const perform = async (what: 'prepare' | 'run') => {
    for (const { step, [what]: work } of due)
      if (work) await (step === undefined ? work(site) : run.step(step, () => work(site)));
  };
  await perform('prepare');
  await onConfirmed?.();
  const carryOut = async () => {
    try {
      await perform('run');
    } catch (error) {
      for (const { afterFailure } of due) await afterFailure?.(site);
      throw error;
    }
  };
  const restarted = allPlans(plan).flatMap(({ kubelet, pods }) => [
    ...(kubelet === 'none' || kubelet === 'start' ? [] : ['kubelet']),
    ...pods.flatMap(({ pod, kind }) => (kind === 'restart' ? [pod] : [])),
  ]);
  const changes = () => ({
    revisions: Object.fromEntries(revisions),
    restarted: [...new Set(restarted)],
    objects: site.objects.length,
  });
  const record = { space, apis: apisOf(connections), changes, onFailure: connections.onFailure };
  await (planChanges(plan) ? recordInHistory(record, carryOut) : carryOut());
  return { revisions, objects: site.objects };
}

/** @throws BootstrapError `refused` with everything that prevents changes on the machines */
function rejectBlocked({ obstacles, ahead }: Pick<RolloutPlan, 'obstacles' | 'ahead'>): void {
  const all = [...obstacles, ...ahead];
  if (!all.length) return;
  const message = ['these problems prevent the change, so nothing was changed:', ...all].join('\n  ');
  throw new BootstrapError(
    'refused',
    message,
    obstacles.length ? {} : { hint: '`bootstrap apply --force` ignores them' },
  );
}

function rejectOutdatedPlan({ file, plan }: NonNullable<ApplyClusterRequest['kept']>, now: Plan, digest: string): void {
  const moved = changesSincePlan(plan, now, digest);
  if (!moved.length) return;
  const message = [`the plan in ${file} is out of date:`, ...moved.map((line) => `  ${line}`)].join('\n');
  throw new BootstrapError('refused', message, { hint: 'run `bootstrap plan` again' });
}

/** A saved plan does not include certificates that would be issued only now. */
async function rejectNewKeys(space: Workspace, loaded: CheckedCluster, options: RenderDirectoryOptions): Promise<void> {
  const [first] = (await renderClusterDirectory(space, loaded, { ...options, dryRun: true })).pki;
  if (!first) return;
  const message = `the plan is out of date: ${first.path} would be reissued`;
  throw new BootstrapError('refused', message, { hint: 'run `bootstrap render`, then `bootstrap plan` again' });
}

/** Maximum number of files in a message. */
const MOST_FILES = 12;

/**
 * For `--frozen`: without these files, the next run could not manage the cluster any more.
 * @throws BootstrapError `refused` if files in `pki/` are missing or out of date
 */
function requireSaved({ unsaved }: RenderedDirectory): void {
  if (!unsaved.length) return;
  const more = unsaved.length > MOST_FILES ? [`and ${unsaved.length - MOST_FILES} more`] : [];
  const files = [...unsaved.slice(0, MOST_FILES), ...more];
  const message = ['--frozen: these files must be created or updated first:', ...files].join('\n  ');
  throw new BootstrapError('refused', message, { hint: 'run `bootstrap render`, and commit cluster.yaml and pki/' });
}

/** The initial etcd members need each other: a single one would wait for the others until the timeout. */
function rejectPartOfFirstBoot({ mode, nodes, expired }: Plan, chosen: ReadonlySet<string>, all: readonly string[]) {
  if (mode === 'rolling' || all.every((node) => chosen.has(node)) || !nodes.some(nodeChanges)) return;
  if (mode === 'renewal') {
    const left = [...expired.keys()].filter((node) => !chosen.has(node));
    if (!left.length) return;
    const message = `certificates have also expired on ${left.join(', ')}: etcd needs all nodes for a quorum`;
    throw new BootstrapError('usage', message, { hint: 'leave --node out: all are renewed together' });
  }
  const message = `no control-plane node of this cluster is running: all ${all.length} must be started together`;
  throw new BootstrapError('usage', message, { hint: 'leave --node out', needsAllNodes: true });
}

/** Records the cluster's generation on the control-plane nodes: afterwards, older copies of the cluster directory are rejected. */
function generation({ connections, rendered, unnoted }: TaskInput): PlannedTask {
  const agents = connections.controlPlane.map(({ agent }) => agent).filter((agent) => unnoted.includes(agent));
  return {
    step: 'recording the generation on the nodes',
    always: true,
    run: () => Promise.all(agents.map((agent) => agent.claim(rendered.trust.generations))),
  };
}

/** Takes an etcd snapshot, if the change could damage the data. */
function snapshot({ controlPlane, space, loaded, rendered, connections, frozen }: TaskInput): PlannedTask | undefined {
  if (!controlPlane?.planned.endangersData) return undefined;
  const folder = join(space.dir, SNAPSHOT_FOLDERS[0]);
  if (frozen && !existsSync(folder)) {
    const how = 'mount a volume there, or run `bootstrap etcd snapshot` before';
    return { warnings: [`no etcd snapshot is taken, because ${space.show(folder)} does not exist: ${how}`] };
  }
  return { run: ({ run }) => takeSnapshot(run, { space, cluster: loaded.cluster, rendered, connections }) };
}

function controlPlaneNodes({ controlPlane }: TaskInput): PlannedTask | undefined {
  if (!controlPlane) return undefined;
  const { request, planned } = controlPlane;
  return { step: 'control-plane nodes', run: ({ context }) => rollOutPlan(context, request, planned) };
}

function workersBeforeObjects(found: TaskInput): PlannedTask | undefined {
  return areWorkersFirst(found.loaded.cluster) ? workers(found) : undefined;
}

function workersAfterObjects(found: TaskInput): PlannedTask | undefined {
  return areWorkersFirst(found.loaded.cluster) ? undefined : workers(found);
}

/** For task lists that change no API objects. */
function workers({ workers: plans, connections, rendered, deliver }: TaskInput): PlannedTask {
  const claimAndStage = async (node: ManagedNode) => {
    await node.agent.claim(rendered.trust.generations);
    return stage(node);
  };
  const lastHeard = (node: string) => leaseRenewal([...connections.nodeClients.values()], node);
  return {
    step: 'workers',
    run: async ({ run: { signal, who }, context: { onEvent }, times }) => {
      const diff = await loadUnifiedDiff();
      const options = {
        onEvent,
        signal,
        who,
        lastHeard,
        watch: connections.observer.watch,
        ...times,
        diff,
        now: Date.now,
      };
      await rollOutWorkers({ ...options, deliver: deliver ?? claimAndStage }, plans);
    },
  };
}

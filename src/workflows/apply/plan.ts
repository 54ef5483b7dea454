import { createHash } from 'node:crypto';
import type { ApiClient } from '../../clients/api-client.ts';
import { servedLeaf } from '../../clients/https-client.ts';
import type { ClusterNode } from '../../config/cluster.ts';
import { type Cluster, hasKubeVip } from '../../config/cluster.ts';
import { loadUnifiedDiff } from '../../config/unified-diff.ts';
import { findRunningApi } from '../../health/find-api.ts';
import {
  findStaleDirectory,
  type GenerationRecord,
  generationsObject,
  isUpToDate,
  readGenerationRecords,
} from '../../health/generations.ts';
import type { ManagedNode } from '../../health/managed-node.ts';
import type { NodeClient } from '../../health/node-client.ts';
import { findingLines, isUnprovisioned, type PreflightFinding } from '../../health/preflight/checks.ts';
import type { NodeAgent } from '../../machines/agent.ts';
import { type NodeFiles, nodeFilesDigest } from '../../node-files/node-files.ts';
import { type RenderedDirectory, renderClusterDirectory } from '../../operation/cluster-directory.ts';
import { rejectUnreachable, withConnections } from '../../operation/connections.ts';
import type { CheckedCluster, Workspace } from '../../operation/load-cluster.ts';
import { machinesFor } from '../../operation/nodes.ts';
import type { RolloutTimes, Run } from '../../operation/run.ts';
import type { Provider } from '../../pki/encryption.ts';
import type { Pki } from '../../pki/pki.ts';
import { addonWarnings } from '../../render/cluster/addons.ts';
import type { ClusterObjects } from '../../render/cluster/object.ts';
import type { ApplyContext } from '../../rollout/control-plane/observer.ts';
import { planAll, type RolloutRequest } from '../../rollout/control-plane/plan.ts';
import { planAddons, rejectBuiltinObjects } from '../../rollout/objects/addons.ts';
import { diffObjects } from '../../rollout/objects/diff-objects.ts';
import { requestName } from '../../rollout/objects/kubelet-requests.ts';
import { nodeChanges, planChanges } from '../../rollout/plan/has-changes.ts';
import { emptyPlan, expiredIn } from '../../rollout/plan/make-plan.ts';
import type { ObjectChange, Plan, PlanPart } from '../../rollout/plan/types.ts';
import type { SurveyedNode } from '../../rollout/survey.ts';
import { planWorkers } from '../../rollout/workers/plan.ts';
import { describeFault } from '../../util/errors.ts';
import { jsonText } from '../../util/json.ts';
import { thisUser } from '../../util/lock.ts';
import { stillStored } from '../encryption-status.ts';
import { runPreflight } from '../preflight.ts';
import { formerRights, objectsOf } from './api-objects.ts';
import type { ApplyClusterRequest } from './apply.ts';
import { type ResolvedEndpoints, resolveFromNodes } from './endpoints.ts';
import type { ChangingNode } from './images.ts';
import {
  awaitedCertificates,
  laterChecks,
  type MissingServingCertificates,
  warnOfUncertified,
  withoutEarlyChecks,
} from './kubelet-certificates.ts';

export interface PlanRequest extends Pick<RolloutRequest, 'createsNewEtcd' | 'keepsEmulation'> {
  readonly space: Workspace;
  readonly loaded: CheckedCluster;
  readonly chosen: ReadonlySet<string>;
  /** Also evicts pods that lose data or have no controller, and adds machines that fail the preflight checks. */
  readonly force?: boolean | undefined;
  /** Nodes that were just removed from the cluster file, with their SSH settings. */
  readonly removed?: readonly ClusterNode[];
  /** Write nothing to the cluster directory. Its subdirectories `serve/` and `snapshots/` are used if they exist. */
  readonly frozen?: boolean | undefined;
  /** With `frozen`: apply a git commit that is older than the last applied one. */
  readonly allowsOlder?: boolean | undefined;
  /** Only files change, on nodes that have a revision: no etcd members join or leave, and no API objects change. */
  readonly onlyFiles?: boolean;
  /** With `onlyFiles`: the API objects that publish the trusted CAs and keys are updated too. */
  readonly publishesTrust?: boolean;
  /** Creates the next revision from something other than the rendered files. @returns its number */
  readonly deliver?: (node: ManagedNode) => Promise<number>;
}

/** A plan, and what carries it out. */
export type RolloutPlan = Awaited<ReturnType<typeof planRollout>>;

export interface PlannedApply extends RolloutPlan, ResolvedEndpoints {
  readonly uncertified: MissingServingCertificates;
}

/** Plans what `apply` would do, without changing anything. @param rendered the result of a dry run */
export function plan(
  run: Run,
  request: PlanRequest & Pick<ApplyClusterRequest, 'needed' | 'dropEndpoint'>,
  rendered: RenderedDirectory,
  tasks: readonly Task[],
): Promise<PlannedApply> {
  const { space, loaded, chosen, needed = chosen, dropEndpoint: drop, frozen } = request;
  const { cluster } = loaded;
  const machines = machinesFor(cluster, chosen);
  return withConnections(run, { space, cluster, rendered, needed, machines }, async (connections) => {
    const input = { space, cluster, connections, rendered, chosen, drop, frozen };
    const resolved = await resolveFromNodes(run, input, (known) =>
      renderClusterDirectory(space, loaded, { dryRun: true, ...known }),
    );
    const found = await planApply(run, request, resolved, tasks);
    for (const [node, error] of connections.unreachable)
      if (!found.unreached.has(node)) run.warn(`${node}: ${error.message}`);
    for (const obstacle of [...found.obstacles, ...found.ahead]) run.warn(obstacle);
    if (!planChanges(found.plan)) warnOfUncertified(run, found.uncertified);
    return found;
  });
}

/** Compares the nodes with the cluster file. */
export async function planApply(
  run: Run,
  request: PlanRequest,
  resolved: ResolvedEndpoints,
  tasks: readonly Task[],
): Promise<PlannedApply> {
  const { uncertified, ...settled } = await withoutEarlyChecks(request.loaded, resolved, run.signal);
  const found = await run.step('comparing the nodes with the cluster file', () =>
    planRollout(run, request, settled, tasks),
  );
  const warnings = [...laterChecks(uncertified), ...found.plan.warnings];
  return { ...settled, ...found, plan: { ...found.plan, warnings }, uncertified };
}

/**
 * Creates every kind of plan.
 * @throws BootstrapError if nodes cannot be read, if all are unreachable, or `refused` in a state that no command can repair
 */
export async function planRollout(
  { signal, warn }: Pick<Run, 'signal' | 'warn'>,
  request: PlanRequest,
  resolved: ResolvedEndpoints,
  tasks: readonly Task[],
) {
  const { loaded, chosen, onlyFiles = false, createsNewEtcd = false, force = false } = request;
  const { rendered, connections, endpoints } = resolved;
  const { cluster } = loaded;
  const { trust } = rendered;
  const hosts = connections.workers.filter(({ name }) => chosen.has(name));
  const known = resolved.records ?? new Map<NodeAgent, GenerationRecord>();
  const { records: read, unreachable } = await readGenerationRecords(
    [...connections.controlPlane, ...hosts].filter(({ agent }) => !known.has(agent)),
  );
  const records = new Map([...known, ...read]);
  const outdated = findStaleDirectory(trust, [...records.values()]);
  const isStale = outdated !== undefined;
  const rollout = cluster.controlPlaneNodes.some(({ name }) => chosen.has(name))
    ? { ...(await rolloutRequestOf(request, resolved, warn)), isOutdated: isStale }
    : undefined;
  const planned = rollout && (await planAll(rollout, connections.observer));
  const { plans: workers, ...plannedWorkers } = await planWorkers(
    hosts.filter(({ name }) => !unreachable.has(name)),
    { diff: await loadUnifiedDiff(), now: Date.now, alone: rollout === undefined },
  );
  const isControlPlaneNode = (name: string) => cluster.controlPlaneNodes.some((node) => node.name === name);
  const away = [...connections.unreachable].filter(([name]) => chosen.has(name) && !isControlPlaneNode(name));
  const unreached = new Map([...away, ...unreachable, ...plannedWorkers.unreachable]);
  if (!planned && !workers.length) rejectUnreachable([...unreached.values()]);
  const controlPlane = rollout && planned && { request: { ...rollout, controlPlane: planned.controlPlane }, planned };
  const surveyed = new Map([
    ...(planned?.survey.nodes ?? []),
    ...workers.map((each) => [each.node.name, each] as const),
  ]);
  const machines = [...connections.controlPlane, ...hosts].filter(
    ({ name }) => chosen.has(name) && !unreached.has(name),
  );
  const fresh = machines.filter(({ name }) => {
    const facts = surveyed.get(name)?.facts;
    return !isStale && !onlyFiles && facts !== undefined && isUnprovisioned(facts);
  });
  // a machine that is unreachable from here does not prevent others from joining
  const reachable = [...connections.controlPlane, ...connections.workers].map(({ node }) => node);
  const problems = await runPreflight(cluster, fresh, signal, reachable);
  // a recovery continues despite failed checks
  const isInTheWay = ({ severity }: PreflightFinding) => severity === 'error' && !force && !createsNewEtcd;
  const own = (planned?.plan.nodes ?? []).flatMap((nodePlan): readonly ChangingNode[] => {
    const node = planned?.controlPlane.find(({ name }) => name === nodePlan.node);
    return node ? [{ node, plan: nodePlan }] : [];
  });
  const findings: TaskInput = {
    ...request,
    ...resolved,
    controlPlane,
    workers,
    signal,
    isStale,
    machines,
    surveyed,
    unprovisioned: new Set(fresh.map(({ name }) => name)),
    changing: [...own, ...workers].filter((each) => nodeChanges(each.plan)),
    unnoted: [...records].flatMap(([agent, record]) => (isUpToDate(trust, record) ? [] : [agent])),
  };
  const due: PlannedTask[] = [];
  for (const task of tasks) {
    const part = await task(findings, due);
    if (part) due.push(part);
  }
  const plan: Plan = {
    ...(planned?.plan ?? emptyPlan(cluster.name)),
    workers: workers.map((each) => each.plan),
    outdated,
    parts: due.flatMap(({ part }) => part ?? []),
    warnings: [
      ...(planned?.plan.warnings ?? []),
      ...due.flatMap(({ warnings = [] }) => warnings),
      ...findingLines(problems.filter((each) => !isInTheWay(each))),
    ],
    endpoints,
    expired: new Map([
      ...(planned?.plan.expired ?? []),
      ...expiredIn(workers.map(({ node, expired }) => ({ node: node.name, expired }))),
    ]),
  };
  return {
    plan,
    /** Undefined if no control-plane node was chosen or exists: then no API objects change either. */
    controlPlane,
    workers,
    surveyed,
    tasks: due,
    /** What prevents changes of nodes; each begins with the node's name. */
    obstacles: [
      ...(planned?.obstacles ?? []),
      ...plannedWorkers.obstacles,
      ...due.flatMap(({ obstacles = [] }) => obstacles),
    ],
    /** Like `obstacles`, for machines that are not nodes yet. `force` ignores these. */
    ahead: findingLines(problems.filter(isInTheWay)),
    /** Chosen workers that are unreachable, with the reason. They are not in the plan. */
    unreached,
  };
}

/** Copies the rendered files to the node as its next revision. */
export const stage = ({ agent, bundle, digest }: ManagedNode): Promise<number> =>
  agent.stage(bundle, digest, thisUser());

type ClusterRolloutRequest = RolloutRequest & { readonly objects: ClusterObjects };

async function rolloutRequestOf(
  { loaded, chosen, onlyFiles, publishesTrust, deliver = stage, createsNewEtcd, keepsEmulation }: PlanRequest,
  { rendered, connections: { controlPlane, workers, nodeClients } }: ResolvedEndpoints,
  warn: Run['warn'],
): Promise<ClusterRolloutRequest> {
  const { cluster } = loaded;
  const objects = onlyFiles
    ? { objects: publishesTrust ? trustObjects(loaded, rendered) : [], nodes: [] }
    : objectsOf(loaded, rendered);
  const addons = onlyFiles ? undefined : loaded.addons();
  rejectBuiltinObjects(addons, objects.objects);
  for (const fault of addonWarnings(addons)) warn(describeFault(fault));
  const api: RolloutRequest['api'] = async ({ readyApis }) => {
    const [node] = readyApis;
    return node === undefined ? undefined : nodeClients.get(node)?.api();
  };
  const { retired = new Set<Provider>() } = rendered.identities.encryption ?? {};
  const objectChanges: RolloutRequest['objectChanges'] = async (view) => {
    if (onlyFiles && !publishesTrust) return [];
    const client = await api(view);
    if (onlyFiles) return client && (await diffObjects(client, objects)).changes;
    return (
      client && [
        ...(await diffObjects(client, objects)).changes,
        ...(await planAddons(client, loaded, objects.objects, { warn })),
        ...(await approvals(client, cluster, rendered.identities)),
        // nodes that are not updated may still need it
        ...(!hasKubeVip(cluster) && cluster.controlPlaneNodes.every(({ name }) => chosen.has(name))
          ? await formerRights(client)
          : []),
      ]
    );
  };
  return {
    objects,
    cluster: cluster.name,
    controlPlane,
    nodes: cluster.controlPlaneNodes.map(({ name }) => name),
    hasOwnEtcd: cluster.etcd.kind === 'local',
    chosen,
    diff: await loadUnifiedDiff(),
    now: Date.now,
    deliver,
    livingApi: () => findRunningApi(cluster, rendered.identities),
    workers: cluster.workers.map(({ name }) => name),
    served: [...controlPlane, ...workers].map(({ name }) => name).filter((name) => chosen.has(name)),
    retired,
    isStored: stillStored({ nodeClients }, cluster, retired),
    endpointAnswers: () => answers([...nodeClients.values()], cluster.endpoint),
    api,
    createsNewEtcd,
    keepsEmulation,
    objectChanges,
    ...(onlyFiles ? { networking: undefined, keepsMembers: true } : { networking: cluster.networking }),
  };
}

/** The API objects that change with the phases of a rotation. */
function trustObjects(loaded: CheckedCluster, rendered: RenderedDirectory): ClusterObjects['objects'] {
  const { objects } = objectsOf(loaded, rendered);
  const clusterInfo = objects.filter(({ kind, name }) => kind === 'ConfigMap' && name === 'cluster-info');
  return [...clusterInfo, generationsObject(rendered.trust)];
}

/** Certificate requests of kubelets that will be approved. */
async function approvals(api: ApiClient, cluster: Cluster, pki: Pki): Promise<readonly ObjectChange[]> {
  const requests = await awaitedCertificates(api, cluster, pki);
  return requests.flatMap((request) =>
    request.problem === undefined
      ? [{ kind: 'change', object: requestName(request), fields: ['status.conditions'], isApproval: true }]
      : [],
  );
}

/** Whether a control-plane node can connect to the endpoint with TLS. */
async function answers(nodeClients: readonly NodeClient[], endpoint: Cluster['endpoint']): Promise<boolean> {
  if (!endpoint) return false;
  const { host, port } = endpoint;
  for (const nodeClient of nodeClients) {
    try {
      await servedLeaf(`the API at ${host}`, { reach: await nodeClient.reach({ address: host, port }), name: host });
      return true;
    } catch {
      // another control-plane node may be able to connect
    }
  }
  return false;
}

/** SHA-256 (hex) of all desired files and of the cluster settings after profiles and options. */
export function planDigest(
  { cluster, addons }: Pick<CheckedCluster, 'cluster' | 'addons'>,
  bundles: readonly NodeFiles[],
): string {
  const hash = createHash('sha256').update(`${cluster.name}\0${cluster.version.text}\0`);
  for (const bundle of bundles) hash.update(`${bundle.node}\0${nodeFilesDigest(bundle)}\0`);
  for (const { name, objects } of addons() ?? []) hash.update(`${name}\0${jsonText(objects)}\0`);
  return hash.digest('hex');
}

/**
 * One part of `apply`: finds out what has to be done, describes it in the plan, and does it.
 * @param earlier the planned tasks that come before it in the list
 * @returns undefined if there is nothing to do
 */
export type Task = (
  found: TaskInput,
  earlier: readonly PlannedTask[],
) => PlannedTask | undefined | Promise<PlannedTask | undefined>;

export interface PlannedTask {
  /** Shown while it runs. Undefined if it takes no time, or shows its own progress. */
  readonly step?: string;
  readonly part?: PlanPart;
  /** What prevents the rollout; each begins with the node's name. */
  readonly obstacles?: readonly string[];
  readonly warnings?: readonly string[];
  /** Machines on which this task installs the container runtime or kubelet. */
  readonly newMachines?: readonly string[];
  /** Run it even if the plan changes nothing. */
  readonly always?: boolean;
  /** Runs once the user has confirmed the plan, while the cluster is still unchanged. */
  readonly prepare?: (site: TaskContext) => Promise<unknown>;
  readonly run?: (site: TaskContext) => Promise<unknown>;
  /** Runs if this task or another one fails. */
  readonly afterFailure?: (site: TaskContext) => Promise<unknown>;
}

/** The input for planning a task. */
export interface TaskInput extends PlanRequest, ResolvedEndpoints, Pick<RolloutPlan, 'controlPlane' | 'workers'> {
  readonly signal: AbortSignal;
  /** The cluster directory is stale, so nothing may be changed. */
  readonly isStale: boolean;
  /** Chosen machines that are connected. */
  readonly machines: readonly ManagedNode[];
  /** Machines that were never set up as nodes. */
  readonly unprovisioned: ReadonlySet<string>;
  readonly changing: readonly ChangingNode[];
  readonly surveyed: ReadonlyMap<string, Pick<SurveyedNode, 'facts' | 'contents'>>;
  /** Machines that have not recorded the current generation of the cluster. */
  readonly unnoted: readonly NodeAgent[];
}

/** The context for running a task. */
export interface TaskContext {
  readonly run: Run;
  readonly context: ApplyContext;
  readonly times: RolloutTimes;
  /** Revisions that have become current so far. */
  readonly revisions: ReadonlyMap<string, number>;
  /** API objects that were created or changed so far. */
  readonly objects: string[];
}

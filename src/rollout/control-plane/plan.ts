import type { ManagedNode } from '../../health/connect/managed-node.ts';
import type { ClusterState } from '../../health/state/cluster-state.ts';
import { rewritesData } from '../../rules/etcd.ts';
import { rejectAll } from '../../rules/reject-changes.ts';
import { type EmulationEnd, findEmulationEnd, targetMinor, unknownVersions } from '../../rules/versions.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { rejectMovedCluster } from '../evidence/addresses.ts';
import { type ClusterChange, clusterChange } from '../evidence/cluster-change.ts';
import { rejectionsOf } from '../evidence/evidence.ts';
import { upgradeFindings } from '../evidence/upgrade.ts';
import { nodeChanges } from '../plan/has-changes.ts';
import { withDrainsForMovedPods } from '../plan/kubelet-state.ts';
import { makePlan } from '../plan/make-plan.ts';
import { isFirstBootInProgress, type Situation } from '../plan/order.ts';
import type { Plan } from '../plan/types.ts';
import { findBlockers, type PlannedNode, planNodeChanges, type Survey, type Surveyed, survey } from '../survey.ts';
import {
  type MemberChanges,
  memberChanges,
  memberSteps,
  NO_MEMBER_CHANGES,
  withInitialClusterFlags,
} from './members.ts';
import type { Observer } from './observer.ts';
import { lacksDataForQuorum } from './quorum-data.ts';

/**
 * Plans the update of the control-plane nodes: reads them, rejects harmful changes, and compares their files and etcd
 * members with the desired ones. `roll-out.ts` carries out the result.
 */

/** The input of a plan, except for what is read from the nodes. */
export interface RolloutRequest
  extends Surveyed,
    Pick<ClusterChange, 'endpointHost' | 'acceptsNewTokens'>,
    Pick<ClusterChange, 'workers' | 'served' | 'networking' | 'retired' | 'isStored' | 'endpointAnswers' | 'rollback'> {
  readonly cluster: string;
  /** Nodes that are updated. */
  readonly chosen: ReadonlySet<string>;
  /** The node of an unfinished `nodes replace --user-data`. */
  readonly replaced?: string | undefined;
  /** The API, through one of the control-plane nodes; undefined if no kube-apiserver is ready. */
  readonly api: (view: Survey['view']) => ReturnType<ClusterChange['api']>;
  readonly now: () => number;
  /**
   * Ensures that the node has the desired files as a revision.
   * @returns its number
   */
  readonly deliver: (node: ManagedNode) => Promise<number>;
  /** The address of a running kube-apiserver of this cluster, possibly on other machines; undefined if none responds. */
  readonly findRunningApi: () => Promise<string | undefined>;
  /** The cluster directory is stale: the differences are shown, but nothing may be changed, so nothing is rejected. */
  readonly isOutdated?: boolean;
  /** Only files change: no etcd member joins or leaves, and each keeps the flags that it was first started with. */
  readonly keepsMembers?: boolean;
  /** If etcd has lost its data on all nodes, a new etcd cluster is created. */
  readonly createsNewEtcd?: boolean | undefined;
  /**
   * Called if the plan ends the emulation of the previous minor version, before the rules can reject the change.
   * @throws to prevent that
   */
  readonly onEmulationEnd?: (end: EmulationEnd) => void;
}

/** The plan of the control-plane nodes, and what its rollout needs. */
export interface Planned {
  readonly plan: Plan;
  readonly survey: Survey;
  /** The change as it was passed to the rules that can reject it. */
  readonly change: ClusterChange;
  /** The request's control-plane nodes, with the startup flags of their etcd members. */
  readonly controlPlane: readonly ManagedNode[];
  /** The chosen nodes, in the order of the plan. */
  readonly nodes: readonly PlannedNode[];
  readonly members: MemberChanges;
  /** The change may damage the etcd data: a snapshot must be taken first. */
  readonly endangersData: boolean;
  /** It upgrades to a new minor version, or finishes such an upgrade. */
  readonly isMinorUpgrade: boolean;
  /** Problems that prevent changes on a machine. Each starts with the node's name. */
  readonly blockers: readonly string[];
}

/**
 * Plans what `apply` would do now.
 * @throws BootstrapError if nodes cannot be read, or `refused` in a state that `apply` cannot fix
 */
export async function planAll(request: RolloutRequest, observer: Observer, state?: ClusterState): Promise<Planned> {
  const planned = await planFromNodes(request, observer, state);
  await rejectSecondCluster(request, planned);
  return planned;
}

/** Like `planAll`, for a caller that runs `rejectSecondCluster` in parallel with its other checks. */
export async function planFromNodes(
  request: RolloutRequest,
  observer: Observer,
  state?: ClusterState,
): Promise<Planned> {
  const { chosen, cluster, now, isOutdated = false, keepsMembers = false } = request;
  const surveyResult = await survey(request, observer, state);
  if (!isOutdated) await rejectMovedCluster(request, surveyResult);

  const situation = { ...surveyResult.situation, needsRecovery: await lacksDataForQuorum(request, surveyResult) };
  // No member joins or leaves if nothing may be changed, if the caller only changes files, if etcd is external, or while the
  // initial members of a new cluster are still starting.
  const isMembershipFixed = isOutdated || keepsMembers || !request.hasOwnEtcd || isFirstBootInProgress(situation.nodes);
  const members = isMembershipFixed ? NO_MEMBER_CHANGES : memberChanges(request, surveyResult);
  const controlPlane = keepsMembers
    ? request.controlPlane
    : withInitialClusterFlags(request.controlPlane, members, surveyResult);

  const change = await clusterChange({ ...request, controlPlane }, surveyResult, observer);
  const emulationEnd = findEmulationEnd(change);
  if (emulationEnd) request.onEmulationEnd?.(emulationEnd);
  if (!isOutdated) rejectAll(await rejectionsOf(change));

  const plannedSeparately = controlPlane
    .filter(({ name }) => chosen.has(name))
    .map((node): PlannedNode => {
      const surveyed = surveyResult.nodes.get(node.name);
      if (!surveyed) throw new Error(`${node.name} was not read`);
      return { ...surveyed, node, plan: planNodeChanges(node, surveyed, now()) };
    });
  const chosenNodes = withDrainsForMovedPods(plannedSeparately);

  // a client for each ready API server: a view with only one ready node makes `request.api` choose that node
  const apis = [...surveyResult.view.readyApis].map((node) =>
    request.api({ ...surveyResult.view, readyApis: new Set([node]) }),
  );
  const { warnings, unknown: unchecked } = await upgradeFindings(change, await Promise.all(apis));
  const unknown = [...unknownVersions(change), ...unchecked];

  const basePlan = makePlan({
    cluster,
    situation,
    nodes: chosenNodes.map(({ plan }) => plan),
    objects: [],
    unknown,
    warnings: [...warnings, ...warnOfOldMembers(situation)],
    isOutdated,
    order: request.rollback?.order,
    createsNewEtcd: request.createsNewEtcd === true,
    joining: new Set(members.joining.map(({ node }) => node)),
    members: memberSteps(members, surveyResult.view.etcd.members),
  });
  const plan: Plan = emulationEnd ? { ...basePlan, emulationEnd } : basePlan;

  const nodes = plan.nodes.flatMap((nodePlan) => chosenNodes.filter((each) => each.plan === nodePlan));
  return {
    plan,
    survey: surveyResult,
    change,
    controlPlane,
    nodes,
    members,
    endangersData: plan.mode === 'rolling' && (plan.members.length > 0 || rewritesData(change, plan.nodes)),
    isMinorUpgrade: targetMinor(change) !== undefined,
    blockers: nodes
      .filter((each) => nodeChanges(each.plan))
      .flatMap(({ node, facts }) => findBlockers(facts, node, now()).map((what) => `${node.name}: ${what}`)),
  };
}

/**
 * Warns about "old" members: those with certificates from before a rotation of the etcd CA. This program cannot connect to them,
 * but if they have a quorum, they may still be serving clients.
 */
function warnOfOldMembers({ etcd }: Situation): readonly string[] {
  if (!etcd?.old?.size) return [];
  const cause = `etcd on ${[...etcd.old].join(', ')} has certificates from before a rotation of its CA`;
  if (etcd.healthy.size)
    return [`${cause}. If its data is as old, it may not start: ${suggest('bootstrap nodes replace')} rebuilds it`];
  return [
    `${cause}. The whole control plane restarts with the data that it has. To get later writes back, restore a snapshot afterwards`,
  ];
}

/**
 * Before a first boot, checks that no API server of this cluster runs already. That takes three seconds or more if no machine has
 * the address of the endpoint yet.
 * @throws BootstrapError `refused` if the plan creates a cluster that already runs on other machines
 */
export async function rejectSecondCluster(request: RolloutRequest, planned: Planned): Promise<void> {
  // an open transaction means that an earlier run has begun this first boot, so the API server that responds can be its own
  const hasBegun = planned.survey.situation.nodes.some(({ facts }) => facts.transaction);
  if (planned.plan.mode !== 'first-boot' || hasBegun) return;

  const at = await request.findRunningApi();
  if (at === undefined) return;

  const message = `an apiserver of this cluster responds at ${at}, but etcd has never run on ${request.nodes.join(', ')}: a first boot would create a second, empty cluster`;
  const hint = `check the addresses of the machines (nodes[].addresses, ssh). To replace all machines, keep one that runs in the cluster file until the new ones have joined. For a new cluster, create another directory with ${suggest('bootstrap init')}`;
  throw new BootstrapError('refused', message, { hint });
}

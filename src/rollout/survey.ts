import { posix } from 'node:path';
import { findUntrustedOnNode, hasOldMember } from '../health/certificates/held.ts';
import { ETCD_MANIFEST, type ManagedNode } from '../health/connect/managed-node.ts';
import { isEtcdStuck, readContainers } from '../health/pods/containers.ts';
import { manifestsOf } from '../health/pods/desired.ts';
import { isUnprovisioned } from '../health/preflight/checks.ts';
import { CLOCK_LIMIT_MS, MIN_FREE_BYTES } from '../health/preflight/hardware.ts';
import type { ClusterState } from '../health/state/cluster-state.ts';
import { revisionTrustPaths } from '../health/state/generations.ts';
import { readNodeState } from '../health/state/node-state.ts';
import type { NodeFacts } from '../machines/node-facts.ts';
import { revisionFiles } from '../machines/revisions.ts';
import type { ClusterTrust } from '../pki/trust/retired.ts';
import { COMPONENT_MANIFESTS, KUBELET_UNIT } from '../render/layout.ts';
import { fileTexts } from '../render/manifests/process.ts';
import { RUNNING_PATHS, type Running, runningBy } from '../rules/running.ts';
import type { ClusterView, Observer } from './control-plane/observer.ts';
import { loadOwnKeys } from './evidence/cluster-change.ts';
import { type Expired, expiredOn, NONE_EXPIRED } from './plan/expired.ts';
import { stateFilesOf, withStaleState } from './plan/kubelet-state.ts';
import type { NodeSituation, Situation } from './plan/order.ts';
import { pathsToRead, planNode } from './plan/plan-node.ts';
import type { NodePlan } from './plan/types.ts';

/** Reads the current state of the nodes and of etcd. This "survey" is the input from which a rollout is planned. */

/** The observed state of the reachable control-plane nodes and of the cluster. */
export interface Survey {
  readonly nodes: ReadonlyMap<string, SurveyedNode>;
  /** What each node runs according to its files, whichever tool has installed them. */
  readonly running: ReadonlyMap<string, Running>;
  readonly view: ClusterView;
  readonly situation: Situation;
  /** Nodes whose etcd member does not respond, and never will without a restart. */
  readonly stuck: ReadonlySet<string>;
}

/** The cluster to survey. */
export interface Surveyed {
  /** The reachable nodes. */
  readonly controlPlane: readonly ManagedNode[];
  /** All control-plane nodes in the order of the cluster file. */
  readonly nodes: readonly string[];
  readonly hasOwnEtcd: boolean;
  /** The CAs that the cluster trusts or has removed. Without this, a member with a removed CA only seems not to respond. */
  readonly trust?: ClusterTrust;
}

/**
 * Reads the state of every control-plane node and of the cluster without changing anything.
 * @throws BootstrapError if a node cannot be read
 */
export async function survey(
  { controlPlane, nodes: allNames, hasOwnEtcd, trust = new Map() }: Surveyed,
  observer: Pick<Observer, 'learn' | 'cluster'>,
  state?: ClusterState,
): Promise<Survey> {
  const surveys = controlPlane.map(async (node) => {
    const surveyed = await surveyNode(node, state);
    observer.learn(node, manifestsToObserve(node, surveyed));
    return [node.name, surveyed] as const;
  });
  const surveyedByName = new Map(await Promise.all(surveys));

  const view = await observer.cluster(state);
  const { readyApis, etcd } = view;
  const isEtcdSilent = ({ name }: ManagedNode) => !etcd.answering.has(name) && !etcd.dead.has(name);
  const installed = controlPlane.filter(({ name }) => surveyedByName.get(name)?.facts.current);
  const stuck = await findStuckMembers(hasOwnEtcd ? installed.filter(isEtcdSilent) : []);

  const situations = allNames.map((node): NodeSituation => {
    const surveyed = surveyedByName.get(node);
    return { node, facts: surveyed?.facts ?? FACTS_OF_UNREACHABLE_NODE, expired: surveyed?.expired ?? NONE_EXPIRED };
  });
  const isOld = ([, { contents }]: readonly [string, SurveyedNode]) =>
    hasOldMember(findUntrustedOnNode({ contents, kubeletIdentity: '' }, trust));
  const old = new Set([...surveyedByName].filter(isOld).map(([name]) => name));
  const situation: Situation = { nodes: situations, etcd: hasOwnEtcd ? { ...etcd, stuck, old } : undefined, readyApis };
  return {
    nodes: surveyedByName,
    running: new Map([...surveyedByName].map(([name, { running }]) => [name, running])),
    view,
    situation,
    stuck,
  };
}

/** The desired etcd manifest stands in for a missing one: without its address, a member cannot be recognized as dead. */
function manifestsToObserve({ fileSet }: ManagedNode, { facts, contents }: SurveyedNode) {
  const installed = fileTexts(COMPONENT_MANIFESTS, contents);
  const lacksEtcdManifest = facts.etcdData.length > 0 && !facts.manifests.includes(posix.basename(ETCD_MANIFEST));
  if (!lacksEtcdManifest) return installed;
  return [...installed, ...manifestsOf(fileSet).filter(({ path }) => path === ETCD_MANIFEST)];
}

async function findStuckMembers(nodes: readonly ManagedNode[]): Promise<ReadonlySet<string>> {
  const areStuck = await Promise.all(nodes.map(async (node) => isEtcdStuck(await readContainers(node))));
  return new Set(nodes.filter((_, i) => areStuck[i]).map(({ name }) => name));
}

/** The observed state of a control-plane node or worker. */
export interface SurveyedNode {
  readonly facts: NodeFacts;
  readonly expired: Expired;
  readonly running: Running;
  /** Files that are needed for the diffs, and the CAs and keys that the stored revisions trust. */
  readonly contents: ReadonlyMap<string, Buffer>;
}

/**
 * Reads everything that the plan of a node needs.
 * @throws BootstrapError if it cannot be read
 */
export async function surveyNode(node: ManagedNode, state?: ClusterState): Promise<SurveyedNode> {
  const { fileSet } = node;
  const { contact, contents, kubeletIdentity } = await readNodeState(node, {
    contents: (facts) => [
      ...RUNNING_PATHS,
      ...stateFilesOf(fileSet),
      ...pathsToRead(fileSet, facts),
      ...revisionTrustPaths(facts.revisions.map(({ number }) => number)),
    ],
    identity: true,
    state,
  });

  const { facts } = contact;
  const expired = expiredOn({ fileSet, facts, contents, kubeletIdentity });
  return { facts, expired, running: await loadOwnKeys(runningBy(contents), { agent: node.agent }), contents };
}

/** Assumptions about an unreachable node: it may have etcd data. */
const FACTS_OF_UNREACHABLE_NODE: NodeSituation['facts'] = {
  kubelet: { active: 'unknown', enabled: 'unknown' },
  etcdData: ['/var/lib/etcd'],
  revisions: [],
  current: undefined,
  transaction: undefined,
  restore: undefined,
};

/** A control-plane node or worker with its observed state, and what `apply` would do on it. */
export interface PlannedNode<N extends ManagedNode = ManagedNode> extends SurveyedNode {
  readonly node: N;
  readonly plan: NodePlan;
}

/** Compares the current state of a node with the desired one, with the contents for the diffs. */
export function planNodeChanges(
  { fileSet, mayHaveUnreadFiles }: ManagedNode,
  surveyed: SurveyedNode,
  now: number,
): NodePlan {
  const pathsToDiff = new Set(pathsToRead(fileSet, surveyed.facts));
  const contents = new Map([...surveyed.contents].filter(([path]) => pathsToDiff.has(path)));
  const plan = planNode({ ...surveyed, fileSet, contents, now });

  if (mayHaveUnreadFiles && !plan.recorded && plan.kubelet === 'none')
    return { ...plan, kubelet: 'restart', kubeletWhy: ['it may not have read the files that you copied'] };
  return withStaleState(plan, fileSet, {
    ...surveyed,
    config: surveyed.running.kubelet,
    flags: surveyed.running.kubeletFlags,
  });
}

/**
 * Problems that prevent any change on a node. Empty for new machines, which `preflight` checks in more detail.
 * @param now the local clock when the facts were read, milliseconds since the epoch
 */
export function findBlockers(
  facts: NodeFacts,
  { fileSet, packages }: Pick<ManagedNode, 'fileSet' | 'packages'>,
  now: number,
): readonly string[] {
  if (isUnprovisioned(facts)) return [];

  const { kubelet, disk, clock } = facts;
  const blockers: string[] = [];

  const installsUnit = fileSet.files.some(({ path }) => path === KUBELET_UNIT);
  if (kubelet.active === 'absent' && !installsUnit && !packages)
    blockers.push(
      'kubelet.service does not exist: install the kubelet there, or set spec.packages, or spec.kubelet.installUnit',
    );

  if (!disk.writable) {
    blockers.push('/var/lib/bootstrap cannot be written: is its file system read-only?');
  } else if (disk.freeBytes < MIN_FREE_BYTES) {
    blockers.push(
      `only ${disk.freeBytes >> 20} MiB are free for /var/lib/bootstrap; ${MIN_FREE_BYTES >> 20} MiB are needed`,
    );
  }

  const skewSeconds = Math.round((clock - now) / 1000);
  if (Math.abs(skewSeconds) > CLOCK_LIMIT_MS / 1000) {
    const direction = skewSeconds < 0 ? 'behind' : 'ahead of';
    blockers.push(`its clock is ${Math.abs(skewSeconds)} s ${direction} this machine's, and must be synchronized`);
  }

  return blockers;
}

/** The files of the node's last confirmed revision; undefined if it has none. */
export const currentRevisionFiles = async ({ node, plan: { currentRevision } }: PlannedNode) =>
  currentRevision === undefined ? undefined : revisionFiles(node.agent, currentRevision);

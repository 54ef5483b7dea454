/**
 * Defines `ClusterObservation`, and reads its parts about nodes and etcd. `workflows/status` assembles the observation, and
 * `status-of.ts` judges it.
 */

import type { Cluster } from '../../../config/cluster.ts';
import { formerRevisions } from '../../../machines/node-facts.ts';
import { externalEtcdPaths } from '../../../render/credentials/external-etcd.ts';
import { MANIFESTS, POD_COMPONENTS } from '../../../render/layout.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { factsRequest, type ManagedNode } from '../../connect/managed-node.ts';
import type { NodeClient } from '../../connect/node-client.ts';
import type { EndpointProbe } from '../../endpoints/reach.ts';
import type { EndpointReport } from '../../endpoints/report.ts';
import { type Move, needsRestore, observeMove } from '../../etcd/data/addresses.ts';
import { findDamage, type MemberAccess, reportOf } from '../../etcd/data/members.ts';
import { type DataVerdict, NO_DAMAGE } from '../../etcd/data/verdict.ts';
import { dataForQuorum, readMembership } from '../../etcd/data/voters.ts';
import { etcdReports } from '../../etcd/etcd-report.ts';
import { type ExternalEtcd, observeExternalEtcd } from '../../etcd/external.ts';
import { type EtcdView, etcdView } from '../../etcd/quorum.ts';
import { BALANCER_PODS } from '../../pods/containers.ts';
import { type OutdatedDirectory, revisionTrustPaths } from '../../state/generations.ts';
import { isReached, type NodeParts, type NodeState, readNodeState } from '../../state/node-state.ts';
import type { PodNetwork } from '../network/findings.ts';
import type { UnlistedNodes } from './pools.ts';
import type { ClusterSummary, Note } from './status.ts';

/** Everything that `status` has observed. Errors are part of the data, not exceptions. */
export interface ClusterObservation extends ClusterSummary {
  /** Validity of new certificates in milliseconds; undefined if unknown. */
  readonly certValidity?: number;
  /** The selected nodes, in the order of the cluster file. */
  readonly nodes: readonly NodeState[];
  /** Names of all control-plane nodes in the cluster file, even if not selected. */
  readonly members: readonly string[];
  readonly etcd: EtcdObservation;
  /** Which etcd members have damaged data. */
  readonly data?: DataVerdict;
  /** Too few voting members have their data to form a quorum. */
  readonly needsRecovery?: boolean;
  /** The ID of the last generation of the cluster directory; only if the cluster has a bucket. */
  readonly generationForBucket?: string | undefined;
  /** The cluster directory belongs to a different cluster, or is out of date. */
  readonly outdated?: OutdatedDirectory | undefined;
  /** Nodes with stored revisions that contain a removed CA or key. */
  readonly removedTrust?: ReadonlyMap<string, readonly number[]>;
  /** The API endpoints that clients use; undefined if no API server responds. */
  readonly endpoints?: EndpointReport | undefined;
  /** The results of connecting to the API endpoint like clients. */
  readonly endpointProbes?: readonly EndpointProbe[];
  /** Whether pods can use the cluster; undefined if no API server responds. */
  readonly podNetwork?: PodNetwork | undefined;
  /** The results of checks in the API. */
  readonly findings?: readonly Finding[];
  readonly notes?: readonly Note[];
  /** Only `status` sets it, so that these Nodes have no effect on a change. */
  readonly unlisted?: UnlistedNodes | undefined;
  /** For checks of the machines; left out if only the API was used. */
  readonly cluster?: Cluster;
  /** The kubeconfig for suggested commands. */
  readonly kubeconfig?: string;
  /** The commands that check the cluster without SSH; undefined if it has no API, or a machine is connected. */
  readonly commandsWithoutSsh?: readonly string[] | undefined;
  /** When the pods of flannel that are ready became so, in milliseconds since the epoch; by the name of their Node. */
  readonly flannel?: ReadonlyMap<string, number> | undefined;
  /** The last error of the pod that should hold the virtual IP; only read if the endpoint does not work. */
  readonly balancerError?: string | undefined;
  /** What could not be checked through the API, as text. */
  readonly unchecked?: readonly string[];
}

export type EtcdObservation =
  | ({ readonly kind: 'external' } & ExternalEtcd)
  /** No control-plane node was checked, or none exists. */
  | { readonly kind: 'none' }
  /** The members could not be queried through the API. `ready` has the names of the control-plane nodes whose etcd pod is ready. */
  | { readonly kind: 'pods'; readonly ready: readonly string[]; readonly why: string }
  /** No member has responded. `slow` has the errors of those that have timed out, by node. */
  | { readonly kind: 'silent'; readonly why: string; readonly slow?: ReadonlyMap<string, string> }
  /** Through the API, a member that does not respond may be healthy: the port-forward also needs its kubelet. */
  | { readonly kind: 'seen'; readonly view: EtcdView; readonly isThroughApi?: true };

/** Reads the state of a node: its machine, manifests, certificates and processes. */
export function observeNode(
  node: ManagedNode,
  cluster: Cluster,
  parts: Pick<NodeParts, 'state' | 'processes'>,
): Promise<NodeState> {
  const manifests = [...POD_COMPONENTS, ...BALANCER_PODS].map((pod) => `${pod}.yaml`);
  return readNodeState(node, {
    // The contents of these files are transferred, so none of them may contain a secret.
    contents: (facts) => [
      ...manifests.filter((name) => facts.manifests.includes(name)).map((name) => `${MANIFESTS}/${name}`),
      ...facts.index.map(({ path }) => path).filter((path) => path.endsWith('.crt')),
      ...externalEtcdPaths(cluster),
      ...revisionTrustPaths(formerRevisions(facts)),
    ],
    identity: true,
    runtime: true,
    ...parts,
  });
}

/** @param machines the nodes that are checked */
export async function observeEtcd(
  cluster: Cluster,
  machines: ReadonlySet<string>,
  nodeClients: ReadonlyMap<string, NodeClient>,
): Promise<EtcdObservation> {
  const nodes = cluster.controlPlaneNodes.map(({ name }) => name);
  if (!nodes.some((name) => machines.has(name))) return { kind: 'none' };
  if (cluster.etcd.kind === 'external')
    return { kind: 'external', ...(await observeExternalEtcd(cluster, [...nodeClients.values()])) };

  const reports = await etcdReports(nodes, nodeClients, 'certain');
  const view = etcdView(reports);
  if (view.members.length) return { kind: 'seen', view };

  const slow = new Map(reports.filter(({ timedOut }) => timedOut).map(({ node, problem = '' }) => [node, problem]));
  return {
    kind: 'silent',
    slow,
    why: reports.map(({ node, problem }) => `${node}: ${problem ?? 'no response'}`).join('; '),
  };
}

/**
 * Finds the etcd members whose data is damaged. Nodes that cannot be read are reported separately.
 * @param controlPlaneNames the names of all control-plane nodes
 */
export async function observeDamage(
  access: MemberAccess,
  controlPlaneNames: readonly string[],
  etcd: EtcdObservation,
  nodeStates: readonly NodeState[],
): Promise<DataVerdict> {
  if (etcd.kind !== 'seen' && etcd.kind !== 'silent') return NO_DAMAGE;

  const etcdMembers = etcd.kind === 'seen' ? etcd.view.members : [];
  const reports = await Promise.all(access.controlPlane.map((node) => reportOf(node, etcdMembers).catch(() => [])));
  const withoutData = nodeStates
    .filter((each) => isReached(each) && !each.contact.facts.etcdData.length)
    .map(({ node }) => node);
  const mayHaveData = controlPlaneNames.filter((name) => !withoutData.includes(name));
  return findDamage(access, mayHaveData, new Map(reports.flat()));
}

/**
 * Finds out whether too few members have their data for a quorum (`needsRecovery`), and which members have a new address
 * (`moved`). Nodes that cannot be read are reported separately.
 * @param controlPlaneNames the names of all control-plane nodes
 * @returns undefined if all members work, or etcd was not checked
 */
export async function observeQuorumData(
  controlPlane: readonly ManagedNode[],
  controlPlaneNames: readonly string[],
  etcd: EtcdObservation,
  { nodes: nodeStates, data }: Pick<ClusterObservation, 'nodes' | 'data'>,
): Promise<{ readonly needsRecovery: boolean; readonly moved: readonly Finding[] } | undefined> {
  if (etcd.kind !== 'seen' && etcd.kind !== 'silent') return undefined;
  const etcdMembers = etcd.kind === 'seen' ? etcd.view.members : [];
  if (etcdMembers.length && etcdMembers.every(({ healthy }) => healthy)) return undefined;

  // also read the nodes that are not selected, because they count for the quorum
  const factsOf = (node: ManagedNode) =>
    nodeStates.filter(isReached).find((each) => each.node === node.name)?.contact.facts ??
    node.agent.facts(factsRequest(node)).catch(() => undefined);
  const facts = new Map(await Promise.all(controlPlane.map(async (node) => [node.name, await factsOf(node)] as const)));
  const move = await observeMove(controlPlane, (name) => facts.get(name), etcdMembers, controlPlaneNames.length).catch(
    () => undefined,
  );

  // a node that cannot be read may have its data
  const hasLostData = (name: string) => facts.get(name)?.etcdData.length === 0 || data?.damaged.has(name);
  const withIntactData = controlPlaneNames.filter((name) => !hasLostData(name));
  const { counted: votersWithData, isEnough } = dataForQuorum(
    await readMembership(controlPlane, controlPlaneNames, etcdMembers),
    withIntactData,
  );
  const hasServingVoter = etcdMembers.some(({ voter, healthy }) => voter && healthy);
  return {
    needsRecovery: !isEnough && !hasServingVoter,
    moved: move ? moveFindings(move, withIntactData, votersWithData) : [],
  };
}

function moveFindings(
  move: Move,
  withIntactData: readonly string[],
  votersWithData: readonly string[],
): readonly Finding[] {
  if (needsRestore(move, votersWithData))
    return [finding('error', 'cluster-moved', { members: move.members }, { component: 'etcd' })];
  // a damaged member is replaced, at its new address
  return move.members
    .filter(({ node }) => withIntactData.includes(node))
    .map((each) => finding('error', 'node-moved', { members: [each] }, { node: each.node, component: 'etcd' }));
}

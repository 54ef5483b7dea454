import { moveLeader } from '../../clients/etcd-client.ts';
import type { HttpClient } from '../../clients/https-client.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import {
  type EtcdView,
  etcdClusterVersion,
  reasonsNotToAdd,
  reasonsNotToRemove,
  reasonsNotToStop,
  withoutNoSpace,
} from '../../health/etcd/quorum.ts';
import { podStartErrors } from '../../health/pods/problems.ts';
import type { ClusterState } from '../../health/state/cluster-state.ts';
import { runtimeOf } from '../../health/state/node-state.ts';
import type { ManifestText } from '../../render/manifests/process.ts';
import type { EtcdState } from '../../rules/rejection.ts';
import { suggest } from '../../util/advice.ts';
import { listed } from '../../util/text.ts';
import type { Watch } from '../../util/wait.ts';
import type { StepContext, StepExpectations } from '../step.ts';
import type { ReadinessInput } from './readiness.ts';

/**
 * The interface through which a rollout observes the control plane, and the helpers that its implementations share:
 * `live-observer.ts` over SSH, and `observer-through-api.ts` without.
 */

/** The current state of the control plane. */
export interface ClusterView {
  /** Nodes with a ready kube-apiserver. */
  readonly readyApis: ReadonlySet<string>;
  readonly etcd: EtcdState & {
    /** Nodes on which a request to the member timed out. */
    readonly slow?: readonly string[];
    readonly leader: string | undefined;
    /** The member list of etcd; empty if no member returns it. */
    readonly members: EtcdView['members'];
    /** Why this node's member must not be stopped now; always empty with an external etcd. See `Gates` for the options. */
    readonly mayNotLose: (node: string, keepsMembers?: boolean, raisesQuota?: boolean) => readonly string[];
    /**
     * Why no member may be added now.
     * @param peerUrls those of the new member
     */
    readonly mayNotAdd: (peerUrls: readonly string[]) => readonly string[];
    /** Why this member must not be removed now. */
    readonly mayNotRemove: (id: string) => readonly string[];
  };
}

/**
 * Observes the control-plane nodes. A component that cannot be checked is reported as unhealthy. The methods that run commands
 * on a node or change etcd can still throw.
 */
export interface Observer {
  /** Records the restart counts of the node's pods, so that `readiness` reports only later restarts. */
  begin(node: ManagedNode, step: StepExpectations): Promise<void>;
  /** Records the ports and addresses of the node's processes from manifests that were read there. */
  learn(node: ManagedNode, manifests: readonly ManifestText[]): void;
  /**
   * Reads the manifests from the node, and records them like `learn`.
   * @param instead substitute manifests for components that may still run although their manifest was deleted
   */
  refresh(node: ManagedNode, instead?: readonly ManifestText[]): Promise<void>;
  /** The control-plane node with the current contents of its manifests directory instead of the desired ones. */
  asFound(node: ManagedNode): Promise<ManagedNode>;
  /** @param state cached observations, only for a plan. Gates omit it, so that everything is read again. */
  cluster(state?: ClusterState): Promise<ClusterView>;
  /** Versions of all kubelets by Node name, or the reason why they are unknown. */
  kubelets(): Promise<ReadonlyMap<string, string> | string>;
  /** The results of all readiness checks of the control-plane node. */
  readiness(node: ManagedNode): Promise<ReadinessInput>;
  /** Watches the pods and the Lease of a node, if possible through a kube-apiserver that does not restart. */
  readonly watch: (node: string) => Watch | undefined;
  /**
   * If this node's member is the leader, transfers the leadership.
   * @returns the node of the new leader
   */
  moveLeader(node: string): Promise<string | undefined>;
  /**
   * Changes the membership through a member with a quorum.
   * @throws BootstrapError if etcd rejects the change
   */
  changeMembers(change: (etcd: HttpClient) => Promise<void>): Promise<void>;
}

/** What all steps on control-plane nodes share. */
export interface ApplyContext extends StepContext {
  readonly observer: Observer;
  /** Seconds to wait for the rest of the cluster to become healthy before each step. */
  readonly gateSeconds: number;
}

/** See `Observer.moveLeader`. */
export async function moveLeaderFrom(
  node: string,
  { members }: EtcdView,
  connectToLeader: (clientUrl: string | undefined) => Promise<HttpClient> | undefined,
): Promise<string | undefined> {
  const leader = members.find((member) => member.leader);
  const next = members.find((member) => member.healthy && member.voter && !member.leader);
  if (leader?.endpointNode !== node || !next) return undefined;

  // if this fails, the restart causes an election: slower, but safe
  return connectToLeader(leader.clientUrls[0])
    ?.then((client) => moveLeader(client, next.id))
    .then(() => next.endpointNode ?? next.name)
    .catch(() => undefined);
}

/** @param nodes all control-plane nodes of the cluster */
export function clusterView(
  view: EtcdView,
  readyApis: ReadonlySet<string>,
  nodes: readonly string[],
  hasOwnEtcd: boolean,
): ClusterView {
  const nodesOf = (members: EtcdView['members']): ReadonlySet<string> =>
    new Set(members.flatMap(({ endpointNode }) => endpointNode ?? []));
  const known = view.members.filter((member) => member.endpointNode !== undefined);

  const versions = new Map<string, string>();
  for (const { endpointNode, version } of known) if (endpointNode && version) versions.set(endpointNode, version);

  return {
    readyApis,
    etcd: {
      dead: new Set(view.deadNodes),
      ...(view.slowNodes.length > 0 && { slow: view.slowNodes }),
      answering: nodesOf(known.filter(({ version }) => version !== undefined)),
      healthy: nodesOf(known.filter(({ healthy, voter }) => healthy && voter)),
      leader: known.find(({ leader }) => leader)?.endpointNode,
      versions,
      worksAs: etcdClusterVersion(view),
      members: view.members,
      mayNotLose: hasOwnEtcd ? mayNotLose(view, nodes) : () => [],
      mayNotAdd: (peerUrls: readonly string[]) => reasonsNotToAdd(view, peerUrls),
      mayNotRemove: (id: string) => reasonsNotToRemove(view, id),
    },
  };
}

/**
 * Builds `ClusterView.etcd.mayNotLose`. With one or two members, stopping one always causes an outage, which is accepted and shown in
 * the plan. It is not accepted for two members if the cluster file has further nodes, because adding those first avoids it.
 * @param nodes all nodes of the cluster
 */
function mayNotLose(view: EtcdView, nodes: readonly string[]) {
  const isMember = (name: string) => view.members.some((member) => (member.endpointNode ?? member.name) === name);
  const isPair = view.members.filter(({ voter }) => voter).length === 2;
  return (node: string, keepsMembers = false, raisesQuota = false): readonly string[] => {
    const notJoined = isPair && !keepsMembers ? nodes.filter((name) => !isMember(name)) : [];
    const reasons = reasonsNotToStop(raisesQuota ? withoutNoSpace(view) : view, node, {
      acceptOutage: !notJoined.length,
    });
    if (!notJoined.length || !reasons.length) return reasons;

    const advice = `first ${suggest(`bootstrap apply ${notJoined.map((name) => `--node ${name}`).join(' ')}`)}`;
    const [is, them] = notJoined.length === 1 ? ['is not an etcd member', 'it'] : ['are not etcd members', 'them'];
    return [...reasons, `${listed(notJoined)} ${is} yet: ${advice}, or remove ${them} from the cluster file`];
  };
}

export type StartErrors = Pick<ReadinessInput, 'runtime' | 'startErrors'>;
export const NO_START_ERRORS: StartErrors = { runtime: undefined, startErrors: new Map() };

/** Errors of the container runtime that prevent pods from running. */
export async function readStartErrors(node: ManagedNode, pods: ReadinessInput['pods']): Promise<StartErrors> {
  const runtime = await runtimeOf(node);
  if (runtime.problem !== undefined)
    return {
      ...NO_START_ERRORS,
      runtime: {
        code: 'unhealthy',
        message: `does not respond: ${runtime.problem}`,
        timedOut: runtime.timedOut ?? false,
      },
    };
  return { ...NO_START_ERRORS, startErrors: await podStartErrors(node.agent, pods, runtime) };
}

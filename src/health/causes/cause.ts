/**
 * The types of a row in the table of causes (`table.ts`), and helpers for its hints. A cause is one kind of problem that `status` can
 * find. A check reports it with evidence, and the row turns that evidence into a message, a hint and a repair.
 */

import { onNode, suggest } from '../../util/advice.ts';
import { timeInWords } from '../../util/text.ts';

/** The `code` of a problem in JSON and in metrics. These are stable; several causes share one. */
export type ProblemCode =
  | 'nothing-applied'
  | 'outdated'
  | 'given-up'
  | 'untrusted-ca'
  | 'unreachable'
  | 'never-applied'
  | 'component'
  | 'static-pod'
  | 'runtime'
  | 'machine'
  | 'port'
  | 'node'
  | 'work'
  | 'smoke-test'
  | 'admission'
  | 'aggregated-api'
  | 'api-object'
  | 'endpoint'
  | 'pod-network'
  | 'service-network'
  | 'cluster-dns'
  | 'cloud-provider'
  | 'addon'
  | 'boot'
  | 'etcd-quorum'
  | 'etcd-member'
  | 'etcd-damaged'
  | 'certificate-expired'
  | 'certificate-ending'
  | 'certificate-not-yet-valid'
  | 'certificate-in-memory'
  | 'certificate-extension'
  | 'clock'
  | 'disk'
  | 'backup'
  | 'backup-restore'
  | 'backup-upload'
  | 'backup-directory'
  | 'drift'
  | 'stray'
  | 'unfinished'
  | 'reverted'
  | 'not-applied'
  | 'kubelet-certificate'
  | 'kubelet-version';

/** Parts of which a cluster has only one, whichever node breaks them. */
export const CLUSTER_PARTS = [
  'quorum',
  'peers',
  'agreement',
  'api-service',
  'writes',
  'endpoint',
  'admins',
  'rights',
  'scheduling',
  'controllers',
  'dns',
  'workloads',
] as const;

/** The static pods that are not the user's. */
export const OWN_PODS = [
  'etcd',
  'kube-apiserver',
  'kube-controller-manager',
  'kube-scheduler',
  'kube-vip',
  'haproxy',
  'keepalived',
] as const;

/**
 * A part of a node or of the cluster. Parts link problems: if one `breaks` a part that another `follows`, it is the other's cause.
 * - `node`: the Node object
 * - `space`: the kubelet's file system
 * - `api-service`: the Service `kubernetes`
 * - `tunnels`: the connections that carry the packets of pods between nodes
 * - `agreement`: that all etcd members have the same data
 */
export type Part =
  | (typeof OWN_PODS)[number]
  | (typeof CLUSTER_PARTS)[number]
  | 'runtime'
  | 'kubelet'
  | 'kubelet-connection'
  | 'login'
  | 'space'
  | 'files'
  | 'firewall'
  | 'tunnels'
  | 'node'
  | 'pod-network'
  | 'policies'
  | 'services';

/** The kubelet and everything that it starts. */
export const WHOLE_NODE: readonly Part[] = [
  'runtime',
  'kubelet',
  ...OWN_PODS,
  'node',
  'pod-network',
  'services',
  'workloads',
];

/** What `apply` does about a cause. `plan`: it installs the files and API objects of its plan. */
export type RepairAction =
  'plan' | 'start-runtime' | 'restart-process' | 'restart-kubelet' | 'renew-kubelet' | 'restart-flannel';

/** What the repair of a cause needs. */
export interface RepairNeeds {
  /**
   * The state of the process that would restart. A `silent` one may only be slow, so it gets more time to respond. `silent` and `working`
   * processes restart on one node at a time, after the same checks as for a planned change.
   */
  readonly state: 'stopped' | 'frozen' | 'silent' | 'working';
  /** Words for the plan, after "restarts". */
  readonly effect?: string;
  /** The restart helps before the files of the node are restored. */
  readonly needsNoFiles?: boolean;
  /** The restart is still needed when the problem that has caused this one is repaired. */
  readonly outlastsCause?: boolean;
  /** Another repair can leave this problem behind, so it is also repaired if the plan has not shown it. */
  readonly isFollowUp?: boolean;
  /** A slow API server causes the same problem. */
  readonly followsOverload?: boolean;
  /** An etcd member with this problem accepts no new connections until it restarts. */
  readonly isStuck?: boolean;
  /** The pods in the pod network restart too. */
  readonly resetsPods?: boolean;
}

/** The repair of a crashed container. The kubelet delays its next start (back-off), and forgets that delay when it is restarted. */
export const IN_BACK_OFF: RepairNeeds = {
  state: 'stopped',
  outlastsCause: true,
  isFollowUp: true,
  followsOverload: true,
};

/** Where a problem is, and the commands that fit there. */
export interface ProblemPlace {
  /** '' for a problem of the entire cluster. */
  readonly node: string;
  readonly component: string;
  /** The `bootstrap apply` command to advise, in backquotes. It selects this node, unless all nodes must be started in parallel. */
  readonly apply: string;
  /** The start of a kubectl command. It has a kubeconfig, and the address of an API server if the endpoint does not work. */
  readonly kubectl: string;
  /** A revision that has changed the files of the node recently. */
  readonly change?: { readonly revision: number; readonly ageMs: number } | undefined;
}

/** A fixed value, or one that depends on the evidence: the facts that a check has recorded about the problem. */
type ByEvidence<Evidence, T> = T | ((evidence: Evidence, place: Pick<ProblemPlace, 'component'>) => T);

/**
 * How a cause is repaired. `action` is set if `apply` repairs it; only then may the hint advise `apply` as the first step. Every
 * action except `plan` restarts or renews something, and also requires `needs`.
 */
type Repaired<Evidence> =
  | { readonly action?: ByEvidence<Evidence, 'plan' | undefined>; readonly needs?: undefined }
  | {
      readonly action: ByEvidence<Evidence, RepairAction | undefined>;
      /** `otherwise`: the next step if the repair has not helped. */
      readonly needs: RepairNeeds & { readonly otherwise: (place: ProblemPlace) => string };
    };

/** A row of the table of causes. */
export type Cause<Evidence> = Traits<Evidence> & Repaired<Evidence>;

interface Traits<Evidence> {
  readonly code: ByEvidence<Evidence, ProblemCode>;
  readonly message: (evidence: Evidence, place: ProblemPlace) => string;
  /** The one next step. */
  readonly hint: (evidence: Evidence, place: ProblemPlace) => string;
  /** A container has exited, and waits for the kubelet's back-off. `retried`: it gets one more start, because its cause may have been fixed. */
  readonly hasExited?: true | 'retried';
  /** The pods of this workload may have crashed. After other repairs, they are replaced, which ends their back-off. */
  readonly crashedWorkload?: 'CoreDNS' | 'kube-proxy' | 'flannel';
  /** Someone has stopped and disabled the kubelet or the runtime, so nothing is restarted on that node. */
  readonly isTurnedOff?: ByEvidence<Evidence, boolean>;
  /** A symptom that does not show its cause. If all nodes have it, that is reported as one common cause, and nothing restarts. */
  readonly symptom?: 'slow' | 'slow runtime' | 'silent';
  /** The parts that can fail because of this problem. */
  readonly breaks?: ByEvidence<Evidence, readonly Part[]>;
  /** The problem is a consequence if one of these parts is broken. */
  readonly follows?: ByEvidence<Evidence, readonly Part[]>;
  /** The problem usually disappears without a change, so it explains no error. */
  readonly isTransient?: ByEvidence<Evidence, boolean>;
  /** Healthy clusters can have it too, so it is only reported if it explains a problem. */
  readonly isOnlyCause?: ByEvidence<Evidence, boolean>;
  /** After the manual repair, crashed containers still wait for the kubelet's back-off. */
  readonly leavesBackOff?: boolean;
  /** One of our own components fails, and new settings can be why: if it follows a change, that is rolled back. */
  readonly mayBeCausedBySettings?: ByEvidence<Evidence, boolean>;
  /** The problem is not a side effect of a restart, so a rollout does not wait for it to disappear. */
  readonly isCertain?: ByEvidence<Evidence, boolean>;
  /** Tells problems apart that have the same code, node and component. */
  readonly identity?: (evidence: Evidence) => string;
}

/** Declares a row with the type of its evidence. */
export const cause = <Evidence = undefined>(row: Cause<Evidence>): Cause<Evidence> => row;

/** `journalctl -u kubelet` on cp1, for the kubelet or a static pod. */
export const logCommand = ({ node, component }: Pick<ProblemPlace, 'node' | 'component'>): string =>
  component === 'kubelet' || !component
    ? `\`journalctl -u kubelet\` ${onNode(node)}`
    : `\`crictl logs $(crictl ps -aq --name ${component} | head -1)\` ${onNode(node)}`;

export const readLog = (place: Pick<ProblemPlace, 'node' | 'component'>): string => `${logCommand(place)} shows why`;

/** Advises a rollback if a change is the likely cause. */
export const rollbackOr = ({ change, node }: ProblemPlace, otherwise: string): string =>
  change
    ? `revision ${change.revision} was applied ${timeInWords(change.ageMs)} ago: ${suggest(`bootstrap rollback --node ${node}`)} undoes it. If that change is not the cause, ${otherwise}`
    : otherwise;

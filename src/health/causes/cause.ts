import { timeInWords } from '../../util/text.ts';

/** The `code` of a problem in JSON and in metrics. These are stable; several causes share one. */
export type ProblemCode =
  | 'nothing-applied'
  | 'outdated'
  | 'given-up'
  | 'unreachable'
  | 'never-applied'
  | 'component'
  | 'runtime'
  | 'machine'
  | 'port'
  | 'node'
  | 'work'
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
 * What a problem can break, and another one can follow from. `node` is the Node object, `space` the kubelet's file system, `api-service` the Service `kubernetes`,
 * `agreement` that all etcd members have the same data.
 */
export type Part =
  | (typeof OWN_PODS)[number]
  | (typeof CLUSTER_PARTS)[number]
  | 'runtime'
  | 'kubelet'
  | 'space'
  | 'files'
  | 'node'
  | 'pod-network'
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
  | 'plan'
  | 'start-runtime'
  | 'restart-process'
  | 'restart-kubelet'
  | 'renew-kubelet'
  | 'restart-flannel';

/** Where a problem is, and the commands that fit there. */
export interface ProblemPlace {
  /** '' for a problem of the entire cluster. */
  readonly node: string;
  readonly component: string;
  /** In backquotes: for this node only, unless all must be started in parallel. */
  readonly apply: string;
  /** With a kubeconfig, and with the address of an API server if the endpoint does not work. */
  readonly kubectl: string;
  /** A revision that has changed the files of the node recently. */
  readonly change?: { readonly revision: number; readonly ageMs: number } | undefined;
}

type ByEvidence<Evidence, T> = T | ((evidence: Evidence, place: Pick<ProblemPlace, 'component'>) => T);

/** A row of the table of causes. */
export interface Cause<Evidence> {
  readonly code: ByEvidence<Evidence, ProblemCode>;
  readonly what: (evidence: Evidence, place: ProblemPlace) => string;
  /** The one next step. */
  readonly repair: (evidence: Evidence, place: ProblemPlace) => string;
  /** Set if `apply` repairs it. Only then may `repair` advise `apply` first. */
  readonly action?: ByEvidence<Evidence, RepairAction | undefined>;
  readonly breaks?: ByEvidence<Evidence, readonly Part[]>;
  /** It is a consequence if one of these parts is broken. */
  readonly follows?: ByEvidence<Evidence, readonly Part[]>;
  /** It usually disappears without a change, so it explains no error. */
  readonly isTransient?: ByEvidence<Evidence, boolean>;
  /** Healthy clusters can have it too, so it is only reported if it explains a problem. */
  readonly isOnlyCause?: ByEvidence<Evidence, boolean>;
  /** After the manual repair, crashed containers still wait for the kubelet's back-off. */
  readonly leavesBackOff?: boolean;
  /** New settings can cause it: if it follows a change, that is rolled back. Other causes are in the machine, or were made by users. */
  readonly isOfSettings?: ByEvidence<Evidence, boolean>;
  /** It is no side effect of a restart, so a rollout does not wait for it to disappear. */
  readonly isCertain?: ByEvidence<Evidence, boolean>;
  /** Tells problems apart that have the same code, node and component. */
  readonly identity?: (evidence: Evidence) => string;
}

export const cause = <Evidence = undefined>(row: Cause<Evidence>): Cause<Evidence> => row;

/** Advises a rollback if a change is the likely cause. */
export const rollbackOr = ({ change, node }: ProblemPlace, otherwise: string): string =>
  change
    ? `revision ${change.revision} was applied ${timeInWords(change.ageMs)} ago: \`bootstrap rollback --node ${node}\` undoes it. If that change is not the cause, ${otherwise}`
    : otherwise;

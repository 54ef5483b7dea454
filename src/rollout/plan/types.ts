import type { DiagnosedProblem } from '../../health/causes/diagnose.ts';
import type { Drift } from '../../health/checks/drift.ts';
import type { PoolStatus } from '../../health/checks/status/pools.ts';
import type { EndpointReport } from '../../health/endpoints/report.ts';
import type { OutdatedDirectory } from '../../health/state/generations.ts';
import type { KubeletAction } from '../../machines/agent.ts';
import type { FileFacts } from '../../machines/node-facts.ts';
import type { FileEffect } from '../../node-files/node-files.ts';
import type { CertificateFacts } from '../../pki/x509/facts.ts';
import type { EmulationEnd } from '../../rules/versions.ts';
import type { Json } from '../../util/json.ts';
import type { Expired } from './expired.ts';

/**
 * The types of a plan: what `apply` would change on each node and in the API. A "revision" is a numbered set of files
 * that a node stores.
 */

/**
 * How the nodes are updated.
 * - `first-boot`: etcd has never run in this cluster. All nodes together.
 * - `cold-start`: etcd has data, but no member responds, so there is no quorum to lose; or all have a removed CA. All nodes together.
 * - `renewal`: etcd server or peer certificates have expired, so the quorum is unreliable and cannot be checked. New certificates
 *   are installed on all nodes together, without restarting pods.
 * - `rolling`: one node at a time.
 */
export type Mode = 'first-boot' | 'cold-start' | 'renewal' | 'rolling';

/** What `apply` would do. Mode, quorum, leader and order apply only to control-plane nodes. */
export interface Plan {
  readonly cluster: string;
  readonly mode: Mode;
  /** In the order of the rollout, including nodes without changes. */
  readonly nodes: readonly NodePlan[];
  /** Worker nodes in the order of the rollout, which starts after the control-plane nodes. */
  readonly workers: readonly NodePlan[];
  /** The names of the nodes in the order of the cluster file, for texts. Without it, they have the order of the rollout. */
  readonly fileOrder: readonly string[];
  readonly quorum: {
    /** etcd members on the nodes of the plan; 0 with an external etcd. */
    readonly members: number;
    /** The quorum: members that must run for writes. */
    readonly needed: number;
    /** Healthy members before the rollout, and the minimum during it. */
    readonly before: number;
    readonly during: number;
  };
  /** Changes of the etcd membership in their order. */
  readonly members: readonly MemberChange[];
  /** The node of the etcd leader, which is updated last. */
  readonly leader: string | undefined;
  /** Unhealthy nodes, which are updated first, with the reason. */
  readonly unhealthy: ReadonlyMap<string, string>;
  /** Nodes with expired certificates, in any mode. */
  readonly expired: ReadonlyMap<string, Expired>;
  /** Why this stale cluster directory must not change anything. The rest of the plan still shows the differences. */
  readonly outdated: OutdatedDirectory | undefined;
  /** The plan ends the emulation of the previous minor version, after which a downgrade is impossible. */
  readonly emulationEnd?: EmulationEnd | undefined;
  /** Possible problems during the rollout, as sentences. */
  readonly warnings: readonly string[];
  /** What fails in the cluster, and is not repaired by this plan. */
  readonly problems: readonly DiagnosedProblem[];
  /** Other changes, described by the tasks of `apply`. */
  readonly parts: readonly PlanPart[];
  /** What is not changed, although the cluster file differs. */
  readonly notes?: readonly string[];
  /** The pools of workers, compared with their desired state. The plan only reports them, and changes none of their workers. */
  readonly pools?: readonly PoolStatus[];
  /** Previous endpoints whose names are kept in the certificates, and names that are removed; left out if there are none. */
  readonly endpoints?: EndpointReport | undefined;
  /**
   * API objects that would be created or changed; undefined if no kube-apiserver responds yet. Then all are created after the
   * first boot.
   */
  readonly objects: readonly ObjectChange[] | undefined;
  /**
   * What could not be checked because the plan was made only from the API. Such a plan has no order and no quorum. Left out if
   * the machines were checked.
   */
  readonly unchecked?: readonly string[];
  /** Only in a plan that was made from the API: the changes that need `apply`, because copying files cannot make them. As sentences. */
  readonly needsApply?: readonly string[];
  /** What could not be checked although it decides whether the change is safe, as sentences. */
  readonly unknown: readonly string[];
}

/** The changes of one task of `apply`, for the plan and for the result. */
export interface PlanPart {
  /** Printed before each row. */
  readonly label: string;
  readonly rows: readonly string[];
  /** For the last line of the plan. */
  readonly summary: readonly string[];
  /** The processes that it restarts. */
  readonly restarts?: readonly string[];
  /** For the last line of `apply`. */
  readonly done?: string;
  /** Keys of `-o json` and of the plan file. */
  readonly data: Readonly<Record<string, Json>>;
}

export interface MemberChange {
  readonly kind: 'joins' | 'leaves' | 'moves';
  readonly name: string;
  readonly why: string;
  /** After this change: voting members, the quorum, and the voters that run. */
  readonly voters: number;
  readonly needed: number;
  readonly up: number;
}

export interface NodePlan {
  readonly node: string;
  /** `nodeFilesDigest` of the desired files. */
  readonly digest: string;
  /** SHA-256 of the node's files, revisions and unfinished changes: see `observedDigest`. */
  readonly observed: string;
  readonly currentRevision: number | undefined;
  /** The current revision contains exactly the desired files. If not, a new revision is written even if no file changes. */
  readonly recorded: boolean;
  readonly changes: readonly FileChange[];
  /** Changes that were made outside of bootstrap, so that the files differ from the current revision. */
  readonly drift: readonly Drift[];
  /** Unmanaged files in the manifests directory: the kubelet runs them. */
  readonly strays: readonly string[];
  /** Unmanaged manifests that declare the same pod as a manifest of bootstrap. The kubelet runs only one of the two. */
  readonly clashes: readonly DuplicatePod[];
  readonly kubelet: KubeletAction;
  /** Why the kubelet is started or restarted; empty if it is not. */
  readonly kubeletWhy: readonly string[];
  /** Only if the first revision takes over a running kubelet. */
  readonly kubeletCommand?: { readonly before: readonly string[]; readonly after: readonly string[] };
  /** The kubelet discards the client certificate that it has renewed itself, and uses the one from the revision. */
  readonly discardsKubeletCertificate: boolean;
  /** Set if the kubelet gets settings that the state of its pods depends on. */
  readonly staleState?: {
    /** State files that it would reject. */
    readonly files: readonly string[];
    readonly drains: boolean;
    /** The old and the new directory for the volumes of pods, if they differ. */
    readonly podDirs?: readonly string[];
  };
  /** Set if a running kubelet gets a new number of reserved CPUs: the state file that it rejects while a pod has one of them. */
  readonly cpuStateAtRisk?: string;
  /** Pods that the kubelet creates, replaces or terminates. */
  readonly pods: readonly PodChange[];
  /** A revision that was interrupted or never confirmed. */
  readonly unfinished: { readonly revision: number; readonly state: string } | undefined;
}

/** A file that declares the same pod as a manifest of bootstrap. */
export interface DuplicatePod {
  readonly path: string;
  readonly pod: string;
  /** The path of bootstrap's manifest. */
  readonly ours: string;
  /** The kubelet runs this file instead of bootstrap's manifest, because its name sorts last (measured). */
  readonly wins: boolean;
}

export interface PodChange {
  readonly pod: string;
  readonly kind: 'start' | 'restart' | 'stop';
  readonly why: readonly string[];
  /** Seconds for which kube-apiserver still serves requests before it stops (`--shutdown-delay-duration`); left out if zero. */
  readonly shutdownDelay?: number;
}

export type FileState = Omit<FileFacts, 'type'>;

export interface FileChange {
  readonly kind: 'create' | 'change' | 'remove';
  readonly path: string;
  readonly effect: FileEffect;
  readonly sensitive: boolean;
  readonly before: FileState | undefined;
  readonly after: FileState | undefined;
  /** The content differs, not only the mode or owner. */
  readonly rewritten: boolean;
  /**
   * Unified diff of the contents, except for secrets and certificates. Digests in manifests are shown as `…`: they are
   * meaningless to readers and differ between nodes.
   */
  readonly diff?: string | undefined;
  readonly certificates?: CertificatesChange | undefined;
}

/** The certificates in a file before and after the change, in the order of the file. */
export interface CertificatesChange {
  readonly before: readonly CertificateFacts[];
  readonly after: readonly CertificateFacts[];
  /** Milliseconds since the epoch. */
  readonly at: number;
}

export interface ChangedObject {
  readonly apiVersion?: string;
  readonly kind: string;
  readonly namespace?: string | undefined;
  readonly name: string;
}

export interface ObjectChange {
  readonly kind: 'create' | 'change' | 'delete';
  /** E.g. `ConfigMap kube-system/kubeadm-config`. */
  readonly object: string;
  /** The API object. Left out for rows about something else, such as a Helm release or a file in `addons/`. Not part of any output. */
  readonly ref?: ChangedObject;
  /** Changed fields as dotted paths; never values of Secrets. */
  readonly fields: readonly string[];
  /** Subjects of a binding, or labels and taints of a node: `User ann`, `taint gpu:NoSchedule`. Never empty. */
  readonly added?: readonly string[];
  readonly removed?: readonly string[];
  /** The object is a kubelet's certificate request that is approved. */
  readonly isApproval?: boolean;
  /** The object is a Helm release that gets a lower version of its chart. */
  readonly isDowngrade?: boolean;
}

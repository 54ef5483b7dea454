/** The types of the result of `status`. `status-of.ts` computes it, and `src/cli` prints it. */

import type { LifeState } from '../../../pki/checks/life.ts';
import type { Phase, Subject } from '../../../pki/rotation/phases.ts';
import type { ExternalRenewal } from '../../../render/credentials/external-etcd.ts';
import type { DiagnosedProblem } from '../../causes/diagnose.ts';
import type { Server } from '../../certificates/served.ts';
import type { EndpointProbe } from '../../endpoints/reach.ts';
import type { EndpointReport } from '../../endpoints/report.ts';
import type { EtcdMemberView } from '../../etcd/quorum.ts';
import type { NodeComponent } from '../../state/node-state.ts';
import type { NodeNetwork } from '../network/probe.ts';
import type { ComponentVerdict } from './component-verdict.ts';
import type { UnlistedNodes } from './pools.ts';

/** The cluster according to its directory. A type, not an interface, so that it can be printed as data. */
export type ClusterSummary = {
  readonly name: string;
  readonly kubernetesVersion: string;
  /** The previous version, until the upgrade from it is complete. */
  readonly upgradedFrom?: string | undefined;
  /** A rotation of CAs or keys that is not finished; `since` is in ISO 8601. */
  readonly rotation?:
    | { readonly subjects: readonly Subject[]; readonly phase: Phase; readonly since: string }
    | undefined;
  /** `host:port` of the API for clients; undefined if that is the only node itself. */
  readonly endpoint: string | undefined;
};

/** The data of `status`, from which text and JSON are generated. */
export interface Status {
  readonly cluster: ClusterSummary & { readonly etcd: 'local' | 'external' | 'none' };
  /** False if nothing was ever applied to any reachable node. */
  readonly applied: boolean;
  readonly nodes: readonly NodeStatus[];
  /** The Nodes that the cluster file does not list; undefined if no API server responds, or only some nodes were selected. */
  readonly unlisted?: UnlistedNodes | undefined;
  /** Undefined with an external etcd. */
  readonly etcd: EtcdStatus | undefined;
  /** Undefined with a local etcd. */
  readonly externalEtcd: { readonly endpoints: readonly string[] } | undefined;
  /** Old endpoints that clients may still use; undefined if no API server responds. */
  readonly endpoints: EndpointReport | undefined;
  /** The results of connecting to the API endpoint; empty if there is none. */
  readonly endpointProbes: readonly EndpointProbe[];
  /** The first to expire on top. */
  readonly certificates: readonly CertificateStatus[];
  /** What pods can use, by node; nodes without these checks are left out. */
  readonly podNetwork: readonly NodeNetwork[];
  /** What was not checked, as text. */
  readonly unchecked: readonly string[];
  /** Whether a node accepts pods without tolerations; undefined if unknown. */
  readonly schedulable?: boolean | undefined;
  /** The newest copy of the cluster directory in the bucket; undefined without a bucket, or if no node was checked. */
  readonly uploadedDirectory?: { readonly at: string | undefined; readonly current: boolean } | undefined;
  /** Advice, which is not a problem. */
  readonly notes: readonly Note[];
  /** Each cause is followed by its consequences; errors first. */
  readonly problems: readonly DiagnosedProblem[];
}

export interface Note {
  readonly topic: 'endpoint' | 'admission' | 'policies' | 'version' | 'pool' | 'update' | 'cilium' | 'restart';
  readonly text: string;
}

export interface ComponentStatus extends ComponentVerdict {
  readonly component: NodeComponent;
  /** Restarts of its container; undefined if unknown. */
  readonly restarts: number | undefined;
}

export interface NodeStatus {
  readonly node: string;
  readonly role: 'control-plane' | 'worker';
  /** Only the API was used, without connecting to the node. */
  readonly isThroughApi: boolean;
  /** Why the node is unreachable; undefined if it is not. */
  readonly unreachable: string | undefined;
  readonly components: readonly ComponentStatus[];
  readonly revision: RevisionStatus;
  /** Files that differ from the current revision. */
  readonly drift: readonly { readonly path: string; readonly detail: string }[];
  /** Paths of manifests that the kubelet runs, but that bootstrap has not installed. */
  readonly strays: readonly string[];
  readonly clock: ClockSkew | undefined;
  readonly disk: { readonly freeBytes: number; readonly writable: boolean } | undefined;
  /** The command that holds the lock, or held it and was interrupted. */
  readonly lock:
    | { readonly who: string; readonly since: string; readonly secondsLeft: number; readonly live: boolean }
    | undefined;
  readonly kubeletVersion: string | undefined;
  /** Automatic etcd snapshots; undefined if there are none, or the node is unreachable. */
  readonly backup: BackupStatus | undefined;
  readonly needsReboot: boolean | undefined;
}

interface BackupStatus {
  /** Time of the newest snapshot, ISO 8601; undefined if there is none. */
  readonly at: string | undefined;
  readonly bytes: number;
  /** Two snapshots were due since then. */
  readonly late: boolean;
  /** Why the last run failed; '' if it succeeded. */
  readonly problem: string;
  /** Only with a bucket: the time of the newest snapshot there, and why the last upload failed. */
  readonly upload?: Pick<BackupStatus, 'at' | 'problem'>;
}

export interface RevisionStatus {
  /**
   * The number of the last confirmed revision (a version of the node's files); undefined if there is none, or the node was not
   * read.
   */
  readonly current: number | undefined;
  readonly at: string | undefined;
  readonly by: string | undefined;
  /** Whether it matches the cluster file; undefined if unknown. */
  readonly wanted: boolean | undefined;
  /** An installation of the revision `to` that has begun. It is `live` while a command holds the node's lock. */
  readonly unfinished: { readonly to: number; readonly state: string; readonly live: boolean } | undefined;
  readonly reverted: { readonly revision: number; readonly at: string; readonly why: string } | undefined;
}

export interface ClockSkew {
  /** The difference between the node's clock and this machine's; negative if the node is behind. */
  readonly milliseconds: number;
  /** Half the round trip: the maximum error of the difference. */
  readonly uncertainty: number;
  /** Certainly more than a second. */
  readonly isOff: boolean;
}

export interface EtcdStatus {
  readonly members: readonly MemberStatus[];
  readonly voters: number;
  readonly healthyVoters: number;
  /** Voting members whose health is unknown: their node is unreachable, or they did not respond through the API. */
  readonly unknownVoters: number;
  /** The number of healthy voting members that a quorum needs. */
  readonly needed: number;
  /**
   * How many more members may fail before etcd loses its quorum; negative if it already has. Undefined if a positive number would
   * only be based on pods: the pods of a lost machine stay ready for about a minute.
   */
  readonly spare: number | undefined;
  readonly leader: string | undefined;
  readonly disagreements: readonly string[];
  /** Why its state is unknown. */
  readonly silent: string | undefined;
}

export interface MemberStatus extends EtcdMemberView {
  /** It belongs to no node in the cluster file. */
  readonly foreign: boolean;
}

export interface CertificateStatus {
  /** Short name: `apiserver`, `etcd/server`. */
  readonly name: string;
  readonly path: string;
  readonly nodes: readonly string[];
  /** ISO 8601. */
  readonly notAfter: string;
  /** Full days, rounded towards 0; negative if it has expired. */
  readonly daysLeft: number;
  readonly state: LifeState;
  /** The server that still uses this certificate, if it differs from the one in the file. */
  readonly servedBy: Server | undefined;
  /** Set for a certificate of an external etcd. */
  readonly externalRenewal?: ExternalRenewal;
}

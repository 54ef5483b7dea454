import type { RejectedField } from '../config/field-changes.ts';
import type { Node } from '../kubernetes/api/objects.ts';
import type { Release } from '../kubernetes/versions/version.ts';
import type { Provider, ProviderLists } from '../pki/secrets/encryption.ts';
import type { Problem } from '../util/problem.ts';
import type { Running } from './running.ts';

/**
 * The input and the result of a rule. A rule gets a change, with the current (`now`) and the desired (`wanted`)
 * settings of each node, and returns a `Rejection` for each harm that it finds. `rules.ts` lists all rules.
 */

/** A control-plane node that is updated, with its current and its desired configuration. */
export interface ControlPlaneNodeChange {
  readonly node: string;
  readonly now: Running;
  readonly wanted: Running;
  /** Directories on the node that contain etcd data. */
  readonly etcdData: readonly string[];
  /** The node returns to its last confirmed revision, because the files it runs now were never confirmed. */
  readonly isRollback: boolean;
  /** Its kube-apiserver has served with these unconfirmed files, so it may have stored data and issued tokens. */
  readonly hasServed?: boolean;
}

/** The state of the etcd members, by node. */
export interface EtcdState {
  /** Nodes on which definitely no member runs. Other members that do not respond may be healthy but unreachable. */
  readonly dead: ReadonlySet<string>;
  /** Nodes whose member responds. */
  readonly answering: ReadonlySet<string>;
  /** Nodes whose member is a healthy voter in a cluster with a quorum. */
  readonly healthy: ReadonlySet<string>;
  /** Versions reported by the members, by node: `3.6.16`. */
  readonly versions: ReadonlyMap<string, string>;
  /**
   * The version at which the etcd cluster as a whole works; undefined if the members' versions show it (`etcdClusterVersion`).
   */
  readonly worksAs: Release | undefined;
}

/** How the processes of a running control plane would change: the part of a change that is also visible in the API. */
export interface ProcessChange {
  /** Nodes that run or have run a control plane, in the order of the cluster file. */
  readonly controlPlane: readonly ControlPlaneNodeChange[];
  /** What each reachable control-plane node runs, including nodes that are not updated. */
  readonly running: ReadonlyMap<string, Running>;
  /** Control-plane nodes that could not be checked. */
  readonly unseen: readonly string[];
  readonly etcd: Pick<EtcdState, 'answering' | 'healthy'> & Partial<EtcdState>;
  /** Kubelet versions by Node name, or the reason why they are unknown. Undefined if they do not matter. */
  readonly kubelets: ReadonlyMap<string, string> | string | undefined;
  /** Nodes with a ready kube-apiserver. */
  readonly readyApis: ReadonlySet<string>;
  /** Whether an API server responds at spec.controlPlaneEndpoint; false without such an endpoint. Undefined if that was not checked. */
  readonly endpointAnswers?: () => Promise<boolean>;
  /** The host with which workers and users connect to the API, if it is known. */
  readonly endpointHost?: string | undefined;
  /** The user accepts that running pods need new tokens. */
  readonly acceptsNewTokens?: boolean | undefined;
}

/** Adds what the rules about stored data need: the encryption keys, and whether the change is a rollback. */
export interface DataChange extends ProcessChange {
  /** The desired encryption providers by control-plane node. */
  readonly encryption: ReadonlyMap<string, ProviderLists>;
  /** Providers that no longer encrypt anything. */
  readonly retired: ReadonlySet<Provider>;
  /** Whether etcd still stores objects of this resource that were encrypted by this provider; undefined if that is unknown. */
  readonly isStored: (resource: string, provider: Provider) => Promise<boolean | undefined>;
  /** Set if the desired files are those of earlier revisions. */
  readonly rollback?: {
    readonly hasNewMembers?: boolean;
    /** It undoes only the changes of the running command. */
    readonly isSameRun?: boolean;
    /** The nodes in the order of the rollback. */
    readonly order?: readonly string[];
  };
}

/** An etcd member, as etcd reports it. */
interface Member {
  readonly name: string;
  readonly id: string;
  readonly alarms: readonly string[];
  readonly endpointNode: string | undefined;
  /** In bytes. */
  readonly dbSize: number | undefined;
}

/** Adds what only etcd and the API can report. */
export interface LiveChange extends DataChange {
  readonly etcd: DataChange['etcd'] & { readonly members: readonly Member[] };
  /** Names of the worker nodes in the cluster file. */
  readonly workers: readonly string[];
  /** Whether the API objects get their desired state too. */
  readonly appliesObjects: boolean;
  /** Empty if the API is down. */
  readonly listNodes: () => Promise<readonly Node[]>;
  /** The resources with stored objects that this minor version cannot read. Empty if the API is down. */
  readonly listUnreadable: (minor: number) => Promise<readonly string[]>;
}

/** A change that would break a running cluster, or that this version does not support yet. */
export type Rejection = Problem & {
  /** The rule that has found it. Faults of the cluster directory, such as outdated keys, have none. */
  readonly code?: string;
  /** The current state, the desired state and the consequence. */
  readonly message: string;
  /** What would make the change harmless, if only `apply` can see that: `the machine is new`. */
  readonly unless?: string;
} & (
    | {
        /** The field that causes the change. src/config/fields.ts lists what to do instead. */
        readonly field: RejectedField;
        readonly hint?: undefined;
      }
    | {
        readonly field: string;
        /** What to do instead. */
        readonly hint: string;
      }
  );

/** Checks for one kind of change. Returns an empty list if it does not occur or is harmless. */
export type Rule<Change> = (change: Change) => readonly Rejection[];

/** A rule that has to query the API or etcd. */
export type AsyncRule<Change> = (change: Change) => Promise<readonly Rejection[]>;

/**
 * Whether a control-plane node already runs with this cluster-wide setting, because an earlier change was interrupted. Then both
 * resuming and reverting are allowed.
 */
export const isAlreadyInUse = (
  { running }: Pick<ProcessChange, 'running'>,
  hasSetting: (running: Running) => boolean,
): boolean => [...running.values()].some(hasSetting);

/** Whether the node returns from an unconfirmed revision with which nothing was stored. */
export const leavesUnusedRevision = ({ isRollback, hasServed }: ControlPlaneNodeChange): boolean =>
  isRollback && !hasServed;

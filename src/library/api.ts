import type { ClusterFile } from '../generated/cluster-file.ts';

// The build copies this file to dist/library.d.ts. So it has only declarations, and imports nothing else, not even types of Node.js.

export type { ClusterFile };

/**
 * Creates a cluster directory like `bootstrap init`: the cluster file, CAs, keys and `nodes/`. A second call keeps all keys.
 * @throws BootstrapError `cluster-file` before anything is written; `usage` if the directory has a different cluster file
 */
export declare function createCluster(dir: string, file: ClusterFile, options?: CreateOptions): Promise<Cluster>;

/**
 * Validates the cluster file of an existing directory. It writes nothing, and needs no keys. Settings with which nothing new can be
 * installed are only warnings here, so that you can always renew certificates.
 */
export declare function loadCluster(dir: string, options?: LoadOptions): Promise<Cluster>;

/** Updates `nodes/` like `bootstrap render`, and returns all files of each node, with their private keys. */
export declare function renderNodeFiles(cluster: Cluster): Promise<NodeFilesResult>;

/** Like `bootstrap user-data --out -`. With `workers`, it connects to the API to create or extend the token of that pool. */
export declare function generateUserData(cluster: Cluster, options?: UserDataOptions): Promise<UserDataResult>;

/** Renews certificates, and updates `nodes/`, like `bootstrap certs renew` without `--apply`. */
export declare function renewCertificates(cluster: Cluster, options?: RenewOptions): Promise<RenewResult>;

/**
 * Begins a rotation, enters its next phase, or ends it, like `--next-phase`. It checks the previous phase through the API.
 * @throws BootstrapError `usage` if it needs `yes`; `refused` if the previous phase was not delivered, or a client would lose access
 */
export declare function enterNextPhase(
  cluster: Cluster,
  subject: RotationSubject,
  options?: PhaseOptions,
): Promise<PhaseResult>;

export type ErrorCode =
  'failed' | 'difference' | 'usage' | 'cluster-file' | 'unreachable' | 'internal' | 'locked' | 'refused';

/** All functions reject with this error. */
export declare class BootstrapError extends Error {
  private constructor();
  readonly name: 'BootstrapError';
  readonly code: ErrorCode;
  /** What you can do about it. */
  readonly hint: string | undefined;
  /** The individual problems, such as all errors in the cluster file. */
  readonly diagnostics: readonly Diagnostic[];
}

export interface Diagnostic {
  readonly severity: 'error' | 'warning';
  /** It starts with the place and the field, if it has them: `cluster.yaml:10:14: spec.nodes[0].name: …`. */
  readonly message: string;
  readonly hint?: string;
}

export interface WithWarnings {
  readonly warnings: readonly Diagnostic[];
}

/** Identifies a cluster directory. It has no settings: each call reads the cluster file again. */
export interface Cluster extends WithWarnings {
  /** An absolute path, like `file`. */
  readonly dir: string;
  readonly file: string;
  readonly trustClusterFile: boolean | undefined;
}

export interface CreateOptions {
  /** Allow the cluster file to read files outside of its directory, and to start programs. */
  readonly trustClusterFile?: boolean | undefined;
}

export interface LoadOptions extends CreateOptions {
  /** Default: `cluster.yaml` in the directory. */
  readonly file?: string | undefined;
}

export interface NodeFile {
  /** The absolute path on the node. */
  readonly path: string;
  readonly content: Uint8Array;
  /** Permission bits, such as 0o600. */
  readonly mode: number;
  /** `user:group`. */
  readonly owner: string;
  /** It contains a private key or another secret. */
  readonly sensitive: boolean;
}

export interface NodeFiles {
  readonly node: string;
  /** Directories with a required mode, parents first. All others have the mode 0o755. */
  readonly directories: readonly Pick<NodeFile, 'path' | 'mode' | 'owner'>[];
  readonly files: readonly NodeFile[];
}

export interface NodeFilesResult extends WithWarnings {
  readonly nodes: readonly NodeFiles[];
}

/** The options of `bootstrap user-data`. They override `spec.userData`. */
export interface UserDataOptions {
  /** Default: all nodes of the cluster file. */
  readonly node?: readonly string[] | undefined;
  /** The name of a pool: one document for any number of workers. */
  readonly workers?: string | undefined;
  /** The lifetime of the pool's token, such as `30d`. */
  readonly ttl?: string | undefined;
  readonly provider?:
    | 'aws'
    | 'azure'
    | 'gcp'
    | 'openstack'
    | 'hetzner'
    | 'digitalocean'
    | 'vsphere'
    | 'oracle'
    | 'nocloud'
    | 'none'
    | undefined;
  readonly format?: 'cloud-config' | 'ignition' | 'tar' | undefined;
  readonly distribution?: 'debian' | 'ubuntu' | 'rhel' | 'fedora' | undefined;
  readonly compress?: 'auto' | 'gzip' | 'none' | undefined;
  readonly secrets?: 'inline' | 'none' | 'fetch' | undefined;
  readonly url?: string | undefined;
  /** Paths of your own cloud-configs or scripts. */
  readonly merge?: readonly string[] | undefined;
  /** Files of earlier user-data that you no longer want to merge. */
  readonly dropMerged?: readonly string[] | undefined;
  readonly allowMetadata?: boolean | undefined;
  /** Write and upload nothing, and neither create nor extend a token. */
  readonly dryRun?: boolean | undefined;
}

export interface UserData {
  /** The name of the node or pool. */
  readonly node: string;
  /** What you pass to the provider. It contains private keys or a token, unless `secrets` is `none`. */
  readonly content: Uint8Array;
  readonly form: 'plain' | 'gzip' | 'gzip+base64';
  /** With `url`: the encrypted file that you must upload. */
  readonly upload: { readonly url: string; readonly content: Uint8Array } | undefined;
}

export interface UserDataResult extends WithWarnings {
  readonly nodes: readonly UserData[];
  /** The bootstrap token of a pool. If it is new, machines cannot join with earlier user-data. Times are in ISO 8601. */
  readonly token: { readonly id: string; readonly expires: string | undefined; readonly isNew: boolean } | undefined;
  /** With `spec.userData.s3`: when the URLs of the uploaded secrets expire. */
  readonly urlsExpire: string | undefined;
  /** The result of a dry run that cannot start a machine, because its keys, token or uploads are not saved. */
  readonly needsRun: boolean;
}

/** The arguments and options of `bootstrap certs renew`. */
export interface RenewOptions {
  /** Names from `bootstrap certs list`. Default: all. */
  readonly names?: readonly string[] | undefined;
  readonly node?: readonly string[] | undefined;
  /** Only certificates that expire sooner than this, such as `30d`. */
  readonly expiresWithin?: string | undefined;
  readonly keepKeys?: boolean | undefined;
  readonly dryRun?: boolean | undefined;
}

export interface RenewedCertificate {
  readonly name: string;
  readonly node: string | undefined;
  /** In the cluster directory. */
  readonly path: string;
  readonly key: 'kept' | 'new';
  /** ISO 8601. */
  readonly notAfter: string;
  readonly reasons: readonly string[];
}

export interface RenewResult extends WithWarnings {
  readonly renewed: readonly RenewedCertificate[];
  /** Certificates that were not renewed, because their CA is external. */
  readonly elsewhere: readonly string[];
  /** What restarts on each node when you deliver its files. */
  readonly restarts: Readonly<Record<string, readonly string[]>>;
}

export type CaName = 'kubernetes' | 'etcd' | 'front-proxy';

/** `all` means all CAs. `encryption` is the key for Secrets. */
export type RotationSubject = CaName | readonly CaName[] | 'all' | 'service-account' | 'encryption';

export type Phase = 'prepare' | 'trust' | 'issue' | 'sign' | 'encrypt' | 'distrust';

/** The options of `bootstrap certs rotate-ca`, `certs rotate-sa-key` and `encryption rotate`. */
export interface PhaseOptions {
  /** Confirms that all steps of the previous phase are done, or accepts the warnings about your new CA. It skips no check. */
  readonly yes?: boolean | undefined;
  readonly rollback?: boolean | undefined;
  /** Only return what the next phase changes: write nothing, and check no cluster. */
  readonly dryRun?: boolean | undefined;
  /** Continue although the API, which responded earlier, cannot be reached from this machine. */
  readonly force?: boolean | undefined;
  /** Continue although some clients would lose access. */
  readonly acceptLosses?: boolean | undefined;
  /** Your own new CAs and their keys, each as `NAME=FILE`. */
  readonly newCa?: readonly string[] | undefined;
  readonly newCaKey?: readonly string[] | undefined;
  /** How long tokens of the old service-account key must remain valid. Default: `24h`. */
  readonly tokensLast?: string | undefined;
}

/** One thing that you do to deliver a phase. */
export interface DeliveryStep {
  /** `manual` has no command, because it depends on your environment. */
  readonly action: 'deliver' | 'restart' | 'wait' | 'run' | 'manual';
  readonly text: string;
  /** Where it is done; empty for the machine with the cluster directory. */
  readonly nodes: readonly string[];
  /** For `deliver`: the nodes that get their files. */
  readonly targets: readonly string[];
  /** For a POSIX shell. */
  readonly commands: readonly string[];
}

/** A manifest that makes the kubelet start or replace a pod. */
export interface ManifestChange {
  readonly node: string;
  readonly path: string;
  readonly pod: string;
  readonly kind: 'start' | 'restart';
  readonly why: readonly string[];
}

export interface PhaseEffects {
  /** The files that the phase changes, with their paths on the nodes. */
  readonly files: readonly { readonly node: string; readonly path: string }[];
  readonly manifests: readonly ManifestChange[];
}

export type PhaseOutcome =
  /** Carry out the steps in their order, and call the function again. */
  | ({ readonly outcome: 'deliver'; readonly steps: readonly DeliveryStep[] } & PhaseEffects)
  /** The next phase cannot begin yet. */
  | { readonly outcome: 'paused'; readonly why: string }
  /** Another call would begin a new rotation. `keyCopies` lists the files that still contain a removed key. */
  | {
      readonly outcome: 'finished';
      readonly keyCopies: { readonly files: readonly string[]; readonly isInGit: boolean };
    }
  | ({ readonly outcome: 'dry-run'; readonly action: 'enter' | 'repeat' | 'pause' | 'end' } & PhaseEffects);

export type PhaseResult = PhaseOutcome &
  WithWarnings & {
    readonly phase: Phase;
    /** The parts of the previous phase that could not be checked. */
    readonly unverified: readonly string[];
  };

/**
 * The interface of the "agent": all operations on a node, as methods. No process stays on the node for it; `open-agent.ts` implements
 * each method as a call of `node.sh`.
 */

import type { Cluster } from '../config/cluster.ts';
import type { NodeFiles } from '../node-files/node-files.ts';
import type { Generation } from '../pki/records/generation.ts';
import type { TarFile } from '../util/tar.ts';
import type { DirectoryCopy, FailedRepair, NodeFacts, RollbackCode } from './node-facts.ts';
import type { RecordLookup } from './node-script.ts';
import type { Guarded } from './permit.ts';
import type { RollbackGuards, RollbackResult } from './rollback-guards.ts';
import type { ContainerEnd, NodeImages, PullResult, RuntimePods } from './runtime-pods.ts';

/**
 * Operations on a node. Each one runs `templates/node/node.sh` there, and throws BootstrapError. The methods of `Disruptions`
 * need a `Permit` (`permit.ts`). Names such as `do_damage` are functions in templates/node/parts.
 */
export interface NodeAgent extends Guarded<Disruptions> {
  readonly node: string;
  facts(request: FactsRequest): Promise<NodeFacts>;
  /** The contents of existing files. Only the import of a PKI reads sensitive files. */
  read(paths: readonly string[]): Promise<ReadonlyMap<string, Buffer>>;
  /**
   * Acquires the lock of the node for this process. `keepLock` and each later operation that needs the lock renew it.
   * @param who e.g. `bootstrap apply by ann@desk (process 4711)`
   * @throws BootstrapError `locked` with the owner of the lock, its host and start time
   */
  lock(who: string): Promise<void>;
  unlock(): Promise<void>;
  /** Renews the lock. Throws `locked` if it was lost. */
  keepLock(): Promise<void>;
  /** Copies a file set to the node as its next revision, without activating it. Returns its number. */
  stage(files: NodeFiles, digest: string, by: string): Promise<number>;
  /**
   * Confirms the activated revision: it becomes the current one, and its automatic rollback is cancelled.
   * @param how `unproven`: keep it although its health checks failed; it is never used as a rollback target
   */
  commit(revision: number, how?: 'unproven'): Promise<void>;
  /** Records why the current revision is about to be rolled back. It needs no lock. */
  noteRollback(revision: number, why: string): Promise<void>;
  /** Deletes the record of the last rollback. It needs no lock. */
  forgetRollback(): Promise<void>;
  /**
   * Records the current generation of the cluster on the node.
   * @throws BootstrapError `refused` if the node has a generation that is not in this list
   */
  claim(generations: readonly Generation[]): Promise<void>;
  /** Deletes revisions that are not current, including their keys. */
  forget(revisions: readonly number[]): Promise<void>;
  /** `systemctl is-active kubelet`. */
  kubelet(): Promise<string>;
  /**
   * The certificates that the kubelet obtained itself, as PEM, current client certificate first; '' if it has none and uses the
   * installed one.
   */
  kubeletIdentity(): Promise<string>;
  /**
   * Everything that this program installed on the node; undefined if there is nothing.
   * @param etcdDataDir the configured etcd data directory: data from an earlier installation there is reported too
   */
  remains(etcdDataDir?: string): Promise<InstalledFiles | undefined>;
  /** Static pods that have run on the node, as long as their logs exist. */
  pods(): Promise<readonly PodRun[]>;
  /** All pods in the container runtime, including API pods, without using the kubelet. */
  runtimePods(): Promise<RuntimePods>;
  /** Exit states of containers of these pods, latest first; empty without crictl. */
  ends(uids: readonly string[]): Promise<readonly ContainerEnd[]>;
  /**
   * Checks which of these images are missing.
   * @param endpoint the socket of the runtime.
   * @param settings that `apply` installs
   */
  images(
    images: readonly string[],
    endpoint: string,
    settings?: Pick<Cluster, 'registries' | 'httpProxy'>,
  ): Promise<NodeImages>;
  /**
   * Makes the container runtime pull missing images.
   * @param endpoint the socket of the runtime
   */
  pull(images: readonly string[], endpoint: string): Promise<PullResult>;
  /** Which CAs the volumes of pods contain; see `do_pod_cas`. */
  podCas(old: string, fresh: string): Promise<RecordLookup>;
  /**
   * Checks that containerd can pull images and start a pod with its installed settings.
   * @param scope `sandbox` only starts the pod, with any container runtime
   */
  checkRuntime(endpoint: string, scope?: 'runtime' | 'sandbox'): Promise<RecordLookup>;
  /** Where containerd keeps its containers; see `do_runtime_places`. */
  runtimePlaces(): Promise<RecordLookup>;
  /** Signs that the etcd data is damaged; see `do_damage`. */
  damage(dataDir: string): Promise<RecordLookup>;
  /** The processes of the control plane; see `do_processes`. */
  processes(): Promise<RecordLookup>;
  /** Starts the systemd unit of the container runtime, unless it runs. It does not enable it. */
  startRuntime(unit: string): Promise<void>;
  /** Replaces the list of repairs that did not help on the node. It needs no lock. */
  noteRepairs(failed: readonly FailedRepair[]): Promise<void>;
  /** Removes flannel's routes to other pod ranges than these. */
  removeRoutes(kept: readonly string[]): Promise<void>;
  /** Reads a part of a snapshot or a database; less at its end, and nothing if the file does not exist. */
  readPart(path: string, offset: number, bytes: number): Promise<Buffer>;
  /** Reads a snapshot or a database of any size. */
  giveSnapshot(path: string): AsyncIterable<Buffer>;
  /**
   * Copies an etcd snapshot to the node, where it stays until it is verified or restored.
   * @param onSent called with the number of bytes sent so far
   */
  takeSnapshot(snapshot: SnapshotFile, onSent: (bytes: number) => void): Promise<void>;
  /**
   * Verifies a snapshot by restoring it to a temporary directory and starting a temporary etcd with it.
   * @throws BootstrapError with the reason if this fails
   */
  trySnapshot(sha256: string): Promise<TriedSnapshot>;
  /**
   * Takes a snapshot of the node's etcd member, and keeps it there.
   * @param url the client URL of the member
   * @param kept how many files stay in the directory of `path`
   */
  keepSnapshot(url: string, path: string, kept: number): Promise<void>;
  /** The snapshots in this directory. */
  backups(directory: string): Promise<readonly { readonly path: string; readonly bytes: number }[]>;
  deleteSnapshots(paths: readonly string[]): Promise<void>;
  /**
   * Uploads the file `data` to the bucket, with the settings in the other files.
   * @param name below the prefix
   */
  upload(name: string, filter: 'encrypt' | 'cat', files: readonly TarFile[]): Promise<void>;
  /**
   * Like `upload`, but it replaces no object.
   * @returns false if the object exists. A bucket without conditional writes never reports that
   */
  uploadOnce(name: string, files: readonly TarFile[]): Promise<boolean>;
  /**
   * Records that a copy of the cluster directory is in the bucket.
   * @param pending if the copy is not in the bucket yet: the node keeps it, and uploads it later
   */
  noteDirectory(copy: DirectoryCopy, pending?: PendingUpload): Promise<void>;
  /**
   * Records the instance of the cluster, which becomes part of the names of its snapshots. An instance is a name that tells
   * apart clusters that were created from the same cluster directory (workflows/backup/instances.ts).
   */
  setInstance(instance: string): Promise<void>;
  /**
   * Starts the service for an "opened" snapshot, which a temporary API server serves for reading; see
   * templates/node/parts/open.sh.
   */
  open(id: string, args: readonly string[], files: readonly TarFile[]): Promise<void>;
  /** Starts the processes of an opened snapshot, keeps it open for another minute, or deletes it. */
  opened(what: 'start' | 'keep' | 'close', id: string, ...args: readonly string[]): Promise<void>;
  /** Records that the node gets a new etcd cluster, into which a snapshot will be restored once it runs. */
  awaitRestore(sha256: string, time: string): Promise<void>;
  /** Restores a snapshot next to the etcd data, while etcd keeps running. */
  prepareRestore(sha256: string, how: RestoreOptions): Promise<void>;
  /** Records that the control plane is about to stop for the prepared restore. From now on, it counts as interrupted until it ends. */
  beginRestore(): Promise<void>;
  /** Deletes a restore that has not replaced any data, with its copies of the snapshot. Also runs after an interruption. */
  cancelRestore(): Promise<void>;
  /**
   * Replaces the etcd data by the restored data. Its pod must have terminated.
   * @returns the new path of the old data
   */
  placeRestored(): Promise<string | undefined>;
  /** Shows hidden manifests to the kubelet again. */
  moveManifests(how: 'show', paths: readonly string[]): Promise<void>;
  /** Lets the kubelet start the API server again. */
  apiServer(what: 'start'): Promise<void>;
  /**
   * The last log lines of a container in this pod, of the `kubelet`, or of the runtime and our units (`journal`); '' if there are none.
   * @param before `fatal`: they follow the line with which the container has crashed, if there is one
   */
  logs(pod: string, lines: number, before?: 'fatal'): Promise<string>;
  /** The logs of all containers of this pod, by name; empty if it has not run there or its logs were deleted. */
  containerLogs(pod: string, options: ContainerLogsOptions): Promise<readonly ContainerLog[]>;
}

/** The operations that stop or restart something on a node. */
interface Disruptions {
  /** Installs the files of a revision. Repeat the call to resume after an interruption. */
  activate(revision: number, options: ActivateOptions): Promise<Record<'placed' | 'removed', readonly string[]>>;
  /**
   * Rolls back an activated revision that was not committed; does nothing if there is none.
   * @param code default `not-ready`
   */
  rollBack(why: string, code?: RollbackCode, guards?: RollbackGuards): Promise<RollbackResult>;
  /**
   * Deletes the client certificate that the kubelet obtained itself and restarts it, so that it uses the installed one. Pods keep
   * running. Repeat the call to resume after an interruption.
   * @throws BootstrapError `refused` if no certificate is installed for it
   */
  renewKubelet(): Promise<void>;
  /** Deletes the serving certificate at this path and restarts the kubelet, which requests a new one. Pods keep running. */
  restartKubeletWithout(certificate: string): Promise<void>;
  /**
   * Stops a static pod, so that the kubelet starts it again.
   * @param manifest undefined for a pod by URL, which needs crictl
   */
  restartPod(pod: Readonly<Record<'namespace' | 'name', string>>, manifest: string | undefined): Promise<void>;
  /** Starts a restart of the machine, after the API server on it has terminated. */
  reboot(): Promise<void>;
  /**
   * Removes the installation from the node. Repeat the call to resume after an interruption.
   * @param what `pods` makes the kubelet terminate the static pods, and waits only for a shutdown delay; then `all`, or everything except the
   *   etcd data. `+everywhere` if all control-plane nodes are reset, see `moveManifests`
   */
  reset(
    what: `${'pods' | `${'all' | 'keep-data'}${'' | '+flannel' | '+cilium'}`}${'' | '+everywhere'}`,
    etcdDataDir?: string,
  ): Promise<{ readonly needsReboot: boolean }>;
  /**
   * Stops all pods of a machine that has left the cluster, and disables its kubelet. Its files and data stay.
   * @param address the API's virtual IP, which the machine must release
   */
  leave(address: string | undefined): Promise<void>;
  /** Only removes keepalived, and waits until the machine has released this address. */
  releaseAddress(address: string): Promise<void>;
  /**
   * Terminates the processes of these static pods in this order. Then restarts the kubelet, which ends its back-off.
   * @param pods `POD:OTHER` is only terminated if the node finds, at that moment, that OTHER is frozen or has exited
   * @returns the pods that were not terminated for that reason
   */
  restartProcesses(pods: readonly string[]): Promise<readonly string[]>;
  /** Restarts the systemd unit of the container runtime. Containers keep running. */
  restartRuntime(unit: string): Promise<void>;
  /** Removes the network devices of flannel, and makes the kubelet connect its pods again. */
  resetPodNetwork(): Promise<void>;
  /**
   * Stops the etcd member and moves its data aside.
   * @returns the new path of the data; undefined if it had none
   */
  discardMember(dataDir: string, time: string, damage: string): Promise<string | undefined>;
  /**
   * Hides manifests from the kubelet or shows them again. Manifests that are already in this state are skipped.
   * @param how `hide-everywhere` if the same happens on all control-plane nodes: with no API server left for their clients, the pods
   *   stop together and without a shutdown delay
   */
  moveManifests(how: 'hide' | 'hide-everywhere' | 'show', paths: readonly string[]): Promise<void>;
  /** Takes the API server out of service gracefully and waits until it has exited, or lets the kubelet start it again. */
  apiServer(what: 'stop' | 'start'): Promise<void>;
  /** Restarts the kubelet and deletes the state of the restore. */
  endRestore(): Promise<void>;
}

/** An agent whose disruptive methods can be called without a permit. */
export type CompleteAgent = Omit<NodeAgent, keyof Disruptions> & Disruptions;

export interface FactsRequest {
  /** Absolute paths to inspect in addition to those of the current revision; `/etc/x/**` means everything in /etc/x. */
  readonly paths: readonly string[];
  readonly etcdDataDir: string;
  readonly manifestsDir: string;
}

/** What this program installed on a node. */
export interface InstalledFiles {
  /** Paths of files, including manifests. */
  readonly files: readonly string[];
  /** Size of etcd data in bytes, by directory. */
  readonly data: ReadonlyMap<string, number>;
  /** The kubelet was configured by this program, and stops if it is removed. */
  readonly kubelet: boolean;
  readonly units: readonly string[];
  /** Paths of the copies of its user-data. */
  readonly userData: readonly string[];
  /** cloud-init has some of them, and would store them again. */
  readonly disablesCloudInit: boolean;
}

interface PendingUpload {
  /** The name in the bucket, without folder and file extension. */
  readonly name: string;
  /** Each file is named after the extension that it gets in the bucket. */
  readonly files: readonly TarFile[];
  readonly problem: string;
}

export interface TriedSnapshot {
  readonly revision: number;
  readonly keys: number;
}

/** A pod according to the disk of the node, which also works without an API server. */
export interface PodRun {
  /** Name with the node name as suffix: `etcd-cp1`, `default/static-web-cp1`. */
  readonly pod: string;
  /** For a static pod, it changes with the manifest. */
  readonly uid: string;
  readonly restarts: number;
}

export interface ContainerLog {
  readonly container: string;
  /** UID of its pod. */
  readonly uid: string;
  /** Number of restarts. */
  readonly attempt: number;
  /** Size of its log in bytes. */
  readonly size: number;
  readonly lines: readonly LogLine[];
}

export interface LogLine {
  /** RFC 3339, from the container runtime. */
  readonly time: string;
  readonly stream: 'stdout' | 'stderr';
  readonly text: string;
}

export interface SnapshotFile {
  /** Reads the snapshot from the start on each call; decrypts it if necessary. */
  readonly read: () => AsyncIterable<Buffer>;
  readonly size: number;
  /** Hex. */
  readonly sha256: string;
}

export interface RestoreOptions {
  readonly dataDir: string;
  /** Suffix for the name of the old data directory; no `/`. */
  readonly time: string;
  readonly member: string;
  readonly peerUrls: string;
  /** All members: `cp1=https://…,cp2=…` */
  readonly initialCluster: string;
  /** The same on all nodes, different for each restore. */
  readonly clusterToken: string;
  /** By how much to increase the revision. */
  readonly bump: number;
}

export interface ContainerLogsOptions {
  /** Maximum number of last lines for each container. */
  readonly lines: number;
  /** Logs of the run before the last restart. */
  readonly previous?: boolean;
  /** Only this container. */
  readonly container?: string | undefined;
  /** Logs from the previous call: returns everything after them, regardless of `lines`. */
  readonly after?: readonly ContainerLog[];
}

export interface ActivateOptions {
  readonly kubelet: KubeletAction;
  /** Do not restart the kubelet yet. The revision can be committed only after activating it again without this option. */
  readonly later?: boolean;
  /** The etcd member is a learner, so the API server is not started yet: `apiServer('start')` or the next activation does that. */
  readonly isLearner?: boolean | undefined;
  /** Files that are removed while the kubelet is stopped for its restart, also in a rollback. For a directory `pods`, its pods are stopped instead. */
  readonly staleFiles?: readonly string[];
  readonly guards?: RollbackGuards;
  /** Files that are not replaced by those of the revision. */
  readonly keptPaths?: readonly string[] | undefined;
  /** Installs only the files of containerd, and restarts it. */
  readonly onlyRuntime?: boolean;
  /** The node rolls back automatically if the revision is not committed within this time; 0 = never. */
  readonly confirmSeconds: number;
}

/** `reload`: daemon-reload and restart; `start`: daemon-reload, enable and start, or restart if it is running. */
export type KubeletAction = 'none' | 'restart' | 'reload' | 'start';

import type { openAgent, parseContainerLogs } from './open-agent.ts';

export interface FactsRequest {
  /** Absolute paths to inspect in addition to those of the current revision; `/etc/x/**` means everything in /etc/x. */
  readonly paths: readonly string[];
  readonly etcdDataDir: string;
  readonly manifestsDir: string;
}

/** Operations on a node. Each one runs `templates/node/node.sh` there. Throws BootstrapError. */
export type NodeAgent = ReturnType<typeof openAgent>;

/** What this program installed on a node. */
export type InstalledFiles = NonNullable<Awaited<ReturnType<NodeAgent['remains']>>>;
export type TriedSnapshot = Awaited<ReturnType<NodeAgent['trySnapshot']>>;
export type NodeImages = Awaited<ReturnType<NodeAgent['images']>>;
/** A pod according to the disk of the node, which also works without an API server. */
export type PodRun = Awaited<ReturnType<NodeAgent['pods']>>[number];
export type ContainerLog = ReturnType<typeof parseContainerLogs>[number];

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
  /** The node rolls back automatically if the revision is not committed within this time; 0 = never. */
  readonly confirmSeconds: number;
}

/** `reload`: daemon-reload and restart; `start`: daemon-reload, enable and start, or restart if it is running. */
export type KubeletAction = 'none' | 'restart' | 'reload' | 'start';

import type { Cluster, NodeFile, Patch, StaticPodSource } from '../cluster.ts';
import type { MergedFile } from '../sections/user-data.ts';

/** What `contents.ts` has read from the files that the cluster file refers to. `build-cluster.ts` distributes it to the nodes. */

export interface ForNodes {
  /** The names of the nodes to which it applies; undefined = all. */
  readonly nodes: readonly string[] | undefined;
}

interface StaticPodEntry extends ForNodes {
  readonly source: StaticPodSource;
  /** true: stopped on all nodes; or only on the listed ones. */
  readonly stopped: boolean | readonly string[];
}

/** The contents of `patches`, `files` and `staticPods` after their sources were read. */
export interface SpecContents {
  readonly patches: readonly (Patch & ForNodes)[];
  readonly files: readonly (NodeFile & ForNodes)[];
  readonly staticPods: readonly StaticPodEntry[];
  readonly sources: Cluster['sources'];
  /** Checked contents of ssh configuration files by absolute path. ssh uses them instead of the files. */
  readonly sshConfigs: ReadonlyMap<string, string>;
  readonly packages: {
    /** The text of the repository's key; '' if none is configured. */
    readonly key: string;
    /** Absolute paths of the `source`s that are files. */
    readonly files: ReadonlyMap<string, string>;
  };
  /** The CA files and the user's settings for containerd, by their names in the cluster file. */
  readonly cas: ReadonlyMap<string, string>;
  readonly containerdConfigs: ReadonlyMap<string, string>;
  /** The files of all `userData.merge` lists. */
  readonly merged: readonly MergedFile[];
  /** Absolute path of the offline bundle. */
  readonly bundle: string | undefined;
}

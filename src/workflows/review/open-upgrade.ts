import { dirname, relative } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import type { ClusterDirectory } from '../../operation/cluster-directory.ts';
import { BootstrapError } from '../../util/errors.ts';
import { readingGit, workTreeRoot } from '../../util/git.ts';
import { runProgram } from '../../util/run-program.ts';
import { readBaseFiles } from './base-files.ts';
import { loadBase, type OpenWorkspace } from './load-base.ts';
import { openRevision, type Revision } from './revision.ts';

/** `unknown`: the clone is shallow, or an earlier commit cannot be loaded. */
export type UpgradeInHistory =
  { readonly state: 'open'; readonly from: string } | { readonly state: 'none' } | { readonly state: 'unknown' };

/** How many earlier versions of a cluster are loaded. */
const MAX_COMMITS = 30;

/**
 * Whether a commit has raised the minor version, and no later one has finished that upgrade. `apply --frozen` records it in no file.
 * @param base the cluster of the revision
 */
export async function findOpenUpgrade(
  revision: Revision,
  head: ClusterDirectory,
  base: Cluster,
  openWorkspace: OpenWorkspace,
): Promise<UpgradeInHistory> {
  if (base.upgradedFrom) return { state: 'open', from: base.upgradedFrom.text };
  if (base.isUpgradeFinished) return { state: 'none' };

  try {
    for await (const { version, upgradedFrom, isUpgradeFinished } of earlierClusters(revision, head, openWorkspace)) {
      if (version.minor === base.version.minor - 1) return { state: 'open', from: version.text };
      // `upgrade --finish` removes spec.upgrade.from
      if (version.minor !== base.version.minor || upgradedFrom || isUpgradeFinished) return { state: 'none' };
    }
    return { state: 'none' };
  } catch (error) {
    if (error instanceof BootstrapError) return { state: 'unknown' };
    throw error;
  }
}

/**
 * The cluster in the revision, and before each commit that has changed its files, back to its creation.
 * @throws BootstrapError if the history is incomplete or too long
 */
async function* earlierClusters({ root, commit }: Revision, head: ClusterDirectory, openWorkspace: OpenWorkspace) {
  const { space } = head;
  const git = async (...words: readonly string[]) => {
    const { stdout } = await runProgram([...readingGit(root), '--literal-pathspecs', ...words]);
    return String(stdout).trim();
  };

  for (let name = commit, loaded = 0; loaded < MAX_COMMITS; loaded++) {
    const revision = await openRevision(name, root, space.show);
    try {
      const files = await readBaseFiles(revision, space);
      if (!files) return;
      const found = await loadBase(revision, head, files, openWorkspace);
      if ('errors' in found) break;
      yield found.loaded.cluster;

      const read = [...files.contents.keys(), ...files.links.keys()];
      // the history has only the commits of a submodule, not its files
      const submodules = new Set(read.flatMap((path) => workTreeRoot(dirname(path)) ?? []));
      const paths = [...read, ...submodules].map((path) => relative(root, path)).filter(Boolean);
      const changed = await git('rev-list', '-1', '--first-parent', name, '--', ...paths);
      // unlike `rev-list`, the commit object also names a parent that a shallow clone lacks
      const [, parent] = /^tree \w+\nparent (\w+)/.exec(await git('cat-file', 'commit', changed)) ?? [];
      if (!parent) return;
      name = parent;
    } finally {
      revision.close();
    }
  }
  throw new BootstrapError('failed', 'the history of the cluster cannot be read');
}

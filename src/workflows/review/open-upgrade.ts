/**
 * For `plan --base` (see review.ts): searches the git history for an upgrade that is still "open", so that the nodes
 * still emulate the previous minor version.
 */

import { dirname, relative } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import { BootstrapError } from '../../util/errors.ts';
import { readingGit, workTreeRoot } from '../../util/git.ts';
import { runProgram } from '../../util/run-program.ts';
import { type BaseFiles, readBaseFiles } from './base-files.ts';
import { loadBase, type OpenWorkspace } from './load-base.ts';
import { openRevision, type Revision } from './revision.ts';

/** `unknown`: the clone is shallow, or an earlier commit cannot be loaded. */
export type UpgradeInHistory =
  { readonly state: 'open'; readonly from: string } | { readonly state: 'none' } | { readonly state: 'unknown' };

/** How many earlier versions of a cluster are loaded. */
const MAX_COMMITS = 30;

/** For `git log -G`: a line with a version, spec.upgrade, a profile, a submodule, or the start of a cluster file. */
const MAY_CHANGE_VERSION = '1\\.[0-9]{2}|upgrade|profiles|extends|^ *- [^:]*$|^Subproject|bootstrap/v1';

interface Base {
  readonly revision: Revision;
  readonly files: BaseFiles;
  readonly cluster: Cluster;
}

/**
 * Whether a commit has raised the minor version, and no later one has finished that upgrade. Unless spec.upgrade tells, no
 * file records this, so the earlier commits are loaded.
 */
export async function findOpenUpgrade(
  base: Base,
  head: ClusterDirectory,
  open: OpenWorkspace,
): Promise<UpgradeInHistory> {
  const { cluster } = base;
  if (cluster.upgradedFrom) return { state: 'open', from: cluster.upgradedFrom.text };
  if (cluster.isUpgradeFinished) return { state: 'none' };

  try {
    for await (const { version, upgradedFrom, isUpgradeFinished } of earlierClusters(base, head, open)) {
      if (version.minor === cluster.version.minor - 1) return { state: 'open', from: version.text };
      // `upgrade --finish` removes spec.upgrade.from
      if (version.minor !== cluster.version.minor || upgradedFrom || isUpgradeFinished) return { state: 'none' };
    }
    return { state: 'none' };
  } catch (error) {
    if (error instanceof BootstrapError) return { state: 'unknown' };
    throw error;
  }
}

/**
 * The cluster before each commit that may have changed its version, back to its creation.
 * @throws BootstrapError if the history is incomplete or too long
 */
async function* earlierClusters(base: Base, head: ClusterDirectory, open: OpenWorkspace) {
  let current = base;
  for (let loaded = 0; loaded < MAX_COMMITS; loaded++) {
    const parent = await commitBeforeChange(current);
    if (!parent) return;

    const revision = await openRevision(parent, base.revision.root, head.workspace.show);
    try {
      const files = await readBaseFiles(revision, head.workspace);
      if (!files) return;
      const found = await loadBase(revision, head, files, open);
      if ('errors' in found) break;
      current = { revision, files, cluster: found.config.cluster };
      yield current.cluster;
    } finally {
      revision.close();
    }
  }
  throw new BootstrapError('failed', 'the history of the cluster cannot be read');
}

/**
 * The parent of the last commit that may have changed the cluster's version. '' or undefined if there is no such commit or
 * parent.
 */
async function commitBeforeChange({ revision: { root, commit }, files, cluster }: Base): Promise<string | undefined> {
  const git = async (...words: readonly string[]) => {
    const { stdout } = await runProgram([...readingGit(root), '--literal-pathspecs', ...words]);
    return String(stdout).trim();
  };

  const read = [...files.contents.keys(), ...files.links.keys()];
  // the history has only the commits of a submodule, not its files
  const submodules = new Set(read.flatMap((path) => workTreeRoot(dirname(path)) ?? []));
  const paths = [...read, ...submodules].map((path) => relative(root, path)).filter(Boolean);
  // a template can choose the version by any value
  const isComputed = cluster.layers.some(({ template }) => template?.text.includes('kubernetesVersion'));
  const filter = isComputed || files.links.size ? [] : ['--no-textconv', `-G${MAY_CHANGE_VERSION}`];
  const log = ['log', '-1', '--format=%H', '--no-patch', '--no-show-signature', '--first-parent'];
  const changed = await git(...log, ...filter, commit, '--', ...paths);

  // unlike `log`, the commit object also names a parent that a shallow clone lacks
  return changed && /^tree \w+\nparent (\w+)/.exec(await git('cat-file', 'commit', changed))?.[1];
}

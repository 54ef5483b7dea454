/** For `plan --base` (see review.ts): loads the "base", which is the cluster as the git revision describes it. */

import { basename, dirname, isAbsolute, join, resolve } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { realPath, whyNotRead } from '../../config/read/allowed-paths.ts';
import { textOf } from '../../config/read/read-file.ts';
import { asStrings, at, type MapTree } from '../../config/tree.ts';
import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import { listAddonFiles } from '../../directory/load/addons.ts';
import { checkAvailableParts, type ReviewedCluster } from '../../directory/load/for-review.ts';
import { loadUnchecked, type UncheckedCluster } from '../../directory/load/load-cluster.ts';
import { ENCRYPTABLE_FIELDS, referencesIn } from '../../directory/own-files.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { BootstrapError, describeDiagnostic, diagnosticsOf, placedError } from '../../util/errors.ts';
import { disposableRunDir } from '../../util/run-program.ts';
import { type BaseFiles, isBelow } from './base-files.ts';
import { asSources, withWithheldFiles, writeCopy } from './copy.ts';
import { findOutdatedPools, type OutdatedPool } from './pools.ts';
import type { Revision } from './revision.ts';

/** Creates the workspace of a cluster directory, with the profiles next to it. */
export type OpenWorkspace = (paths: { readonly dir: string; readonly file: string }) => Workspace;

export interface BaseCluster {
  readonly config: ReviewedCluster;
  /** The files in `addons/` by name, with their paths in the working tree. */
  readonly addons: ReadonlyMap<string, string>;
  readonly pools: readonly OutdatedPool[];
}

/** The cluster of the revision cannot be rendered. */
export interface InvalidBase {
  readonly errors: readonly string[];
}

const withoutPackages = (spec: MapTree): MapTree => ({
  ...spec,
  entries: new Map([...spec.entries].filter(([field]) => field !== 'packages')),
});

/** The files that a cluster names and may read, without bundles and packages: they are large, and no rendered file depends on them. */
export function namedFiles(workspace: Workspace, { spec }: Cluster): readonly string[] {
  const base = dirname(workspace.clusterFile);
  const named = [...referencesIn(withoutPackages(spec))].filter(
    ([field, name]) => field !== 'chart' || /\.tgz$/.test(name),
  );
  // a source may be encrypted in the revision, in the working tree, or in both
  const names = named.flatMap(([field, name]) => (ENCRYPTABLE_FIELDS.includes(field) ? [name, `${name}.age`] : name));
  return [...new Set(names.map((name) => resolve(base, name)))].filter(
    (path) => workspace.trusted || !whyNotRead(path, workspace.dir, base),
  );
}

/**
 * Loads the cluster of a revision from a private copy of its files. The copy has no keys, and exists only during this call.
 */
export async function loadBase(
  { root }: Revision,
  { workspace, config: head }: ClusterDirectory,
  files: BaseFiles,
  openWorkspace: OpenWorkspace,
  set: readonly string[] = [],
): Promise<BaseCluster | InvalidBase> {
  using tempDir = disposableRunDir(process.env['XDG_RUNTIME_DIR']);
  const temp = tempDir.path;
  try {
    const copy = { temp, root, workspace, files, head: head.cluster };
    const load = async () => {
      const withheld = writeCopy(copy);
      const copyWorkspace = openWorkspace({ dir: join(temp, workspace.dir), file: join(temp, workspace.clusterFile) });
      const text = textOf(files.read(workspace.clusterFile) ?? Buffer.alloc(0), workspace.show(workspace.clusterFile));
      const unchecked = await loadUnchecked(copyWorkspace, { set }, { text, sources: asSources(withheld, copy) });
      return { copyWorkspace, withheld, unchecked };
    };

    // only the loaded cluster shows which other files it names
    let { copyWorkspace, withheld, unchecked } = await load();
    rejectAbsolutePaths(root, unchecked.cluster);
    const countFiles = () => files.contents.size + files.oversized.size;
    const known = countFiles();
    const inCopy = namedFiles(copyWorkspace, unchecked.cluster).filter((path) => isBelow(temp, path));
    await files.add(inCopy.map((path) => path.slice(temp.length)));
    if (countFiles() > known) ({ copyWorkspace, withheld, unchecked } = await load());

    const addons = listAddonFiles(copyWorkspace).map(([name, { path }]) => [name, path.slice(temp.length)] as const);
    const restored = { ...unchecked, cluster: withWithheldFiles(unchecked.cluster, withheld) };
    const config = await checkBase(workspace, withBundledPackages(restored, head.cluster));
    const pools = await findOutdatedPools(
      { workspace: copyWorkspace, config },
      { workspace, config: head },
      !withheld.length,
    );
    return { config, addons: new Map(addons), pools };
  } catch (error) {
    if (!(error instanceof BootstrapError) || error.code === 'failed') throw error;

    // messages name paths in the temporary copy; show those of the working tree instead
    const pathInCopy = new RegExp(`[^\\s"]*${basename(temp)}(/[^\\s:"]*)`, 'g');
    const errors = diagnosticsOf(error).filter(({ severity }) => severity === 'error');
    return {
      errors: errors.map((each) => describeDiagnostic(each).replace(pathInCopy, (_, path) => workspace.show(path))),
    };
  }
}

/**
 * Rejects absolute paths into the repository. From the copy, they would still lead to the working tree, and hide the
 * changes of their files.
 */
function rejectAbsolutePaths(root: string, { spec, layers }: Cluster): void {
  const names = [
    ...asStrings(at(spec, ['profiles'])),
    ...layers.flatMap((layer) => layer.extends.map(({ name }) => name)),
    ...[...referencesIn(withoutPackages(spec))].map(([, name]) => name),
  ];
  const absolute = names.find((name) => isAbsolute(name) && isBelow(root, realPath(name)));
  if (absolute)
    throw placedError(
      undefined,
      `${absolute} is an absolute path, so it leads to the working tree`,
      'make it relative',
    );
}

/**
 * Checks the base leniently: a cluster may run with settings that this version rejects, and the edit may be their
 * correction. Errors about package files are dropped, because the copy lacks those files.
 */
function checkBase(workspace: Workspace, unchecked: UncheckedCluster): Promise<ReviewedCluster> {
  const diagnostics = unchecked.diagnostics.filter(
    ({ at }) => !/^spec\.packages\..*\b(?:source|key)$/.test(at?.path ?? ''),
  );
  return checkAvailableParts(workspace, {
    ...unchecked,
    diagnostics,
    context: { ...unchecked.context, keepsSettings: true },
  });
}

/** The copy has no bundle, so it is assumed to have packages if that of the working tree does. */
function withBundledPackages(unchecked: UncheckedCluster, head: Cluster): UncheckedCluster {
  const { cluster } = unchecked;
  const isBundled = cluster.bundle && !cluster.packages && head.packages?.kubelet.kind === 'bundle';
  return isBundled ? { ...unchecked, cluster: { ...cluster, packages: head.packages } } : unchecked;
}

import { randomUUID } from 'node:crypto';
import { existsSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import { whyNotRead } from '../../config/read/allowed-paths.ts';
import { lenientText, textOf } from '../../config/read/read-file.ts';
import { makeRunDir, removeRunDir } from '../../machines/run-program.ts';
import { listAddonFiles } from '../../operation/load-addons.ts';
import { loadUnchecked, type UncheckedCluster, type Workspace } from '../../operation/load-cluster.ts';
import { checkAvailableParts, type ReviewedCluster } from '../../operation/load-for-review.ts';
import { referencesIn } from '../../operation/own-files.ts';
import { BootstrapError, describeDiagnostic, diagnosticsOf } from '../../util/errors.ts';
import { holdsKey } from '../../util/secret.ts';
import type { BaseFiles } from './base-files.ts';
import type { Revision } from './revision.ts';

/** Creates the workspace of a cluster directory, with the profiles next to it. */
export type OpenWorkspace = (paths: { readonly dir: string; readonly file: string }) => Workspace;

export interface BaseCluster {
  readonly loaded: ReviewedCluster;
  /** The files in `addons/` by name, with their paths in the working tree. */
  readonly addons: ReadonlyMap<string, string>;
}

/** The cluster of the revision cannot be rendered. */
export interface InvalidBase {
  readonly errors: readonly string[];
}

/** The files that a cluster names and may read, without bundles and packages: they are large, and no rendered file depends on them. */
export function namedFiles(space: Workspace, { spec }: Cluster): readonly string[] {
  const base = dirname(space.clusterFile);
  const entries = new Map([...spec.entries].filter(([field]) => field !== 'packages'));
  const named = [...referencesIn({ ...spec, entries })].filter(
    ([field, name]) => field !== 'chart' || /\.tgz$/.test(name),
  );
  return [...new Set(named.map(([, name]) => resolve(base, name)))].filter(
    (path) => space.trusted || !whyNotRead(path, space.dir, base),
  );
}

/**
 * Loads the cluster of a revision from a private copy of its files. The copy has no keys, and exists only during this call.
 * @param space in the working tree
 */
export async function loadBase(
  revision: Revision,
  space: Workspace,
  files: BaseFiles,
  openWorkspace: OpenWorkspace,
): Promise<BaseCluster | InvalidBase> {
  const temp = makeRunDir(process.env['XDG_RUNTIME_DIR']);
  try {
    const copy = newCopy(temp, revision, space, files);
    const load = async () => {
      copy.write();
      const copySpace = openWorkspace({ dir: join(temp, space.dir), file: join(temp, space.clusterFile) });
      const text = textOf(files.read(space.clusterFile) ?? Buffer.alloc(0), space.show(space.clusterFile));
      return { copySpace, unchecked: await loadUnchecked(copySpace, {}, { text, sources: copy.withheldSources() }) };
    };

    // only the loaded cluster shows which other files it names
    let { copySpace, unchecked } = await load();
    const known = files.contents.size;
    await files.add(namedFiles(space, unchecked.cluster));
    if (files.contents.size > known) ({ copySpace, unchecked } = await load());

    const addons = listAddonFiles(copySpace).map(([name, { path }]) => [name, path.slice(temp.length)] as const);
    return { loaded: await checkBase(space, copy.restore(unchecked)), addons: new Map(addons) };
  } catch (error) {
    if (!(error instanceof BootstrapError) || error.code === 'failed') throw error;

    const inCopy = new RegExp(`[^\\s"]*${basename(temp)}(/[^\\s:"]*)`, 'g');
    const errors = diagnosticsOf(error).filter(({ severity }) => severity === 'error');
    return { errors: errors.map((each) => describeDiagnostic(each).replace(inCopy, (_, path) => space.show(path))) };
  } finally {
    removeRunDir(temp);
  }
}

/** A cluster may run with settings that this version rejects, and the edit may be their correction. */
function checkBase(space: Workspace, unchecked: UncheckedCluster): Promise<ReviewedCluster> {
  const diagnostics = unchecked.diagnostics.filter(
    ({ at }) => !/^spec\.packages\..*\b(?:source|key)$/.test(at?.path ?? ''),
  );
  return checkAvailableParts(space, {
    ...unchecked,
    diagnostics,
    context: { ...unchecked.context, keepsSettings: true },
  });
}

/** Files are stored at their absolute paths below `temp`, so that relative paths lead to the same files as in the working tree. */
function newCopy(temp: string, { root }: Revision, space: Workspace, files: BaseFiles) {
  /** Files that are only in memory, by the text that the copy has instead. */
  const withheld = new Map<string, { readonly path: string; readonly content: Buffer }>();

  const contentOnDisk = (path: string, content: Buffer): Buffer | string => {
    // these are not read from the copy
    if (path === space.clusterFile || /\.tgz$/.test(path)) return '';

    const text = content.toString('latin1');
    const isProfileOrTemplate = path.endsWith('.hbs') || /^kind: *["']?Profile/m.test(text);
    if (isProfileOrTemplate || !holdsKey(text)) return content;

    // these two words give a file the mode of a key
    const placeholder = `# ${randomUUID()} stands for a ${text.includes('PRIVATE KEY') ? 'PRIVATE KEY' : 'secret'}\n`;
    withheld.set(placeholder, { path, content });
    return placeholder;
  };

  const create = (path: string, write: (target: string) => void) => {
    const target = join(temp, path);
    mkdirSync(dirname(target), { recursive: true, mode: 0o700 });
    if (!written.has(path)) write(target);
    written.add(path);
  };
  const written = new Set<string>();

  const restoreNode = (node: ClusterNode): ClusterNode => ({
    ...node,
    files: node.files.map((file) => ({
      ...file,
      content: withheld.get(String(file.content))?.content ?? file.content,
    })),
  });

  return {
    write(): void {
      // profiles by path must be in a work tree
      for (const dir of [join(root, '.git'), space.dir]) mkdirSync(join(temp, dir), { recursive: true, mode: 0o700 });
      for (const [path, content] of files.contents)
        create(path, (target) => writeFileSync(target, contentOnDisk(path, content), { mode: 0o600, flag: 'wx' }));
      for (const [path, to] of files.links)
        create(path, (target) => existsSync(target) || symlinkSync(join(temp, to), target));
    },

    withheldSources: () =>
      new Map(
        [...withheld.values()].map(({ path, content }) => [
          join(temp, path),
          { file: space.show(path), text: lenientText(content) },
        ]),
      ),

    restore(unchecked: UncheckedCluster): UncheckedCluster {
      if (!withheld.size) return unchecked;
      const { cluster } = unchecked;
      const controlPlaneNodes = cluster.controlPlaneNodes.map(restoreNode);
      return { ...unchecked, cluster: { ...cluster, controlPlaneNodes, workers: cluster.workers.map(restoreNode) } };
    },
  };
}

import { randomUUID } from 'node:crypto';
import { existsSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { allNodes, type Cluster, type ClusterNode } from '../../config/cluster.ts';
import { lenientText } from '../../config/read/read-file.ts';
import { asText, at, type Tree } from '../../config/tree.ts';
import type { UncheckedCluster, Workspace } from '../../operation/load-cluster.ts';
import { referencesIn } from '../../operation/own-files.ts';
import { holdsKey } from '../../util/secret.ts';
import { type BaseFiles, isBelow } from './base-files.ts';

interface CopyInput {
  /** Of the work tree. */
  readonly root: string;
  readonly space: Workspace;
  readonly files: BaseFiles;
  /** The cluster in the working tree, which shows what its files are used for. */
  readonly head: Cluster;
}

/**
 * The files of a revision in the directory `temp`, at their absolute paths, so that relative paths lead to the same files as in the
 * working tree. Secret files stay in memory: the copy has placeholders, which `restore` replaces in the loaded cluster.
 */
export function newCopy(temp: string, input: CopyInput) {
  const { root, space, files } = input;
  const useOf = fileUses(input);
  /** By the text of their placeholders. */
  const withheld = new Map<string, { readonly path: string; readonly content: Buffer }>();
  const written = new Set<string>();

  const contentOnDisk = (path: string, content: Buffer): Buffer | string => {
    const use = useOf(path, content);
    if (use !== 'secret') return use === 'listed' ? '' : content;

    // these two words give a file the mode of a key
    const placeholder = `# ${randomUUID()} stands for a ${content.includes('PRIVATE KEY') ? 'PRIVATE KEY' : 'secret'}\n`;
    withheld.set(placeholder, { path, content });
    return placeholder;
  };

  const create = (path: string, write: (target: string) => void) => {
    if (written.has(path)) return;
    written.add(path);

    const target = join(temp, path);
    mkdirSync(dirname(target), { recursive: true, mode: 0o700 });
    if (!existsSync(target)) write(target);
  };

  const restoreNode = (node: ClusterNode): ClusterNode => ({
    ...node,
    files: node.files.map((file) => ({
      ...file,
      content: withheld.get(String(file.content))?.content ?? file.content,
    })),
  });

  return {
    /** Also writes the files that were added since the last call. */
    write(): void {
      // profiles by path must be in a work tree
      for (const dir of [join(root, '.git'), space.dir]) mkdirSync(join(temp, dir), { recursive: true, mode: 0o700 });
      for (const [path, content] of files.contents)
        create(path, (target) => writeFileSync(target, contentOnDisk(path, content), { mode: 0o600, flag: 'wx' }));
      for (const [path, to] of files.links) create(path, (target) => symlinkSync(join(temp, to), target));
      // files in `common/` may only be named if it exists
      create(join(dirname(space.dir), 'common'), (target) => mkdirSync(target));
    },

    isComplete: () => !withheld.size,

    /** For the manifests of static pods. */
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

/** `listed`: only its name is read from the copy. */
type FileUse = 'read' | 'listed' | 'secret';

function fileUses({ space, files, head }: CopyInput): (path: string, content: Buffer) => FileUse {
  const pathsOf = (names: readonly string[]) => new Set(names.map((name) => resolve(dirname(space.clusterFile), name)));
  const references = [...referencesIn(head.spec)];
  const named = pathsOf(references.map(([, name]) => name));
  const ofCharts = pathsOf(
    references.filter(([field]) => /^(?:chart|valuesFiles)$/.test(field)).map(([, name]) => name),
  );

  const patches = at(head.spec, ['patches']);
  const settings = references.filter(([field]) => /^(?:caFile|config)$/.test(field));
  const parsed = pathsOf([...settings, ...(patches ? referencesIn(patches) : [])].map(([, name]) => name));

  const secretFiles = allNodes(head).flatMap((node) => node.files.filter(({ sensitive }) => sensitive));
  const sensitive = pathsOf(
    secretFiles.flatMap((file) => ('kind' in file.at ? (asText(at(file.at as Tree, ['source'])) ?? []) : [])),
  );
  const addonFolders = [join(space.dir, 'addons'), join(dirname(space.dir), 'common/addons')];

  return (path, content) => {
    const isAddon = !named.has(path) && addonFolders.some((folder) => isBelow(folder, path));
    if (path === space.clusterFile || isAddon || ofCharts.has(path)) return 'listed';

    const text = content.toString('latin1');
    const isOfProfile = /\.(?:hbs|schema\.\w+)$/.test(path) || /^kind: *["']?Profile/m.test(text);
    if (isOfProfile || parsed.has(path)) return 'read';
    return holdsKey(text) || sensitive.has(path) || files.borrowed.has(path) ? 'secret' : 'read';
  };
}

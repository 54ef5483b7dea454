/**
 * For `plan --base` (see review.ts): the loader reads files from disk, so the git revision is copied to a temporary
 * directory. This file keeps secrets out of that copy. It does not decide what a review prints: without-secrets.ts
 * does.
 */

import { lstatSync, mkdirSync, symlinkSync, truncateSync, writeFileSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import { decodeText } from '../../config/read/read-file.ts';
import { statedSensitive } from '../../config/read/secret-contents.ts';
import type { GivenSources } from '../../config/read/sources.ts';
import { isSecret, secrecyOf } from '../../config/secrecy/secrecy.ts';
import { at, type Tree } from '../../config/tree.ts';
import { referencesIn } from '../../directory/own-files.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { sha256 } from '../../util/sha256.ts';
import { type BaseFiles, isBelow } from './base-files.ts';

interface CopyInput {
  /** Files keep their absolute paths below it, so that relative paths lead to the same files as in the working tree. */
  readonly temp: string;
  /** The top folder of the git work tree. */
  readonly root: string;
  readonly workspace: Workspace;
  readonly files: BaseFiles;
  /** The cluster in the working tree, which shows what its files are used for. */
  readonly head: Cluster;
}

/** A secret file that stays in memory. */
export interface WithheldFile {
  /** In the working tree. */
  readonly path: string;
  readonly content: Buffer;
  /** The text that the copy has instead. */
  readonly placeholder: string;
}

/** What the copy gets: an empty file, the real content, or a placeholder while the content stays in memory (`withheld`). */
type Treatment = 'empty' | 'copied' | 'withheld';

/** The first rule that matches decides. */
function treatmentOf(path: string, content: Buffer, uses: FileUses): Treatment {
  // these are compared in memory, so only their names are needed
  if (path === uses.clusterFile || uses.ofCharts.has(path) || uses.isAddon(path)) return 'empty';
  if (uses.decryptedCopies.has(path)) return 'empty';

  if (path.endsWith('.age')) return 'copied';

  // the loader must parse these, so it cannot do with a placeholder
  const text = content.toString('latin1');
  const isTemplateOrSchema = /\.(?:hbs|schema\.\w+)$/.test(path);
  const isProfile = /^kind: *["']?Profile/m.test(text);
  if (isTemplateOrSchema || isProfile || uses.patchesAndSettings.has(path)) return 'copied';

  if (uses.secretSources.has(path) || uses.notInGit.has(path) || isSecret({ kind: 'file', path, content }))
    return 'withheld';
  return 'copied';
}

/** What a cluster uses its files for, by their absolute paths. */
interface FileUses {
  readonly clusterFile: string;
  /** Archives and values files. */
  readonly ofCharts: ReadonlySet<string>;
  /** It is in a folder `addons/`, and no field names it. */
  readonly isAddon: (path: string) => boolean;
  /** Patches, `caFile`s and the configuration of containerd. */
  readonly patchesAndSettings: ReadonlySet<string>;
  readonly secretSources: ReadonlySet<string>;
  /** Ignored or encrypted files, which were taken from the working tree. */
  readonly notInGit: ReadonlySet<string>;
  readonly decryptedCopies: ReadonlySet<string>;
}

function fileUses({ workspace, files, head }: CopyInput): FileUses {
  const toPath = (name: string) => resolve(dirname(workspace.clusterFile), name);
  const pathsIn = (tree: Tree | undefined, fields = /./) =>
    [...(tree ? referencesIn(tree) : [])].filter(([field]) => fields.test(field)).map(([, name]) => toPath(name));

  const namedByFields = new Set(pathsIn(head.spec));
  const addonFolders = [join(workspace.dir, 'addons'), join(dirname(workspace.dir), 'common/addons')];

  return {
    clusterFile: workspace.clusterFile,
    ofCharts: new Set(pathsIn(head.spec, /^(?:chart|valuesFiles)$/)),
    isAddon: (path) => !namedByFields.has(path) && addonFolders.some((folder) => isBelow(folder, path)),
    patchesAndSettings: new Set([...pathsIn(at(head.spec, ['patches'])), ...pathsIn(head.spec, /^(?:caFile|config)$/)]),
    secretSources: new Set(head.sources.filter((source) => source.isSecret).map(({ path }) => path)),
    notInGit: files.borrowed,
    decryptedCopies: new Set(
      [...files.borrowed].filter((path) => head.sources.some((each) => each.path === path && each.state !== 'plain')),
    ),
  };
}

/**
 * The text in place of a secret file. It is derived from the random name of the temporary directory, so no real file has
 * it.
 */
function placeholderOf(temp: string, path: string, content: Buffer): string {
  // the words PRIVATE KEY give a file the mode of a key
  const kind = secrecyOf({ kind: 'file', path, content }) === 'certain' ? 'PRIVATE KEY' : 'secret';
  return `# ${sha256(basename(temp) + path)} stands for a ${kind}\n`;
}

/**
 * Writes the files that the copy does not have yet.
 * @returns all files that it has placeholders for
 */
export function writeCopy(input: CopyInput): readonly WithheldFile[] {
  const { temp, root, workspace, files } = input;
  const makeFolder = (path: string) => mkdirSync(join(temp, path), { recursive: true, mode: 0o700 });
  const create = (path: string, write: (target: string) => void) => {
    makeFolder(dirname(path));
    if (!lstatSync(join(temp, path), { throwIfNoEntry: false })) write(join(temp, path));
  };
  const createFile = (path: string, content: Buffer | string) =>
    create(path, (target) => writeFileSync(target, content, { mode: 0o600, flag: 'wx' }));

  // the loader accepts a profile that is named by its path only inside a git work tree, so the copy must look like one
  makeFolder(join(root, '.git'));
  makeFolder(workspace.dir);

  const uses = fileUses(input);
  const withheld: WithheldFile[] = [];
  for (const [path, content] of files.contents) {
    const treatment = treatmentOf(path, content, uses);
    const placeholder = treatment === 'withheld' ? placeholderOf(temp, path, content) : '';
    if (placeholder) withheld.push({ path, content, placeholder });
    createFile(path, treatment === 'copied' ? content : placeholder);
  }

  // sparse files, which the loader rejects by their size if it needs them
  for (const [path, size] of files.oversized) {
    createFile(path, '');
    truncateSync(join(temp, path), size);
  }

  for (const [path, to] of files.links) create(path, (target) => symlinkSync(join(temp, to), target));
  // files in `common/` may only be named if it exists
  create(join(dirname(workspace.dir), 'common'), (target) => mkdirSync(target));
  return withheld;
}

/** The withheld files for the loader, which takes the manifests of static pods from memory. */
export const asSources = (withheld: readonly WithheldFile[], { temp, workspace }: CopyInput): GivenSources =>
  new Map(
    withheld.map(({ path, content }) => [join(temp, path), { file: workspace.show(path), text: decodeText(content) }]),
  );

/** Replaces the placeholders in the `files` of a cluster that was loaded from the copy. */
export function withWithheldFiles(cluster: Cluster, withheld: readonly WithheldFile[]): Cluster {
  if (!withheld.length) return cluster;

  const contents = new Map(withheld.map(({ placeholder, content }) => [placeholder, content]));
  const restore = (node: ClusterNode): ClusterNode => ({
    ...node,
    files: node.files.map((file) => {
      const content = contents.get(String(file.content));
      if (!content) return file;

      const sensitive = statedSensitive(file.at as Tree);
      const looksSecret = file.looksSecret || isSecret({ kind: 'file', path: file.path, content, sensitive });
      return { ...file, content, looksSecret };
    }),
  });
  return {
    ...cluster,
    controlPlaneNodes: cluster.controlPlaneNodes.map(restore),
    workers: cluster.workers.map(restore),
  };
}

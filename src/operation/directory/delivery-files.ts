import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { comparedPaths, readerOf } from '../../changes/settings.ts';
import { allNodes } from '../../config/cluster.ts';
import type { NodeFile, NodeFiles } from '../../node-files/node-files.ts';
import { effectWord, inPlacingOrder } from '../../node-files/revision-index.ts';
import { GENERATIONS, type Generation, generationsText, readGenerations } from '../../pki/records/generation.ts';
import { isEncrypted, openPlainStore } from '../../pki/store.ts';
import { DELIVERY, renderedFile } from '../../publish/directory.ts';
import { MANIFESTS } from '../../render/layout.ts';
import { ROOT } from '../../render/node-files.ts';
import { hasAsset, RECIPES, readAsset } from '../../util/assets.ts';
import { makeDirectory, removeFiles, writeFilesAtomic } from '../../util/atomic-file.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { sha256 } from '../../util/sha256.ts';
import type { ClusterDirectory } from '../cluster-directory.ts';
import type { Workspace } from '../load-cluster.ts';

/** Lists the names of the control-plane nodes. It exists only next to complete files. */
export const CONTROL_PLANE_LIST = 'control-plane';

/** Only in a directory of `render --out`: the digest of the `nodes/` that it is a copy of. */
export const COPY_OF = 'copy-of';

/** The files of `.delivery/` by name. */
type DeliveryTexts = Map<string, string>;

/**
 * Writes `nodes/.delivery/`: the recipes, and file lists and a script per node, for users who copy `nodes/` to the machines
 * (docs/guides/deliver-files.md). The scripts contain the file modes, because git, archives and a umask change the modes in `nodes/`.
 * @param fileSets the file sets that were just written to `nodes/`
 */
export async function writeDeliveryFiles(directory: ClusterDirectory, fileSets: readonly NodeFiles[]): Promise<void> {
  const { space, loaded } = directory;
  const root = join(space.dir, 'nodes');
  if (!existsSync(root)) return;

  // with encrypted keys, nodes/ contains no keys, and delivering only the certificates would break the nodes
  if (isEncrypted(join(space.dir, 'pki'))) return writeDeliveryTexts(root, sharedTexts(space));

  const texts = loaded.context.onlyCertificates
    ? renewedTexts(directory, fileSets)
    : deliveryTexts(directory, fileSets);
  const others = allNodes(loaded.cluster).map(({ name }) => name);
  await writeDeliveryTexts(root, texts, new Set(others));
}

/** @param kept nodes whose files stay, although they are not in `texts` */
export async function writeDeliveryTexts(root: string, texts: DeliveryTexts, kept = new Set<string>()): Promise<void> {
  const folder = join(root, DELIVERY);
  await makeDirectory(folder, 0o700);
  const changed = [...texts]
    .map(([name, content]) => ({ path: join(folder, name), content, mode: 0o600 }))
    .filter(({ path, content }) => !existsSync(path) || readFileSync(path, 'utf8') !== content);
  await writeFilesAtomic(changed, { durable: false });

  const leftovers = readdirSync(folder).filter((file) => !texts.has(file) && !kept.has(file.replace(/\.\w+$/, '')));
  await removeFiles(leftovers.map((name) => join(folder, name)));
}

/** The content of `.delivery/` for these complete file sets. */
export function deliveryTexts({ space, loaded }: ClusterDirectory, fileSets: readonly NodeFiles[]): DeliveryTexts {
  const texts = sharedTexts(space);
  texts.set(CONTROL_PLANE_LIST, asLines(loaded.cluster.controlPlaneNodes.map(({ name }) => name)));

  const scriptFor = scriptWriter(space);
  for (const fileSet of fileSets) {
    const files = inPlacingOrder(fileSet.files);
    const manifests = files.filter(({ path }) => isManifest(path));
    const others = files.filter(({ path }) => !isManifest(path));

    texts.set(`${fileSet.node}.files`, asLines(others.map(({ path }) => path)));
    texts.set(`${fileSet.node}.manifests`, asLines(manifests.map(({ path }) => path)));
    texts.set(`${fileSet.node}.script`, scriptFor(pathFunctions({ ...fileSet, files }), manifests));
  }
  return texts;
}

const PATH_FUNCTIONS = /^each_directory\(\).*?^each_compared_file\(\).*?^\}\n/ms;

/** A run that only renews certificates may lack files that `nodes/` has. It adds no paths, so existing lists remain valid. */
function renewedTexts(directory: ClusterDirectory, fileSets: readonly NodeFiles[]): DeliveryTexts {
  const root = join(directory.space.dir, 'nodes');
  const written = fileSets.map((fileSet) => withContentsIn(root, fileSet));
  const texts = deliveryTexts(directory, written);

  const scriptFor = scriptWriter(directory.space);
  for (const { node } of fileSets) {
    const earlier = (extension: string) => String(renderedFile(root, DELIVERY, `${node}.${extension}`) ?? '');
    const functions = PATH_FUNCTIONS.exec(earlier('script'))?.[0];
    if (!functions) continue;

    const paths = earlier('manifests').split('\n').filter(Boolean);
    const manifests = paths.map((path) => ({ path, content: renderedFile(root, node, path) ?? Buffer.alloc(0) }));
    texts.set(`${node}.script`, scriptFor(functions, manifests));
    for (const extension of ['files', 'manifests']) texts.set(`${node}.${extension}`, earlier(extension));
  }
  return texts;
}

/** The files of this file set that exist in a directory such as `nodes/`, with their content there. */
export function withContentsIn(root: string, fileSet: NodeFiles): NodeFiles {
  const files = fileSet.files.flatMap((file) => {
    const content = renderedFile(root, fileSet.node, file.path);
    return content ? [{ ...file, content }] : [];
  });
  return { ...fileSet, files };
}

const packageText = ({ packageDir }: Workspace, path: string): string => String(readAsset(join(packageDir, path)));

function sharedTexts(space: Workspace): DeliveryTexts {
  // the program also runs from a copy of the package without docs/
  const recipes = RECIPES.filter((path) => hasAsset(join(space.packageDir, path)));
  return new Map([
    ...recipes.map((path) => [path.replace(/.*\//, ''), packageText(space, path)] as const),
    ['check.sh', packageText(space, 'templates/node/delivery-check.sh')],
    ['wait.sh', packageText(space, 'templates/node/delivery-wait.sh')],
  ]);
}

/** The line of a node's script with the generations that its files were rendered with. */
export function generationsLine({ dir }: Pick<Workspace, 'dir'>): string {
  const generations = readGenerations(openPlainStore(dir).read(GENERATIONS)?.text ?? '');
  return `generations=${shellQuoted(generationsText(generations).trimEnd())}\n`;
}

/** The reverse of {@link generationsLine}. The scripts of release 0.6.0 have none. */
export function generationsInScript(script: string): readonly Generation[] {
  const [, quoted = ''] = /^generations='(.*?)'\n\n/ms.exec(script) ?? [];
  return readGenerations(quoted);
}

function scriptWriter(space: Workspace) {
  const template = packageText(space, 'templates/node/delivery.sh');
  const generations = generationsLine(space);

  return (functions: string, manifests: readonly Pick<NodeFile, 'path' | 'content'>[]): string => {
    const checksums = manifests.map(({ path, content }) => `${shellQuoted(path)} ${sha256(content)}`);
    const state = shellFunction('each_manifest', checksums) + generations;
    return template.replace('generations=\n# @state\n', () => state).replace('# @paths\n', () => functions);
  };
}

const asLines = (lines: readonly string[]): string => lines.map((line) => `${line}\n`).join('');

const isManifest = (path: string): boolean => path.startsWith(`${MANIFESTS}/`);

const isReadByKubelet = ({ path, effect }: NodeFile): boolean =>
  effectWord(effect).includes('kubelet') ||
  (/^\/(?:etc\/systemd|var\/lib\/kubelet)\//.test(path) && !path.includes('/bootstrap-extend.'));

const WORLD_READABLE = 0o004;

function withMode({ path, mode, owner }: Pick<NodeFile, 'path' | 'mode' | 'owner'>): string {
  const words = `${shellQuoted(path)} ${mode.toString(8)}`;
  return owner === ROOT ? words : `${words} ${shellQuoted(owner)}`;
}

function pathFunctions(fileSet: NodeFiles): string {
  const { directories, files } = fileSet;
  const privateFiles = files.filter(({ path, mode }) => !(mode & WORLD_READABLE) && !isManifest(path));
  return [
    shellFunction('each_directory', directories.map(withMode)),
    shellFunction('each_file', files.map(withMode)),
    shellFunction('each_private_file', privateFiles.map(withMode)),
    shellFunction('each_kubelet_file', files.filter(isReadByKubelet).map(withMode)),
    shellFunction('each_compared_file', comparedPaths(readerOf(fileSet)).map(shellQuoted)),
  ].join('');
}

/** A function that calls its argument once for each list of words. `:` keeps it valid without any. */
const shellFunction = (name: string, calls: readonly string[]): string =>
  asLines([`${name}() { :`, ...calls.map((words) => `  "$1" ${words}`), '}']);

import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { GENERATIONS, generationsText, readGenerations } from '../../pki/records/generation.ts';
import { isEncrypted, openPlainStore } from '../../pki/store.ts';
import type { RenderContext } from '../../render/context.ts';
import { readAsset } from '../../util/assets.ts';
import { makeDirectory, removeFiles, writeFilesAtomic } from '../../util/atomic-file.ts';
import { DELIVERY, renderedFile } from '../files/nodes-directory.ts';

/**
 * Writes what the delivery script needs next to the rendered files. With that script, users copy `nodes/` to their machines instead of
 * running `apply`.
 */

/** Lists the names of the control-plane nodes. It exists only next to complete files. */
export const CONTROL_PLANE_LIST = 'control-plane';

/** Only in a directory of `render --out`: the digest of the `nodes/` that it is a copy of. */
export const COPY_OF = 'copy-of';

/** The parts of a loaded cluster directory that these files depend on. */
interface Source {
  readonly workspace: { readonly dir: string; readonly packageDir: string };
  readonly config: { readonly cluster: Cluster; readonly context: Pick<RenderContext, 'onlyCertificates'> };
}

/** The files of `.delivery/` by name. */
type DeliveryTexts = Map<string, string>;

/**
 * Writes `nodes/.delivery/`: the delivery scripts, and a list of the files of each node (docs/guides/deliver-files.md). The lists have the
 * modes, because git, archives and a umask change those in `nodes/`. Teams commit all this, so it has no contents or checksums.
 * @param fileSets the file sets that were just written to `nodes/`
 */
export async function writeDeliveryFiles(directory: Source, fileSets: readonly NodeFiles[]): Promise<void> {
  const { workspace, config } = directory;
  const root = join(workspace.dir, 'nodes');
  if (!existsSync(root)) return;

  // with encrypted keys, nodes/ contains no keys, and delivering only the certificates would break the nodes
  if (isEncrypted(join(workspace.dir, 'pki'))) return writeDeliveryTexts(root, sharedTexts(workspace));

  const texts = deliveryTexts(directory, fileSets);
  // A run that only renews certificates may have incomplete file sets. It adds no paths, so the existing list of a node is kept.
  // If there is none, the list gets the files that exist in nodes/.
  if (config.context.onlyCertificates)
    for (const fileSet of fileSets) {
      const name = `${fileSet.node}.json`;
      texts.set(name, String(renderedFile(root, DELIVERY, name) ?? listOf(withContentsIn(root, fileSet))));
    }
  const nodeNames = allNodes(config.cluster).map(({ name }) => name);
  await writeDeliveryTexts(root, texts, new Set(nodeNames));
}

/** @param kept nodes whose files stay, although they are not in `texts` */
export async function writeDeliveryTexts(root: string, texts: DeliveryTexts, kept = new Set<string>()): Promise<void> {
  const folder = join(root, DELIVERY);
  await makeDirectory(folder, 0o700);
  const changed = [...texts]
    .map(([name, content]) => ({ path: join(folder, name), content, mode: 0o600 }))
    .filter(({ path, content }) => !existsSync(path) || readFileSync(path, 'utf8') !== content);
  await writeFilesAtomic(changed, { durable: false });

  const leftovers = readdirSync(folder).filter((file) => !texts.has(file) && !kept.has(basename(file, '.json')));
  await removeFiles(leftovers.map((name) => join(folder, name)));
}

/** The content of `.delivery/` for these complete file sets. */
export function deliveryTexts({ workspace, config }: Source, fileSets: readonly NodeFiles[]): DeliveryTexts {
  const texts = sharedTexts(workspace);
  texts.set(CONTROL_PLANE_LIST, config.cluster.controlPlaneNodes.map(({ name }) => `${name}\n`).join(''));
  texts.set(GENERATIONS, generationsIn(workspace));
  for (const fileSet of fileSets) texts.set(`${fileSet.node}.json`, listOf(fileSet));
  return texts;
}

const listOf = ({ directories, files }: NodeFiles): string =>
  `${JSON.stringify({ directories, files: files.map(({ content: _, ...file }) => file) }, undefined, 1)}\n`;

/** The files of this file set that exist in a directory such as `nodes/`, with their content there. */
export function withContentsIn(root: string, fileSet: NodeFiles): NodeFiles {
  const files = fileSet.files.flatMap((file) => {
    const content = renderedFile(root, fileSet.node, file.path);
    return content ? [{ ...file, content }] : [];
  });
  return { ...fileSet, files };
}

const SCRIPTS = ['deliver.mjs', 'connection.mjs', 'deliver.sh', 'deliver.yaml', 'deliver-turn.yaml'];

const sharedTexts = ({ packageDir }: Source['workspace']): DeliveryTexts =>
  new Map(SCRIPTS.map((name) => [name, String(readAsset(join(packageDir, 'templates/delivery', name)))]));

/** The cluster's history of CAs and keys, as the nodes record it. */
export const generationsIn = ({ dir }: Pick<Source['workspace'], 'dir'>): string =>
  generationsText(readGenerations(openPlainStore(dir).read(GENERATIONS)?.text ?? ''));

import { existsSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { allNodes } from '../../config/cluster.ts';
import type { NodeFile, NodeFiles } from '../../node-files/node-files.ts';
import { effectWord, inPlacingOrder } from '../../node-files/revision-index.ts';
import { isEncrypted } from '../../pki/age/keys.ts';
import { DELIVERY } from '../../publish/directory.ts';
import { MANIFESTS } from '../../render/layout.ts';
import { comparedPaths, readerOf } from '../../rollout/changes/settings.ts';
import { readAsset } from '../../util/assets.ts';
import { makeDirectory, removeFiles, writeFilesAtomic } from '../../util/atomic-file.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import type { ClusterDirectory } from '../cluster-directory.ts';

/** Lists the names of the control-plane nodes. */
export const CONTROL_PLANE_LIST = 'control-plane';

/**
 * Writes `nodes/.delivery/`: file lists and a script per node, for users who copy `nodes/` to the machines with their own tools
 * (docs/guides/deliver-files.md). The scripts contain the file modes, because git, archives and a umask change the modes in `nodes/`.
 * @param fileSets the file sets that were just written to `nodes/`
 */
export async function writeDeliveryFiles(
  { space, loaded }: ClusterDirectory,
  fileSets: readonly NodeFiles[],
): Promise<void> {
  const nodesDir = join(space.dir, 'nodes');
  const deliveryDir = join(nodesDir, DELIVERY);
  // with encrypted keys, nodes/ contains no keys, and delivering only the certificates would break the nodes
  if (isEncrypted(join(space.dir, 'pki'))) return rmSync(deliveryDir, { recursive: true, force: true });

  const { onlyCertificates } = loaded.context;
  // a run that only renews certificates adds no paths, so existing lists remain valid
  if (onlyCertificates && (existsSync(deliveryDir) || !existsSync(nodesDir))) return;

  const template = (name: string) => String(readAsset(join(space.packageDir, 'templates/node', name)));
  const script = template('delivery.sh');
  const texts = new Map([
    ['check.sh', template('delivery-check.sh')],
    [CONTROL_PLANE_LIST, asLines(loaded.cluster.controlPlaneNodes.map(({ name }) => name))],
  ]);
  for (const fileSet of fileSets) {
    const { node } = fileSet;
    const isWritten = ({ path }: NodeFile) => !onlyCertificates || existsSync(join(nodesDir, node, path));
    const files = inPlacingOrder(fileSet.files.filter(isWritten));
    const paths = files.map(({ path }) => path);

    texts.set(`${node}.files`, asLines(paths.filter((path) => !isManifest(path))));
    texts.set(`${node}.manifests`, asLines(paths.filter(isManifest)));
    texts.set(
      `${node}.script`,
      script.replace('# @paths\n', () => pathFunctions({ ...fileSet, files })),
    );
  }

  await makeDirectory(deliveryDir, 0o700);
  const changed = [...texts]
    .map(([name, content]) => ({ path: join(deliveryDir, name), content, mode: 0o600 }))
    .filter(({ path, content }) => !existsSync(path) || readFileSync(path, 'utf8') !== content);
  await writeFilesAtomic(changed, { durable: false });

  const names = new Set(allNodes(loaded.cluster).map(({ name }) => name));
  const isOfNode = (file: string) => names.has(file.replace(/\.\w+$/, ''));
  const leftovers = readdirSync(deliveryDir).filter((file) => !texts.has(file) && !isOfNode(file));
  await removeFiles(leftovers.map((name) => join(deliveryDir, name)));
}

const asLines = (lines: readonly string[]): string => lines.map((line) => `${line}\n`).join('');

const isManifest = (path: string): boolean => path.startsWith(`${MANIFESTS}/`);

const isReadByKubelet = ({ path, effect }: NodeFile): boolean =>
  effectWord(effect).includes('kubelet') || /^\/(?:etc\/systemd|var\/lib\/kubelet)\//.test(path);

const WORLD_READABLE = 0o004;

/** Shell functions that call their argument once for each path. */
function pathFunctions(fileSet: NodeFiles): string {
  const { directories, files } = fileSet;
  const withMode = ({ path, mode }: Pick<NodeFile, 'path' | 'mode'>) => `${shellQuoted(path)} ${mode.toString(8)}`;
  const privateFiles = files.filter(({ path, mode }) => !(mode & WORLD_READABLE) && !isManifest(path));
  const calls = {
    each_directory: directories.map(withMode),
    each_file: files.map(withMode),
    each_private_file: privateFiles.map(withMode),
    each_kubelet_file: files.filter(isReadByKubelet).map(withMode),
    each_compared_file: comparedPaths(readerOf(fileSet)).map(shellQuoted),
  };

  const lines: string[] = [];
  for (const [name, argumentLists] of Object.entries(calls)) {
    const body = argumentLists.map((words) => `  "$1" ${words}`);
    // `:` keeps a function without paths valid
    lines.push(`${name}() { :`, ...body, '}');
  }
  return asLines(lines);
}

import { existsSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { RenderedCluster } from '../../../directory/cluster-directory.ts';
import { ignoreSecretFiles, ignoreWholeFolder, prepareSecretFiles } from '../../../directory/git/gitignore.ts';
import { hasFiles, prepareKeyDirectory } from '../../../directory/keys/key-directory.ts';
import { recordInstalled } from '../../../directory/records/copied.ts';
import { type AtomicFile, makeDirectory, removeStaleTemps, writeFilesAtomic } from '../../../util/atomic-file.ts';
import { instanceId, metaData, writeIso } from '../formats/cloud-config.ts';
import type { UserData } from '../user-data.ts';
import { recordUserData } from './outdated.ts';
import { isNoCloudSeed, storesDecryptedKeys, type UserDataRequest } from './request.ts';

/** The step of `user-data` that writes the generated documents to disk. */

export const TO_STDOUT = '-';

/** The user-data of one node, and its files with paths for the user. */
export interface Written {
  readonly made: UserData;
  readonly file: string;
  readonly metaData?: string | undefined;
  readonly iso?: string | undefined;
  readonly upload?: string | undefined;
}

/**
 * Writes the files atomically, readable only by the owner because they contain keys. With `--out -`, it only writes the file to
 * upload, which is encrypted with a key in the user-data. A new folder gets a .gitignore.
 * @throws BootstrapError with the file that cannot be written
 */
export async function writeUserData(
  source: RenderedCluster,
  request: UserDataRequest,
  all: readonly UserData[],
): Promise<readonly Written[]> {
  const { settings, output, folder } = request;
  if (request.dryRun) return planFiles(source, request, all).written;
  // `markApplied` is set if the files are those of this cluster directory, from which machines can now be created
  if (source.rendered.markApplied) await recordInstalled(source.workspace);
  if (output === 'stdout' && !all.some((made) => uploadOf(made, request)))
    return all.map((made) => ({ made, file: TO_STDOUT }));

  if (storesDecryptedKeys(source.workspace, request) && !hasFiles(folder))
    await prepareKeyDirectory(source.workspace, folder);
  const isNew = !existsSync(folder);
  await makeDirectory(folder, 0o700);
  if (isNew) await ignoreWholeFolder(folder);
  removeStaleTemps(folder);

  const { files, written } = planFiles(source, request, all);
  const seedFolders = isNoCloudSeed(request) ? all.map(({ node }) => join(folder, node)) : [];
  for (const seed of seedFolders) if (!existsSync(seed)) await makeDirectory(seed, 0o700);

  const images = output === 'iso' ? all.map(({ node }) => join(folder, `${node}.iso`)) : [];
  // in an existing folder, only exclude these files from git
  const paths = [...files.map(({ path }) => path), ...images];
  if (request.settings.secrets.kind === 'none') await ignoreSecretFiles(folder, ...paths);
  else await prepareSecretFiles(folder, paths);
  await writeFilesAtomic(files, { durable: false });
  for (const image of images) await writeIso(image.replace(/\.iso$/, ''), image);

  await recordUserData(source, nodesByPath(written), settings);
  return written;
}

/** The file that the user must upload. */
const uploadOf = ({ upload }: UserData, { settings: { secrets } }: UserDataRequest) =>
  secrets.kind === 'fetch' && !secrets.bucket ? upload : undefined;

/** The files to write, and their paths for the user. */
function planFiles({ workspace, config }: RenderedCluster, request: UserDataRequest, all: readonly UserData[]) {
  const { output, folder } = request;
  const files: AtomicFile[] = [];

  const add = (name: string, content: Buffer | string): string => {
    files.push({ path: join(folder, name), content, mode: 0o600 });
    return workspace.show(join(folder, name));
  };

  const addDocument = (made: UserData): Pick<Written, 'file' | 'metaData'> => {
    const { node, document, hostname = node } = made;
    if (output === 'stdout') return { file: TO_STDOUT };

    if (isNoCloudSeed(request)) {
      return {
        file: add(`${node}/user-data`, document.content),
        metaData: add(`${node}/meta-data`, metaData(instanceId(config.cluster.name, node), hostname)),
      };
    }

    return { file: add(`${node}.${document.extension}`, document.content) };
  };

  const written = all.map((made): Written => {
    const paths = addDocument(made);
    const iso = output === 'iso' ? workspace.show(join(folder, `${made.node}.iso`)) : undefined;
    const manual = uploadOf(made, request);
    const upload = manual && add(manual.name, manual.sealed.content);
    return { made, file: paths.file, metaData: paths.metaData, iso, upload };
  });
  return { files, written };
}

/** The node of each written file, by its absolute path. */
function nodesByPath(written: readonly Written[]): ReadonlyMap<string, string> {
  const nodes = new Map<string, string>();
  for (const { made, file, iso, upload } of written) {
    for (const path of [file, iso, upload]) if (path && path !== TO_STDOUT) nodes.set(resolve(path), made.node);
  }
  return nodes;
}

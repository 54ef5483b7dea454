import { existsSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { RenderedCluster } from '../../operation/cluster-directory.ts';
import { keepFolderOutOfGit, keepOutOfGit } from '../../operation/gitignore.ts';
import { instanceId, metaData, writeIso } from '../../publish/user-data/cloud-config.ts';
import type { UserData } from '../../publish/user-data/user-data.ts';
import { type AtomicFile, makeDirectory, removeStaleTemps, writeFilesAtomic } from '../../util/atomic-file.ts';
import { nameWithoutMerge } from './earlier-files.ts';
import { readSources, recordUserData } from './outdated.ts';
import type { UserDataRequest } from './request.ts';

export const TO_STDOUT = '-';

/** The user-data of one node, and its files with paths for the user. */
export interface Written {
  readonly made: UserData;
  readonly file: string;
  /** See {@link nameWithoutMerge}. */
  readonly copy?: string | undefined;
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
  { settings, output, folder: out }: UserDataRequest,
  all: readonly UserData[],
): Promise<readonly Written[]> {
  const { show } = source.space;
  const { cluster } = source.loaded;
  const { provider, format } = settings;
  const isPiped = output === 'stdout';
  const iso = output === 'iso';
  if (isPiped && !all.some(({ upload }) => upload)) return all.map((made) => ({ made, file: TO_STDOUT }));

  const isNew = !existsSync(out);
  await makeDirectory(out, 0o700);
  if (isNew) await keepFolderOutOfGit(out);
  removeStaleTemps(out);
  const files: AtomicFile[] = [];
  const add = (path: string, content: Buffer | string, mode = 0o600): string => {
    files.push({ path: join(out, path), content, mode });
    return show(join(out, path));
  };
  const isSeed = !isPiped && provider === 'nocloud' && format === 'cloud-config';
  const recorded = readSources(source.space.dir);
  const written: Written[] = [];
  for (const made of all) {
    const { node, document, upload, hostname = node } = made;
    if (isSeed && !existsSync(join(out, node))) await makeDirectory(join(out, node), 0o700);
    const formerName = isPiped || isSeed ? undefined : nameWithoutMerge(made);
    written.push({
      made,
      file: isPiped ? TO_STDOUT : add(isSeed ? `${node}/user-data` : `${node}.${document.extension}`, document.content),
      copy: formerName && recorded.has(join(out, formerName)) ? add(formerName, document.content) : undefined,
      metaData: isSeed ? add(`${node}/meta-data`, metaData(instanceId(cluster.name, node), hostname)) : undefined,
      iso: iso ? show(join(out, `${node}.iso`)) : undefined,
      upload: upload && add(upload.name, upload.sealed.content),
    });
  }
  // in an existing folder, only exclude these files from git
  const images = iso ? all.map(({ node }) => join(out, `${node}.iso`)) : [];
  await keepOutOfGit(out, ...files.map(({ path }) => path), ...images);
  await writeFilesAtomic(files, { durable: false });
  for (const image of images) await writeIso(image.replace(/\.iso$/, ''), image);
  const names = new Map<string, string>();
  for (const { made, file, copy, iso, upload } of written)
    for (const path of [file, copy, iso, upload]) if (path && path !== TO_STDOUT) names.set(resolve(path), made.node);
  await recordUserData(source, names, settings);
  return written;
}

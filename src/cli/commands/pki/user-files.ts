import { existsSync } from 'node:fs';
import { join, resolve, sep } from 'node:path';
import type { Cluster } from '../../../config/cluster.ts';
import { pathBelow, realPath } from '../../../config/read/allowed-paths.ts';
import { readBytes, textOf } from '../../../config/read/read-file.ts';
import { isOutdatedCopy } from '../../../config/read/sources.ts';
import { prepareSecretFiles } from '../../../operation/gitignore.ts';
import { inputPaths } from '../../../operation/input-digest.ts';
import { loadUnchecked, type Workspace } from '../../../operation/load-cluster.ts';
import { filesIn } from '../../../operation/own-files.ts';
import { encryptedSources } from '../../../operation/secret-sources.ts';
import {
  ADDON_FOLDERS,
  encryptedAddonFiles,
  encryptUserFile,
  openedUserFile,
  openUserFiles,
} from '../../../pki/age/user-files.ts';
import { AGE_SUFFIX, readRecipients } from '../../../pki/store.ts';
import { MAX_ADDON_BYTES } from '../../../render/cluster/addons.ts';
import { writeFileAtomic } from '../../../util/atomic-file.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { shellQuoted } from '../../../util/posix-quote.ts';
import type { CommonOptions, OptionsOf } from '../../command-parts.ts';
import type { RECIPIENT } from '../../definitions/secure.ts';
import { processIo } from '../../io.ts';
import { unlock } from '../../unlock.ts';
import { workspace } from '../../workspace.ts';

/** `pki encrypt FILE…`: replaces files of the user by files that are encrypted like the keys. */
export async function encryptFiles(options: OptionsOf<typeof RECIPIENT>, names: readonly string[]): Promise<number> {
  const { io, space, paths } = await unlockAndResolve(options, names);
  if (options.recipient?.length)
    throw new BootstrapError('usage', 'files have the recipients of the keys', {
      hint: '`bootstrap pki rekey --recipient` adds one',
    });
  const recipients = readRecipients(join(space.dir, 'pki'));
  if (!recipients)
    throw new BootstrapError('usage', 'the keys are not encrypted yet', {
      hint: 'run `bootstrap pki encrypt` without a file first',
    });

  const isAlreadyEncrypted = (path: string) => !existsSync(path) && existsSync(path + AGE_SUFFIX);
  const unencrypted = paths.filter((path) => !isAlreadyEncrypted(path));
  await rejectOutdatedCopies(space, unencrypted);
  // read all files first, so that an unreadable one changes nothing
  const contents = unencrypted.map((path) => {
    const bytes = readBytes(path, space.show(path), MAX_ADDON_BYTES);
    return {
      path,
      content: isAddon(space, path) ? Buffer.from(textOf(bytes, space.show(path), MAX_ADDON_BYTES)) : bytes,
    };
  });
  for (const { path, content } of contents) await encryptUserFile(path, content, recipients, space.ageIdentities);

  const files = paths.map((path) => space.show(path + AGE_SUFFIX));
  io.result({ files, recipients: [...recipients] }, () => `encrypted: ${files.join(', ')}`);
  return 0;
}

/** @throws BootstrapError `refused` if a forgotten copy would replace a newer secret */
async function rejectOutdatedCopies({ ageIdentities, show }: Workspace, paths: readonly string[]): Promise<void> {
  const copies = paths.filter((path) => existsSync(path) && existsSync(path + AGE_SUFFIX));
  await openUserFiles(
    copies.map((path) => path + AGE_SUFFIX),
    ageIdentities,
  );
  for (const path of copies) {
    const current = openedUserFile(path + AGE_SUFFIX);
    if (!current || !isOutdatedCopy(path, current)) continue;
    const hint = `delete the copy; or, to replace the newer content, run \`touch ${shellQuoted(show(path))}\` first`;
    throw new BootstrapError('refused', `${show(path)}${AGE_SUFFIX} has changed since ${show(path)} was written`, {
      hint,
    });
  }
}

/** `pki decrypt FILE…`: writes copies for editing, which git ignores. */
export async function decryptFiles(options: CommonOptions, names: readonly string[]): Promise<number> {
  const { io, space, paths } = await unlockAndResolve(options, names);
  await openUserFiles(paths.map((path) => path + AGE_SUFFIX).filter(existsSync), space.ageIdentities);
  for (const path of paths) {
    const shown = space.show(path);
    const content = openedUserFile(path + AGE_SUFFIX);
    if (!content)
      throw new BootstrapError(
        'failed',
        `${shown}${AGE_SUFFIX} is missing, damaged, or not encrypted for your identity`,
      );
    if (existsSync(path))
      throw new BootstrapError('refused', `${shown} already exists`, { hint: 'edit it, or delete it first' });

    await prepareSecretFiles(space.dir, [path]);
    await writeFileAtomic(path, content, 0o600);
  }

  const files = paths.map(space.show);
  io.result({ files }, () => [
    `decrypted: ${files.join(', ')}`,
    `next: edit, then \`bootstrap pki encrypt ${files.join(' ')}${io.clusterFlags}\``,
  ]);
  return 0;
}

/** The files that `pki rekey` encrypts again, besides the keys. Those in `files/` may not be in the cluster file yet. */
export function encryptedUserFiles(space: Workspace, cluster: Cluster | undefined): readonly string[] {
  const inFiles = filesIn(space, 'files', /\.age$/).map(({ path }) => path);
  const forNodes = cluster?.sources.filter(({ state }) => state === 'plain').map(({ path }) => path) ?? [];
  const all = [...encryptedAddonFiles(space.dir), ...(cluster ? encryptedSources(cluster) : []), ...inFiles];
  return [...new Set(all)].filter((path) => !forNodes.includes(path));
}

/** @returns absolute paths without `.age` */
async function unlockAndResolve(options: CommonOptions, names: readonly string[]) {
  const io = processIo(options);
  const space = workspace(options);
  const paths = names.map((name) => resolve(name.replace(/\.age$/, '')));
  const others = paths.filter((path) => !isAddon(space, path));
  const loaded = others.length && existsSync(space.clusterFile) ? await loadUnchecked(space, options) : undefined;
  for (const path of others) rejectOtherFile(space, loaded?.cluster, path);

  await unlock(io, space);
  return { io, space, paths };
}

function isAddon({ dir }: Workspace, path: string): boolean {
  const [folder = ''] = pathBelow(dir, path)?.split(sep) ?? [];
  return ADDON_FOLDERS.includes(folder) && /\.(?:ya?ml|json)$/.test(path);
}

/** @throws BootstrapError `usage` if no command would decrypt this file */
function rejectOtherFile(space: Workspace, cluster: Cluster | undefined, path: string): void {
  if (cluster?.sources.some((each) => realPath(each.path) === realPath(path))) return;

  const isUnused = !cluster || !inputPaths(space, cluster).includes(path);
  if (pathBelow(join(space.dir, 'files'), path) && isUnused) return;

  const message = `${space.show(path)} is not the source of a file or static pod, a file in files/, or a YAML or JSON file in addons/ or charts/`;
  // the shell expands an unquoted `--dir clusters/*`, and all directories but the first arrive here as files
  const hint = existsSync(join(path, 'cluster.yaml'))
    ? "for several clusters, quote the pattern: --dir 'clusters/*'"
    : 'add it to spec.files or spec.staticPods first';
  throw new BootstrapError('usage', message, { hint });
}

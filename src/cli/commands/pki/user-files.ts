import { existsSync } from 'node:fs';
import { join, resolve, sep } from 'node:path';
import type { Cluster } from '../../../config/cluster.ts';
import { pathBelow, realPath } from '../../../config/read/allowed-paths.ts';
import { copyError, howToChoose, recordOfCopy, stateOfCopy } from '../../../config/read/decrypted-copy.ts';
import { readBytes, textOf } from '../../../config/read/read-file.ts';
import { excludeTemporaryCopies } from '../../../directory/git/exclude.ts';
import { ignoreSecretFiles, prepareSecretFiles } from '../../../directory/git/gitignore.ts';
import { inputPaths } from '../../../directory/load/input-digest.ts';
import { loadUnchecked } from '../../../directory/load/load-cluster.ts';
import { encryptedSources } from '../../../directory/load/secret-sources.ts';
import { filesIn } from '../../../directory/own-files.ts';
import type { Workspace } from '../../../directory/workspace.ts';
import {
  ADDON_FOLDERS,
  encryptedAddonFiles,
  encryptUserFile,
  isEarlierVersion,
  openedUserFile,
  openUserFiles,
  removeLeftoverCopies,
  writeDecryptedCopy,
} from '../../../pki/age/user-files.ts';
import { AGE_SUFFIX, readRecipients } from '../../../pki/store.ts';
import { MAX_ADDON_BYTES } from '../../../render/cluster/addons.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import type { CommonOptions, OptionsOf } from '../../command-parts.ts';
import type { RECIPIENT } from '../../definitions/secure.ts';
import { processIo } from '../../io.ts';
import { unlock } from '../../unlock.ts';
import { withLock, workspaceFor } from '../../workspace.ts';

/** Encrypts and decrypts single files of the user, for the same recipients as the keys in `pki/`. */

/** `pki encrypt FILE…`: replaces files of the user by files that are encrypted like the keys. */
export async function encryptFiles(options: OptionsOf<typeof RECIPIENT>, names: readonly string[]): Promise<number> {
  const { io, workspace, paths } = await unlockAndResolve(options, names);
  if (options.recipient?.length)
    throw new BootstrapError('usage', 'files have the recipients of the keys', {
      hint: `${suggest('bootstrap pki rekey --recipient')} adds one`,
    });
  const recipients = readRecipients(join(workspace.dir, 'pki'));
  if (!recipients)
    throw new BootstrapError('usage', 'the keys are not encrypted yet', {
      hint: `run ${suggest('bootstrap pki encrypt')} without a file first`,
    });

  const isAlreadyEncrypted = (path: string) => !existsSync(path) && existsSync(path + AGE_SUFFIX);
  const unencrypted = paths.filter((path) => !isAlreadyEncrypted(path));
  await rejectOutdatedCopies(workspace, unencrypted);
  // read all files first, so that an unreadable one changes nothing
  const contents = unencrypted.map((path) => {
    const bytes = readBytes(path, workspace.show(path), MAX_ADDON_BYTES);
    return {
      path,
      content: isAddon(workspace, path) ? Buffer.from(textOf(bytes, workspace.show(path), MAX_ADDON_BYTES)) : bytes,
    };
  });
  await withLock(workspace.dir, 'bootstrap pki encrypt', io, async () => {
    removeLeftoverCopies(paths.map((path) => path + AGE_SUFFIX));
    for (const { path, content } of contents) await encryptUserFile(path, content, recipients, workspace.ageIdentities);
  });

  const files = paths.map((path) => workspace.show(path + AGE_SUFFIX));
  io.result({ files, recipients: [...recipients] }, () => `encrypted: ${files.join(', ')}`);
  return 0;
}

/**
 * Checks the files that exist both as `FILE` and as `FILE.age`. `FILE` is usually a copy that `pki decrypt` wrote for editing.
 * @throws BootstrapError `refused` if a forgotten copy would replace a newer secret
 */
async function rejectOutdatedCopies({ ageIdentities, show }: Workspace, paths: readonly string[]): Promise<void> {
  const copies = paths.filter((path) => existsSync(path) && existsSync(path + AGE_SUFFIX));
  await openUserFiles(
    copies.map((path) => path + AGE_SUFFIX),
    ageIdentities,
  );
  for (const path of copies) {
    const state = stateOfCopy(path, openedUserFile(path + AGE_SUFFIX));
    if (state === 'conflict') throw copyError(path, state, show);

    const message = `${show(path)}${AGE_SUFFIX} has changed since ${show(path)} was written`;
    if (state === 'outdated') throw new BootstrapError('refused', message, { hint: howToChoose(path, state, show) });

    // An `unrelated` file was not written by `pki decrypt`. It is meant to replace the encrypted one, and is rejected only if it
    // equals an earlier version of that file.
    if (state !== 'unrelated' || !(await isEarlierVersion(path, ageIdentities))) continue;
    const hint =
      'the copy is an earlier version, so delete it. To return to that version, decrypt the file, and edit the new copy';
    throw new BootstrapError('refused', message, { hint });
  }
}

/** `pki decrypt FILE…`: writes copies for editing, which git ignores. */
export async function decryptFiles(options: CommonOptions, names: readonly string[]): Promise<number> {
  const { io, workspace, paths } = await unlockAndResolve(options, names);
  await openUserFiles(paths.map((path) => path + AGE_SUFFIX).filter(existsSync), workspace.ageIdentities);
  await withLock(workspace.dir, 'bootstrap pki decrypt', io, async () => {
    removeLeftoverCopies(paths.map((path) => path + AGE_SUFFIX));
    for (const path of paths) await decryptFile(workspace, path);
  });

  const files = paths.map(workspace.show);
  io.result({ files }, () => [
    `decrypted: ${files.join(', ')}`,
    `next: edit, then ${suggest(`bootstrap pki encrypt ${files.join(' ')}${io.clusterFlags}`)}`,
  ]);
  return 0;
}

async function decryptFile({ dir, show }: Workspace, path: string): Promise<void> {
  const shown = show(path);
  const content = openedUserFile(path + AGE_SUFFIX);
  if (!content)
    throw new BootstrapError('failed', `${shown}${AGE_SUFFIX} is missing, damaged, or not encrypted for your identity`);
  if (existsSync(path))
    throw new BootstrapError('refused', `${shown} already exists`, { hint: 'edit it, or delete it first' });

  await prepareSecretFiles(dir, [path]);
  await ignoreSecretFiles(dir, recordOfCopy(path));
  await excludeTemporaryCopies(path);
  await writeDecryptedCopy(path, content);
}

/** The files that `pki rekey` encrypts again, besides the keys. Those in `files/` may not be in the cluster file yet. */
export function encryptedUserFiles(workspace: Workspace, cluster: Cluster | undefined): readonly string[] {
  const inFiles = filesIn(workspace, 'files', /\.age$/).map(({ path }) => path);
  // `plain`: the cluster file names the `.age` file itself, so the nodes get it unchanged
  const forNodes = cluster?.sources.filter(({ state }) => state === 'plain').map(({ path }) => path) ?? [];
  const all = [...encryptedAddonFiles(workspace.dir), ...(cluster ? encryptedSources(cluster) : []), ...inFiles];
  return [...new Set(all)].filter((path) => !forNodes.includes(path));
}

/** @returns absolute paths without `.age` */
async function unlockAndResolve(options: CommonOptions, names: readonly string[]) {
  const io = processIo(options);
  const workspace = workspaceFor(options);
  const paths = names.map((name) => resolve(name.replace(/\.age$/, '')));
  const others = paths.filter((path) => !isAddon(workspace, path));
  const config =
    others.length && existsSync(workspace.clusterFile) ? await loadUnchecked(workspace, options) : undefined;
  for (const path of others) rejectOtherFile(workspace, config?.cluster, path);

  await unlock(io, workspace);
  return { io, workspace, paths };
}

function isAddon({ dir }: Workspace, path: string): boolean {
  const [folder = ''] = pathBelow(dir, path)?.split(sep) ?? [];
  return ADDON_FOLDERS.includes(folder) && /\.(?:ya?ml|json)$/.test(path);
}

/** @throws BootstrapError `usage` if no command would decrypt this file */
function rejectOtherFile(workspace: Workspace, cluster: Cluster | undefined, path: string): void {
  if (cluster?.sources.some((each) => realPath(each.path) === realPath(path))) return;

  const isUnused = !cluster || !inputPaths(workspace, cluster).includes(path);
  if (pathBelow(join(workspace.dir, 'files'), path) && isUnused) return;

  const message = `${workspace.show(path)} is not a source that the cluster file names, a file in files/, or a YAML or JSON file in addons/ or charts/`;
  // the shell expands an unquoted `--dir clusters/*`, and all directories but the first arrive here as files
  const hint = existsSync(join(path, 'cluster.yaml'))
    ? "for several clusters, quote the pattern: --dir 'clusters/*'"
    : 'add it to spec.files or spec.staticPods first';
  throw new BootstrapError('usage', message, { hint });
}

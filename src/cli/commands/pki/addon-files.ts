import { existsSync } from 'node:fs';
import { join, resolve, sep } from 'node:path';
import { pathBelow } from '../../../config/read/allowed-paths.ts';
import { readBytes, textOf } from '../../../config/read/read-file.ts';
import { ignoreSecretFiles } from '../../../operation/gitignore.ts';
import { ADDON_FOLDERS, encryptAddonFile, openedAddonFile } from '../../../pki/age/addon-files.ts';
import { AGE_SUFFIX, readRecipients } from '../../../pki/store.ts';
import { MAX_ADDON_BYTES } from '../../../render/cluster/addons.ts';
import { writeFileAtomic } from '../../../util/atomic-file.ts';
import { BootstrapError } from '../../../util/errors.ts';
import type { CommonOptions, OptionsOf } from '../../command-parts.ts';
import type { RECIPIENT } from '../../definitions/secure.ts';
import { processIo } from '../../io.ts';
import { unlock } from '../../unlock.ts';
import { workspace } from '../../workspace.ts';

/** `pki encrypt FILE…`: replaces manifests or values files by files that are encrypted like the keys. */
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
  // read all files first, so that an unreadable one changes nothing
  const texts = unencrypted.map((path) =>
    textOf(readBytes(path, space.show(path), MAX_ADDON_BYTES), space.show(path), MAX_ADDON_BYTES),
  );
  for (const [i, path] of unencrypted.entries())
    await encryptAddonFile(path, texts[i] ?? '', recipients, space.ageIdentities);

  const files = paths.map((path) => space.show(path + AGE_SUFFIX));
  io.result({ files, recipients: [...recipients] }, () => `encrypted: ${files.join(', ')}`);
  return 0;
}

/** `pki decrypt FILE…`: writes copies for editing, which git ignores. */
export async function decryptFiles(options: CommonOptions, names: readonly string[]): Promise<number> {
  const { io, space, paths } = await unlockAndResolve(options, names);
  for (const path of paths) {
    const shown = space.show(path);
    const content = openedAddonFile(path + AGE_SUFFIX);
    if (!content)
      throw new BootstrapError(
        'failed',
        `${shown}${AGE_SUFFIX} is missing, damaged, or not encrypted for your identity`,
      );
    if (existsSync(path))
      throw new BootstrapError('refused', `${shown} already exists`, { hint: 'edit it, or delete it first' });

    await ignoreSecretFiles(space.dir, path);
    await writeFileAtomic(path, content, 0o600);
  }

  const files = paths.map(space.show);
  io.result({ files }, () => [
    `decrypted: ${files.join(', ')}`,
    `next: edit, then \`bootstrap pki encrypt ${files.join(' ')}${io.clusterFlags}\``,
  ]);
  return 0;
}

/** @returns absolute paths without `.age` */
async function unlockAndResolve(options: CommonOptions, names: readonly string[]) {
  const io = processIo(options);
  const space = workspace(options);
  const paths = names.map((name) => addonPath(space.dir, name));
  await unlock(io, space);
  return { io, space, paths };
}

/** @throws BootstrapError `usage` if it is not a manifest or values file of this cluster directory */
function addonPath(dir: string, name: string): string {
  const relativePath = pathBelow(dir, resolve(name.replace(/\.age$/, ''))) ?? '';
  const [folder = ''] = relativePath.split(sep);
  if (ADDON_FOLDERS.includes(folder) && /\.(?:ya?ml|json)$/.test(relativePath)) return join(dir, relativePath);

  const message = `${name} is not a YAML or JSON file in addons/ or charts/ of the cluster directory`;
  // the shell expands an unquoted `--dir clusters/*`, and all directories but the first arrive here as files
  const isClusterDirectory = existsSync(join(name, 'cluster.yaml'));
  const hint = "for several clusters, quote the pattern: --dir 'clusters/*'";
  throw new BootstrapError('usage', message, isClusterDirectory ? { hint } : {});
}

import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { removeFiles, writeFilesAtomic } from '../../util/atomic-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { AGE_SUFFIX } from '../store.ts';
import { encryptTexts } from './age.ts';
import { type IdentitySource, readDecrypted } from './stream.ts';

/** The user's encrypted manifests and values files. If one cannot be decrypted, addons cannot be applied, but the rest still works. */

/** The folders of the cluster directory that can contain encrypted addon files. */
export const ADDON_FOLDERS: readonly string[] = ['addons', 'charts'];

/** The decrypted content of each file by its path, only in the memory of this process. */
const opened = new Map<string, Buffer>();

/** Undefined if the file was not decrypted. */
export const openedAddonFile = (path: string): Buffer | undefined => opened.get(path);

/** The absolute paths of the encrypted addon files of a cluster directory. */
export function encryptedAddonFiles(dir: string): readonly string[] {
  return ADDON_FOLDERS.map((name) => join(dir, name))
    .filter(existsSync)
    .flatMap((folder) => readdirSync(folder, { recursive: true, encoding: 'utf8' }).map((name) => join(folder, name)))
    .filter((path) => /\.(?:ya?ml|json)\.age$/.test(path))
    .sort();
}

/**
 * Decrypts these files into memory.
 * @returns those that cannot be decrypted
 */
export async function openAddonFiles(paths: readonly string[], identities: IdentitySource): Promise<readonly string[]> {
  for (const path of paths) {
    try {
      opened.set(path, await buffer(readDecrypted(path, identities)));
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
    }
  }
  return paths.filter((path) => !opened.has(path));
}

/** Encrypts the decrypted files among these for other recipients. */
export async function rekeyAddonFiles(paths: readonly string[], recipients: readonly string[]): Promise<void> {
  for (const [path, content] of opened) if (paths.includes(path)) await writeEncrypted(path, content, recipients);
}

/** Replaces a file by an encrypted one. */
export async function encryptAddonFile(
  path: string,
  text: string,
  recipients: readonly string[],
  identities: IdentitySource,
): Promise<void> {
  await writeEncrypted(path + AGE_SUFFIX, Buffer.from(text), recipients);

  await openAddonFiles([path + AGE_SUFFIX], identities);
  if (opened.get(path + AGE_SUFFIX)?.toString() !== text)
    throw new BootstrapError('failed', `${path}${AGE_SUFFIX}: cannot be decrypted again, so ${path} is kept`);

  await removeFiles([path]);
}

async function writeEncrypted(path: string, content: Buffer, recipients: readonly string[]): Promise<void> {
  const [encrypted = ''] = await encryptTexts([content.toString()], recipients);
  await writeFilesAtomic([{ path, content: encrypted, mode: 0o600 }], { readBack: true });
}

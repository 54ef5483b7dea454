import { existsSync, readFileSync, statSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { encryptedServedFiles } from '../../output/serve/layout.ts';
import { forgetOpenedTexts } from '../../pki/age/age.ts';
import type { Unlocking } from '../../pki/age/identities.ts';
import { identitySource } from '../../pki/age/identities.ts';
import { openCopies, unlockKeys } from '../../pki/age/keys.ts';
import type { IdentitySource } from '../../pki/age/stream.ts';
import { encryptedAddonFiles, forgetUserFiles, openUserFiles } from '../../pki/age/user-files.ts';
import { rejectUndecryptable } from '../../pki/rotation/faults.ts';
import { readJournal } from '../../pki/rotation/overlay.ts';
import { isEncrypted, openPlainStore } from '../../pki/store.ts';
import { suggest } from '../../util/advice.ts';
import type { Diagnostic } from '../../util/errors.ts';
import { BootstrapError, ignoreBootstrapError, warningAt } from '../../util/errors.ts';
import { holdsKey } from '../../util/secret.ts';
import { ignoreSecretFiles, protectKeysFromCheckouts } from '../git/gitignore.ts';
import { watchEncryptedKeys } from '../git/tracked-keys.ts';
import { usesStoredKey } from '../kubeconfig.ts';
import { plainSnapshots } from '../snapshot-files.ts';
import type { Workspace } from '../workspace.ts';
import { lacksKeys } from './without-keys.ts';

/** Decrypts the age-encrypted files of a cluster directory into memory ("unlocks" them), with the user's identity or passphrase. */

/** What decrypting needs from the command line or the library: prompts and warnings. */
export interface KeyReader {
  canPrompt(): boolean;
  unlocking(workspace: Pick<Workspace, 'show'>): Unlocking;
  report(diagnostics: readonly Diagnostic[]): void;
}

/**
 * Decrypts the keys of a cluster if they are encrypted.
 * @throws BootstrapError if they cannot be decrypted, or must be encrypted but are not
 */
export async function unlockFor(
  caller: KeyReader,
  workspace: Pick<Workspace, 'dir' | 'show'>,
  cluster?: Cluster,
): Promise<void> {
  const root = join(workspace.dir, 'pki');
  if (cluster?.pki.mustBeEncrypted && !isEncrypted(root)) {
    throw new BootstrapError('refused', `spec.pki.encryption is age, and ${workspace.show(root)} is not encrypted`, {
      hint: `${suggest('bootstrap pki encrypt')} encrypts all current and future keys`,
    });
  }

  await unlockKeys(root, caller.unlocking(workspace)).catch(async (error: unknown) => {
    // the cause may be unencrypted keys that git has left next to the encrypted ones; a failure must not hide the error
    await protectKeysFromCheckouts(workspace.dir, true).catch(() => {});
    // during a rotation, prefer the rotation's error for one of its keys, which has more specific advice
    const store = openPlainStore(workspace.dir);
    const journal = readJournal(store);
    if (journal) rejectUndecryptable(store, journal);
    throw error;
  });
  await unlockAddonsFor(caller, workspace);
  if (!isEncrypted(root)) return;
  await watchEncryptedKeys(workspace.dir);
  // a failure is ignored, because `apply` replaces a file in `serve/` that cannot be decrypted
  await unlockCopiesFor(caller, workspace, encryptedServedFiles(join(workspace.dir, 'serve'))).catch(
    ignoreBootstrapError,
  );
  await hideIdentity(workspace);
  await warnOfPlainSnapshots(caller, workspace);
}

/** Whether the user has no keys of this cluster, or no way to decrypt them. */
export const hasNoKeysFor = (caller: KeyReader, workspace: Pick<Workspace, 'dir'>): boolean =>
  lacksKeys(workspace, { hasIdentity: givenIdentity() !== undefined, canPrompt: caller.canPrompt });

/** Whether a command needs the keys in `pki/`: it has no `--kubeconfig`, or that kubeconfig takes its key from there. */
export const needsKeys = ({ show }: Pick<Workspace, 'show'>, kubeconfig: string | undefined): boolean =>
  kubeconfig === undefined || usesStoredKey(kubeconfig, show(kubeconfig));

/** Decrypts the encrypted addons and values files. If one cannot be decrypted, only commands that need it fail. */
export async function unlockAddonsFor(caller: KeyReader, workspace: Pick<Workspace, 'dir' | 'show'>): Promise<void> {
  await openUserFiles(encryptedAddonFiles(workspace.dir), userIdentitiesFor(caller, workspace));
}

/** Keeps the age identity out of git if it is in the cluster directory. */
export async function hideIdentity({ dir }: Pick<Workspace, 'dir'>): Promise<void> {
  const file = resolve(givenIdentity() ?? '');
  // read only a regular file: the identity may be a pipe, which can be read only once
  if (existsSync(file) && statSync(file).isFile() && holdsKey(readFileSync(file, 'latin1')))
    // a failure is harmless: it happens in a read-only directory, where nothing can be committed either
    await ignoreSecretFiles(dir, file).catch(() => {});
}

/** An age identity, or the path of its file. */
export const givenIdentity = () => process.env['BOOTSTRAP_AGE_IDENTITY'] || undefined;

/** Directories whose unencrypted snapshots were already reported: a command may call `unlockFor` more than once. */
const warned = new Set<string>();

/** Forgets what was decrypted, so that the next call of the library needs an identity again, and gets the same warnings. */
export function forgetUnlocked(): void {
  warned.clear();
  forgetOpenedTexts();
  forgetUserFiles();
}

/** Warns about unencrypted etcd snapshots, because they contain all Secrets of the cluster. */
async function warnOfPlainSnapshots(caller: KeyReader, { dir, show }: Pick<Workspace, 'dir' | 'show'>): Promise<void> {
  const [first, ...more] = plainSnapshots(dir);
  if (first === undefined || warned.has(dir)) return;
  warned.add(dir);

  const what = more.length ? `${show(first)} and ${more.length} more are` : `${show(first)} is`;
  const message = `${what} not encrypted, although the keys are`;
  caller.report([warningAt(undefined, message, `${suggest('bootstrap pki encrypt')} encrypts snapshots too`)]);
}

/**
 * Decrypts encrypted keys elsewhere, such as copies of `certs export`.
 * @param paths files, or directories with such files
 */
export function unlockCopiesFor(
  caller: KeyReader,
  workspace: Pick<Workspace, 'dir' | 'show'>,
  paths: readonly string[],
): Promise<void> {
  return openCopies(join(workspace.dir, 'pki'), paths, caller.unlocking(workspace));
}

/** The user's identities for this cluster directory. They are read only when a file needs them. */
export function userIdentitiesFor(caller: KeyReader, workspace: Pick<Workspace, 'dir' | 'show'>): IdentitySource {
  return identitySource(join(workspace.dir, 'pki'), caller.unlocking(workspace));
}

import { existsSync, readFileSync, statSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { Cluster } from '../config/cluster.ts';
import { ignoreSecretFiles, protectKeysFromCheckouts } from '../operation/gitignore.ts';
import { usesStoredKey } from '../operation/kubeconfig.ts';
import type { Workspace } from '../operation/load-cluster.ts';
import { watchEncryptedKeys } from '../operation/tracked-keys.ts';
import { lacksKeys } from '../operation/without-keys.ts';
import { type IdentityCache, identitySource } from '../pki/age/identities.ts';
import { type EncryptionOptions, openCopies, unlockKeys } from '../pki/age/keys.ts';
import type { IdentitySource } from '../pki/age/stream.ts';
import { encryptedAddonFiles, openUserFiles } from '../pki/age/user-files.ts';
import { rejectUndecryptable } from '../pki/rotation/faults.ts';
import { readJournal } from '../pki/rotation/overlay.ts';
import { isEncrypted, openPlainStore } from '../pki/store.ts';
import { encryptedServedFiles } from '../publish/serve/published.ts';
import { BootstrapError, unlessRejected, warningAt } from '../util/errors.ts';
import { holdsKey, SecretText } from '../util/secret.ts';
import { plainSnapshots } from '../workflows/backup/snapshot-files.ts';
import type { Io } from './io.ts';
import { declined, reportDiagnostics } from './output/format.ts';

/**
 * Decrypts the keys of a cluster if they are encrypted.
 * @throws BootstrapError if they cannot be decrypted, or must be encrypted but are not
 */
export async function unlock(io: Io, space: Pick<Workspace, 'dir' | 'show'>, cluster?: Cluster): Promise<void> {
  const root = join(space.dir, 'pki');
  if (cluster?.pki.mustBeEncrypted && !isEncrypted(root)) {
    throw new BootstrapError('refused', `spec.pki.encryption is age, and ${space.show(root)} is not encrypted`, {
      hint: '`bootstrap pki encrypt` encrypts all current and future keys',
    });
  }

  await unlockKeys(root, unlocking(io, space)).catch(async (error: unknown) => {
    // the cause may be unencrypted keys that git has left next to the encrypted ones; a failure must not hide the error
    await protectKeysFromCheckouts(space.dir, true).catch(() => {});
    // a rotation knows better what to do about one of its keys
    const store = openPlainStore(space.dir);
    const journal = readJournal(store);
    if (journal) rejectUndecryptable(store, journal);
    throw error;
  });
  await unlockAddons(io, space);
  if (!isEncrypted(root)) return;
  await watchEncryptedKeys(space.dir);
  // `apply` replaces a file that cannot be decrypted
  await unlockCopies(io, space, encryptedServedFiles(join(space.dir, 'serve'))).catch(unlessRejected);
  await hideIdentity(space);
  await warnOfPlainSnapshots(io, space);
}

/** Whether the user has no keys of this cluster, or no way to decrypt them. */
export const hasNoKeys = (io: Io, space: Pick<Workspace, 'dir'>): boolean =>
  lacksKeys(space, { hasIdentity: givenIdentity() !== undefined, canPrompt: () => io.interactive });

/** Whether a command needs the keys with this `--kubeconfig`. */
export const needsKeys = ({ show }: Pick<Workspace, 'show'>, kubeconfig: string | undefined): boolean =>
  kubeconfig === undefined || usesStoredKey(kubeconfig, show(kubeconfig));

/** Decrypts the encrypted addons and values files. If one cannot be decrypted, only commands that need it fail. */
export async function unlockAddons(io: Io, space: Pick<Workspace, 'dir' | 'show'>): Promise<void> {
  await openUserFiles(encryptedAddonFiles(space.dir), userIdentities(io, space));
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

/** Directories whose unencrypted snapshots were already reported: a command may call `unlock` more than once. */
const warned = new Set<string>();

/** Warns about unencrypted etcd snapshots, because they contain all Secrets of the cluster. */
async function warnOfPlainSnapshots(io: Io, { dir, show }: Pick<Workspace, 'dir' | 'show'>): Promise<void> {
  const [first, ...more] = plainSnapshots(dir);
  if (first === undefined || warned.has(dir)) return;
  warned.add(dir);

  const what = more.length ? `${show(first)} and ${more.length} more are` : `${show(first)} is`;
  const message = `${what} not encrypted, although the keys are`;
  reportDiagnostics([warningAt(undefined, message, '`bootstrap pki encrypt` encrypts snapshots too')], io);
}

/**
 * Decrypts encrypted keys elsewhere, such as copies of `certs export`.
 * @param paths files, or directories with such files
 */
export function unlockCopies(io: Io, space: Pick<Workspace, 'dir' | 'show'>, paths: readonly string[]): Promise<void> {
  return openCopies(join(space.dir, 'pki'), paths, unlocking(io, space));
}

/** The user's identities for this cluster directory. They are read only when a file needs them. */
export function userIdentities(io: Io, space: Pick<Workspace, 'dir' | 'show'>): IdentitySource {
  return identitySource(join(space.dir, 'pki'), unlocking(io, space));
}

/** One for the process, because a command may open its cluster directory several times. */
const identityCache: IdentityCache = new Map();

/** How to decrypt: with an age identity, or with a passphrase that the user is prompted for. */
export function unlocking(io: Io, { show }: Pick<Workspace, 'show'>): Omit<EncryptionOptions, 'recipients'> {
  const asked = new Map<string, Promise<SecretText>>();
  return {
    show,
    identity: givenIdentity(),
    cache: identityCache,
    askPassphrase: (file) => {
      const answer = asked.get(file) ?? askSecret(io, `Passphrase of ${file}`);
      asked.set(file, answer);
      return answer;
    },
    askNewPassphrase: async () => {
      const passphrase = await askSecret(
        io,
        'New passphrase (with it and a copy of this directory, anyone can control the cluster)',
      );
      const again = await askSecret(io, 'Repeat the passphrase');
      if (again.reveal() === passphrase.reveal()) return passphrase;
      throw new BootstrapError('usage', 'the passphrases do not match');
    },
  };
}

async function askSecret(io: Io, message: string): Promise<SecretText> {
  if (!io.interactive) {
    throw new BootstrapError('usage', 'cannot prompt for the passphrase: stdin or stderr is not a terminal', {
      hint: [
        'set BOOTSTRAP_AGE_IDENTITY=FILE to use an age identity instead: `age-keygen -o FILE` creates one,',
        'and `age -d pki/identity.age` prints the one that is encrypted with the passphrase',
      ].join('\n  '),
    });
  }
  return promptSecret(message, 'passphrase');
}

/** Prompts on the terminal, without showing the answer. */
export async function promptSecret(message: string, what: string): Promise<SecretText> {
  const { password, isCancel } = await import('@clack/prompts');
  const answer = await password({
    message,
    output: process.stderr,
    validate: (text) => (text ? undefined : `The ${what} must not be empty.`),
  });
  if (isCancel(answer)) throw declined();
  return new SecretText(answer);
}

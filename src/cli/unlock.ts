import type { Cluster } from '../config/cluster.ts';
import {
  givenIdentity,
  hasNoKeysFor,
  type KeyReader,
  unlockAddonsFor,
  unlockCopiesFor,
  unlockFor,
} from '../directory/keys/unlock.ts';
import type { Workspace } from '../directory/workspace.ts';
import type { IdentityCache } from '../pki/age/identities.ts';
import type { EncryptionOptions } from '../pki/age/keys.ts';
import { BootstrapError } from '../util/errors.ts';
import { SecretText } from '../util/secret.ts';
import type { Io } from './io.ts';
import { declined, reportDiagnostics } from './output/format.ts';

/** Decrypts the files of a cluster directory for a command: it adds the terminal's prompts to src/directory/keys/unlock.ts. */

type Space = Pick<Workspace, 'dir' | 'show'>;

/** Decrypts with prompts on this terminal. */
export const keyReaderOf = (io: Io): KeyReader => ({
  canPrompt: () => io.interactive,
  unlocking: (workspace) => unlocking(io, workspace),
  report: (diagnostics) => reportDiagnostics(diagnostics, io),
});

/** Decrypts the keys in `pki/`, if they are encrypted. */
export const unlock = (io: Io, workspace: Space, cluster?: Cluster) => unlockFor(keyReaderOf(io), workspace, cluster);

/** Decrypts the encrypted addons and values files. */
export const unlockAddons = (io: Io, workspace: Space) => unlockAddonsFor(keyReaderOf(io), workspace);

/** Decrypts only these encrypted files, or those in these directories, such as the copies from `certs export`. */
export const unlockCopies = (io: Io, workspace: Space, paths: readonly string[]) =>
  unlockCopiesFor(keyReaderOf(io), workspace, paths);

/** Whether the user has no keys of this cluster, or no way to decrypt them. */
export const hasNoKeys = (io: Io, workspace: Pick<Workspace, 'dir'>) => hasNoKeysFor(keyReaderOf(io), workspace);

/**
 * The age identities that are decrypted already. One cache for the process, because a command may open its directory repeatedly.
 */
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

import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, systemErrorReason } from '../../util/errors.ts';
import type { SecretText } from '../../util/secret.ts';
import { AGE_SUFFIX, isEncrypted, readRecipients } from '../store.ts';
import { type Identity, readIdentities } from './age.ts';
import type { IdentitySource } from './stream.ts';

/** Loads the user's age identities. An identity is the private key that decrypts the files in `pki/`; its public key is a "recipient". */

/** How the user can decrypt keys. */
export interface Unlocking {
  /** The value of BOOTSTRAP_AGE_IDENTITY: an age identity, or the path of a file with identities. */
  readonly identity: string | undefined;
  readonly askPassphrase: (file: string) => Promise<SecretText>;
  readonly show: (path: string) => string;
  readonly cache: IdentityCache;
}

/** The identities that were read already: a pipe can be read only once, and users should be prompted only once. */
export type IdentityCache = Map<string, UserIdentities>;

/** Relative to `pki/`: an identity that is encrypted with a passphrase, for users without their own identity. */
export const OWN_IDENTITY = `identity${AGE_SUFFIX}`;

interface UserIdentities {
  readonly identities: readonly Identity[];
  /** Identities that are not recipients of these keys, but may decrypt older files. */
  readonly others: readonly Identity[];
  /** The passphrase-protected file under `pki/`, if `identities` were read from it. */
  readonly file?: string;
}

export const allOf = ({ identities, others }: UserIdentities): readonly Identity[] => [...identities, ...others];

const cacheKey = (root: string, { identity = '' }: Unlocking): string => `${root}\n${identity}`;

/**
 * Reads the user's identities, unless they are cached. It may prompt, so call it only if something must be decrypted.
 * @param root `pki` of a cluster directory
 * @throws BootstrapError if the user has none
 */
export async function loadIdentities(root: string, unlocking: Unlocking): Promise<UserIdentities> {
  const userIdentities = unlocking.cache.get(cacheKey(root, unlocking)) ?? (await identitiesFor(root, unlocking));
  rememberIdentities(root, unlocking, userIdentities);
  return userIdentities;
}

/** The user's identities for files outside of `pki/`, such as snapshots and addons. */
export function identitySource(root: string, unlocking: Unlocking): IdentitySource {
  return async () => allOf(await loadIdentities(root, unlocking));
}

export function rememberIdentities(root: string, unlocking: Unlocking, userIdentities: UserIdentities): void {
  unlocking.cache.set(cacheKey(root, unlocking), userIdentities);
}

export const forgetIdentities = ({ cache }: Unlocking): void => cache.clear();

/** The identities from BOOTSTRAP_AGE_IDENTITY, or those that a passphrase decrypts. */
async function identitiesFor(root: string, { identity, askPassphrase, show }: Unlocking): Promise<UserIdentities> {
  const given = identity === undefined ? [] : await givenIdentities(identity, askPassphrase);

  const file = join(root, OWN_IDENTITY);
  const recipients = existsSync(file) ? (readRecipients(root) ?? []) : [];
  // users with an unrelated identity may still know the passphrase
  const isUnrelated = recipients.length > 0 && !given.some((each) => recipients.includes(each.recipient));
  if (existsSync(file) && (!given.length || isUnrelated)) {
    const name = show(file);
    const identities = await readIdentities(name, readFileSync(file), () => askPassphrase(name));
    return { identities, others: given, file };
  }
  if (given.length) return { identities: given, others: [] };

  const what = isEncrypted(root)
    ? `the keys in ${show(root)} are encrypted, and no identity is configured`
    : 'the file is encrypted, and no identity is configured';
  throw new BootstrapError('usage', what, {
    hint: [
      'set BOOTSTRAP_AGE_IDENTITY=FILE to your age identity. If you have none, run `age-keygen -o FILE`,',
      `and ask another recipient to add you: ${suggest('bootstrap pki rekey --recipient age1…')}`,
    ].join('\n  '),
  });
}

const VARIABLE = 'BOOTSTRAP_AGE_IDENTITY';

async function givenIdentities(identity: string, askPassphrase: Unlocking['askPassphrase']) {
  const isPath = !identity.includes('AGE-SECRET-KEY-');
  const name = isPath ? identity : VARIABLE;
  const content = isPath ? readIdentityFile(identity) : Buffer.from(identity);
  return readIdentities(name, content, () => askPassphrase(name));
}

/** The path can also be a pipe, for example from a password manager. */
function readIdentityFile(path: string): Buffer {
  try {
    return readFileSync(path);
  } catch (cause) {
    if (existsSync(path)) throw new BootstrapError('usage', `${VARIABLE}: ${path}: ${systemErrorReason(cause)}`);
    // the value may be a damaged key or a passphrase, so it must not be shown, not even in the cause
    throw new BootstrapError('usage', `${VARIABLE} is not the path of a readable file`, {
      hint: 'set it to a path (the shell does not expand ~ in quotes), or to the line AGE-SECRET-KEY-1… itself',
    });
  }
}

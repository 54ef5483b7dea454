import { join } from 'node:path';
import { suggest } from '../../util/advice.ts';
import { writeFileAtomic } from '../../util/atomic-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { AGE_SUFFIX, RECIPIENTS, readRawFile, readRecipients, recipientsIn } from '../store.ts';
import { checkRecipients, type Identity, recipientsOf } from './age.ts';
import type { Unlocking } from './identities.ts';
import type { EncryptionOptions } from './keys.ts';

/** The list of recipients in `pki/`, and the checks that it matches the encrypted keys. */

const HEAD = '# Recipients who can decrypt these keys, one per line. After a change, run: bootstrap pki rekey\n';

/**
 * The error for encrypted keys whose `recipients.txt` is missing. Writing a new list would silently remove the current
 * recipients.
 */
export function withoutRecipients(root: string, { show }: Unlocking): BootstrapError {
  return new BootstrapError('refused', `${show(join(root, RECIPIENTS))} is missing, though keys are encrypted`, {
    hint: 'restore it from git or a backup: without it, new keys would be written unencrypted',
  });
}

export const recipientCommand = (recipients: readonly string[], verb = 'rekey'): string =>
  [`bootstrap pki ${verb}`, ...recipients.map((recipient) => `--recipient ${recipient}`)].join(' ');

/** The recipients in the header of an encrypted file. They are authentic only if the file was decrypted successfully. */
export const listedRecipients = (file: string): readonly string[] => recipientsOf(readRawFile(file)?.text ?? '');

export const commonRecipients = (files: readonly string[]): readonly string[] =>
  files.map(listedRecipients).reduce((common, inHeader) => common.filter((recipient) => inHeader.includes(recipient)));

/** Detects changes of `recipients.txt` by someone who cannot decrypt keys: the keys themselves list their recipients. */
export function rejectChangedRecipients(
  root: string,
  encrypted: readonly string[],
  recipients: readonly string[],
  { show }: Unlocking,
): void {
  const listFile = show(join(root, RECIPIENTS));
  for (const file of encrypted) {
    const inHeader = listedRecipients(file);
    const added = recipients.filter((recipient) => !inHeader.includes(recipient));
    const removed = inHeader.filter((recipient) => !recipients.includes(recipient));
    if (!added.length && !removed.length) continue;

    const changes = [
      ...added.map((recipient) => `${recipient} was added`),
      ...removed.map((recipient) => `${recipient} was removed`),
    ];
    const message = inHeader.length
      ? `${listFile} has changed since ${show(file)} was encrypted: ${changes.join(', ')}`
      : `${show(file)} does not list its recipients: \`age\` itself encrypted it, so changes of ${listFile} cannot be detected`;
    throw new BootstrapError('refused', message, {
      hint: `its recipients can decrypt every new key. Restore ${listFile}, or, if you know all recipients in it, run ${suggest(recipientCommand(added))}`,
    });
  }
}

/**
 * Rejects recipients in `recipients.txt` that the user did not pass to this command, unless all encrypted keys already list them.
 * @param userIdentities the caller's identities. They count only for keys that list no recipients, because others may know an old identity
 * @param retired recipients that are being removed from the list
 */
export function rejectUnknownRecipients(
  root: string,
  encrypted: readonly string[],
  userIdentities: readonly Identity[],
  { recipients, show }: EncryptionOptions,
  retired: readonly Identity[] = [],
): void {
  const has = (identities: readonly Identity[], name: string) => identities.some(({ recipient }) => recipient === name);

  // Every cluster has sa.key. If it is not encrypted, anyone could have created the encrypted files, because encrypting needs no identity.
  // Their headers are then ignored, as if there were a single key that lists no recipients.
  const isEncryptedHere = encrypted.includes(join(root, `sa.key${AGE_SUFFIX}`));
  const recipientsPerKey = isEncryptedHere ? encrypted.map(listedRecipients) : [[]];
  const isInAllKeys = (name: string) =>
    recipientsPerKey.every((inHeader) => (inHeader.length ? inHeader.includes(name) : has(userIdentities, name)));
  const isKnown = (name: string) => recipients.includes(name) || has(retired, name) || isInAllKeys(name);
  const unknown = (readRecipients(root) ?? []).filter((name) => !isKnown(name));
  if (!unknown.length) return;

  const listFile = show(join(root, RECIPIENTS));
  throw new BootstrapError('refused', `${listFile} contains recipients that not all keys have: ${unknown.join(', ')}`, {
    hint: isEncryptedHere
      ? `remove the ones that you do not know, or add them with ${suggest(recipientCommand(unknown))}`
      : `if you do not know them, remove that file and run ${suggest('bootstrap pki encrypt')}; otherwise add them with ${suggest(recipientCommand(unknown, 'encrypt'))}`,
  });
}

/**
 * Updates `recipients.txt`: adds `others` and the caller, and removes the `retired` identities. Comments in the file are kept.
 * @param initial the text to start from if the file does not exist
 * @returns all recipients in the new list
 */
export async function writeRecipients(
  root: string,
  others: readonly string[],
  userIdentities: readonly Identity[],
  { retired = [], initial = HEAD }: { readonly retired?: readonly Identity[]; readonly initial?: string | undefined },
): Promise<readonly string[]> {
  const path = join(root, RECIPIENTS);
  const before = readRawFile(path)?.text;
  const isRetired = (line: string) => retired.some(({ recipient }) => recipient === line.trim());
  const keptLines = (before ?? initial).split('\n').filter((line) => !isRetired(line));

  const isListed = (recipient: string) => keptLines.some((line) => line.trim() === recipient);
  const [first] = userIdentities;
  const caller = first && !userIdentities.some(({ recipient }) => isListed(recipient)) ? [first.recipient] : [];
  const added = [...new Set([...caller, ...others])].filter(
    (recipient) => !isListed(recipient) && !isRetired(recipient),
  );
  const text = `${[keptLines.join('\n').trimEnd(), ...added].join('\n')}\n`;

  const recipients = recipientsIn(text);
  await checkRecipients(recipients);
  if (text !== before) await writeFileAtomic(path, text, 0o644);
  return recipients;
}

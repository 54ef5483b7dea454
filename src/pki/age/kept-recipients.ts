import { createHmac } from 'node:crypto';
import { join } from 'node:path';
import { removeFiles, writeFileAtomic } from '../../util/atomic-file.ts';
import { RECIPIENTS, readRawFile, readStored, recipientsIn } from '../store.ts';
import type { Identity } from './age.ts';

/** Remembers who could decrypt the keys before `pki decrypt`, so that the next `pki encrypt` does not lock them out. */

/** Relative to `pki/`: the list of recipients while the keys are decrypted. */
export const KEPT_RECIPIENTS = 'recipients.kept.txt';

const SIGNATURE = '# signature ';

/**
 * Someone who can only write to the repository must not become a recipient, so each recipient is signed, both with the caller's
 * identities and with the service-account key. Either may be unavailable at the next encryption: another user may run it, or the
 * service-account key may have been rotated.
 */
function signaturesOf(recipient: string, root: string, identities: readonly Identity[]): readonly string[] {
  const serviceAccountKey = readStored(join(root, 'sa.key'))?.text;
  const keys = identities.map(({ secret }) => secret.reveal());
  if (serviceAccountKey) keys.push(serviceAccountKey);

  return keys.map((key) => SIGNATURE + createHmac('sha256', key).update(`recipient ${recipient}`).digest('hex'));
}

/**
 * Saves the list of recipients for the next encryption, unless the caller is the only one.
 * @param verified the recipients for which the keys are encrypted
 */
export async function keepRecipients(
  root: string,
  verified: readonly string[],
  identities: readonly Identity[],
): Promise<void> {
  const list = readRawFile(join(root, RECIPIENTS))?.text ?? verified.join('\n');
  const isOwn = (name: string) => identities.some(({ recipient }) => recipient === name);
  const recipients = recipientsIn(list);
  if (recipients.length < 2 && recipients.every(isOwn)) return forgetKeptRecipients(root);

  const signatures = recipients
    .filter((recipient) => verified.includes(recipient))
    .flatMap((recipient) => signaturesOf(recipient, root, identities));
  await writeFileAtomic(join(root, KEPT_RECIPIENTS), `${[list.trimEnd(), ...signatures].join('\n')}\n`, 0o644);
}

/**
 * Reads the list that `keepRecipients` saved, and checks the signature of each recipient.
 * @returns in `list`, the text with only the verified recipients and the user's comments; undefined if no recipient is verified
 */
export function readKeptRecipients(root: string, identities: readonly Identity[]) {
  const text = readRawFile(join(root, KEPT_RECIPIENTS))?.text ?? '';
  const lines = text.split('\n').map((line) => line.trim());
  const recipients = lines.filter((line) => /^age1[0-9a-z]+$/.test(line));

  const verified = recipients.filter((recipient) =>
    signaturesOf(recipient, root, identities).some((each) => lines.includes(each)),
  );

  const isComment = (line: string) => line.startsWith('#') && !line.startsWith(SIGNATURE);
  const list = lines.filter((line) => !line || isComment(line) || verified.includes(line)).join('\n');

  return {
    verified,
    unverified: recipients.filter((recipient) => !verified.includes(recipient)),
    list: verified.length ? list : undefined,
  };
}

export async function forgetKeptRecipients(root: string): Promise<void> {
  await removeFiles([join(root, KEPT_RECIPIENTS)]);
}

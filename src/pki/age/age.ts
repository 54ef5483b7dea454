import { buffer, text as readText } from 'node:stream/consumers';
import { ReadableStream } from 'node:stream/web';
import type { Decrypter, Recipient } from 'age-encryption';
import { decodeText } from '../../config/read/read-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { SecretText } from '../../util/secret.ts';

/**
 * Encrypts and decrypts text as age files (https://age-encryption.org/v1), armored, so that git shows them as text. Texts that
 * this process has already encrypted or decrypted are cached, so that stores can be read synchronously.
 */

/** Matches the start of an age file, armored or not. */
export const AGE_FILE = /^(-----BEGIN AGE ENCRYPTED FILE-----|age-encryption\.org\/v1\n)/;

/** Cache: armored age file → its text. */
const opened = new Map<string, SecretText>();

/** The cached text of an age file; undefined if it has not been opened yet. */
export const openedText = (encrypted: string): string | undefined => opened.get(encrypted)?.reveal();

export const forgetOpenedTexts = (): void => opened.clear();

/** Loads the library on first use: this takes about 40 ms, and most directories are not encrypted. */
const loadAge = () => import('./age-library.ts');

/** With a stream as its input, the library does not use `Response`, which takes 40 ms to load. */
const asStream = (content: Uint8Array) => ReadableStream.from([content]);

/** A private key that can decrypt files. */
export interface Identity {
  /** `AGE-SECRET-KEY-1…` */
  readonly secret: SecretText;
  /** `age1…`, the recipient that others encrypt for. */
  readonly recipient: string;
}

/**
 * Encrypts each text for all recipients.
 * @throws BootstrapError for an invalid recipient
 */
export async function encryptTexts(
  texts: readonly string[],
  recipients: readonly string[],
): Promise<readonly string[]> {
  const { armor } = await loadAge();
  const encrypter = await encrypterFor(recipients);

  return Promise.all(
    texts.map(async (text) => {
      const encrypted = armor.encode(await buffer(await encrypter.encrypt(asStream(Buffer.from(text)))));
      opened.set(encrypted, new SecretText(text));
      return encrypted;
    }),
  );
}

/** Like {@link encryptTexts}, for any content. */
export async function encryptBytes(content: Buffer, recipients: readonly string[]): Promise<string> {
  const { armor } = await loadAge();
  return armor.encode(await (await encrypterFor(recipients)).encrypt(content));
}

/** A header stanza that lists all recipients of the file. Other age programs ignore unknown stanzas. */
const RECIPIENTS_STANZA = 'bootstrap/recipients';

/**
 * An encrypter for these recipients, which also lists them in the header of each file (see `recipientsOf`).
 * @throws BootstrapError naming a recipient that is not valid
 */
export async function encrypterFor(recipients: readonly string[]) {
  const { Encrypter } = await loadAge();
  const encrypter = new Encrypter();
  for (const recipient of recipients) addRecipient(encrypter, recipient);

  // The list cannot be added as a separate recipient: the library would take it for a post-quantum one, and refuse to mix it
  // with others. So the parsed recipients are taken out of the encrypter, and replaced by one that returns their stanzas and
  // the list.
  const parsed: readonly Recipient[] = encrypter['recipients'].splice(0);
  const list = { args: [RECIPIENTS_STANZA, ...recipients], body: new Uint8Array() };
  encrypter.addRecipient({
    wrapFileKey: async (key) => [...(await Promise.all(parsed.map((each) => each.wrapFileKey(key)))).flat(), list],
  });
  return encrypter;
}

function addRecipient(encrypter: { addRecipient(recipient: string): void }, recipient: string): void {
  try {
    encrypter.addRecipient(recipient);
  } catch {
    // the library's own message is for programmers
    throw new BootstrapError('usage', `${JSON.stringify(recipient)} is not an age recipient`, {
      hint: 'recipients start with age1: `age-keygen -y FILE` prints the recipient of an identity. SSH keys and plugins are not supported',
    });
  }
}

/** @throws BootstrapError for an invalid recipient */
export async function checkRecipients(recipients: readonly string[]): Promise<void> {
  // encrypts nothing, but the library parses each recipient
  await encryptTexts([], recipients);
}

/** Decrypts an age file; undefined if no identity matches, or if the file is damaged. */
export async function open(encrypted: string, identities: readonly Identity[]): Promise<string | undefined> {
  const { armor } = await loadAge();
  const decrypter = await decrypterFor(identities);

  try {
    const text = await readText(await decrypter.decrypt(asStream(armor.decode(encrypted))));
    opened.set(encrypted, new SecretText(text));
    return text;
  } catch {
    return undefined;
  }
}

/** Cached, because adding an identity takes as long as decrypting a file. */
const decrypters = new WeakMap<readonly Identity[], Decrypter>();

export async function decrypterFor(identities: readonly Identity[]): Promise<Decrypter> {
  const library = await loadAge();
  const known = decrypters.get(identities);
  if (known) return known;

  const decrypter = new library.Decrypter();
  for (const { secret } of identities) decrypter.addIdentity(secret.reveal());
  decrypters.set(identities, decrypter);
  return decrypter;
}

/**
 * The recipients that an age file lists in its header; empty if a different program wrote it. Only recipients can change the list,
 * because the header is authenticated with the key of the file.
 */
export function recipientsOf(encrypted: string): readonly string[] {
  const withoutArmor = Buffer.from(encrypted.replace(/^-----.*$/gm, ''), 'base64');
  // the header ends with the line `--- MAC`, and each stanza starts with the line `-> TYPE ARGUMENTS…`
  const [header = ''] = withoutArmor.toString('latin1').split('\n--- ');
  const line = header.split('\n').find((each) => each.startsWith(`-> ${RECIPIENTS_STANZA} `));
  return line?.split(' ').slice(2) ?? [];
}

export async function newIdentity(): Promise<Identity> {
  const { generateX25519Identity } = await loadAge();
  return identityOf(await generateX25519Identity());
}

async function identityOf(secret: string): Promise<Identity> {
  const { identityToRecipient } = await loadAge();
  return { secret: new SecretText(secret), recipient: await identityToRecipient(secret) };
}

/** Encrypts identities with a passphrase, in the format that `age -d -i` reads. */
export async function encryptIdentities(identities: readonly Identity[], passphrase: SecretText): Promise<string> {
  const { armor, Encrypter } = await loadAge();
  const encrypter = new Encrypter();
  encrypter.setPassphrase(passphrase.reveal());

  const lines = identities.map(({ secret, recipient }) => `# public key: ${recipient}\n${secret.reveal()}\n`);
  return armor.encode(await encrypter.encrypt(lines.join('')));
}

/**
 * Reads identities from an `age-keygen` file, which can be encrypted with a passphrase.
 * @param name file name for messages
 * @param ask prompts for the passphrase
 * @throws BootstrapError with the type of an unsupported file, but none of its content
 */
export async function readIdentities(
  name: string,
  file: Buffer,
  ask: () => Promise<SecretText>,
): Promise<readonly Identity[]> {
  const text = AGE_FILE.test(file.toString('latin1'))
    ? await withPassphrase(name, file, await ask())
    : decodeText(file);
  const lines = text
    .split(/[\r\n]/)
    .map((line) => line.trim())
    .filter((line) => line && !line.startsWith('#'));

  const unsupported = lines.find((line) => !line.startsWith('AGE-SECRET-KEY-'));
  if (unsupported !== undefined || !lines.length) {
    throw new BootstrapError('usage', `${name}: ${describeUnsupported(unsupported)}`, {
      hint: 'bootstrap supports only identities that `age-keygen -o FILE` generates',
    });
  }

  try {
    return await Promise.all(lines.map(identityOf));
  } catch {
    throw new BootstrapError('usage', `${name}: contains an invalid identity`, {
      hint: 'AGE-SECRET-KEY-… must be a single, complete line',
    });
  }
}

function describeUnsupported(line: string | undefined): string {
  if (line?.includes('OPENSSH PRIVATE KEY')) return 'is an SSH key';
  if (line?.startsWith('AGE-PLUGIN-')) return 'needs an age plugin';
  return 'contains no age identity';
}

async function withPassphrase(name: string, file: Buffer, passphrase: SecretText): Promise<string> {
  const { armor, Decrypter } = await loadAge();
  const decrypter = new Decrypter();
  decrypter.addPassphrase(passphrase.reveal());

  const text = file.toString('latin1');
  try {
    return await decrypter.decrypt(text.startsWith('-----') ? armor.decode(text) : file, 'text');
  } catch {
    throw new BootstrapError('usage', `${name}: wrong passphrase`);
  }
}

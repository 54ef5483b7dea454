import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test, vi } from 'vitest';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { identitySource } from '../../../src/pki/age/identities.ts';
import type { EncryptionOptions } from '../../../src/pki/age/keys.ts';
import { readDecrypted } from '../../../src/pki/age/stream.ts';
import { SecretText } from '../../../src/util/secret.ts';
import { temporaryDirectory } from '../../support/pki-tools.ts';

// @module-tag slow: 5 s

const KEY = 'a key\n';
const by = (identity?: string): EncryptionOptions => ({
  identity,
  recipients: [],
  cache: new Map(),
  show: (path) => path,
  askPassphrase: async () => new SecretText('a passphrase'),
  askNewPassphrase: async () => new SecretText('a passphrase'),
});

/** A new module instance, without decrypted files, like in a new process. */
function newInstance() {
  vi.resetModules();
  return import('../../../src/pki/age/keys.ts');
}

/** A cluster directory with an unencrypted key. */
function directory() {
  const dir = temporaryDirectory();
  const root = join(dir, 'pki');
  mkdirSync(root);
  writeFileSync(join(root, 'sa.key'), KEY);
  return { dir, root };
}

/** An identity file, as `age-keygen` writes it. */
async function identityFile(dir: string): Promise<string> {
  const file = join(dir, 'identity.txt');
  writeFileSync(file, `${(await newIdentity()).secret.reveal()}\n`);
  return file;
}

async function textOf(pieces: AsyncIterable<Buffer>): Promise<string> {
  const all: Buffer[] = [];
  for await (const piece of pieces) all.push(piece);
  return Buffer.concat(all).toString();
}

test('a command that reads keys several times reads the identity once, because it can come from a pipe', async () => {
  const { dir, root } = directory();
  const file = await identityFile(dir);
  await (await newInstance()).encryptKeys(root, by(file));
  const { unlockKeys } = await newInstance();
  const user = by(file);
  await unlockKeys(root, user);
  rmSync(file);
  await unlockKeys(root, user);
  expect(await textOf(readDecrypted(join(root, 'sa.key.age'), identitySource(root, user)))).toBe(KEY);
});

test('`pki decrypt` keeps the passphrase-protected identity, and a kept identity decrypts older files', async () => {
  const { dir, root } = directory();
  const kept = await identityFile(dir);
  const { encryptKeys, decryptKeys } = await newInstance();
  await encryptKeys(root, by(kept));
  const older = join(dir, 'older.age');
  writeFileSync(older, readFileSync(join(root, 'sa.key.age')));
  await decryptKeys(root, by(kept), async () => undefined);
  await encryptKeys(root, by());
  await decryptKeys(root, by(), async () => undefined);
  expect(existsSync(join(root, 'identity.age'))).toBe(true);
  const recipients = (await encryptKeys(root, by())).recipients;
  expect(readFileSync(join(root, 'recipients.txt'), 'utf8')).toContain(recipients[0]);

  const { unlockKeys } = await newInstance();
  const user = by(kept);
  await unlockKeys(root, user);
  expect(await textOf(readDecrypted(older, identitySource(root, user)))).toBe(KEY);
  expect(await textOf(readDecrypted(join(root, 'sa.key.age'), identitySource(root, user)))).toBe(KEY);
});

test('the files of a directory are read with its identity, also after another directory was unlocked', async () => {
  const { encryptKeys } = await newInstance();
  const [one, other] = [directory(), directory()];
  const user = by(await identityFile(one.dir));
  await encryptKeys(one.root, user);
  const identities = identitySource(one.root, user);

  await encryptKeys(other.root, { ...user, identity: await identityFile(other.dir) });
  expect(await textOf(readDecrypted(join(one.root, 'sa.key.age'), identities))).toBe(KEY);
  await expect(textOf(readDecrypted(join(other.root, 'sa.key.age'), identities))).rejects.toThrow('your identity');
});

import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test, vi } from 'vitest';
import { newIdentity } from '../../../src/pki/age/age.ts';
import type { Sealing } from '../../../src/pki/age/keys.ts';
import { SecretText } from '../../../src/util/secret.ts';
import { temporaryDirectory } from '../../support/pki-tools.ts';

// @module-tag slow: 5 s

const KEY = 'a key\n';
const by = (identity?: string): Sealing => ({
  identity,
  recipients: [],
  show: (path) => path,
  askPassphrase: async () => new SecretText('a passphrase'),
  askNewPassphrase: async () => new SecretText('a passphrase'),
});

/** A new module instance, with an empty cache like in a new process. */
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
  const { unlockKeys, readOpened } = await newInstance();
  await unlockKeys(root, by(file));
  rmSync(file);
  await unlockKeys(root, by(file));
  expect(await textOf(readOpened(join(root, 'sa.key.age')))).toBe(KEY);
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

  const { unlockKeys, readOpened } = await newInstance();
  await unlockKeys(root, by(kept));
  expect(await textOf(readOpened(older))).toBe(KEY);
  expect(await textOf(readOpened(join(root, 'sa.key.age')))).toBe(KEY);
});

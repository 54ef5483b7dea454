import { spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { encrypting, readDecrypted } from '../../../src/pki/age/stream.ts';
import { emptyDir } from '../../support/cli.ts';
import { needTool } from '../../support/tools.ts';

const me = await newIdentity();

async function encrypted(content: Buffer, pieces: number): Promise<Buffer> {
  const out: Buffer[] = [];
  await encrypting(
    async (piece) => void out.push(piece),
    [me.recipient],
    async (take) => {
      for (let i = 0; i < content.length; i += pieces) await take(content.subarray(i, i + pieces));
    },
  );
  return Buffer.concat(out);
}

async function decrypted(file: string): Promise<Buffer> {
  const out: Buffer[] = [];
  for await (const piece of readDecrypted(file, async () => [me])) out.push(piece);
  return Buffer.concat(out);
}

/** Sizes around the boundaries of chunks and writes. */
const SIZES = [0, 1, 65_535, 65_536, 65_537, 131_072, 1_048_576, 1_048_577, 3_000_000];

test.each(SIZES)('%i bytes are the same after encryption and decryption', async (size) => {
  const file = join(emptyDir(), 'file');
  const content = randomBytes(size);
  writeFileSync(file, await encrypted(content, 32_768));
  expect((await decrypted(file)).equals(content)).toBe(true);
  writeFileSync(file, content);
  expect((await decrypted(file)).equals(content)).toBe(true);
});

test('files that were changed, truncated or encrypted for other recipients are rejected', async () => {
  const file = join(emptyDir(), 'file');
  const whole = await encrypted(randomBytes(200_000), 50_000);
  const changed = Buffer.from(whole);
  changed[150_000] = (changed[150_000] ?? 0) ^ 1;
  const header = whole.indexOf('\n--- ');
  for (const content of [changed, whole.subarray(0, -70_000), whole.subarray(0, -1), whole.subarray(0, header)]) {
    writeFileSync(file, content);
    await expect(decrypted(file)).rejects.toThrow('is not encrypted for your identity, or damaged');
  }
});

test.runIf(needTool('age'))(
  '`age` can decrypt files that bootstrap encrypted, and bootstrap can decrypt files from `age`, armored or not',
  async () => {
    const dir = emptyDir();
    const [file, identity] = [join(dir, 'file'), join(dir, 'identity')];
    writeFileSync(identity, `${me.secret.reveal()}\n`);
    for (const size of SIZES) {
      const content = randomBytes(size);
      writeFileSync(file, await encrypted(content, 10_000));
      const { stdout, stderr } = spawnSync('age', ['-d', '-i', identity, file], { maxBuffer: 2 ** 24 });
      expect(stdout.equals(content), stderr.toString()).toBe(true);
      for (const armored of [[], ['-a']]) {
        spawnSync('age', [...armored, '-r', me.recipient, '-o', file], { input: content });
        expect(readFileSync(file).equals(content)).toBe(false);
        expect((await decrypted(file)).equals(content)).toBe(true);
      }
    }
  },
);

test('an error while an encrypted file is written is reported, and so is one while its content is read', async () => {
  const fails = () => Promise.reject(new Error('disk full'));
  const write = async (take: (piece: Buffer) => Promise<void>) => {
    for (let i = 0; i < 100; i++) await take(Buffer.alloc(100_000));
  };
  await expect(encrypting(fails, [me.recipient], write)).rejects.toThrow('disk full');
  await expect(encrypting(async () => {}, [me.recipient], fails)).rejects.toThrow('disk full');
});

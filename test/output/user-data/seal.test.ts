import { execFileSync } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { inspect } from 'node:util';
import { expect, test } from 'vitest';
import { checkUrl, type SealedPayload, sealedName, sealPayload, urlFor } from '../../../src/output/user-data/seal.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import { needTool } from '../../support/tools.ts';

/** Decrypts a payload like templates/user-data/fetch.sh. */
function opened({ content, key }: SealedPayload): Buffer {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-seal-'));
  try {
    writeFileSync(join(dir, 'key'), `${key.reveal()}\n`);
    const args = ['enc', '-d', '-aes-256-cbc', '-pbkdf2', '-md', 'sha256', '-pass', `file:${join(dir, 'key')}`];
    return execFileSync('openssl', args, { input: content, stdio: ['pipe', 'pipe', 'ignore'] });
  } finally {
    rmSync(dir, { recursive: true });
  }
}

const PAYLOAD = Buffer.from('a payload that never changes');

test.runIf(needTool('openssl'))('openssl can decrypt a sealed payload of any length', () => {
  for (const length of [0, 1, 15, 16, 17, 9000, 300_000]) {
    const payload = randomBytes(length);
    const sealed = sealPayload(payload);
    expect(opened(sealed).equals(payload)).toBe(true);
    expect(sealed.sha256).toBe(createHash('sha256').update(sealed.content).digest('hex'));
  }
});

test('the same payload results in the same bytes, in every version of bootstrap', () => {
  const { content, sha256, key } = sealPayload(PAYLOAD);
  expect({ sha256, key: key.reveal() }).toEqual({
    sha256: '21b60e33d48e513a61f02a13c94a65818165addc9ce1c9df6d64db0ee04bd75b',
    key: 'OCN1DW7x0K7EDQMcMGWq4YRX4V-2cNx5_57q0WojVpY',
  });
  expect(sealPayload(Buffer.from(PAYLOAD)).content.equals(content)).toBe(true);
});

test('payloads that differ in a single bit have a different key, salt and blocks', () => {
  const payload = randomBytes(4096);
  const other = Buffer.from(payload);
  other[4095] = (other[4095] ?? 0) ^ 1;
  const [a, b] = [sealPayload(payload), sealPayload(other)];
  expect(a.key.reveal()).not.toBe(b.key.reveal());
  const blocks = ({ content }: SealedPayload) =>
    content
      .toString('hex')
      .slice(16)
      .match(/.{1,16}/g) ?? [];
  const shared = new Set(blocks(a));
  expect(blocks(b).filter((block) => shared.has(block))).toEqual([]);
});

test('the key has 256 bits in one line, and is never printed', () => {
  const sealed = sealPayload(PAYLOAD);
  const key = sealed.key.reveal();
  expect(key).toMatch(/^[A-Za-z0-9_-]{43}$/);
  expect(`${JSON.stringify(sealed)} ${inspect(sealed, { depth: 5 })} ${sealed.key}`).not.toContain(key);
});

test('the name of a sealed file contains its node and depends on its content', () => {
  const sealed = sealPayload(PAYLOAD);
  expect(sealedName('cp1', sealed)).toBe(`cp1-${sealed.sha256.slice(0, 16)}.bundle`);
  expect(sealedName('cp1', sealPayload(randomBytes(9)))).not.toBe(sealedName('cp1', sealed));
});

const NAME = 'cp1-0123456789abcdef.bundle';

test.each([
  ['https://files.example.com/boot/', `https://files.example.com/boot/${NAME}`],
  ['https://files.example.com/', `https://files.example.com/${NAME}`],
  ['HTTP://[2001:db8::1]:8080/', `HTTP://[2001:db8::1]:8080/${NAME}`],
  ['https://{node}.example.com/{file}?for={node}', `https://cp1.example.com/${NAME}?for=cp1`],
  ['https://example.com/{node}/', `https://example.com/cp1/${NAME}`],
  ['https://example.com/{file}/', `https://example.com/${NAME}/`],
  ['https://example.com/get?file=boot/', `https://example.com/get?file=boot/${NAME}`],
  ['https://example.com/one', 'https://example.com/one'],
  ['https://example.com', 'https://example.com'],
])('with --url %s the file is downloaded from %s', (template, url) => {
  expect(urlFor(template, 'cp1', NAME)).toBe(url);
});

test('a presigned URL is kept byte by byte', () => {
  const url = `https://b.s3.eu-central-1.amazonaws.com/a%20b/%7Bc%7D?X-Amz-Credential=AKIA%2F20260101&x[]=('a'*1)!$;&X-Amz-Signature=${'0a'.repeat(2000)}&at=a@b`;
  expect(urlFor(url, 'cp1', NAME)).toBe(url);
  checkUrl(url, ['cp1']);
});

function refusal(action: () => unknown): string {
  try {
    action();
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    expect(error.code).toBe('usage');
    return `${error.message}${error.hint === undefined ? '' : ` (${error.hint})`}`;
  }
  throw new Error('nothing was refused');
}

test.each([
  ['file:///boot', '--url: must be a valid URL that begins with https:// or http:// (a bucket has such a URL '],
  ['s3://bucket/boot/', '--url: must be a valid URL'],
  ['example.com/boot/', '--url: must be a valid URL'],
  ['', '--url: must be a valid URL'],
  ['https:///boot', '--url: must be a valid URL'],
  ['http:host/boot', '--url: must be a valid URL'],
  ['https://h/{nodes}', '--url: must not contain "{" (write it as %7B; placeholders are {node} and {file})'],
  ['https://h/a b?sig=SECRET', '--url: must not contain " " (write it as %20; '],
  ['https://h/?sig=SECRET"', '--url: must not contain "\\"" (write it as %22; '],
  ['https://h/a\\b?sig=SECRET', '--url: must not contain "\\\\" (write it as %5C; '],
  ['https://h/{', '--url: must not contain "{" (write it as %7B; '],
  ['https://h/\n-o /etc/passwd', '--url: must not contain "\\n" (write it as %0A; '],
  ['https://h/\u{1f511}', '--url: must not contain "\u{1f511}" (write it as %F0%9F%94%91; '],
  ['https://me:SECRET@h/', '--url: must not contain a user name or password'],
  ['https://@h/', '--url: must not contain a user name or password'],
  ['https://h/a#b', '--url: must not contain "#" (write it as %23; '],
  ['https://h:99999/?sig=SECRET', '--url: must be a valid URL'],
  ['https://[::g]/', '--url: must be a valid URL'],
])('--url %j is rejected', (template, message) => {
  const errorMessage = refusal(() => urlFor(template, 'cp1', NAME));
  expect(errorMessage.startsWith(message), errorMessage).toBe(true);
  expect(errorMessage).not.toContain('SECRET');
  expect(refusal(() => checkUrl(template, ['cp1']))).toBe(errorMessage);
});

test('a single URL for several nodes is rejected, and the error lists the nodes', () => {
  const nodes = ['cp1', 'cp2', 'cp3'];
  expect(refusal(() => checkUrl('https://h/one?sig=SECRET', nodes))).toBe(
    '--url: cp1, cp2, cp3 need different URLs (end it with /, to which the file name is added; or use {node} or {file} in it; or select one node with --node)',
  );
  for (const template of ['https://h/', 'https://h/?a={node}', 'https://h/{file}']) checkUrl(template, nodes);
});

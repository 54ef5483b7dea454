import { createHash } from 'node:crypto';
import { deflateRawSync, inflateRawSync } from 'node:zlib';
import fc from 'fast-check';
import { expect, test } from 'vitest';
import { deflate } from '../../src/util/deflate/deflate.ts';
import { read } from '../support/manual.ts';

const noise = (length: number) => createHash('shake256', { outputLength: length }).digest();

const isRestored = (data: Buffer, boundaries: readonly number[] = []) =>
  inflateRawSync(deflate(data, boundaries)).equals(data);

test('zlib restores any data, with any boundaries', () => {
  const repeated = fc
    .tuple(fc.uint8Array({ minLength: 1 }), fc.nat(600))
    .map(([bytes, size]) => Buffer.alloc(size, bytes));
  const boundaries = fc.array(fc.nat(2000), { maxLength: 3 }).map((all) => all.sort((a, b) => a - b));
  const property = fc.property(fc.array(repeated), boundaries, (parts, at) => isRestored(Buffer.concat(parts), at));
  fc.assert(property, { seed: 1, numRuns: 100 });
});

test.each([
  ['no data', Buffer.alloc(0)],
  ['the longest distance', Buffer.alloc(33_000, noise(32_768))],
  ['a repetition that is too far away', Buffer.alloc(33_000, noise(32_769))],
  ['bytes whose codes would be too long', Buffer.concat([...Array(18).keys()].map((i) => Buffer.alloc(2 ** i, i)))],
])('zlib restores %s', (_, data) => expect(isRestored(data)).toBe(true));

test('a script becomes smaller than with zlib', () => {
  const script = Buffer.from(read('templates/user-data/install.sh'));
  expect(deflate(script, []).length).toBeLessThan(deflateRawSync(script, { level: 9 }).length);
});

// otherwise, Terraform shows changed user-data after an update of bootstrap
test.each([
  [6000, 'bcda9525df1d04ef5fe9bc8bfa9cf2f5f219380b2a76cc5b684c627a688d16ed'],
  [60_000, 'f7b6a357384ba5720559c7e03e2b5eda77fe8413e69eccbc43ea4a79b3ee8977'],
])('%i words are always compressed to the same bytes', (count, sha256) => {
  const words = [...noise(count)].map((byte) => (byte % 50 ? `w${byte % 23}` : 'long '.repeat(byte / 4)));
  const compressed = deflate(Buffer.from(words.join(' ')), [5000]);
  expect(createHash('sha256').update(compressed).digest('hex')).toBe(sha256);
});

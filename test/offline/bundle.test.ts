import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { CHECKSUMS_FILE, IMAGE_NAME, openOfflineBundle } from '../../src/offline/bundle.ts';
import { packFiles } from '../../src/util/tar.ts';
import { emptyDir } from '../support/cli.ts';

async function bundleWith(files: Readonly<Record<string, string>>, change = (tar: Buffer) => tar): Promise<string> {
  const path = join(emptyDir(), 'bundle.tar');
  const entries = Object.entries({ [CHECKSUMS_FILE]: '', ...files }).map(([path, text]) => ({
    path,
    content: Buffer.from(text),
  }));
  writeFileSync(path, change(Buffer.from(await packFiles(entries))));
  return path;
}

test.each(['{"manif', 'null', '{}', '{"manifests": 1}', '{"manifests": [null]}', '{"manifests": [{"digest": 1}]}'])(
  'a bundle with the index %s is reported as damaged',
  async (index) => {
    const path = await bundleWith({ 'index.json': index });
    expect(() => openOfflineBundle(path)).toThrow(`${path}: index.json is damaged`);
  },
);

test('a damaged manifest of an image is reported when it is used', async () => {
  const index = { manifests: [{ digest: 'sha256:0a', annotations: { [IMAGE_NAME]: 'pause' } }] };
  const bundle = openOfflineBundle(await bundleWith({ 'index.json': JSON.stringify(index), 'blobs/sha256/0a': '\0' }));
  expect(() => bundle.has('pause', 'amd64')).toThrow('blobs/sha256/0a in the bundle is damaged');
});

test('a tar header with a negative size is reported', async () => {
  const path = await bundleWith({}, (tar) => tar.fill('-0000001000', 124, 135));
  expect(() => openOfflineBundle(path)).toThrow('the tar header at byte 0 is damaged');
});

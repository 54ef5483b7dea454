import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { openPackages } from '../../src/machines/packages.ts';
import type { BundledFile } from '../../src/offline/bundle.ts';
import { makeAptBox } from '../support/apt-box.ts';
import { PACKAGE } from '../support/node-box.ts';
import { needTool } from '../support/tools.ts';

/** Keeps the names and labels of images in files; `import` records the unpacked archive. */
const CTR = `#!/bin/sh
home=$BOOTSTRAP_NODE_ROOT/images
mkdir -p "$home" "$BOOTSTRAP_NODE_ROOT/imported"
while [ "$1" != images ]; do shift; done
case $2 in
  import) tar -xf - -C "$BOOTSTRAP_NODE_ROOT/imported" ;;
  ls) [ $# -lt 4 ] && ls "$home" | tr , / || grep -l bootstrap=pinned "$home"/* | sed 's,.*/,,' | tr , / ;;
  label) name=$3; shift 3; echo "$*" >"$home/$(printf %s "$name" | tr / ,)" ;;
  tag) : >"$home/$(printf %s "$4" | tr / ,)" ;;
esac
`;

let box: ReturnType<typeof makeAptBox>;
beforeEach(() => {
  box = makeAptBox();
  box.write('/usr/bin/ctr', CTR, 0o755);
});
afterEach(() => box.remove());

const packagesOf = (transport = box.transport(box.env)) =>
  openPackages(transport, { packageDir: PACKAGE, signal: new AbortController().signal });

function bundled(path: string, content: Buffer): BundledFile {
  return { path, size: content.length, read: (offset, size) => content.subarray(offset, offset + size) };
}

function blob(content: Buffer): BundledFile {
  return bundled(`blobs/sha256/${createHash('sha256').update(content).digest('hex')}`, content);
}

test('images are copied, imported into containerd, and protected until the cluster no longer needs them', async () => {
  const layer = blob(Buffer.from('layer'));
  await packagesOf().copy([layer], () => undefined);
  await packagesOf().importImages(Buffer.from('{}'), ['example.com/a:1', 'example.com/b:1'], '');
  expect(box.read(`/imported/${layer.path}`)).toBe('layer');
  expect(box.read('/images/example.com,a:1')).toContain('io.cri-containerd.pinned=pinned');
  await packagesOf().importImages(Buffer.from('{}'), ['example.com/b:1'], '');
  expect(box.read('/images/example.com,a:1')).toBe('bootstrap= io.cri-containerd.pinned=\n');
  expect(box.read('/images/example.com,b:1')).toContain('io.cri-containerd.pinned=pinned');
  expect(box.has(`/var/lib/bootstrap/packages/bundle/${layer.path}`)).toBe(false);
});

test('an interrupted copy continues where it ended, and a damaged file is copied again', async () => {
  const large = blob(Buffer.alloc(40 * 2 ** 20, 'x'));
  const transport = box.transport(box.env);
  let calls = 0;
  const breaking = {
    ...transport,
    run: (...call: Parameters<typeof transport.run>) =>
      ++calls === 4 ? Promise.reject(new Error('broken')) : transport.run(...call),
  };
  await expect(packagesOf(breaking).copy([large], () => undefined)).rejects.toThrow('broken');
  const sent: number[] = [];
  await packagesOf().copy([large], (bytes) => sent.push(bytes));
  expect(sent).toEqual([40 * 2 ** 20]);

  box.write(`/var/lib/bootstrap/packages/bundle/${large.path}`, 'damaged');
  await expect(packagesOf().importImages(Buffer.from('{}'), [], '')).rejects.toThrow('run the command again');
  await packagesOf().copy([large], () => undefined);
  await packagesOf().importImages(Buffer.from('{}'), [], '');
});

test.skipIf(!needTool('apt-get'))(
  "the kubelet is installed from the bundle, not from apt's package sources",
  async () => {
    const { platform } = await packagesOf().installed();
    const path = box.packageOf('kubelet', '1.36.6-1.1', 'Kubernetes v1.36.6');
    box.publish(path);
    const files = [path, `${box.shelf}/Packages`].map((each) =>
      bundled(`packages/${platform}/${each.slice(box.shelf.length + 1)}`, readFileSync(each)),
    );
    box.write('/etc/apt/sources.list', '');
    const prepare = () => packagesOf().prepare('kubelet', '1.36.6', { kind: 'bundle', name: 'kubelet' });
    await packagesOf().copy(files, () => undefined);
    const copy = `/var/lib/bootstrap/packages/bundle/${files[0]?.path}`;
    box.write(copy, 'damaged');
    await expect(prepare()).rejects.toThrow('cannot be downloaded');
    expect(box.has(copy)).toBe(false);
    await packagesOf().copy(files, () => undefined);
    await prepare();
    await packagesOf().install('kubelet');
    expect((await packagesOf().installed()).versions.kubelet).toBe('1.36.6');
    await packagesOf().clear();
    expect(box.has('/var/lib/bootstrap/packages/bundle')).toBe(false);
  },
);

test('a node reports missing images, and registries to which it cannot connect', async () => {
  const server = createServer().listen(0, '127.0.0.1');
  await new Promise((resolve) => server.once('listening', resolve));
  const { port } = server.address() as { readonly port: number };
  const images = ['127.0.0.1:1/a:1', `127.0.0.1:${port}/b:1`, 'mirrored.invalid/c:1', 'mirrored.invalid/here:1'];
  box.write('/usr/bin/crictl', '#!/bin/sh\necho \'{"images": [{"repoTags": ["mirrored.invalid/here:1"]}]}\'\n', 0o755);
  for (const name of ['bash', 'timeout'])
    box.write(`/usr/bin/${name}`, `#!/bin/sh\nexec /usr/bin/${name} "$@"\n`, 0o755);
  box.write('/etc/containerd/certs.d/mirrored.invalid/hosts.toml', `[host."http://127.0.0.1:${port}"]\n`);
  try {
    expect(await box.agent().images(images, '')).toEqual({
      missing: images.slice(0, 3),
      unreachable: new Set(['127.0.0.1:1']),
      architecture: process.arch === 'x64' ? 'amd64' : process.arch,
    });
  } finally {
    server.close();
  }
});

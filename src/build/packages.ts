import { dirname } from 'node:path';
import { gzipSync } from 'node:zlib';
import { packEntries, type TarEntry } from '../util/tar.ts';

/** For a release: packs the installed files as a Debian package, and as a layer of the container image. */

/** Path without a leading slash → content, or the target of a symbolic link. Programs are in `usr/bin`. */
export type Installed = Readonly<Record<string, Buffer | string | { readonly link: string }>>;

/** Packs the files with all directories above them, compressed. */
export async function installedLayer(files: Installed): Promise<Buffer> {
  const withParents = (path: string): readonly string[] => (path === '.' ? [] : [...withParents(dirname(path)), path]);
  const folders = new Set(Object.keys(files).flatMap((path) => withParents(dirname(path))));

  const entries = [
    ...[...folders].map(folderEntry),
    ...Object.entries(files).map(([path, content]) => fileEntry(path, content)),
  ];
  return gzipSync(await packEntries(entries));
}

const OWNER = { uid: 0, gid: 0 };

function folderEntry(path: string): TarEntry {
  return { header: { ...OWNER, name: `./${path}/`, type: 'directory', size: 0, mode: 0o755 } };
}

function fileEntry(path: string, content: Installed[string]): TarEntry {
  const name = `./${path}`;
  if (typeof content === 'object' && 'link' in content)
    return { header: { ...OWNER, name, type: 'symlink', size: 0, mode: 0o777, linkname: content.link } };

  const body = Buffer.from(content);
  const mode = path.startsWith('usr/bin/') ? 0o755 : 0o644;
  return { header: { ...OWNER, name, size: body.length, mode }, body };
}

/** A Debian package: an `ar` archive of two tars. deb(5) */
export async function debianPackage(control: Readonly<Record<string, string>>, files: Installed): Promise<Buffer> {
  const size = Object.values(files).reduce((sum, each) => sum + (Buffer.isBuffer(each) ? each.length : 0), 0);
  const fields = Object.entries({ ...control, 'Installed-Size': Math.ceil(size / 1024) });
  const members = {
    'debian-binary': Buffer.from('2.0\n'),
    'control.tar.gz': await installedLayer({
      control: `${fields.map(([name, value]) => `${name}: ${value}`).join('\n')}\n`,
    }),
    'data.tar.gz': await installedLayer(files),
  };

  // a header with name, time, owner, group, mode and size; then the content, padded to an even length
  const parts = Object.entries(members).flatMap(([name, content]) => [
    Buffer.from(`${name.padEnd(16)}0           0     0     100644  ${String(content.length).padEnd(10)}\`\n`),
    content,
    Buffer.from(content.length % 2 ? '\n' : ''),
  ]);
  return Buffer.concat([Buffer.from('!<arch>\n'), ...parts]);
}

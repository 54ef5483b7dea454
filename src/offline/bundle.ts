import { openSync, readSync } from 'node:fs';
import { BootstrapError, systemErrorReason } from '../util/errors.ts';
import { below, isList, isMap, type Json, parseJson } from '../util/json.ts';

/** A file for clusters without internet: a tar with an OCI image layout, packages and this program (`bootstrap bundle create`). */
export interface OfflineBundle {
  readonly file: string;
  /** Full name → digest. */
  readonly images: ReadonlyMap<string, string>;
  /** Whether it contains this image for this architecture. */
  has(image: string, architecture: string): boolean;
  /** Directories below `packages/`: `debian-13-x86_64`. */
  readonly platforms: ReadonlySet<string>;
  /** All files below a directory. */
  below(directory: string): readonly BundledFile[];
  /** The blobs of these images for one architecture. */
  blobs(images: readonly string[], architecture: string): readonly BundledFile[];
  /** The `index.json` of an OCI layout with only these images. */
  index(images: readonly string[]): Buffer;
  /**
   * The content of a small file.
   * @throws BootstrapError if it is missing
   */
  read(path: string): Buffer;
}

export interface BundledFile {
  /** Relative, in the bundle. */
  readonly path: string;
  readonly size: number;
  readonly read: (offset: number, size: number) => Buffer;
}

/** https://github.com/opencontainers/image-spec/blob/v1.1.1/descriptor.md */
export interface Descriptor {
  readonly mediaType: string;
  readonly digest: string;
  readonly size: number;
  readonly annotations?: Readonly<Record<string, string>>;
  readonly platform?: { readonly os: string; readonly architecture: string };
}

/** The annotation with which containerd names an imported image. */
export const IMAGE_NAME = 'io.containerd.image.name';

export const blobPath = ({ digest }: Pick<Descriptor, 'digest'>): string => `blobs/${digest.replace(':', '/')}`;

/** An image index, or the manifest of an image. */
interface Document {
  readonly manifests?: readonly Descriptor[];
  readonly config?: Descriptor;
  readonly layers?: readonly Descriptor[];
}

/**
 * @param name for messages.
 * @throws BootstrapError `usage` if it is damaged
 */
function parseDocument(content: Buffer, name: string): Document {
  const document = parseJson(content.toString());
  if (!isMap(document)) throw damaged(name);
  const { manifests = [], config, layers = [] } = document;
  const isValid = [manifests, config === undefined ? [] : [config], layers].every(
    (list) => isList(list) && list.every(isDescriptor),
  );
  if (!isValid) throw damaged(name);
  return document as Document;
}

const isDescriptor = (value: Json): boolean => typeof below(value, 'digest') === 'string';

const damaged = (name: string) =>
  new BootstrapError('usage', `${name} is damaged`, {
    hint: 'copy the bundle again, or create a new one with `bootstrap bundle create`',
  });

/** All blobs of an image for one architecture, from its index or manifest on. */
export function blobsOf(root: Descriptor, architecture: string, read: (path: string) => Buffer): readonly string[] {
  const path = blobPath(root);
  const { manifests = [], config, layers = [] } = parseDocument(read(path), `${path} in the bundle`);
  const own = manifests.filter(({ platform }) => platform?.architecture === architecture);
  return [
    path,
    ...own.flatMap((each) => blobsOf(each, architecture, read)),
    ...[...(config ? [config] : []), ...layers].map(blobPath),
  ];
}

/** @throws BootstrapError if the file is missing or damaged, or was not created by `bundle create` */
export function openOfflineBundle(file: string): OfflineBundle {
  const files = new Map(entriesOf(file).map((entry) => [entry.path, entry]));
  const read = (path: string): Buffer => {
    const entry = files.get(path);
    if (entry) return entry.read(0, entry.size);
    throw new BootstrapError('failed', `${file}: ${path} is missing`, {
      hint: 'create the file again with `bootstrap bundle create`',
    });
  };

  const index = parseDocument(read('index.json'), `${file}: index.json`);
  if (!index.manifests) throw damaged(`${file}: index.json`);
  const named = new Map(index.manifests.map((each) => [each.annotations?.[IMAGE_NAME] ?? '', each]));
  const chosen = (images: readonly string[]) => images.flatMap((image) => named.get(image) ?? []);
  const packages = [...files.keys()].flatMap((path) => /^packages\/([^/]+)\//.exec(path)?.[1] ?? []);

  return {
    file,
    images: new Map([...named].map(([name, { digest }]) => [name, digest])),
    // the first blob is the index of all architectures
    has: (image, architecture) => chosen([image]).some((each) => blobsOf(each, architecture, read).length > 1),
    platforms: new Set(packages),
    below: (directory) => [...files.values()].filter(({ path }) => path.startsWith(`${directory}/`)),
    blobs(images, architecture) {
      const paths = new Set(chosen(images).flatMap((each) => blobsOf(each, architecture, read)));
      return [...paths].flatMap((path) => files.get(path) ?? []);
    },
    index: (images) => Buffer.from(JSON.stringify({ ...index, manifests: chosen(images) })),
    read,
  };
}

const BLOCK_BYTES = 512;

/** The files in a tar. Reads only their headers, because the file can have several gigabytes. */
function entriesOf(file: string): readonly BundledFile[] {
  const readAt = (descriptor: number, position: number, size: number) => {
    const bytes = Buffer.alloc(size);
    return bytes.subarray(0, readSync(descriptor, bytes, 0, size, position));
  };

  try {
    const descriptor = openSync(file, 'r');
    const entries: BundledFile[] = [];
    for (let position = 0; ; ) {
      const header = readAt(descriptor, position, BLOCK_BYTES);
      const text = (from: number, to: number) => header.toString('utf8', from, to).replace(/\0.*/s, '');
      if (!entries.length && text(0, 100) !== CHECKSUMS_FILE) throw notBundle(file);
      if (header.length < BLOCK_BYTES)
        throw new BootstrapError('usage', `${file}: is incomplete`, { hint: 'copy it again' });
      if (header[0] === 0) return entries;

      const start = position + BLOCK_BYTES;
      const size = Number.parseInt(text(124, 136), 8);
      if (!(size >= 0)) throw damaged(`${file}: the tar header at byte ${position}`);
      const path = [text(345, 500), text(0, 100)].filter(Boolean).join('/');
      const isFile = ['', '0'].includes(text(156, 157));
      if (isFile) entries.push({ path, size, read: (offset, length) => readAt(descriptor, start + offset, length) });
      position = start + Math.ceil(size / BLOCK_BYTES) * BLOCK_BYTES;
    }
  } catch (error) {
    if (error instanceof BootstrapError) throw error;
    throw new BootstrapError('usage', `${file}: ${systemErrorReason(error)}`, {
      hint: 'create it on a machine with internet access: `bootstrap bundle create`',
    });
  }
}

/** The first file in a bundle: `sha256sum -c` checks all others with it. */
export const CHECKSUMS_FILE = 'SHA256SUMS';

const notBundle = (file: string) =>
  new BootstrapError('usage', `${file}: is not a file from \`bootstrap bundle create\``);

import { openSync, readSync } from 'node:fs';
import { suggest } from '../util/advice.ts';
import { BootstrapError, systemErrorReason } from '../util/errors.ts';
import { below, isList, isMap, type Json, parseJson } from '../util/json.ts';

/** Reads the offline bundle that `bootstrap bundle create` has written. */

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
  if (!isDescriptorList(manifests) || !isDescriptorList(layers)) throw damaged(name);
  if (config !== undefined && !isDescriptor(config)) throw damaged(name);
  return document as Document;
}

const isDescriptor = (value: Json): boolean => typeof below(value, 'digest') === 'string';
const isDescriptorList = (value: Json): boolean => isList(value) && value.every(isDescriptor);

const damaged = (name: string) =>
  new BootstrapError('usage', `${name} is damaged`, {
    hint: `copy the bundle again, or create a new one with ${suggest('bootstrap bundle create')}`,
  });

/** The paths of all blobs of an image for one architecture, beginning with `root`, which is its index or manifest. */
export function blobsOf(root: Descriptor, architecture: string, read: (path: string) => Buffer): readonly string[] {
  const path = blobPath(root);
  const { manifests = [], config, layers = [] } = parseDocument(read(path), `${path} in the bundle`);
  const forArchitecture = manifests.filter(({ platform }) => platform?.architecture === architecture);
  const contents = config ? [config, ...layers] : layers;
  return [path, ...forArchitecture.flatMap((each) => blobsOf(each, architecture, read)), ...contents.map(blobPath)];
}

/** @throws BootstrapError if the file is missing or damaged, or was not created by `bundle create` */
export function openOfflineBundle(file: string): OfflineBundle {
  const files = new Map(entriesOf(file).map((entry) => [entry.path, entry]));
  const read = (path: string): Buffer => {
    const entry = files.get(path);
    if (entry) return entry.read(0, entry.size);
    throw new BootstrapError('failed', `${file}: ${path} is missing`, {
      hint: `create the file again with ${suggest('bootstrap bundle create')}`,
    });
  };

  const index = parseDocument(read('index.json'), `${file}: index.json`);
  if (!index.manifests) throw damaged(`${file}: index.json`);
  const descriptorByImage = new Map(index.manifests.map((each) => [each.annotations?.[IMAGE_NAME] ?? '', each]));
  const descriptorsOf = (images: readonly string[]) => images.flatMap((image) => descriptorByImage.get(image) ?? []);
  const platformNames = [...files.keys()].flatMap((path) => /^packages\/([^/]+)\//.exec(path)?.[1] ?? []);

  return {
    file,
    images: new Map([...descriptorByImage].map(([name, { digest }]) => [name, digest])),
    // the first blob is always the index of all architectures; more follow only if this architecture is in it
    has: (image, architecture) => descriptorsOf([image]).some((each) => blobsOf(each, architecture, read).length > 1),
    platforms: new Set(platformNames),
    below: (directory) => [...files.values()].filter(({ path }) => path.startsWith(`${directory}/`)),
    blobs(images, architecture) {
      const paths = new Set(descriptorsOf(images).flatMap((each) => blobsOf(each, architecture, read)));
      return [...paths].flatMap((path) => files.get(path) ?? []);
    },
    index: (images) => Buffer.from(JSON.stringify({ ...index, manifests: descriptorsOf(images) })),
    read,
  };
}

const BLOCK_BYTES = 512;

/** Where the fields of a ustar header start and end. */
const HEADER_FIELDS = { name: [0, 100], size: [124, 136], type: [156, 157], prefix: [345, 500] } as const;

function headerField(header: Buffer, field: keyof typeof HEADER_FIELDS): string {
  const [start, end] = HEADER_FIELDS[field];
  return header.toString('utf8', start, end).replace(/\0.*/s, '');
}

/** The files in a tar. Reads only their headers, because the file can have several gigabytes. */
function entriesOf(file: string): readonly BundledFile[] {
  try {
    return readHeaders(file, openSync(file, 'r'));
  } catch (error) {
    if (error instanceof BootstrapError) throw error;
    throw new BootstrapError('usage', `${file}: ${systemErrorReason(error)}`, {
      hint: `create it on a machine with internet access: ${suggest('bootstrap bundle create')}`,
    });
  }
}

function readHeaders(file: string, fd: number): readonly BundledFile[] {
  const readAt = (position: number, size: number) => {
    const bytes = Buffer.alloc(size);
    return bytes.subarray(0, readSync(fd, bytes, 0, size, position));
  };

  const entries: BundledFile[] = [];
  for (let position = 0; ;) {
    const header = readAt(position, BLOCK_BYTES);
    // Every bundle starts with its checksums.
    if (!entries.length && headerField(header, 'name') !== CHECKSUMS_FILE) throw notBundle(file);
    if (header.length < BLOCK_BYTES)
      throw new BootstrapError('usage', `${file}: is incomplete`, { hint: 'copy it again' });
    // a block of zeros ends the archive
    if (header[0] === 0) return entries;

    const start = position + BLOCK_BYTES;
    const size = Number.parseInt(headerField(header, 'size'), 8);
    if (Number.isNaN(size) || size < 0) throw damaged(`${file}: the tar header at byte ${position}`);
    const path = [headerField(header, 'prefix'), headerField(header, 'name')].filter(Boolean).join('/');
    const isFile = ['', '0'].includes(headerField(header, 'type'));
    if (isFile) entries.push({ path, size, read: (offset, length) => readAt(start + offset, length) });
    position = start + Math.ceil(size / BLOCK_BYTES) * BLOCK_BYTES;
  }
}

/** The first file in a bundle: `sha256sum -c` checks all others with it. */
export const CHECKSUMS_FILE = 'SHA256SUMS';

const notBundle = (file: string) =>
  new BootstrapError('usage', `${file}: is not a file from ${suggest('bootstrap bundle create')}`);

import { isUtf8 } from 'node:buffer';
import { createHash } from 'node:crypto';
import { dirname } from 'node:path/posix';
import type { NodeDirectory, NodeFile, NodeFiles } from '../../../node-files/node-files.ts';
import { checkLine, effectWord, inPlacingOrder, revisionIndex } from '../../../node-files/revision-index.ts';
import { NODE_STATE } from '../../../render/layout.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { packEntries, type TarEntry } from '../../../util/tar.ts';
import { BY, type Secrets, type UserDataMachine, withoutSecretFiles } from '../seal.ts';
import { compressFully } from './gzip.ts';

/**
 * The payload is the part of user-data with the files of the node. This file packs it for templates/user-data/install.sh, or as a tar
 * archive.
 */

/** The files of one machine in a single file that a POSIX shell with coreutils can unpack (templates/user-data/install.sh). */
export interface Payload {
  readonly content: Buffer;
  /** SHA-256 (hex) of the list followed by the contents of all files in the order of the list, to verify the unpacked files. */
  readonly sha256: string;
  /** The start of the unpacked payload, if `content` has only the rest. */
  readonly text?: Buffer;
}

/**
 * Packs the files of a file set. The result starts with a list in the order of installation. It has a line for each
 * directory (`d`, mode, owner, path) and each file (`f`, mode, owner, kind of effect, path). Each file is followed by
 * lines for its segments; the last line is `end`. Then come the bytes of all text, all keys, and all other PEM blocks.
 * The lines `keys` and `der` give the offsets of the last two from the end. With the keys directly after the text,
 * gzip starts a new block there, which saves 130 bytes.
 * A segment is a piece of a file. Its kinds:
 * - `text`: unchanged bytes
 * - `pem`: a PEM block, stored as DER; `key` if it is a key
 * - `part` and `data`: PEM blocks that the file encodes again as one base64 value, as kubeconfigs do; the last block is `data`
 *
 * DER needs three quarters of the size of PEM. It also lets gzip find identical names, keys and extensions in different certificates,
 * which base64 hides by shifting them by six bits.
 * @throws BootstrapError `refused` for a path that cannot be represented in the list
 */
export function packPayload(fileSet: NodeFiles): Payload {
  const { head, segments, sha256 } = listOf(fileSet, segmentsOf);
  const parts = [head, bytesOf(segments, ['text']), bytesOf(segments, ['key']), bytesOf(segments, OTHER_DER)];
  return { content: compressFully(Buffer.concat(parts)), sha256 };
}

/**
 * A payload whose list and text are not compressed. In a cloud-config that is compressed itself, they then share their paths, names and
 * addresses with the scripts, and need no base64. All files must be text.
 */
export function packPayloadWithPlainText(fileSet: NodeFiles): Payload {
  const { head, segments, sha256 } = listOf(fileSet, segmentsOf);
  const binary = Buffer.concat([bytesOf(segments, ['key']), bytesOf(segments, OTHER_DER)]);
  return { text: Buffer.concat([head, bytesOf(segments, ['text'])]), content: compressFully(binary), sha256 };
}

/** Whether a cloud-config can contain the file without an encoding. */
export const isTextFile = ({ content }: NodeFile): boolean => isUtf8(content) && !content.includes(0);

/** The files of one machine for readable user-data: each under its own name, and the list of a payload without segments. */
export interface PlainFiles extends Pick<Payload, 'sha256'> {
  readonly list: Buffer;
  readonly files: readonly NodeFile[];
}

/** @throws BootstrapError `refused` for a path that cannot be represented in the list */
export function plainFiles(fileSet: NodeFiles): PlainFiles {
  const { head, sha256 } = listOf(fileSet, () => []);
  // reversed, so that a person who reviews the user-data sees the manifests first and the keys last
  return { list: head, files: [...inPlacingOrder(fileSet.files)].reverse(), sha256 };
}

/** Builds the list that `packPayload` describes (`head`). Also returns the segments of all files, and the checksum. */
function listOf(fileSet: NodeFiles, split: (content: Buffer) => readonly Segment[]) {
  const files = inPlacingOrder(fileSet.files).map((file) => ({ file, segments: split(file.content) }));
  const directories = fileSet.directories.map(({ path, mode, owner }) => ['d', mode.toString(8), owner, path]);
  for (const line of [...directories, ...fileSet.files.map(fileLine)]) checkLine(fileSet.node, line);

  const segments = files.flatMap((each) => each.segments);
  const starts = { keys: bytesOf(segments, ['key', ...OTHER_DER]).length, der: bytesOf(segments, OTHER_DER).length };
  const list = [
    ...(segments.length ? Object.entries(starts) : []),
    ...directories,
    ...files.flatMap(({ file, segments }) => [fileLine(file), ...segments.map(segmentLine)]),
    ['end'],
  ];
  const head = Buffer.from(list.map((line) => `${line.join('\t')}\n`).join(''));

  const hash = createHash('sha256').update(head);
  for (const { file } of files) hash.update(file.content);
  return { head, segments, sha256: hash.digest('hex') };
}

function fileLine({ path, mode, owner, effect }: NodeFile): readonly string[] {
  return ['f', mode.toString(8), owner, effectWord(effect), path];
}

interface Segment {
  readonly kind: 'text' | 'key' | 'pem' | 'part' | 'data';
  readonly label: string;
  readonly bytes: Buffer;
}

/** The kinds of segments that are stored as DER, except for `key`. */
const OTHER_DER = ['pem', 'part', 'data'] as const;

const bytesOf = (segments: readonly Segment[], kinds: readonly Segment['kind'][]): Buffer =>
  Buffer.concat(segments.filter(({ kind }) => kinds.includes(kind)).map(({ bytes }) => bytes));

function segmentLine({ kind, label, bytes }: Segment): readonly string[] {
  const length = String(bytes.length);
  return kind === 'text' ? [kind, length] : [kind, length, label];
}

const BLOCK = /-----BEGIN ([A-Z0-9 ]+)-----\n(?:[A-Za-z0-9+/=]+\n)+-----END \1-----\n/;
/** Matches PEM blocks, and base64 that is long enough to contain one. */
const CANDIDATES = new RegExp(`${BLOCK.source}|(?<![A-Za-z0-9+/])[A-Za-z0-9+/]{120,}={0,2}(?![A-Za-z0-9+/=])`, 'g');

/** Converts a segment only if it can be restored to exactly the same bytes. */
function segmentsOf(content: Buffer): readonly Segment[] {
  // one character per byte, for any content
  const text = content.toString('latin1');
  const segments: Segment[] = [];
  let end = 0;
  for (const match of text.matchAll(CANDIDATES)) {
    const found = blocksOf(match[0]);
    if (!found.length) continue;
    segments.push(...plain(text.slice(end, match.index)), ...found);
    end = match.index + match[0].length;
  }
  return [...segments, ...plain(text.slice(end))];
}

function plain(text: string): readonly Segment[] {
  return text === '' ? [] : [{ kind: 'text', label: '', bytes: Buffer.from(text, 'latin1') }];
}

/** The segments for a PEM block, or for the base64 of several blocks. None if the node would not restore exactly this text. */
function blocksOf(text: string): readonly Segment[] {
  const isPem = text.startsWith('-');
  const decoded = isPem ? text : Buffer.from(text, 'base64').toString('latin1');
  const blocks = [...decoded.matchAll(new RegExp(BLOCK, 'g'))].map(([block, label = '']): Segment => {
    const lines = block.trimEnd().split('\n').slice(1, -1);
    return { kind: label.endsWith('KEY') ? 'key' : 'pem', label, bytes: Buffer.from(lines.join(''), 'base64') };
  });

  const restored = blocks.map(pemOf).join('');
  if (isPem) return restored === text ? blocks : [];
  if (btoa(restored) !== text) return [];
  return blocks.map((block, i) => ({ ...block, kind: i === blocks.length - 1 ? 'data' : 'part' }));
}

/** Restores a block like the node does: lines of 64 characters (RFC 7468 section 2). */
function pemOf({ label, bytes }: Segment): string {
  const lines = bytes.toString('base64').match(/.{1,64}/g) ?? [];
  return [`-----BEGIN ${label}-----`, ...lines, `-----END ${label}-----`, ''].join('\n');
}

/** A revision is a set of files that was applied to a node, and that it keeps for rollbacks (templates/node/node.sh). */
const FIRST_REVISION = `${NODE_STATE}/revisions/1`;

/** A file in a machine's state directory; all belong to root. */
export interface RecordFile {
  readonly path: string;
  readonly content: Buffer;
  readonly mode: number;
}

/**
 * The files that make a provisioned machine a node with revision 1 for plan, apply and rollback. They are the same as those of
 * templates/user-data/install.sh, except for the time, which is unknown here. The two files that refer to the revision come last.
 */
export function revisionRecordFiles(machine: UserDataMachine): readonly RecordFile[] {
  return [...inPlacingOrder(machine.fileSet.files).map(copyOf), ...revisionRecords(machine)];
}

/** The copy of a file that the first revision keeps. */
export function copyOf({ path, content }: NodeFile): RecordFile {
  return { path: `${FIRST_REVISION}/files${path}`, content, mode: 0o600 };
}

/** All of `revisionRecordFiles` except for the copies. */
export function revisionRecords({ fileSet, digest }: UserDataMachine): readonly RecordFile[] {
  const record = (path: string, text: string): RecordFile => ({ path, content: Buffer.from(text), mode: 0o600 });
  return [
    record(`${FIRST_REVISION}/index`, revisionIndex(fileSet)),
    record(`${FIRST_REVISION}/meta`, `${digest}\t-\t${BY}\n`),
    record(`${NODE_STATE}/last-known-good`, '1\n'),
    record(`${NODE_STATE}/current`, '1\n'),
  ];
}

/** The directories of `revisionRecordFiles`, parents first; only root can read them. */
export function revisionDirectories(machine: UserDataMachine): readonly NodeDirectory[] {
  const paths = new Set<string>();
  for (const { path } of revisionRecordFiles(machine)) {
    for (let dir = dirname(path); dir.startsWith(NODE_STATE); dir = dirname(dir)) paths.add(dir);
  }
  return [...paths].sort().map((path) => ({ path, mode: 0o700, owner: ROOT }));
}

const ROOT = 'root:root';

/**
 * Creates a tar archive that root unpacks at `/` on a machine or in an image while no kubelet runs (`tar -xpf FILE -C /`). It
 * contains the file set in the order of installation, then its revision. Only directories with a required mode are included; tar
 * creates the others with root's umask and does not change existing ones.
 * @throws BootstrapError `usage` with `fetch`: a tar archive cannot run anything
 */
export async function tarOf(machine: UserDataMachine, secrets: Secrets): Promise<Buffer> {
  if (secrets.kind === 'fetch') {
    throw new BootstrapError('usage', '--secrets fetch cannot be used with --format tar', {
      hint: `use --format cloud-config or ignition, or --secrets none and ${suggest('bootstrap apply')} later`,
    });
  }

  const includesSecrets = secrets.kind === 'inline';
  const { directories, files } = includesSecrets ? machine.fileSet : withoutSecretFiles(machine.fileSet);
  const entries = [
    ...directories.map(directoryEntry),
    ...inPlacingOrder(files).map((file) => fileEntry(file, file.owner)),
  ];
  if (includesSecrets) entries.push(...revisionDirectories(machine).map(directoryEntry));
  const records = includesSecrets ? revisionRecordFiles(machine) : [];
  entries.push(...[...(machine.additional ?? []), ...records].map((file) => fileEntry(file)));
  return packEntries(entries);
}

function directoryEntry({ path, mode, owner }: NodeDirectory): TarEntry {
  return { header: { type: 'directory', size: 0, ...headerFields(`${path}/`, mode, owner) } };
}

function fileEntry({ path, content, mode }: RecordFile, owner = ROOT): TarEntry {
  return { header: { type: 'file', size: content.length, ...headerFields(path, mode, owner) }, body: content };
}

/** Owners are names or numbers; if a name does not exist on the machine, the file belongs to root. */
function headerFields(path: string, mode: number, owner: string) {
  const [uname = '', gname = ''] = owner.split(':');
  const name = path.slice(1);
  if (isNumber(uname)) return { name, mode, uid: Number(uname), gid: Number(gname) };
  return { name, mode, uname, gname, uid: 0, gid: 0 };
}

export const isNumber = (user: string): boolean => /^\d+$/.test(user);

import { dirname } from 'node:path/posix';
import { BootstrapError } from '../util/errors.ts';
import { sha256 } from '../util/sha256.ts';
import { compareTexts } from '../util/text.ts';
import type { NodeDirectory, NodeFile, NodeFiles } from './node-files.ts';

/**
 * A revision is a file set that a node stores for rollbacks. Its index lists the files for templates/node/node.sh. This file writes and
 * parses that index.
 */

/** The name of the node script in a revision, which the node uses for automatic actions. */
export const SCRIPT_FILE = 'node.sh';

export interface IndexEntry {
  readonly path: string;
  readonly sha256: string;
  readonly mode: number;
  readonly owner: string;
  /** The kind of its `FileEffect`; `pods+kubelet` if both pods and the kubelet read the file at startup. */
  readonly effect: string;
  readonly secrets?: number | undefined;
}

/**
 * The content of a revision in the format of the node script: a line for each directory, then one for each file in installation order.
 * The tab-separated fields are: type (d, f, s for the script), SHA-256, mode (octal), owner, effect, path. A line `x` has the number of
 * secrets in a file instead of its mode. The last line is `end`, to detect a truncated file.
 * @param script undefined for the first revision of a node created with user-data
 * @throws BootstrapError `refused` for a path that the format cannot represent
 */
export function revisionIndex(fileSet: NodeFiles, script?: Buffer): string {
  const lines = [
    ...fileSet.directories.map(({ path, mode, owner }) => ['d', '-', mode.toString(8), owner, '-', path]),
    ...inPlacingOrder(fileSet.files).map(({ path, content, sha256: known, mode, owner, effect }) => [
      'f',
      known ?? sha256(content),
      mode.toString(8),
      owner,
      effectWord(effect),
      path,
    ]),
  ];
  for (const line of lines) checkLine(fileSet.node, line);

  const secret = script ? fileSet.files.filter(({ secrets }) => secrets) : [];
  lines.push(...secret.map(({ path, secrets }) => ['x', '-', String(secrets), '-', '-', path]));
  if (script) lines.push(['s', sha256(script), '700', '-', '-', SCRIPT_FILE]);
  return `${lines.map((line) => line.join('\t')).join('\n')}\nend\n`;
}

/**
 * @param line fields to be separated by tabs, the path last
 * @throws BootstrapError `refused` for a path that the format cannot represent
 */
export function checkLine(node: string, line: readonly string[]): void {
  const path = line.at(-1) ?? '';
  if (isFilePath(path) && !line.some((field) => /[\t\n\0]/.test(field))) return;
  throw new BootstrapError('refused', `${node}: ${JSON.stringify(path)} is not a valid file path for a node`);
}

/** The part of an effect that is needed for a rollback to this revision. */
export function effectWord(effect: NodeFile['effect']): string {
  return effect.kind === 'pods' && effect.kubelet ? 'pods+kubelet' : effect.kind;
}

/**
 * Parses a line of the index; undefined if it is not a file. Old revisions can contain the effect `seed`, for a file that was written
 * only if it was missing: the kubelet's certificate.
 */
export function readIndexLine(line: string): IndexEntry | undefined {
  const [type, hash = '', mode = '', owner = '', kind = '', path = ''] = line.split('\t');
  if (type !== 'f' || kind === 'seed') return undefined;
  return { path, sha256: hash, mode: Number.parseInt(mode, 8), owner, effect: kind };
}

/** The files of an index. */
export function readIndex(lines: readonly string[]): readonly IndexEntry[] {
  const marks = lines.map((line) => line.split('\t')).filter(([type]) => type === 'x');
  const secrets = new Map(marks.map(([, , number, , , path]) => [path, Number(number)]));
  return lines
    .flatMap((line) => readIndexLine(line) ?? [])
    .map((entry) => (secrets.has(entry.path) ? { ...entry, secrets: secrets.get(entry.path) } : entry));
}

/** Parses the line of a directory; undefined for all others. */
export function readDirectoryLine(line: string): NodeDirectory | undefined {
  const [type, , mode = '', owner = '', , path = ''] = line.split('\t');
  return type === 'd' ? { path, mode: Number.parseInt(mode, 8), owner } : undefined;
}

/**
 * Installation order: certificates and keys, kubeconfigs, other files, files of the kubelet, and manifests last, so that a restarted pod
 * finds all its files. Sorted by directory, because node.sh renames all files of a directory together: certificates and keys must match
 * at any time.
 */
export function inPlacingOrder(files: readonly NodeFile[]): readonly NodeFile[] {
  return files.toSorted(
    (a, b) => rank(a) - rank(b) || compareTexts(dirname(a.path), dirname(b.path)) || compareTexts(a.path, b.path),
  );
}

const RANK = { pki: 0, kubeconfig: 1, other: 2, kubelet: 3, manifest: 4 } as const;

function rank({ path, effect }: NodeFile): number {
  if (effect.kind === 'manifest') return RANK.manifest;
  if (/\.(crt|key|pem|pub)$/.test(path)) return RANK.pki;
  if (effect.kind === 'kubelet-unit') return RANK.kubelet;
  if (/^\/etc\/kubernetes\/[^/]+\.conf$/.test(path)) return RANK.kubeconfig;
  return effect.kind === 'kubelet' || path.startsWith('/var/lib/kubelet/') ? RANK.kubelet : RANK.other;
}

export function isFilePath(path: string): boolean {
  const [root, ...names] = path.split('/');
  return root === '' && names.length > 0 && !names.some((name) => name === '' || name === '.' || name === '..');
}

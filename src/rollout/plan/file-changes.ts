import { unifiedDiff } from '../../config/edit/unified-diff.ts';
import { secrecyOf } from '../../config/secrecy/secrecy.ts';
import { readManifest } from '../../kubernetes/api/manifest.ts';
import type { FileFacts, PlanFacts } from '../../machines/node-facts.ts';
import { type FileEffect, type NodeFile, type NodeFiles, stateOf } from '../../node-files/node-files.ts';
import { effectWord, type IndexEntry } from '../../node-files/revision-index.ts';
import { hasUnknownSecrets } from '../../node-files/secret-files.ts';
import { factsIn } from '../../pki/x509/facts.ts';
import { withoutDigests } from '../../render/manifests/stamp.ts';
import { podOfFile } from '../../render/static-pods/static-pod.ts';
import { holdsKey } from '../../util/secret.ts';
import { sha256 } from '../../util/sha256.ts';
import { emitYaml } from '../../util/yaml-emit.ts';
import type { FileChange, FileState } from './types.ts';

/**
 * Compares the files on a node with the desired ones, and decides how much of each change a plan may show without
 * revealing a secret.
 */

export interface FileChangesInput {
  readonly fileSet: NodeFiles;
  readonly facts: PlanFacts;
  /** Contents of the files from `pathsToRead`, by path. */
  readonly contents: ReadonlyMap<string, Buffer>;
  /** Milliseconds since the epoch. */
  readonly now: number;
}

/** The changes of all files, sorted by path. */
export function fileChanges(input: FileChangesInput): readonly FileChange[] {
  const { fileSet, facts } = input;
  const written = fileSet.files.flatMap((file) => planWrite(input, file, facts.files.get(file.path)) ?? []);
  const removed = leftovers(fileSet, facts).map((entry) => planRemoval(input, entry));
  return [...written, ...removed, ...planDataOwnerChange(facts, written)].sort((a, b) => (a.path < b.path ? -1 : 1));
}

/**
 * Changes the owner of a data directory that etcd cannot read (`shutOut`). It is not listed separately if the etcd
 * manifest changes too.
 */
function planDataOwnerChange({ shutOut }: PlanFacts, written: readonly FileChange[]): readonly FileChange[] {
  if (!shutOut || written.some(({ effect }) => effect.kind === 'manifest' && effect.pod === 'etcd')) return [];

  const { path, owner, wanted } = shutOut;
  const what = { kind: 'change', rewritten: false, sensitive: false } as const;
  const before = { sha256: '', mode: 0o700, owner };
  const after = { ...before, owner: wanted };
  return [{ ...what, path, effect: { kind: 'pods', pods: ['etcd'] }, before, after }];
}

/** Files of the current revision that still exist but are no longer desired. */
export function leftovers(fileSet: NodeFiles, facts: PlanFacts): readonly IndexEntry[] {
  const desired = new Set(fileSet.files.map((file) => file.path));
  return facts.index.filter(({ path }) => !desired.has(path) && facts.files.has(path));
}

/**
 * The facts of a node with these files. The state of its kubelet and other files in the manifests directory are unknown.
 * @param options.isKnown the node counts as set up, with a current revision
 */
export function factsOfFiles(files: readonly NodeFile[], { isKnown }: { isKnown: boolean }): PlanFacts {
  const index = files.map((file) => ({
    path: file.path,
    effect: effectWord(file.effect),
    secrets: file.secrets,
    ...stateOf(file),
  }));
  return {
    kubelet: { active: 'unknown', enabled: 'unknown' },
    files: new Map(index.map(({ path, sha256, mode, owner }) => [path, { type: 'file', sha256, mode, owner }])),
    manifests: [],
    // the revision number is unknown; 0 only says that the node is set up
    current: isKnown ? 0 : undefined,
    index,
    transaction: undefined,
  };
}

function planWrite(input: FileChangesInput, file: NodeFile, installed: FileFacts | undefined): FileChange | undefined {
  const after = stateOf(file);
  const before = installed && installedStateOf(installed);
  if (before && installed.type === 'file' && sameState(before, after)) return undefined;

  const rewritten = before?.sha256 !== after.sha256;
  const old = rewritten ? normalizeForeignManifest(input, file) : file.content;
  const oldContent = before ? (old ?? 'unknown') : undefined;
  const recorded = input.facts.index.find(({ path }) => path === file.path);
  // a diff hides the secret values that are known now, so content with any others is not shown at all
  const hasOtherSecrets = hasUnknownSecrets(file.content, file.secrets) || hasUnknownSecrets(old, recorded?.secrets);
  const isSecret = file.sensitive || hasOtherSecrets || isRootOnly(input, file, installed);
  const { path, effect, content } = file;
  return {
    kind: before ? 'change' : 'create',
    path,
    effect,
    before,
    after,
    rewritten,
    ...describeContent(input, isSecret || mayRevealSecret(file, old, content), oldContent, content),
  };
}

/** Formats a manifest of another tool like bootstrap's own, so that the diff shows only differences in content. */
function normalizeForeignManifest(
  { facts, contents }: FileChangesInput,
  { path, effect }: NodeFile,
): Buffer | undefined {
  const found = contents.get(path);
  const isForeignManifest = effect.kind === 'manifest' && !facts.index.some((entry) => entry.path === path);
  const pod = found && isForeignManifest ? readManifest(found) : undefined;
  return pod ? Buffer.from(emitYaml(pod)) : found;
}

/**
 * Whether an existing file that bootstrap has not installed is not world-readable. The plan then hides its content.
 * A user who can add paths to the cluster file and see the plan must not be able to read root-only files of the node. Manifests
 * are not secret, although kubeadm makes them readable only for root.
 */
function isRootOnly({ facts }: FileChangesInput, { path, effect }: NodeFile, installed?: FileFacts): boolean {
  const isOpen = !installed || (installed.mode & 0o004) !== 0 || effect.kind === 'manifest';
  return !isOpen && !facts.index.some((entry) => entry.path === path);
}

function planRemoval(input: FileChangesInput, entry: IndexEntry): FileChange {
  const { path } = entry;
  const installed = input.facts.files.get(path);
  const old = input.contents.get(path);
  const effect = effectOfRemoved(entry);
  // a revision may have no record of its secrets, so a file that was not read counts as secret
  const isSecret = old === undefined || hasUnknownSecrets(old, entry.secrets);
  return {
    kind: 'remove',
    path,
    effect,
    rewritten: true,
    before: installed && installedStateOf(installed),
    after: undefined,
    ...describeContent(input, isSecret || mayRevealSecret({ path, effect }, old), old, undefined),
  };
}

/**
 * Whether a diff could reveal a secret: the old content has a key, the new one is certainly secret, or only the old one looks
 * secret. The last case does not apply to manifests, whose diffs hide each secret. The contents decide, because a file of
 * another tool has no record of its secrets: kubeadm's controller-manager.conf contains a private key.
 */
function mayRevealSecret(
  { path, effect }: Pick<NodeFile, 'path' | 'effect'>,
  before = NOTHING,
  after = NOTHING,
): boolean {
  const old = secrecyOf({ kind: 'file', path, content: before });
  const next = secrecyOf({ kind: 'file', path, content: after });
  if (holdsKey(before.toString('latin1')) || next === 'certain') return true;
  return old !== 'none' && next === 'none' && effect.kind !== 'manifest';
}

/** No pods need to be listed here: a pod that no longer reads the file has a changed manifest, which restarts it. */
function effectOfRemoved({ path, effect }: IndexEntry): FileEffect {
  if (effect === 'manifest') return { kind: 'manifest', pod: podOfFile(path) };
  if (effect === 'kubelet-unit' || effect === 'runtime') return { kind: effect };
  return effect === 'kubelet' || effect === 'pods+kubelet' ? { kind: 'kubelet' } : { kind: 'none' };
}

type Description = Pick<FileChange, 'sensitive' | 'diff' | 'certificates'>;

const NOTHING: Buffer = Buffer.alloc(0);

/**
 * What the plan may show of a file's content.
 * @param before undefined if the file is missing; `unknown` if it exists but was not read
 * @param after undefined if the file is deleted
 */
function describeContent(
  { now }: FileChangesInput,
  isSecret: boolean,
  before: Buffer | 'unknown' | undefined,
  after: Buffer | undefined,
): Description {
  const known = before === 'unknown' ? undefined : before;
  if (isSecret) return { sensitive: true };

  const certificates = { before: factsIn(known), after: factsIn(after), at: now };
  const hasCertificates = certificates.before.length > 0 || certificates.after.length > 0;
  const isRestSame = before === 'unknown' || textAroundCertificates(known) === textAroundCertificates(after);
  if (hasCertificates && isRestSame) return { sensitive: false, certificates };

  const oldText = before === 'unknown' ? undefined : shownText(known ?? NOTHING);
  const newText = shownText(after ?? NOTHING);
  const areTexts = oldText !== undefined && newText !== undefined;
  return { sensitive: false, diff: areTexts ? unifiedDiff(oldText, newText) : undefined };
}

/** A PEM certificate, which may be indented, or inside a JSON string. */
const CERTIFICATE = /-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s\\]+-----END CERTIFICATE-----/g;

const textAroundCertificates = (content = NOTHING): string =>
  content
    .toString('latin1')
    .replace(CERTIFICATE, '')
    .replace(/^\s*\n/gm, '');

/** Undefined for binary files and for text that is not readable for people: keys, damaged certificates. */
function shownText(content: Buffer): string | undefined {
  const text = content.toString('utf8');
  if (text.includes('\0') || (text.includes('\ufffd') && !Buffer.from(text).equals(content))) return undefined;
  const shortened = text.replace(CERTIFICATE, (block) => `(a certificate, ${sha256(block).slice(0, 8)})`);
  return shortened.includes('-----BEGIN ') ? undefined : withoutDigests(shortened);
}

const installedStateOf = ({ sha256, mode, owner }: FileFacts): FileState => ({ sha256, mode, owner });

const sameState = (a: FileState, b: FileState): boolean =>
  a.sha256 === b.sha256 && a.mode === b.mode && a.owner === b.owner;

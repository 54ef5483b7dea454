/** Finds drift: files on a node that differ from the revision that bootstrap has installed there. */

import type { NodeFacts, PlanFacts } from '../../machines/node-facts.ts';
import type { NodeFile, NodeFiles } from '../../node-files/node-files.ts';
import { MANIFESTS } from '../../render/layout.ts';
import { sha256 } from '../../util/sha256.ts';

/**
 * Files that differ from the current revision. Empty while a different revision is being installed or is not confirmed,
 * because then files of two revisions are on the node.
 */
export function driftOf({ index, files, transaction, shutOut }: PlanFacts): readonly Drift[] {
  // `index` lists the files of the current revision, and `files` has their actual state; while `preparing`, none is replaced yet
  if (transaction && transaction.state !== 'preparing') return [];

  const drifted = index.flatMap(({ path, sha256, mode, owner }): readonly Drift[] => {
    const actual = files.get(path);
    if (!actual) return [{ path, what: 'missing', detail: 'is missing' }];
    if (actual.type === 'other') return [{ path, what: 'changed', detail: 'is no longer a file' }];

    const found: Drift[] = [];
    if (actual.sha256 !== sha256) found.push({ path, what: 'changed', detail: 'has different content' });
    if (actual.mode !== mode)
      found.push({ path, what: 'mode', detail: `mode ${octal(actual.mode)} instead of ${octal(mode)}` });
    if (actual.owner !== owner)
      found.push({ path, what: 'owner', detail: `owner ${actual.owner} instead of ${owner}` });
    return found;
  });

  // `shutOut` is a path that etcd cannot use, because it belongs to a different user.
  if (!shutOut) return drifted;
  const { path, owner, wanted } = shutOut;
  return [...drifted, { path, what: 'owner', detail: `belongs to ${owner}, but etcd runs as ${wanted}` }];
}

/** Whether the node has the content of this file, also if another tool has installed it. */
export const isOnNode = (file: NodeFile, { files }: Pick<PlanFacts, 'files'>): boolean =>
  files.get(file.path)?.sha256 === (file.sha256 ?? sha256(file.content));

/**
 * Like `driftOf`, but accepts a changed file that already has the desired content, if a rollback can have left it there: the node
 * has rolled back automatically (`reverted`), or the file is a certificate, a key or admin.conf. `apply` would not restore such a
 * file.
 */
export function findUnwantedDrift(
  desired: NodeFiles,
  facts: PlanFacts & Pick<NodeFacts, 'reverted'>,
): readonly Drift[] {
  const isKept = ({ path, what }: Drift) => {
    if (what !== 'changed') return false;
    const isCredential = /(\.crt|\.key|\/admin\.conf)$/.test(path);
    if (!facts.reverted && !isCredential) return false;

    const file = desired.files.find((each) => each.path === path);
    return file !== undefined && isOnNode(file, facts);
  };
  return driftOf(facts).filter((drift) => !isKept(drift));
}

/**
 * Whether the current revision consists of exactly these files. The files are compared one by one: the digest of the entire
 * revision can differ after a certificate renewal, which knows the unchanged secrets only by their SHA-256.
 */
export function isRecorded({ files }: NodeFiles, { current, index }: PlanFacts): boolean {
  const recorded = new Map(index.map((entry) => [entry.path, entry]));
  if (current === undefined || recorded.size !== files.length) return false;

  return files.every((file) => {
    const entry = recorded.get(file.path);
    return (
      entry?.sha256 === (file.sha256 ?? sha256(file.content)) && entry.mode === file.mode && entry.owner === file.owner
    );
  });
}

/** `0600`. */
export function octal(mode: number): string {
  return mode.toString(8).padStart(4, '0');
}

export interface Drift {
  readonly path: string;
  readonly what: 'changed' | 'missing' | 'mode' | 'owner';
  /** Such as `mode 0644 instead of 0600`. */
  readonly detail: string;
}

/** Paths of manifests that the kubelet runs but bootstrap did not install. */
export function unmanagedManifests(fileSet: NodeFiles, facts: PlanFacts): readonly string[] {
  const known = new Set([...fileSet.files, ...facts.index].map((file) => file.path));
  return facts.manifests
    .map((name) => `${MANIFESTS}/${name}`)
    .filter((path) => !known.has(path))
    .sort();
}

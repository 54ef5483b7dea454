/**
 * Detects from the CA bundles on a node that another copy of the cluster directory has begun or finished a rotation.
 *
 * The phases of a rotation are `prepare` (the new key is generated), `trust` (both keys are trusted), `issue` or `sign` (the new
 * one is used) and `distrust` (the old one is removed). Each phase is recorded as a generation. In this file, `own` is what this
 * cluster directory has, and a `subject` is the CA or key that is rotated.
 */

import type { Generation, Trust } from '../../pki/records/generation.ts';
import { parseRecordedPhase, type Rotated } from '../../pki/rotation/phases.ts';

/** A CA or service-account key that a node trusts. */
export interface TrustedKey {
  /** Its line in a `Trust`. */
  readonly line: string;
  /** For a CA: it did not exist before this time, in milliseconds since 1970. */
  readonly createdAt?: number;
  /** The node has this CA as the one that issues. */
  readonly issues?: boolean;
}

/** The trust bundles of a node, each in the order of its file. A rotation adds its new key at the end. */
export type TrustedKeys = ReadonlyMap<Rotated, readonly TrustedKey[]>;

/** Why the files of a node are from a newer copy of the cluster directory. */
export interface NewerTrust {
  readonly subject: Rotated;
  /** `unknown`: it trusts a key that the directory never had. `issuing`, `removed`: it is in a later phase of the directory's rotation. */
  readonly kind: 'unknown' | 'issuing' | 'removed';
}

interface History {
  readonly generations: readonly Generation[];
}

/**
 * Compares the trust bundles of a node with the cluster directory. Copying files records no generation, so only the bundles show a
 * rotation without SSH. A key that the directory may have removed itself is no evidence: the node is then the one that is behind.
 */
export function findNewerTrust(
  own: History & { readonly trust: Trust },
  node: History & { readonly keys?: TrustedKeys },
): readonly NewerTrust[] {
  // `pending` are the directory's generations that the node may not have installed yet. They include its last recorded one,
  // because a generation is recorded before its files are installed. The very first generation cannot have removed a key.
  const last = node.generations.at(-1);
  const recorded = own.generations.findIndex(({ id }) => id === last?.id);
  const pending = withAscendingTimes(own.generations).slice(Math.max(recorded, 1));

  return [...(node.keys ?? [])].flatMap(([subject, keys]): readonly NewerTrust[] => {
    const trusted = [...own.trust].filter((line) => line.startsWith(`${subject} trusts `));
    if (!trusted.length || !keys.length) return [];

    // The generations that may have removed a key of this node. If the node is in the middle of a rotation, only the end of that
    // rotation or its rollback can have done so.
    const step = last && rotationStep(last);
    const isRotating = step?.subjects.includes(subject) && !['prepare', 'distrust'].includes(step.phase);
    const removals = isRotating ? pending.filter(rotationStep) : pending;

    // A key is unknown if the directory does not trust it, and cannot have removed it either.
    const isUnknown = (key: TrustedKey, at: number) => {
      const isAfterKnown = keys.findLastIndex(({ line }) => own.trust.has(line)) === at - 1 && at > 0;
      return !own.trust.has(key.line) && !removals.some((each) => mayHaveRemoved(each, subject, key, isAfterKnown));
    };
    if (keys.some(isUnknown)) return [{ subject, kind: 'unknown' }];

    const kind = laterPhase(own, subject, trusted, keys);
    return kind ? [{ subject, kind }] : [];
  });
}

/**
 * The generations, with their times raised so that they never decrease. They come from the clocks of different computers, and
 * `mayHaveRemoved` compares them with the creation times of CAs.
 */
function withAscendingTimes(generations: readonly Generation[]): readonly Generation[] {
  let latest = '';
  return generations.map((generation) => {
    if (generation.since > latest) latest = generation.since;
    return { ...generation, since: latest };
  });
}

/**
 * Whether this generation may have removed the key from the directory. It cannot have removed a key that was created later.
 * @param isAfterKnown the key follows the last one in its bundle that the directory trusts
 */
function mayHaveRemoved(generation: Generation, subject: Rotated, key: TrustedKey, isAfterKnown: boolean): boolean {
  if (key.createdAt !== undefined && key.createdAt > Date.parse(generation.since)) return false;

  const step = rotationStep(generation);
  // The generation is not a phase of a rotation: the user has edited pki/ or the cluster file, which can remove any key.
  if (!step) return true;
  if (!step.subjects.includes(subject)) return false;
  // A rollback to `prepare` removes the new key. `distrust` removes the old key, which is before the new one in a bundle; so a
  // key that follows the last known one cannot be that old key.
  return step.direction === 'back' ? step.phase === 'prepare' : step.phase === 'distrust' && !isAfterKnown;
}

/**
 * Whether the node has completed a later phase of the directory's current rotation: it has `removed` the old key, or is already
 * `issuing` with the new one. Undefined if not.
 * @param trusted the directory's keys for this subject; the last one is the new key
 */
function laterPhase(
  own: History & { readonly trust: Trust },
  subject: Rotated,
  trusted: readonly string[],
  keys: readonly TrustedKey[],
): NewerTrust['kind'] | undefined {
  const last = own.generations.at(-1);
  const step = last && rotationStep(last);
  const newKey = keys.find(({ line }) => line === trusted.at(-1));
  if (!newKey || !step?.subjects.includes(subject) || ['prepare', 'distrust'].includes(step.phase)) return undefined;

  if (trusted.some((line) => !keys.some((key) => key.line === line))) return 'removed';
  const issuesWithNewKey = own.trust.has(newKey.line.replace(' trusts ', ' issues '));
  const isBeforeIssue = step.phase === 'trust' && step.direction === 'forward' && !issuesWithNewKey;
  return newKey.issues && isBeforeIssue ? 'issuing' : undefined;
}

const rotationStep = ({ what }: Generation) => parseRecordedPhase(what);

/** The finding as the rest of a sentence that starts with the node's name. */
export function newerTrustText({ subject, kind }: NewerTrust): string {
  const key = subject === 'service-account' ? 'service-account key' : `${subject} CA`;
  if (kind === 'unknown') return `trusts an unknown ${key}`;
  return kind === 'issuing' ? `already uses the new ${key}` : `no longer trusts the old ${key}`;
}

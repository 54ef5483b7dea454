import { isDeepStrictEqual } from 'node:util';
import { parseJson, textAt } from '../../util/json.ts';
import { groupByKey } from '../../util/text.ts';
import { type Life, type LifeState, lifeState } from '../checks/life.ts';
import type { PkiStore } from '../store.ts';

/** The record in `pki/` of certificates that were renewed, but that their nodes may not have received yet. */

/** Relative to `pki/`, so that every copy of the cluster directory that has the renewed certificates has this record too. */
export const UNDELIVERED = 'undelivered.json';

/** A certificate that was replaced in `pki/`, but may still be installed on its node. */
export interface ReplacedCertificate extends Life {
  readonly node: string;
  /** `etcd/server`. */
  readonly name: string;
}

/** A node that has not been seen with its renewed certificates. */
export interface Undelivered {
  readonly node: string;
  readonly certificates: readonly string[];
  /** When the first installed certificate expires, in milliseconds since 1970. */
  readonly notAfter: number;
  /** When that certificate became valid. */
  readonly notBefore: number;
  readonly state: Exclude<LifeState, 'not-yet-valid'>;
}

export function readReplaced(store: PkiStore): readonly ReplacedCertificate[] {
  // each entry is parsed separately, so that the markers of a merge conflict neither lose entries nor prevent a renewal
  const lines = store.read(UNDELIVERED)?.text.match(/\{[^{}]*\}/g) ?? [];
  return lines
    .map((line) => parseJson(line))
    .map((entry) => ({
      node: textAt(entry, 'node'),
      name: textAt(entry, 'name'),
      notBefore: Date.parse(textAt(entry, 'notBefore')),
      notAfter: Date.parse(textAt(entry, 'notAfter')),
    }))
    .filter(({ node, notBefore, notAfter }) => node && notBefore <= notAfter);
}

/** Writes the record if it has changed, and removes an empty one. */
export async function writeReplaced(store: PkiStore, replaced: readonly ReplacedCertificate[]): Promise<void> {
  if (isDeepStrictEqual(replaced, readReplaced(store))) return;
  if (!replaced.length) return store.remove([UNDELIVERED]);

  const lines = replaced.map((each) =>
    JSON.stringify({ ...each, notBefore: new Date(each.notBefore), notAfter: new Date(each.notAfter) }),
  );
  await store.write([{ path: UNDELIVERED, content: `[\n  ${lines.join(',\n  ')}\n]\n` }]);
}

/** Records that these nodes have the certificates in `pki/`. The caller must hold the lock of the cluster directory. */
export function markDelivered(store: PkiStore, nodes: readonly string[]): Promise<void> {
  const others = readReplaced(store).filter(({ node }) => !nodes.includes(node));
  return writeReplaced(store, others);
}

/** @param within certificates that expire within this time are `ending`, in milliseconds */
export function undeliveredByNode(
  replaced: readonly ReplacedCertificate[],
  now: Date,
  within?: number,
): readonly Undelivered[] {
  const byNode = groupByKey(replaced.map((each) => [each.node, each] as const));
  return [...byNode].map(([node, ofNode]) => {
    const firstToExpire = ofNode.reduce((a, b) => (b.notAfter < a.notAfter ? b : a));
    const state = lifeState(firstToExpire, now.getTime(), within);
    return {
      node,
      certificates: ofNode.map(({ name }) => name),
      notAfter: firstToExpire.notAfter,
      notBefore: firstToExpire.notBefore,
      state: state === 'not-yet-valid' ? 'ok' : state,
    };
  });
}

import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listAt, parseJson, textAt } from '../../util/json.ts';
import type { PkiStore } from '../store.ts';
import type { Generation } from './generation.ts';

/** Relative to `pki/`, so that every current copy of the cluster directory renders the same files. */
export const REPLACEMENT = 'replacement.json';

/** An unfinished `nodes replace --user-data`. The member list of etcd shows its progress. */
export interface Replacement {
  readonly node: string;
  /** The etcd member of the old machine, in decimal; '' if the node had no voting member. */
  readonly oldMemberId: string;
  /** The `--initial-cluster` of the new machine: `cp1=https://10.0.0.11:2380` for each member. */
  readonly initialCluster: readonly string[];
}

/** Begins the description of the generation that a replacement adds. It is stored in clusters, and must not change. */
export const REPLACEMENT_OF = 'replacement of ';

/** The ID of the generation that the latest replacement added. It also serves as the ID of that replacement. */
export const lastReplacementId = (generations: readonly Generation[]): string | undefined =>
  generations.findLast(({ what }) => what.startsWith(REPLACEMENT_OF))?.id;

/** @throws BootstrapError if the file is damaged */
export function readReplacement(store: Pick<PkiStore, 'read' | 'shown'>): Replacement | undefined {
  const file = store.read(REPLACEMENT);
  if (!file) return undefined;

  const data = parseJson(file.text);
  const node = textAt(data, 'node');
  const initialCluster = listAt(data, 'initialCluster').filter((entry) => typeof entry === 'string');
  if (node && initialCluster.length) return { node, oldMemberId: textAt(data, 'oldMemberId'), initialCluster };

  throw new BootstrapError('failed', `${store.shown(REPLACEMENT)} is damaged`, {
    hint: `delete it. If a machine is being replaced, run ${suggest('bootstrap nodes replace NAME --user-data')} again`,
  });
}

export const writeReplacement = (store: PkiStore, replacement: Replacement): Promise<void> =>
  store.write([{ path: REPLACEMENT, content: `${JSON.stringify(replacement, null, 2)}\n` }]);

import type { PkiStore } from '../store.ts';

/**
 * Relative to `pki/`. Its first line is the name of the cluster that the keys belong to, optionally followed by its hosts. In a copy for
 * another cluster, the other lines list the keys that both have.
 */
export const CLUSTER_NAME = 'cluster-name';

/** The cluster that the keys in `pki/` were last installed on, or handed out for. */
export interface Owner {
  /** Empty if it is unknown: earlier releases did not record it in `pki/`. */
  readonly name: string;
  /** Its endpoint and the addresses of its control plane. Empty while the certificates of the API servers in `pki/` show them. */
  readonly hosts: readonly string[];
  /** Empty unless the directory was copied for another cluster. */
  readonly sharedKeys: readonly string[];
}

export function readOwner(store: PkiStore): Owner | undefined {
  const text = store.read(CLUSTER_NAME)?.text;
  if (text === undefined) return undefined;

  const [first = '', ...rest] = text.split('\n').map((line) => line.trimEnd());
  const [name = '', ...hosts] = first.split(/\s+/);
  return { name, hosts, sharedKeys: rest.filter(Boolean) };
}

/** Writes the record if it has changed. The caller must hold the lock of the cluster directory. */
export async function writeOwner(store: PkiStore, { name, hosts, sharedKeys }: Owner): Promise<void> {
  const content = `${[[name, ...hosts].join(' '), ...sharedKeys].join('\n')}\n`;
  if (content !== store.read(CLUSTER_NAME)?.text) await store.write([{ path: CLUSTER_NAME, content }]);
}

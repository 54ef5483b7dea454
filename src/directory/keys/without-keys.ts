import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { readManifest } from '../../kubernetes/api/manifest.ts';
import type { NodeFile } from '../../node-files/node-files.ts';
import { isOmitted } from '../../node-files/secret-files.ts';
import { wasRendered } from '../../output/files/nodes-directory.ts';
import { OWN_IDENTITY } from '../../pki/age/identities.ts';
import { availablePki } from '../../pki/available.ts';
import type { LeafEntry, PkiInventory } from '../../pki/inventory.ts';
import type { Pki } from '../../pki/pki.ts';
import { readReplacement } from '../../pki/records/replacement.ts';
import { readJournal } from '../../pki/rotation/overlay.ts';
import { readBucketKeys } from '../../pki/secrets/bucket-keys.ts';
import { ensureEncryption, previewEncryption } from '../../pki/secrets/encryption.ts';
import { AGE_SUFFIX, inMemory, openPlainStore, type PkiStore } from '../../pki/store.ts';
import { manifestPath } from '../../render/draft-node.ts';
import { INPUTS_DIGEST } from '../../render/manifests/stamp.ts';
import { renderCluster } from '../../render/render.ts';
import { unlessInvalid } from '../../util/errors.ts';
import { textAt } from '../../util/json.ts';
import type { CheckedCluster } from '../load/load-cluster.ts';
import { rejectOutsidePaths } from '../own-files.ts';
import type { Workspace } from '../workspace.ts';

/** Rendering for users who have no keys, or cannot decrypt them. */

/** How the user could decrypt keys. */
interface Credentials {
  readonly hasIdentity: boolean;
  readonly canPrompt: () => boolean;
}

/** Whether this copy of the directory has no keys that the user can read. False for a damaged one, which the usual checks report. */
export function lacksKeys({ dir }: Pick<Workspace, 'dir'>, { hasIdentity, canPrompt }: Credentials): boolean {
  const has = (path: string) => existsSync(join(dir, 'pki', path));
  const keys = ['ca.key', 'sa.key'];
  if (keys.some(has)) return false;

  // encrypted keys need the user's age identity, or the passphrase for the identity that is stored in `pki/`
  if (keys.some((key) => has(key + AGE_SUFFIX))) return !hasIdentity && !(has(OWN_IDENTITY) && canPrompt());
  // rendered nodes without even a CA certificate mean a damaged directory, not a clone without keys
  return has('ca.crt') || !wasRendered(join(dir, 'nodes'));
}

/** A store that follows no link out of an untrusted cluster directory. */
export function confinedStore(workspace: Workspace, store = openPlainStore(workspace.dir)): PkiStore {
  return {
    ...store,
    read: (path) => {
      rejectOutsidePaths(workspace, store.shown(path));
      return store.read(path);
    },
  };
}

const isSecretPkiFile = (path: string): boolean => /\.(?:key|token|login)$/.test(path);

/** Begins the text that stands for a certificate. */
export const PLACEHOLDER = 'placeholder of a certificate';

/** The placeholder for every secret: zeros, with the size of an encryption key. */
const NO_KEY = Buffer.alloc(32);

/**
 * The public files of a store, with placeholders for all secrets. The files that are rendered with it can be compared and audited, but
 * not installed.
 * @param replaced returns a text that stands for a certificate and its key, instead of the stored certificate
 */
export async function placeholderPki(
  cluster: Cluster,
  inventory: PkiInventory,
  store: PkiStore,
  replaced: (entry: LeafEntry) => string | undefined = () => undefined,
): Promise<Pki> {
  const texts = new Map<string, string>();
  for (const entry of inventory.leaves) {
    const text = replaced(entry);
    if (text !== undefined) texts.set(`${entry.path}.crt`, text).set(`${entry.path}.key`, text);
  }

  // a missing CA key means an external CA only if the directory has other keys; a clone may have none at all
  const exists = (path: string) => ['', AGE_SUFFIX].some((suffix) => existsSync(store.shown(path) + suffix));
  const hasKeys = exists('sa.key');
  const authorityKeys = new Set(inventory.authorities.map(({ path }) => `${path}.key`));
  const read: PkiStore['read'] = (path) => {
    const text = texts.get(path);
    if (text !== undefined) return { text, mode: 0o600 };
    if (!isSecretPkiFile(path)) return store.read(path);

    const isExternal = hasKeys && authorityKeys.has(path) && !exists(path);
    return isExternal ? undefined : { text: NO_KEY.toString('base64'), mode: 0o600 };
  };

  const placeholders = inMemory({ ...store, read });
  const journal = unlessInvalid(() => readJournal(store));
  const encryption = journal?.encryption
    ? previewEncryption(journal, store)
    : await ensureEncryption(cluster.encryption, undefined, placeholders, () => NO_KEY);
  return {
    ...availablePki(inventory, placeholders),
    encryption,
    bucket: readBucketKeys(cluster, placeholders),
    replacement: readReplacement(store),
  };
}

/** Reads the last rendered file of a node from `nodes/`, if it exists. */
export type RenderedFile = (node: string, path: string) => Buffer | undefined;

export const inputsDigestOf = (pod: ReturnType<typeof readManifest>) =>
  textAt(pod, 'metadata', 'annotations', INPUTS_DIGEST) || undefined;

/**
 * Renders the desired files as far as possible without keys. A manifest contains a digest of the files that its pod reads at
 * startup, and that digest cannot be calculated if they include keys. So it is copied from the manifest in `nodes/`, unless one
 * of the pod's public files has changed since.
 * @param assumedDigest the digest for a pod that has no manifest in `nodes/`
 */
export function renderWithoutKeys(
  { cluster, context }: Pick<CheckedCluster, 'cluster' | 'context'>,
  identities: Pki,
  rendered: RenderedFile,
  assumedDigest: (node: string, pod: string) => string | undefined = () => undefined,
) {
  const { fileSets } = renderCluster(cluster, identities, context);

  // undefined lets `renderCluster` calculate the digest
  const knownDigest = (node: string, pod: string): string | undefined => {
    const files = fileSets.find((fileSet) => fileSet.node === node)?.files ?? [];
    const startupFiles = files.filter(({ effect }) => effect.kind === 'pods' && effect.pods.includes(pod));
    const isPublic = (file: NodeFile) => !isOmitted(file) && file.content.length > 0;
    if (startupFiles.every(isPublic)) return undefined;

    const renderedDigest = inputsDigestOf(readManifest(rendered(node, manifestPath(pod)) ?? ''));
    if (!renderedDigest) return assumedDigest(node, pod);

    const isUnchanged = startupFiles
      .filter(isPublic)
      .every(({ path, content }) => rendered(node, path)?.equals(content));
    return isUnchanged ? renderedDigest : undefined;
  };

  return renderCluster(cluster, identities, context, knownDigest);
}

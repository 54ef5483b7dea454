/**
 * For `plan --base` (see review.ts): compares the public files of `pki/`, and predicts which certificates `apply` would
 * reissue.
 *
 * `base` and `before` are the git revision; `head` and `after` are the working tree.
 */

import { join } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { pathBelow } from '../../config/read/allowed-paths.ts';
import { decodeText } from '../../config/read/read-file.ts';
import { confinedStore, PLACEHOLDER, placeholderPki } from '../../directory/keys/without-keys.ts';
import { isFilterOutput, MAX_FILE_BYTES, readIfPossible } from '../../directory/load/for-review.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { contentMismatches, issuedContent, type Mismatch, nameText } from '../../pki/checks/fit.ts';
import { type LeafEntry, leafName, leafNode, type PkiInventory, pkiInventory } from '../../pki/inventory.ts';
import { type Endpoints, movedTo, readEndpoints, sameEndpoint } from '../../pki/records/endpoints.ts';
import { JOURNAL } from '../../pki/rotation/journal.ts';
import { AGE_SUFFIX, type PkiStore, RECIPIENTS } from '../../pki/store.ts';
import { apiPlace, hasApi } from '../../render/view/common.ts';
import type { Entry, Revision } from './revision.ts';
import { viewPhase, withSigners } from './rotation.ts';

/** The public files of `pki/` in the revision and in the working tree. */
export interface Stores {
  /** Whether the revision has a readable `pki/`. If not, both sides use the local `pki/`, which may be empty. */
  readonly isInGit: boolean;
  readonly before: PkiStore;
  readonly after: PkiStore;
  /** Paths in `pki/` of the public files and logins that differ. */
  readonly changed: readonly string[];
}

/** Files that no node gets. */
const RECORDS = /^(?:generations|undelivered.*|\..*)$/;

export async function openStores(revision: Revision, workspace: Workspace, head: Cluster): Promise<Stores> {
  const local = confinedStore(workspace);
  // `pki/` may be a link to a safer place, which an untrusted directory must not read
  const isOutside = !workspace.trusted && pathBelow(workspace.dir, local.directory) === undefined;
  const after = isOutside ? { ...local, read: () => undefined } : local;
  const folder = (await revision.find(after.directory))?.entry;
  const stored = new Map(folder && after.read('ca.crt') ? await readPublicFiles(folder, '') : []);
  // with git-crypt, the revision has only ciphertext
  const ca = stored.get('ca.crt');
  if (!ca || isFilterOutput(ca)) return { isInGit: false, before: after, after, changed: [] };

  const read: PkiStore['read'] = (path) => {
    const content = stored.get(path);
    return content && { text: decodeText(content), mode: 0o644 };
  };

  const differs = (path: string) => {
    const current = readIfPossible(join(after.directory, path));
    return String(current ?? '').replaceAll('\r', '') !== String(stored.get(path) ?? '').replaceAll('\r', '');
  };
  const certificates = pkiInventory(head).leaves.map(({ path }) => `${path}.crt`);
  const paths = new Set([...stored.keys(), ...certificates, ...OPTIONAL_FILES]);
  return { isInGit: true, before: { ...after, read }, after, changed: [...paths].filter(differs) };
}

/** Files that appear during the life of a cluster. */
const OPTIONAL_FILES = [
  JOURNAL,
  RECIPIENTS,
  'endpoints.json',
  'encryption/current',
  'ca-bundle.crt',
  'etcd/ca-bundle.crt',
  'front-proxy-ca-bundle.crt',
];

async function readPublicFiles(entry: Entry, path: string): Promise<readonly (readonly [string, Buffer])[]> {
  if (entry.kind === 'directory') {
    const entries = [...(await entry.list())].filter(([name]) => !RECORDS.test(name));
    return (await Promise.all(entries.map(([name, child]) => readPublicFiles(child, join(path, name))))).flat();
  }

  const isKey = /\.(?:key|token)(?:\.age)?$/.test(path) || path === `identity${AGE_SUFFIX}`;
  return entry.kind === 'link' || isKey || (await entry.size()) > MAX_FILE_BYTES ? [] : [[path, await entry.read()]];
}

/** A certificate that `apply` would install instead of the current one. */
export interface Reissued {
  /** As in `certs list`. */
  readonly name: string;
  readonly node: string | undefined;
  /** Relative to the cluster directory. */
  readonly path: string;
  readonly reasons: readonly string[];
}

/**
 * The PKI of both sides, without keys. Each certificate is a placeholder text that differs exactly if `apply` would replace it, so the rendered
 * digests show which pods restart.
 */
export async function comparePki(base: Cluster, head: Cluster, stores: Stores) {
  const endpoints = endpointsOf(base, head, stores);
  const inventories = { before: pkiInventory(base, endpoints.before), after: pkiInventory(head, endpoints.after) };
  const earlier = new Map(inventories.before.leaves.map((entry) => [entry.path, entry]));

  const reissued = inventories.after.leaves.flatMap((entry): readonly Reissued[] => {
    const old = earlier.get(entry.path);
    if (!old) return [];

    const reasons = differences(old, entry, inventories);
    if (!reasons.length && stores.changed.includes(`${entry.path}.crt`) && stores.after.read(`${entry.path}.crt`))
      reasons.push('a new one is in pki/');
    return reasons.length
      ? [{ name: leafName(entry), node: leafNode(entry), path: `pki/${entry.path}.crt`, reasons }]
      : [];
  });

  const reissuedPaths = new Set(reissued.map(({ path }) => path));
  const newText = ({ path }: LeafEntry) => (reissuedPaths.has(`pki/${path}.crt`) ? `${PLACEHOLDER}, new` : PLACEHOLDER);
  const phases = { before: viewPhase(stores.before), after: viewPhase(stores.after) };
  const ofBase = await placeholderPki(base, inventories.before, phases.before.store, () => PLACEHOLDER);
  const ofHead = await placeholderPki(head, inventories.after, phases.after.store, newText);
  const before = withSigners(ofBase, phases.before, phases.after);
  const after = withSigners(ofHead, phases.after, phases.before);
  return {
    before: { ...before, ...(endpoints.before && { endpoints: endpoints.before }) },
    after: { ...after, ...(endpoints.after && { endpoints: endpoints.after }) },
    reissued,
    phases,
  };
}

/** Why `apply` reissues the certificate of the revision, as in a plan. */
function differences(
  old: LeafEntry,
  entry: LeafEntry,
  { before, after }: Record<'before' | 'after', PkiInventory>,
): string[] {
  const onlyIn = (one: LeafEntry, other: LeafEntry) => namesOf(one).filter((name) => !namesOf(other).includes(name));
  const names = [...onlyIn(entry, old).map((name) => `+${name}`), ...onlyIn(old, entry).map((name) => `-${name}`)];
  const texts: Partial<Record<Mismatch['kind'], string>> = {
    subject: `${nameText(old.subject)} → ${nameText(entry.subject)}`,
    names: `names ${names.join(' ')}`,
    algorithm: `key ${before.algorithm} → ${after.algorithm}`,
  };

  const mismatches = contentMismatches(issuedContent(old, before.algorithm), entry, after.algorithm);
  return [...new Set(mismatches.map(({ kind, message }) => texts[kind] ?? message))];
}

const namesOf = ({ dnsNames, addresses }: LeafEntry) => [...dnsNames, ...addresses];

/**
 * The current and former API endpoints of both sides; undefined for a side without former ones. They matter because `apply`
 * keeps a former endpoint in the certificates.
 */
function endpointsOf(base: Cluster, head: Cluster, stores: Stores): Record<'before' | 'after', Endpoints | undefined> {
  if (!hasApi(base) || !hasApi(head)) return { before: undefined, after: undefined };

  const from = apiPlace(base);
  const to = apiPlace(head);
  const recorded = readEndpoints(stores.before);
  // a local `pki/` may already have been rendered for the working tree, and then lists the revision's endpoint as a former
  // one
  const former = recorded?.former.filter((each) => !sameEndpoint(each, from)) ?? [];
  const before = former.length ? { current: from, former } : undefined;

  const known = (stores.isInGit ? readEndpoints(stores.after) : before) ?? {
    current: from,
    former: [],
  };
  const after = movedTo(known, to, new Date());
  return { before, after: after.former.length ? after : undefined };
}

/**
 * For `plan --base` (see review.ts): `apply --frozen` never writes the cluster directory, so keys, certificates and
 * charts must be committed. This file finds the missing ones, and the commands that create them.
 */

import { basename } from 'node:path';
import { type Cluster, s3Of } from '../../config/cluster.ts';
import { asText } from '../../config/tree.ts';
import { isCloneWithoutPki } from '../../directory/git/gitignore.ts';
import { placeholderPki } from '../../directory/keys/without-keys.ts';
import { needsDownload } from '../../directory/load/chart-archives.ts';
import { isFilterOutput, type ReviewedCluster } from '../../directory/load/for-review.ts';
import { whyTakenForCopy } from '../../directory/records/copied.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { mustBeKept, rosterOf } from '../../directory/write/certificates.ts';
import { leafMismatches, preventsRendering } from '../../pki/checks/assess.ts';
import {
  AUTHORITY_PATHS,
  type LeafEntry,
  leafName,
  leafNode,
  type PkiInventory,
  pkiInventory,
} from '../../pki/inventory.ts';
import { readEndpoints } from '../../pki/records/endpoints.ts';
import { endsWithState, GENERATIONS, readGenerations, trustOf } from '../../pki/records/generation.ts';
import { JOURNAL } from '../../pki/rotation/journal.ts';
import { BUCKET_LOGIN } from '../../pki/secrets/bucket-keys.ts';
import { loginFile } from '../../pki/secrets/logins.ts';
import { type PkiStore, RECIPIENTS } from '../../pki/store.ts';
import { storedLeaf } from '../../pki/stored.ts';
import { certificatesIn } from '../../pki/x509/certificate.ts';
import { ignoreBootstrapError } from '../../util/errors.ts';
import { sameJson } from '../../util/json.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { listed } from '../../util/text.ts';

/** A command whose result must be committed before `apply --frozen` accepts the cluster directory. */
export interface Prerequisite {
  readonly reason: string;
  /** The complete command line. */
  readonly command: string;
  /** For summaries. */
  readonly commandWithoutOptions: string;
}

/** A prerequisite before its command line is built. */
type Need = readonly [reason: string, subcommand: string, options?: string];

/**
 * Finds what `apply --frozen` would have to write to the working tree. No key is used.
 * @param store `pki/` of the working tree
 * @param base the cluster of the revision, or 'new' if it has none
 */
export async function findPrerequisites(
  workspace: Workspace,
  head: ReviewedCluster,
  store: PkiStore,
  base: Cluster | 'new',
): Promise<readonly Prerequisite[]> {
  const { cluster } = head;
  const needs: Need[] = [];
  // the first case that applies: a copy of another cluster's directory; keys in this checkout; a new cluster; keys kept elsewhere
  const copied = isReadable(store) && whyTakenForCopy(workspace.dir, cluster);
  if (copied) needs.push([`${copied}. This command says how to get new keys, or to confirm a move`, 'render']);
  else if (store.read('sa.key') && isReadable(store)) needs.push(...(await missingFromPki(cluster, store)));
  else if (base === 'new' && !store.read('ca.crt')) needs.push(...firstKeys(workspace, cluster, store));
  else if (base !== 'new') needs.push(...newSince(base, cluster, store));

  const charts = missingCharts(head);
  if (charts.length) needs.push([`charts/ lacks ${listed(charts)}`, 'render']);

  const dir = workspace.show(workspace.dir);
  const dirOption = dir === '.' ? '' : `--dir ${shellQuoted(dir)}`;
  return needs.map(([reason, subcommand, options]) => {
    const commandWithoutOptions = `bootstrap ${subcommand}`;
    const command = [commandWithoutOptions, options, dirOption].filter(Boolean).join(' ');
    return { reason, command, commandWithoutOptions };
  });
}

const authorityIn = (store: PkiStore, path: string) => certificatesIn(store.read(`${path}.crt`)?.text ?? '')[0];

/** Whether `pki/` has its public files in plain text. git-crypt may have encrypted them too. */
const isReadable = (store: PkiStore): boolean =>
  store.read('ca.crt') !== undefined &&
  ['ca.crt', 'sa.pub', GENERATIONS].every((path) => !isFilterOutput(Buffer.from(store.read(path)?.text ?? '')));

function firstKeys(workspace: Workspace, cluster: Cluster, store: PkiStore): readonly Need[] {
  // `init` would create a second set of CAs
  if (isCloneWithoutPki(workspace.dir)) return [['git ignores pki/ until its keys are encrypted', 'pki encrypt']];
  return [...missingEncryption(cluster, store), ['the new cluster has no keys in pki/', 'init']];
}

const missingEncryption = ({ pki }: Cluster, store: PkiStore): readonly Need[] =>
  pki.mustBeEncrypted && !store.read(RECIPIENTS)
    ? [['spec.pki.encryption is age, and pki/ is not encrypted', 'pki encrypt']]
    : [];

const ownerOf = (entry: LeafEntry): string => leafNode(entry) ?? leafName(entry);

const certificatesFor = (entries: readonly LeafEntry[], subcommand: string): readonly Need[] =>
  entries.length
    ? [[`pki/ needs new certificates for ${listed([...new Set(entries.map(ownerOf))], 6)}`, subcommand]]
    : [];

/** `pki/generations` is the history of the trusted keys and of the list of control-plane nodes (the "roster"). */
const NEW_GENERATION: Need = ['pki/generations must record the control-plane nodes and keys', 'render'];

/**
 * What `pki/` needs for the nodes that were added or removed since the revision. This is for a checkout without the keys,
 * which are assumed to match the revision.
 */
function newSince(base: Cluster, head: Cluster, store: PkiStore): readonly Need[] {
  const owners = new Set(pkiInventory(base).leaves.map(ownerOf));
  const added = pkiInventory(head).leaves.filter(
    (each) => !owners.has(ownerOf(each)) && !store.read(`${each.path}.crt`),
  );
  if (added.length) return certificatesFor(added, 'render');

  const isSameRoster = sameJson(rosterOf(base).toSorted(), rosterOf(head).toSorted());
  return isSameRoster || store.read(GENERATIONS) ? [] : [NEW_GENERATION];
}

/** The certificates that `render` must issue, and those that an external CA must sign. */
function missingCertificates(inventory: PkiInventory, store: PkiStore) {
  // during a rotation, its journal selects the CAs
  const isRotating = store.read(JOURNAL) !== undefined;
  const toIssue: LeafEntry[] = [];
  const toRequest: LeafEntry[] = [];
  for (const entry of inventory.leaves) {
    const ca = AUTHORITY_PATHS[entry.authority];
    const leaf = { ...storedLeaf(entry, store, undefined), isLocked: true };
    const issuer = isRotating ? undefined : authorityIn(store, ca);
    const mismatches = leafMismatches(leaf, issuer, { ...inventory, now: new Date() });
    if (leaf.certificate && !mismatches.length) continue;

    const isExternal = !store.read(`${ca}.key`);
    if (!isExternal && mustBeKept(store, `${entry.path}.crt`)) toIssue.push(entry);
    if (isExternal && (!leaf.certificate || mismatches.some(preventsRendering))) toRequest.push(entry);
  }
  return { toIssue, toRequest };
}

async function missingFromPki(cluster: Cluster, store: PkiStore): Promise<readonly Need[]> {
  const inventory = pkiInventory(cluster, readEndpoints(store));
  const { toIssue, toRequest } = missingCertificates(inventory, store);
  const needs = [
    ...missingEncryption(cluster, store),
    ...missingLogins(cluster, store),
    ...certificatesFor(toRequest, 'certs csr'),
    ...certificatesFor(toIssue, 'render'),
  ];
  // `render` is already needed, and also writes the tokens and the generation that are checked below
  if (toIssue.length) return needs;

  const tokens = inventory.tokens.filter(({ path }) => !store.read(path)).map(({ node }) => node);
  if (tokens.length) return [...needs, [`pki/ lacks the tokens of ${listed(tokens, 6)}`, 'render']];
  // the generation is not checked during a rotation, because only the keys show what is trusted then
  return store.read(JOURNAL) || (await isGenerationRecorded(cluster, store)) ? needs : [...needs, NEW_GENERATION];
}

function missingLogins(cluster: Cluster, store: PkiStore): readonly Need[] {
  const names = new Set([...cluster.registries.hosts.values()].flatMap(({ credentials }) => asText(credentials) ?? []));
  const needs: Need[] = [];
  for (const name of names) {
    const path = loginFile(name);
    if (!store.read(path)) needs.push([`pki/${path} is missing`, `images login ${name}`, '--username USER']);
  }

  if (s3Of(cluster) && !store.read(BUCKET_LOGIN)) needs.push([`pki/${BUCKET_LOGIN} is missing`, 'etcd login']);
  return needs;
}

async function isGenerationRecorded(cluster: Cluster, store: PkiStore): Promise<boolean> {
  const generations = readGenerations(store.read(GENERATIONS)?.text ?? '');
  const pki = await placeholderPki(cluster, pkiInventory(cluster), store);
  // only the private key shows which of the public keys signs
  const signers = pki.serviceAccount.publicKeys.split(/(?=-----BEGIN)/);
  return signers.some((signer) => endsWithState(generations, new Set([...trustOf(pki, signer), ...rosterOf(cluster)])));
}

/** Empty if the clone lacks a file with values. */
function missingCharts({ charts }: ReviewedCluster): readonly string[] {
  try {
    return charts()
      .filter(needsDownload)
      .map(({ archive }) => basename(archive));
  } catch (error) {
    return ignoreBootstrapError(error) ?? [];
  }
}

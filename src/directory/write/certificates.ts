import { randomBytes } from 'node:crypto';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { Cluster } from '../../config/cluster.ts';
import type { DirectoryTrust } from '../../health/state/generations.ts';
import type { Renewal } from '../../pki/checks/assess.ts';
import { ensurePki, type PkiChange } from '../../pki/ensure.ts';
import { importPki } from '../../pki/import.ts';
import { type PkiInventory, pkiInventory } from '../../pki/inventory.ts';
import type { Pki } from '../../pki/pki.ts';
import { ENDPOINTS, type Endpoints, endpointsText, readEndpoints } from '../../pki/records/endpoints.ts';
import {
  endsWithState,
  GENERATIONS,
  noteGeneration,
  readGenerations,
  rosterEntry,
  type Trust,
  trustOf,
  withCaKeys,
} from '../../pki/records/generation.ts';
import type { Undelivered } from '../../pki/records/undelivered.ts';
import { currentRecord } from '../../pki/rotation/journal.ts';
import { readJournal } from '../../pki/rotation/overlay.ts';
import { formatRecordedPhase } from '../../pki/rotation/phases.ts';
import { readBucketKeys } from '../../pki/secrets/bucket-keys.ts';
import { ensureEncryption } from '../../pki/secrets/encryption.ts';
import { readLogins } from '../../pki/secrets/logins.ts';
import {
  AGE_SUFFIX,
  inMemory,
  isEncrypted,
  openPkiStore,
  openPlainStore,
  type PkiFile,
  type PkiStore,
} from '../../pki/store.ts';
import { knownCas } from '../../pki/trust/retired.ts';
import { type generateKey, takeKey } from '../../pki/x509/keys.ts';
import { narrowWorkers } from '../../render/context.ts';
import { hasApi } from '../../render/view/common.ts';
import { BootstrapError, type Diagnostic, warning } from '../../util/errors.ts';
import { thisUser } from '../../util/lock.ts';
import { Secret } from '../../util/secret.ts';
import type { ClusterDirectory } from '../cluster-directory.ts';
import { protectKeysFromCheckouts, warningsAboutGit } from '../git/gitignore.ts';
import { type AbsentKeys, guardPki, type KeyOptions } from '../keys/guard-pki.ts';
import type { CheckedCluster } from '../load/load-cluster.ts';
import { rejectLockedSources } from '../load/secret-sources.ts';
import { rejectOutsidePaths } from '../own-files.ts';
import { forgottenEndpoint, type KnownEndpoints, knownEndpoints, mayHaveMachines } from '../records/endpoints.ts';
import type { Workspace } from '../workspace.ts';
import { trackNewKeys } from './new-keys.ts';
import { trackRenewals } from './renewals.ts';

/**
 * The first step of `renderClusterDirectory`: brings `pki/` up to date with the cluster file. It plans first, so that errors are
 * found before anything is written.
 * Each change of the CAs, keys or control-plane nodes is recorded in `pki/` as a "generation". Comparing generations with those
 * of the cluster shows whether this copy of the directory is outdated.
 */

export interface CertificateOptions extends KeyOptions {
  /** Milliseconds; default 30 days, or a third of the certificate's lifetime if that is shorter. */
  readonly renewBefore?: number | undefined;
  /** Render in memory only. */
  readonly dryRun?: boolean;
  /** Certificates to renew although they are still valid. */
  readonly renewal?: Renewal | undefined;
  /** The endpoints that clients use; default: those recorded in the cluster directory. */
  readonly endpoints?: Endpoints | undefined;
  /** For a dry run: certificates and keys to use instead of those in `pki/`. */
  readonly certificates?: readonly PkiFile[];
  /** For a dry run: new certificates are issued as of this time, and are the same in each run. */
  readonly reproducibleAt?: Date;
  /** The endpoint may be that of `--set` rather than of the cluster file, so it does not show which cluster this is. */
  readonly hasOverrides?: boolean;
  /** Called with the number of generated keys: RSA keys take a while. */
  readonly onKey?: ((made: number) => void) | undefined;
}

/** What `pki/` must contain. */
interface CertificatePlan {
  readonly options: CertificateOptions;
  readonly inventory: PkiInventory;
  readonly known: KnownEndpoints;
  readonly onDisk: PkiStore;
  readonly absentKeys: AbsentKeys;
  /** No machine can have these keys yet. CAs may be prepared for a new cluster, but a service-account key comes from an existing one. */
  readonly isNewCluster: boolean;
  /** `pki/` as it will be after the import. */
  readonly trial: PkiStore;
}

/** The state of `pki/` after a run. */
export interface Certificates {
  readonly pki: readonly PkiChange[];
  /** Files in `pki/` that a dry run did not write, and that a real run would have to keep; see `mustBeKept`. */
  readonly unsaved: readonly string[];
  /** Certificates that are due for renewal, but whose CA key is external. */
  readonly elsewhere: readonly string[];
  /** Nodes that have not been seen with their renewed certificates, of this run or an earlier one. */
  readonly undelivered: readonly Undelivered[];
  /** All certificates and keys after this run. */
  readonly identities: Pki;
  /** The CAs and keys that the cluster trusts, with their history. */
  readonly trust: DirectoryTrust;
  /** This run has changed the control-plane nodes or the keys that an earlier run has recorded in `pki/`. */
  readonly isNewGeneration?: boolean;
  readonly imported: readonly string[];
  /** Information for the user about the imported files. */
  readonly notes: readonly string[];
  readonly warnings: readonly Diagnostic[];
  /** The one of `warnings` about keys that this run has created. No later run repeats it. */
  readonly newKeys: readonly Diagnostic[];
  /** 'new' if these are the first certificates for the endpoint; 'back' if it has changed to an earlier one that clients may still use. */
  readonly endpointMove?: KnownEndpoints['move'] | undefined;
}

/**
 * Lists the certificates and keys that the cluster needs, and checks that they can be provided. It writes nothing.
 * @throws BootstrapError if the import would fail, or files are missing that must not be replaced
 */
export async function planCertificates(
  { workspace, config }: ClusterDirectory,
  options: CertificateOptions,
): Promise<CertificatePlan> {
  const { cluster, context } = config;
  const { endpoints, importFrom, renewBefore = 0 } = options;

  if (!context.onlyCertificates) rejectLockedSources(workspace, cluster);
  const onDisk = openPkiStore(workspace.dir);
  const known = endpoints ? { endpoints } : knownEndpoints(workspace, cluster, onDisk, new Date());
  const inventory = pkiInventory(narrowWorkers(cluster, context), known.endpoints);
  if (renewBefore >= inventory.certValidity) {
    const message = '--renew-before is not shorter than certificates are valid (spec.pki.certValidity)';
    throw new BootstrapError('usage', message, { hint: 'every run would issue all of them again' });
  }

  // import into memory first, so that the guard sees pki/ as it will be after the import
  const imported = new Map<string, PkiFile>();
  if (importFrom) await importPki(importFrom, inventory, inMemory(onDisk, imported), { now: new Date() });
  const trial = inMemory(openPlainStore(workspace.dir), imported);
  const absentKeys = guardPki({ workspace, config }, inventory, trial, options);
  rejectOutsidePaths(workspace, join(workspace.dir, 'nodes'));

  const isNewCluster = hasApi(cluster) && !readJournal(onDisk) && !trial.read('sa.key');
  return { options, inventory, known, onDisk, absentKeys, isNewCluster, trial };
}

/** Imports, issues and renews certificates and keys. Except in a dry run, the caller must hold the lock of the directory. */
export async function ensureCertificates(
  { workspace, config }: ClusterDirectory,
  plan: CertificatePlan,
): Promise<Certificates> {
  const { options, inventory, known, onDisk, isNewCluster } = plan;
  const { importFrom, renewBefore, renewal, reproducibleAt } = options;
  const unsaved = new Map<string, PkiFile>();
  const given = new Map(options.certificates?.map((file) => [file.path, file]));
  // a dry run reads `given` in preference to the files on disk, and its writes end up in `unsaved`
  const store = options.dryRun ? inMemory(inMemory(onDisk, given), unsaved) : onDisk;
  const now = new Date();
  // the first `init` needs no warning about new keys, because its output already says that all of pki/ must be kept
  const isFirstInit = options.founding && !onDisk.read('sa.pub');

  const inGit = options.dryRun
    ? undefined
    : await protectKeysFromCheckouts(workspace.dir, isEncrypted(onDisk.directory), true);
  const imported = importFrom && (await importPki(importFrom, inventory, store, { now }));
  // record the endpoints first: a certificate that is issued without a previous endpoint could be copied to a node immediately
  await saveEndpoints(store, plan);

  const generateKey = countedKeys(workspace, options.onKey);
  const created = trackNewKeys(store, (path) => mustBeKept(onDisk, path));
  const renewals = trackRenewals(created.store, config, {
    ...options,
    now,
    isRequested: Boolean(renewal || renewBefore),
    isNew: !mayHaveMachines(workspace),
  });
  const sources = { now, randomBytes, generateKey, reproducibleAt };
  // create the key for Secrets before the first certificate: once a certificate exists, a later run would take that key for lost
  const beforeWriting = () =>
    ensureEncryption(config.cluster.encryption, readJournal(onDisk), created.store, randomBytes);
  const ensured = await ensurePki(inventory, renewals.store, { ...sources, renewBefore, renewal, beforeWriting });
  const identities = await withOtherSecrets(ensured.pki, config, created.store, plan);

  const roster = rosterOf(config.cluster);
  const {
    state,
    removedKeys,
    warnings: ofMissingKeys,
  } = stateToRecord(plan, new Set([...trustOf(identities), ...roster]));
  const trust = new Set([...state].filter((line) => !roster.includes(line)));
  const change = { since: new Date().toISOString(), by: thisUser(), what: whatHasChanged(onDisk, removedKeys) };
  const isNewGeneration = differsFromRecord(store, state);
  // a temporary key for Secrets must not be recorded as a new generation
  const generations = plan.absentKeys.hasPlaceholder
    ? readGenerations(store.read(GENERATIONS)?.text ?? '')
    : await noteGeneration(store, state, change);

  const newKeys = options.dryRun || isFirstInit ? [] : created.warnings(workspace);
  const warnings = [...ensured.warnings, ...newKeys, ...ofMissingKeys];
  warnings.push(...(await warningsAboutGit(workspace, inGit)));
  if (known.forgotten && ensured.changes.length) warnings.push(forgottenEndpoint(known.forgotten));

  return {
    identities,
    trust: { generations, trust, known: knownCas(openPlainStore(workspace.dir)) },
    isNewGeneration,
    pki: ensured.changes,
    elsewhere: ensured.elsewhere,
    undelivered: renewals.undelivered(),
    unsaved: pathsToKeep(onDisk, [...unsaved.values()]).map(workspace.show),
    imported: imported?.written ?? [],
    notes: imported?.notes ?? [],
    warnings,
    newKeys,
    endpointMove: isNewCluster ? 'new' : known.move,
  };
}

function differsFromRecord(store: PkiStore, state: Trust): boolean {
  const recorded = readGenerations(store.read(GENERATIONS)?.text ?? '');
  return recorded.length > 0 && !endsWithState(recorded, state);
}

/**
 * The state to record as a generation if keys of CAs are missing. A renewal or a recovery continues without them, but the state
 * then still lists them, with a warning. They are recorded as removed only if the user has chosen to keep them outside of `pki/`.
 */
function stateToRecord(
  { absentKeys: { ofCas: files, areExternal }, inventory, onDisk }: CertificatePlan,
  state: Trust,
) {
  const names = files.map(({ subject }) => subject);
  if (!areExternal) {
    const warnings = files.map(({ file, evidence, restore }) =>
      warning(`${file} is missing, but ${evidence}`, restore),
    );
    return { state: withCaKeys(state, names), removedKeys: [], warnings };
  }

  const suffix = isEncrypted(onDisk.directory) ? AGE_SUFFIX : '';
  const removed = inventory.authorities.filter(({ name }) => names.includes(name));
  return { state, removedKeys: removed.map(({ path }) => `pki/${path}.key${suffix}`), warnings: [] };
}

async function saveEndpoints(
  store: PkiStore,
  { known: { endpoints, forgotten }, options }: CertificatePlan,
): Promise<void> {
  if (endpoints && !isDeepStrictEqual(endpoints, readEndpoints(store)))
    await store.write([{ path: ENDPOINTS, content: endpointsText(endpoints) }]);
  if (!endpoints && forgotten && !options.dryRun && store.read(ENDPOINTS)) await store.remove([ENDPOINTS]);
}

/** Adds the rest of `pki/`: encryption keys, logins and endpoints. */
async function withOtherSecrets(
  pki: Pki,
  { cluster, context }: CheckedCluster,
  store: PkiStore,
  { known, onDisk }: CertificatePlan,
): Promise<Pki> {
  const encryption = await ensureEncryption(cluster.encryption, readJournal(onDisk), store, randomBytes);
  // a missing login must not prevent a renewal, which does not install it
  const logins = context.onlyCertificates ? new Map() : readLogins(cluster.registries, store);
  const all = { ...pki, encryption, logins, bucket: readBucketKeys(cluster, store) };
  return known.endpoints ? { ...all, endpoints: known.endpoints } : all;
}

function pathsToKeep(onDisk: PkiStore, files: readonly PkiFile[]): readonly string[] {
  const suffix = isEncrypted(onDisk.directory) ? AGE_SUFFIX : '';
  return files
    .filter(({ path }) => mustBeKept(onDisk, path))
    .map(({ path, content }) => onDisk.shown(content instanceof Secret ? path + suffix : path));
}

/**
 * Whether the user must keep a newly written file of `pki/`. False for files that can be read from the nodes, or issued again
 * without any effect. The first certificates of a node must be kept: only nodes with a directory in `pki/nodes` are ever removed
 * from the cluster.
 */
export function mustBeKept({ directory }: PkiStore, path: string): boolean {
  const [, node] = /^(nodes\/[^/]+)\/.+\.(?:crt|key)$/.exec(path) ?? [];
  if (node) return !existsSync(join(directory, node));

  const isOfAdmin = /^(super-)?admin\.(crt|key)$/.test(path);
  return path !== ENDPOINTS && !isOfAdmin;
}

/** Generates keys and reports how many it has generated. */
export function countedKeys({ keyPool }: Workspace, onKey?: CertificateOptions['onKey']): typeof generateKey {
  let made = 0;
  return async (algorithm) => {
    const key = await takeKey(keyPool, algorithm);
    made += 1;
    onKey?.(made);
    return key;
  };
}

/**
 * The list of control-plane nodes as it is recorded in a PKI generation. Generations detect outdated copies of the cluster directory,
 * and such a copy would revert changes of the etcd membership.
 */
export const rosterOf = ({ controlPlaneNodes: nodes }: Cluster): readonly string[] =>
  nodes.map(({ name }) => rosterEntry(name));

/** Why the trusted CAs and keys have changed since the last run. */
function whatHasChanged(store: PkiStore, removedKeys: readonly string[]): string {
  const journal = readJournal(store);
  if (journal) return formatRecordedPhase({ ...journal, phase: currentRecord(journal).phase });
  if (removedKeys.length) return removedKeys.map((file) => `${file} was removed`).join(', ');
  return store.read(GENERATIONS) ? 'CAs, keys or control-plane nodes were changed' : 'first noted';
}

/** All certificates and keys that `pki/` must contain, according to the cluster file and the recorded endpoints. */
export const inventoryOf = (workspace: Pick<Workspace, 'dir'>, cluster: Cluster): PkiInventory =>
  pkiInventory(cluster, knownEndpoints(workspace, cluster, openPkiStore(workspace.dir), new Date()).endpoints);

import { randomBytes } from 'node:crypto';
import { existsSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { allNodes, type Cluster } from '../config/cluster.ts';
import { isFor, reachableBy } from '../health/endpoints/report.ts';
import type { DirectoryTrust } from '../health/generations.ts';
import { formatHostPort, type HostPort, parseEndpoint } from '../kubernetes/addresses.ts';
import { makeNodeFiles, type NodeFiles } from '../node-files/node-files.ts';
import { isEncrypted } from '../pki/age/keys.ts';
import type { Renewal } from '../pki/assess.ts';
import { readBucketKeys } from '../pki/bucket-keys.ts';
import { ensureEncryption } from '../pki/encryption.ts';
import {
  ENDPOINTS,
  type Endpoints,
  endpointsText,
  keptEndpoints,
  movedTo,
  readEndpoints,
  sameEndpoint,
} from '../pki/endpoints.ts';
import { ensurePki, type PkiChange } from '../pki/ensure.ts';
import { GENERATIONS, noteGeneration, trustOf } from '../pki/generation.ts';
import { importPki, type PkiSource } from '../pki/import.ts';
import { type PkiInventory, pkiInventory } from '../pki/inventory.ts';
import { type generateKey, takeKey } from '../pki/keys.ts';
import { readLogins } from '../pki/logins.ts';
import type { Pki } from '../pki/pki.ts';
import { currentRecord, JOURNAL } from '../pki/rotation/journal.ts';
import { readJournal } from '../pki/rotation/overlay.ts';
import { subjectsText } from '../pki/rotation/phases.ts';
import { inMemory, openPkiStore, type PkiFile, type PkiStore, readStored, SEALED } from '../pki/store.ts';
import {
  type DirectoryPlan,
  planDirectory,
  recordedObjects,
  wasRendered,
  writeDirectory,
} from '../publish/directory.ts';
import { narrowWorkers } from '../render/context.ts';
import { serverIn } from '../render/kubeconfig.ts';
import { API_SERVER_CERTIFICATE, type ServedNode } from '../render/layout.ts';
import { clusterKubeconfigs, renderCluster } from '../render/render.ts';
import { apiPlace, hasApi } from '../render/view/common.ts';
import { withCertificates } from '../rollout/renewed-files.ts';
import { type AtomicFile, removeStaleTemps, writeFilesAtomic } from '../util/atomic-file.ts';
import { BootstrapError, type Diagnostic, errorAt, warningAt } from '../util/errors.ts';
import { thisUser } from '../util/lock.ts';
import { shellQuoted } from '../util/posix-quote.ts';
import { Secret } from '../util/secret.ts';
import { listed } from '../util/text.ts';
import { keepOutOfGit } from './gitignore.ts';
import type { CheckedCluster, Workspace } from './load-cluster.ts';
import { outdatedUserData } from './outdated-user-data.ts';
import { rejectOutsidePaths } from './own-files.ts';
import { type ObjectChange, objectChanges, objectTexts } from './rendered-objects.ts';

export interface RenderDirectoryOptions {
  /** Milliseconds; default 30 days, or a third of the certificate's lifetime if that is shorter. */
  readonly renewBefore?: number | undefined;
  /** Render in memory only. */
  readonly dryRun?: boolean;
  /** Compare the API objects with those of the last run. */
  readonly comparesObjects?: boolean;
  /** Certificates to renew although they are still valid. */
  readonly renewal?: Renewal | undefined;
  /** Allow the creation of CAs. */
  readonly founding?: boolean;
  /** Import the CAs and the service-account key from here first. */
  readonly importFrom?: PkiSource | undefined;
  /** The endpoints that clients use; default: those recorded in the cluster directory. */
  readonly endpoints?: Endpoints | undefined;
  /** For a dry run: certificates and keys to use instead of those in `pki/`. */
  readonly certificates?: readonly PkiFile[];
  /** Write only the files of these nodes; default all. */
  readonly nodes?: ReadonlySet<string>;
  /** The caller rewrites the files of these nodes in `user-data/`, so they are not reported as outdated. */
  readonly replacesUserData?: ReadonlySet<string> | undefined;
  /** Called with the number of generated keys: RSA keys take a while. */
  readonly onKey?: ((made: number) => void) | undefined;
}

/** The rendered files, or with `dryRun` what would be written. */
export interface RenderedDirectory {
  readonly fileSets: readonly NodeFiles[];
  /** The same files as in `nodes/`: without secrets if the keys of the directory are encrypted. */
  readonly placed: readonly NodeFiles[];
  /** What `bootstrap serve` should publish. */
  readonly served: readonly ServedNode[];
  readonly pki: readonly PkiChange[];
  /** Files in `pki/` that a dry run did not write, except for those that the nodes keep. */
  readonly unsaved: readonly string[];
  /** Certificates that are due for renewal, but whose CA key is external. */
  readonly elsewhere: readonly string[];
  /** All certificates and keys after this run. */
  readonly identities: Pki;
  /** The CAs and keys that the cluster trusts, with their history. */
  readonly trust: DirectoryTrust;
  readonly imported: readonly string[];
  /** Information for the user about the imported files. */
  readonly notes: readonly string[];
  readonly nodes: DirectoryPlan;
  /** With `comparesObjects`; undefined if the last run has recorded none. */
  readonly objects?: readonly ObjectChange[] | undefined;
  /** Names of removed nodes whose certificates are still in the directory. */
  readonly former: ReadonlySet<string>;
  /** `admin.conf` and `super-admin.conf`, if they changed. */
  readonly kubeconfigs: readonly string[];
  readonly warnings: readonly Diagnostic[];
  /** Call this before the files leave the directory: clients may then use their endpoint. Undefined in a dry run. */
  readonly markApplied?: () => void;
}

/** A cluster directory with its checked cluster file. */
export interface ClusterDirectory {
  readonly space: Workspace;
  readonly loaded: CheckedCluster;
}

export interface RenderedCluster extends ClusterDirectory {
  readonly rendered: RenderedDirectory;
}

/** Renders without writing anything, for work that needs keys or files but no connection. */
export async function renderInMemory<T extends ClusterDirectory>(directory: T): Promise<T & RenderedCluster> {
  return { ...directory, rendered: await renderClusterDirectory(directory.space, directory.loaded, { dryRun: true }) };
}

/** Undefined if the directory cannot be rendered: it may be waiting for the certificates of an external CA. */
export const renderIfPossible = ({ space, loaded }: ClusterDirectory, options: RenderDirectoryOptions) =>
  renderClusterDirectory(space, loaded, options).catch((error: unknown) => {
    if (error instanceof BootstrapError) return undefined;
    throw error;
  });

/**
 * Generates certificates, the files in `nodes/` and the kubeconfigs of the cluster directory, in this order. Nothing is written
 * before the complete cluster was checked. The caller must hold the lock of the directory.
 * @param beforeWriting called when all checks have passed
 * @throws BootstrapError with all errors in the cluster, or if a file cannot be read or written
 */
export async function renderClusterDirectory(
  space: Workspace,
  { cluster, context }: CheckedCluster,
  options: RenderDirectoryOptions,
  beforeWriting?: () => Promise<void>,
): Promise<RenderedDirectory> {
  const { dryRun = false, founding = false } = options;
  const onDisk = openPkiStore(space.dir);
  const known = options.endpoints ? undefined : knownEndpoints(space, cluster, onDisk, new Date());
  const endpoints = options.endpoints ?? known?.endpoints;
  const isNewCluster = !onDisk.read('ca.crt') && !options.importFrom && hasApi(cluster);
  const narrowed = narrowWorkers(cluster, context);
  const inventory = pkiInventory(narrowed, endpoints);
  if (options.renewBefore !== undefined && options.renewBefore >= inventory.certValidity) {
    const message = '--renew-before is not shorter than certificates are valid (spec.pki.certValidity)';
    const hint = 'every run would issue all of them again';
    throw new BootstrapError('usage', message, { hint });
  }
  const unsaved = new Map<string, PkiFile>();
  const given = new Map(options.certificates?.map((file) => [file.path, file]));
  const store = dryRun ? inMemory(inMemory(onDisk, given), unsaved) : onDisk;
  const importInto = async (target: PkiStore) =>
    options.importFrom === undefined
      ? undefined
      : importPki(options.importFrom, inventory, target, { now: new Date() });
  // first in memory: if the import fails, no cluster file may remain, because the next run would create new CAs for it
  const trial = inMemory(onDisk);
  await importInto(trial);
  guardPki(space, cluster, inventory, trial, founding);
  const root = join(space.dir, 'nodes');
  rejectOutsidePaths(space, root);
  const owns = wasRendered(root);
  if (!dryRun) await beforeWriting?.();
  const imported = await importInto(store);
  // before any certificate is issued: certificates without a previous endpoint could already be copied to nodes
  if (endpoints && !isDeepStrictEqual(endpoints, readEndpoints(store)))
    await store.write([{ path: ENDPOINTS, content: endpointsText(endpoints) }]);
  if (!endpoints && known?.forgotten && !dryRun && store.read(ENDPOINTS)) await store.remove([ENDPOINTS]);
  const ensured = await ensurePki(inventory, store, {
    now: new Date(),
    randomBytes,
    generateKey: countedKeys(space, options.onKey),
    renewBefore: options.renewBefore,
    renewal: options.renewal,
  });
  const encryption = await ensureEncryption(cluster.encryption, readJournal(onDisk), store, randomBytes);
  // a missing login must not prevent a renewal, which does not install it
  const logins = context.onlyCertificates ? new Map() : readLogins(cluster.registries, store);
  const bucket = readBucketKeys(cluster, store);
  const identities: Pki = { ...ensured.pki, encryption, logins, bucket, ...(endpoints && { endpoints }) };
  const trust = trustOf(identities);
  const generations = await noteGeneration(store, new Set([...trust, ...rosterOf(cluster)]), {
    since: new Date().toISOString(),
    by: thisUser(),
    what: whatHasChanged(onDisk),
  });
  const renderResult = renderCluster(cluster, identities, context);

  const chosen = options.nodes ?? new Set(allNodes(narrowed).map((node) => node.name));
  const sealed = isEncrypted(onDisk.directory);
  const placed = sealed ? renderResult.fileSets.map(withoutSecrets) : renderResult.fileSets;
  // the files of workers that were not rendered must not be taken for those of removed nodes
  const skipped = cluster.workers.filter(({ name }) => context.onlyWorkers?.includes(name) === false);
  const all = [...placed, ...skipped.map(({ name }) => makeNodeFiles(name, [], []))];
  const complete = planDirectory(root, all, chosen, sealed ? secretPaths(renderResult.fileSets) : undefined);
  const ofChosen = placed.filter((fileSet) => chosen.has(fileSet.node));
  const { fileSets: toWrite, nodes } = context.onlyCertificates
    ? planCertificates(root, ofChosen, complete)
    : { fileSets: ofChosen, nodes: complete };
  const kubeconfigs = clusterKubeconfigs(cluster, identities, context, sealed ? space.dir : undefined);
  const written = changedFiles(
    kubeconfigs.map(({ name, content }) => ({ path: join(space.dir, name), content, mode: 0o600 })),
  );
  rejectForeignFiles([
    ...nodes.foreign.map((path) => space.show(join(root, path))),
    ...(owns ? [] : written.filter(isForeign).map(({ path }) => space.show(path))),
  ]);
  const isComplete = !context.onlyCertificates && ofChosen.length === all.length;
  const texts =
    isComplete && (!dryRun || options.comparesObjects) ? objectTexts({ cluster, context }, identities) : undefined;
  const recorded = texts && options.comparesObjects ? recordedObjects(root) : undefined;
  const objects = hasApi(cluster) ? texts && (recorded?.size ? objectChanges(recorded, texts) : undefined) : [];
  if (!dryRun) {
    removeStaleTemps(space.dir);
    if (!context.onlyCertificates || nodes.changes.length) await writeDirectory(root, toWrite, nodes, texts);
    await writeFilesAtomic(written, { durable: false });
    if (isNewCluster || known?.move)
      await recordUnapplied(space, known?.move === 'back' ? undefined : apiPlace(cluster));
  }
  // a rotation reports its user-data once, at the end
  const renewed = new Set(dryRun || onDisk.read(JOURNAL) ? [] : nodes.changes.flatMap(nodeOfRenewal));
  const former = removedNodeNames(space, cluster);
  return {
    former,
    fileSets: renderResult.fileSets,
    placed,
    served: renderResult.served,
    pki: ensured.changes,
    unsaved: [...unsaved.values()]
      .filter(({ path }) => mustBeKept(onDisk, path))
      .map(({ path, content }) => space.show(store.shown(sealed && content instanceof Secret ? path + SEALED : path))),
    elsewhere: ensured.elsewhere,
    identities,
    trust: { generations, trust },
    imported: imported?.written ?? [],
    nodes,
    objects,
    kubeconfigs: written.map(({ path }) => space.show(path)),
    notes: imported?.notes ?? [],
    warnings: [
      ...ensured.warnings,
      ...renderResult.warnings,
      ...leftBehind(space, former),
      ...(known?.forgotten && ensured.changes.length ? [forgottenEndpoint(known.forgotten)] : []),
      ...(renewed.size
        ? outdatedUserData(space, (name) => renewed.has(name) && !options.replacesUserData?.has(name))
        : []),
    ],
    ...(!dryRun && { markApplied: () => rmSync(join(space.dir, UNAPPLIED), { force: true }) }),
  };
}

/** The node whose certificate this change in `nodes/` replaces. */
const nodeOfRenewal = ({ kind, path }: DirectoryPlan['changes'][number]): readonly string[] =>
  kind === 'change' && /\/etc\/kubernetes\/pki\/.*\.crt$/.test(path) ? path.split('/', 1) : [];

/**
 * Limits the changes in `nodes/` to the certificates and keys that are already there, and to the digests of pods that must restart for them.
 * @param complete the changes for all files of these file sets
 */
function planCertificates(root: string, desired: readonly NodeFiles[], complete: DirectoryPlan) {
  const changes = new Map(complete.changes.map((change) => [change.path, change]));
  const fileSets = desired.map((fileSet): NodeFiles => {
    const present = fileSet.files.flatMap((file) => {
      const change = changes.get(fileSet.node + file.path);
      if (!change) return [file];
      return change.before ? [{ ...file, content: change.before }] : [];
    });
    const { files } = withCertificates({ ...fileSet, files: present }, fileSet);
    return { ...fileSet, files: files.filter((file) => !present.includes(file)) };
  });
  const plan = planDirectory(root, fileSets, new Set(fileSets.map(({ node }) => node)));
  const renewed = plan.changes.filter(({ kind }) => kind === 'change');
  return { fileSets, nodes: { ...complete, changes: renewed, foreign: plan.foreign } };
}

/**
 * False for files in `pki/` that can be read from the nodes, or issued again without any effect. The first certificates of a node must
 * be kept: only nodes with a directory in `pki/nodes` are ever removed from the cluster.
 */
function mustBeKept({ directory }: PkiStore, path: string): boolean {
  const [, node] = /^(nodes\/[^/]+)\/.+\.(?:crt|key)$/.exec(path) ?? [];
  return node ? !existsSync(join(directory, node)) : path !== ENDPOINTS && !/^(super-)?admin\.(crt|key)$/.test(path);
}

/** Generates keys and reports how many it has generated. */
export function countedKeys({ keyPool }: Workspace, onKey?: RenderDirectoryOptions['onKey']): typeof generateKey {
  let made = 0;
  return async (algorithm) => {
    const key = await takeKey(keyPool, algorithm);
    onKey?.(++made);
    return key;
  };
}

/** Part of a generation, because an old copy of the cluster directory would revert changes of the etcd membership. */
export const rosterOf = ({ controlPlaneNodes: nodes }: Cluster): readonly string[] =>
  nodes.map(({ name }) => rosterEntry(name));

export const rosterEntry = (name: string): string => `control-plane node ${name}`;

const withoutSecrets = (fileSet: NodeFiles): NodeFiles => ({
  ...fileSet,
  files: fileSet.files.filter(({ sensitive }) => !sensitive),
});

const secretPaths = (fileSets: readonly NodeFiles[]): ReadonlySet<string> =>
  new Set(fileSets.flatMap(({ files }) => files.flatMap(({ path, sensitive }) => (sensitive ? [path] : []))));

/** Why the trusted CAs and keys have changed since the last run. */
function whatHasChanged(store: PkiStore): string {
  const journal = readJournal(store);
  if (journal) {
    const { direction, subjects } = journal;
    return `${direction === 'back' ? 'rollback of the ' : ''}rotation of ${subjectsText(subjects)}, phase ${currentRecord(journal).phase}`;
  }
  return store.read(GENERATIONS) ? 'CAs, keys or control-plane nodes were changed' : 'first noted';
}

/** Names of removed nodes whose certificates are still in the directory. */
export function removedNodeNames({ dir }: Workspace, cluster: Cluster): ReadonlySet<string> {
  const root = join(dir, 'pki/nodes');
  const names = new Set(allNodes(cluster).map((node) => node.name));
  const found = existsSync(root) ? readdirSync(root) : [];
  return new Set(found.filter((name) => !names.has(name) && !name.startsWith('.')));
}

/** Keys of removed nodes are never deleted automatically, but the user is reminded of them. */
function leftBehind(space: Workspace, former: ReadonlySet<string>): readonly Diagnostic[] {
  if (!former.size) return [];
  const message = `${space.show(join(space.dir, 'pki/nodes'))} still contains keys of removed nodes: ${listed([...former], 5)}`;
  return [warningAt(undefined, message, 'delete their directories once these machines are reset')];
}

/** Files whose content or mode differs on disk. */
function changedFiles(files: readonly AtomicFile[]): readonly AtomicFile[] {
  return files.filter(({ path, content, mode }) => {
    const stat = statSync(path, { throwIfNoEntry: false });
    return !stat || (stat.mode & 0o7777) !== mode || readFileSync(path, 'utf8') !== content.toString();
  });
}

/** Whether this is a kubeconfig of another cluster, which has a different CA. */
function isForeign({ path, content }: AtomicFile): boolean {
  const authority = /certificate-authority-data: \S+/.exec(content.toString())?.[0] ?? '';
  return existsSync(path) && !readFileSync(path, 'utf8').includes(authority);
}

/** The API endpoint that was rendered but not applied from this directory. If this file is missing, clients may already use the endpoint. */
const UNAPPLIED = '.bootstrap-unapplied';

function isUnapplied(dir: string, place: HostPort): boolean {
  const recorded = parseEndpoint(readStored(join(dir, UNAPPLIED))?.text.trim() ?? '', 0);
  return !('error' in recorded) && sameEndpoint(recorded, place);
}

async function recordUnapplied({ dir }: Workspace, place: HostPort | undefined): Promise<void> {
  const path = join(dir, UNAPPLIED);
  if (!place) return rmSync(path, { force: true });
  await writeFilesAtomic([{ path, content: `${formatHostPort(place)}\n`, mode: 0o644 }], { durable: false });
  if (existsSync(join(dir, '.gitignore'))) await keepOutOfGit(dir, path);
}

const forgottenEndpoint = (place: HostPort): Diagnostic =>
  warningAt(
    undefined,
    `the previous endpoint ${formatHostPort(place)} was never applied from this directory, so the new certificates do not include it`,
    `\`bootstrap apply\` keeps it if the nodes have it; if you install nodes in another way, add ${place.host} to spec.apiServer.certSANs`,
  );

interface KnownEndpoints {
  /** Undefined if the endpoint has never changed. */
  readonly endpoints: Endpoints | undefined;
  /** Set if this run changes the endpoint: to a new one, or back to one that clients may use. */
  readonly move?: 'new' | 'back';
  /** The previous endpoint, if no client can use it. */
  readonly forgotten?: HostPort;
}

/** The recorded endpoints, with that of the cluster file as the current one. Before the first change, `admin.conf` has the previous one. */
function knownEndpoints({ dir }: Pick<Workspace, 'dir'>, cluster: Cluster, store: PkiStore, now: Date): KnownEndpoints {
  const recorded = readEndpoints(store);
  if (!hasApi(cluster) || !store.read('ca.crt')) return { endpoints: recorded };
  const server = serverIn(readStored(join(dir, 'admin.conf'))?.text ?? '');
  // the user may have edited admin.conf, for example to use a tunnel
  const before = server && isServed(server, cluster, store) ? server : undefined;
  const known = recorded ?? (before && { current: before, former: [] });
  const next = apiPlace(cluster);
  if (!known || sameEndpoint(known.current, next)) return { endpoints: recorded };
  const move = keptEndpoints(known).some((each) => sameEndpoint(each, next)) ? 'back' : 'new';
  const moved = movedTo(known, next, now);
  if (!isUnapplied(dir, known.current)) return { endpoints: moved, move };
  const former = moved.former.filter((each) => !sameEndpoint(each, known.current));
  return { endpoints: former.length ? { ...moved, former } : undefined, move, forgotten: known.current };
}

/** Whether the latest certificates are valid for this host. A copy of the directory may lack them. */
function isServed({ host }: HostPort, { controlPlaneNodes: [node] }: Cluster, store: PkiStore): boolean {
  const text = store.read(`nodes/${node?.name}/apiserver.crt`)?.text;
  const names = text === undefined ? [] : reachableBy([{ path: API_SERVER_CERTIFICATE, text }]).names;
  return !names.length || isFor(names, host);
}

/** All certificates and keys that `pki/` must contain, according to the cluster file and the recorded endpoints. */
export const inventoryOf = (space: Pick<Workspace, 'dir'>, cluster: Cluster): PkiInventory =>
  pkiInventory(cluster, knownEndpoints(space, cluster, openPkiStore(space.dir), new Date()).endpoints);

/**
 * Prevents that new CAs are created after `pki/` was lost: rendering would overwrite the last copies of the running cluster's
 * keys.
 * @param founding CAs may be created: only `init` does that
 * @throws BootstrapError `refused`, or `usage` if there is no PKI yet and this command does not create one
 */
export function guardPki(
  space: Workspace,
  cluster: Cluster,
  inventory: PkiInventory,
  store: PkiStore,
  founding: boolean,
): void {
  const nodes = join(space.dir, 'nodes');
  const isRendered = wasRendered(nodes);
  const all = [...inventory.authorities.map((authority) => authority.path), 'sa'];
  // without control-plane nodes there is only one CA; the first control-plane node adds the others
  const grows = isRendered && store.read('ca.crt') !== undefined && !holdsControlPlaneNode(nodes);
  const roots = grows ? all.filter((path) => path === 'ca' || path === 'sa') : all;
  const absent = roots.filter(
    (path) => !store.read(`${path}.key`) && !store.read(`${path}.crt`) && !store.read(`${path}.pub`),
  );
  const copies = (file: string) =>
    cluster.controlPlaneNodes
      .map((node) => join(nodes, node.name, 'etc/kubernetes/pki', file))
      .filter((path) => existsSync(path));
  if (absent.length && isRendered) {
    const missing = absent.map((path) => `pki/${path}${path === 'sa' ? '.key' : '.crt'}`).join(', ');
    const saved = [...copies('ca.key'), ...copies('sa.key')].map(space.show);
    const message = `${missing} ${absent.length > 1 ? 'are' : 'is'} missing, but ${space.show(nodes)} was rendered with it`;
    const others = saved.length ? `; ${saved.join(', ')} contain some of its keys` : '';
    const hint = `restore pki/ from a backup, from the nodes with \`bootstrap init --from-cluster\`, or import it with \`bootstrap init --pki DIR\`${others}. To create a new cluster here, remove nodes/ too`;
    throw new BootstrapError('refused', message, { hint });
  }
  if (absent.length && !founding) {
    const hint = otherPkiHint(space) ?? '`bootstrap init` creates it, and `bootstrap init --pki DIR` imports it';
    throw new BootstrapError('usage', `${space.show(join(space.dir, 'pki'))} does not contain a PKI yet`, { hint });
  }
  const [copy] = copies('ca.key');
  // during a rotation to an external CA, the control-plane nodes may still have the key of the old one
  if (store.read(JOURNAL)) return;
  if (copy && store.read('ca.crt') && !store.read('ca.key')) {
    const message = `${space.show(store.shown('ca.key'))} is missing, but ${space.show(copy)} is still there`;
    const hint = 'copy it back; or, if the key should only be stored externally, remove it from nodes/ too';
    throw new BootstrapError('refused', message, { hint });
  }
}

/** For an empty `pki/`: a hint if the keys are next to the cluster file. `init` would create a second cluster. */
export function otherPkiHint({ dir, clusterFile, show }: Workspace): string | undefined {
  const other = dirname(clusterFile);
  return other !== dir && existsSync(join(other, 'pki/ca.crt'))
    ? `--file selects only the cluster file; to use the keys next to it, add --dir ${shellQuoted(show(other))}`
    : undefined;
}

/** Whether the rendered files include a current or previous control-plane node. */
const holdsControlPlaneNode = (nodes: string): boolean =>
  readdirSync(nodes).some((name) => existsSync(join(nodes, name, 'etc/kubernetes/pki/ca.crt')));

/** @throws BootstrapError `refused` if files would be overwritten that bootstrap has not written */
function rejectForeignFiles(paths: readonly string[]): void {
  if (!paths.length) return;
  throw new BootstrapError('refused', 'files that bootstrap has not created are in the way', {
    diagnostics: paths.map((path) => errorAt(undefined, `${path} would be overwritten`)),
    hint: 'move them away, or choose another directory with --dir',
  });
}

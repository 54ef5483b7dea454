/**
 * Opens a cluster for a "reader": a user who works with a kubeconfig instead of SSH, and changes nothing.
 *
 * The kubeconfig may be an administrator's. The flag `isReader` is narrower: it means that the kubeconfig belongs to the
 * read-only group `bootstrap:readers`.
 */

import { existsSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { type ApiClient, isSuccess, messageOf, openApi, type ReadingApi, reasonOf } from '../clients/api-client.ts';
import { ProbeError } from '../clients/probe-error.ts';
import type { Cluster } from '../config/cluster.ts';
import { confinedStore, inputsDigestOf, type RenderedFile, renderWithoutKeys } from '../directory/keys/without-keys.ts';
import { readKubeconfig, unusedProxy } from '../directory/kubeconfig.ts';
import type { CheckedCluster } from '../directory/load/load-cluster.ts';
import { rejectOutsidePaths } from '../directory/own-files.ts';
import type { PoolPki } from '../directory/pools.ts';
import type { Workspace } from '../directory/workspace.ts';
import { inventoryOf } from '../directory/write/certificates.ts';
import { forwardToEtcd } from '../health/etcd/etcd-through-api.ts';
import { type EtcdView, etcdView } from '../health/etcd/quorum.ts';
import {
  type DirectoryTrust,
  findOutdatedDirectory,
  type OutdatedDirectory,
  outdatedDirectoryLines,
  readApiRecord,
} from '../health/state/generations.ts';
import { type ApiView, addressesIn, readApiView } from '../health/state/through-api.ts';
import { readManifest } from '../kubernetes/api/manifest.ts';
import { decodeBase64, PATHS } from '../kubernetes/api/objects.ts';
import type { HostPort } from '../kubernetes/values/addresses.ts';
import type { NodeFiles } from '../node-files/node-files.ts';
import { availablePki } from '../pki/available.ts';
import { day } from '../pki/checks/life.ts';
import type { Authority, Pki } from '../pki/pki.ts';
import { READERS } from '../pki/reader.ts';
import { GENERATIONS, readGenerations } from '../pki/records/generation.ts';
import { readLogins } from '../pki/secrets/logins.ts';
import { openPkiStore, type PkiStore, withoutKeys } from '../pki/store.ts';
import { findIssuers } from '../pki/trust/chain.ts';
import { certificatesIn, joinPem } from '../pki/x509/certificate.ts';
import { SERVER_TRUST_FILE } from '../render/credentials/pki-files.ts';
import { nameOnNode } from '../render/static-pods/static-pod.ts';
import { type ListedToken, listTokens } from '../rollout/token.ts';
import { suggest } from '../util/advice.ts';
import { BootstrapError, ignoreBootstrapError, replaceHint } from '../util/errors.ts';
import { jsonText, textAt } from '../util/json.ts';
import { withResources } from '../util/resources.ts';
import type { Pem } from '../util/secret.ts';
import { listed } from '../util/text.ts';
import type { Run } from './run.ts';

/** A cluster as seen with a kubeconfig and the public parts of its directory, without keys or SSH access. */
export interface ReaderContext {
  readonly api: ReadingApi;
  /** The API endpoint. */
  readonly place: HostPort;
  readonly view: ApiView;
  /** The desired files, with empty secrets. */
  readonly fileSets: readonly NodeFiles[];
  readonly identities: Pki;
  readonly store: PkiStore;
  /** The directory's history of CAs and keys (`pki/generations`), which is compared with the record in the API. */
  readonly trust: DirectoryTrust;
  /** Set if that comparison shows that the cluster directory is out of date. */
  readonly outdated: OutdatedDirectory | undefined;
  /** Reads the last rendered file of a node from `nodes/`, if it exists. */
  readonly rendered: RenderedFile;
  /** Whether `nodes/` contains any files of this node. */
  readonly isRendered: (node: string) => boolean;
  /** For the report: what could not be checked, because files that pods read at startup are not available. */
  readonly unseen: readonly string[];
  /** The kubeconfig has only the permissions of `bootstrap:readers`. Any other request would be a denial in the audit log. */
  readonly isReader: boolean;
  /** Lists the bootstrap tokens, without their secret parts. They are the only Secrets that are read. */
  readonly readTokens: () => Promise<readonly ListedToken[]>;
  /**
   * Queries the etcd members. That needs the permission for port-forwards, and the keys in the cluster directory.
   * @returns their state, or why it is unknown
   */
  readonly queryEtcd: () => Promise<EtcdView | string>;
  /**
   * The CAs and secrets that the workers of pools are compared with. `withSecrets` also reads the private keys and registry
   * logins; they are left out if that fails.
   */
  readonly readPoolPki: (options: { readonly withSecrets: boolean }) => Promise<PoolPki>;
}

export interface ReaderInput {
  readonly workspace: Workspace;
  readonly config: CheckedCluster;
  /** Path of the file. */
  readonly kubeconfig: string;
  /** Decrypts the keys for `queryEtcd`. */
  readonly unlockKeys?: (() => Promise<void>) | undefined;
}

/**
 * Works only with the API: does not use SSH, and sends only GET requests. It reads no private key but that of its user, except in `queryEtcd`
 * and `readPoolPki`.
 * @throws BootstrapError if the kubeconfig or the cluster does not allow that
 */
export async function openReader(
  run: Run,
  { workspace, config, kubeconfig, unlockKeys }: ReaderInput,
): Promise<ReaderContext & AsyncDisposable> {
  const storeWithKeys = confinedStore(workspace, openPkiStore(workspace.dir));
  const { read } = storeWithKeys;

  const shown = workspace.show(kubeconfig);
  const { server, ...access } = readKubeconfig(kubeconfig, shown, NEW_KUBECONFIG_HINT, (path) => read(path)?.text);
  const proxy = unusedProxy(access.reach.host);
  if (proxy) run.warn(proxy);

  const [certificate] = certificatesIn(access.cert);
  if (!certificate)
    throw new BootstrapError('usage', `${shown}: its client certificate cannot be read`, { hint: NEW_KUBECONFIG_HINT });
  const { notAfter } = certificate;
  if (notAfter < Date.now())
    throw new BootstrapError('failed', `${shown}: its certificate has expired on ${day(notAfter)}`, {
      hint: basename(kubeconfig) === 'admin.conf' ? `${suggest('bootstrap render')} renews it` : NEW_KUBECONFIG_HINT,
    });

  await using resources = new AsyncDisposableStack();
  const client = openApi({ ...access, what: `the API at ${server}` });
  resources.defer(() => client.close());

  const isReader = certificate.x509.subject.split('\n').includes(`O=${READERS}`);
  const api = readingOnly(client, isReader);
  const store = withoutKeys(storeWithKeys);

  const { view, trust, outdated } = await run.step(`asking ${api.what}`, async () => {
    await rejectDenied(api, shown, run.signal);
    const directoryTrust = {
      generations: readGenerations(store.read(GENERATIONS)?.text ?? ''),
      trust: new Set<string>(),
    };
    // a copy without `pki/generations` cannot be compared
    const mismatch = directoryTrust.generations.length
      ? findOutdatedDirectory(directoryTrust, [await readApiRecord(api)])
      : undefined;
    if (mismatch?.kind === 'unrelated') throw unrelated(mismatch, shown);
    const view = await readApiView(api, { signal: run.signal });
    if (!directoryTrust.generations.length) rejectOtherMachines(config.cluster, view, shown);
    return { view, trust: directoryTrust, outdated: mismatch };
  });

  const identities = withAuthority(availablePki(inventoryOf(workspace, config.cluster), store), access.ca as Pem, view);
  const rendered: RenderedFile = (node, path) => {
    const file = join(workspace.dir, 'nodes', node, path);
    rejectOutsidePaths(workspace, file);
    return existsSync(file) ? readFileSync(file) : undefined;
  };
  const wanted = renderForReader(config, identities, view, rendered);

  const loadKeys = async () => {
    await unlockKeys?.();
    return availablePki(inventoryOf(workspace, config.cluster), storeWithKeys);
  };
  const queryEtcd = async () => {
    // do not even try: the audit log would record a denied request
    if (isReader) return 'read-only users may not connect to them';
    return queryMembers(client, wanted.fileSets, loadKeys, run.signal);
  };

  const readPoolPki: ReaderContext['readPoolPki'] = async ({ withSecrets }) => {
    const stored = availablePki(inventoryOf(workspace, config.cluster), store);
    // The directory has no CA certificate. The one in the kubeconfig may predate a rotation, so take the CA that the API
    // publishes.
    if (!stored.authorities.get('kubernetes')?.certificate) return withPublishedCa(stored, api, view);
    if (!withSecrets || isReader) return stored;

    const logins = () => readLogins(config.cluster.registries, { ...storeWithKeys, read });
    const withKeys = loadKeys().then((pki) => ({ ...pki, logins: logins() }));
    return (await withKeys.catch(ignoreBootstrapError)) ?? stored;
  };

  const reader: ReaderContext = {
    api,
    queryEtcd,
    readPoolPki,
    readTokens: () => listTokens(client),
    isReader,
    place: access.reach,
    view,
    store,
    trust,
    outdated,
    identities,
    rendered,
    isRendered: (node) => existsSync(join(workspace.dir, 'nodes', node)),
    ...wanted,
  };
  return withResources(reader, resources);
}

async function queryMembers(
  api: ApiClient,
  fileSets: readonly NodeFiles[],
  loadKeys: () => Promise<Pki>,
  signal: AbortSignal,
): Promise<EtcdView | string> {
  try {
    const identities = await loadKeys();
    const clients = [...identities.nodes.values()].flatMap((pairs) => pairs.get('etcd/healthcheck-client') ?? []);
    if (clients.some(({ key }) => !key.reveal()))
      return 'their client keys in pki/ are missing, or need BOOTSTRAP_AGE_IDENTITY';

    await using etcd = await forwardToEtcd(api, { fileSets, identities }, signal);
    const reports = await etcd.reports();
    const view = etcdView(reports);
    return view.members.length ? view : (reports[0]?.problem ?? 'none of them responds');
  } catch (error) {
    if (signal.aborted || !(error instanceof BootstrapError)) throw error;
    return error.message;
  }
}

const NEW_KUBECONFIG_HINT = `ask someone with the keys of the cluster to create one: ${suggest('bootstrap kubeconfig NAME --out FILE')}`;

/**
 * Prevents changes and reading Secrets, even with an admin kubeconfig.
 * @param isReader readers may not read logs, and a request for one would be a denial in the audit log
 */
function readingOnly(api: ApiClient, isReader: boolean): ReadingApi {
  const allowed = <Path extends string>(path: Path): Path => {
    // a namespace may be called `secrets`
    if (/^\/api\/v1\/(namespaces\/[^/]+\/)?secrets(\/|$)/.test(path)) throw new Error(`a reader asks for ${path}`);
    return path;
  };

  return {
    what: api.what,
    get: (path, options) => api.get(allowed(path), options),
    list: (path, options) => api.list(allowed(path), options),
    request: async (method, path, options) => {
      if (method !== 'GET') throw new Error(`a reader sends ${method}`);
      if (isReader && /\/pods\/[^/]+\/log$/.test(path)) throw new BootstrapError('refused', 'readers cannot read logs');
      return api.request(method, allowed(path), options);
    },
  };
}

/** @throws BootstrapError if the API rejects the credentials or denies access */
async function rejectDenied(api: ReadingApi, shown: string, signal: AbortSignal): Promise<void> {
  const answer = await api.request('GET', PATHS.nodes.all, { query: { limit: 1 }, signal }).catch((error: unknown) => {
    if (!(error instanceof ProbeError)) throw error;
    const hint =
      error.code === 'unreachable'
        ? 'with --kubeconfig, only this address is used, so it must be reachable from here'
        : `check that ${shown} is for this cluster, or ${NEW_KUBECONFIG_HINT}`;
    throw replaceHint(error, hint);
  });
  if (isSuccess(answer)) return;

  if (answer.status === 401)
    throw new BootstrapError('failed', `${api.what} rejects the credentials in ${shown}`, {
      hint: `they are for another cluster, or their CA was removed; ${NEW_KUBECONFIG_HINT}`,
    });
  if (answer.status === 403)
    throw new BootstrapError('failed', `${api.what} does not allow ${shown} to read: ${messageOf(answer)}`, {
      hint: `an administrator must run ${suggest('bootstrap apply')} once, which grants this access`,
    });
  throw new BootstrapError('unreachable', `${api.what} is not healthy: ${reasonOf(answer)} ${messageOf(answer)}`);
}

/**
 * Without certificates in the directory, only the machines' addresses identify the cluster.
 * @throws BootstrapError `refused`
 */
function rejectOtherMachines({ name, controlPlaneNodes: nodes }: Cluster, view: ApiView, shown: string): void {
  const addressesInApi = addressesIn(view);
  const isOwn = nodes.some(({ addresses }) => addresses.some((address) => addressesInApi.includes(address)));
  if (isOwn || !addressesInApi.length || !nodes.length) return;

  throw new BootstrapError('refused', `${shown} is for another cluster: its nodes have ${listed(addressesInApi, 3)}`, {
    hint: `no control-plane node of ${name} in the cluster file has one of these addresses`,
  });
}

function unrelated(outdated: OutdatedDirectory, shown: string): BootstrapError {
  const [first = '', ...more] = outdatedDirectoryLines(outdated);
  return new BootstrapError('refused', [first, ...more.map((line) => `  ${line}`)].join('\n'), {
    hint: `check that ${shown} is for the cluster of this directory; if it is, use the cluster directory that was used last`,
  });
}

/**
 * If the directory has no certificates, as in git with unencrypted keys, uses the cluster CA from the kubeconfig. The flags of
 * kube-controller-manager show whether the CA's key is external, and whether the kubeconfig also has its issuers.
 */
function withAuthority(pki: Pki, ca: Pem, { pods }: ApiView): Pki {
  const storedCa = pki.authorities.get('kubernetes');
  if (!storedCa) return pki;

  const managers = [...pods].filter(([name]) => name.startsWith('kube-controller-manager-')).map(([, pod]) => pod);
  const hasCaKey = !managers.length || jsonText(managers).includes('--cluster-signing-key-file=');

  // only a cluster whose CA was issued by another CA has SERVER_TRUST_FILE
  const caWithIssuers = jsonText(managers).includes(SERVER_TRUST_FILE) ? certificatesIn(ca) : [];
  // split the kubeconfig's certificates into the cluster CA and the chain of its issuers
  const issuers = caWithIssuers.filter((each) => caWithIssuers.some((other) => findIssuers([other], [each]).length));
  const bundle = issuers.length ? joinPem(caWithIssuers.filter((each) => !issuers.includes(each))) : ca;
  const fromKubeconfig = { certificate: bundle, bundle, ...(issuers.length && { chain: joinPem(issuers) }) };

  const known: Authority = {
    ...(storedCa.certificate ? storedCa : fromKubeconfig),
    key: hasCaKey ? storedCa.key : undefined,
  };
  return { ...pki, authorities: new Map([...pki.authorities, ['kubernetes', known]]) };
}

/** Uses the trusted CAs from the ConfigMap `cluster-info`. If there are several, as during a rotation, the one that signs is unknown. */
async function withPublishedCa(pki: Pki, api: ReadingApi, view: ApiView): Promise<Pki> {
  const clusterInfo = await api.get(PATHS.configMaps.named('kube-public', 'cluster-info')).catch(ignoreBootstrapError);
  const kubeconfig = readManifest(clusterInfo?.data?.['kubeconfig'] ?? '');
  const published = decodeBase64(textAt(kubeconfig, 'clusters', 0, 'cluster', 'certificate-authority-data'));

  const ca = withAuthority(pki, published as Pem, view).authorities.get('kubernetes');
  if (!ca) return pki;
  const certificate = certificatesIn(ca.bundle).length === 1 ? ca.bundle : ('' as Pem);
  return { ...pki, authorities: new Map([['kubernetes', { ...ca, certificate }]]) };
}

/** Without a rendered manifest, this assumes that the running pod is up to date, and reports that this was not checked. */
function renderForReader(config: CheckedCluster, identities: Pki, { pods }: ApiView, rendered: RenderedFile) {
  const unseen = new Set<string>();
  const { fileSets } = renderWithoutKeys(config, identities, rendered, (node, pod) => {
    const runningDigest = inputsDigestOf(pods.get(nameOnNode(pod, node)));
    if (runningDigest) unseen.add(pod);
    return runningDigest;
  });

  return {
    fileSets,
    unseen: unseen.size ? [`whether files that ${listed([...unseen], 9)} read at startup would change`] : [],
  };
}

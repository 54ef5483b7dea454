import { randomBytes } from 'node:crypto';
import { basename, dirname } from 'node:path/posix';
import { isDeepStrictEqual } from 'node:util';
import { type ApiClient, bodyOf, isSuccess, reasonOf } from '../../clients/api-client.ts';
import { poll, requestWithRetry, retryFor } from '../../clients/api-retry.ts';
import { seenIn } from '../../clients/probe-error.ts';
import type { EncryptionSettings } from '../../config/cluster.ts';
import type { RenderedDirectory } from '../../directory/cluster-directory.ts';
import { fullName, nameOf } from '../../kubernetes/api/manifest.ts';
import type { ApiObject } from '../../kubernetes/api/objects.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { beginJournal, enterPhase, type Journal, lastPlaced } from '../../pki/rotation/journal.ts';
import {
  decryptOnlyEncryptions,
  IDENTITY,
  keyNameOf,
  makeKey,
  type ProviderLists,
  pluginOf,
  providerLists,
  type ResourceEncryption,
  readKey,
  retireOthers,
  takeUp,
  writingOf,
  writingsIn,
} from '../../pki/secrets/encryption.ts';
import type { PkiStore } from '../../pki/store.ts';
import { ENCRYPTION_CONFIG, ENCRYPTION_PROVIDERS } from '../../render/layout.ts';
import { collectionOf } from '../../rollout/objects/discovery.ts';
import { type Connections, readyApi, refreshAll } from '../../session/connections.ts';
import { suggest } from '../../util/advice.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError, isTimeout } from '../../util/errors.ts';
import type { Pending } from '../../util/failed-check.ts';
import { sha256 } from '../../util/sha256.ts';
import { count, listed } from '../../util/text.ts';
import {
  encryptsItself,
  keepReading,
  type ObjectsByProvider,
  providersOn,
  rejectUnread,
  storedIn,
  undecryptableWith,
} from '../encryption-status.ts';
import { openControlPlane } from './apply-phase.ts';
import type { PhaseContext, RotationContext, RotationRun } from './context.ts';
import { awaitPhaseChecks } from './wait.ts';

/**
 * The encryption before and after a rotation: from the current state of the control-plane nodes to the cluster file, with a new
 * key.
 * @throws BootstrapError `usage` if there is nothing to do; `refused` if a change of the nodes is in progress
 */
export async function prepareEncryption(run: RotationRun): Promise<Journal['encryption']> {
  const { config, store } = run;
  const { cluster } = config;
  const rendering = { dryRun: true, withoutEncryptionKey: 'ask the nodes' } as const;
  await using session = await openControlPlane(run, { rendering, onRendered: rejectOwnConfiguration });
  const { connections } = session;

  const from = await readEncryption(run, connections);
  if (cluster.encryption.length) {
    await refreshAll(connections);
    await rejectUnknownResources(await readyApi(connections), cluster.encryption);
  }
  return await encryptionBetween(from, cluster.encryption, store);
}

/** @throws BootstrapError `refused` */
export function rejectOwnConfiguration(rendered: RenderedDirectory): void {
  if (!encryptsItself(rendered)) return;

  const message =
    'spec.apiServer.extraArgs.encryption-provider-config: the API servers use your own EncryptionConfiguration, which cannot be rotated';
  const hint = 'change its keys as described in the Kubernetes documentation';
  throw new BootstrapError('refused', message, { hint });
}

/** Like `prepareEncryption`, from a known current state. Generates the new key. */
export async function encryptionBetween(
  from: ResourceEncryption | undefined,
  [settings]: readonly EncryptionSettings[],
  store: PkiStore,
): Promise<NonNullable<Journal['encryption']>> {
  const oldKey = from && keyNameOf(from.provider);
  // throws if the nodes use a key that pki/ has lost
  if (oldKey !== undefined) readKey(store, oldKey);

  // data from a restored snapshot may still be encrypted with an old key
  if (!from && !settings && !decryptOnlyEncryptions(store).length)
    throw new BootstrapError('usage', 'nothing is encrypted, and the cluster file does not configure encryption', {
      hint: 'set spec.encryption, for example {provider: secretbox}, and run this again',
    });

  const key = settings && !settings.kms ? await makeKey(store, randomBytes) : undefined;
  const to = settings && (await writingOf(settings, store, randomBytes, key));
  const encryption = { ...(from && { from }), ...(to && { to }) };
  rejectRepeatedPlugin(encryption);
  if (to) await takeUp(store, to);
  return encryption;
}

/** @throws BootstrapError `refused` if the API has no such resource: the name may be misspelled or lack its group */
export async function rejectUnknownResources(
  api: ApiClient,
  wanted: readonly Pick<EncryptionSettings, 'resources'>[],
): Promise<void> {
  for (const resource of wanted.flatMap(({ resources }) => resources)) {
    if ((await collectionOf(api, resource)) !== undefined) continue;
    throw new BootstrapError('refused', `spec.encryption.resources: the API has no resource ${resource}`, {
      hint: '`kubectl api-resources` lists the names; add the API group, if there is one: ingresses.networking.k8s.io',
    });
  }
}

async function readEncryption(run: RotationRun, connections: Connections): Promise<ResourceEncryption | undefined> {
  const present = await providersOn(connections.controlPlane);
  const [firstNode = new Map()] = present;
  const writing = encryptionForWriting(firstNode);

  const wanted = providerLists([writing], decryptOnlyEncryptions(run.store));
  await rejectUnreadable(run, connections, wanted);
  if (present.every((each) => isDeepStrictEqual(each, wanted))) return writing;

  const message = `the control-plane nodes use different encryption keys (${ENCRYPTION_PROVIDERS})`;
  const hint = `restore the previous spec.encryption, run ${suggest('bootstrap apply')}, then run this command again`;
  throw new BootstrapError('refused', message, { hint });
}

/** The first provider of a list encrypts. Undefined if all resources are stored unencrypted. */
export function encryptionForWriting(lists: ProviderLists): ResourceEncryption | undefined {
  const writers = [...lists].map(([resource, [provider]]) => ({ resource, provider }));
  const encrypted = writers.filter(({ provider }) => provider !== IDENTITY);
  const [first] = encrypted;
  if (!first) return undefined;
  return { provider: first.provider ?? IDENTITY, resources: encrypted.map(({ resource }) => resource) };
}

/**
 * Checks that the API servers can decrypt everything in etcd. A single object that they cannot decrypt prevents them from listing the
 * resource, and so from rewriting it. `etcd restore` handles this, but the data may have been restored in another way.
 * @param lists the next provider lists of the kube-apiservers
 * @throws BootstrapError `refused` if the next `apply` will give them the needed key; `failed`, with the affected objects, if that key is
 * missing
 */
async function rejectUnreadable(
  { config: { cluster }, store, signal }: RotationRun,
  connections: Connections,
  lists: ProviderLists,
): Promise<void> {
  // an external etcd cannot be queried
  if (cluster.etcd.kind === 'external') return;

  await refreshAll(connections);
  const present = await providersOn(connections.controlPlane);

  const unread: ResourceEncryption[] = [];
  for (const { provider, resource, objects } of await storedIn(connections, cluster, lists, signal)) {
    const found = undecryptableWith([{ provider, resources: [resource] }], [lists, ...present]);
    try {
      await keepReading(store, found, present);
    } catch (error) {
      if (!(error instanceof BootstrapError) || error.code === 'refused') throw error;
      const hint = `${error.hint}. If it is permanently lost, so are they: delete them with \`etcdctl del\`, so that the other ${resource} can be read again`;
      throw new BootstrapError(error.code, `${error.message}; it is needed for ${listed(objects, 5)}`, {
        hint,
        cause: error,
      });
    }
    unread.push(...found);
  }

  // all resources in one step, because each `apply` takes a while
  await rejectUnread(store, 'etcd', unread, present);
}

/** kube-apiserver rejects a file with the same KMS plugin name twice, and each list of providers has its own section in the file. */
function rejectRepeatedPlugin(encryption: NonNullable<Journal['encryption']>): void {
  const now = new Date();
  const prepared = beginJournal(['encryption'], now, encryption);
  const repeatsPlugin = (['trust', 'encrypt'] as const).some((phase) => {
    const found = providerLists(writingsIn(enterPhase(prepared, phase, now)));
    const lists = new Set([...found.values()].map((each) => each.join()));
    const plugins = [...lists].flatMap((list) => list.split(',').flatMap((provider) => pluginOf(provider) ?? []));
    return new Set(plugins).size < plugins.length;
  });
  if (!repeatsPlugin) return;

  const message =
    'the resources or endpoint of a KMS plugin cannot be changed in one rotation: an API server supports each plugin name only once';
  const hint =
    'if only the endpoint changes, rename the plugin too. Otherwise set spec.encryption to null and run this command until it is finished; then set the new configuration and run it again';
  throw new BootstrapError('refused', message, { hint });
}

const providersOf = ({ identities }: RotationContext['rendered']): ProviderLists =>
  identities.encryption?.providers ?? new Map();

/** `rejectUnreadable` for the providers of the current phase. */
export function findUnreadableData({ run, rendered, connections }: RotationContext): Promise<void> {
  return run.step('looking for data that cannot be decrypted', () =>
    rejectUnreadable(run, connections, providersOf(rendered)),
  );
}

/** A phase with the means to check the API servers and the stored objects, over SSH or without it. */
export interface KeyContext extends PhaseContext {
  /** The desired files of each control-plane node. */
  readonly fileSets: readonly NodeFiles[];
  api(): Promise<ApiClient>;
  /** The API server of exactly this node. */
  apiOn(node: string): Promise<ApiClient | undefined>;
  stored(lists: ProviderLists): Promise<readonly ObjectsByProvider[]>;
}

function overSsh(context: RotationContext): KeyContext {
  const { run, connections } = context;
  return {
    ...context,
    fileSets: connections.controlPlane.map(({ fileSet }) => fileSet),
    api: () => readyApi(connections),
    apiOn: async (node) => connections.nodeClients.get(node)?.api(),
    stored: (lists) => storedIn(connections, run.config.cluster, lists, run.signal),
  };
}

/** Waits until all kube-apiservers use the files of this phase. */
export const awaitKeysLoaded = (context: RotationContext): Promise<void> => awaitKeys(overSsh(context));

/** {@link rewriteAll} over SSH. */
export const reencrypt = (context: RotationContext): Promise<void> => rewriteAll(overSsh(context));

/** @param plugin a KMS plugin whose current key the kube-apiservers must use too */
async function awaitKeys(context: KeyContext, plugin?: string): Promise<void> {
  const { run } = context;
  const checkKms = plugin === undefined ? undefined : trackKmsQueries(plugin);
  // kube-apiservers reload the file every minute, and the metrics of a large cluster are long
  await awaitPhaseChecks(run, (options) =>
    poll({ ...options, pauseMs: 3000 }, () => findPendingServers(context, checkKms)),
  );
  run.note('all API servers use the new encryption keys');
}

/** Rewrites all objects with the first provider, and verifies that none needs another one. */
export async function rewriteAll(context: KeyContext): Promise<void> {
  const lists = providersOf(context.rendered);
  const [plugin] = [...lists.values()].flatMap(([writer = IDENTITY]) => pluginOf(writer) ?? []);
  await awaitKeys(context, plugin);
  for (const resource of lists.keys()) await rewriteObjects(context, resource);
  await verifyRewritten(context, lists);
}

/** Only safe after `reencrypt` has verified in the same run that no object needs the old keys. `markResumed` ensures that order. */
export function retireOldKeys({ run, journal }: PhaseContext): Promise<void> {
  return retireOthers(run.store, journal);
}

/** A snapshot that was restored in the last phase may contain data that was encrypted with other keys. */
export async function verifyOldKeysUnused(context: RotationContext): Promise<void> {
  if (!decryptOnlyEncryptions(context.run.store).length) return awaitKeysLoaded(context);
  await reencrypt(context);
  await retireOldKeys(context);
  context.run.note(`${suggest('bootstrap apply')} removes the old keys from the nodes`);
}

/** Why the kube-apiserver of a node may not use the current KMS key yet, according to its metrics; undefined if it does. */
type KmsCheck = (node: string, metrics: string) => string | undefined;

/** The encryption metrics of a kube-apiserver. All of its metrics may have tens of MiB. */
export async function encryptionMetrics(api: ApiClient, signal?: AbortSignal): Promise<string> {
  const lines = /^apiserver_(?:encryption_config_controller|envelope_encryption_key_id_hash)_/;
  return (await api.request('GET', '/metrics', { seconds: 30, lines, ...(signal && { signal }) })).text;
}

/** Since 1.34, kube-apiserver reports the hash of its current file (apiserver, encryptionconfig/metrics). */
export const REPORTS_HASH_SINCE_MINOR = 34;
const LOADED_HASH = /^apiserver_encryption_config_controller_last_config_info\{[^}]*\bhash="sha256:([0-9a-f]+)"/m;
/** Older versions only report when they last reloaded the file, successfully or not. */
const RELOAD_TIMES =
  /^apiserver_encryption_config_controller_automatic_reload_last_timestamp_seconds\{([^}]*)\} (\S+)$/gm;

/**
 * Whether a kube-apiserver uses a file, according to its metrics.
 * @param wanted SHA-256 of the file
 */
export function usesConfig(metrics: string, minor: number, wanted: string): boolean {
  if (minor >= REPORTS_HASH_SINCE_MINOR) return LOADED_HASH.exec(metrics)?.[1] === wanted;
  // if a new KMS plugin in the file is unhealthy, the previous file stays in use
  return !latestSample(metrics, RELOAD_TIMES)?.labels.includes('status="failure"');
}

/** The sample with the latest timestamp, and its labels. */
function latestSample(metrics: string, samplePattern: RegExp, requiredLabel = '') {
  return [...metrics.matchAll(samplePattern)]
    .map(([, labels = '', time]) => ({ labels, time: Number(time) }))
    .filter(({ labels }) => labels.includes(requiredLabel))
    .sort((a, b) => b.time - a.time)[0];
}

/** The kube-apiservers that do not use the EncryptionConfiguration of this phase, or cannot be checked. */
export async function findPendingServers(context: KeyContext, checkKms?: KmsCheck): Promise<readonly Pending[]> {
  const { fileSets, run, journal } = context;
  const reportsHash = run.config.cluster.version.minor >= REPORTS_HASH_SINCE_MINOR;
  const secondsLeft = Math.ceil((lastPlaced(journal) + run.settings.settleMs - Date.now()) / 1000);

  const pending = fileSets.map(async ({ node: name, files }): Promise<readonly Pending[]> => {
    const file = files.find(({ path }) => path === ENCRYPTION_CONFIG);
    if (!file) return [];
    if (!reportsHash && secondsLeft > 0)
      return [`${name}: its API server reloads the file automatically; ${secondsLeft} s left`];

    try {
      const reason = await whyKeysNotLoaded(context, name, file.content, checkKms);
      return reason === undefined ? [] : [`${name}: ${reason}`];
    } catch (error) {
      return [{ code: 'unchecked', message: `${name}: ${seenIn(error)}`, timedOut: isTimeout(error) }];
    }
  });
  return (await Promise.all(pending)).flat();
}

/** Undefined if the API server of the node uses this EncryptionConfiguration, and the current key of its KMS plugin. */
async function whyKeysNotLoaded(
  { apiOn, run }: KeyContext,
  node: string,
  config: Buffer,
  checkKms: KmsCheck | undefined,
): Promise<string | undefined> {
  const api = await apiOn(node);
  const metrics = api ? await encryptionMetrics(api, run.signal) : '';
  // `checkKms` is called even if the file is not loaded yet, because its later calls compare with the first sample
  const kmsProblem = checkKms?.(node, metrics);

  if (!usesConfig(metrics, run.config.cluster.version.minor, sha256(config)))
    return 'its API server does not use the keys of this phase; it reloads the file every minute, and only if its KMS plugins are healthy';
  if (kmsProblem !== undefined) return kmsProblem;
  if (api && checkKms && !(await usesReportedKmsKey(api, run.signal)))
    return 'its API server cannot encrypt with the current key of the KMS plugin yet';
  return undefined;
}

/**
 * A kube-apiserver reports a key ID before it switches to that key, and also if the switch fails. Its health check waits for the switch,
 * and returns the result (apiserver, encryptionconfig/config.go: kmsv2PluginProbe.check). Call this after reading the metrics.
 */
export async function usesReportedKmsKey(api: ApiClient, signal: AbortSignal): Promise<boolean> {
  return (await api.request('GET', '/healthz/kms-providers', { signal })).status === 200;
}

/** The times at which a kube-apiserver queried the key ID of its KMS plugin, by its own clock (apiserver, envelope/metrics). */
const KMS_QUERY_TIMES = /^apiserver_envelope_encryption_key_id_hash_status_last_timestamp_seconds\{([^}]*)\} (\S+)$/gm;

/**
 * A kube-apiserver queries the key ID of its KMS plugin once a minute. Until then, it considers objects with the previous key up
 * to date and does not rewrite them (apiserver, encryptionconfig/config.go: rotateDEKOnKeyIDChange). So each must have queried it
 * again since the first check, and all must report the same key.
 */
export function trackKmsQueries(plugin: string): KmsCheck {
  const firstQueryTimes = new Map<string, number>();
  const keys = new Map<string, string | undefined>();

  return (node, metrics) => {
    const last = latestSample(metrics, KMS_QUERY_TIMES, `provider_name="${plugin}"`);
    const since = firstQueryTimes.getOrInsertComputed(node, () => last?.time ?? 0);
    if (!last || last.time === since)
      return `its API server queries the key of the KMS plugin ${plugin} once a minute, and has not done so yet`;

    const keyId = /key_id_hash="([^"]*)"/.exec(last.labels)?.[1];
    keys.set(node, keyId);
    const otherNode = [...keys.keys()].find((each) => keys.get(each) !== keyId);
    if (otherNode === undefined) return undefined;
    return `the KMS plugin ${plugin} uses another key there than on ${otherNode}`;
  };
}

/**
 * Sends an unchanged update for each object. The kube-apiserver rewrites it only if it is not encrypted by the first provider
 * (apiserver, storage/etcd3/store.go: GuaranteedUpdate, "stale"). So an interrupted run can simply be repeated.
 */
async function rewriteObjects(context: KeyContext, resource: string): Promise<void> {
  const { run } = context;
  const { signal } = run;
  const api = await context.api();
  const collection = await collectionOf(api, resource);
  if (collection === undefined) {
    run.note(`${resource}: the API does not have this resource`);
    return;
  }

  const objects = await api.list<ApiObject>(collection, { signal, seconds: 60, metadataOnly: true });
  const base = dirname(collection);
  const plural = basename(collection);

  const failed: string[] = [];
  let done = 0;
  let written = 0;
  await mapConcurrent(objects, async (object) => {
    const { namespace = '', resourceVersion = '' } = object.metadata ?? {};
    const scope = namespace ? `${base}/namespaces/${namespace}` : base;
    const path = `${scope}/${plural}/${encodeURIComponent(nameOf(object))}`;
    const contentType = 'application/merge-patch+json';
    const query = { fieldManager: 'bootstrap' };
    const request = { contentType, query, body: { metadata: { resourceVersion } } };
    const retry = retryFor(run.settings.times.readySeconds, signal);
    const answer = await requestWithRetry(api, 'PATCH', path, request, retry);

    // 404: it was deleted; 409: another client has updated it, which also rewrites it
    const needsNoRewrite = answer.status === 404 || answer.status === 409;
    if (!isSuccess(answer) && !needsNoRewrite) failed.push(`${fullName(object)} (${reasonOf(answer)})`);
    if (isSuccess(answer) && bodyOf<ApiObject>(answer)?.metadata?.resourceVersion !== resourceVersion) written += 1;
    done += 1;
    run.waiting(`${resource}: ${done} of ${objects.length} checked`);
  });
  run.waiting('');

  if (failed.length) {
    const message = `the API server could not rewrite ${count(failed.length, 'object')} of ${resource}: ${listed(failed)}`;
    const hint = 'they still need the old key, which is kept. Fix or delete them, and run the same command again';
    throw new BootstrapError('failed', message, { hint });
  }
  run.note(`${resource}: ${written || 'none'} of ${count(objects.length, 'object')} were rewritten`);
}

/** @throws BootstrapError `failed` if something is not encrypted by the first provider */
async function verifyRewritten(context: KeyContext, lists: ProviderLists): Promise<void> {
  const { run } = context;
  const { cluster } = run.config;
  // an external etcd cannot be queried: rely on the successful updates
  if (cluster.etcd.kind === 'external') return;

  const stored = await context.stored(lists);
  const others = stored
    .filter(({ isPresent }) => !isPresent)
    .map(({ objects, resource, provider }) => `${objects.length} ${resource} with ${provider}`);
  if (!others.length) {
    run.note('no object uses the old encryption any more');
    return;
  }

  const hint = 'run the same command again to rewrite them';
  throw new BootstrapError('failed', `these objects still use the old encryption: ${listed(others)}`, { hint });
}

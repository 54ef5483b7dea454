/**
 * The steps of a rotation of the key for Secrets (see phases.ts): waits until the API servers have the new key,
 * rewrites all objects with it, and retires the old keys. encryption.ts prepares the rotation.
 */

import { basename, dirname } from 'node:path/posix';
import { type ApiClient, bodyOf, isSuccess, reasonOf } from '../../clients/api-client.ts';
import { poll, requestWithRetry, retryFor } from '../../clients/api-retry.ts';
import { seenIn } from '../../clients/probe-error.ts';
import { fullName, nameOf } from '../../kubernetes/api/manifest.ts';
import type { ApiObject } from '../../kubernetes/api/objects.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { lastPlaced } from '../../pki/rotation/journal.ts';
import {
  decryptOnlyEncryptions,
  IDENTITY,
  type ProviderLists,
  pluginOf,
  retireOthers,
} from '../../pki/secrets/encryption.ts';
import { ENCRYPTION_CONFIG } from '../../render/layout.ts';
import { collectionOf } from '../../rollout/objects/discovery.ts';
import { readyApi } from '../../session/connections.ts';
import { suggest } from '../../util/advice.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError, isTimeout } from '../../util/errors.ts';
import type { Pending } from '../../util/failed-check.ts';
import { sha256 } from '../../util/sha256.ts';
import { count, listed } from '../../util/text.ts';
import { type ObjectsByProvider, storedIn } from '../encryption-status.ts';
import type { PhaseContext, RotationContext } from './context.ts';
import { providersOf } from './encryption.ts';
import {
  encryptionMetrics,
  type KmsCheck,
  REPORTS_HASH_SINCE_MINOR,
  trackKmsQueries,
  usesConfig,
  usesReportedKmsKey,
} from './encryption-metrics.ts';
import { awaitPhaseChecks } from './wait.ts';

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
  // `isPresent` marks the objects that are stored with the current provider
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

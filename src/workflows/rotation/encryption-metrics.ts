/**
 * Finds out from the metrics of a kube-apiserver whether it has loaded its new EncryptionConfiguration, and the current
 * key of its KMS plugin.
 */

import type { ApiClient } from '../../clients/api-client.ts';

/** Why the kube-apiserver of a node may not use the current KMS key yet, according to its metrics; undefined if it does. */
export type KmsCheck = (node: string, metrics: string) => string | undefined;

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
 * @param desired SHA-256 of the file
 */
export function usesConfig(metrics: string, minor: number, desired: string): boolean {
  if (minor >= REPORTS_HASH_SINCE_MINOR) return LOADED_HASH.exec(metrics)?.[1] === desired;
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

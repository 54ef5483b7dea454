/** Runs Helm against a cluster, and reads the releases that Helm has stored in the API. */

import { gunzipSync } from 'node:zlib';
import { decodeBase64, PATHS, type Secret } from '../kubernetes/api/objects.ts';
import { BootstrapError } from '../util/errors.ts';
import type { JsonMap } from '../util/json.ts';
import { type HelmOptions, helmVersion, runHelm } from '../util/run-helm.ts';
import type { ApiClient } from './api-client.ts';
import { type HelmGuard, startProxy } from './helm-proxy.ts';

interface ClusterOptions extends Omit<HelmOptions, 'proxyUrl'> {
  readonly api: ApiClient;
  /** Without it, Helm can only read the cluster. */
  readonly guard?: HelmGuard | undefined;
}

/** Like `runHelm`, with access to the cluster of `api`. */
export async function runHelmOnCluster(
  args: readonly string[],
  { api, guard, ...options }: ClusterOptions,
): Promise<string> {
  const proxy = await startProxy(api, guard);
  try {
    return await runHelm(args, { ...options, proxyUrl: proxy.url });
  } finally {
    proxy.close();
  }
}

/** Options that make Helm 4 update objects like Helm 3, so that fields of operators cause no conflicts. */
export async function clientSide(): Promise<readonly string[]> {
  return /^v?3\./.test(await helmVersion()) ? [] : ['--server-side=false'];
}

/** A revision of a release, as Helm 3 and 4 store and print it. */
export interface HelmRelease {
  /** The number of the revision. */
  readonly version: number;
  readonly manifest?: string;
  /** The values that were given to Helm. */
  readonly config?: JsonMap;
  readonly hooks?: readonly { readonly manifest: string; readonly events?: readonly string[] }[];
  readonly info: { readonly status: string; readonly description?: string };
  readonly chart: { readonly metadata: { readonly version: string } };
}

export type ReleaseRef = { readonly namespace: string; readonly release: string };

export interface StoredRevision {
  readonly number: number;
  /** Such as `deployed`, `failed` or `pending-upgrade`. */
  readonly status: string;
  /** When Helm began it, in RFC 3339. */
  readonly createdAt: string;
  /** The API path of the Secret that stores the revision. */
  readonly path: string;
}

/** The revisions of a release, newest first. They are read from the API, which is much faster than starting Helm. */
export async function listRevisions(api: ApiClient, { namespace, release }: ReleaseRef): Promise<StoredRevision[]> {
  const query = { labelSelector: `owner=helm,name=${release}` };
  const secrets = await api.list(PATHS.secrets.in(namespace), { query, metadataOnly: true });
  return secrets
    .map(({ metadata: { name = '', labels = {}, creationTimestamp = '' } = {} }) => ({
      number: Number(labels['version']),
      status: labels['status'] ?? '',
      createdAt: creationTimestamp,
      path: PATHS.secrets.named(namespace, name),
    }))
    .sort((a, b) => b.number - a.number);
}

/** @throws BootstrapError `failed` if its Secret is damaged */
export async function readRelease(
  api: ApiClient,
  revision: StoredRevision | undefined,
): Promise<HelmRelease | undefined> {
  if (!revision) return undefined;

  const { data, metadata } = (await api.get<Secret>(revision.path)) ?? {};
  if (!data?.['release']) return undefined;

  try {
    // the release has two layers of base64: one from Helm, and one from the Secret
    const compressed = Buffer.from(decodeBase64(data['release']), 'base64');
    return JSON.parse(gunzipSync(compressed).toString()) as HelmRelease;
  } catch (cause) {
    const { namespace, name } = metadata ?? {};
    throw new BootstrapError('failed', `Secret ${namespace}/${name}, in which Helm stores a revision, is damaged`, {
      hint: `run \`kubectl delete secret ${name} --namespace ${namespace}\`, which deletes no object of the release, and then this command again`,
      cause,
    });
  }
}

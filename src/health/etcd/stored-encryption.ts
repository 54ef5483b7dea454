/** Finds out with which encryption providers the API servers have stored objects, in etcd or in a snapshot. */

import type { CallOptions } from '../../clients/api-client.ts';
import { contentOf, keysBelow, keysHolding } from '../../clients/etcd-client.ts';
import type { HttpClient } from '../../clients/https-client.ts';
import { IDENTITY, keyNameOf, type Provider } from '../../pki/secrets/encryption.ts';
import type { SnapshotContents } from './data/contents.ts';

const PREFIX = /^k8s:enc:([^:]{1,20}):v\d:([^:]{1,200}):/;

/** The encryption provider of a value in etcd, identified by its prefix. */
function providerOf(stored: string): Provider {
  const [, kind, name] = PREFIX.exec(stored) ?? [];
  return kind === undefined ? IDENTITY : `${kind}:${name}`;
}

/**
 * The keys in etcd of all objects of a resource, by encryption provider: `k8s:enc:secretbox:v1:3f2a91bc:…` (apiserver,
 * pkg/server/options/encryptionconfig). Only one object for each provider is transferred, the others are compared in etcd.
 * @param root --etcd-prefix
 * @throws ProbeError
 */
export async function storedWith(
  etcd: HttpClient,
  resource: string,
  root: string,
  options?: CallOptions,
): Promise<ReadonlyMap<Provider, readonly string[]>> {
  const found = new Map<Provider, readonly string[]>();
  for (const place of etcdPathsOf(resource)) {
    let unclassified = await keysBelow(etcd, `${root}/${place}/`, options);
    // Each round reads one object, and lets etcd find all others whose value has the same prefix.
    while (unclassified[0] !== undefined) {
      const first = unclassified[0];
      const value = await contentOf(etcd, first, options);
      const text = value?.toString('latin1', 0, 256) ?? '';
      const [encryptionPrefix] = PREFIX.exec(text) ?? [];
      const provider = providerOf(text);

      // unencrypted: custom resources in JSON, all others in the protobuf of Kubernetes (apimachinery, serializer/protobuf)
      const plainPrefix = text.startsWith('{') ? '{' : 'k8s\0';
      const withSamePrefix = new Set(await keysHolding(etcd, unclassified, encryptionPrefix ?? plainPrefix, options));
      if (withSamePrefix.size) found.set(provider, [...(found.get(provider) ?? []), ...withSamePrefix]);
      // `first` is always removed, so that the loop ends even if that object has changed in the meantime.
      unclassified = unclassified.filter((key) => key !== first && !withSamePrefix.has(key));
    }
  }
  return found;
}

/**
 * Whether `provider` has encrypted the objects whose prefix in etcd gives `stored`. The prefix has only a kind and a name, so
 * for named keys and KMS plugins only these two parts of `provider` are compared.
 */
export function isStoredBy(stored: Provider, provider: Provider): boolean {
  const [kind, name] = provider.split(':');
  const isStoredByName = keyNameOf(provider) !== undefined || kind === 'kms';
  return stored === (isStoredByName ? `${kind}:${name}` : provider);
}

/** Resources with a different name in etcd (kube-apiserver, pkg/kubeapiserver/default_storage_factory_builder.go). */
const ETCD_PATHS: Readonly<Record<string, string>> = {
  endpoints: 'services/endpoints',
  'ingresses.networking.k8s.io': 'ingress',
  nodes: 'minions',
  replicationcontrollers: 'controllers',
  services: 'services/specs',
};

/**
 * The possible paths of a resource below the etcd prefix. Built-in resources are stored by their name, and custom ones below
 * their group. A group without a dot, or in k8s.io, may belong to either kind, so both paths are returned.
 */
function etcdPathsOf(resource: string): readonly string[] {
  const known = ETCD_PATHS[resource];
  if (known !== undefined) return [known];

  const [name = '', ...group] = resource.split('.');
  const belowGroup = `${group.join('.')}/${name}`;
  if (!group.length) return [name];
  return group.length === 1 || resource.endsWith('.k8s.io') ? [name, belowGroup] : [belowGroup];
}

/** The resource of a path below the root: a known one, or derived from the path. */
function resourceAt(path: string, known: readonly string[]): string {
  const match = [...known, ...Object.keys(ETCD_PATHS)].find((resource) =>
    etcdPathsOf(resource).some((place) => path.startsWith(`${place}/`)),
  );
  const [first = '', second = ''] = path.split('/');
  return match ?? (first.includes('.') ? `${second}.${first}` : first);
}

/**
 * The encryption providers of the objects in a snapshot, with their resources; unencrypted objects are left out.
 * @param root --etcd-prefix
 * @param known full names of resources; etcd's keys may contain only a part of them
 */
export function snapshotWrittenWith(
  { values }: Pick<SnapshotContents, 'values'>,
  root: string,
  known: readonly string[],
): ReadonlyMap<Provider, ReadonlySet<string>> {
  const found = new Map<Provider, Set<string>>();
  for (const [key, value] of values) {
    const provider = providerOf(value);
    if (provider === IDENTITY || !key.startsWith(`${root}/`)) continue;
    const resources = found.get(provider) ?? new Set();
    found.set(provider, resources.add(resourceAt(key.slice(root.length + 1), known)));
  }
  return found;
}

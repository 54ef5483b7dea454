/**
 * Encryption at rest: finds out which provider has encrypted each object in etcd, and whether the API servers can
 * decrypt all of them. A "provider" is an entry of kube-apiserver's EncryptionConfiguration: a key, a KMS plugin, or
 * `identity` for unencrypted data.
 */

import type { HttpClient } from '../clients/https-client.ts';
import type { Cluster } from '../config/cluster.ts';
import { FORMATS } from '../config/schema/formats.ts';
import type { RenderedDirectory } from '../directory/cluster-directory.ts';
import type { ManagedNode } from '../health/connect/managed-node.ts';
import { contentsOf } from '../health/etcd/data/contents.ts';
import { isStoredBy, snapshotWrittenWith, storedWith } from '../health/etcd/stored-encryption.ts';
import type { SnapshotFile } from '../machines/agent.ts';
import {
  IDENTITY,
  type Provider,
  type ProviderLists,
  type ResourceEncryption,
  readAlso,
  readProviders,
  retiredIn,
} from '../pki/secrets/encryption.ts';
import type { PkiStore } from '../pki/store.ts';
import { ENCRYPTION_PROVIDERS } from '../render/layout.ts';
import { argValue } from '../render/manifests/flag-use.ts';
import type { ClusterChange } from '../rollout/evidence/cluster-change.ts';
import { ownEncryption } from '../rules/encryption.ts';
import { runningWith } from '../rules/running.ts';
import type { Connections } from '../session/connections.ts';
import { suggest } from '../util/advice.ts';
import { BootstrapError, ignoreBootstrapError } from '../util/errors.ts';

/** The objects of a resource that etcd stores with one provider. */
export interface ObjectsByProvider {
  readonly resource: string;
  readonly provider: Provider;
  /** Their keys in etcd. */
  readonly objects: readonly string[];
  /** Whether the provider encrypts new objects. */
  readonly isPresent: boolean;
}

/** The encryption providers of each control-plane node. */
export function providersOn(nodes: readonly ManagedNode[]): Promise<readonly ProviderLists[]> {
  const path = ENCRYPTION_PROVIDERS;
  return Promise.all(
    nodes.map(async ({ agent }) => {
      const files = await agent.read([path]);
      return readProviders(String(files.get(path) ?? ''));
    }),
  );
}

/**
 * Groups the objects in etcd by resource and provider. Covers Secrets, and all resources that are encrypted or should be.
 * @param lists the desired providers of each resource; the first one encrypts new objects
 * @throws BootstrapError `unreachable` if no member serves requests
 */
export async function storedIn(
  { nodeClients, controlPlane }: Pick<Connections, 'nodeClients' | 'controlPlane'>,
  cluster: Cluster,
  lists: ProviderLists,
  signal: AbortSignal,
): Promise<readonly ObjectsByProvider[]> {
  const etcd = await servingEtcd(nodeClients);
  const resourcesOnNodes = (await providersOn(controlPlane)).flatMap((each) => [...each.keys()]);
  return storedInEtcd(etcd, cluster, lists, { also: resourcesOnNodes, signal });
}

/**
 * Like {@link storedIn}, with the client of one member.
 * @param also more resources to read
 */
export async function storedInEtcd(
  etcd: HttpClient,
  cluster: Cluster,
  lists: ProviderLists,
  { also = [], signal }: { readonly also?: readonly string[]; readonly signal: AbortSignal },
): Promise<readonly ObjectsByProvider[]> {
  const found = [];
  for (const resource of new Set(['secrets', ...lists.keys(), ...also])) {
    const [writer = IDENTITY] = lists.get(resource) ?? [];
    for (const [provider, objects] of await storedWith(etcd, resource, rootOf(cluster), { seconds: 30, signal }))
      found.push({ resource, provider, objects, isPresent: isStoredBy(provider, writer) });
  }
  return found;
}

/**
 * Returns a function that checks whether etcd still stores objects that a provider has encrypted. Each resource is read once.
 * Its result is undefined if etcd is external, or cannot be read.
 */
export function stillStored(
  { nodeClients }: Pick<Connections, 'nodeClients'>,
  cluster: Cluster,
): ClusterChange['isStored'] {
  const providersByResource = new Map<string, Promise<readonly Provider[] | undefined>>();
  const readProvidersOf = async (resource: string): Promise<readonly Provider[] | undefined> => {
    if (cluster.etcd.kind === 'external') return undefined;
    try {
      const etcd = await servingEtcd(nodeClients);
      return [...(await storedWith(etcd, resource, rootOf(cluster), { seconds: 30 })).keys()];
    } catch (error) {
      return ignoreBootstrapError(error);
    }
  };

  return async (resource, provider) => {
    const providers = await providersByResource.getOrInsertComputed(resource, () => readProvidersOf(resource));
    return providers?.some((stored) => isStoredBy(stored, provider));
  };
}

/** The key prefix of all objects in etcd. */
export const rootOf = ({ common }: Cluster): string =>
  argValue(common.apiServer.extraArgs, 'etcd-prefix') ?? '/registry';

/** Whether the kube-apiservers use the user's own EncryptionConfiguration, whose keys bootstrap does not have. */
export const encryptsItself = ({ fileSets }: Pick<RenderedDirectory, 'fileSets'>): boolean =>
  fileSets.some((fileSet) => ownEncryption(runningWith(fileSet)) !== undefined);

/** What a kube-apiserver with one of these provider lists could not decrypt. It would not even become ready. */
export function undecryptableWith(
  stored: readonly ResourceEncryption[],
  listsOfNodes: readonly ProviderLists[],
): readonly ResourceEncryption[] {
  const reads = (lists: ProviderLists, resource: string, provider: Provider) =>
    (lists.get(resource) ?? [IDENTITY]).some((reader) => isStoredBy(provider, reader));
  return filterResources(
    stored,
    (resource, provider) => !listsOfNodes.every((lists) => reads(lists, resource, provider)),
  );
}

/** Also leaves out providers that have no resources left. */
function filterResources(
  stored: readonly ResourceEncryption[],
  isKept: (resource: string, provider: Provider) => boolean,
) {
  return stored
    .map(({ provider, resources }) => ({
      provider,
      resources: resources.filter((resource) => isKept(resource, provider)).toSorted(),
    }))
    .filter(({ resources }) => resources.length > 0);
}

/**
 * What a snapshot contains that a kube-apiserver with one of these provider lists could not decrypt.
 * @throws BootstrapError `refused` if the name of an affected resource is unknown
 */
export async function unreadable(
  cluster: Cluster,
  { fileSets, identities }: Pick<RenderedDirectory, 'fileSets' | 'identities'>,
  snapshot: SnapshotFile,
  listsOfNodes: readonly ProviderLists[],
): Promise<readonly ResourceEncryption[]> {
  // the user's own EncryptionConfiguration defines what the API servers can decrypt
  if (encryptsItself({ fileSets })) return [];

  const known = [...listsOfNodes.flatMap((lists) => [...lists.keys()]), ...(identities.encryption?.resources ?? [])];
  const written = snapshotWrittenWith(await contentsOf(snapshot), rootOf(cluster), known);
  const stored = [...written].map(([provider, resources]) => ({ provider, resources: [...resources] }));
  const undecryptable = undecryptableWith(stored, listsOfNodes);

  // the full name is needed to configure decryption: a kube-apiserver ignores settings for a resource name that it does not know
  const isInvalidName = (resource: string) => Boolean(FORMATS['resource']?.(resource));
  const withoutGroup = undecryptable.flatMap(({ resources }) => resources).find(isInvalidName);
  if (withoutGroup === undefined) return undecryptable;

  const message = `the snapshot contains encrypted ${withoutGroup}, and their API group is unknown`;
  const hint = `add them to spec.encryption.resources as \`${withoutGroup}.GROUP\`, as they were configured before. On a running cluster, apply this with ${suggest('bootstrap encryption rotate --apply')}. Then run this command again`;
  throw new BootstrapError('refused', message, { hint });
}

/**
 * Records in `pki/` that the API servers must be able to decrypt with the providers in `stored`; the next `apply` installs them.
 * Providers that currently encrypt are left out: otherwise the next `apply` could end the encryption.
 * @param present the provider lists of the control-plane nodes
 * @returns the providers to keep for decryption
 * @throws BootstrapError `failed` if a key is missing in the cluster directory
 */
export async function keepReading(
  store: PkiStore,
  stored: readonly ResourceEncryption[],
  present: readonly ProviderLists[],
): Promise<readonly ResourceEncryption[]> {
  const retired = retiredIn(store).map(({ provider }) => provider);
  const decryptOnly = filterResources(stored, (resource, provider) =>
    present.every((lists) => {
      const [writer = IDENTITY] = lists.get(resource) ?? [];
      // a retired provider is recorded even if it encrypts: a node that was rolled back still uses it, but it is about to be removed
      return !isStoredBy(provider, writer) || retired.includes(writer);
    }),
  );
  await readAlso(store, decryptOnly);
  return decryptOnly;
}

/**
 * Rejects data that the kube-apiservers cannot decrypt, and configures them to decrypt it from the next `apply` on.
 * @param where the location of the encrypted data
 * @param present the provider lists of the control-plane nodes
 * @throws BootstrapError `refused` if there is undecryptable data; `failed` if its key is missing in the cluster directory
 */
export async function rejectUnread(
  store: PkiStore,
  where: string,
  unread: readonly ResourceEncryption[],
  present: readonly ProviderLists[],
): Promise<void> {
  if (!unread.length) return;
  await keepReading(store, unread, present);

  const what = unread.map(({ provider, resources }) => `${resources.join(', ')} (${provider})`);
  const message = `${where} contains data that is encrypted with a key that not all API servers have: ${what.join('; ')}`;
  const hint = `install the key with ${suggest('bootstrap apply')}, then run this command again; if you have changed spec.encryption, restore its previous value before. Afterwards ${suggest('bootstrap encryption rotate --apply')} encrypts everything with a new key`;
  throw new BootstrapError('refused', message, { hint });
}

export async function servingEtcd(nodeClients: Connections['nodeClients']): Promise<HttpClient> {
  for (const client of nodeClients.values()) {
    const { serves } = await client.etcd('answers');
    if (serves) return client.etcdClient();
  }
  throw new BootstrapError('unreachable', 'no etcd member serves requests', {
    hint: `${suggest('bootstrap status')} shows more`,
  });
}

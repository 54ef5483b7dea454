import { dirname } from 'node:path/posix';
import type { Cluster } from '../../config/cluster.ts';
import { type Encryption, IDENTITY, type Provider } from '../../pki/secrets/encryption.ts';
import type { Json } from '../../util/json.ts';
import { emitYaml } from '../../util/yaml-emit.ts';
import { type HostDir, isWithin } from '../view/common.ts';

/**
 * The EncryptionConfiguration of all API servers; undefined without encryption. Each provider is a separate element: if it cannot
 * read an object, the next one is tried (apiserver, pkg/storage/value/transformer.go).
 */
export function encryptionConfig({ providers: providersByResource, keys }: Encryption): string | undefined {
  if (!providersByResource.size) return undefined;

  // resources with the same providers share one entry, because the name of a KMS plugin may appear only once
  const groups = new Map<string, { readonly resources: string[]; readonly providers: readonly Provider[] }>();
  for (const [resource, providers] of providersByResource) {
    const group = groups.get(providers.join()) ?? { resources: [], providers };
    group.resources.push(resource);
    groups.set(providers.join(), group);
  }

  const providerConfig = (text: Provider): Json => {
    if (text === IDENTITY) return { identity: {} };
    const [kind = '', name = '', ...endpoint] = text.split(':');
    if (kind === 'kms') return { kms: { apiVersion: 'v2', name, endpoint: endpoint.join(':') } };
    return { [kind]: { keys: [{ name, secret: keys.get(name)?.reveal() ?? '' }] } };
  };

  return emitYaml({
    apiVersion: 'apiserver.config.k8s.io/v1',
    kind: 'EncryptionConfiguration',
    resources: [...groups.values()].map(({ resources, providers }) => ({
      resources,
      providers: providers.map(providerConfig),
    })),
  });
}

/** The directories with the sockets of KMS plugins, except those that are mounted already. */
export function socketDirs({ encryption }: Cluster, mounted: readonly string[]): readonly HostDir[] {
  const dirs = encryption.flatMap(({ kms }) => (kms ? [dirname(kms.endpoint.replace('unix://', ''))] : []));
  return [...new Set(dirs)]
    .filter((dir) => !mounted.some((outer) => isWithin(dir, outer)))
    .map((path, i) => ({ name: `kms-${i}`, path }));
}

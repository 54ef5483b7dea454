import { readManifest } from '../kubernetes/api/manifest.ts';
import type { NodeFiles } from '../node-files/node-files.ts';
import { IDENTITY, type Provider } from '../pki/secrets/encryption.ts';
import { onHost } from '../render/check/mounts.ts';
import { ENCRYPTION_CONFIG } from '../render/layout.ts';
import { suggest } from '../util/advice.ts';
import { below, type Json, listAt, textAt } from '../util/json.ts';
import { sha256 } from '../util/sha256.ts';
import { groupByKey, listed } from '../util/text.ts';
import { ownEncryption } from './encryption.ts';
import type { AsyncRule, ControlPlaneNodeChange, DataChange, Rejection } from './rejection.ts';
import { runsApiServer } from './releases.ts';
import type { Running } from './running.ts';

/**
 * The rule for an EncryptionConfiguration that the user has written ("own" keys), instead of `spec.encryption`: a
 * change or a rollback must not remove a key that stored data may need.
 */

interface OwnKey {
  /** `aescbc:key1`, `kms:vault` or `identity`. */
  readonly provider: Provider;
  /** Distinguishes keys with the same name. Never shown. */
  readonly digest?: string;
}

/** The keys of the user's own EncryptionConfiguration, by resource or wildcard. The first key encrypts. */
export type OwnKeys = ReadonlyMap<string, readonly OwnKey[]>;

const UNENCRYPTED: readonly OwnKey[] = [{ provider: IDENTITY }];

/** The path of the user's own EncryptionConfiguration on the host. */
export function findKeyFile(running: Running): string | undefined {
  const path = ownEncryption(running);
  return path && onHost(running.processes.get('kube-apiserver')?.mounts ?? [], path);
}

/** Undefined if the file configures no resource. An API server does not start with such a file. */
export function parseOwnKeys(content: Buffer): OwnKeys | undefined {
  const entries = listAt(readManifest(content), 'resources').flatMap((section) => {
    const keys = listAt(section, 'providers').flatMap(parseProvider);
    return listAt(section, 'resources').flatMap((resource) => keys.map((key) => [String(resource), key] as const));
  });
  return entries.length ? groupByKey(entries) : undefined;
}

function parseProvider(provider: Json): readonly OwnKey[] {
  if (below(provider, 'identity')) return UNENCRYPTED;
  if (below(provider, 'kms')) return [{ provider: `kms:${textAt(provider, 'kms', 'name')}` }];
  return ['aescbc', 'aesgcm', 'secretbox'].flatMap((kind) =>
    listAt(provider, kind, 'keys').map((key) => ({
      provider: `${kind}:${textAt(key, 'name')}`,
      digest: sha256(Buffer.from(textAt(key, 'secret'), 'base64')),
    })),
  );
}

/** The most specific entry applies (k8s.io/apiserver, encryptionconfig: transformerFromOverrides). */
function findKeys(keys: OwnKeys, resource: string): readonly OwnKey[] | undefined {
  const group = resource.split('.').slice(1).join('.');
  return keys.get(resource) ?? keys.get(`*.${group}`) ?? keys.get('*.*');
}

/**
 * The providers in the EncryptionConfiguration of a file set, whether it is generated or the user's. Empty if it has none.
 * @returns the providers by resource: always for Secrets and ConfigMaps, never for wildcards
 */
export function providersIn({ files }: NodeFiles, running: Running): ReadonlyMap<string, readonly Provider[]> {
  const path = findKeyFile(running) ?? ENCRYPTION_CONFIG;
  const file = files.find((each) => each.path === path);
  const keys = file && parseOwnKeys(file.content);
  if (!keys) return new Map();

  const resources = ['secrets', 'configmaps', ...keys.keys()].filter((resource) => !resource.includes('*'));
  return new Map(
    resources.map((resource) => [resource, (findKeys(keys, resource) ?? UNENCRYPTED).map(({ provider }) => provider)]),
  );
}

interface LostKey {
  readonly resource: string;
  readonly provider: Provider;
  /** The API server encrypts with it now. */
  readonly isWriter: boolean;
  /** A different key gets its name. etcd does not show which of them has encrypted a value. */
  readonly isReplaced: boolean;
}

/** The keys that an API server has now, and would not have afterwards. Empty if one of the files is unknown. */
export function findLostKeys(now: Running, desired: Running): readonly LostKey[] {
  const keysOf = (running: Running): OwnKeys | undefined => (ownEncryption(running) ? running.ownKeys : new Map());
  const before = keysOf(now);
  const after = keysOf(desired);
  if (!before || !after || !runsApiServer(now)) return [];

  // Secrets and ConfigMaps are always checked, because etcd cannot be searched for a wildcard
  const resources = new Set(['secrets', 'configmaps', ...before.keys(), ...after.keys()]);
  return [...resources].flatMap((resource) =>
    (findKeys(before, resource) ?? UNENCRYPTED).flatMap(({ provider, digest }, i) => {
      const sameName = (findKeys(after, resource) ?? UNENCRYPTED).filter((key) => key.provider === provider);
      if (sameName.some((key) => key.digest === digest)) return [];
      // The first key encrypts. A resource that the file does not list is stored unencrypted, but `identity` does not count as
      // its writer. So encryption can be turned on for it in one step, if it has no objects yet.
      const isWriter = i === 0 && findKeys(before, resource) !== undefined;
      return [{ resource, provider, isWriter, isReplaced: sameName.length > 0 }];
    }),
  );
}

type KeyChange = Pick<DataChange, 'controlPlane' | 'running' | 'readyApis' | 'isStored' | 'rollback'>;

/** No API server may lose a key of the user's own file that data may have been written with. */
export const ownKeys: AsyncRule<KeyChange> = async (change) => {
  const rejections: Rejection[] = [];
  for (const node of change.controlPlane) {
    const needed: (readonly [Provider, string])[] = [];
    for (const key of findLostKeys(node.now, node.wanted))
      if (await isKeyNeeded(change, node, key)) needed.push([key.provider, key.resource]);

    for (const [provider, resources] of groupByKey(needed))
      rejections.push({
        field: 'spec.apiServer.extraArgs.encryption-provider-config',
        message: `${node.node} could not read ${listed(resources)} that may be stored with ${provider}`,
        hint: `keep ${provider} in ${findKeyFile(node.now) ?? findKeyFile(node.wanted)}, and make your other changes with ${suggest('bootstrap apply')}. To retire a key, put another one first, apply, and rewrite these resources`,
      });
  }

  return rejections;
};

async function isKeyNeeded(
  { running, readyApis, isStored, rollback }: KeyChange,
  { node, wanted, isRollback }: ControlPlaneNodeChange,
  { resource, provider, isWriter, isReplaced }: LostKey,
): Promise<boolean> {
  const writesWithIt = (other: Running) =>
    findLostKeys(other, wanted).some((key) => key.isWriter && key.resource === resource && key.provider === provider);
  const isInUse = [...running].some(([name, other]) => readyApis.has(name) && writesWithIt(other));
  if (isInUse) return true;

  // An API server with a mistyped key is not ready, and the user must be able to replace that key. This exemption does not apply
  // to the rollback of a confirmed revision, whose key has worked. `isRollback` means the rollback of an unconfirmed revision,
  // which the node guards itself.
  const correctsMistypedKey = isReplaced && !readyApis.has(node);
  const undoesConfirmedRevision = rollback !== undefined && !isRollback;
  if (correctsMistypedKey && !undoesConfirmedRevision) return false;

  // a key that now only decrypts may have encrypted in a revision between the rollback target and the current one
  const mayHaveEncrypted = isWriter || (rollback !== undefined && !rollback.isSameRun);
  // if etcd cannot tell, a key that may have encrypted counts as needed, unless the node guards this rollback itself
  return (await isStored(resource, provider)) ?? (!isRollback && mayHaveEncrypted);
}

/**
 * The EncryptionConfiguration that a rollback keeps, because it encrypts with a new key. Undefined if no key is new, or if the
 * previous manifest could not use the file: it has another path, or may lack the socket of a KMS plugin.
 */
export function findKeyFileToKeep(installed: Running, previous: Running): string | undefined {
  const lost = findLostKeys(installed, previous);
  const writesWithNewKey = lost.some(({ isWriter }) => isWriter);
  const needsNewPlugin = lost.some(({ provider }) => provider.startsWith('kms:'));
  if (!writesWithNewKey || needsNewPlugin) return undefined;

  const path = findKeyFile(installed);
  return path === findKeyFile(previous) ? path : undefined;
}

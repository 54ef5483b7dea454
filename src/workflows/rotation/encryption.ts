/**
 * Prepares a rotation of the key that encrypts Secrets in etcd: determines the old and new encryption, and checks that
 * all data can be decrypted. reencrypt.ts has the later steps. A "provider" is an entry of the EncryptionConfiguration:
 * a key or a KMS plugin.
 */

import { randomBytes } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import type { ApiClient } from '../../clients/api-client.ts';
import type { EncryptionSettings } from '../../config/cluster.ts';
import type { RenderedDirectory } from '../../directory/cluster-directory.ts';
import { beginJournal, enterPhase, type Journal } from '../../pki/rotation/journal.ts';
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
  takeUp,
  writingOf,
  writingsIn,
} from '../../pki/secrets/encryption.ts';
import type { PkiStore } from '../../pki/store.ts';
import { ENCRYPTION_PROVIDERS } from '../../render/layout.ts';
import { collectionOf } from '../../rollout/objects/discovery.ts';
import { type Connections, readyApi, refreshAll } from '../../session/connections.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import {
  encryptsItself,
  keepReading,
  providersOn,
  rejectUnread,
  storedIn,
  undecryptableWith,
} from '../encryption-status.ts';
import { openControlPlane } from './apply-phase.ts';
import type { RotationContext, RotationRun } from './context.ts';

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

  // even without current or desired encryption there is work to do if old keys are still read: data from a restored
  // snapshot may be encrypted with them
  if (!from && !settings && !decryptOnlyEncryptions(store).length)
    throw new BootstrapError('usage', 'nothing is encrypted, and the cluster file does not configure encryption', {
      hint: 'set spec.encryption, for example {provider: secretbox}, and run this again',
    });

  const key = settings && !settings.kms ? await makeKey(store, randomBytes) : undefined;
  const to = settings && (await writingOf(settings, store, randomBytes, key));
  const encryption = { ...(from && { from }), ...(to && { to }) };
  rejectRepeatedPlugin(encryption);
  // if an earlier rotation has retired this provider, mark it as used again
  if (to) await takeUp(store, to);
  return encryption;
}

/** @throws BootstrapError `refused` if the API has no such resource: the name may be misspelled or lack its group */
export async function rejectUnknownResources(
  api: ApiClient,
  desired: readonly Pick<EncryptionSettings, 'resources'>[],
): Promise<void> {
  for (const resource of desired.flatMap(({ resources }) => resources)) {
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

  const desired = providerLists([writing], decryptOnlyEncryptions(run.store));
  await rejectUnreadable(run, connections, desired);
  if (present.every((each) => isDeepStrictEqual(each, desired))) return writing;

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

/** The providers of each resource in the rendered files of the current phase. */
export const providersOf = ({ identities }: RotationContext['rendered']): ProviderLists =>
  identities.encryption?.providers ?? new Map();

/** `rejectUnreadable` for the providers of the current phase. */
export function findUnreadableData({ run, rendered, connections }: RotationContext): Promise<void> {
  return run.step('looking for data that cannot be decrypted', () =>
    rejectUnreadable(run, connections, providersOf(rendered)),
  );
}

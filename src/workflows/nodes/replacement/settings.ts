import { providersIn } from '../../../changes/own-keys.ts';
import { rejectAll } from '../../../changes/reject-changes.ts';
import { runningWith } from '../../../changes/running.ts';
import { storedWith } from '../../../health/etcd/stored-encryption.ts';
import { readApiRecord } from '../../../health/state/generations.ts';
import type { RenderedCluster } from '../../../operation/cluster-directory.ts';
import { rosterOf } from '../../../operation/directory/certificates.ts';
import { endsWithState } from '../../../pki/records/generation.ts';
import { readJournal } from '../../../pki/rotation/overlay.ts';
import type { Provider } from '../../../pki/secrets/encryption.ts';
import { firewallRejections } from '../../../rollout/changes/firewalls.ts';
import { networkRejections } from '../../../rollout/changes/network-objects.ts';
import { quotaRejections } from '../../../rollout/changes/quota.ts';
import { BootstrapError } from '../../../util/errors.ts';
import {
  type ObservedReplacement,
  otherVoter,
  type ReplacementAccess,
} from '../../apply/control-plane/observe-replacement.ts';
import { buildNodeApiView, rejectHarmfulChanges } from '../../apply/plan-through-api.ts';
import { rootOf } from '../../encryption-status.ts';

/**
 * The new machine gets the current cluster file, so its changes must pass the rules of `apply`. They are checked for all nodes, because
 * the API may have no pods of the old machine.
 * @throws BootstrapError `refused`
 */
export async function rejectHarmfulSettings(
  access: ReplacementAccess,
  directory: RenderedCluster,
  observed: ObservedReplacement,
): Promise<void> {
  const { api, fileSets } = access;
  const { cluster } = directory.loaded;
  const context = { view: observed.objects, rendered: () => undefined, isRendered: () => false };
  const nodes = fileSets.map((fileSet) => buildNodeApiView(fileSet, context));
  const upgrade = await rejectHarmfulChanges(nodes, new Set(fileSets.map(({ node }) => node)), context);
  if (upgrade) {
    const message = `the cluster runs ${upgrade.from}, but the cluster file has ${cluster.version.text}`;
    throw new BootstrapError('refused', message, {
      hint: `set spec.kubernetesVersion to ${upgrade.from}. An upgrade to the next minor version needs SSH`,
    });
  }

  // the quota must fit the largest database: the new member copies that of the leader, which may be any member by then
  const dbSize = Math.max(...observed.view.members.map((member) => member.dbSize ?? 0));
  const way = 'restore the encryption settings that the other nodes run with. Changing them needs SSH';
  rejectAll([
    ...(await networkRejections(api, cluster.networking)),
    ...(await firewallRejections(api, cluster, { replaced: access.node })),
    ...quotaRejections(access.node, runningWith(observed.fileSet), dbSize),
    ...(await findEncryptionChanges(access, directory, observed)).map((what) => ({
      field: 'spec.encryption',
      what,
      way,
    })),
  ]);
}

/**
 * How the encryption settings of the new machine would conflict with those of the other API servers. The API does not show
 * their keys, so this compares with the last applied state that it records, and with the objects in etcd.
 */
async function findEncryptionChanges(
  access: ReplacementAccess,
  directory: RenderedCluster,
  observed: ObservedReplacement,
): Promise<readonly string[]> {
  const { api, store, signal } = access;
  const { rendered } = directory;
  const { cluster } = directory.loaded;
  const desired = providersIn(observed.fileSet, runningWith(observed.fileSet));
  const journal = readJournal(store);
  // a key rotation needs no check, because the files of each phase work with those of the previous phase
  if (!desired.size || journal?.encryption) return [];

  const changes: string[] = [];
  const { generations } = await readApiRecord(api);
  const isRecorded = endsWithState(generations, new Set([...rendered.trust.trust, ...rosterOf(cluster)]));
  if (cluster.encryption.length && generations.length && !journal && !isRecorded)
    changes.push('the keys or the encrypted resources differ from those that were last applied');

  const { client } = otherVoter(access, observed);
  for (const [resource, providers] of desired) {
    const stored = await storedWith(client, resource, rootOf(cluster), { signal });
    changes.push(...compareWithStored(resource, providers, [...stored.keys()]));
  }
  return changes;
}

/** Why an API server with these providers, of which the first one encrypts, cannot share a resource with the others. Pure. */
export function compareWithStored(
  resource: string,
  providers: readonly Provider[],
  stored: readonly Provider[],
): readonly string[] {
  const unreadable = stored.filter((provider) => !providers.includes(provider));
  if (unreadable.length)
    return [`the new machine could not read ${resource} that are stored with ${unreadable.join(', ')}`];

  const [writer = ''] = providers;
  if (!stored.length || stored.includes(writer)) return [];
  return [
    `the other nodes have stored no ${resource} with ${writer}, so they may be unable to read them. If they use it, update one of these objects`,
  ];
}

/**
 * A check of `nodes replace --user-data` (see prepare.ts): the new machine must not bring settings that would break the
 * running cluster.
 */

import type { RenderedCluster } from '../../../directory/cluster-directory.ts';
import { rosterOf } from '../../../directory/write/certificates.ts';
import { storedWith } from '../../../health/etcd/stored-encryption.ts';
import { readApiRecord } from '../../../health/state/generations.ts';
import { endsWithState } from '../../../pki/records/generation.ts';
import { readJournal } from '../../../pki/rotation/overlay.ts';
import { observeFirewalls } from '../../../rollout/evidence/firewalls.ts';
import { readNetwork } from '../../../rollout/evidence/network-objects.ts';
import type { Replacement } from '../../../rules/new-machines.ts';
import { providersIn } from '../../../rules/own-keys.ts';
import { rejectAll } from '../../../rules/reject-changes.ts';
import { findRejections } from '../../../rules/rules.ts';
import { runningWith } from '../../../rules/running.ts';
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
  const { cluster } = directory.config;
  const context = { view: observed.objects, rendered: () => undefined, isRendered: () => false };
  const nodes = fileSets.map((fileSet) => buildNodeApiView(fileSet, context));
  const upgrade = await rejectHarmfulChanges(nodes, new Set(fileSets.map(({ node }) => node)), context);

  const replacement: Replacement = {
    node: access.node,
    wanted: runningWith(observed.fileSet),
    upgrade: upgrade && { from: upgrade.from, to: cluster.version.text },
    dbSize: Math.max(...observed.view.members.map((member) => member.dbSize ?? 0)),
    ...(await observeEncryption(access, directory, observed)),
  };
  const network = await readNetwork(api, cluster.networking);
  const firewalls = await observeFirewalls(api, cluster, { replaced: access.node });
  rejectAll(await findRejections('user-data', { replacement, network, firewalls }));
}

/**
 * Collects the evidence that the new API server can read the encrypted objects in etcd. The API does not show the keys of
 * the other API servers, so this returns:
 * - `isRecorded`: false if the keys and nodes of this directory differ from the last applied state that the API records
 * - `resources`: for each encrypted resource, the desired providers, and those that its objects in etcd are stored with
 */
async function observeEncryption(
  access: ReplacementAccess,
  directory: RenderedCluster,
  observed: ObservedReplacement,
): Promise<Pick<Replacement, 'isRecorded' | 'resources'>> {
  const { api, store, signal } = access;
  const { rendered } = directory;
  const { cluster } = directory.config;
  const desired = providersIn(observed.fileSet, runningWith(observed.fileSet));
  const journal = readJournal(store);
  // a key rotation needs no check, because the files of each phase work with those of the previous phase
  if (!desired.size || journal?.encryption) return { isRecorded: true, resources: [] };

  const { generations } = await readApiRecord(api);
  // a comparison needs encryption in the cluster file, a record in the API, and no rotation in progress (`journal`)
  const isComparable = cluster.encryption.length > 0 && generations.length > 0 && !journal;
  const isRecorded =
    !isComparable || endsWithState(generations, new Set([...rendered.trust.trust, ...rosterOf(cluster)]));

  const { client } = otherVoter(access, observed);
  const resources = [];
  for (const [resource, providers] of desired) {
    const stored = await storedWith(client, resource, rootOf(cluster), { signal });
    resources.push({ resource, providers, stored: [...stored.keys()] });
  }
  return { isRecorded, resources };
}

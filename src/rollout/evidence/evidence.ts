import { unreadableObjects } from '../../health/checks/upgrade-findings.ts';
import { listNodes } from '../../health/state/node-objects.ts';
import { apiAddress, type NetworkObjects, readSubnets } from '../../rules/network.ts';
import { isAlreadyInUse, type LiveChange } from '../../rules/rejection.ts';
import { findRejections, type GivenEvidence, type RuleRejection } from '../../rules/rules.ts';
import { ignoreBootstrapError } from '../../util/errors.ts';
import type { ClusterChange } from './cluster-change.ts';
import { type ObjectReader, readBalancers, readNetwork } from './network-objects.ts';

/**
 * Passes a change of the control plane to the rules in `src/rules`. They have no API client, so the facts that they
 * need (their "evidence") are read here.
 */

/** Gives the rules what `apply` observes of the control plane, etcd and the API. Rollbacks pass the same rules. */
export async function rejectionsOf(change: ClusterChange): Promise<readonly RuleRejection[]> {
  const live: LiveChange = {
    ...change,
    appliesObjects: change.networking !== undefined,
    async listNodes() {
      const listing = change.api().then((api) => api && listNodes(api));
      return (await listing.catch(ignoreBootstrapError)) ?? [];
    },
    async listUnreadable(minor) {
      const api = await change.api();
      return api ? unreadableObjects(api, minor) : [];
    },
  };
  const ofObjects = await evidenceOfObjects(change, change.networking && (await change.api()));
  return findRejections('apply', { processes: change, keys: change, live, ...ofObjects });
}

/**
 * The evidence for the rules about networks and load balancers.
 * @param api undefined if it is down
 */
export async function evidenceOfObjects(change: ClusterChange, api: ObjectReader | undefined): Promise<GivenEvidence> {
  const { networking, controlPlane, served } = change;
  if (!networking) return {};
  if (!api) return { network: networkInFlags(change, networking) };

  const getsBalancers = controlPlane.some(({ wanted, isRollback }) => wanted.hasOwnBalancer && !isRollback);
  const [network, balancers] = await Promise.all([
    readNetwork(api, networking),
    getsBalancers ? readBalancers(api, served) : undefined,
  ]);
  // if a kubelet already uses the desired DNS domain, the domain in the API is left out, so that the rules see no change
  const isDomainTaken = isAlreadyInUse(change, ({ kubelet }) => kubelet?.['clusterDomain'] === networking.dnsDomain);
  return { network: isDomainTaken ? { ...network, dnsDomain: undefined } : network, balancers };
}

/** Without an API, the address of the Service `kubernetes` is derived from the current flags of the API servers. */
function networkInFlags({ running }: ClusterChange, desired: NetworkObjects['desired']): NetworkObjects {
  const addresses = [...running.values()].map((each) => apiAddress(readSubnets(each).serviceSubnets));
  // if an API server already uses the desired address, there is no change to judge
  if (addresses.includes(apiAddress(desired.serviceSubnets))) return { desired };
  return { desired, serviceAddress: addresses.find(Boolean) };
}

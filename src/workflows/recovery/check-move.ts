/**
 * The checks before a "move": a recovery that gives control-plane nodes new addresses. It must not leave two clusters
 * running.
 */

import { endpointStatus, openEtcd } from '../../clients/etcd-client.ts';
import { addressesOf } from '../../health/checks/status/flannel.ts';
import { readyz } from '../../health/components/component-health.ts';
import { credentials } from '../../health/connect/find-api.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { apiAt } from '../../health/endpoints/reach.ts';
import { desiredMember, type Move, moveText } from '../../health/etcd/data/addresses.ts';
import { questionsFor } from '../../health/preflight/probes.ts';
import { formatHostPort, type HostPort, parseEtcdUrl, sameAddress } from '../../kubernetes/values/addresses.ts';
import type { Reach } from '../../machines/transport.ts';
import { etcdSetting } from '../../render/manifests/process.ts';
import { securePort } from '../../render/view/common.ts';
import { lacksQuorumAfter, surveyMove } from '../../rollout/evidence/addresses.ts';
import { survey } from '../../rollout/survey.ts';
import { runningWith } from '../../rules/running.ts';
import { type Connections, refreshAll } from '../../session/connections.ts';
import type { ConnectedCluster } from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { nothingChanged } from '../../util/changed.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { readBegunMove } from './move-files.ts';

/** Timeout in seconds for each old address. */
const PROBE_SECONDS = 5;

/**
 * Checks that the cluster does not still run at its old addresses, as it would if the new machines are clones. These may be in a separate
 * network, so it connects both from here and from each node. It also probes the API, because firewalls often block etcd.
 * @throws BootstrapError `refused` if an etcd member of this cluster has a leader at an old address, or an API server is ready there
 *   or at the endpoint
 */
export async function rejectOldQuorum({ cluster, rendered, connections }: ConnectedCluster, move: Move): Promise<void> {
  const { identities } = rendered;
  const { controlPlane, signal } = connections;
  const options = { seconds: PROBE_SECONDS, signal };
  const pair = identities.nodes.get(controlPlane[0]?.name ?? '')?.get('etcd/healthcheck-client');
  const etcdCredentials = credentials(identities, 'etcd', pair);

  const hasLeader = async (reach: Reach, { host, scheme }: { host: string; scheme: string }) => {
    const tls = scheme === 'https' && etcdCredentials ? { ...etcdCredentials, identity: host } : undefined;
    const etcd = openEtcd({ what: `etcd at ${host}`, reach, tls });
    // etcd reports the ID 0 if there is no leader
    return (await endpointStatus(etcd, options).finally(() => etcd.close())).leaderId !== '0';
  };

  const isReady = async (reach: Reach, place: HostPort) => {
    const api = await apiAt(place, async () => reach, identities);
    return (await readyz(api, options).finally(() => api.close())).ok;
  };

  // runs the check from this machine (`undefined`) and from each node; each result is `[place]` on success, and otherwise empty
  const probe = <Place extends HostPort>(place: Place, check: (reach: Reach, place: Place) => Promise<boolean>) =>
    [undefined, ...controlPlane].map(async (node) => {
      try {
        const reach = node ? await connections.forwardFrom(node.name, place) : { host: place.host, port: place.port };
        return (await check(reach, place)) ? [formatHostPort(place)] : [];
      } catch (error) {
        if (signal.aborted || !(error instanceof BootstrapError)) throw error;
        return [];
      }
    });

  const apiPorts = [...new Set(cluster.controlPlaneNodes.map(securePort))];
  // addresses that are still in the cluster file are skipped, because those members are observed directly
  const desiredUrls = controlPlane.flatMap((node) => desiredMember(node)?.clientUrls ?? []);
  const oldAddressProbes = move.clientUrls
    .filter((url) => !desiredUrls.includes(url))
    .flatMap((url) => {
      const { scheme = '', host = '', port } = parseEtcdUrl(url) ?? {};
      if (port === undefined) return [];
      return [
        ...probe({ scheme, host, port }, hasLeader),
        ...apiPorts.flatMap((port) => probe({ host, port }, isReady)),
      ];
    });

  const endpoints = [...(cluster.endpoint ? [cluster.endpoint] : []), ...(identities.endpoints?.former ?? [])];
  const endpointProbes = endpoints.flatMap((place) => probe(place, isReady));
  const [atMembers, atEndpoints] = await Promise.all([placesFoundBy(oldAddressProbes), placesFoundBy(endpointProbes)]);

  // an endpoint that works proves nothing if the new machines have a quorum themselves: it may lead to them
  const leadToOldMachines = atEndpoints.length > 0 && !(await hasOwnQuorum(connections));
  const places = [...new Set(leadToOldMachines ? [...atMembers, ...atEndpoints] : atMembers)];
  if (!places.length) return;

  const message = `the cluster still has a quorum at its old addresses (${listed(places)}), so ${nothingChanged()}`;
  throw new BootstrapError('refused', message, {
    hint: 'if the new machines are clones, a move would create a second cluster. Shut the old machines down, and run this command again; or set the previous addresses in the cluster file again',
  });
}

const placesFoundBy = async (probes: readonly Promise<string[]>[]) => (await Promise.all(probes)).flat();

/** Whether the listed nodes have a quorum. If they do not, an endpoint that works leads to other machines. */
async function hasOwnQuorum(connections: Connections): Promise<boolean> {
  await refreshAll(connections);
  return (await connections.observer.cluster()).etcd.healthy.size > 0;
}

/**
 * For `etcd restore`, which starts each member with its installed manifest.
 * @throws BootstrapError `refused` if one has a new address
 */
export async function rejectMovedMembers({ controlPlane, observer }: Connections): Promise<void> {
  const all = { controlPlane, nodes: controlPlane.map(({ name }) => name), hasOwnEtcd: true };
  const found = await survey(all, observer);
  const move = await surveyMove(all, found);
  const begun = await readBegunMove(controlPlane, found);
  if (!move && !begun) return;

  const keepsQuorum = move && !begun && !(await lacksQuorumAfter(move, all, found));
  const command = keepsQuorum ? 'apply' : 'recover';
  throw new BootstrapError('refused', move ? moveText(move) : 'a move to new addresses was interrupted', {
    hint: `run ${suggest(`bootstrap ${command}`)} first`,
  });
}

/** @throws BootstrapError `refused` if etcd could not listen at the new address of a node */
export async function rejectMissingAddresses({ cluster, connections }: ConnectedCluster): Promise<void> {
  const check = async ({ name, node, fileSet, recheck }: ManagedNode) => {
    const etcd = runningWith(fileSet).processes.get('etcd');
    const urls = etcd ? etcdSetting(etcd, 'listen-peer-urls') : undefined;
    const hosts = (urls ?? '').split(',').map((url) => parseEtcdUrl(url)?.host);
    const needed = node.addresses.find((address) => hosts.some((host) => host && sameAddress(host, address)));
    if (needed === undefined) return;

    const actualAddresses = addressesOf(await recheck('recheck', questionsFor(cluster, node, []))).map(
      ({ address }) => address,
    );
    if (!actualAddresses.length || actualAddresses.some((address) => sameAddress(address, needed))) return;

    throw new BootstrapError('refused', `it does not have the address ${needed}, but ${listed(actualAddresses)}`, {
      node: name,
      hint: 'correct its addresses in the cluster file, or give the machine that address',
    });
  };

  await Promise.all(connections.controlPlane.map(check));
}

/** Finds "outsiders": workers that the cluster file does not list, and that have registered an address in the wrong network. */

import { listPodsOn, messageOf } from '../../../clients/api-client.ts';
import { failureIn } from '../../../clients/probe-error.ts';
import { allNodes, type Cluster } from '../../../config/cluster.ts';
import { asText, at } from '../../../config/tree.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import type { Node } from '../../../kubernetes/api/objects.ts';
import { isReady, isServing, namespaceOf, nodeAddresses, PATHS } from '../../../kubernetes/api/objects.ts';
import { type Cidr, cidrsIn, contains, isAddress, networkOf } from '../../../kubernetes/values/addresses.ts';
import { poolOf } from '../../../rules/pools.ts';
import { oneLine } from '../../../util/text.ts';
import type { NetworkInput, NodeNetwork } from './probe.ts';
import { podTraffic } from './traffic.ts';

/** A worker that has chosen its own address, outside the network of the listed nodes. */
export interface Outsider {
  readonly node: string;
  readonly address: string;
  readonly pool: string | undefined;
  /** The network of the listed nodes. */
  readonly network: string;
}

/** At most this many workers are tested through the API. The others of a pool have the same problem. */
const MAX_TESTED = 3;

/**
 * Finds the outsiders whose pods cannot be reached. Other networks are common, and work if they are routed. Never throws.
 * @param probed the results of the listed nodes
 */
export async function findOutsiders(input: NetworkInput, probed: readonly NodeNetwork[]): Promise<readonly Outsider[]> {
  const candidates = outsidersOf(input.cluster, input.objects);
  /** The result of each listed node's connection to this worker: an error, or '' if it has worked. */
  const errorsOf = ({ node }: Outsider) => probed.flatMap(({ pods }) => pods.get(node) ?? []);
  // If every probed node also fails to reach a listed node, the workers' addresses are not the cause.
  const listed = allNodes(input.cluster).map(({ name }) => name.toLowerCase());
  const areListedCutOff = probed.every(({ pods }) => listed.some((name) => pods.get(name)));
  if (probed.length && areListedCutOff) return [];

  const failed = candidates.filter((each) => errorsOf(each).length > 0 && errorsOf(each).every(Boolean));
  if (!input.testsThroughApi) return failed;

  const untested = candidates.filter((each) => !errorsOf(each).length);
  // one worker of each pool comes first
  const firstOfPools = new Map(untested.toReversed().map((each) => [each.pool, each])).values();
  const sample = [...new Set([...firstOfPools, ...untested])].slice(0, MAX_TESTED);
  const results = await Promise.all(sample.map(({ node }) => isCutOff(input, node)));
  return [...failed, ...sample.filter((_, i) => results[i])];
}

function outsidersOf(cluster: Cluster, objects: readonly Node[]): readonly Outsider[] {
  const listed = allNodes(cluster);
  const names = new Set(listed.map(({ name }) => name.toLowerCase()));
  const network = networkOf(listed.map(({ addresses: [first] }) => first));
  if (!network) return [];

  const rangesOf = (pool = ''): readonly Cidr[] =>
    cidrsIn(asText(at(cluster.spec, ['nodeGroups', pool, 'nodeSubnet'])) ?? '');
  return objects.flatMap((object) => {
    const [address = ''] = nodeAddresses(object, 'InternalIP', 'ExternalIP');
    if (names.has(nameOf(object)) || !isReady(object) || !isAddress(address) || contains(network, address)) return [];

    const pool = poolOf(object);
    // an address in the `nodeSubnet` of its pool is what the user has asked for
    if (rangesOf(pool).some((range) => contains(range, address))) return [];
    return { node: oneLine(nameOf(object), 253), address, pool, network: network.text };
  });
}

/** No pod is expected to listen here, so that no application gets a request. A refusal shows that packets arrive. */
const CLOSED_PORT = 1;

/** Whether an API server gets no response from a pod on this node. False if that cannot be tested. */
async function isCutOff({ api, signal }: NetworkInput, node: string): Promise<boolean> {
  const pods = await listPodsOn(api, node, signal).catch(() => []);
  const pod = pods.find((each) => isServing(each) && !each.spec?.hostNetwork);
  if (!pod) return false;

  const path = `${PATHS.pods.named(namespaceOf(pod), nameOf(pod))}:${CLOSED_PORT}/proxy/`;
  const isSilent = await api.request('GET', path, { seconds: 4, fresh: true, signal }).then(
    (answer) => answer.status >= 500 && /i\/o timeout|no route to host|network is unreachable/.test(messageOf(answer)),
    (error: unknown) => failureIn(error).problem === 'timeout',
  );
  // silence proves nothing if a network policy may drop the connection
  return isSilent && !(await podTraffic(api, signal).to([pod]));
}

import { allNodes, type Cluster, type ClusterNode } from '../config/cluster.ts';
import { below } from '../util/json.ts';

/**
 * Predicates on two versions of a cluster file, for `concerns` in `rules.ts`. A review (`plan --base`) has no running
 * cluster, so it uses them to list the rules that it cannot decide.
 */

/** Kinds of edits of the cluster file whose harm only the running cluster shows. */
type Edit = (before: Cluster, after: Cluster) => boolean;

const changes =
  (valueIn: (cluster: Cluster) => unknown): Edit =>
  (before, after) =>
    JSON.stringify(valueIn(before)) !== JSON.stringify(valueIn(after));

export const changesMinor = changes(({ version }) => version.minor);

export const changesEndpoint = changes(({ endpoint, loadBalancer }) => [
  endpoint?.host,
  endpoint?.port,
  loadBalancer.type === 'local',
]);

export const addsOwnBalancers: Edit = (before, after) =>
  before.loadBalancer.type !== 'local' && after.loadBalancer.type === 'local';

export const movesOnlyNode: Edit = (before, after) =>
  before.controlPlaneNodes.length === 1 &&
  before.controlPlaneNodes[0]?.addresses[0] !== after.controlPlaneNodes[0]?.addresses[0];

/** Whether firewalls admit other sources, or must admit a new address. */
export const changesSources: Edit = (before, after) => {
  if (!before.networking.firewallSources && !after.networking.firewallSources) return false;
  if (changes(({ networking }) => networking.firewallSources)(before, after)) return true;

  const known = new Set(allNodes(before).flatMap(({ addresses }) => addresses));
  return allNodes(after).some(({ addresses }) => addresses.some((address) => !known.has(address)));
};

export const changesThresholds: Edit = (before, after) =>
  allNodes(after).some((node) => {
    const earlier = allNodes(before).find(({ name }) => name === node.name);
    return earlier !== undefined && thresholdsOf(earlier) !== thresholdsOf(node);
  });

const thresholdsOf = ({ kubelet }: ClusterNode): string =>
  JSON.stringify([
    below(kubelet.config, 'evictionHard'),
    kubelet.extraArgs.filter(({ name }) => name === 'eviction-hard').map(({ values }) => values),
  ]);

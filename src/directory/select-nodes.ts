import { allNodes, type Cluster, type ClusterNode, nodeNames } from '../config/cluster.ts';
import { BootstrapError } from '../util/errors.ts';
import { shellQuoted } from '../util/posix-quote.ts';
import { didYouMean } from '../util/text.ts';

/** Resolves the node names of the command line against the cluster file. */

/**
 * The control-plane node or worker with this name.
 * @throws BootstrapError `usage` with the most similar name
 */
export function nodeNamed(cluster: Cluster, name: string): ClusterNode {
  const nodes = allNodes(cluster);
  const node = nodes.find((each) => each.name === name);
  if (node) return node;

  const names = nodes.map((each) => each.name);
  throw new BootstrapError('usage', `node ${JSON.stringify(name)} does not exist`, {
    hint: didYouMean(name, names) ?? `nodes: ${names.join(', ')}`,
  });
}

/** The nodes selected with `--node`, in the order of the cluster file; default: all nodes, including workers. */
export function chosenNodes(cluster: Cluster, names: readonly string[] | undefined): ReadonlySet<string> {
  const given = names?.map((name) => nodeNamed(cluster, name).name) ?? [];
  return new Set(nodeNames(cluster).filter((name) => !given.length || given.includes(name)));
}

/** The nodes of a rollout. */
export interface NodeSelection {
  readonly chosen: ReadonlySet<string>;
  /** Nodes that must be reachable: chosen control-plane nodes, and workers selected by name. Other unreachable workers are skipped. */
  readonly needed: ReadonlySet<string>;
  /** Nodes that are checked: the chosen ones, and all control-plane nodes if one of them is chosen, because they depend on each other. */
  readonly machines: ReadonlySet<string>;
}

/** @param names from `--node` */
export function selectNodes(cluster: Cluster, names: readonly string[] | undefined): NodeSelection {
  const chosen = chosenNodes(cluster, names);
  const controlPlane = cluster.controlPlaneNodes.map(({ name }) => name);
  const chosenControlPlane = controlPlane.filter((name) => chosen.has(name));
  const workers = cluster.workers.map(({ name }) => name).filter((name) => chosen.has(name));

  const needed = names?.length ? chosen : new Set(chosenControlPlane);
  const machines = new Set(chosenControlPlane.length ? [...controlPlane, ...workers] : workers);
  return { chosen, needed, machines };
}

/** ` --node cp1 --node cp2`, or nothing for all nodes. */
export const nodeOptions = (nodes: readonly string[] | undefined): string =>
  (nodes ?? []).map((node) => ` --node ${shellQuoted(node)}`).join('');

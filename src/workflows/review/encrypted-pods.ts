/** For `plan --base` (see review.ts): handles the user's static pods whose manifests are stored encrypted. */

import { allNodes, type Cluster, type ClusterNode } from '../../config/cluster.ts';
import { asText, at, type Tree } from '../../config/tree.ts';
import type { PlanPart } from '../../rollout/plan/types.ts';
import { sameJson } from '../../util/json.ts';
import { count, textsByName } from '../../util/text.ts';

type Entry = ClusterNode['staticPods'][number];

const nameOf = ({ source }: Entry): string => asText(at(source.at as Tree, ['source']))?.replace(/\.age$/, '') ?? '';

/**
 * A review decrypts nothing, so it only knows which encrypted manifests change on which nodes.
 * @returns also both clusters without the manifests that are encrypted in one of them
 */
export function compareEncryptedPods(base: Cluster, head: Cluster, chosen: ReadonlySet<string>) {
  const entries = [base, head].flatMap(allNodes).flatMap(({ staticPods }) => staticPods);
  const names = new Set(entries.filter(({ source }) => source.encrypted).map(nameOf));

  // by node: everything about the entries for this manifest that can be compared without decrypting it
  const stateOn = (cluster: Cluster, name: string) =>
    new Map(
      allNodes(cluster).map((node) => [
        node.name,
        node.staticPods
          .filter((entry) => nameOf(entry) === name)
          .map(({ source, isStopped }) => [
            String(source.encrypted?.content),
            source.via,
            asText(source.name) ?? '',
            isStopped,
          ]),
      ]),
    );
  const changes = [...names].flatMap((source) => {
    const [before, after] = [stateOn(base, source), stateOn(head, source)];
    const nodes = [...chosen].filter((node) => !sameJson(before.get(node) ?? [], after.get(node) ?? []));
    return nodes.length ? [{ source, nodes }] : [];
  });

  const rows = textsByName(
    changes.flatMap(({ source, nodes }) => nodes.map((node) => [`the pods of ${source}.age change`, node] as const)),
  );
  const summary = [`${count(changes.length, 'encrypted manifest')} changed`];
  const parts: readonly PlanPart[] = changes.length
    ? [{ label: 'encrypted', rows, summary, restarts: ['unknown'], data: { encryptedPods: changes } }]
    : [];

  const withoutThem = (cluster: Cluster): Cluster => {
    const change = (node: ClusterNode) => ({
      ...node,
      staticPods: node.staticPods.filter((entry) => !names.has(nameOf(entry))),
    });
    return {
      ...cluster,
      controlPlaneNodes: cluster.controlPlaneNodes.map(change),
      workers: cluster.workers.map(change),
    };
  };
  return names.size ? { base: withoutThem(base), head: withoutThem(head), parts } : { base, head, parts };
}

import type { CheckedCluster } from '../../directory/load/load-cluster.ts';
import type { ApiView } from '../../health/state/through-api.ts';
import { readManifest } from '../../kubernetes/api/manifest.ts';
import { nodeNameOf, PATHS } from '../../kubernetes/api/objects.ts';
import { describeRestartRisks } from '../../kubernetes/kubelet/restart-risks.ts';
import type { NodeFile, NodeFiles } from '../../node-files/node-files.ts';
import { clusterObjects } from '../../render/cluster/cluster-objects.ts';
import { objectName } from '../../render/cluster/object.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import type { Rejection } from '../../rules/rejection.ts';
import { findRejections, previewRejections } from '../../rules/rules.ts';
import { readerOf, readSettings } from '../../rules/settings.ts';
import { findUpgradeSpan } from '../../rules/upgrade-notes.ts';
import type { ReaderContext } from '../../session/reader.ts';
import { type Json, textAt } from '../../util/json.ts';

/**
 * Helpers of `plan --kubeconfig` (`plan-through-api.ts`). They run the rules of `src/rules` on what the API shows. Their main
 * purpose is to find the changes that only `apply` can make, because they need more than copying files to the nodes.
 */

interface NodeInApi {
  readonly wanted: NodeFiles;
  /** Its current files, as far as they are known. */
  readonly files: readonly NodeFile[];
}

/** The nodes that have a mirror pod of etcd. */
export function etcdNodesIn({ pods }: ApiView): readonly string[] {
  const nodes = new Set([...pods.values()].map(nodeNameOf));
  return [...nodes].filter((node) => pods.has(`etcd-${node}`));
}

export const kubeletVersionsIn = ({ nodes }: ApiView): ReadonlyMap<string, string> =>
  new Map([...nodes].map(([name, node]) => [name, node.status?.nodeInfo?.kubeletVersion ?? '']));

const KUBELET_CONFIG = 'ConfigMap kube-system/kubelet-config';

/**
 * Finds new kubelet settings that need a drain. The current settings come from the ConfigMap `kubelet-config`, because `nodes/`
 * may already have the new ones.
 */
export async function compareKubeletConfig(
  config: CheckedCluster,
  { api, identities }: ReaderContext,
  { objects }: Plan,
): Promise<readonly Rejection[]> {
  if (!objects?.some(({ kind, object }) => kind === 'change' && object === KUBELET_CONFIG)) return [];

  const applied = await api.get(PATHS.configMaps.named('kube-system', 'kubelet-config'));
  const desired = clusterObjects(config.cluster, identities, config.context).objects.find(
    (each) => objectName(each) === KUBELET_CONFIG,
  );

  const setupIn = (configMap: Json | undefined) => ({ kubelet: readManifest(textAt(configMap, 'data', 'kubelet')) });
  // `node` is only the prefix of the messages, and these settings apply to all nodes
  const sharedKubelet = { node: 'on each node', now: setupIn(applied), wanted: setupIn(desired?.data) };
  return findRejections('copy', { sharedKubelet });
}

const compareNodes = (nodes: readonly NodeInApi[], chosen: ReadonlySet<string>) =>
  nodes.map(({ wanted, files }) => ({
    node: wanted.node,
    now: readSettings(readerOf({ files })),
    wanted: readSettings(readerOf(wanted)),
    isChosen: chosen.has(wanted.node),
  }));

/** The warnings about new kubelet settings that harm some nodes. */
export const listRestartRisks = (nodes: readonly NodeInApi[], chosen: ReadonlySet<string>): readonly string[] =>
  describeRestartRisks(compareNodes(nodes, chosen));

export const findUpgradeIn = (nodes: readonly NodeInApi[], chosen: ReadonlySet<string>) =>
  findUpgradeSpan(compareNodes(nodes, chosen).filter(({ isChosen }) => isChosen));

/** Judges the changes of etcd's members and of the machines. See {@link previewRejections}. */
export function previewMachineChanges(nodes: readonly NodeInApi[], chosen: ReadonlySet<string>, view: ApiView) {
  const nodeObjects = [...view.nodes.values()];
  const comparison = { nodes: compareNodes(nodes, chosen), members: etcdNodesIn(view), isInstalled: true, nodeObjects };
  return previewRejections({ members: comparison, machines: comparison });
}

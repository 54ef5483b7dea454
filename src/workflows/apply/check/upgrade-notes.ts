import type { Cluster, ClusterNode } from '../../../config/cluster.ts';
import { poolWorkers } from '../../../directory/pools.ts';
import type { Workspace } from '../../../directory/workspace.ts';
import { readEvidence } from '../../../health/checks/upgrade-evidence.ts';
import type { NodeFiles } from '../../../node-files/node-files.ts';
import { runningWith } from '../../../rules/running.ts';
import { describeNotes, type NodeSetup, selectNotes, type UpgradeSpan } from '../../../rules/upgrade-notes.ts';
import { isMap } from '../../../util/json.ts';

interface UpgradedCluster {
  readonly workspace: Workspace;
  readonly cluster: Cluster;
  /** The desired files of all nodes. */
  readonly fileSets: readonly NodeFiles[];
}

/**
 * The urgent upgrade notes of Kubernetes that concern this cluster, as warnings and notes of a plan.
 * @param running the running cluster, if the command can read it
 */
export async function listUpgradeNotes(
  span: UpgradeSpan | undefined,
  { workspace, cluster, fileSets }: UpgradedCluster,
  running: Parameters<typeof readEvidence>[1] = { api: undefined },
): Promise<ReturnType<typeof describeNotes>> {
  if (!span) return describeNotes([]);

  const setups = new Map<string, NodeSetup>(fileSets.map((fileSet) => [fileSet.node, runningWith(fileSet)]));
  for (const worker of await poolWorkers(workspace, cluster))
    setups.set(`the pool ${worker.group}`, setupOfPool(worker));

  const selected = selectNotes(span, setups);
  const kinds = selected.flatMap(({ evidence }) => evidence ?? []);
  return describeNotes(selected, await readEvidence(kinds, running));
}

/**
 * The kubelet settings of a pool's workers. They come from the cluster file, because pools have no rendered files in `nodes/`.
 */
function setupOfPool({ kubelet: { config, extraArgs } }: ClusterNode): NodeSetup {
  const flags = extraArgs.flatMap(({ name, values }) => (values ? [[name, values] as const] : []));
  return { processes: new Map(), kubelet: isMap(config) ? config : undefined, kubeletFlags: new Map(flags) };
}

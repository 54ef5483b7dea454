import { containerdDirectories, describeMove } from '../../../changes/containerd.ts';
import { rejectAll } from '../../../changes/reject-changes.ts';
import type { Rejection } from '../../../changes/rejection.ts';
import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { hasRunningContainer } from '../../../health/pods/verdict.ts';
import { restartsRuntime } from '../../../rollout/plan/has-changes.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import type { Task } from '../task.ts';

/** Rejects settings with which containerd would forget its containers. They would keep running next to new ones, also after a rollback. */
export const rejectMovedContainerdDirs: Task = async ({ changing }) => {
  const restarting = changing.filter(({ plan }) => restartsRuntime(plan));
  const rejections = await mapConcurrent(restarting, ({ node }) => findMovedContainerdDirs(node));
  rejectAll(rejections.flat());
  return undefined;
};

export async function findMovedContainerdDirs({
  name,
  agent,
  fileSet,
}: Pick<ManagedNode, 'name' | 'agent' | 'fileSet'>): Promise<readonly Rejection[]> {
  const records = await agent.runtimePlaces();
  // `running`: what containerd uses now. `changed`: what bootstrap's files set. `machine`: the value without those files
  const directoryIn = (source: 'running' | 'changed' | 'machine', key: string) => {
    const [, directory] = records(source).findLast(([each]) => each === key) ?? [];
    return directory;
  };

  const desired = containerdDirectories(fileSet.files.map(({ path, content }) => [path, content]));
  const moves = desired.flatMap(({ key, own: fromClusterFile }) => {
    // a setting that is removed from the cluster file returns to the machine's own value
    if (fromClusterFile === undefined && directoryIn('changed', key) === undefined) return [];
    return describeMove(key, directoryIn('running', key), fromClusterFile ?? directoryIn('machine', key));
  });
  if (!moves.length) return [];

  const { pods } = await agent.runtimePods();
  if (!pods.some(hasRunningContainer)) return [];
  return moves.map((move) => ({ field: 'spec.containerd', what: `${name}: ${move}, while pods run there` }));
}

import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { hasRunningContainer } from '../../../health/pods/verdict.ts';
import { restartsRuntime } from '../../../rollout/plan/has-changes.ts';
import { rejectAll } from '../../../rules/reject-changes.ts';
import type { Rejection } from '../../../rules/rejection.ts';
import { findRejections } from '../../../rules/rules.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import type { Task } from '../task.ts';

/** Rejects settings that move containerd's directories while containers run: after its restart, it would no longer know them. */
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
  const directoryIn = (source: 'running' | 'changed' | 'machine', key: string) => {
    const [, directory] = records(source).findLast(([each]) => each === key) ?? [];
    return directory;
  };

  const contents = fileSet.files.map(({ path, content }) => [path, content] as const);
  const runsContainers = async () => (await agent.runtimePods()).pods.some(hasRunningContainer);
  return findRejections('apply', { containerd: { node: name, contents, directoryIn, runsContainers } });
}

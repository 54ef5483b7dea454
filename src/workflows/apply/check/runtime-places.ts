import { parse } from 'smol-toml';
import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { hasRunningContainer } from '../../../health/pods/verdict.ts';
import { CONTAINERD_DIR } from '../../../render/layout.ts';
import { rejectAll } from '../../../rollout/changes/reject-changes.ts';
import type { Rejection } from '../../../rollout/changes/rejection.ts';
import { restartsRuntime } from '../../../rollout/plan/has-changes.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { type Json, textAt } from '../../../util/json.ts';
import type { Task } from '../task.ts';

/** The settings that tell containerd where its containers are, by their key. */
const CONTAINERD_DIR_SETTINGS = {
  root: ['root'],
  state: ['state'],
  root_path: ['plugins', 'io.containerd.snapshotter.v1.overlayfs', 'root_path'],
} as const;

/** Rejects settings with which containerd would forget its containers. They would keep running next to new ones, also after a rollback. */
export const rejectMovedContainerdDirs: Task = async ({ changing }) => {
  const restarting = changing.filter(({ plan }) => restartsRuntime(plan));
  rejectAll((await mapConcurrent(restarting, ({ node }) => findMovedContainerdDirs(node))).flat());
  return undefined;
};

export async function findMovedContainerdDirs({
  name,
  agent,
  fileSet,
}: Pick<ManagedNode, 'name' | 'agent' | 'fileSet'>): Promise<readonly Rejection[]> {
  const settings = fileSet.files
    .filter(({ path }) => path.startsWith(`${CONTAINERD_DIR}/`) && path.endsWith('-user.toml'))
    .map(({ content }) => parse(content.toString(), { integersAsBigInt: true }) as Json);
  const records = await agent.runtimePlaces();
  const found = (word: string, key: string) => records(word).findLast(([each]) => each === key)?.[1];
  const plain = (path = '') => path.replace(/^\/var\/run\//, '/run/').replace(/\/+$/, '');
  const moves = Object.entries(CONTAINERD_DIR_SETTINGS).flatMap(([key, path]) => {
    const own = settings.map((each) => textAt(each, ...path)).findLast(Boolean);
    // a removed setting returns to that of the machine
    if (own === undefined && found('changed', key) === undefined) return [];
    const [from, to] = [plain(found('running', key)), plain(own ?? found('machine', key))];
    return from === to ? [] : [`${key} would change from ${from || 'its default'} to ${to || 'its default'}`];
  });
  if (!moves.length || !(await agent.runtimePods()).pods.some(hasRunningContainer)) return [];
  return moves.map((move) => ({ field: 'spec.containerd', what: `${name}: ${move}, while pods run there` }));
}

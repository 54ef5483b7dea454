import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { takeSnapshot } from '../../backup/snapshot.ts';
import { SNAPSHOT_FOLDERS } from '../../backup/snapshot-files.ts';
import type { TaskInput } from '../input.ts';
import type { PlannedTask, Task } from '../task.ts';

/** Takes an etcd snapshot, if the change could damage the data. */
export function takeEtcdSnapshot(input: TaskInput): PlannedTask | undefined {
  if (!input.controlPlane?.endangersData) return undefined;
  return { run: ({ run }) => takeSnapshot(run, input) };
}

/** Like `takeEtcdSnapshot`, but only warns if the snapshot folder does not exist, instead of creating it. */
export const takeSnapshotIfDirExists: Task = (input) => {
  const folder = join(input.space.dir, SNAPSHOT_FOLDERS[0]);
  const planned = takeEtcdSnapshot(input);
  if (!planned || existsSync(folder)) return planned;
  const how = 'mount a volume there, or run `bootstrap etcd snapshot` before';
  return { warnings: [`no etcd snapshot is taken, because ${input.space.show(folder)} does not exist: ${how}`] };
};

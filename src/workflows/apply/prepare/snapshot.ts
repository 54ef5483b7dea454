import { takeSnapshot, takeSnapshotInPipeline } from '../../backup/automatic-snapshot.ts';
import type { Task } from '../task.ts';

/** Takes an etcd snapshot, if the change could damage the data. It belongs to the preparation, so that a failure changes nothing. */
const snapshotTask =
  (take: typeof takeSnapshotInPipeline): Task =>
  (input) =>
    input.controlPlane?.endangersData ? { run: ({ run }) => take(run, input) } : undefined;

export const takeEtcdSnapshot = snapshotTask(takeSnapshot);

/** The variant for `apply --frozen`. */
export const takeEtcdSnapshotInPipeline = snapshotTask(takeSnapshotInPipeline);

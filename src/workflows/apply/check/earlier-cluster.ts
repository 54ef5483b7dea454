import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { s3Of } from '../../../config/cluster.ts';
import { type Loss, rejectLosses } from '../../../directory/losses.ts';
import { VERSION_FILE } from '../../../directory/own-files.ts';
import { readLastReset } from '../../../pki/records/last-reset.ts';
import { openPlainStore } from '../../../pki/store.ts';
import { suggest } from '../../../util/advice.ts';
import { ignoreBootstrapError } from '../../../util/errors.ts';
import { scaled } from '../../../util/timeouts.ts';
import { beganEmpty, instanceIn, wasRemoved } from '../../backup/instances.ts';
import { listOwnSnapshots } from '../../backup/list-snapshots.ts';
import { bucketSettings, markObject, recordsOn } from '../../backup/upload-directory.ts';
import { defineTaskState } from '../change.ts';
import type { TaskInput } from '../input.ts';
import type { Task } from '../task.ts';

/**
 * Prevents a first `apply` from creating an empty cluster if the user should restore a lost one. The signs of an earlier cluster
 * are its snapshots, and its "mark": an object that each cluster leaves in the backup bucket.
 *
 * The "instance" is an ID that the nodes record when a cluster is created. It tells apart the backups of clusters that were
 * created one after the other from the same directory.
 */

/** `isUnread`: a new cluster is created, and its bucket could not be listed. */
const bucketState = defineTaskState(() => ({ isUnread: false }));

/** Seconds for listing the bucket, which may be reachable only from the nodes. */
const LISTING_SECONDS = 10;

const earlierCluster = (evidence: string): Loss => ({
  message: `this creates a new, empty cluster, although ${evidence}`,
  hint: `to get its data back, run ${suggest('bootstrap recover')} instead`,
});

/** False for a first `apply` that is resumed: it has passed these checks, and has recorded its instance. */
async function createsCluster({ controlPlane, config, connections, surveyed }: TaskInput): Promise<boolean> {
  if (controlPlane?.plan.mode !== 'first-boot' || config.cluster.etcd.kind !== 'local') return false;
  const facts = await recordsOn(connections.controlPlane, surveyed);
  // `reset --keep-data` has left the data, which etcd uses again
  if ([...surveyed.values()].some((each) => each.facts.etcdData.length)) return false;
  return !beganEmpty(instanceIn([...facts.values()]) ?? '');
}

const lastResetOf = ({ workspace }: TaskInput) => readLastReset(openPlainStore(workspace.dir));

/** Empty machines may be those of a lost cluster. Its backups block a first boot, unless the user has removed it with `reset`. */
export const checkForEarlierCluster: Task = async (input) => {
  if (!(await createsCluster(input))) return undefined;

  const signal = AbortSignal.any([input.signal, AbortSignal.timeout(scaled(LISTING_SECONDS) * 1000)]);
  const withoutProgress = { signal, step: <T>(_: string, work: () => Promise<T>) => work() };
  const { snapshots, failures } = await listOwnSnapshots(withoutProgress, input, input.connections);
  input.signal.throwIfAborted();

  const lastReset = lastResetOf(input);
  const newest = snapshots.findLast((snapshot) => !wasRemoved(snapshot, lastReset));
  const stop = (loss: Loss) => ({ losses: [loss], warnings: input.workspace.acceptsLosses ? [loss.message] : [] });
  if (newest) return stop(earlierCluster(`there are snapshots of an earlier one, such as ${newest.source}`));

  if (!failures.length || !s3Of(input.config.cluster)) return undefined;
  // The bucket could not be listed. VERSION_FILE shows that this directory has changed a cluster before, and no `reset` has
  // removed that cluster.
  if (!lastReset && existsSync(join(input.workspace.dir, VERSION_FILE)))
    return stop(earlierCluster('this directory has changed an earlier one, whose backups may be in the bucket'));

  // the warning is needed despite `checkMarkInBucket`: a cluster may have left no mark, and some providers cannot report one
  const warning = `this creates a new, empty cluster. The bucket cannot be read: to get a lost cluster back, run ${suggest('bootstrap recover')} instead`;
  return {
    warnings: lastReset ? [] : [warning],
    run: async ({ change }) => {
      bucketState(change).isUnread = true;
    },
  };
};

/**
 * The fallback if the bucket cannot be listed. That is so with the recommended access key, which can only find out whether an
 * object exists. This task must run just before the nodes record their instance, because it also leaves the mark of the new
 * cluster.
 */
export const checkMarkInBucket: Task = (input) => ({
  run: async ({ change }) => {
    if (!bucketState(change).isUnread || (await markBucket(input)) !== 'exists') return;
    rejectLosses(input.workspace, [earlierCluster('an earlier one has uploaded its backups to the bucket')]);
  },
});

/**
 * Leaves the mark of this cluster in the bucket.
 * @returns `exists` if the bucket already had the mark; undefined if it was written now, or could not be written
 */
export async function markBucket(input: TaskInput): Promise<'exists' | undefined> {
  const [node] = input.connections.controlPlane;
  if (!node) return undefined;

  const { name, content } = markObject(input);
  // an error is ignored here, because the later uploads of backups report a bucket that does not work
  const isNew = await node.agent
    .uploadOnce(name, [...bucketSettings(node), { path: 'data', content }])
    .catch(ignoreBootstrapError);
  return isNew === false ? 'exists' : undefined;
}

import { s3Of } from '../../../config/cluster.ts';
import { BUCKET_LOGIN, isBucketLogin } from '../../../pki/secrets/bucket-keys.ts';
import { parseTime } from '../../../session/time-option.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError, EXIT_STATUS } from '../../../util/errors.ts';
import { bytesInWords, count } from '../../../util/text.ts';
import { type Backup, pruneBackups } from '../../../workflows/backup/bucket.ts';
import { listSnapshots } from '../../../workflows/backup/list-snapshots.ts';
import type { CommonOptions, OptionsOf } from '../../command-parts.ts';
import type { ETCD_LOGIN_OPTIONS, ETCD_PRUNE_OPTIONS } from '../../definitions/etcd.ts';
import { storeLogin } from '../../login.ts';
import { table } from '../../output/format.ts';
import { confirm, consentFor } from '../../rollout/rollout-request.ts';
import { withRun } from '../../run.ts';
import { openCluster } from '../../workspace.ts';

/** `etcd snapshots`: lists the snapshots in the cluster directory, on the nodes and in the bucket. */
export async function etcdSnapshots(options: CommonOptions): Promise<number> {
  const opened = await openCluster(options, 'keep');
  const { io } = opened;
  const { snapshots, failures } = await withRun(io, { command: 'bootstrap etcd snapshots' }, (run) =>
    listSnapshots(run, opened),
  );

  const rows = snapshots.map(({ time, bytes, source }) => [time || 'unknown', bytesInWords(bytes), source]);
  const none = failures.length
    ? 'no snapshots found in the places that could be read'
    : `no snapshots found: ${suggest('bootstrap etcd snapshot')} takes one`;
  io.result({ snapshots, errors: failures.map(({ message }) => message) }, () =>
    rows.length ? table(['TIME', 'SIZE', 'SNAPSHOT'], rows) : none,
  );
  for (const { message, hint } of failures) {
    const warning = `the list is incomplete: ${message}`;
    io.warn(hint ? `${warning}\n  ${hint}` : warning);
  }
  return failures.length ? EXIT_STATUS.unreachable : 0;
}

/** `etcd prune`: deletes old backups from the bucket. */
export async function etcdPrune(options: OptionsOf<typeof ETCD_PRUNE_OPTIONS>): Promise<number> {
  const cutoff = Date.now() - parseTime('--older-than', options.olderThan);
  const opened = await openCluster(options, 'keep');
  const { io, workspace, cluster } = opened;
  if (!s3Of(cluster)) throw new BootstrapError('usage', 'the cluster file has no spec.etcd.backup.s3');

  const confirmDeletion = async (old: readonly Backup[]) => {
    if (options.dryRun) return false;
    // the set of nodes is empty, because pruning changes no node
    await confirm(
      io,
      `Delete ${summary(old)} from the bucket?`,
      consentFor(workspace, cluster, new Set(), options.yes),
    );
    return true;
  };
  const old = await withRun(io, { command: 'bootstrap etcd prune' }, (run) =>
    pruneBackups(run, opened, cutoff, confirmDeletion),
  );

  const urls = old.map(({ url }) => url);
  io.result({ deleted: urls, dryRun: options.dryRun === true }, () =>
    options.dryRun ? [...urls, `would delete ${summary(old)}`].join('\n') : `deleted ${summary(old)}`,
  );
  return 0;
}

function summary(backups: readonly Backup[]): string {
  const size = backups.reduce((sum, { bytes }) => sum + bytes, 0);
  return `${count(backups.length, 'backup')} (${bytesInWords(size)})`;
}

/** `etcd login`: stores the access key of the bucket. */
export function etcdLogin(options: OptionsOf<typeof ETCD_LOGIN_OPTIONS>): Promise<number> {
  // nodes pass ID:SECRET to curl, which splits it at the first colon
  if (options.accessKeyId.includes(':'))
    throw new BootstrapError('usage', '--access-key-id: nodes cannot upload with an ID that contains a colon', {
      hint: 'use a key without one',
    });

  const login = { file: BUCKET_LOGIN, user: options.accessKeyId, secret: 'secret access key', isValid: isBucketLogin };
  return storeLogin(options, 'etcd login', login, 'set spec.etcd.backup.s3');
}

import type { CliCommand } from '../command-parts.ts';
import type { OptionTable } from '../option-table.ts';
import { NEVER_ASKS, NEW_MACHINES, NODES, nodeOption, YES } from '../shared-options.ts';

/** The options and help texts of `etcd` and its subcommands. Their code is in `../commands`, and is loaded only when a command runs. */

export const ETCD_ALARMS_OPTIONS = {
  '--disarm': 'clear alarms whose cause is fixed',
  ...NEVER_ASKS,
} as const satisfies OptionTable;

export const ETCD_DEFRAG_OPTIONS = {
  ...NODES,
  '--dry-run': 'show the members and their free space, change nothing',
  ...NEVER_ASKS,
  ...NEW_MACHINES,
} as const satisfies OptionTable;

export const ETCD_SNAPSHOT_OPTIONS = {
  '--out <file>': 'file to write; - for stdout (default: snapshots/NAME-TIME.db in the cluster directory)',
} as const satisfies OptionTable;

export const ETCD_OPEN_OPTIONS = {
  ...nodeOption('the control-plane node to use (default: one that does not lead etcd)'),
} as const satisfies OptionTable;

export const ETCD_LOGIN_OPTIONS = {
  '--access-key-id <id>': { text: 'a key that can write to the bucket', required: true },
} as const satisfies OptionTable;

export const ETCD_PRUNE_OPTIONS = {
  '--older-than <time>': { text: 'such as 30d', required: true },
  '--dry-run': 'list them, delete nothing',
  ...YES,
} as const satisfies OptionTable;

export const ETCD_RESTORE_OPTIONS = {
  '--accept-unknown': 'restore the snapshot even if its cluster is unknown',
  ...YES,
  ...NEW_MACHINES,
} as const satisfies OptionTable;

/** `etcd`: the members on the control-plane nodes, and their data. */
export function etcdCommand(root: CliCommand): void {
  const etcd = root.group('etcd', 'manage etcd: members, alarms, free space, snapshots');

  etcd
    .forCluster('members', 'list the members with leader, lag, database size and alarms')
    .runs(async () => (await import('../commands/etcd/members.ts')).etcdMembers)
    .examples('bootstrap etcd members', 'bootstrap etcd members -o json');

  etcd
    .forCluster('alarms', 'list the alarms and their causes', ETCD_ALARMS_OPTIONS)
    .runs(async () => (await import('../commands/etcd/alarms.ts')).etcdAlarms)
    .examples('bootstrap etcd alarms', 'bootstrap etcd alarms --disarm');

  etcd
    .forCluster(
      'defrag',
      'release free space in the database, one member at a time, the leader last',
      ETCD_DEFRAG_OPTIONS,
    )
    .runs(async () => (await import('../commands/etcd/defrag.ts')).etcdDefrag)
    .examples('bootstrap etcd defrag', 'bootstrap etcd defrag --node cp2');

  etcd
    .forCluster(
      'snapshot',
      'save an etcd snapshot to this machine, and verify that it can be restored',
      ETCD_SNAPSHOT_OPTIONS,
    )
    .runs(async () => (await import('../commands/etcd/snapshot.ts')).etcdSnapshot)
    .examples('bootstrap etcd snapshot', 'bootstrap etcd snapshot --out - | restic backup --stdin');

  etcd
    .forCluster('snapshots', 'list the snapshots in the cluster directory, on the nodes and in the bucket')
    .runs(async () => (await import('../commands/etcd/backups.ts')).etcdSnapshots)
    .examples('bootstrap etcd snapshots');

  etcd
    .forCluster(
      'open',
      'serve a snapshot as a read-only API on one node, to copy objects back; runs until Ctrl-C',
      ETCD_OPEN_OPTIONS,
    )
    .argument('<snapshot>', 'a file, NODE:PATH or s3://…, as in `etcd snapshots`')
    .runs(async () => (await import('../commands/etcd/open.ts')).etcdOpen)
    .examples('bootstrap etcd open snapshots/prod-2026-12-21T145618Z.db', 'bootstrap etcd open s3://backups/prod');

  etcd
    .forCluster(
      'login',
      'store the key for spec.etcd.backup.s3; prompts for the secret, or reads it from stdin',
      ETCD_LOGIN_OPTIONS,
    )
    .runs(async () => (await import('../commands/etcd/backups.ts')).etcdLogin)
    .examples('bootstrap etcd login --access-key-id prod-backups');

  etcd
    .forCluster(
      'prune',
      "delete this cluster's old backups from the bucket; always keeps the newest",
      ETCD_PRUNE_OPTIONS,
    )
    .runs(async () => (await import('../commands/etcd/backups.ts')).etcdPrune)
    .examples('bootstrap etcd prune --older-than 30d');

  etcd
    .forCluster(
      'restore',
      'restore a snapshot on all control-plane nodes; it is verified before etcd stops',
      ETCD_RESTORE_OPTIONS,
    )
    .argument('<file>', 'the snapshot: a file, NODE:PATH or s3://…')
    .runs(async () => (await import('../commands/etcd/restore.ts')).etcdRestore)
    .examples('bootstrap etcd restore snapshots/prod-2026-12-21T145618Z.db');
}

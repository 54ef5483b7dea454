import type { CliCommand } from '../command-parts.ts';
import { collect, type OptionTable } from '../option-table.ts';
import { ACCEPT_LOSSES, APPLYING, CONTROL_PLANE_ROLLOUT, NEW_MACHINES, nodeOption, YES } from '../shared-options.ts';

/**
 * The options and help texts of `recover`, `reset` and `export`. Their code is in `../commands`, and is loaded only when a command runs.
 */

export const RECOVER_OPTIONS = {
  '--from <file>':
    'the snapshot or database to restore if etcd cannot continue: a file, NODE:PATH or s3://BUCKET/PREFIX, which also restores a lost cluster directory (default: the newest intact data)',
  '--dry-run': 'with --from: only check that the backup can be restored; needs no machine',
  '--address <name=address>': { text: 'the new address of a node (repeatable)', list: collect },
  ...APPLYING,
} as const satisfies OptionTable;

export function recoverCommand(root: CliCommand): void {
  root
    .forCluster(
      'recover',
      'recover a cluster whose etcd has no quorum, lost or damaged data, or new addresses; needs only SSH',
      RECOVER_OPTIONS,
    )
    .runs(async () => (await import('../commands/recover.ts')).recover)
    .examples(
      'bootstrap recover',
      'bootstrap recover --from /backup/prod.db',
      'bootstrap recover --from s3://backups/prod --address cp1=10.0.0.21',
      'bootstrap recover --from s3://backups/prod --dry-run',
    );
}

export const RESET_OPTIONS = {
  ...nodeOption('a node that is already removed from the cluster (repeatable)'),
  '--all': {
    text: 'remove the cluster from all its machines; asks you to type its name',
    conflicts: ['node', 'address'],
  },
  '--confirm <name>': 'with --all: the name of the cluster, instead of typing it',
  '--address <address>': 'address of a machine that is no longer in the cluster file',
  '--keep-data': 'keep the etcd data',
  '--skip-unreachable': 'reset the other machines if some are unreachable',
  '--force': 'also reset a node that is still needed, or that belongs to a different cluster',
  ...ACCEPT_LOSSES,
  '--dry-run': 'show what would be removed, change nothing',
  ...YES,
  ...NEW_MACHINES,
} as const satisfies OptionTable;

export function resetCommand(root: CliCommand): void {
  root
    .forCluster('reset', 'remove everything that bootstrap installed on machines, or the whole cluster', RESET_OPTIONS)
    .runs(async () => (await import('../commands/reset.ts')).reset)
    .examples(
      'bootstrap reset --all',
      'bootstrap reset --node cp4 --dry-run',
      'bootstrap reset --node cp4 --address 10.0.0.14',
    );
}

export function exportCommand(root: CliCommand): void {
  root
    .group('export', 'hand the cluster over to other tools')
    .forCluster(
      'kubeadm',
      'prepare the nodes for `kubeadm upgrade` and `kubeadm certs`; lists what kubeadm does not manage',
      CONTROL_PLANE_ROLLOUT,
    )
    .runs(async () => (await import('../commands/export.ts')).exportKubeadm)
    .examples('bootstrap export kubeadm');
}

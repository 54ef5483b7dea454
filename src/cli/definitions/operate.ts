import type { CliCommand } from '../command-parts.ts';
import type { OptionTable } from '../option-table.ts';
import { NODES, THROUGH_API } from '../shared-options.ts';

/**
 * The options and help texts of `status`, `support` and `history`. Their code is in `../commands`, and is loaded only when a command
 * runs.
 */

export const STATUS_OPTIONS = {
  ...NODES,
  ...THROUGH_API,
} as const satisfies OptionTable;

export function statusCommand(root: CliCommand): void {
  root
    .forClusters(
      'status',
      'show the health of nodes, etcd, certificates and files; exits with 2 on problems',
      STATUS_OPTIONS,
      ['prometheus'],
    )
    .runs(async () => (await import('../commands/status.ts')).status)
    .examples('bootstrap status', 'bootstrap status --kubeconfig ann.conf', 'bootstrap status -o prometheus');
}

export const SUPPORT_OPTIONS = {
  ...NODES,
  '--out <file>': 'the new file (default: support-TIME.tar.gz)',
} as const satisfies OptionTable;

export function supportCommand(root: CliCommand): void {
  root
    .forCluster(
      'support',
      'write an archive for a bug report: status, settings and logs, without secrets',
      SUPPORT_OPTIONS,
    )
    .runs(async () => (await import('../commands/support.ts')).support)
    .examples('bootstrap support', 'bootstrap support --node cp2 --out report.tar.gz');
}

export function historyCommand(root: CliCommand): void {
  root
    .forCluster(
      'history',
      'show who has changed the cluster, when, from which git commit, and with which result',
      THROUGH_API,
    )
    .runs(async () => (await import('../commands/history.ts')).history)
    .examples('bootstrap history', 'bootstrap history --kubeconfig ann.conf');
}

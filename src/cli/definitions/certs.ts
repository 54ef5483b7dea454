import type { CliCommand } from '../command-parts.ts';
import { collect, type OptionTable } from '../option-table.ts';
import { NEW_KEYS, NEXT_PHASE, NODES, ROLLOUT, rotationOptions, THROUGH_API, YES } from '../shared-options.ts';

/** The options and help texts of `certs` and its subcommands. Their code is in `../commands`, and is loaded only when a command runs. */

export const CERTS_LIST_OPTIONS = {
  ...NODES,
  '--live': 'also check the files on the nodes and the certificates that running processes use',
  ...THROUGH_API,
  '--prometheus <file>': "write metrics for node_exporter's textfile collector; - for stdout",
} as const satisfies OptionTable;

export const CERTS_CHECK_OPTIONS = {
  ...NODES,
  '--expires-within <time>': 'what counts as soon (default: 30d, or a third of the lifetime if shorter)',
  '--live': 'also check the certificates on the nodes',
} as const satisfies OptionTable;

export const CERTS_SCHEDULE_OPTIONS = {
  '--systemd': { text: 'print a service and a timer (default)', conflicts: ['cron'] },
  '--cron': { text: 'print a crontab line', conflicts: ['onCalendar'] },
  '--on-calendar <when>': 'when to run, in the format of systemd.time (default: daily)',
  '--expires-within <time>': 'renew certificates that expire sooner than this (default: 30d)',
  '--prometheus <file>': "also write metrics to this file, for node_exporter's textfile collector",
} as const satisfies OptionTable;

export const CERTS_RENEW_OPTIONS = {
  ...NODES,
  '--expires-within <time>': 'only certificates that expire sooner than this',
  '--keep-keys': 'keep the current private keys',
  '--apply': 'then install them on the nodes, like `bootstrap apply`',
  '--dry-run': 'show what would be renewed, write nothing',
  ...ROLLOUT,
} as const satisfies OptionTable;

const WITHOUT_SSH = {
  ...NEXT_PHASE,
  '--force': `with --apply: ${NEW_KEYS['--force']}; with --next-phase: continue even if the API no longer responds to this machine`,
  '--restart-workloads': 'restart pods that still use the old CA or key, like `kubectl rollout restart`',
} as const satisfies OptionTable;

export const CERTS_ROTATE_CA_OPTIONS = {
  // the argument is the default of --settle, as shown in the help
  ...rotationOptions(
    '90s; 5s for etcd; 5m if API servers verify kubelet certificates (spec.kubelet.serverCertificates, Kubernetes 1.36 or later)',
  ),
  ...WITHOUT_SSH,
  '--from-nodes': 'restore a rotation in an older copy of the cluster directory, if the newest one is lost',
  '--new-ca <name=file>': {
    text: 'certificate of your own new CA, with or without its chain (repeatable)',
    list: collect,
  },
  '--new-ca-key <name=file>': {
    text: 'its private key; without it, the new CA is external (repeatable)',
    list: collect,
  },
  '--lost-key': 'create the new CA although the key of the old one is not in the cluster directory',
} as const satisfies OptionTable;

export const CERTS_ROTATE_SA_KEY_OPTIONS = {
  ...rotationOptions('0s'),
  ...WITHOUT_SSH,
  '--tokens-last <time>': { text: 'how long tokens of the old key must remain valid', default: '24h' },
} as const satisfies OptionTable;

export const CERTS_CSR_OPTIONS = {
  ...NODES,
  '--out <dir>': 'directory for the requests (default: csr/ in the cluster directory)',
  '--expires-within <time>': 'also for certificates that expire sooner than this',
  '--new-keys': 'create new keys, even if there are open requests',
} as const satisfies OptionTable;

export const CERTS_IMPORT_OPTIONS = {
  '--dry-run': 'check the files, write nothing',
} as const satisfies OptionTable;

export const CERTS_EXPORT_OPTIONS = {
  '--out <dir>': { text: 'directory for the copy; created with mode 0700', required: true },
  '--remove-key': 'then delete the key from the cluster directory',
  ...YES,
} as const satisfies OptionTable;

/** `certs`: existing certificates and keys. */
export function certsCommand(root: CliCommand): void {
  const certs = root.group('certs', 'list, check and renew certificates; rotate CAs and the service-account key');

  certs
    .forClusters(
      'list',
      'list all certificates with their expiry dates and the effect of renewing them',
      CERTS_LIST_OPTIONS,
    )
    .alias('check-expiration')
    .runs(async () => (await import('../commands/certs/list.ts')).certsList)
    .examples('bootstrap certs list --live', 'bootstrap certs list --prometheus /var/lib/node_exporter/bootstrap.prom');

  certs
    .forClusters('check', 'check for expiring certificates; exits with 2 if one expires soon', CERTS_CHECK_OPTIONS)
    .runs(async () => (await import('../commands/certs/check.ts')).certsCheck)
    .examples('bootstrap certs check', 'bootstrap certs check --expires-within 90d --live');

  certs
    .forCluster('schedule', 'print a systemd timer or a cron line that renews certificates', CERTS_SCHEDULE_OPTIONS)
    .runs(async () => (await import('../commands/certs/schedule.ts')).certsSchedule)
    .examples('bootstrap certs schedule', 'bootstrap certs schedule --cron');

  certs
    .forCluster('renew', 'renew certificates; the processes reload them without a restart', CERTS_RENEW_OPTIONS)
    .argument('[name...]', 'names from `certs list`, or all (default)')
    .runs(async () => (await import('../commands/certs/renew.ts')).certsRenew)
    .examples('bootstrap certs renew --apply', 'bootstrap certs renew apiserver etcd/server --node cp1');

  certs
    .forCluster(
      'rotate-ca',
      'replace a CA of a running cluster in phases; run the same command again to resume',
      CERTS_ROTATE_CA_OPTIONS,
    )
    .argument('[ca]', 'kubernetes, etcd, front-proxy, several such as etcd,front-proxy, or all')
    .runs(async () => (await import('../commands/certs/rotate.ts')).rotateCa)
    .examples(
      'bootstrap certs rotate-ca all --apply',
      'bootstrap certs rotate-ca all --rollback --apply',
      'bootstrap certs rotate-ca all --next-phase',
    );

  certs
    .forCluster(
      'rotate-sa-key',
      'replace the key that signs service-account tokens, in phases; run the same command again to resume',
      CERTS_ROTATE_SA_KEY_OPTIONS,
    )
    .runs(async () => (await import('../commands/certs/rotate.ts')).rotateServiceAccountKey)
    .examples('bootstrap certs rotate-sa-key --apply', 'bootstrap certs rotate-sa-key --status');

  certs
    .forCluster('csr', 'write certificate signing requests for external CAs', CERTS_CSR_OPTIONS)
    .argument('[name...]', 'names from `certs list` (default: missing and soon expiring certificates)')
    .runs(async () => (await import('../commands/certs/csr.ts')).certsCsr)
    .examples('bootstrap certs csr', 'bootstrap certs csr apiserver --node cp1 --out requests');

  certs
    .forCluster(
      'import',
      'import certificates that an external CA has signed, a renewed CA certificate, or the key of a CA',
      CERTS_IMPORT_OPTIONS,
    )
    .argument('<file...>', 'PEM files, or directories with PEM files')
    .runs(async () => (await import('../commands/certs/import.ts')).certsImport)
    .examples('bootstrap certs import csr/', 'bootstrap certs import signed.pem');

  certs
    .forCluster('export', 'copy a CA and its key, to store them elsewhere', CERTS_EXPORT_OPTIONS)
    .argument('<ca...>', 'kubernetes, etcd, front-proxy')
    .runs(async () => (await import('../commands/certs/export.ts')).certsExport)
    .examples('bootstrap certs export etcd front-proxy --out /media/safe --remove-key');
}

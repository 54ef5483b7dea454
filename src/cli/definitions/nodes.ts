import type { CliCommand } from '../command-parts.ts';
import type { OptionTable } from '../option-table.ts';
import { APPLYING, DRAIN, FILE_CHANGE, MAINTENANCE, NEVER_ASKS, NEW_MACHINES, THROUGH_API } from '../shared-options.ts';

/** The options and help texts of `nodes` and `token`. Their code is in `../commands`, and is loaded only when a command runs. */

export const NODES_ADD_OPTIONS = {
  ...FILE_CHANGE,
  '--role <role>': { text: 'role of the new nodes (default: control-plane)', choices: ['control-plane', 'worker'] },
  '--group <name>': 'entry of spec.nodeGroups whose settings the new nodes get; needs --role',
} as const satisfies OptionTable;

export const NODES_REMOVE_OPTIONS = {
  ...FILE_CHANGE,
  '--reset': 'also remove everything that bootstrap installed on the machines, and their older etcd snapshots',
  ...DRAIN,
  '--address <address>': 'address of the machine, to resume after the cluster file was changed',
} as const satisfies OptionTable;

export const NODES_REPLACE_OPTIONS = {
  ...FILE_CHANGE,
  '--address <address>': 'address of the new machine, if it has changed',
  '--provider-id <id>':
    'ID of the new machine in the cloud; required if the node has a providerID, except with --user-data',
  '--user-data': {
    text: 'without SSH: prepare etcd through the API for a control-plane machine that you create from new user-data',
    conflicts: ['apply', 'waitForSsh', 'acceptNewHostKeys'],
  },
  '--group <name>': {
    text: 'without SSH: replace the outdated workers of this pool from `user-data --workers`, or the named Nodes',
    conflicts: [
      'apply',
      'address',
      'providerId',
      'userData',
      'bundle',
      'confirmTimeout',
      'waitForSsh',
      'acceptNewHostKeys',
    ],
  },
  '--retry': `${FILE_CHANGE['--retry']}. With --group, only repeats the program for a missing or failed new worker`,
  '--with <program>': 'for --group: program to run with the name of each drained worker; it replaces that machine',
  '--timeout <time>':
    'time for a control-plane node to become healthy (default: 5m); with --group, for each drain, program, new worker and the evicted pods (default: 15m)',
  '--max-unavailable <number>':
    'how many workers to change at the same time, such as 5 or 20% (default: 10%, at least 4; with --group: 1)',
} as const satisfies OptionTable;

export const NODES_DRAIN_OPTIONS = {
  ...DRAIN,
  '--timeout <time>': 'how long each node may take (default: 5m)',
  ...NEVER_ASKS,
  ...NEW_MACHINES,
} as const satisfies OptionTable;

export const NODES_UNCORDON_OPTIONS = {
  ...NEVER_ASKS,
  ...NEW_MACHINES,
} as const satisfies OptionTable;

export const NODES_REBOOT_OPTIONS = {
  ...MAINTENANCE,
  '--skip-work-checks': APPLYING['--skip-work-checks'],
  '--if-needed': 'only machines whose updates need a reboot',
  '--dry-run': 'list the machines, restart nothing; exits with 2 if there are any',
} as const satisfies OptionTable;

export const NODES_UPDATE_OPTIONS = {
  ...MAINTENANCE,
  '--skip-work-checks': APPLYING['--skip-work-checks'],
  '--max-unavailable <number>': 'how many workers to update at the same time, such as 5 or 20% (default: 10%)',
  '--dry-run': 'list the updates, install nothing; exits with 2 if there are any',
} as const satisfies OptionTable;

export function nodesCommand(root: CliCommand): void {
  const nodes = root.group('nodes', 'list, add, remove, replace, drain and reboot control-plane nodes and workers');

  nodes
    .forCluster('list', 'compare the nodes in the cluster file, the API and etcd, and show pools', THROUGH_API)
    .runs(async () => (await import('../commands/nodes/list.ts')).list)
    .examples('bootstrap nodes list', 'bootstrap nodes list -o json', 'bootstrap nodes list --kubeconfig ann.conf');

  nodes
    .forCluster('add', 'add nodes to the cluster file and to the cluster', NODES_ADD_OPTIONS)
    .argument('<name=address...>', 'cp4=10.0.0.14, cp4=ubuntu@10.0.0.14, for dual stack cp4=10.0.0.14,fd00::14')
    .runs(async () => (await import('../commands/nodes/change.ts')).add)
    .examples('bootstrap nodes add cp4=10.0.0.14 cp5=10.0.0.15', 'bootstrap nodes add w1=10.0.0.21 --role worker');

  nodes
    .forCluster('remove', 'drain nodes, and remove them from the cluster file and the cluster', NODES_REMOVE_OPTIONS)
    .argument('<name...>', 'their names in the cluster file')
    .runs(async () => (await import('../commands/nodes/change.ts')).remove)
    .examples('bootstrap nodes remove w1 w2', 'bootstrap nodes remove cp4 cp5 --reset');

  nodes
    .forCluster(
      'replace',
      "set up a node again on a new machine or an empty disk, rebuild its damaged etcd member, or replace a pool's workers",
      NODES_REPLACE_OPTIONS,
    )
    .argument(
      '[name...]',
      'its name in the cluster file; with --group, the Nodes to replace (default: the outdated ones)',
    )
    .runs(async () => (await import('../commands/nodes/change.ts')).replace)
    .examples(
      'bootstrap nodes replace cp2',
      'bootstrap nodes replace cp2 --address 10.0.0.22',
      'bootstrap nodes replace cp2 --user-data',
      'bootstrap nodes replace --group pool1 --with ./replace-machine',
    );

  nodes
    .forCluster('drain', 'evict the pods of nodes, so that you can shut down their machines', NODES_DRAIN_OPTIONS)
    .argument('<name...>', 'their names')
    .runs(async () => (await import('../commands/nodes/maintain.ts')).drain)
    .examples('bootstrap nodes drain w1 w2', 'bootstrap nodes drain cp1 --timeout 30m');

  nodes
    .forCluster('uncordon', 'let new pods run on nodes again', NODES_UNCORDON_OPTIONS)
    .argument('<name...>', 'their names')
    .runs(async () => (await import('../commands/nodes/maintain.ts')).uncordon)
    .examples('bootstrap nodes uncordon w1 w2');

  nodes
    .forCluster(
      'reboot',
      'restart machines one at a time: drain, reboot, wait until the node is healthy, uncordon',
      NODES_REBOOT_OPTIONS,
    )
    .argument('[name...]', 'their names')
    .runs(async () => (await import('../commands/nodes/maintain.ts')).reboot)
    .examples('bootstrap nodes reboot w1', 'bootstrap nodes reboot --all --if-needed --yes');

  nodes
    .forCluster(
      'update',
      "install the distribution's updates: drain, update, reboot if needed, check, uncordon",
      NODES_UPDATE_OPTIONS,
    )
    .argument('[name...]', 'their names')
    .runs(async () => (await import('../commands/nodes/maintain.ts')).update)
    .examples('bootstrap nodes update --all --dry-run', 'bootstrap nodes update --all --yes');
}

export const TOKEN_CREATE_OPTIONS = {
  '--ttl <time>': { text: 'lifetime of the token; 0 = never expires', default: '24h' },
  '--description <text>': 'what the token is for',
} as const satisfies OptionTable;

export function tokenCommand(root: CliCommand): void {
  const token = root.group('token', 'manage bootstrap tokens, which workers need to join');

  token
    .forCluster('create', 'create a token and print the `kubeadm join` command for a worker', TOKEN_CREATE_OPTIONS)
    .runs(async () => (await import('../commands/token.ts')).tokenCreate)
    .examples('bootstrap token create', 'ssh root@w1 $(bootstrap token create --ttl 10m)');

  token
    .forCluster('list', 'list tokens, without their secrets')
    .runs(async () => (await import('../commands/token.ts')).tokenList)
    .examples('bootstrap token list');

  token
    .forCluster('delete', 'delete a token')
    .argument('<token>', 'the token or its ID')
    .runs(async () => (await import('../commands/token.ts')).tokenDelete)
    .examples('bootstrap token delete abcdef');
}

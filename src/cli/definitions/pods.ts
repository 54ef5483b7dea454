import type { CliCommand } from '../command-parts.ts';
import type { OptionTable } from '../option-table.ts';
import { FILE_CHANGE, nodeOption } from '../shared-options.ts';

/** The options and help texts of `pods` and `serve`. Their code is in `../commands`, and is loaded only when a command runs. */

const NODE_HELP = 'only on this node (repeatable)';
const NAME_HELP = 'pod name, as in `pods list`';
const NAME_OR_SOURCE_HELP = `${NAME_HELP}, or the source of an entry in spec.staticPods`;

const ON_NODES = nodeOption(NODE_HELP);

export const PODS_LOGS_OPTIONS = {
  ...nodeOption(NODE_HELP),
  '-c, --container <name>': 'only this container',
  '--tail <lines>': 'number of lines for each container',
  '--previous': 'logs of the previous run, before the last restart',
  '--follow': 'keep printing new lines',
} as const satisfies OptionTable;

export const PODS_ADD_OPTIONS = {
  ...nodeOption('only for this node (repeatable)'),
  ...FILE_CHANGE,
  '--name <name>': 'different name for the pod',
  '--via <how>': {
    text: 'install a file, or let kubelets load it from `bootstrap serve`',
    choices: ['file', 'http'],
    default: 'file',
  },
} as const satisfies OptionTable;

const PODS_REMOVE_OPTIONS = {
  ...nodeOption('only from this node (repeatable)'),
  ...FILE_CHANGE,
} as const satisfies OptionTable;

const STOP_OR_START = {
  ...nodeOption(NODE_HELP),
  ...FILE_CHANGE,
} as const satisfies OptionTable;

export function podsCommand(root: CliCommand): void {
  const pods = root.group('pods', 'manage your own static pods, which kubelets run with or without an API server');

  pods
    .forCluster('list', 'list the static pods on each node, and differences from the cluster file', ON_NODES)
    .runs(async () => (await import('../commands/pods/list.ts')).list)
    .examples('bootstrap pods list', 'bootstrap pods list --node cp1 -o json');

  pods
    .forCluster('show', 'show the manifest, containers and mirror pod of a pod', ON_NODES)
    .argument('<name>', NAME_HELP)
    .runs(async () => (await import('../commands/pods/list.ts')).showPod)
    .examples('bootstrap pods show static-web', 'bootstrap pods show default/static-web --node cp1');

  pods
    .forCluster('logs', 'print the logs of its containers, read from the nodes', PODS_LOGS_OPTIONS)
    .argument('<name>', NAME_HELP)
    .runs(async () => (await import('../commands/pods/logs.ts')).logs)
    .examples('bootstrap pods logs static-web', 'bootstrap pods logs static-web --node cp1 --previous --tail 50');

  pods
    .forCluster('add', 'add a pod to the cluster file and run it on the nodes', PODS_ADD_OPTIONS)
    .argument('<file>', 'YAML or JSON with Pods, a List, or objects with a pod template; - for stdin')
    .runs(async () => (await import('../commands/pods/change.ts')).add)
    .examples('bootstrap pods add static-web.yaml --node cp2', 'kustomize build proxy | bootstrap pods add -');

  pods
    .forCluster('remove', 'remove a pod from the cluster file and the nodes', PODS_REMOVE_OPTIONS)
    .argument('<name>', NAME_OR_SOURCE_HELP)
    .runs(async () => (await import('../commands/pods/change.ts')).remove)
    .examples('bootstrap pods remove static-web', 'bootstrap pods remove static-web --node cp2');

  pods
    .forCluster('stop', 'stop a pod, but keep it in the cluster file', STOP_OR_START)
    .argument('<name>', NAME_OR_SOURCE_HELP)
    .runs(async () => (await import('../commands/pods/change.ts')).stop)
    .examples('bootstrap pods stop static-web', 'bootstrap pods stop static-web --node cp2 --yes');

  pods
    .forCluster('start', 'start a stopped pod', STOP_OR_START)
    .argument('<name>', NAME_OR_SOURCE_HELP)
    .runs(async () => (await import('../commands/pods/change.ts')).start)
    .examples('bootstrap pods start static-web', 'bootstrap pods start static-web --node cp2');
}

export const SERVE_OPTIONS = {
  '-d, --dir <dir>': 'cluster directory; the server uses its serve/ (default: ".")',
  '--from <dir>': { text: 'a copy of serve/, on a machine without the cluster directory', conflicts: ['dir'] },
  '--listen <[host:]port>': 'address to listen on (default: all addresses, port of spec.serve.endpoint)',
  '--metrics <host:port>': {
    text: 'address of /metrics, over plain HTTP; "off" disables it',
    default: '127.0.0.1:9446',
  },
  '--unit': 'print a systemd unit that runs this command, and exit',
  '--log <format>': { text: 'format of the access log', choices: ['text', 'json'], default: 'text' },
} as const satisfies OptionTable;

export function serveCommand(root: CliCommand): void {
  root
    .standalone('serve', 'serve static pods to kubelets over HTTPS, for staticPodURL', SERVE_OPTIONS)
    .runs(async () => (await import('../commands/serve/serve.ts')).serve)
    .examples('bootstrap serve', 'bootstrap serve --unit > /etc/systemd/system/bootstrap-serve.service');
}

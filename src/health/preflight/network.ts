/** The preflight checks of name resolution, connections between machines, and firewalls. */

import { allNodes, type Cluster } from '../../config/cluster.ts';
import { admittedSources, openTraffic, restrictedPorts, stateSourcesHint } from '../../render/machine/firewall.ts';
import { kubeletPort } from '../../render/machine/node-ports.ts';
import { ufwPodCommands, ufwPortCommands } from '../../render/machine/ufw.ts';
import { manualPage } from '../../util/advice.ts';
import { groupByKey, listed } from '../../util/text.ts';
import type { PreflightProblem } from './checks.ts';
import { type CheckContext, type Machine, willInstallPackages } from './context.ts';

export function checkEndpointName({ all, error }: CheckContext): void {
  for (const [name = ''] of all('unknown-name'))
    error(`it cannot resolve ${name}, the name of the API endpoint`, 'add it to DNS or /etc/hosts');
}

/** The ports of other machines that do not respond to this one. */
export function checkConnections({ cluster, all, say, opening }: CheckContext): void {
  const silent = groupByKey(all('silent').map(([host = '', port = '']) => [host, port]));
  const kubeletPorts = new Set(allNodes(cluster).map((each) => String(kubeletPort(each))));

  for (const [host, unsorted] of silent) {
    // `apply` will open the firewall of that machine.
    if (opening.has(host)) continue;

    const ports = unsorted.toSorted((a, b) => Number(a) - Number(b));
    const isForLogs = ports.every((port) => kubeletPorts.has(port));
    say(
      isForLogs ? 'warning' : 'error',
      `it cannot connect to ${host}, port ${listed(ports, 9)}${isForLogs ? ', which is needed for pod logs' : ''}: packets are dropped`,
      'allow the connection in the firewall or security group',
    );
  }
}

/** Whether firewalld was never opened for this cluster, and `apply` will do that. */
export function opensFirewalld(machine: Machine): boolean {
  const { packages, networking } = machine.cluster;
  const [name, trusted = ''] = machine.all('firewall').find(([each]) => each === 'firewalld') ?? [];
  if (!name || !packages?.openFirewalld) return false;
  return willInstallPackages(machine) || networking.podSubnets.some((subnet) => !trusted.split(' ').includes(subnet));
}

/**
 * Asks the user to list the networks that may connect, if `apply` will open firewalld and the cluster file lists none
 * (`interface`). `apply` would otherwise admit only the network of the machine's own interface.
 */
export function askForSources(machine: Machine): readonly PreflightProblem[] {
  const { cluster, node } = machine;
  if (cluster.networking.firewallSources !== 'interface' || !opensFirewalld(machine)) return [];

  const message = 'firewalld is active, and needs the networks that may connect to etcd, the kubelet and VXLAN';
  return [
    { node: node.name, severity: 'error', message, hint: stateSourcesHint(cluster), fix: undefined, isQuestion: true },
  ];
}

function allowPorts({ cluster, node }: Machine): string {
  const advice = `allow the ports in ${manualPage('docs/guides/network.md')}`;
  const ports = restrictedPorts(cluster, node);
  return ports.length ? `${advice} (${listed(ports, 20)} only from ${sourcesText(cluster)})` : advice;
}

const sourcesText = (cluster: Cluster): string =>
  cluster.networking.firewallSources === 'interface' ? "the nodes' networks" : listed(admittedSources(cluster), 9);

/** Warns of ufw and firewalld. Open ports are not enough: both also reject packets that are forwarded for pods (flannel#2055). */
export function checkFirewalls(context: CheckContext): void {
  const { podSubnets } = context.cluster.networking;
  const subnets = podSubnets.length ? podSubnets : ['POD_SUBNET'];

  for (const [name, trusted = ''] of context.all('firewall')) {
    const untrusted = subnets.filter((subnet) => !trusted.split(' ').includes(subnet));
    if (name === 'ufw') warnOfUfw(context, subnets);
    else warnOfFirewalld(context, untrusted);
  }
}

function warnOfUfw(context: CheckContext, subnets: readonly string[]): void {
  const { cluster, node, warn } = context;
  const forPods = ufwPodCommands(subnets);
  const advice = Array.isArray(cluster.networking.firewallSources)
    ? `run \`${[...ufwPortCommands(cluster, node), ...forPods].join(' && ')}\``
    : `${allowPorts(context)}, and run \`${forPods.join(' && ')}\``;
  warn('ufw is active, and may block pods', `run \`ufw disable\`; or ${advice}`);
}

function openedText({ cluster, node }: Machine): string {
  const open = openTraffic(cluster, node).map((each) => each.replace(/.*=/, ''));
  const restricted = restrictedPorts(cluster, node);
  if (!restricted.length) return listed(open, 20);

  const toSome = `${listed(restricted, 20)} to ${sourcesText(cluster)}`;
  return open.length ? `${listed(open, 20)} to all sources, and ${toSome}` : toSome;
}

/** @param untrusted the pod subnets that are not in its trusted zone */
function warnOfFirewalld(context: CheckContext, untrusted: readonly string[]): void {
  const { cluster, warn } = context;
  const isManaged = cluster.packages?.openFirewalld;

  if (opensFirewalld(context)) {
    const hint = 'to write the rules yourself, remove spec.packages.openFirewalld';
    const fix = willInstallPackages(context) ? undefined : 'settings';
    warn(`firewalld will trust the pods, and open ${openedText(context)}`, hint, fix);
  } else if (untrusted.length) {
    const sources = untrusted.map((subnet) => `--add-source=${subnet}`).join(' ');
    const trust = `firewall-cmd --permanent --zone=trusted ${sources} && firewall-cmd --reload`;
    warn(
      'firewalld is active, and may block traffic between pods even if all ports are open',
      `run \`${trust}\`, and ${allowPorts(context)}; or run \`systemctl disable --now firewalld\``,
      isManaged ? 'settings' : undefined,
    );
  } else if (!isManaged) {
    warn('firewalld is active', `it trusts the pods; also ${allowPorts(context)}`);
  }
}

import { allNodes, type Cluster, type ClusterNode, isPoolPlaceholder } from '../../../config/cluster.ts';
import { cidrsIn, contains, isAddress, sameAddress } from '../../../kubernetes/values/addresses.ts';
import {
  admittedSources,
  inboundTraffic,
  restrictedPorts,
  SOURCES_RECORD,
  stateSourcesHint,
} from '../../../render/machine/firewall.ts';
import { namesTraffic, portsOpenToAll, ufwPodCommands, ufwPortCommands } from '../../../render/machine/ufw.ts';
import { manualPage } from '../../../util/advice.ts';
import { type Diagnostic, errorAt, warningAt } from '../../../util/errors.ts';
import { listed } from '../../../util/text.ts';
import { asUnsafe } from '../../../util/unsafe-setting.ts';
import { type OwnLine, simpleCommands } from './lines.ts';

/**
 * Handles a host firewall that a file of the user (`--merge`) sets up, so that it does not block the traffic of the cluster.
 * For ufw, the user-data adds the missing rules. For firewalld, it does so only with spec.packages.openFirewalld. Other cases
 * get a warning.
 * The user's commands are only matched against patterns, so the results are estimates. A "restricted port" is one that only the
 * cluster's networks should reach, such as those of etcd and the kubelet.
 */

/** Patterns for the commands, and the lines of files, that concern a firewall. */
interface Firewall {
  /** The machine has this firewall, or will have it. */
  readonly uses: RegExp;
  readonly stops: RegExp;
  /** A rule about the ports or sources that it names. */
  readonly rule: RegExp;
}

const stopping = (name: string): string =>
  `\\b(?:disable|mask|stop|purge|remove) (?:\\S+ ){0,20}${name}\\b|\\bservice ${name} stop`;

const UFW: Firewall = {
  uses: /\bufw (?:-\S+ )*(?:enable|allow|limit|deny|reject|default|route|insert|prepend|reload)\b|\b(?:install|enable|start|restart) (?:\S+ ){0,99}ufw\b|\/ufw\/ufw\.conf\b/,
  stops: new RegExp(`\\bufw (?:-\\S+ )*disable\\b|/ENABLED=no/ .*ufw|ufw\\.conf ENABLED=no|${stopping('ufw')}`),
  rule: /\bufw (?!.*\b(?:route|out|delete)\b).*\b(?:allow|limit|deny|reject)\b/,
};

const FIREWALLD: Firewall = {
  uses: /\bfirewall-(?:offline-)?cmd\b|\b(?:install|enable|start|restart) (?:\S+ ){0,99}firewalld\b|^\/etc\/firewalld\//,
  stops: new RegExp(`--set-default-zone[= ]trusted|${stopping('firewalld')}`),
  rule: /--add-(?:port|rich-rule|protocol)\b|trusted.*--add-source|--add-source.*trusted|<(?:port|protocol) /,
};

/** Rules of iptables and nftables that drop everything that earlier rules do not accept. */
const PACKET_FILTER: Firewall = {
  uses: /(?:-P|--policy) (?:INPUT|FORWARD) DROP\b|:(?:INPUT|FORWARD) DROP\b|-A (?:INPUT|FORWARD) (?:-i \S+ )?(?:-p \w+ )?-j (?:DROP|REJECT)\b|\bpolicy drop\b|\.(?:nft|conf) (?:counter )?(?:drop|reject)(?: with .*)?$|\bnft add rule \w+ \w+ (?:input|forward) (?:counter )?(?:drop|reject)\b/,
  stops: /(?:-P|--policy) INPUT ACCEPT\b.*\bFORWARD ACCEPT/,
  rule: /-j ACCEPT\b|\baccept\b/,
};

/** The first line that sets up the firewall, unless the file ends by turning it off. */
function findFirewall(lines: readonly OwnLine[], { uses, stops }: Firewall): OwnLine | undefined {
  let found: OwnLine | undefined;
  for (const line of simpleCommands(lines)) {
    const text = line.path ? `${line.path} ${line.text}` : line.text;
    if (stops.test(text)) found = undefined;
    else if (uses.test(text)) found ??= line;
  }
  return found;
}

/**
 * The traffic that a node needs, and that the user's rules do not accept from all nodes:
 * - `unmentioned`: no rule is about this traffic.
 * - `restricted`: a rule denies it, or accepts it only from other sources, or from sources that only the machine knows.
 */
function missingTraffic(cluster: Cluster, node: ClusterNode, lines: readonly OwnLine[], firewall: Firewall) {
  const texts = simpleCommands(lines).map(({ text }) => text);
  const rules = texts.filter((text) => firewall.rule.test(text));
  const forAllPorts = rules.filter((rule) => accepts(rule) && !FOR_SOME_PORTS.test(rule));
  // a rule for all ports that admits all nodes leaves nothing to add. If its source is unknown, it may or may not admit them
  const isOpen = forAllPorts.some((rule) => FOR_ALL_SOURCES.test(rule)) || admitsAllNodes(cluster, forAllPorts);
  const mayBeOpen = forAllPorts.some((rule) => HAS_UNKNOWN_SOURCE.test(rule) && !HAS_SOURCE.test(rule));
  // if a rule uses a variable, the ports can be on another line: `for port in 2379 2380; do ufw allow $port; done`
  const loops = rules.some((rule) => rule.includes('$')) ? texts.filter((text) => /^for |^\w+=/.test(text)) : [];

  const unmentioned: string[] = [];
  const restricted: string[] = [];
  for (const traffic of isOpen ? [] : inboundTraffic(cluster, node)) {
    const mentions = [...rules, ...loops].filter((rule) => namesTraffic(rule, traffic));
    const accepting = mentions.filter(accepts);
    const isAccepted =
      accepting.some((rule) => !HAS_SOURCE.test(rule)) || admitsAllNodes(cluster, [...accepting, ...forAllPorts]);
    if (!mentions.length && !mayBeOpen) unmentioned.push(traffic);
    else if (!isAccepted) restricted.push(traffic);
  }
  return { unmentioned, restricted };
}

const accepts = (rule: string): boolean => !/\b(?:deny|reject)\b/.test(rule);

const FOR_SOME_PORTS = /port|\bapp\b|\bservice\b|\bproto|-p |icmp|\bstate\b/;
const FOR_ALL_SOURCES = /\bdefault allow(?: incoming)?$|\ballow in on (?!lo|cni|flannel|docker|tailscale|wg)\S+$/;
/** A variable, or an interface such as that of a VPN. The cluster may be private behind it. */
const HAS_UNKNOWN_SOURCE = /\bfrom \S*[$`]|\bon (?!lo\b|cni|flannel|docker)/;
const HAS_SOURCE = /(?:\bfrom| -s| --source|\bsaddr|\bsource address)[ =](?!0\.0\.0\.0|::\/0)[\da-f]*[.:]/;

/** Whether these rules name an address or a range of every node. Only a range can admit the workers of a pool. */
function admitsAllNodes(cluster: Cluster, rules: readonly string[]): boolean {
  const sources = rules.flatMap((rule) => rule.split(/[ =,]/));
  const ranges = sources.flatMap((source) => (isAddress(source) ? [] : cidrsIn(source)));
  const isInRange = (address: string) => ranges.some((range) => contains(range, address));

  const nodes = allNodes(cluster);
  return nodes.every((node) => {
    const [address] = node.addresses;
    const [subnet] = node.nodeSubnets;
    if (!isPoolPlaceholder(node))
      return isInRange(address) || sources.some((source) => isAddress(source) && sameAddress(source, address));
    // the addresses of a pool's workers are unknown. Without a subnet, assume that they are in a range with another node
    return subnet ? isInRange(subnet.replace(/\/.*/, '')) : nodes.some(({ addresses: [first] }) => isInRange(first));
  });
}

/**
 * The script that lets the cluster's traffic pass the ufw of the user's file; undefined if that sets up none. Ports for which the
 * file has rules are left alone, because the user may have restricted their sources.
 * @param addresses see {@link ufwPortCommands}
 */
export function ufwScript(
  cluster: Cluster,
  node: ClusterNode,
  lines: readonly OwnLine[],
  addresses: readonly string[],
): string | undefined {
  if (!findFirewall(lines, UFW)) return undefined;

  const traffic = missingTraffic(cluster, node, lines, UFW).unmentioned;
  const commands = [
    ...ufwPortCommands(cluster, node, { traffic, addresses }),
    ...ufwPodCommands(cluster.networking.podSubnets),
  ];
  // if ufw is enabled, the node records which networks it admits
  if (restrictsUfw(cluster, node, lines))
    commands.push(
      `! grep -qs ^ENABLED=yes /etc/ufw/ufw.conf || echo ${admittedSources(cluster).join(' ')} >/var/log/${SOURCES_RECORD}`,
    );
  // the script runs all commands, and fails at the end if one of them has failed
  return ['command -v ufw >/dev/null || exit 0', 's=0', ...commands.map((each) => `${each} || s=1`), 'exit $s\n'].join(
    '\n',
  );
}

/** Whether the user-data adds a ufw rule for a restricted port, because the user's rules do not mention that port. */
function restrictsUfw(cluster: Cluster, node: ClusterNode, lines: readonly OwnLine[]): boolean {
  const { unmentioned } = missingTraffic(cluster, node, lines, UFW);
  return restrictedPorts(cluster, node).some((port) => unmentioned.includes(`port=${port}`));
}

/** The line that sets up a firewall in which we restrict ports on these nodes. */
export function findRestrictedFirewall(cluster: Cluster, nodes: readonly ClusterNode[], lines: readonly OwnLine[]) {
  if (!cluster.networking.firewallSources) return undefined;

  const ufw = findFirewall(lines, UFW);
  if (ufw && nodes.some((node) => restrictsUfw(cluster, node, lines))) return { name: 'ufw', at: ufw.at };
  const firewalld = cluster.packages?.openFirewalld && findFirewall(lines, FIREWALLD);
  return firewalld ? { name: 'firewalld', at: firewalld.at } : undefined;
}

/** An error if the user's file sets up a firewall, and the cluster file does not list the networks for it. */
export function missingSources(
  cluster: Cluster,
  nodes: readonly ClusterNode[],
  lines: readonly OwnLine[],
): readonly Diagnostic[] {
  const firewall = cluster.networking.firewallSources === 'interface' && findRestrictedFirewall(cluster, nodes, lines);
  if (!firewall) return [];
  const message = `this sets up ${firewall.name}, which needs the networks that may connect to etcd, the kubelet and VXLAN`;
  return [errorAt(firewall.at, message, stateSourcesHint(cluster))];
}

const SEE_PORTS = `see ${manualPage('docs/guides/network.md')}#ports`;

/** Warnings about the firewalls that the user's file sets up on these nodes. */
export function* firewallWarnings(
  cluster: Cluster,
  nodes: readonly ClusterNode[],
  lines: readonly OwnLine[],
): Generator<Diagnostic> {
  const { podSubnets } = cluster.networking;
  const portsFor = (firewall: Firewall, kind: 'unmentioned' | 'restricted') => {
    const traffic = nodes.flatMap((node) => missingTraffic(cluster, node, lines, firewall)[kind]);
    return [...new Set(traffic)].map((each) => each.replace(/.*=/, ''));
  };
  const blockedBy = (firewall: Firewall) => {
    const admitsPods = podSubnets.every((subnet) => lines.some(({ text }) => text.includes(subnet)));
    const pods = admitsPods ? [] : [`the pods in ${podSubnets.join(', ')}`];
    return listed([...portsFor(firewall, 'unmentioned'), ...portsFor(firewall, 'restricted'), ...pods], 20);
  };

  const ufw = findFirewall(lines, UFW);
  if (ufw) {
    yield* exposedPorts(cluster, nodes, lines);
    yield* ufwWarnings(cluster, ufw, portsFor(UFW, 'unmentioned'), portsFor(UFW, 'restricted'), lines);
  }

  const firewalld = cluster.packages?.openFirewalld ? undefined : findFirewall(lines, FIREWALLD);
  if (firewalld && blockedBy(FIREWALLD)) {
    const hint = `set spec.packages.openFirewalld to true, or add the rules yourself: ${SEE_PORTS}`;
    const problem = warningAt(firewalld.at, `firewalld would block ${blockedBy(FIREWALLD)}`, hint);
    // rules that we do not understand may admit this traffic
    yield lines.some(({ text, path }) => /firewall-(?:offline-)?cmd|\/etc\/firewalld/.test(`${path} ${text}`))
      ? problem
      : asUnsafe('blocked-by-firewalld', 'spec.packages.openFirewalld', problem);
  }

  const filter = findFirewall(lines, PACKET_FILTER);
  if (filter && blockedBy(PACKET_FILTER)) {
    const hint = `accept this traffic before it, or use ufw, which the user-data opens: ${SEE_PORTS}`;
    yield warningAt(filter.at, `this firewall rule can block ${blockedBy(PACKET_FILTER)}`, hint);
  }
}

/** The user's own rules that open a restricted port to all sources. */
function* exposedPorts(
  cluster: Cluster,
  nodes: readonly ClusterNode[],
  lines: readonly OwnLine[],
): Generator<Diagnostic> {
  const ports = [...new Set(nodes.flatMap((node) => restrictedPorts(cluster, node)))];
  for (const { text, at } of simpleCommands(lines)) {
    const exposed = portsOpenToAll(text, ports);
    const hint = "remove the rule: the user-data then admits only the cluster's networks";
    if (exposed.length) yield warningAt(at, `this rule opens ${listed(exposed, 20)} to all sources`, hint);
  }
}

function* ufwWarnings(
  cluster: Cluster,
  ufw: OwnLine,
  opened: readonly string[],
  restricted: readonly string[],
  lines: readonly OwnLine[],
): Generator<Diagnostic> {
  const { networking } = cluster;
  if (opened.length && !networking.firewallSources) {
    const message = `ufw would block the cluster, so the user-data opens ${listed(opened, 20)} to all sources`;
    yield warningAt(ufw.at, message, `to restrict them, ${stateSourcesHint(cluster)}`);
  }

  if (restricted.length) {
    const message = `your ufw rules may not allow ${listed(restricted, 20)} from all nodes, and the user-data does not widen them`;
    yield warningAt(ufw.at, message, "unless they do, allow these ports from the nodes' network too");
  }

  if (networking.plugin !== 'flannel')
    yield warningAt(ufw.at, 'ufw can block your network plugin', `allow its ports and its pods: ${SEE_PORTS}`);

  const outgoing = lines.find(({ text }) => /\bufw default (?:deny|reject) outgoing\b/.test(text));
  if (outgoing) {
    const hint = 'allow outgoing traffic to the nodes, pods, registries and package repositories';
    yield warningAt(
      outgoing.at,
      'ufw blocks the connections of the node, and the user-data opens only incoming ones',
      hint,
    );
  }
}

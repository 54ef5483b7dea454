import type { Cluster, ClusterNode } from '../config/cluster.ts';
import { familyOf, isCovered, outermost } from '../kubernetes/values/addresses.ts';
import type { FirewallQuestions, FirewallReport } from '../machines/firewall-sources.ts';
import { admittedSources, ownAddresses, restrictedPorts } from '../render/machine/firewall.ts';
import { namesTraffic, portsOpenToAll, UFW_MARK, ufwPortCommands } from '../render/machine/ufw.ts';
import { advertiseAddress } from '../render/view/common.ts';

/**
 * Calculates the firewalld or ufw rules that a node must gain and lose for `spec.networking.firewallSources`, which
 * limits who may connect to ports such as etcd's. "Our" rules are those in a form that bootstrap writes.
 * `update-firewall.ts` makes the changes.
 */

/** Which firewalls of a node `apply` compares; undefined if none. */
export function firewallQuestions(cluster: Cluster, node: ClusterNode): FirewallQuestions | undefined {
  const { firewallSources } = cluster.networking;
  const firewalls: FirewallQuestions['firewalls'][number][] = [];
  const opensFirewalld = cluster.packages?.openFirewalld;
  // `restricted` stands for a firewalld in which bootstrap has restricted ports before. Those rules would block new sources, so
  // they follow `firewallSources` even if the user has taken over the other ports.
  if (opensFirewalld || firewallSources) firewalls.push(opensFirewalld && firewallSources ? 'firewalld' : 'restricted');
  if (firewallSources) firewalls.push('ufw');
  return firewalls.length
    ? { firewalls, address: advertiseAddress(node), own: ownAddresses(cluster, node) }
    : undefined;
}

/** One of our rules for a restricted port. */
export interface SourceRule {
  /** As the firewall lists it. */
  readonly text: string;
  /** `2379/tcp` */
  readonly port: string;
  /**
   * The network or address that the rule admits. `any`: a ufw rule without a source, which opens the port to all. `others`: a
   * firewalld rule that rejects all sources that no other rule admits.
   */
  readonly source: string;
}

interface RuleChange {
  readonly add: readonly SourceRule[];
  readonly remove: readonly SourceRule[];
  /** The new content of the file in which the node records its admitted sources; undefined if that file is up to date. */
  readonly record: readonly string[] | undefined;
}

/** How the firewall of a node must change for spec.networking.firewallSources. */
export interface FirewallChanges {
  /** The rules that admit new sources. They block nothing, so they are changed before any node is. */
  readonly opening: RuleChange;
  /** The rules that block other sources. They must wait until nodes have left or moved. */
  readonly closing: RuleChange;
  /** Whether bootstrap decides which sources this firewall admits. */
  readonly isManaged: boolean;
  /** The user's own rules that open a restricted port to all sources. */
  readonly exposing: readonly string[];
}

export const isChange = ({ add, remove, record }: RuleChange): boolean =>
  add.length + remove.length > 0 || record !== undefined;

/**
 * Compares the rules of a node with the cluster file. Pure.
 * @param registered the addresses of all Nodes in the API. With `firewallSources: interface` they are admitted too, because the
 *   cluster file lacks those of pools and of leaving nodes. By default, the sources that the node admits now
 */
export function firewallChanges(
  cluster: Cluster,
  node: ClusterNode,
  report: FirewallReport,
  registered: readonly string[] = report.record,
): FirewallChanges {
  const { firewallSources } = cluster.networking;
  const discovered = firewallSources === 'interface' ? [...report.networks, ...registered] : [];
  const sources = outermost([...discovered, ...admittedSources(cluster)]);
  const found = report.rules.flatMap(({ text }) => readRule(text) ?? []);
  // a ufw rule without a source only counts as ours if its port is one that must be restricted
  const own = found.filter(({ port, source }) => source !== 'any' || restrictedPorts(cluster, node).includes(port));
  const foreign = report.rules.map(({ text }) => text).filter((text) => !own.some((rule) => rule.text === text));
  const desired = wantedRules(cluster, node, report, { sources, own, foreign });

  const complete = new Set(report.rules.filter(({ isPartial }) => !isPartial).map(({ text }) => text));
  const missing = desired.filter(({ text }) => !complete.has(text));
  // At first boot, a node also gets rules for single addresses. If the desired sources cover them, they are harmless, and are
  // kept.
  const isRedundant = ({ port, source }: SourceRule) =>
    report.firewall === 'firewalld' && desired.some((rule) => rule.port === port) && isCovered(source, sources);
  const outdated = own.filter((rule) => !desired.some(({ text }) => text === rule.text) && !isRedundant(rule));

  const isManaged = desired.length > 0;
  const exposing = foreign.filter((text) => portsOpenToAll(text, restrictedPorts(cluster, node)).length);
  if (!isManaged) {
    // no rule is desired, so ours are removed. The record is cleared too, unless the firewall was not checked
    const isChecked = report.firewall !== undefined || report.isStopped;
    // the rules that reject go first
    const remove = outdated.toSorted((a, b) => Number(b.source === 'others') - Number(a.source === 'others'));
    const opening = { add: [], remove, record: report.record.length && isChecked ? [] : undefined };
    return { opening, closing: { add: [], remove: [], record: undefined }, isManaged, exposing };
  }

  const isRecorded = sources.every((source) => isCovered(source, report.record));
  const hasOutdatedRecord = report.record.some((source) => !isCovered(source, sources));
  return {
    opening: {
      add: missing.filter(({ source }) => source !== 'others'),
      remove: [],
      record: isRecorded ? undefined : outermost([...report.record, ...sources]),
    },
    closing: {
      add: missing.filter(({ source }) => source === 'others'),
      remove: outdated,
      record: hasOutdatedRecord ? sources : undefined,
    },
    isManaged,
    exposing,
  };
}

interface Rules {
  readonly sources: readonly string[];
  readonly own: readonly SourceRule[];
  readonly foreign: readonly string[];
}

function wantedRules(
  cluster: Cluster,
  node: ClusterNode,
  { firewall }: FirewallReport,
  rules: Rules,
): readonly SourceRule[] {
  const { sources, own, foreign } = rules;
  const ports = restrictedPorts(cluster, node);
  if (firewall === 'firewalld')
    return ports.flatMap((port) => richRules(port, sources)).flatMap((text) => readRule(text) ?? []);
  // if ufw has none of our rules, the user manages it
  if (!own.length) return [];

  // a port is left to the user if only the user's rules mention it
  const isOurs = (port: string) =>
    own.some((rule) => rule.port === port) || !foreign.some((text) => namesTraffic(text, `port=${port}`));
  const traffic = ports.filter(isOurs).map((port) => `port=${port}`);
  return ufwPortCommands(cluster, node, { traffic, sources }).flatMap((text) => readRule(text) ?? []);
}

/** The rules of `restrict_port` (templates/node/red-hat.sh). */
function richRules(portAndProtocol: string, sources: readonly string[]): readonly string[] {
  const [number, protocol] = portAndProtocol.split('/');
  const port = `port port="${number}" protocol="${protocol}"`;
  return [
    ...sources.map(
      (source) => `rule priority="-2380" family="ipv${familyOf(source)}" source address="${source}" ${port} accept`,
    ),
    `rule priority="-2379" family="ipv4" ${port} reject type="host-prohib"`,
    `rule priority="-2379" family="ipv6" ${port} reject type="adm-prohibited"`,
  ];
}

const RICH_PORT = 'port port="(?<number>\\d+)" protocol="(?<protocol>\\w+)"';
const UFW_PORT = 'to \\S+ port (?<number>\\d+) proto (?<protocol>\\w+)';

/** The forms of our rules, each with its source unless the rule names it. */
const FORMS = [
  { pattern: new RegExp(`^rule priority="-2380" family="ipv\\d" source address="(?<source>.+)" ${RICH_PORT} accept$`) },
  { pattern: new RegExp(`^rule priority="-2379" family="ipv\\d" ${RICH_PORT} reject type=".+"$`), source: 'others' },
  { pattern: new RegExp(`^ufw allow from (?<source>\\S+) ${UFW_PORT} ${UFW_MARK}$`) },
  { pattern: new RegExp(`^ufw allow ${UFW_PORT}$`), source: 'any' },
];

function readRule(text: string): SourceRule | undefined {
  for (const { pattern, source } of FORMS) {
    const parts = pattern.exec(text)?.groups;
    if (parts)
      return { text, port: `${parts['number']}/${parts['protocol']}`, source: source ?? parts['source'] ?? '' };
  }
  return undefined;
}

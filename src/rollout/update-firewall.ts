import type { Cluster } from '../config/cluster.ts';
import type { ManagedNode } from '../health/connect/managed-node.ts';
import { BootstrapError } from '../util/errors.ts';
import { groupByKey, listed } from '../util/text.ts';
import { type FirewallChanges, firewallChanges, isChange, type SourceRule } from './firewall-changes.ts';

/** Changes the firewall of one node as `firewall-changes.ts` has calculated, and verifies the result. */

export type FirewallStep = 'opening' | 'closing';

/**
 * Reads the rules of a node, and changes them for spec.networking.firewallSources. `opening` admits new sources, and `closing`
 * blocks the others. `closing` first makes any opening changes that are still missing.
 * @param registered see `firewallChanges`
 * @throws BootstrapError if the firewall does not take the change
 */
export async function updateFirewall(
  cluster: Cluster,
  machine: ManagedNode,
  step: FirewallStep,
  registered?: readonly string[],
): Promise<void> {
  const { firewallSources: remote, node, name } = machine;
  if (!remote) return;

  const report = await remote.inspect();
  const changes = firewallChanges(cluster, node, report, registered);
  const steps = step === 'opening' ? [changes.opening] : [changes.opening, changes.closing];
  if (!steps.some(isChange)) return;

  const textsOf = (rules: readonly SourceRule[]) => rules.map(({ text }) => text);
  for (const { add, remove, record } of steps) {
    if (report.firewall) await remote.change(report.firewall, 'add', textsOf(add));
    if (report.firewall) await remote.change(report.firewall, 'remove', textsOf(remove));
    if (record) await remote.record(record);
  }

  // the rules are read again, because firewall-cmd reports success if it has changed any of several rules
  const remaining = firewallChanges(cluster, node, await remote.inspect(), registered)[step];
  if (!isChange(remaining)) return;
  const hint =
    report.firewall === 'ufw' ? '`ufw show added` there lists its rules' : '`journalctl -u firewalld` there shows why';
  throw new BootstrapError('failed', `${report.firewall} does not ${describeChange(remaining)}`, { node: name, hint });
}

/** `admit 10.0.0.0/16 to 2379/tcp and 2380/tcp`. */
export function describeChange({ add, remove, record }: FirewallChanges[FirewallStep]): string {
  const ofAdded = ({ source }: SourceRule) => (source === 'others' ? 'reject other sources at' : `admit ${source} to`);
  const ofRemoved = ({ source }: SourceRule) => {
    if (source === 'others') return 'stop rejecting other sources at';
    return `remove the rule for ${source === 'any' ? 'all sources' : source} at`;
  };

  const ports = groupByKey([
    ...add.map((rule) => [ofAdded(rule), rule.port] as const),
    ...remove.map((rule) => [ofRemoved(rule), rule.port] as const),
  ]);
  const parts = [...ports].map(([action, each]) => `${action} ${listed([...new Set(each)], 20)}`);
  return (
    parts.join('; ') ||
    (record?.length ? `record that it admits ${listed(record)}` : 'delete the record of its sources')
  );
}

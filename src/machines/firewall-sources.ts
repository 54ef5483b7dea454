/** Reads and changes the rules of firewalld or ufw that restrict which networks may connect to a node. */

import { runScript, type ScriptOptions } from './node-script.ts';
import type { Transport } from './transport.ts';

export type FirewallName = 'firewalld' | 'ufw';

export interface FirewallQuestions {
  /** The firewalls that bootstrap configures. `restricted` is a firewalld in which it has restricted ports before. */
  readonly firewalls: readonly (FirewallName | 'restricted')[];
  /** firewalld has the rules in the zone of this address. */
  readonly address: string;
  /** Addresses whose networks are needed. */
  readonly own: readonly string[];
}

export interface FirewallReport {
  /** Undefined if none of the firewalls runs. */
  readonly firewall: FirewallName | undefined;
  /** All rich rules of the zone, or all commands of ufw. A partial rule is only in the running firewall, or only in its configuration. */
  readonly rules: readonly { readonly text: string; readonly isPartial: boolean }[];
  readonly networks: readonly string[];
  /** The sources that bootstrap has recorded on the node, in the file `SOURCES_RECORD`. */
  readonly record: readonly string[];
  /** It has a record, but runs no firewall at all. */
  readonly isStopped: boolean;
}

/** The rules for spec.networking.firewallSources on a node (`templates/node/firewall-sources.sh`). Throws BootstrapError. */
export interface FirewallSources {
  inspect(): Promise<FirewallReport>;
  /** Takes rules in the form of {@link FirewallReport}. */
  change(firewall: FirewallName, verb: 'add' | 'remove', rules: readonly string[]): Promise<void>;
  record(sources: readonly string[]): Promise<unknown>;
}

export function openFirewallSources(
  transport: Transport,
  options: ScriptOptions,
  { firewalls, address, own }: FirewallQuestions,
): FirewallSources {
  const call = (verb: string, args: readonly string[]) =>
    runScript(transport, options, { name: 'firewall-sources.sh', verb, args, seconds: 300 });

  return {
    async inspect() {
      const lines = await call('look', [firewalls.join(' '), address, ...own]);
      const firewall = lines.get('firewall')?.[0]?.[0] as FirewallName | undefined;
      const wordsOf = (keyword: string) => (lines.get(keyword) ?? []).flat().join(' ').split(' ').filter(Boolean);

      // ufw prints its comments in quotes. firewalld reports a complete rule twice: in the running firewall and in its
      // configuration.
      const byText = Map.groupBy(lines.get('rule') ?? [], ([, text = '']) => text.replaceAll("'", ''));
      const rules = [...byText].map(([text, { length }]) => ({
        text,
        isPartial: firewall === 'firewalld' && length < 2,
      }));
      return {
        firewall,
        rules,
        networks: wordsOf('network'),
        record: wordsOf('record'),
        isStopped: lines.has('stopped'),
      };
    },
    async change(firewall, verb, rules) {
      if (!rules.length) return;
      if (firewall === 'firewalld')
        await call(firewall, [address, ...rules.map((rule) => `--${verb}-rich-rule=${rule}`)]);
      else await call(firewall, verb === 'add' ? rules : rules.map((rule) => rule.replace('ufw ', 'ufw delete ')));
    },
    record: (sources) => call('record', sources),
  };
}

import { describe, expect, test } from 'vitest';
import type { FirewallName } from '../../src/machines/firewall-sources.ts';
import { firewallChanges, firewallQuestions, isChange } from '../../src/rollout/firewall-changes.ts';
import { clusterOf, specOf } from '../support/render-fixtures.ts';

/** A firewall of cp1 that takes the planned changes. */
function firewallOf(firewall: FirewallName, initial: readonly string[] = []) {
  const rules = new Set(initial);
  let record: readonly string[] = [];

  const plan = (firewallSources: unknown, registered?: readonly string[]) => {
    const cluster = clusterOf(specOf(3, { networking: { plugin: 'flannel', firewallSources } }));
    const [node] = cluster.controlPlaneNodes;
    if (!node) throw new Error('no node');
    const found = [...rules].map((text) => ({ text, isPartial: false }));
    const report = { firewall, rules: found, networks: ['10.0.0.0/24'], record, isStopped: false };
    return firewallChanges(cluster, node, report, registered);
  };
  const take = (step: 'opening' | 'closing', ...args: Parameters<typeof plan>) => {
    const change = plan(...args)[step];
    for (const { text } of change.add) rules.add(text);
    for (const { text } of change.remove) rules.delete(text);
    record = change.record ?? record;
  };
  const apply = (...args: Parameters<typeof plan>) => {
    take('opening', ...args);
    take('closing', ...args);
    const { opening, closing } = plan(...args);
    expect([opening, closing].filter(isChange)).toEqual([]);
  };
  const ofPort = (port: string) => [...rules].filter((text) => new RegExp(`port[ =]"?${port}\\b`).test(text));
  const sources = () => ofPort('8472').map((text) => /(?:address="|from )([^" ]+)/.exec(text)?.[1] ?? text);
  return { plan, take, apply, ofPort, sources, record: () => record };
}

const REJECT = [4, 6].map((family) => expect.stringMatching(`family="ipv${family}" .* reject `));

describe('firewalld', () => {
  test('admits a new network before the nodes change, and blocks the old one only afterwards', () => {
    const firewall = firewallOf('firewalld');
    firewall.take('opening', ['10.0.0.0/24', '10.1.0.0/24']);
    expect(firewall.sources()).toEqual(['10.0.0.0/24', '10.1.0.0/24']);
    firewall.apply(['10.0.0.0/24', '10.1.0.0/24']);

    const next = ['10.0.0.0/24', 'fd00:0::/64'];
    firewall.take('opening', next);
    expect(firewall.sources()).toEqual(['10.0.0.0/24', '10.1.0.0/24', ...REJECT, 'fd00::/64']);
    firewall.apply(next);
    expect(firewall.sources()).toEqual(['10.0.0.0/24', ...REJECT, 'fd00::/64']);
    expect([firewall.record(), firewall.ofPort('6443')]).toEqual([['10.0.0.0/24', 'fd00::/64'], []]);
  });

  test('with `interface`, keeps a Node of another subnet while it exists, or may exist', () => {
    const firewall = firewallOf('firewalld');
    firewall.apply('interface', ['10.0.0.50', '10.0.2.50']);
    firewall.apply('interface', undefined);
    expect(firewall.sources()).toEqual(['10.0.0.0/24', '10.0.2.50', ...REJECT]);
    firewall.apply('interface', ['10.0.0.50']);
    expect(firewall.sources()).toEqual(['10.0.0.0/24', ...REJECT]);
  });

  test('loses only our rules if the field is removed, before a node needs the ports', () => {
    const own = 'rule family="ipv4" source address="198.51.100.1" port port="8472" protocol="udp" accept';
    const firewall = firewallOf('firewalld', [own]);
    firewall.apply(['10.0.0.0/24']);
    expect(firewall.plan(undefined).opening.remove[0]?.source).toBe('others');
    firewall.take('opening', undefined);
    expect([firewall.ofPort('8472'), firewall.record()]).toEqual([[own], []]);
  });
});

test('without openFirewalld, only a firewalld that we have restricted still follows the field', () => {
  const cluster = clusterOf(specOf(1, { networking: { firewallSources: ['10.0.0.0/24'] } }));
  expect(cluster.controlPlaneNodes.map((node) => firewallQuestions(cluster, node)?.firewalls)).toEqual([
    ['restricted', 'ufw'],
  ]);
});

describe('ufw', () => {
  const EARLIER = ['ufw allow 6443/tcp', 'ufw allow to 10.0.0.11 port 8472 proto udp'];

  test.each([[['10.0.0.0/24']], ['interface']])(
    'loses the rules of earlier releases for all sources, with %j',
    (value) => {
      const firewall = firewallOf('ufw', EARLIER);
      firewall.apply(value, []);
      expect(firewall.sources()).toEqual(['10.0.0.0/24']);
    },
  );

  test("keeps the user's rules, and reports those that admit all sources", () => {
    const own = ['ufw allow 10250', 'ufw allow from 10.0.0.12 to any port 2379:2380 proto tcp'];
    const firewall = firewallOf('ufw', [...EARLIER, ...own]);
    firewall.apply(['10.0.0.0/24']);
    expect([firewall.ofPort('10250'), firewall.ofPort('2379')]).toEqual([[], [own[1]]]);
    expect(firewall.plan(['10.0.0.0/24']).exposing).toEqual([own[0]]);
  });

  test('is not changed if it has no rule of ours', () => {
    const { opening, closing } = firewallOf('ufw', ['ufw allow in on wg0']).plan(['10.0.0.0/24']);
    expect([opening, closing].filter(isChange)).toEqual([]);
  });
});

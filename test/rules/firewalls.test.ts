import { expect, test } from 'vitest';
import type { ApiRequest, ReadingApi } from '../../src/clients/api-client.ts';
import { groupEntry } from '../../src/output/user-data/worker-group.ts';
import { observeFirewalls, poolRejections } from '../../src/rollout/evidence/firewalls.ts';
import { findRejections } from '../../src/rules/rules.ts';
import { clusterOf, specOf } from '../support/render-fixtures.ts';

interface Running {
  readonly address: string;
  /** Its record; undefined without a firewall. */
  readonly admits?: string | undefined;
  readonly isLost?: true;
  readonly pool?: string;
}

const SILENT = 'its kubelet does not respond';

function apiOf(nodes: Readonly<Record<string, Running>>): ReadingApi {
  const objects = Object.entries(nodes).map(([name, { address, isLost, pool }]) => ({
    metadata: { name, labels: pool ? { 'bootstrap/pool': pool } : {} },
    status: {
      addresses: [{ type: 'InternalIP', address }],
      conditions: [{ type: 'Ready', status: isLost ? 'Unknown' : 'True' }],
    },
  }));
  const request = async (_: string, path: string, { accept }: ApiRequest) => {
    if (accept !== '*/*') return { status: 406, text: '406: Not Acceptable' };
    const text = nodes[/nodes\/(.*)\/proxy\/logs\/bootstrap-firewall$/.exec(path)?.[1] ?? '']?.admits;
    if (text === SILENT) return { status: 503, text: 'error trying to reach service' };
    return text ? { status: 200, text } : { status: 404, text: '404 page not found' };
  };
  return { list: async () => objects, request } as unknown as ReadingApi;
}

/** Control-plane nodes in three zones, whose firewalls admit these networks and each other. */
const inZones = (networkOf: (zone: number) => string | undefined) =>
  Object.fromEntries(
    [1, 2, 3].map((zone) => {
      const admits = networkOf(zone)?.concat(' 10.0.1.11 10.0.2.11 10.0.3.11\n');
      return [`cp${zone}`, { address: `10.0.${zone}.11`, admits }];
    }),
  );
const OWN_SUBNET = inZones((zone) => `10.0.${zone}.0/24`);
const NO_FIREWALL = inZones(() => undefined);
const WHOLE_NETWORK = inZones(() => '10.0.0.0/16');

function specWith(firewallSources: unknown, cp2 = '10.0.2.11') {
  const nodes = ['10.0.1.11', cp2, '10.0.3.11'].map((address, i) => ({ name: `cp${i + 1}`, addresses: [address] }));
  return { ...specOf(3, { networking: { plugin: 'flannel', firewallSources } }), nodes };
}

async function replacing(running: Parameters<typeof apiOf>[0], ...spec: Parameters<typeof specWith>) {
  const firewalls = await observeFirewalls(apiOf(running), clusterOf(specWith(...spec)), { replaced: 'cp2' });
  const found = await findRejections('user-data', { firewalls });
  return found.map(({ message }) => message).join();
}

async function forPool(running: Parameters<typeof apiOf>[0], firewallSources: unknown, pool = {}) {
  const spec = { ...specWith(firewallSources), nodeGroups: { pool } };
  const added = JSON.parse(groupEntry(clusterOf(spec), 'pool').replace('spec.nodes.append=', ''));
  const cluster = clusterOf({ ...spec, nodes: [...spec.nodes, ...added] });
  const [node] = cluster.workers;
  if (!node) throw new Error('no pool');
  const { rejections, ofPools } = await poolRejections(apiOf(running), cluster, node);
  return [rejections, ofPools].map((found) => found.map(({ message }) => message).join());
}

test('a machine at a new address is rejected only if a running firewall blocks it', async () => {
  expect(await replacing(OWN_SUBNET, 'interface', '10.0.2.12')).toContain('cp1 and cp3 would block cp2 at 10.0.2.12');
  expect(await replacing(OWN_SUBNET, 'interface')).toBe('');
  expect(await replacing(NO_FIREWALL, 'interface', '10.0.2.12')).toBe('');
  expect(await replacing(WHOLE_NETWORK, 'interface', '10.0.2.12')).toBe('');
});

test('an etcd member is not moved while the firewall of a peer is unknown', async () => {
  const running = { ...WHOLE_NETWORK, cp3: { address: '10.0.3.11', admits: SILENT } };
  expect(await replacing(running, 'interface', '10.0.2.12')).toContain('cp3 does not report');
  expect(await replacing(running, 'interface')).toBe('');
});

test.each([[['10.0.0.0/16']], [undefined]])('an edit of the field to %j opens no firewall', async (value) => {
  expect(await replacing(OWN_SUBNET, value, '10.0.2.12')).toContain('would block cp2');
});

test('a new machine must admit the running Nodes, but not the lost ones', async () => {
  const worker = { address: '10.9.0.5' };
  expect(await replacing({ ...WHOLE_NETWORK, worker }, ['10.0.0.0/16'])).toContain(
    'does not contain worker (10.9.0.5)',
  );
  expect(await replacing({ ...WHOLE_NETWORK, worker: { ...worker, isLost: true } }, ['10.0.0.0/16'])).toBe('');
});

test('a pool needs a network that all firewalls admit', async () => {
  expect(await forPool(NO_FIREWALL, 'interface')).toEqual(['', '']);
  expect(await forPool(WHOLE_NETWORK, 'interface')).toEqual(['', '']);
  expect(await forPool(OWN_SUBNET, 'interface')).toEqual([expect.stringContaining('no common network'), '']);
  expect(await forPool(OWN_SUBNET, 'interface', { nodeSubnet: '10.0.1.0/24' })).toEqual([
    expect.stringContaining('cp2 and cp3 would block the pool'),
    '',
  ]);
});

test('the old workers of a pool do not prevent the user-data that replaces them', async () => {
  const old = { address: '10.0.1.50', admits: '10.0.1.0/24', pool: 'pool' };
  expect(await forPool({ ...WHOLE_NETWORK, old }, ['10.0.0.0/16'])).toEqual(['', expect.stringContaining('of old')]);
});

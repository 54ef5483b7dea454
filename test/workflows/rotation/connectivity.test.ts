import { setMaxListeners } from 'node:events';
import { beforeAll, describe, expect, test, vi } from 'vitest';
import type { Pki } from '../../../src/pki/pki.ts';
import { checkConnectivity } from '../../../src/workflows/rotation/connectivity.ts';
import { checkOldClients, type OldAuthority } from '../../../src/workflows/rotation/old-clients.ts';
import type { ControlPlaneNodeClient } from '../../../src/workflows/rotation/servers.ts';
import { madeAuthority } from './authorities.ts';
import { type Authorities, authorities, LEASES, pkiOf, standIn } from './control-plane.ts';

const NODES = ['cp1', 'cp2'];
const NOW = Date.now();
const signal = new AbortController().signal;
// like `interruptible`
setMaxListeners(0, signal);
let old: Authorities;
let fresh: Authorities;
/** In the phases `trust` and `issue`. */
let before: Pki;
let after: Pki;

beforeAll(async () => {
  [old, fresh] = await Promise.all([authorities(), authorities()]);
  [before, after] = await Promise.all([pkiOf(NODES, old, [fresh]), pkiOf(NODES, fresh, [old])]);
});

const trusting = (...all: readonly Authorities[]) => {
  const bundle = (name: keyof Authorities) => all.map((one) => one[name].certificate).join('');
  return { clients: bundle('kubernetes'), frontProxy: bundle('frontProxy'), etcd: bundle('etcd') };
};

const RECENT = new Date(NOW - 5000).toISOString();

/** Two control-plane nodes that serve the certificates of this Pki and trust these CAs. */
async function controlPlane(pki: Pki, ...trusted: readonly Authorities[]) {
  const all = await Promise.all(NODES.map((node) => standIn(node, pki, trusting(...trusted))));
  const nodeClients = new Map(
    all.map(({ nodeClient }): [string, ControlPlaneNodeClient] => [nodeClient.node, nodeClient]),
  );
  for (const { leases } of all) {
    for (const node of NODES) leases.set(LEASES.kubelet(node), RECENT);
    leases.set(LEASES['controller-manager'], RECENT);
    leases.set(LEASES.scheduler, RECENT);
  }
  return { all, nodeClients };
}

const readClock = async () => Date.now();

const prove = (nodeClients: ReadonlyMap<string, ControlPlaneNodeClient>, pki: Pki, since = 0) =>
  checkConnectivity({ nodeClients, pki, since, readClock, signal }, new Map());

describe('the connectivity check', () => {
  test('passes if all components can connect, and checks every server once', async () => {
    const { nodeClients } = await controlPlane(before, old, fresh);
    const { tried, broken } = await prove(nodeClients, before);
    expect(broken).toEqual([]);
    expect(tried).toEqual([
      ...NODES.flatMap((node) => [
        `super-admin.conf → apiserver of ${node}`,
        `front-proxy client of ${node} → apiserver of ${node}`,
      ]),
      'etcd healthcheck-client of cp1 → etcd of cp1',
      'etcd peer of cp2 → etcd peer of cp1',
      'etcd healthcheck-client of cp2 → etcd of cp2',
      'etcd peer of cp1 → etcd peer of cp2',
      ...NODES.flatMap((node) => [`apiserver of ${node} → kubelet of ${node}`, `apiserver of ${node} → etcd`]),
      ...NODES.map((node) => `kubelet of ${node} → apiserver`),
      'leading controller-manager → apiserver',
      ...NODES.map((node) => `controller-manager of ${node} → itself`),
      'leading scheduler → apiserver',
      ...NODES.map((node) => `scheduler of ${node} → itself`),
    ]);
  });

  test('fails if a server does not trust the CA of a client yet', async () => {
    const { nodeClients } = await controlPlane(before, old);
    const { broken } = await prove(nodeClients, after);
    expect(broken).toContain('super-admin.conf → apiserver of cp2: gets 401');
    expect(broken).toContainEqual(expect.stringContaining('front-proxy client of cp1 → apiserver of cp1: '));
    expect(broken).toContainEqual(expect.stringContaining('etcd peer of cp1 → etcd peer of cp2: '));
  });

  test('requires etcd to present a certificate of the issuing CA, even if others are trusted', async () => {
    // members that still present the old certificates after `issue`
    const { nodeClients } = await controlPlane(before, old, fresh);
    const { broken } = await prove(nodeClients, after);
    expect(broken).toHaveLength(4);
    expect(broken.every((line) => line.includes('→ etcd') && line.includes('its certificate was issued by'))).toBe(
      true,
    );
  });

  test('reports an unreachable kubelet, and a Lease that is not renewed', async () => {
    const { all, nodeClients } = await controlPlane(before, old, fresh);
    for (const { leases, deadKubelets } of all) {
      deadKubelets.add('cp2');
      leases.delete(LEASES.scheduler);
      leases.set(LEASES.kubelet('cp1'), new Date(NOW - 41_000).toISOString());
    }
    expect((await prove(nodeClients, before)).broken).toEqual([
      'apiserver of cp2 → kubelet of cp2: gets 503: no route to host',
      `kubelet of cp1 → apiserver: has not renewed its Lease since ${new Date(NOW - 41_000).toISOString()}`,
      'leading scheduler → apiserver: has no Lease there',
    ]);
  });

  test('requires each Lease to be renewed since the files were installed', async () => {
    const { all, nodeClients } = await controlPlane(before, old, fresh);
    const seen = new Map<string, string>();
    const check = () => checkConnectivity({ nodeClients, pki: before, since: NOW - 1000, readClock, signal }, seen);
    expect((await check()).broken).toHaveLength(4);
    // independent of the clocks: if a Lease is renewed during the wait, its holder is connected
    for (const { leases } of all) for (const path of leases.keys()) leases.set(path, `${RECENT.slice(0, -1)}1Z`);
    expect((await check()).broken).toEqual([]);
  });
});

describe('a client certificate of an old CA', () => {
  const olds = (): readonly OldAuthority[] =>
    [old.kubernetes, old.etcd, old.frontProxy].map(({ name, certificate, key }) => ({ name, certificate, key }));
  const gone = () => pkiOf(NODES, fresh);

  test('is rejected by all servers once the old CA is no longer trusted', async () => {
    const pki = await gone();
    const { nodeClients } = await controlPlane(pki, fresh);
    const results = await checkOldClients({ nodeClients, pki, signal }, olds());
    expect(results.map(({ authority, to, outcome }) => `${authority} ${to} ${outcome}`).sort()).toEqual([
      'etcd etcd of cp1 refused',
      'etcd etcd of cp2 refused',
      'etcd etcd peer of cp1 refused',
      'etcd etcd peer of cp2 refused',
      'front-proxy apiserver of cp1 refused',
      'front-proxy apiserver of cp2 refused',
      'kubernetes apiserver of cp1 refused',
      'kubernetes apiserver of cp2 refused',
    ]);
  });

  test('is reported if it is still accepted', async () => {
    const pki = await gone();
    const { nodeClients } = await controlPlane(pki, fresh, old);
    const results = await checkOldClients({ nodeClients, pki, signal }, olds());
    expect(new Set(results.map(({ outcome }) => outcome))).toEqual(new Set(['trusted']));
    expect(results.find(({ to }) => to === 'apiserver of cp1')?.seen).toBe('is accepted as bootstrap:probe');
  });

  test('proves nothing if a valid one is rejected too', async () => {
    const pki = await gone();
    const { nodeClients } = await controlPlane(pki, await authorities());
    const results = await checkOldClients({ nodeClients, pki, signal }, olds());
    expect(new Set(results.map(({ outcome }) => outcome))).toEqual(new Set(['unknown']));
  });

  test('cannot be created if the key of the old CA is external, or that CA has expired', async () => {
    const pki = await gone();
    const { nodeClients } = await controlPlane(pki, fresh);
    const { certificate, key } = await madeAuthority();
    const without: OldAuthority = { name: 'kubernetes', certificate, key: undefined };
    const input = { nodeClients, pki, signal };
    expect((await checkOldClients(input, [without])).map(({ outcome }) => outcome)).toEqual(['unchecked']);
    vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + 2000 * 86_400_000 });
    const late = await checkOldClients(input, [{ ...without, key }]).finally(() => vi.useRealTimers());
    expect(late.map(({ outcome }) => outcome)).toEqual(['unchecked']);
  });
});

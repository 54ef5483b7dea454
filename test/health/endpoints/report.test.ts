import { describe, expect, test } from 'vitest';
import type { ObservedClients, ObservedWorker } from '../../../src/health/endpoints/clients.ts';
import { hasClientsToMove } from '../../../src/health/endpoints/reach.ts';
import {
  dropEndpoint,
  type EndpointsSeen,
  endpointReport,
  endpointsFound,
} from '../../../src/health/endpoints/report.ts';
import { type Endpoints, keptEndpoints, movedTo } from '../../../src/pki/records/endpoints.ts';
import { isFor, namesOf, type Reachable } from '../../../src/rules/reachable.ts';
import { failureOf } from '../../support/failure-of.ts';

const at = (host: string, port = 6443) => ({ host, port });
const [MONDAY, TUESDAY] = [new Date('2026-12-14T08:00:00Z'), new Date('2026-12-15T08:00:00Z')];
const [OLD, NEW] = [at('old.example.com'), at('new.example.com')];
const fresh: Endpoints = { current: NEW, former: [] };
const moved = movedTo({ current: OLD, former: [] }, NEW, MONDAY);

const worker = (node: string, ...servers: readonly ReturnType<typeof at>[]): ObservedWorker => ({
  node,
  servers,
  problem: undefined,
});
const silent: ObservedWorker = { node: 'w9', servers: [], problem: 'it is not ready' };

function seen(
  workers: readonly ObservedWorker[],
  names: readonly string[] = [OLD.host, NEW.host],
  more: Partial<ObservedClients> = {},
  endpoints: Reachable['endpoints'] = undefined,
): EndpointsSeen {
  return {
    controlPlane: new Map(
      ['cp1', 'cp2'].map((name, i) => [name, { names, endpoints, hosts: [name, `10.0.0.1${i + 1}`] }]),
    ),
    clients: { workers, skippedWorkers: 0, objects: [], isProxyLagging: false, ...more },
  };
}

const hosts = (known: Endpoints) => keptEndpoints(known).map(({ host }) => host);

describe('the names of a certificate', () => {
  test('match addresses in any notation, and a wildcard matches one label', () => {
    const names = namesOf(['API.example.com', 'FD00:0:0:0:0:0:0:1', '10.0.0.1', '*.apps.example.com']);
    const good = ['api.Example.com', 'fd00::1', '10.0.0.1', 'a.apps.example.com'];
    expect(good.filter((host) => isFor(names, host))).toEqual(good);
    const bad = ['example.com', 'fd00::2', 'a.b.apps.example.com', 'apps.example.com', '10.0.0.10'];
    expect(bad.filter((host) => isFor(names, host))).toEqual([]);
  });
});

describe('a directory without recorded endpoints', () => {
  const each = (...names: readonly (readonly string[])[]) =>
    new Map(names.map((one, i) => [`cp${i + 1}`, one] as const));
  const wanted = each([NEW.host], [NEW.host]);

  test('gets the old endpoints from the control-plane nodes', () => {
    expect(hosts(endpointsFound(fresh, seen([], [NEW.host], {}, moved), wanted, TUESDAY))).toEqual([OLD.host]);
  });

  test('gets the old endpoints from kubelets, and from the ConfigMap for joining machines', () => {
    const used = seen([worker('w1', at('127.0.0.1')), worker('w2', NEW)], [], {
      objects: [{ object: 'ConfigMap kube-public/cluster-info', server: OLD }],
    });
    expect(hosts(endpointsFound(fresh, used, wanted, TUESDAY))).toEqual([OLD.host, '127.0.0.1']);
  });

  test('does not record endpoints for which the certificates are valid anyway', () => {
    const both = [NEW.host, '10.9.9.9'];
    const used = seen([worker('w1', at('10.9.9.9'))]);
    expect(hosts(endpointsFound(fresh, used, each(both, both), TUESDAY))).toEqual([]);
    expect(hosts(endpointsFound(fresh, used, each(both, [NEW.host]), TUESDAY))).toEqual(['10.9.9.9']);
    // who goes to the first control-plane node itself never comes to the second
    const own = seen([worker('w1', at('10.0.0.11'))], [NEW.host, '10.0.0.11']);
    expect(hosts(endpointsFound(fresh, own, each([NEW.host, '10.0.0.11'], [NEW.host]), TUESDAY))).toEqual([]);
  });

  test('keeps a presumed endpoint only if the certificate of a node is valid for it', () => {
    const down = { ...seen([]), clients: undefined };
    expect(hosts(endpointsFound(fresh, down, wanted, TUESDAY, [OLD, at('tunnel.example.com')]))).toEqual([OLD.host]);
  });

  test('does not change if no API server responds', () => {
    expect(endpointsFound(moved, { controlPlane: new Map(), clients: undefined }, wanted, TUESDAY)).toEqual(moved);
  });
});

describe('the report', () => {
  test('shows that only kube-proxy still uses the load balancer on its own machine', () => {
    const withProxyAt = (server: ReturnType<typeof at>) => {
      const objects = [
        { object: 'ConfigMap kube-public/cluster-info', server: NEW },
        { object: 'ConfigMap kube-system/kube-proxy', server },
      ];
      const used = seen([], [NEW.host, '127.0.0.1'], { objects });
      return endpointReport(endpointsFound(fresh, used, new Map([['cp1', [NEW.host]]]), TUESDAY), used);
    };
    expect(hasClientsToMove(withProxyAt(at('127.0.0.1', 7445)))).toBe(true);
    expect(hasClientsToMove(withProxyAt(NEW))).toBe(false);
  });

  test('lists the clients that use an old endpoint, may use it, or have already lost access', () => {
    const report = endpointReport(moved, seen([worker('w1', OLD), worker('w2', NEW), silent], [NEW.host]));
    expect(report.former).toEqual([
      { endpoint: 'old.example.com:6443', until: MONDAY.toISOString(), workers: ['w1'], objects: [] },
    ]);
    expect(report.unknownWorkers).toEqual([{ node: 'w9', why: 'it is not ready' }]);
    expect(report.cutOff).toEqual([{ node: 'w1', endpoint: 'old.example.com:6443', controlPlane: ['cp1', 'cp2'] }]);
    expect(endpointReport(moved, seen([worker('w1', at('10.0.0.12'))], [NEW.host])).cutOff).toEqual([
      { node: 'w1', endpoint: '10.0.0.12:6443', controlPlane: ['cp2'] },
    ]);
  });

  test('lists the names that are removed from the certificates', () => {
    const wanted = new Map([
      ['cp1', [NEW.host]],
      ['cp2', [NEW.host, OLD.host]],
    ]);
    expect(endpointReport(fresh, seen([]), wanted).gone).toEqual([{ name: OLD.host, controlPlane: ['cp1'] }]);
    expect(endpointReport(fresh, seen([])).gone).toEqual([]);
  });
});

describe('an old endpoint', () => {
  const drop = (text: string, { workers = [] as readonly ObservedWorker[], more = {} } = {}) =>
    dropEndpoint(moved, endpointReport(moved, seen(workers, undefined, more)), text, TUESDAY);
  const refusal = (...input: Parameters<typeof drop>) => failureOf(Promise.resolve().then(() => drop(...input)));

  test.each(['old.example.com', 'OLD.example.com:6443'])('is removed as %s if no client uses it', (text) => {
    expect(drop(text, { workers: [worker('w1', NEW)] }).former).toEqual([
      { ...OLD, until: MONDAY.toISOString(), dropped: TUESDAY.toISOString() },
    ]);
  });

  test('is kept for all clients that use it or cannot be checked, and lists them', async () => {
    const more = { objects: [{ object: 'ConfigMap kube-system/kube-proxy', server: OLD }], isProxyLagging: true };
    const { code, message } = await refusal('old.example.com', { workers: [worker('w1', OLD), silent], more });
    expect(code).toBe('refused');
    expect(message.split('\n').slice(1)).toEqual([
      '  w1: its kubelet uses it',
      '  ConfigMap kube-system/kube-proxy: refers clients to it',
      '  DaemonSet kube-system/kube-proxy: some of its pods have not restarted yet',
      '  w9: cannot be checked: it is not ready',
    ]);
  });

  test('must exist to be removed', async () => {
    for (const text of ['new.example.com', 'old.example.com:443', 'a b', ''])
      expect(await refusal(text)).toMatchObject({ code: 'usage', hint: 'old endpoints: old.example.com:6443' });
  });
});

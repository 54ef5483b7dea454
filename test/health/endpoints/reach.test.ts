import { connect } from 'node:net';
import { describe, expect, test } from 'vitest';
import { openApi } from '../../../src/clients/api-client.ts';
import { diagnose } from '../../../src/health/causes/diagnose.ts';
import { endpointFindings } from '../../../src/health/checks/status/endpoint.ts';
import type { EndpointProbe } from '../../../src/health/endpoints/reach.ts';
import { type ApiIdentity, type Forward, probeConnection, probeEndpoint } from '../../../src/health/endpoints/reach.ts';
import type { NodeState } from '../../../src/health/state/node-state.ts';
import { testAuthority } from '../../support/probe-pki.ts';
import { httpsServer, tcpServer } from '../../support/probe-servers.ts';
import { nodeOf, REFUSED, wellCluster } from '../../support/status-fixtures.ts';

const direct: Forward = async (host, port) => ({ host, port });
const nowhere: Forward = async () => tcpServer((socket) => socket.destroy());

/** A cluster's apiserver behind a load balancer that leads to each of these in turn: to it, or to nobody. */
async function site(behind: readonly ('ready' | 'dead')[], names: readonly string[] = ['localhost']) {
  const authority = await testAuthority();
  const leaf = await authority.issue({ dnsNames: [...names], addresses: [] });
  const server = await httpsServer({ leaf, clientCa: authority.ca }, (_, response) => void response.end('ok'));
  let turn = 0;
  const balancer = await tcpServer((client) => {
    const to = behind[turn++ % behind.length];
    if (to === 'dead' || !('port' in server)) return void client.destroy();
    const there = connect(server.port, server.host);
    there.on('error', () => client.destroy());
    client
      .on('close', () => there.destroy())
      .pipe(there)
      .pipe(client);
  });
  const place = { host: 'localhost', port: 'port' in balancer ? balancer.port : 0 };
  const pki = {
    authorities: new Map([['kubernetes', { bundle: authority.ca }]]),
    superAdmin: await authority.issue(),
  } as unknown as ApiIdentity;
  /** What `status` says where it is looked at from here and from a node. */
  return async (fromNode: Forward = direct, fromHere: Forward = direct) => {
    const machines = [
      { name: undefined, forward: fromHere },
      { name: 'cp1', forward: fromNode },
    ];
    const endpointProbes = await probeEndpoint(place, machines, 4, pki, new AbortController().signal);
    return endpointProblems('api:6443', endpointProbes, [nodeOf('cp1')]).map(({ severity, message, hint }) => [
      severity,
      message,
      hint,
    ]);
  };
}

const endpointProblems = (endpoint: string, endpointProbes: readonly EndpointProbe[], nodes: readonly NodeState[]) =>
  diagnose(endpointFindings(wellCluster({ endpoint, endpointProbes, nodes })));

describe('the check of the endpoint', () => {
  test('reports no problem if it always leads to a ready API server, even if only nodes can connect', async () => {
    const problems = await site(['ready']);
    expect(await problems()).toEqual([]);
    expect(await problems(direct, nowhere)).toEqual([]);
  });

  test('detects a load balancer that uses a dead API server', async () => {
    const problems = await site(['ready', 'ready', 'ready', 'dead']);
    const [[severity, what] = [], ...others] = await problems();
    expect([severity, others]).toEqual(['error', []]);
    expect(what).toMatch(
      // the second request of a probe can reach a different API server than the first one
      /^\d of 8 connections to the API at api:6443 do not lead to a ready API server: (reports ready, but cannot read from etcd: )?connection refused/,
    );
  });

  test('detects a load balancer that is down, or only responds to some machines', async () => {
    const [[, what] = []] = await (await site(['dead']))();
    expect(what).toMatch(
      /^no machine can connect to the API at api:6443, but the API server of cp1 is ready: connection refused/,
    );
    expect(await (await site(['ready']))(nowhere)).toEqual([
      [
        'warning',
        expect.stringMatching(/^cp1 cannot connect to the API at api:6443, but others can: /),
        expect.anything(),
      ],
    ]);
  });

  test('does not blame the network if an API server responds that it is not ready', async () => {
    const { ca, issue } = await testAuthority();
    const leaf = await issue();
    const reach = await httpsServer(
      { leaf, clientCa: ca },
      (_, response) => void response.writeHead(500).end('[-]etcd failed'),
    );
    const api = openApi({ reach, identity: '10.0.0.11', ca, cert: leaf.certificate, key: leaf.key });
    const failure = await probeConnection(api, new AbortController().signal).finally(() => api.close());

    const notReady = { from: 'cp1', tries: 1, failed: failure ? [failure] : [] };
    const working = { from: 'cp2', tries: 1, failed: [] };
    const cutOff = { from: 'cp3', tries: 1, failed: [REFUSED] };
    const ofServer = {
      message: expect.stringMatching(/a ready API server.*not ready: etcd$/),
      hint: expect.stringMatching(/^the network works/),
    };
    expect(endpointProblems('api:6443', [notReady], [nodeOf('cp2')])).toMatchObject([ofServer]);
    expect(endpointProblems('api:6443', [notReady, working, cutOff], [nodeOf('cp2')])).toMatchObject([
      ofServer,
      { message: expect.stringMatching(/^cp3 cannot connect/), hint: expect.stringContaining('firewalls') },
    ]);
  });

  test('detects a certificate that is not valid for its name', async () => {
    const [[, what, hint] = []] = await (await site(['ready'], ['kubernetes']))();
    expect(what).toContain('its certificate is not for localhost but for kubernetes');
    expect(hint).toContain('`bootstrap apply`');
  });

  test('ignores a timeout on a busy machine as long as all API servers are ready', () => {
    const late = [{ from: 'cp1', tries: 3, failed: [{ problem: 'timeout' as const, seen: 'no answer within 5 s' }] }];
    expect(endpointProblems('api:6443', late, [nodeOf('cp1'), nodeOf('cp2')])).toEqual([]);
    const down = nodeOf('cp2', { health: { 'kube-apiserver': REFUSED } });
    expect(endpointProblems('api:6443', late, [nodeOf('cp1'), down])).toHaveLength(1);
  });

  test('reports nothing about the endpoint if no API server is ready', () => {
    const down = nodeOf('cp1', { health: { 'kube-apiserver': REFUSED } });
    expect(endpointProblems('api:6443', [{ from: 'cp1', tries: 1, failed: [{ seen: 'x' }] }], [down])).toEqual([]);
  });
});

import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterEach, expect, onTestFinished, test, vi } from 'vitest';
import { openHttp } from '../../../src/clients/https-client.ts';
import { statusOf } from '../../../src/health/checks/status/status-of.ts';
import { kubeletHealth, listens } from '../../../src/health/components/component-health.ts';
import { etcdReport } from '../../../src/health/etcd/etcd-report.ts';
import { etcdView } from '../../../src/health/etcd/quorum.ts';
import { unreachableNode } from '../../../src/health/state/node-state.ts';
import { scriptCommand, scriptError } from '../../../src/machines/node-script.ts';
import { openTransport } from '../../../src/machines/open-transport.ts';
import type { Transport } from '../../../src/machines/transport.ts';
import { rejectUnreachable } from '../../../src/session/connections.ts';
import { BootstrapError, errorTextOn, replaceHint } from '../../../src/util/errors.ts';
import { checkTimeoutFactor, withSlowHint } from '../../../src/util/timeouts.ts';
import { clusterOf, specOf } from '../../support/render-fixtures.ts';
import { BUNDLES, NOW, wellCluster } from '../../support/status-fixtures.ts';

afterEach(() => vi.unstubAllEnvs());

const setFactor = (value: string) => vi.stubEnv('BOOTSTRAP_TIMEOUT_FACTOR', value);

/** A client of a server that responds after 0.2 s. */
async function slowServer() {
  const server = createServer((_, response) => setTimeout(() => response.end('ok'), 200)).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const reach = { host: '127.0.0.1', port: (server.address() as AddressInfo).port };
  const client = openHttp({ what: 'etcd of cp1', reach, tls: undefined });
  onTestFinished(() => {
    client.close();
    server.close();
  });
  return client;
}

test('the timeout factor lengthens the timeout of requests', async () => {
  const client = await slowServer();
  const request = { method: 'GET', path: '/', milliseconds: 100 };
  await expect(client.request(request)).rejects.toThrow('no answer within 0.1 s');
  setFactor('50');
  expect((await client.request(request)).text).toBe('ok');
});

test('the timeout factor lengthens the timeout of node scripts, and the scripts can read it', async () => {
  vi.stubEnv('BOOTSTRAP_NODE_ROOT', '/nowhere');
  const [node] = clusterOf(
    specOf(1, { nodes: [{ name: 'cp1', addresses: ['10.0.0.11'], transport: 'local' }] }),
  ).controlPlaneNodes;
  if (!node) throw new Error('no node');
  const transport = openTransport(node, '/nowhere');
  onTestFinished(() => transport.close());
  await transport.connect(new AbortController().signal);
  setFactor('20');
  const { argv, input } = scriptCommand(Buffer.from('sleep 1.2; echo "$BOOTSTRAP_TIMEOUT_FACTOR"; exit'), 'verb', []);
  expect(String((await transport.run(argv, { input, seconds: 1 })).stdout)).toBe('20\n');
  const { message, hint, timedOut } = scriptError('cp1', 'facts', 60, { status: 124, stderr: '' });
  expect(message).toContain('longer than 1200 s');
  expect(withSlowHint(timedOut, hint)).toMatch(/to resume; .*slow.*BOOTSTRAP_TIMEOUT_FACTOR=100/);
});

test.each(['0', '-2', '1.5', '5s', '101', '1e1', '$(id)'])('the timeout factor %s is a usage error', (value) => {
  setFactor(value);
  expect(checkTimeoutFactor).toThrow('must be a whole number from 1 to 100');
});

test('an etcd member that times out is slow, never dead', async () => {
  const report = await etcdReport('cp1', await slowServer(), { seconds: 0.05, listens: async () => false });
  expect(etcdView([report])).toMatchObject({ deadNodes: [], slowNodes: ['cp1'] });
});

test('a timeout stays a timeout when its error is wrapped or combined with others', () => {
  const late = scriptError('cp1', 'facts', 60, { status: 124, stderr: '' });
  expect(new BootstrapError('failed', 'something else', { cause: late }).timedOut).toBe(true);
  expect(replaceHint(late, 'wait')).toMatchObject({ message: late.message, node: 'cp1', hint: 'wait', timedOut: true });
  expect(() => rejectUnreachable([new BootstrapError('unreachable', 'down'), late])).toThrow(
    expect.objectContaining({ timedOut: true }),
  );
  expect(unreachableNode('cp1', late).contact).toMatchObject({ why: late.messageWithoutPlace, timedOut: true });
});

test('the words of a message make it neither a timeout nor the error of a node', () => {
  const quoted = scriptError('cp1', 'facts', 60, { status: 1, stderr: 'no answer within 5 s' });
  expect(quoted).toMatchObject({ message: 'cp1: no answer within 5 s', timedOut: false });
  expect(errorTextOn('cp1', quoted)).toBe('no answer within 5 s');
  expect(errorTextOn('cp2', quoted)).toBe('cp1: no answer within 5 s');
  expect(errorTextOn('cp1', new BootstrapError('failed', 'cp1: x'))).toBe('cp1: x');
});

test('the health of a kubelet shows that the connection to its node timed out', async () => {
  const forward = () => Promise.reject(new BootstrapError('unreachable', 'no login', { node: 'cp1', timedOut: true }));
  const health = await kubeletHealth({ node: 'cp1', forward }, 10248, new AbortController().signal);
  expect(health).toMatchObject({ ok: false, problem: 'timeout' });
});

test('a list of ports that was cut off by a timeout does not show that a port is closed', async () => {
  const ending = (status: number) =>
    ({ run: async () => ({ status, stdout: Buffer.from('  sl  local_address\n') }) }) as unknown as Transport;
  expect(await listens(ending(124), 2379)).toBeUndefined();
  expect(await listens(ending(0), 2379)).toBe(false);
});

test('status reports members that time out as slow, with the setting', () => {
  const why = ['cp1', 'cp2', 'cp3'].map((node) => `${node}: no answer within 5 s`).join('; ');
  const slow = new Map(['cp1', 'cp2', 'cp3'].map((node) => [node, 'no answer within 5 s']));
  const { problems } = statusOf(wellCluster({ etcd: { kind: 'silent', why, slow } }), BUNDLES, NOW);
  expect(problems).not.toEqual([]);
  for (const { message, hint } of problems) {
    expect(message).toContain('slow');
    expect(hint).toContain('BOOTSTRAP_TIMEOUT_FACTOR=5');
  }
});

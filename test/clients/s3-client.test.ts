import { once } from 'node:events';
import { createServer, type RequestListener, type Server } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from 'vitest';
import { readS3Object } from '../../src/clients/s3-client.ts';
import { SecretText } from '../../src/util/secret.ts';
import { loopbackPair } from '../support/serve-fixtures.ts';

/** Only the proxies of these tests know it. */
const HOST = 's3.example.test';

beforeEach(() => {
  for (const name of ['HTTP_PROXY', 'HTTPS_PROXY', 'NO_PROXY'])
    for (const spelling of [name, name.toLowerCase()]) vi.stubEnv(spelling, undefined);
});
afterEach(() => vi.unstubAllEnvs());

/** @returns HOST:PORT */
async function listen(server: Server): Promise<string> {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close().closeAllConnections());
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

const echoUrl: RequestListener = (request, response) => response.end(request.url);

function read(url: string, ca?: string): Promise<string> {
  const login = { accessKeyId: 'id', secretAccessKey: new SecretText('a-secret-access-key'), sessionToken: undefined };
  return readS3Object({ url, region: 'eu', ca, signal: new AbortController().signal, ...login }, 'key', text);
}

test('an https bucket is reached through a tunnel of HTTPS_PROXY, and its certificate is verified', async () => {
  const { certificate, key } = await loopbackPair(1, [HOST]);
  const bucket = createTlsServer({ cert: certificate, key: key.reveal() }, echoUrl);
  const tunnels: (string | undefined)[] = [];
  const proxy = createServer().on('connect', (request, socket) => {
    tunnels.push(request.url);
    socket.write('HTTP/1.1 200 OK\r\n\r\n');
    bucket.emit('connection', socket);
  });
  vi.stubEnv('HTTPS_PROXY', `http://${await listen(proxy)}`);

  expect(await read(`https://${HOST}/b`, certificate)).toBe('/b/key');
  expect(tunnels).toEqual([`${HOST}:443`]);
  await expect(read(`https://${HOST}/b`)).rejects.toMatchObject({ code: 'unreachable' });
});

test('an http bucket is reached through http_proxy, which needs no scheme', async () => {
  vi.stubEnv('http_proxy', await listen(createServer(echoUrl)));
  expect(await read(`http://${HOST}/b`)).toBe(`http://${HOST}/b/key`);
});

test('a bucket on this machine is reached directly', async () => {
  vi.stubEnv('HTTP_PROXY', await listen(createServer((_, response) => response.end('proxy'))));
  expect(await read(`http://${await listen(createServer(echoUrl))}/b`)).toBe('/b/key');
});

test('if the proxy rejects the tunnel, the error names the variable, but not its password', async () => {
  const proxy = createServer().on('connect', (_, socket) => socket.end('HTTP/1.1 403 Forbidden\r\n\r\n'));
  vi.stubEnv('HTTPS_PROXY', `http://ann:sesame@${await listen(proxy)}`);

  const { message, hint } = await read(`https://${HOST}/b`).catch((error) => error);
  expect(hint).toContain(`HTTPS_PROXY, add ${HOST} to NO_PROXY`);
  expect(message).not.toContain('sesame');
});

test('a proxy of another kind is rejected', async () => {
  vi.stubEnv('HTTPS_PROXY', `socks5://${await listen(createServer())}`);
  await expect(read(`https://${HOST}/b`)).rejects.toMatchObject({ code: 'usage' });
});

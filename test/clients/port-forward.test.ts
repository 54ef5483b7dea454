import { once } from 'node:events';
import { createServer } from 'node:http';
import { connect, type Socket } from 'node:net';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { type WebSocket, WebSocketServer } from 'ws';
import { forwardToPod } from '../../src/clients/port-forward.ts';
import { emptyDir } from '../support/cli.ts';

/** Connects through an API server that passes the tunnel to `serve`. Without `serve`, it has no such pod. */
async function connectToPod(serve?: (tunnel: WebSocket) => void) {
  const dir = emptyDir();
  const server = createServer((_, response) => response.writeHead(404).end('{"message":"pods \\"etcd\\" not found"}'));
  if (serve)
    new WebSocketServer({ server, path: '/api/v1/namespaces/ns/pods/etcd/portforward' }).on('connection', (tunnel) => {
      for (const channel of [0, 1]) tunnel.send(Buffer.of(channel, 0x4b, 0x09));
      serve(tunnel);
    });
  await once(server.listen(join(dir, 'api')), 'listening');
  const api = { connect: () => connect(join(dir, 'api')) };
  const forward = await forwardToPod(api, { namespace: 'ns', pod: 'etcd', port: 2379 }, join(dir, 'pod'));
  onTestFinished(() => {
    forward.close();
    server.close();
  });
  return { forward, client: connect(join(dir, 'pod')) };
}

const readAll = async (client: Socket) => Buffer.concat(await client.toArray());

test('passes on what was sent before the tunnel opened, and a long response up to its end', async () => {
  const { client } = await connectToPod((tunnel) =>
    tunnel.once('message', (message: Buffer) => {
      for (let i = 0; i < 2000; i++) tunnel.send(message);
      tunnel.close();
    }),
  );
  client.write('abcd'.repeat(1000));
  expect((await readAll(client)).equals(Buffer.from('abcd'.repeat(2_000_000)))).toBe(true);
});

test.each([
  ['the API', undefined, 'the API responds with 404: pods "etcd" not found'],
  [
    'the container runtime',
    (tunnel: WebSocket) => tunnel.send(Buffer.from('\x01connection refused')),
    'connection refused',
  ],
])('closes the connection after an error of %s, and keeps its message', async (_, serve, message) => {
  const { client, forward } = await connectToPod(serve);
  expect(await readAll(client)).toHaveLength(0);
  expect(forward.lastError()).toBe(message);
});

import type { IncomingMessage } from 'node:http';
import { connect } from 'node:net';
import type { Duplex } from 'node:stream';
import { WebSocketServer } from 'ws';
import type { Serving } from './answer-request.ts';
import { failure } from './objects.ts';

const [DATA, ERROR] = [0, 1];

/** `pods/NAME/portforward?ports=N` with the WebSocket protocol v4.channel.k8s.io. It needs the pod, but no kubelet and no permission. */
export async function forwardPort(
  { etcd }: Serving,
  request: IncomingMessage,
  socket: Duplex,
  head: Buffer,
): Promise<void> {
  const [, namespace, pod, port] =
    /^\/api\/v1\/namespaces\/(.+)\/pods\/(.+)\/portforward\?ports=(\d+)$/.exec(request.url ?? '') ?? [];
  if (!(await etcd.get(`/registry/pods/${namespace}/${pod}`))) {
    const { body } = failure(404, 'NotFound', `pods "${pod}" not found`);
    return void socket.end(`HTTP/1.1 404 Not Found\r\nConnection: close\r\n\r\n${JSON.stringify(body)}`);
  }
  new WebSocketServer({ noServer: true }).handleUpgrade(request, socket, head, (tunnel) => {
    const send = (channel: number, content: Buffer) => tunnel.send(Buffer.concat([Buffer.of(channel), content]));
    for (const channel of [DATA, ERROR]) send(channel, Buffer.of(Number(port) & 255, Number(port) >> 8));
    const target = connect(Number(port), '127.0.0.1');
    target.on('data', (content: Buffer) => send(DATA, content));
    target.on('error', ({ message }) =>
      send(ERROR, Buffer.from(`error forwarding port ${port} to pod ${pod}: ${message}`)),
    );
    target.on('close', () => tunnel.close());
    tunnel.on('message', (message: Buffer) => target.write(message.subarray(1)));
    tunnel.on('error', () => target.destroy()).on('close', () => target.destroy());
  });
}

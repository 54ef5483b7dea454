/** Port-forwarding through the Kubernetes API, to reach etcd and other servers of a node without SSH. */

import { once } from 'node:events';
import { createServer, type Socket } from 'node:net';
import { PATHS } from '../kubernetes/api/objects.ts';
import { parseJson, textAt } from '../util/json.ts';
import { oneLine } from '../util/text.ts';
import type { Connectable } from './https-client.ts';

export interface PodPort {
  readonly namespace: string;
  readonly pod: string;
  /** The container runtime connects to it at the pod's loopback address. */
  readonly port: number;
}

export interface PortForward {
  /** Why the latest connection has failed. Its client only notices that it was closed. */
  lastError(): string | undefined;
  close(): void;
}

/**
 * Each message begins with the number of its channel. The first message of a channel contains only the port
 * (k8s.io/kubelet, pkg/cri/streaming/portforward/websocket.go).
 */
const PROTOCOL = 'v4.channel.k8s.io';
const DATA_CHANNEL = 0;

/**
 * Listens on a Unix socket, and forwards each connection to a port of a pod, like `kubectl port-forward`.
 * @param path of the socket, in a directory that only this user can open
 */
export async function forwardToPod(api: Connectable, target: PodPort, path: string): Promise<PortForward> {
  const { WebSocket } = await import('ws');
  // the host name is a placeholder: `api.connect` chooses the address and sets up TLS
  const url = `ws://kubernetes${PATHS.pods.named(target.namespace, target.pod)}/portforward?ports=${target.port}`;
  const clients = new Set<Socket>();
  let lastError: string | undefined;

  const server = createServer((client) => {
    lastError = undefined;
    clients.add(client);
    const tunnel = new WebSocket(url, PROTOCOL, { createConnection: () => api.connect(), perMessageDeflate: false });
    const fail = (why: string) => {
      if (!client.destroyed) lastError = oneLine(why, 400);
      client.destroy();
    };

    const openedChannels = new Set<number | undefined>();
    tunnel.on('message', (message: Buffer) => {
      const channel = message[0];
      const content = message.subarray(1);
      if (!openedChannels.has(channel)) {
        openedChannels.add(channel);
      } else if (channel === DATA_CHANNEL) {
        const acceptsMore = client.write(content);
        if (!acceptsMore) tunnel.pause();
      } else {
        // the only other channel carries errors
        fail(content.toString());
      }
    });
    tunnel.on('open', () =>
      client.on('data', (data: Buffer) => tunnel.send(Buffer.concat([Buffer.of(DATA_CHANNEL), data]))),
    );
    tunnel.on('unexpected-response', async (_, response) => {
      const text = Buffer.concat(await response.toArray().catch(() => [])).toString();
      fail(`the API responds with ${response.statusCode}: ${textAt(parseJson(text), 'message') || text}`);
    });
    tunnel.on('error', (error) => fail(error.message));
    tunnel.on('close', () => client.end());

    client.on('drain', () => tunnel.resume());
    client.on('error', () => client.destroy());
    client.on('close', () => {
      clients.delete(client);
      tunnel.terminate();
    });
  });

  await once(server.listen(path), 'listening');
  return {
    lastError: () => lastError,
    close: () => {
      server.close();
      for (const client of clients) client.destroy();
    },
  };
}

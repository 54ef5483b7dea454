import { once } from 'node:events';
import { createServer, type Server } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';

/** Below the range of ephemeral ports (ip_local_port_range), so that no other server or connection of a test gets one of them. */
const FIRST = 16_000;
/** Ports for each vitest worker, because workers search at the same time. They count from 1, so a second vitest can set PORT_RANGE=0. */
const EACH = 2_000;
const WORKERS = 8;

/**
 * Where the search continues. A port that is free may already be assigned, for example to an etcd member that `apply` has yet to start.
 * So a port is returned again only after all others.
 */
let next = Math.floor(Math.random() * EACH);

/** Finds free ports that differ from each other, and from those of earlier calls. */
export async function freePorts(count: number): Promise<readonly number[]> {
  const from = FIRST + (Number(process.env['PORT_RANGE'] ?? process.env['VITEST_POOL_ID'] ?? 0) % WORKERS) * EACH;
  const held = new Map<number, Server>();
  for (let i = 0; held.size < count && i < EACH; i++) {
    const port = from + (next++ % EACH);
    const server = await listening(port);
    if (server) held.set(port, server);
  }
  await Promise.all([...held.values()].map((server) => once(server.close(), 'close')));
  return [...held.keys()];
}

/** Takes the port of a killed process, which keeps it until its last thread has exited. */
export async function occupyPort(port: number): Promise<Server> {
  for (const end = Date.now() + 30_000; Date.now() < end; await delay(20)) {
    const server = await listening(port);
    if (server) return server.on('connection', (socket) => socket.destroy());
  }
  throw new Error(`port ${port} is still in use after 30 s`);
}

async function listening(port: number): Promise<Server | undefined> {
  const server = createServer().listen(port, '127.0.0.1');
  const began = await Promise.race([once(server, 'listening'), once(server, 'error')]).catch(() => undefined);
  return began !== undefined && server.listening ? server : undefined;
}

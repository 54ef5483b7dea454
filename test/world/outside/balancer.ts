import { Agent, get } from 'node:https';
import { connect, createServer, type Socket } from 'node:net';
import { clientContext } from '../secure-context.ts';

/**
 * The load balancer: forwards TCP on 127.0.0.1:PORT and 127.0.0.2:PORT (for a changed endpoint) to the API servers with a successful
 * /readyz, in turn (like haproxy with `mode tcp`, `option httpchk GET /readyz`). `balancer PORT BACKEND-PORT…`; exits when stdin is closed.
 */

/** Milliseconds between health checks; an API server is also checked immediately when a connection to it closes. */
const PAUSE_MS = { ready: 1000, other: 250 } as const;

const [port = 0, ...backends] = process.argv.slice(2).map(Number);
const ready = new Set<number>();
/** Timer of the next check of each API server; undefined during a check. */
const next = new Map<number, ReturnType<typeof setTimeout> | undefined>();
const agent = new Agent({ keepAlive: true, secureContext: clientContext() });
let turn = 0;

function ask(backend: number): void {
  next.set(backend, undefined);
  const answered = (isReady: boolean) => {
    if (isReady) ready.add(backend);
    else ready.delete(backend);
    clearTimeout(next.get(backend));
    next.set(backend, setTimeout(ask, isReady ? PAUSE_MS.ready : PAUSE_MS.other, backend));
  };
  const where = { host: '127.0.0.1', port: backend, path: '/readyz', rejectUnauthorized: false };
  const request = get({ ...where, agent, timeout: 1000 }, (answer) => {
    answer.resume();
    answer.on('close', () => answered(answer.complete && answer.statusCode === 200));
  });
  request.on('socket', (socket) => {
    if (!request.reusedSocket) socket.on('close', () => askNow(backend));
  });
  request.on('timeout', () => request.destroy());
  request.on('error', () => answered(false));
}

function askNow(backend: number): void {
  const timer = next.get(backend);
  if (!timer || !ready.has(backend)) return;
  clearTimeout(timer);
  ask(backend);
}
for (const backend of backends) ask(backend);

const balance = (client: Socket): void => {
  const choices = backends.filter((backend) => ready.has(backend));
  turn += 1;
  const backend = choices[turn % Math.max(choices.length, 1)];
  if (backend === undefined) {
    client.destroy();
    return;
  }
  const server = connect(backend, '127.0.0.1').on('close', () => askNow(backend));
  client.pipe(server).pipe(client);
  for (const [one, other] of [[client, server] as const, [server, client] as const]) {
    one.setNoDelay(true);
    one.on('error', () => other.destroy());
    one.on('close', () => other.destroy());
  }
};
for (const address of ['127.0.0.1', '127.0.0.2']) createServer(balance).listen(port, address);

process.stdin.on('end', () => process.exit());
process.stdin.resume();

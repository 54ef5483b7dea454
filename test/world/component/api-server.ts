import { constants } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { createServer, type Server } from 'node:https';
import { setTimeout as delay } from 'node:timers/promises';
import { createSecureContext } from 'node:tls';
import { authoritiesIn } from '../authorities.ts';
import type { Json } from '../json.ts';
import { NO_AUTHORITIES } from '../secure-context.ts';
import { onChange } from '../watched.ts';
import { answerRequest, type Reply, type Serving } from './answer-request.ts';
import { authenticator } from './authentication.ts';
import { type EtcdClient, etcdClient } from './etcd-client.ts';
import { type Flags, fatal, flag, listFlag } from './flags.ts';
import { kubeletProxy } from './kubelet-proxy.ts';
import { failure } from './objects.ts';
import { publishTrust } from './published-trust.ts';
import { serviceAccounts } from './service-accounts.ts';

/** How long kube-apiserver waits for etcd at startup (1.36: 20 s). */
const ETCD_WAIT_MS = 20_000;
const NAMESPACES = ['default', 'kube-node-lease', 'kube-public', 'kube-system'];

/**
 * A fake kube-apiserver. Like the real one, it uses the files in its flags and reloads them at the same times (test/world/README.md, "Certificates"),
 * stores objects in a real etcd, authenticates clients, and has /readyz, /livez and /healthz. Objects have no logic.
 */
export async function apiServer(flags: Flags): Promise<void> {
  const etcd = etcdClient(flags);
  const accounts = serviceAccounts(flags, etcd);
  const clients = authoritiesIn(flag(flags, 'client-ca-file'));
  const frontFile = flag(flags, 'requestheader-client-ca-file');
  const front = frontFile ? authoritiesIn(frontFile) : undefined;
  // it listens only after connecting to etcd
  await reachable(etcd);
  for (const name of NAMESPACES) {
    const object = { apiVersion: 'v1', kind: 'Namespace', metadata: { name }, status: { phase: 'Active' } };
    await etcd.set(`/registry/namespaces/-/${name}`, JSON.stringify(object), '0');
  }
  await etcd.set('/registry/services/default/kubernetes', JSON.stringify(ownService(flags)), '0');
  let ending = false;
  const serving: Serving = {
    etcd,
    accounts,
    userOf: authenticator(flags, clients, front, accounts),
    kubelet: kubeletProxy(flags, etcd),
    isEnding: () => ending,
  };
  const server = listen(flags, (request, response) => {
    overload()
      .then(() => answerRequest(serving, request))
      .catch((error: unknown) => failure(500, 'InternalError', error instanceof Error ? error.message : String(error)))
      .then((reply) => send(response, reply, ending))
      .catch((error: unknown) => console.error(`E wrap.go:56] ${String(error)}`));
  });
  server.on('upgrade', (request, socket, head) => {
    socket.on('error', () => socket.destroy());
    // loaded late, because few tests need it
    import('./port-forward.ts')
      .then(({ forwardPort }) => forwardPort(serving, request, socket, head))
      .catch(() => socket.destroy());
  });
  publishTrust(flags, etcd, clients, front);
  // after SIGTERM: not ready, no new connections, running requests are completed (apiserver/pkg/server/genericapiserver.go)
  process.on('SIGTERM', () => {
    ending = true;
    server.close(() => process.exit());
    server.closeIdleConnections();
  });
}

/** Delays a response by the milliseconds in the file `slow-PID` of the machine, or until that is removed. */
async function overload(): Promise<void> {
  const file = `${process.env['WORLD_MACHINE']}/slow-${process.pid}`;
  if (!existsSync(file)) return;
  for (const end = Date.now() + Number(readFileSync(file, 'utf8')); Date.now() < end && existsSync(file);)
    await delay(100);
}

/** Creates the Service `kubernetes` with the first address of --service-cluster-ip-range, unless it exists (pkg/controlplane/controller/kubernetesservice). */
function ownService(flags: Flags): Json {
  const [range = ''] = listFlag(flags, 'service-cluster-ip-range');
  return {
    apiVersion: 'v1',
    kind: 'Service',
    metadata: { name: 'kubernetes', namespace: 'default' },
    spec: { clusterIP: range.replace(/0\/\d+$/, '1'), type: 'ClusterIP' },
  };
}

function listen(flags: Flags, answer: (request: IncomingMessage, response: ServerResponse) => void): Server {
  const files = [flag(flags, 'tls-cert-file'), flag(flags, 'tls-private-key-file')] as const;
  // session tickets cost a fifth of each handshake
  const secureOptions = constants.SSL_OP_NO_TICKET;
  const pair = () => ({ ...NO_AUTHORITIES, secureOptions, cert: readFileSync(files[0]), key: readFileSync(files[1]) });
  const server = createServer({ ...pair(), requestCert: true, rejectUnauthorized: false }, answer);
  // a certificate that does not match its key (yet) changes nothing (dynamiccertificates/dynamic_serving_content.go)
  onChange(files, () => {
    try {
      createSecureContext(pair());
      server.setSecureContext(pair());
    } catch (error) {
      console.error(`E dynamic_serving_content.go:145] "Failed to load the serving pair" err="${String(error)}"`);
    }
  });
  server.on('error', (error) => fatal(`failed to create listener: ${error.message}`));
  server.listen(Number(flag(flags, 'secure-port', '6443')), flag(flags, 'bind-address', '0.0.0.0'));
  console.error(
    `I secure_serving.go:211] Serving securely on ${flag(flags, 'bind-address')}:${flag(flags, 'secure-port')}`,
  );
  return server;
}

async function reachable(etcd: EtcdClient): Promise<void> {
  for (const end = Date.now() + ETCD_WAIT_MS; ;) {
    const problem = await etcd.get('/registry/health', 'latest', 2000).then(
      () => undefined,
      (error: Error) => error,
    );
    if (!problem) return;
    if (Date.now() > end) fatal(`error while dialing etcd: ${problem.message}`);
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}

async function send(response: ServerResponse, reply: Reply, ending: boolean): Promise<void> {
  if ('events' in reply) {
    response.writeHead(200, { 'content-type': 'application/json', connection: 'close' }).flushHeaders();
    try {
      for await (const event of reply.events) response.write(`${JSON.stringify(event)}\n`);
    } finally {
      response.end();
    }
    return;
  }
  // equivalent to GOAWAY in HTTP/2
  if (ending) response.setHeader('connection', 'close');
  const isText = 'text' in reply;
  response
    .writeHead(reply.status, { 'content-type': isText ? 'text/plain; charset=utf-8' : 'application/json' })
    .end(isText ? reply.text : JSON.stringify(reply.body));
}

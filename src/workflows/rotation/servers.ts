/**
 * Lists the TLS servers of the control plane, each with a function that connects to it with a given client certificate.
 * connectivity.ts and old-clients.ts test the phases of a CA rotation with them.
 */

import { endpointStatus, etcdMembers, openEtcd } from '../../clients/etcd-client.ts';
import { openHttp } from '../../clients/https-client.ts';
import type { NodeClient } from '../../health/connect/node-client.ts';
import { parseEtcdUrl } from '../../kubernetes/values/addresses.ts';
import type { AuthorityName, KeyPair, NodeLeaf, Pki } from '../../pki/pki.ts';
import { commonNameOf, readCertificate } from '../../pki/x509/certificate.ts';
import { parseJson, textAt } from '../../util/json.ts';

export interface ConnectivityInput<Node = ControlPlaneNodeClient> {
  /** Node name → client, for all control-plane nodes. Each client must already know the endpoints of its node's processes. */
  readonly nodeClients: ReadonlyMap<string, Node>;
  /** The certificates and CAs of the current phase. */
  readonly pki: Pki;
  /** Milliseconds since 1970: Leases must have been renewed since then. */
  readonly since?: number;
  readonly signal: AbortSignal;
}

export type ControlPlaneNodeClient = Pick<NodeClient, 'node' | 'endpoints' | 'reach' | 'api' | 'health'>;

export type ServerNode = Pick<NodeClient, 'node' | 'endpoints' | 'reach'>;

/** Timeout in seconds for a single response. */
export const ANSWER_SECONDS = 10;

/** A check that failed for a reason other than the connection. */
export class ConnectivityError extends Error {}

/** A client that a server must accept, and the user it must be authenticated as. */
type Client = { readonly name: string; readonly pair: KeyPair; readonly user: string };

/** A port of the control plane that authenticates clients by their certificates. */
export interface Server {
  readonly name: string;
  /** The CA with which it verifies client certificates. */
  readonly authority: AuthorityName;
  readonly client: Client;
  readonly isPeerPort?: true;
  /**
   * Opens a new connection with a client certificate; also verifies the certificate of the server.
   * @returns the authenticated user; '' for status 401
   * @throws ProbeError if there is no connection; ConnectivityError for any other response
   */
  readonly connect: (pair: KeyPair) => Promise<string>;
}

/** The user of test connections, without groups and permissions. Checks of etcd, which reports no user, return it on success. */
export const TEST_USER = 'bootstrap:probe';

/** Every kube-apiserver, for clients and for front proxies, and the client and peer port of every etcd member. */
export function serversOf(input: ConnectivityInput<ServerNode>): readonly Server[] {
  return [...apiServersOf(input), ...etcdServersOf(input)];
}

function apiServersOf({ nodeClients, pki, signal }: ConnectivityInput<ServerNode>): readonly Server[] {
  const servers: Server[] = [];
  for (const api of withApiServer(nodeClients)) {
    const name = `apiserver of ${api.node}`;
    const user = commonNameOf(readCertificate(pki.superAdmin.certificate));
    const admin = { name: 'super-admin.conf', pair: pki.superAdmin, user };
    servers.push({ name, authority: 'kubernetes', client: admin, connect: (pair) => whoAmI(api, pki, pair, signal) });

    const proxy = clientOn(api, pki, 'front-proxy-client', 'front-proxy client');
    if (proxy) {
      const headers = { 'x-remote-user': TEST_USER, 'x-remote-group': 'system:authenticated' };
      const connect = (pair: KeyPair) => whoAmI(api, pki, pair, signal, headers);
      servers.push({ name, authority: 'front-proxy', client: proxy, connect });
    }
  }
  return servers;
}

function etcdServersOf({ nodeClients, pki, signal }: ConnectivityInput<ServerNode>): readonly Server[] {
  const members = [...nodeClients.values()].filter((nodeClient) => nodeClient.endpoints().etcd?.scheme === 'https');
  const servers: Server[] = [];
  for (const [i, member] of members.entries()) {
    const client = clientOn(member, pki, 'etcd/healthcheck-client', 'etcd healthcheck-client');
    if (client) {
      const connect = (pair: KeyPair) => connectEtcd(member, pki, pair, signal);
      servers.push({ name: `etcd of ${member.node}`, authority: 'etcd', client, connect });
    }

    // the peer port is tested from the node of the next member, like real peer traffic; a single member connects to itself
    const from = members[(i + 1) % members.length] ?? member;
    const peer = clientOn(from, pki, 'etcd/peer', 'etcd peer');
    if (peer) {
      const connect = (pair: KeyPair) => connectPeer(from, member, pki, pair, signal);
      servers.push({ name: `etcd peer of ${member.node}`, authority: 'etcd', client: peer, connect, isPeerPort: true });
    }
  }
  return servers;
}

/** Undefined if the node has no such certificate. */
function clientOn({ node }: ServerNode, pki: Pki, leaf: NodeLeaf, name: string): Client | undefined {
  const pair = pki.nodes.get(node)?.get(leaf);
  return pair && { name: `${name} of ${node}`, pair, user: TEST_USER };
}

export const withApiServer = <Node extends ServerNode>(nodeClients: ReadonlyMap<string, Node>): readonly Node[] =>
  [...nodeClients.values()].filter((nodeClient) => nodeClient.endpoints().apiServer !== undefined);

async function whoAmI(
  nodeClient: ServerNode,
  pki: Pki,
  { certificate, key }: KeyPair,
  signal: AbortSignal,
  headers: Readonly<Record<string, string>> = {},
): Promise<string> {
  const endpoint = nodeClient.endpoints().apiServer;
  if (!endpoint) throw new ConnectivityError('no API server is running');

  const ca = pki.authorities.get('kubernetes')?.bundle ?? '';
  const http = openHttp({
    what: `the apiserver of ${nodeClient.node}`,
    reach: await nodeClient.reach(endpoint),
    tls: { server: { ca, identity: endpoint.identity }, client: { certificate, key } },
  });

  const request = {
    method: 'POST',
    path: '/apis/authentication.k8s.io/v1/selfsubjectreviews',
    headers: { accept: 'application/json', 'content-type': 'application/json', ...headers },
    body: JSON.stringify({ apiVersion: 'authentication.k8s.io/v1', kind: 'SelfSubjectReview' }),
    milliseconds: ANSWER_SECONDS * 1000,
    signal,
    fresh: true,
  };
  const { status, text } = await http.request(request).finally(() => http.close());

  const user = textAt(parseJson(text), 'status', 'userInfo', 'username');
  if (user || status === 401) return user;
  // the certificate was accepted, but its user lacks permission
  if (status === 403) return 'a user without permissions';
  throw new ConnectivityError(`gets ${status}`);
}

/** The CA that issues now: members must not present a certificate of any other CA, even if it is still trusted. */
const issuingCa = (pki: Pki): string => pki.authorities.get('etcd')?.certificate ?? '';

async function connectEtcd(member: ServerNode, pki: Pki, pair: KeyPair, signal: AbortSignal) {
  const etcd = await openMember(member, issuingCa(pki), pair);
  await endpointStatus(etcd, { seconds: ANSWER_SECONDS, signal }).finally(() => etcd.close());
  return TEST_USER;
}

async function openMember(member: ServerNode, ca: string, { certificate, key }: KeyPair) {
  const endpoint = member.endpoints().etcd;
  if (!endpoint) throw new ConnectivityError('no etcd member is running');
  const tls = { identity: endpoint.identity, ca, cert: certificate, key };
  return openEtcd({ what: `etcd of ${member.node}`, reach: await member.reach(endpoint), tls });
}

async function connectPeer(
  from: ServerNode,
  to: ServerNode,
  pki: Pki,
  { certificate, key }: KeyPair,
  signal: AbortSignal,
): Promise<string> {
  const { host, port } = await peerUrl(to, pki, signal);
  const http = openHttp({
    what: `etcd at ${host}:${port}`,
    reach: await from.reach({ address: host, port }),
    tls: { server: { ca: issuingCa(pki), identity: host }, client: { certificate, key } },
  });

  const request = { method: 'GET', path: '/version', milliseconds: ANSWER_SECONDS * 1000, signal, fresh: true };
  // any response means that it has accepted the certificate
  await http.request(request).finally(() => http.close());
  return TEST_USER;
}

/** The peer URL that this member advertises. */
async function peerUrl(member: ServerNode, pki: Pki, signal: AbortSignal) {
  const pair = pki.nodes.get(member.node)?.get('etcd/healthcheck-client');
  if (!pair) throw new ConnectivityError(`${member.node} has no client certificate for etcd`);

  const etcd = await openMember(member, pki.authorities.get('etcd')?.bundle ?? '', pair);
  const options = { seconds: ANSWER_SECONDS, signal };
  const answers = Promise.all([endpointStatus(etcd, options), etcdMembers(etcd, 'local', options)]);
  const [status, members] = await answers.finally(() => etcd.close());

  const urls = members.find(({ id }) => id === status.memberId)?.peerUrls ?? [];
  const url = urls.map(parseEtcdUrl).find((one) => one?.scheme === 'https');
  if (url?.port === undefined) throw new ConnectivityError(`it has no peer URL with TLS (${urls.join(', ')})`);
  return { host: url.host, port: url.port };
}

/** The client for the servers of one control-plane node: its API server, etcd member and health endpoints. */

import { type ApiClient, openApi } from '../../clients/api-client.ts';
import { openEtcd } from '../../clients/etcd-client.ts';
import { type HttpClient, servedCertificate } from '../../clients/https-client.ts';
import { ProbeError } from '../../clients/probe-error.ts';
import { parseEtcdUrl } from '../../kubernetes/values/addresses.ts';
import type { Reach, Transport } from '../../machines/transport.ts';
import type { Pki } from '../../pki/pki.ts';
import { type Endpoint, type ManifestText, type NodeEndpoints, nodeEndpoints } from '../../render/manifests/process.ts';
import { BootstrapError, errorText, errorTextOn, isTimeout } from '../../util/errors.ts';
import type { ServedCertificate, Server } from '../certificates/served.ts';
import {
  componentHealth,
  componentMetrics,
  type Health,
  listens,
  notOk,
  readyz,
  uncheckedHealth,
} from '../components/component-health.ts';
import { etcdReport, type MemberReport, unreachableMember } from '../etcd/etcd-report.ts';
import { credentials, superAdmin } from './find-api.ts';

/**
 * Checks the processes of a control-plane node, through its transport. Connection errors are returned, not thrown, unless noted.
 */
export interface NodeClient {
  readonly node: string;
  /** Sets the manifests from which the ports and addresses of the processes are read. */
  learn(manifests: readonly ManifestText[]): void;
  manifests(): readonly ManifestText[];
  endpoints(): NodeEndpoints;
  /**
   * Opens a connection to a port that the node can reach.
   * @throws BootstrapError `unreachable`
   */
  reach(endpoint: Endpoint): Promise<Reach>;
  /**
   * A client with super-admin credentials.
   * @throws BootstrapError if no connection is possible
   */
  api(): Promise<ApiClient>;
  /** @param seconds for the response; default 5 */
  health(component: ComponentWithHealth, seconds?: number): Promise<Health>;
  /** The matching lines of the controller manager's metrics; empty if it does not run, and undefined if it does not show them. */
  controllerMetrics(lines: RegExp): Promise<readonly string[] | undefined>;
  /** Whether `health` has found the API server ready at least once. */
  wasApiReady(): boolean;
  /** @param how `certain` also checks whether a member that does not respond is dead, which starts a process on the node */
  etcd(how: EtcdProbeDepth): Promise<MemberReport>;
  /**
   * A client of the node's etcd member, or of a different member at this client URL.
   * @throws BootstrapError if no connection is possible
   */
  etcdClient(clientUrl?: string): Promise<HttpClient>;
  /**
   * The certificate that a server presents; undefined without a server or TLS.
   * @param kubeletPort HTTPS port of the kubelet
   * @param name the server name to request in the TLS handshake
   */
  certificate(server: Server, kubeletPort?: number, name?: string): Promise<ServedCertificate | undefined>;
  close(): void;
}

/** Components with an HTTPS health endpoint. */
export const COMPONENTS_WITH_HEALTH = ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler'] as const;
export type ComponentWithHealth = (typeof COMPONENTS_WITH_HEALTH)[number];

/** `answers` only queries the member. If it does not respond, `certain` also checks whether any process listens on its port. */
export type EtcdProbeDepth = 'answers' | 'certain';

/** Timeout in seconds; a healthy process responds sooner. */
const TIMEOUT_SECONDS = 5;

/** @param signal aborts all pending requests */
export function openNodeClient(transport: Transport, pki: Pki, signal: AbortSignal): NodeClient {
  const { node } = transport;
  const adminCredentials = superAdmin(pki);
  const etcdCredentials = credentials(pki, 'etcd', pki.nodes.get(node)?.get('etcd/healthcheck-client'));

  const apis = new Map<string, ApiClient>();
  const etcds = new Map<string, HttpClient>();
  let wasApiReady = false;
  let knownManifests: readonly ManifestText[] = [];
  let endpoints = nodeEndpoints(knownManifests);

  const options = { seconds: TIMEOUT_SECONDS, signal };
  const reach = ({ address, port }: Endpoint): Promise<Reach> => transport.forward(address, port);

  const api = async (): Promise<ApiClient> => {
    const { apiServer } = endpoints;
    if (!apiServer || !adminCredentials)
      throw new ProbeError(`the apiserver of ${node}`, 'refused', 'it has no manifest');

    const { identity } = apiServer;
    const connection = await reach(apiServer);
    return apis.getOrInsertComputed(`${connectionKey(connection)} ${identity}`, () =>
      openApi({ reach: connection, identity, ...adminCredentials, what: `the apiserver of ${node}` }),
    );
  };

  const etcdClientAt = async (
    endpoint: Endpoint,
    identity: string,
    isTls: boolean,
    what: string,
  ): Promise<HttpClient> => {
    const connection = await reach(endpoint);
    const tls = isTls && etcdCredentials ? { ...etcdCredentials, identity } : undefined;
    return etcds.getOrInsertComputed(`${connectionKey(connection)} ${identity}`, () =>
      openEtcd({ what, reach: connection, tls }),
    );
  };

  const localEtcdClient = async (): Promise<HttpClient | undefined> => {
    const endpoint = endpoints.etcd;
    if (!endpoint || (endpoint.scheme === 'https' && !etcdCredentials)) return undefined;
    return etcdClientAt(endpoint, endpoint.identity, endpoint.scheme === 'https', `etcd of ${node}`);
  };

  return {
    node,
    learn: (manifests) => {
      knownManifests = manifests;
      endpoints = nodeEndpoints(manifests);
    },
    manifests: () => knownManifests,
    endpoints: () => endpoints,
    reach,
    api,

    health: async (component, seconds = TIMEOUT_SECONDS) => {
      const options = { seconds, signal };
      const endpoint = tlsEndpoint(endpoints, component);
      if (!endpoint) return notOk(endpoints.reasons.get(component) ?? 'does not exist');

      try {
        if (component !== 'kube-apiserver')
          return await componentHealth(
            `the ${component.replace('kube-', '')} of ${node}`,
            await reach(endpoint),
            options,
          );
        const health = await readyz(await api(), options);
        wasApiReady ||= health.ok;
        return health;
      } catch (error) {
        return uncheckedHealth(error);
      }
    },

    controllerMetrics: async (lines) => {
      const endpoint = endpoints.controllerManager;
      if (!endpoint) return undefined;
      const connection = await reach(endpoint).catch(() => undefined);
      if (!connection || !adminCredentials) return undefined;
      return componentMetrics(`the controller-manager of ${node}`, connection, adminCredentials, lines, signal);
    },

    wasApiReady: () => wasApiReady,

    etcd: async (how) => {
      const endpoint = endpoints.etcd;
      try {
        const client = await localEtcdClient();
        if (!client || !endpoint)
          return unreachableMember(node, endpoints.reasons.get('etcd') ?? 'has no etcd manifest');
        return await etcdReport(node, client, {
          ...options,
          member: endpoint.member,
          ...(how === 'certain' && { listens: () => listens(transport, endpoint.port, signal) }),
        });
      } catch (error) {
        return unreachableMember(node, errorText(error), endpoint?.member ?? node, isTimeout(error));
      }
    },

    etcdClient: async (clientUrl) => {
      if (clientUrl === undefined) {
        const client = await localEtcdClient();
        if (client) return client;
        throw new BootstrapError('failed', `etcd ${endpoints.reasons.get('etcd') ?? 'has no manifest'}`, { node });
      }

      const { scheme, host = '', port } = parseEtcdUrl(clientUrl) ?? {};
      if (port === undefined || !etcdCredentials)
        throw new BootstrapError('failed', `cannot connect to etcd at ${clientUrl}`, { node });
      return etcdClientAt({ address: host, port }, host, scheme === 'https', `etcd at ${clientUrl}`);
    },

    certificate: async (server, kubeletPort, name = '') => {
      const endpoint = tlsEndpoint(endpoints, server, kubeletPort);
      if (!endpoint) return undefined;

      // with TLS 1.2, etcd requests the client certificate before it presents its own
      const pair = server.startsWith('etcd') ? etcdCredentials : undefined;
      const client = pair && { client: { certificate: pair.cert, key: pair.key } };
      const certificate = await reach(endpoint)
        .then((connection) =>
          servedCertificate(`${server} of ${node}`, { reach: connection, name, ...options, ...client }),
        )
        .catch((error: unknown) => (error instanceof ProbeError ? error.seen : errorTextOn(node, error)));
      return { server, port: endpoint.port, certificate };
    },

    close: () => {
      for (const client of [...apis.values(), ...etcds.values()]) client.close();
    },
  };
}

/**
 * Returns the result of the first API server that works.
 * @throws if none does: the last error of one that has responded, if any
 */
export async function firstAnswer<T>(
  nodeClients: readonly Pick<NodeClient, 'api'>[],
  ask: (api: ApiClient) => Promise<T>,
): Promise<T> {
  let failure: unknown = new BootstrapError('unreachable', 'no API server is connected');
  for (const nodeClient of nodeClients) {
    try {
      return await ask(await nodeClient.api());
    } catch (error) {
      // An HTTP error explains more than a failed connection, so only another HTTP error replaces it.
      if (!isResponse(failure) || isResponse(error)) failure = error;
    }
  }
  throw failure;
}

const isResponse = (error: unknown): boolean => error instanceof ProbeError && error.problem === 'http';

/** Undefined if the server does not exist, or has no TLS. */
export function tlsEndpoint(endpoints: NodeEndpoints, server: Server, kubeletPort?: number): Endpoint | undefined {
  const { apiServer, etcd, etcdPeer, controllerManager, scheduler } = endpoints;
  const all: Readonly<Record<Server, Endpoint | undefined>> = {
    'kube-apiserver': apiServer,
    etcd: etcd?.scheme === 'https' ? etcd : undefined,
    'etcd-peer': etcdPeer,
    'kube-controller-manager': controllerManager,
    'kube-scheduler': scheduler,
    kubelet: kubeletPort === undefined ? undefined : { address: '127.0.0.1', port: kubeletPort },
  };
  return all[server];
}

/** Identifies a connection: after a reconnect, clients of the old one cannot be used any longer. */
function connectionKey(connection: Reach): string {
  return 'path' in connection ? connection.path : `${connection.host}:${connection.port}`;
}

/** Like `served.ts`, for users who have no SSH access to the nodes. */

import { join } from 'node:path';
import type { ApiClient } from '../../clients/api-client.ts';
import { type LeafOptions, servedCertificate } from '../../clients/https-client.ts';
import { forwardToPod } from '../../clients/port-forward.ts';
import { ignoreProbeError, seenIn } from '../../clients/probe-error.ts';
import type { ClusterNode } from '../../config/cluster.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import type { Pki } from '../../pki/pki.ts';
import { type ClusterTrust, originOf } from '../../pki/trust/retired.ts';
import type { Certificate } from '../../pki/x509/certificate.ts';
import { nodeEndpoints } from '../../render/manifests/process.ts';
import { nameOnNode } from '../../render/static-pods/static-pod.ts';
import { advertiseAddress, bindAddress } from '../../render/view/common.ts';
import { disposableRunDir } from '../../util/run-program.ts';
import { tlsEndpoint } from '../connect/node-client.ts';
import { manifestsOf } from '../pods/desired.ts';
import { SERVING, type ServedCertificate, type Server } from './served.ts';

interface NodeAccess {
  readonly node: ClusterNode;
  readonly fileSet: NodeFiles;
  readonly kubeletPort: number | undefined;
  readonly identities: Pki;
  readonly trust: ClusterTrust;
  /** Undefined if no API server can be used, for example because its certificate has expired. */
  readonly api: ApiClient | undefined;
  /** The certificate of this node's API server, if the endpoint has presented it. */
  readonly atEndpoint: Certificate | undefined;
  readonly signal: AbortSignal;
}

/** Reads the certificate of each server on a node without SSH: through a port-forward of the API, or at the node's address. */
export function servedWithoutSsh(access: NodeAccess): Promise<readonly ServedCertificate[]> {
  const endpoints = nodeEndpoints(manifestsOf(access.fileSet));
  const servers = (Object.keys(SERVING) as readonly Server[]).flatMap((server) => {
    const port = tlsEndpoint(endpoints, server, access.kubeletPort)?.port;
    return port === undefined ? [] : { server, port };
  });
  return Promise.all(
    servers.map(async ({ server, port }) => ({ server, port, certificate: await readServed(access, server, port) })),
  );
}

/** @returns the certificate, or the reason why it could not be read */
async function readServed(access: NodeAccess, server: Server, port: number): Promise<Certificate | string> {
  const { node, identities, trust, api, atEndpoint, signal } = access;
  const isOfThisCluster = (leaf: Certificate) =>
    [...trust.values()].some((each) => ['trusted', 'retired'].includes(originOf(leaf, each)));

  // with TLS 1.2, the handshake with etcd fails without a client certificate
  const client = server.startsWith('etcd')
    ? identities.nodes.get(node.name)?.get('etcd/healthcheck-client')
    : undefined;
  const handshake: Handshake = (reach) => servedCertificate(`${server} of ${node.name}`, { reach, client, signal });

  const forwarded = api && (await throughPortForward(api, node.name, port, handshake).catch(ignoreProbeError));
  if (forwarded) return forwarded;

  const host = bindAddress(node.apiServer.extraArgs, null) ?? advertiseAddress(node);
  const direct = await handshake({ host, port }).catch(seenIn);
  // from this machine, a private address can lead to a different cluster
  if (typeof direct !== 'string' && isOfThisCluster(direct)) return direct;
  if (server === 'kube-apiserver' && atEndpoint && isOfThisCluster(atEndpoint)) return atEndpoint;
  return typeof direct === 'string' ? direct : 'no CA of this cluster has issued the certificate at this address';
}

type Handshake = (reach: LeafOptions['reach']) => Promise<Certificate>;

/** The pod of the API server is in the network of its host, so it leads to every port at the loopback address. */
async function throughPortForward(
  api: ApiClient,
  node: string,
  port: number,
  handshake: Handshake,
): Promise<Certificate> {
  using runDir = disposableRunDir(process.env['XDG_RUNTIME_DIR']);
  const path = join(runDir.path, 'port');
  const target = { namespace: 'kube-system', pod: nameOnNode('kube-apiserver', node), port };
  const forward = await forwardToPod(api, target, path);
  return await handshake({ path }).finally(() => forward.close());
}

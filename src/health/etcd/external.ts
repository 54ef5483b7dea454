/** Observes an etcd that bootstrap does not manage, from the control-plane nodes. */

import { servedCertificate } from '../../clients/https-client.ts';
import { ProbeError } from '../../clients/probe-error.ts';
import type { Cluster } from '../../config/cluster.ts';
import { isAddress, parseEtcdUrl } from '../../kubernetes/values/addresses.ts';
import type { Certificate } from '../../pki/x509/certificate.ts';
import { type ExternalEtcdFile, externalEtcdFiles } from '../../render/credentials/external-etcd.ts';
import { BootstrapError } from '../../util/errors.ts';
import type { NodeClient } from '../connect/node-client.ts';

/** What is known about an external etcd without its client key. */
export interface ExternalEtcd {
  readonly files: readonly ExternalEtcdFile[];
  readonly endpoints: readonly ExternalEndpoint[];
}

interface ExternalEndpoint {
  readonly url: string;
  /** The certificate that it presents, by the node that has connected. */
  readonly served: ReadonlyMap<string, Certificate>;
  /** The TLS handshake has timed out on all nodes. A frozen member still accepts TCP connections. */
  readonly isSilent: boolean;
}

type Client = Pick<NodeClient, 'node' | 'reach'>;

/** Connects to each endpoint from these control-plane nodes. The result is empty with a local etcd. */
export async function observeExternalEtcd(cluster: Cluster, clients: readonly Client[]): Promise<ExternalEtcd> {
  const urls = cluster.etcd.kind === 'external' ? cluster.etcd.endpoints : [];
  const endpoints = await Promise.all(urls.map((url) => observeEndpoint(url, clients)));
  return { files: externalEtcdFiles(cluster), endpoints };
}

async function observeEndpoint(url: string, clients: readonly Client[]): Promise<ExternalEndpoint> {
  const results = await Promise.all(
    clients.map(async (client) => ({ node: client.node, result: await handshake(url, client) })),
  );

  const served = new Map<string, Certificate>();
  for (const { node, result } of results) if (typeof result === 'object') served.set(node, result);
  return { url, served, isSilent: results.length > 0 && results.every(({ result }) => result === 'timeout') };
}

async function handshake(url: string, client: Client): Promise<Certificate | 'timeout' | 'unknown'> {
  const { scheme, host = '', port } = parseEtcdUrl(url) ?? {};
  if (scheme !== 'https' || port === undefined) return 'unknown';

  try {
    const reach = await client.reach({ address: host, port });
    return await servedCertificate(url, { reach, name: isAddress(host) ? '' : host });
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    // other errors prove nothing: sshd may not forward to this host, and TLS 1.2 needs the client key
    return error instanceof ProbeError && error.problem === 'timeout' ? 'timeout' : 'unknown';
  }
}

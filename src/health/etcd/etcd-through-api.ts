import { disposableRunDir } from '../../util/run-program.ts';
/** Connects to the etcd members without SSH, through the Kubernetes API. */

import { join } from 'node:path';
import type { ApiClient } from '../../clients/api-client.ts';
import { openEtcd } from '../../clients/etcd-client.ts';
import { type HttpClient, type LeafOptions, servedCertificate } from '../../clients/https-client.ts';
import { forwardToPod, type PortForward } from '../../clients/port-forward.ts';
import { ignoreProbeError } from '../../clients/probe-error.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import type { Pki } from '../../pki/pki.ts';
import type { Certificate } from '../../pki/x509/certificate.ts';
import { nodeEndpoints } from '../../render/manifests/process.ts';
import { nameOnNode } from '../../render/static-pods/static-pod.ts';
import { BootstrapError } from '../../util/errors.ts';
import { withResources } from '../../util/resources.ts';
import { credentials } from '../connect/find-api.ts';
import { manifestsOf } from '../pods/desired.ts';
import { etcdReport, type MemberReport } from './etcd-report.ts';

/**
 * The etcd members, through port-forwards to their pods. A learner cannot be reached in this way: its kubelet needs the API server of
 * its node, and that needs a voting member.
 */
export interface EtcdThroughApi {
  /** In the order of the cluster file. No member is reported as dead: a port-forward also fails if only its kubelet is down. */
  reports(): Promise<readonly MemberReport[]>;
  client(node: string): HttpClient;
  /** The certificate that a member serves; undefined if that is unknown. */
  servedCertificate(node: string): Promise<Certificate | undefined>;
}

interface ForwardedMember {
  readonly member: string;
  readonly handshake: LeafOptions;
  readonly forward: PortForward;
  readonly client: HttpClient;
}

/** @throws BootstrapError `usage` if the manifest of a member has no client URL that can be used */
export async function forwardToEtcd(
  api: ApiClient,
  { fileSets, identities }: { readonly fileSets: readonly NodeFiles[]; readonly identities: Pki },
  signal: AbortSignal,
): Promise<EtcdThroughApi & AsyncDisposable> {
  await using resources = new AsyncDisposableStack();
  const runDir = resources.use(disposableRunDir(process.env['XDG_RUNTIME_DIR'])).path;
  const members = new Map<string, ForwardedMember>();
  resources.defer(() => {
    for (const { client, forward } of members.values()) {
      client.close();
      forward.close();
    }
  });

  const report = async ([node, { member, forward, client }]: [string, ForwardedMember]): Promise<MemberReport> => {
    const found = await etcdReport(node, client, { member, signal });
    if (found.status) return found;
    return { ...found, problem: `the port-forward to its pod fails: ${forward.lastError() ?? found.problem}` };
  };

  for (const fileSet of fileSets) {
    const { node } = fileSet;
    const etcdCredentials = credentials(identities, 'etcd', identities.nodes.get(node)?.get('etcd/healthcheck-client'));
    // Only nodes with an etcd member have this certificate.
    if (!etcdCredentials) continue;
    const { etcd, reasons } = nodeEndpoints(manifestsOf(fileSet));
    if (!etcd) throw new BootstrapError('usage', `cannot connect to etcd: ${reasons.get('etcd')}`, { node });

    const path = join(runDir, `etcd-${members.size}`);
    const tls = etcd.scheme === 'https' ? { ...etcdCredentials, identity: etcd.identity } : undefined;
    const client = openEtcd({ what: `etcd of ${node}`, reach: { path }, tls });
    const target = { namespace: 'kube-system', pod: nameOnNode('etcd', node), port: etcd.port };
    // with TLS 1.2, the handshake fails without a client certificate
    const handshake = {
      reach: { path },
      client: { certificate: etcdCredentials.cert, key: etcdCredentials.key },
      signal,
    };
    members.set(node, { member: etcd.member, handshake, client, forward: await forwardToPod(api, target, path) });
  }

  const etcd: EtcdThroughApi = {
    reports: () => Promise.all([...members].map(report)),
    servedCertificate: async (node) => {
      const handshake = members.get(node)?.handshake;
      if (!handshake) return undefined;
      return await servedCertificate(`etcd of ${node}`, handshake).catch(ignoreProbeError);
    },
    client: (node) => {
      const found = members.get(node);
      if (!found) throw new Error(`${node} has no etcd member`);
      return found.client;
    },
  };
  return withResources(etcd, resources);
}

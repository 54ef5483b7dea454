/** Reads the certificates that the servers of a node present in TLS handshakes. They can be older than the files on the node. */

import { containerOf, readManifest } from '../../kubernetes/api/manifest.ts';
import { flagsIn, lastFlag, wordsOf } from '../../kubernetes/flags/command-line.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import type { Certificate } from '../../pki/x509/certificate.ts';
import type { NodeClient } from '../connect/node-client.ts';
import type { NodeComponent } from '../state/node-state.ts';

export type Server = NodeComponent | 'etcd-peer';

/** The setting for the certificate of a server; `field` is in the kubelet's configuration. */
export const SERVING: Readonly<
  Record<Server, { readonly component: NodeComponent; readonly flag: string; readonly field?: string }>
> = {
  'kube-apiserver': { component: 'kube-apiserver', flag: 'tls-cert-file' },
  etcd: { component: 'etcd', flag: 'cert-file' },
  'etcd-peer': { component: 'etcd', flag: 'peer-cert-file' },
  kubelet: { component: 'kubelet', flag: 'tls-cert-file', field: 'tlsCertFile' },
  'kube-controller-manager': { component: 'kube-controller-manager', flag: 'tls-cert-file' },
  'kube-scheduler': { component: 'kube-scheduler', flag: 'tls-cert-file' },
};

/** The certificate that a server presents in a TLS handshake; it is not verified. */
export interface ServedCertificate {
  readonly server: Server;
  readonly port: number;
  /** The certificate, or the reason why it could not be read. */
  readonly certificate: Certificate | string;
  /** The file that it should come from according to the manifest; a mount may map it to a different path on the node. */
  readonly path?: string | undefined;
}

/**
 * The certificates of all servers that run on a node.
 * @param kubeletPort HTTPS port of the kubelet
 */
export async function allServed(
  nodeClient: NodeClient,
  kubeletPort: number | undefined,
): Promise<readonly ServedCertificate[]> {
  const servers = Object.keys(SERVING) as readonly Server[];
  const served = await Promise.all(servers.map((server) => nodeClient.certificate(server, kubeletPort)));
  return served.filter((each) => each !== undefined);
}

/** The certificates that the API server and etcd present to clients. Skips a server whose manifest has no flag for a certificate file. */
export async function servedToClients(
  { files }: NodeFiles,
  nodeClient: NodeClient,
): Promise<readonly ServedCertificate[]> {
  const served = await Promise.all(
    (['kube-apiserver', 'etcd'] as const).map(async (server) => {
      const manifest = files.find(({ effect }) => effect.kind === 'manifest' && effect.pod === server);
      const container = manifest && containerOf(readManifest(manifest.content) ?? {}, server);
      const path = lastFlag(flagsIn(wordsOf(container)), SERVING[server].flag)?.value;
      if (!path) return undefined;

      const shown = await nodeClient.certificate(server);
      return shown && { ...shown, path };
    }),
  );
  return served.filter((each) => each !== undefined);
}

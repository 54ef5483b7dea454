import type { Cluster } from '../../config/cluster.ts';
import { type Certificate, certificatesIn, isIssuedBy } from '../../pki/x509/certificate.ts';
import { pemBlocks, unlessDamaged } from '../../pki/x509/pem-blocks.ts';
import { PKI } from '../../render/layout.ts';
import { normalPath } from '../../render/view/common.ts';
import type { ExternalEtcd } from '../etcd/external.ts';
import type { NodeState } from '../state/node-state.ts';

/** `caFile` or `certFile` of `spec.etcd.external`. */
export interface ExternalEtcdFile {
  readonly role: 'ca' | 'client';
  readonly path: string;
  /** It is also the `keyFile`, so it is not read from the nodes. */
  readonly hasKey: boolean;
  /** Its certificates according to `spec.files`, by node. Empty if the user installs the file. */
  readonly desired: ReadonlyMap<string, readonly Certificate[]>;
}

/** A certificate that the connection of one node to the external etcd depends on. */
export interface ExternalEtcdCertificate {
  readonly node: string;
  readonly role: ExternalEtcdFile['role'] | 'server';
  readonly name: string;
  /** The path on the node, or the URL of a server. */
  readonly path: string;
  readonly certificate: Certificate;
  readonly renewal: ExternalRenewal;
}

/**
 * How the certificate is renewed.
 * - `apply`: `spec.files` already has a newer one
 * - `source`: the user replaces its source file in `spec.files`
 * - `node`, `member`: the user replaces it on the control-plane nodes, or on the etcd member
 */
export type ExternalRenewal = 'apply' | 'source' | 'node' | 'member';

export function externalRenewalAdvice(renewal: ExternalRenewal, path: string, apply = '`bootstrap apply`'): string {
  const request = 'get a new certificate from the CA of the external etcd';
  switch (renewal) {
    case 'apply':
      return `spec.files has a newer certificate: ${apply} installs it`;
    case 'source':
      return `${request}, replace the source of ${path} in spec.files, and run ${apply}`;
    case 'node':
      return `${request}, and replace ${path} on the control-plane nodes`;
    case 'member':
      return `${request}, and install it on the member at ${path}`;
  }
}

/** An external etcd may use the cluster CA. Its files are skipped here, because they are checked with the cluster's own certificates. */
const CLUSTER_CA_FILES = [`${PKI}/ca.crt`, `${PKI}/ca-bundle.crt`];

export function externalEtcdFiles({ etcd, controlPlaneNodes }: Cluster): readonly ExternalEtcdFile[] {
  if (etcd.kind !== 'external') return [];

  const paths = { ca: etcd.caFile, client: etcd.certFile };
  return (['ca', 'client'] as const).flatMap((role) => {
    const path = normalPath(paths[role]);
    if (!paths[role] || CLUSTER_CA_FILES.includes(path)) return [];

    const desired = new Map<string, readonly Certificate[]>();
    for (const { name, files } of controlPlaneNodes) {
      const file = files.find((each) => each.path === path);
      if (file) desired.set(name, parseCertificates(file.content));
    }
    return { role, path, hasKey: path === normalPath(etcd.keyFile), desired };
  });
}

/** The files that can be read from a node without reading a key. */
export function externalEtcdPaths(cluster: Cluster): readonly string[] {
  return externalEtcdFiles(cluster)
    .filter(({ hasKey }) => !hasKey)
    .map(({ path }) => path);
}

/** The certificates in `spec.files`. */
export function desiredExternalCertificates(cluster: Cluster): readonly ExternalEtcdCertificate[] {
  const files = externalEtcdFiles(cluster);
  return cluster.controlPlaneNodes.flatMap(({ name }) => certificatesOf(name, files, new Map()));
}

/** The certificates of the members and on the nodes. For a file that was not read, `spec.files` is used. */
export function seenExternalCertificates(
  { files, endpoints }: ExternalEtcd,
  nodes: readonly NodeState[],
): readonly ExternalEtcdCertificate[] {
  const controlPlane = nodes.filter(({ isWorker }) => !isWorker);
  const found = controlPlane.flatMap(({ node, contents }) => certificatesOf(node, files, contents));
  for (const { url, served } of endpoints) {
    for (const [node, certificate] of served)
      found.push({ node, role: 'server', name: 'external-etcd/server', path: url, certificate, renewal: 'member' });
  }
  return found;
}

/** For each file, the certificate whose expiry breaks the connection: the first to expire in the client's chain, and the client's CA. */
function certificatesOf(
  node: string,
  files: readonly ExternalEtcdFile[],
  installed: NodeState['contents'],
): readonly ExternalEtcdCertificate[] {
  const read = ({ path, desired }: ExternalEtcdFile) => {
    const content = installed.get(path);
    return content ? parseCertificates(content) : (desired.get(node) ?? []);
  };
  const clientChain = files.filter(({ role }) => role === 'client').flatMap(read);

  return files.flatMap((file) => {
    const { role, path } = file;
    const select = (all: readonly Certificate[]) => (role === 'ca' ? authorityOf(clientChain, all) : byExpiry(all)[0]);
    const certificate = select(read(file));
    if (!certificate) return [];

    const renewal = renewalOf(certificate, select(file.desired.get(node) ?? []));
    return { node, role, name: `external-etcd/${role}`, path, certificate, renewal };
  });
}

/** A bundle may contain unused CAs that have expired. So this prefers the issuers of the chain, and takes the CA that expires last. */
function authorityOf(clientChain: readonly Certificate[], bundle: readonly Certificate[]): Certificate | undefined {
  const issuers = bundle.filter((ca) => clientChain.some((each) => isIssuedBy(each, ca)));
  return byExpiry(issuers.length ? issuers : bundle).at(-1);
}

function renewalOf(installed: Certificate, desired: Certificate | undefined): ExternalRenewal {
  if (!desired) return 'node';
  return desired.notAfter > installed.notAfter ? 'apply' : 'source';
}

const byExpiry = (all: readonly Certificate[]) => all.toSorted((a, b) => a.notAfter - b.notAfter);

/** The certificates in a PEM file, which may also contain a key. */
function parseCertificates(content: Buffer): readonly Certificate[] {
  const blocks = unlessDamaged(() => pemBlocks(content.toString())) ?? [];
  return blocks.filter(({ label }) => label === 'CERTIFICATE').flatMap(({ pem }) => certificatesIn(pem));
}

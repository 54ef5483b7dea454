import type { Cluster } from '../../config/cluster.ts';
import {
  type Certificate,
  certificatesAnywhere,
  hasSameKey,
  isAuthority,
  isIssuedBy,
  uniqueCertificates,
} from '../../pki/x509/certificate.ts';
import { suggest } from '../../util/advice.ts';
import { PKI } from '../layout.ts';
import { normalPath } from '../view/common.ts';

/**
 * The certificates with which API servers connect to an external etcd. The user supplies them, so bootstrap can only report when they
 * expire.
 */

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

export function externalRenewalAdvice(
  renewal: ExternalRenewal,
  path: string,
  apply = suggest('bootstrap apply'),
): string {
  const request = 'get a new certificate from the CA of the external etcd';
  switch (renewal) {
    case 'apply':
      return `spec.files has a newer certificate: ${apply} installs it`;
    case 'source':
      return `${request}, replace the source of ${path} in spec.files, and run ${apply}, which restarts the API servers if their CA file changes`;
    case 'node':
      return `${request}, and replace ${path} on the control-plane nodes. API servers read their CA file only at startup: if it changes, restart them one at a time, for example with ${suggest('bootstrap nodes reboot NODE')}`;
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
      if (file) desired.set(name, certificatesAnywhere(file.content));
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
export function desiredExternalCertificates(cluster: Cluster, now: number): readonly ExternalEtcdCertificate[] {
  const files = externalEtcdFiles(cluster);
  return cluster.controlPlaneNodes.flatMap(({ name }) => certificatesOf(name, files, new Map(), { members: [], now }));
}

/** The expired CAs in `spec.files` that {@link desiredExternalCertificates} leaves out, because the file also has valid ones. */
export function expiredExternalCas(
  cluster: Cluster,
  now: number,
): readonly Pick<ExternalEtcdCertificate, 'path' | 'certificate'>[] {
  const caFiles = externalEtcdFiles(cluster).filter(({ role }) => role === 'ca');
  return caFiles.flatMap(({ path, desired }) => {
    const cas = longestPerKey([...desired.values()].flat());
    const expired = cas.filter(({ notAfter }) => notAfter <= now);
    return expired.length < cas.length ? expired.map((certificate) => ({ path, certificate })) : [];
  });
}

/** What shows which CAs of a bundle are in use. */
interface Evidence {
  /** The certificates that the members serve, if they were seen. */
  readonly members: readonly Certificate[];
  readonly now: number;
}

/** For each file, the certificate whose expiry breaks the connection first: in the client's chain, and among the CAs of the members. */
export function certificatesOf(
  node: string,
  files: readonly ExternalEtcdFile[],
  installed: ReadonlyMap<string, Buffer>,
  evidence: Evidence,
): readonly ExternalEtcdCertificate[] {
  return files.flatMap(({ role, path, desired }) => {
    const select = (all: readonly Certificate[]) => (role === 'ca' ? authorityOf(all, evidence) : byExpiry(all)[0]);
    const content = installed.get(path);
    const inSpec = select(desired.get(node) ?? []);
    const certificate = content ? select(certificatesAnywhere(content)) : inSpec;
    if (!certificate) return [];

    return { node, role, name: `external-etcd/${role}`, path, certificate, renewal: renewalOf(certificate, inSpec) };
  });
}

/**
 * Selects the CA of a bundle whose expiry matters: the one that has issued a member's certificate. If that is unknown, it is
 * the valid CA that expires first, because expired ones are probably unused. If all have expired, it is the last one.
 */
function authorityOf(bundle: readonly Certificate[], { members, now }: Evidence): Certificate | undefined {
  const cas = byExpiry(longestPerKey(bundle));
  const issuer = cas.find((ca) => members.some((each) => isIssuedBy(each, ca)));
  return issuer ?? cas.find(({ notAfter }) => notAfter > now) ?? cas.at(-1);
}

/** The certificate of a file that expires first, without CAs that are probably unused. */
export function firstToExpire(content: Buffer, now: number): Certificate | undefined {
  const all = certificatesAnywhere(content);
  const ca = authorityOf(all.filter(isAuthority), { members: [], now });
  return byExpiry(all.filter((each) => each === ca || !isAuthority(each)))[0];
}

/** Leaves out each CA certificate that a renewed one with the same name and key replaces. */
export function longestPerKey(all: readonly Certificate[]): readonly Certificate[] {
  const replaces = (next: Certificate, old: Certificate) =>
    next.notAfter > old.notAfter && hasSameKey(next, old) && next.subject.equals(old.subject);
  return uniqueCertificates(all).filter((each) => !all.some((other) => replaces(other, each)));
}

function renewalOf(installed: Certificate, desired: Certificate | undefined): ExternalRenewal {
  if (!desired) return 'node';
  return desired.notAfter > installed.notAfter ? 'apply' : 'source';
}

const byExpiry = (all: readonly Certificate[]) => all.toSorted((a, b) => a.notAfter - b.notAfter);

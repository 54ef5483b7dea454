import { pathsInFlag } from '../../kubernetes/flags/file-flags.ts';
import { canonicalHost, isAddress } from '../../kubernetes/values/addresses.ts';
import { alternativeNames, type Certificate, certificatesAnywhere, commonNameOf } from '../../pki/x509/certificate.ts';
import { unlessDamaged } from '../../pki/x509/pem-blocks.ts';

/**
 * Detects a certificate of the user for Server Name Indication (SNI) that kube-apiserver would also present to the cluster's own
 * clients.
 */

export const SNI_FLAG = 'tls-sni-cert-key';

/** One value of kube-apiserver's `--tls-sni-cert-key`: `CERT,KEY` or `CERT,KEY:NAME,NAME`. */
export interface SniCertificate {
  readonly value: string;
  /** In the container. */
  readonly path: string;
  /** The certificate and its chain; empty if the file is unknown. */
  readonly chain: readonly Certificate[];
  /** The names for which it replaces the default certificate; undefined if they are unknown. */
  readonly names: readonly string[] | undefined;
}

/**
 * Without names in the flag, the DNS names and the common name of the certificate apply, but not its addresses
 * (k8s.io/apiserver/pkg/server/dynamiccertificates, named_certificates.go).
 * @param read by the path in the container
 */
export function readSni(value: string, read: (path: string) => Buffer | undefined): SniCertificate {
  const [path = ''] = pathsInFlag('kube-apiserver', SNI_FLAG, value);
  const chain = certificatesAnywhere(read(path));
  const [leaf] = chain;

  const given = /:(.+)/.exec(value)?.[1]?.split(',');
  const own = leaf && [commonNameOf(leaf), ...(unlessDamaged(() => alternativeNames(leaf).dnsNames) ?? [])];
  const names = given ?? own?.filter((name) => !isAddress(name));
  return { value, path, chain, names: names?.map((name) => canonicalHost(name.trim())) };
}

/** The names with which pods connect to the API, except for the one with the DNS domain. */
const SERVICE_NAMES = ['kubernetes', 'kubernetes.default', 'kubernetes.default.svc'];

/**
 * The first name that the cluster's own clients use, and for which they would get this certificate. For a client that connects to an
 * address, kube-apiserver looks up the local address of the connection.
 * @param hosts the API endpoint and the address of the node
 */
export function findHiddenName({ names = [] }: SniCertificate, hosts: readonly string[]): string | undefined {
  const inDomain = names.filter((name) => name.startsWith('kubernetes.default.svc.'));
  return [...hosts.map(canonicalHost), ...SERVICE_NAMES, ...inDomain].find(
    (host) => names.includes(host) || (!isAddress(host) && names.includes(host.replace(/^[^.]+/, '*'))),
  );
}

export const SNI_ADVICE =
  'give your certificate a different DNS name than spec.controlPlaneEndpoint, and list only that name in the flag: CERT,KEY:NAME';

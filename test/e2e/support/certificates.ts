import { createPublicKey, X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { NAMES, NODE_ADDRESSES, type NodeName } from './cluster.ts';
import { CLUSTER } from './places.ts';
import { inHost, tryRig } from './rig.ts';

/** Paths relative to `pki/`, without extension. */
export const CAS = ['ca', 'etcd/ca', 'front-proxy-ca'] as const;

const BLOCK = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;

/** Returns all certificates in a text, including those that a kubeconfig contains in base64. */
function certificatesIn(text: string): readonly X509Certificate[] {
  const embedded = [...text.matchAll(/-data: (\S+)/g)].map(([, data = '']) => Buffer.from(data, 'base64').toString());
  return [text, ...embedded].flatMap((each) => each.match(BLOCK) ?? []).map((pem) => new X509Certificate(pem));
}

/** Returns the leaf certificates that `bootstrap` installed for the control plane of a node, by path. */
export async function leafCertificatesOn(node: NodeName): Promise<ReadonlyMap<string, X509Certificate>> {
  const text = await inHost(
    node,
    'find /etc/kubernetes -type f \\( -name "*.crt" -o -name "*.conf" \\) -exec sh -c \'for it; do echo "== $it"; cat "$it"; done\' - {} +',
  );
  return new Map(
    text
      .split(/^== /m)
      .slice(1)
      .flatMap((part) => {
        const path = part.slice(0, part.indexOf('\n'));
        const leaf = certificatesIn(part).find(({ ca }) => !ca);
        return leaf ? [[path, leaf] as const] : [];
      }),
  );
}

/** Returns the certificate that a server presents in the TLS handshake. */
export async function servedCertificate(node: NodeName, port: number): Promise<X509Certificate> {
  // it exits with status 1 if the server requests a client certificate
  const { stdout } = await tryRig('admin', 'openssl', 's_client', '-connect', `${NODE_ADDRESSES[node]}:${port}`);
  const [pem] = stdout.match(BLOCK) ?? [];
  if (!pem) throw new Error(`${node}:${port} presents no certificate`);
  return new X509Certificate(pem);
}

export async function kubeletIdentity(node: NodeName): Promise<X509Certificate> {
  const own = '/var/lib/kubelet/pki/kubelet-client-current.pem';
  const text = await inHost(node, `cat ${own} 2>/dev/null || cat /etc/kubernetes/pki/kubelet/client.crt`);
  const [leaf] = certificatesIn(text);
  if (!leaf) throw new Error(`${node}: the kubelet has no client certificate`);
  return leaf;
}

/** Verifies the signature, because the old and the new CA have the same name. */
export function isSignedBy(leaf: X509Certificate, ca: string): boolean {
  return leaf.verify(createPublicKey(ca));
}

/** Returns the certificates or keys of the three CAs in the cluster directory, by path. */
export function caFiles(under = 'pki', ending: 'crt' | 'key' = 'crt'): ReadonlyMap<string, string> {
  const files = CAS.map((name) => `${name}.${ending}`);
  return new Map(files.map((file) => [file, readFileSync(resolve(CLUSTER, under, file), 'utf8')]));
}

/** Returns the fingerprints of the CAs in each bundle on a node, by path. */
export async function bundlesOn(node: NodeName): Promise<ReadonlyMap<string, readonly string[]>> {
  const paths = ['ca-bundle.crt', 'etcd/ca-bundle.crt', 'front-proxy-ca-bundle.crt'];
  const all = await Promise.all(paths.map((path) => inHost(node, `cat /etc/kubernetes/pki/${path}`)));
  return new Map(paths.map((path, i) => [path, certificatesIn(all[i] ?? '').map((ca) => ca.fingerprint256)]));
}

/**
 * Returns texts to search for. Every file with this PEM block contains at least one of them, unencoded or in base64 as in kubeconfigs
 * and Secrets.
 * @param others PEM blocks of the same kind: lines that they also contain are not used
 */
export function searchTextsOf(pem: string, others: readonly string[]): readonly string[] {
  const lines = pem.split('\n').filter((line) => line.length === 64);
  const line = lines.findLast((each) => others.every((other) => !other.includes(each)));
  if (!line) throw new Error('all lines of the PEM block are also in others');
  return [line, ...inBase64(Buffer.from(line))];
}

/** Returns the possible base64 encodings of these bytes as part of a longer text. */
export const inBase64 = (bytes: Buffer): readonly string[] =>
  [0, 1, 2].map((shift) => {
    const text = Buffer.concat([Buffer.alloc(shift), bytes]).toString('base64');
    // the first and last characters also depend on the bytes around it
    return text.slice(shift ? 4 : 0, -4);
  });

/**
 * Returns the files in these directories that contain one of the marks, such as `cp1 /etc/kubernetes/…`: on a host, or on this
 * machine.
 */
async function filesContaining(
  marks: readonly string[],
  dirs: readonly string[],
  host?: string,
): Promise<readonly string[]> {
  // an etcd snapshot from before the rotation contains the old CA certificates
  const grep = ['grep', '-rlF', '--exclude-dir=snapshots', ...marks.flatMap((mark) => ['-e', mark]), ...dirs];
  const ran = await (host === undefined ? tryRig('admin', ...grep) : tryRig('exec', host, ...grep));
  // 1: no match; 2: a file was deleted during the search
  if (![0, 1, 2].includes(ran.status ?? -1)) throw new Error(`grep: status ${ran.status}\n${ran.stderr}`);
  return ran.stdout
    .split('\n')
    .filter(Boolean)
    .map((path) => `${host ?? 'cluster directory'} ${path}`);
}

/** Searches for a CA on the control-plane nodes, in the cluster directory, and in ConfigMaps and Secrets. */
export async function findCopies(marks: readonly string[], objects: string, hosts: readonly string[] = NAMES) {
  const found = await Promise.all([
    filesContaining(marks, [CLUSTER]),
    ...hosts.map((host) => filesContaining(marks, ['/etc/kubernetes', '/var/lib/kubelet'], host)),
  ]);
  const isIn = (item: unknown) => marks.some((mark) => JSON.stringify(item).includes(mark));
  const kept: readonly KubeObject[] = JSON.parse(objects).items;
  return [
    ...found.flat(),
    ...kept.filter(isIn).map(({ kind, metadata }) => `${kind} ${metadata.namespace}/${metadata.name}`),
  ];
}

interface KubeObject {
  readonly kind: string;
  readonly metadata: { readonly namespace: string; readonly name: string };
}

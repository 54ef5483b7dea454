import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { CAS } from './certificates.ts';
import { NODE_ADDRESSES, type NodeName } from './cluster.ts';
import { CLUSTER, HOME, KUBE_BIN } from './places.ts';
import { admin, type Ran, tryRig } from './rig.ts';

/** Credentials kept from before a rotation: the CAs with their keys, client certificates signed by them, and admin.conf. */
export interface OldCredentials {
  /** Path of a copy of admin.conf. */
  readonly kubeconfig: string;
  /** Certificates and keys of the CAs, by file name. */
  readonly authorities: ReadonlyMap<string, string>;
  readonly dir: string;
}

/**
 * Copies the CAs of the cluster directory and signs two client certificates with them: one for system:masters and one for
 * etcd.
 */
export async function keepCredentials(podName: string): Promise<OldCredentials> {
  const dir = join(HOME, 'kept', podName);
  const authorities = new Map<string, string>();
  for (const ca of CAS) {
    for (const ending of ['crt', 'key']) {
      const text = readFileSync(join(CLUSTER, 'pki', `${ca}.${ending}`), 'utf8');
      mkdirSync(dirname(join(dir, ca)), { recursive: true, mode: 0o700 });
      writeFileSync(join(dir, `${ca}.${ending}`), text, { mode: 0o600 });
      authorities.set(`${ca}.${ending}`, text);
    }
  }
  await sign(dir, 'ca', 'masters', '/O=system:masters/CN=kept');
  await sign(dir, 'etcd/ca', 'etcd-client', '/CN=kept');
  const kubeconfig = join(dir, 'admin.conf');
  writeFileSync(kubeconfig, readFileSync(join(CLUSTER, 'admin.conf')), { mode: 0o600 });
  return { kubeconfig, authorities, dir };
}

async function sign(dir: string, ca: string, name: string, subject: string): Promise<void> {
  const file = join(dir, name);
  const key = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-keyout', `${file}.key`];
  await admin('openssl', 'req', '-new', ...key, '-subj', subject, '-out', `${file}.csr`);
  writeFileSync(`${file}.ext`, 'keyUsage=critical,digitalSignature\nextendedKeyUsage=clientAuth\n');
  const signer = ['-CA', join(dir, `${ca}.crt`), '-CAkey', join(dir, `${ca}.key`), '-CAcreateserial'];
  await admin(
    ...['openssl', 'x509', '-req', '-in', `${file}.csr`, ...signer, '-days', '30'],
    ...['-extfile', `${file}.ext`, '-out', `${file}.crt`],
  );
}

/** Returns the HTTP status of a request with the kept client certificate; 200 and 403 mean that the API server accepts it. */
export async function apiServerStatus(node: NodeName, { dir }: OldCredentials): Promise<string> {
  const pair = ['--cert', join(dir, 'masters.crt'), '--key', join(dir, 'masters.key')];
  const url = `https://${NODE_ADDRESSES[node]}:6443/api/v1/namespaces`;
  const bundle = join(CLUSTER, 'nodes/cp1/etc/kubernetes/pki/ca-bundle.crt');
  return admin(
    'curl',
    '-sS',
    '--max-time',
    '10',
    '-o',
    '/dev/null',
    '-w',
    '%{http_code}',
    '--cacert',
    bundle,
    ...pair,
    url,
  );
}

/** Sends a request to an etcd member with the kept client certificate. */
export function etcdEndpointStatus(node: NodeName, { dir }: OldCredentials): Promise<Ran> {
  const bundle = join(CLUSTER, 'nodes/cp1/etc/kubernetes/pki/etcd/ca-bundle.crt');
  const pair = [`--cert=${join(dir, 'etcd-client.crt')}`, `--key=${join(dir, 'etcd-client.key')}`];
  const endpoint = `--endpoints=https://${NODE_ADDRESSES[node]}:2379`;
  const times = ['--dial-timeout=4s', '--command-timeout=6s'];
  return tryRig(
    ...['admin', join(KUBE_BIN, 'etcdctl'), endpoint, `--cacert=${bundle}`, ...pair, ...times, 'endpoint', 'status'],
  );
}

/** Runs kubectl with the kept admin.conf. */
export const oldKubectl = ({ kubeconfig }: OldCredentials, ...args: readonly string[]): Promise<Ran> =>
  tryRig('admin', join(KUBE_BIN, 'kubectl'), '--kubeconfig', kubeconfig, '--request-timeout=15s', ...args);

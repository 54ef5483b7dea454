import { X509Certificate } from 'node:crypto';
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { caFiles, isSignedBy } from './certificates.ts';
import type { NodeName } from './cluster.ts';
import { CLUSTER, HOME } from './places.ts';
import { admin, inHost, rig } from './rig.ts';

const OPENSSL_CONF = (dir: string) => `[ca]
default_ca = past
[past]
database = ${dir}/index.txt
new_certs_dir = ${dir}
rand_serial = yes
default_md = sha256
policy = any
copy_extensions = copyall
unique_subject = no
[any]
organizationName = optional
commonName = supplied
`;

const DAY = 86_400_000;

/** New text by the text that it replaces. */
type Replacements = ReadonlyMap<string, string>;

/**
 * Signs all leaf certificates of a cluster directory again with openssl, with the same CA and key, but valid for a year that began
 * `days` ago.
 * @returns the aged certificates, by the certificate that they replace
 */
export async function agedLeaves(days: number, dir = CLUSTER): Promise<Replacements> {
  const pki = join(dir, 'pki');
  const files = readdirSync(pki, { recursive: true, encoding: 'utf8' }).filter((name) => name.endsWith('.crt'));
  const replaced = new Map<string, string>();
  for (const file of files) {
    const pem = readFileSync(join(pki, file), 'utf8');
    if (new X509Certificate(pem).ca) continue;
    const [ca] = [...caFiles(pki)].find(([, text]) => isSignedBy(new X509Certificate(pem), text)) ?? [];
    if (!ca) throw new Error(`${file}: no CA of the cluster directory has signed it`);
    replaced.set(pem, await signAgain(join(pki, file), join(pki, ca), days - 365));
  }
  return replaced;
}

/** Signs a certificate for the year that ended `daysAgo`; with a negative number, it has not expired yet. */
async function signAgain(certificate: string, ca: string, daysAgo: number): Promise<string> {
  mkdirSync(HOME, { recursive: true });
  const dir = mkdtempSync(join(HOME, 'past-'));
  writeFileSync(join(dir, 'ca.conf'), OPENSSL_CONF(dir));
  writeFileSync(join(dir, 'index.txt'), '');
  const key = (file: string) => file.replace(/crt$/, 'key');
  const [csr, out] = [join(dir, 'csr'), join(dir, 'out.crt')];
  const date = (days: number) => new Date(Date.now() - days * DAY).toISOString().replace(/[-:T]|\.\d+/g, '');
  await admin(
    ...['openssl', 'x509', '-x509toreq', '-in', certificate, '-signkey', key(certificate)],
    ...['-copy_extensions', 'copyall', '-out', csr],
  );
  await admin(
    ...['openssl', 'ca', '-batch', '-notext', '-preserveDN', '-config', join(dir, 'ca.conf')],
    ...['-cert', ca, '-keyfile', key(ca), '-in', csr, '-out', out],
    ...['-startdate', date(daysAgo + 365), '-enddate', date(daysAgo)],
  );
  return readFileSync(out, 'utf8');
}

function replacedIn(text: string, replacements: Replacements): string {
  const inBase64 = (pem: string) => Buffer.from(pem).toString('base64');
  return [...replacements].reduce(
    (now, [was, is]) => now.replaceAll(was.trim(), is.trim()).replaceAll(inBase64(was), inBase64(is)),
    text,
  );
}

/** Replaces text in all files of the cluster directory. */
export function replaceInDirectory(replacements: Replacements, dir = CLUSTER): void {
  for (const name of readdirSync(dir, { recursive: true, encoding: 'utf8' })) {
    const file = join(dir, name);
    if (!statSync(file).isFile()) continue;
    const text = readFileSync(file, 'latin1');
    const now = replacedIn(text, replacements);
    if (now !== text) writeFileSync(file, now, 'latin1');
  }
}

/** Replaces text in the certificates and kubeconfigs of a control-plane node. File modes are kept. @returns the changed paths */
export async function replaceOnNode(node: NodeName, replacements: Replacements): Promise<readonly string[]> {
  const paths = (await inHost(node, 'find /etc/kubernetes -type f \\( -name "*.crt" -o -name "*.conf" \\)')).trim();
  const changed: string[] = [];
  for (const path of paths.split('\n')) {
    const text = await inHost(node, `cat ${path}`);
    const now = replacedIn(text, replacements);
    if (now === text) continue;
    await overwrite(node, path, now, Number.parseInt(await inHost(node, `stat -c %a ${path}`), 8));
    changed.push(path);
  }
  return changed;
}

/** Gives a kubelet an expired client certificate, as if it had renewed it once and was then off for too long. */
export async function expireKubeletCertificate(node: NodeName): Promise<void> {
  const dir = '/var/lib/kubelet/pki';
  const pair = await inHost(node, 'cd /etc/kubernetes/pki/kubelet && cat client.crt client.key');
  await inHost(node, `rm -f ${dir}/kubelet-client-*.pem`);
  const name = 'kubelet-client-2025-10-24-12-00-00.pem';
  await overwrite(node, `${dir}/${name}`, pair, 0o600);
  await inHost(node, `ln -s ${dir}/${name} ${dir}/kubelet-client-current.pem`);
}

/** Gives a kubelet a client certificate that expires in ten days, as if it could not renew it. @returns a function that reverts this */
export async function installExpiringKubeletCertificate(node: NodeName): Promise<() => Promise<unknown>> {
  const own = join(CLUSTER, `pki/nodes/${node}/kubelet`);
  const certificate = await signAgain(`${own}.crt`, join(CLUSTER, 'pki/ca.crt'), -10);
  const [file, current] = ['/root/expiring.pem', '/var/lib/kubelet/pki/kubelet-client-current.pem'];
  await overwrite(node, file, certificate + readFileSync(`${own}.key`, 'utf8'), 0o600);
  await inHost(node, `mv ${current} ${current}.kept; ln -s ${file} ${current}`);
  return () => inHost(node, `rm ${current}; [ ! -e ${current}.kept ] || mv ${current}.kept ${current}`);
}

async function overwrite(node: NodeName, path: string, text: string, mode: number): Promise<void> {
  const file = join(HOME, 'pushed', node, path);
  mkdirSync(dirname(file), { recursive: true, mode: 0o700 });
  writeFileSync(file, text, { mode });
  await rig('push', node, file, path);
}

import { execFileSync } from 'node:child_process';
import { copyFileSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse } from 'yaml';
import { blocksOf } from '../../support/manual.ts';
import { CLUSTER, HOME, KUBE_BIN } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';

const MEMBERS = { w7: '10.99.0.107', w8: '10.99.0.108', w9: '10.99.0.109' };
export const ETCD_HOSTS = Object.keys(MEMBERS);
const ETCD_ENDPOINTS = Object.values(MEMBERS).map((address) => `https://${address}:2379`);
const DIR = join(HOME, 'external-etcd');

function makeCertificates(): void {
  const request = 'openssl req -x509 -newkey rsa:2048 -nodes -days 365';
  const signed = `${request} -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE`;
  const names = Object.values(MEMBERS).map((address) => `IP:${address}`);
  const script = `${request} -days 3650 -subj /CN=etcd-ca -keyout ca.key -out ca.crt
    ${signed} -subj /CN=etcd -addext subjectAltName=${names} -keyout server.key -out server.crt
    ${signed} -subj /CN=kube-apiserver -keyout client.key -out client.crt`;
  mkdirSync(DIR, { recursive: true });
  execFileSync('sh', ['-ec', script], { cwd: DIR, stdio: 'pipe' });
}

const unit = (name: string, address: string) => `[Service]
WorkingDirectory=/etc/etcd
ExecStart=/usr/local/bin/etcd --name ${name} --data-dir /var/lib/etcd \\
  --listen-client-urls https://${address}:2379 --advertise-client-urls https://${address}:2379 \\
  --listen-peer-urls http://${address}:2380 --initial-advertise-peer-urls http://${address}:2380 \\
  --initial-cluster ${Object.entries(MEMBERS).map(([peer, ip]) => `${peer}=http://${ip}:2380`)} \\
  --client-cert-auth --trusted-ca-file ca.crt --cert-file server.crt --key-file server.key
Restart=always
[Install]
WantedBy=multi-user.target
`;

/** Starts three machines on which systemd runs etcd, with a CA that `bootstrap` does not manage. */
export async function startExternalEtcd(): Promise<void> {
  makeCertificates();
  await rig('new', ...ETCD_HOSTS);
  await rig('start', ...ETCD_HOSTS);
  for (const [name, address] of Object.entries(MEMBERS)) {
    writeFileSync(join(DIR, 'etcd.service'), unit(name, address));
    await rig('push', name, DIR, '/etc/etcd');
    await rig('push', name, join(KUBE_BIN, 'etcd'), '/usr/local/bin/etcd');
    await inHost(name, 'systemctl disable --now kubelet; systemctl enable --now /etc/etcd/etcd.service');
  }
}

/** Copies the client's files to the cluster directory, and returns the settings of the guide as options of `init`. */
export function externalEtcdOptions(): string {
  const example = blocksOf('docs/guides/etcd.md', 'yaml').find((block) => block.includes('ha-external-etcd'));
  const { etcd, files } = parse(example ?? '').spec;
  for (const name of ['ca.crt', 'client.crt', 'client.key'])
    copyFileSync(join(DIR, name), join(CLUSTER, `etcd-${name}`));
  const external = { ...etcd.external, endpoints: ETCD_ENDPOINTS };
  return `--set spec.etcd.external=${JSON.stringify(external)} --set spec.files=${JSON.stringify(files)}`;
}

import { randomBytes } from 'node:crypto';
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { parse, stringify } from 'yaml';
import type { LeafEntry } from '../../src/pki/inventory.ts';
import { openPkiStore } from '../../src/pki/store.ts';
import { readCertificate } from '../../src/pki/x509/certificate.ts';
import { privateKey } from '../../src/pki/x509/keys.ts';
import { issueLeaf } from '../../src/pki/x509/x509.ts';
import { SecretPem } from '../../src/util/secret.ts';
import { generateKey } from '../support/keys.ts';
import type { ApiClient } from './api-client.ts';
import { type Json, textAt } from './json.ts';
import type { WorldNode } from './node.ts';

const CLUSTER_INFO = '/api/v1/namespaces/kube-public/configmaps/cluster-info';
const PAIR = '/var/lib/kubelet/pki/kubelet-client';
const YEAR_MS = 365 * 86_400_000;

export interface WorkerPorts {
  readonly health: number;
  readonly kubelet: number;
}

/**
 * Joins a machine to the cluster like `kubeadm join`: the CA and the API endpoint come from the ConfigMap cluster-info. Its client
 * certificate is signed here with the cluster CA.
 * @param dir the cluster directory
 */
export async function joinCluster(node: WorldNode, dir: string, api: ApiClient, ports: WorkerPorts): Promise<void> {
  const { body } = await api.request(CLUSTER_INFO);
  const info = parse(textAt(body, 'data', 'kubeconfig')) as Json;
  const cluster = {
    'certificate-authority-data': textAt(info, 'clusters', 0, 'cluster', 'certificate-authority-data'),
    server: textAt(info, 'clusters', 0, 'cluster', 'server'),
  };
  const write = (path: string, content: string | Buffer) => {
    const file = join(node.root, path);
    mkdirSync(dirname(file), { recursive: true });
    writeFileSync(file, content, { mode: 0o600 });
  };
  const key = await generateKey('ECDSA-P256');
  write(`${PAIR}.key`, key.reveal());
  write(`${PAIR}.crt`, await clientCertificate(dir, node.name, key));
  write('/etc/kubernetes/pki/ca.crt', Buffer.from(cluster['certificate-authority-data'], 'base64'));
  const user = { 'client-certificate': `${PAIR}.crt`, 'client-key': `${PAIR}.key` };
  write(
    '/etc/kubernetes/kubelet.conf',
    stringify({ clusters: [{ cluster, name: 'default' }], users: [{ name: 'default', user }] }),
  );
  const x509 = { clientCAFile: '/etc/kubernetes/pki/ca.crt' };
  write(
    '/var/lib/kubelet/config.yaml',
    stringify({ authentication: { x509 }, healthzPort: ports.health, port: ports.kubelet }),
  );
  const flags = '--kubeconfig=/etc/kubernetes/kubelet.conf --config=/var/lib/kubelet/config.yaml';
  write(
    '/usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf',
    `[Service]\nExecStart=\nExecStart=/usr/bin/kubelet ${flags}\n`,
  );
  await node.ssh('systemctl daemon-reload && systemctl enable --now kubelet');
}

async function clientCertificate(dir: string, name: string, key: SecretPem): Promise<string> {
  const store = openPkiStore(dir);
  const read = (path: string) => store.read(path)?.text ?? '';
  const signer = { certificate: readCertificate(read('ca.crt')), key: privateKey(new SecretPem(read('ca.key'))) };
  const entry: LeafEntry = {
    use: { kind: 'node', node: name, leaf: 'kubelet' },
    path: '',
    authority: 'kubernetes',
    subject: { commonName: `system:node:${name}`, organization: 'system:nodes' },
    usages: ['clientAuth'],
    dnsNames: [],
    addresses: [],
  };
  return issueLeaf(entry, key, signer, { serial: randomBytes(16), now: new Date(), validity: YEAR_MS });
}

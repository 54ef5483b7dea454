import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { pkiInventory } from '../../src/pki/inventory.ts';
import { testCluster } from '../support/pki-clusters.ts';
import {
  type CertificateFacts,
  certificateFacts,
  contents,
  ensure,
  openssl,
  opensslVerify,
  temporaryDirectory,
} from '../support/pki-tools.ts';
import { needTool } from '../support/tools.ts';

const [SERVER, CLIENT] = ['TLS Web Server Authentication', 'TLS Web Client Authentication'];
const ETCD_NAMES = [
  'DNS:localhost',
  'DNS:master-0',
  'IP Address:0:0:0:0:0:0:0:1',
  'IP Address:10.0.0.11',
  'IP Address:127.0.0.1',
];

/**
 * Certificates of kubeadm 1.36.2 with `controlPlaneEndpoint: lb.example.com` and `certSANs: [10.0.0.10]`, as printed by OpenSSL.
 */
const KUBEADM: Readonly<
  Record<string, readonly [issuer: string, subject: string, usages: readonly string[], san: readonly string[]]>
> = {
  'nodes/master-0/apiserver': [
    'ca',
    'CN=kube-apiserver',
    [SERVER],
    [
      'DNS:kubernetes',
      'DNS:kubernetes.default',
      'DNS:kubernetes.default.svc',
      'DNS:kubernetes.default.svc.cluster.local',
      'DNS:lb.example.com',
      'DNS:master-0',
      'IP Address:10.0.0.10',
      'IP Address:10.0.0.11',
      'IP Address:10.96.0.1',
    ],
  ],
  'nodes/master-0/apiserver-kubelet-client': ['ca', 'CN=kube-apiserver-kubelet-client', [CLIENT], []],
  'nodes/master-0/front-proxy-client': ['front-proxy-ca', 'CN=front-proxy-client', [CLIENT], []],
  'nodes/master-0/apiserver-etcd-client': ['etcd/ca', 'CN=kube-apiserver-etcd-client', [CLIENT], []],
  'nodes/master-0/etcd/server': ['etcd/ca', 'CN=master-0', [CLIENT, SERVER], ETCD_NAMES],
  'nodes/master-0/etcd/peer': ['etcd/ca', 'CN=master-0', [CLIENT, SERVER], ETCD_NAMES],
  'nodes/master-0/etcd/healthcheck-client': ['etcd/ca', 'CN=kube-etcd-healthcheck-client', [CLIENT], []],
  'nodes/master-0/admin': ['ca', 'O=kubeadm:cluster-admins, CN=kubernetes-admin', [CLIENT], []],
  'nodes/master-0/controller-manager': ['ca', 'CN=system:kube-controller-manager', [CLIENT], []],
  'nodes/master-0/scheduler': ['ca', 'CN=system:kube-scheduler', [CLIENT], []],
  'nodes/master-0/kubelet': ['ca', 'O=system:nodes, CN=system:node:master-0', [CLIENT], []],
  admin: ['ca', 'O=kubeadm:cluster-admins, CN=kubernetes-admin', [CLIENT], []],
  'super-admin': ['ca', 'O=system:masters, CN=kubernetes-super-admin', [CLIENT], []],
};
const CA_NAMES = { ca: 'kubernetes', 'etcd/ca': 'etcd-ca', 'front-proxy-ca': 'front-proxy-ca' } as const;

describe.runIf(needTool('openssl')).each([
  ['RSA-2048', 'rsaEncryption 2048', 'sha256WithRSAEncryption'],
  ['ECDSA-P256', 'id-ecPublicKey 256', 'ecdsa-with-SHA256'],
  ['ECDSA-P384', 'id-ecPublicKey 384', 'ecdsa-with-SHA384'],
] as const)('the certificates of a control-plane node with %s keys', (algorithm, publicKey, signature) => {
  test('have the same content as kubeadm’s, and OpenSSL accepts each for its purpose', async () => {
    const dir = temporaryDirectory();
    const cluster = testCluster({ algorithm, endpoint: 'lb.example.com', certSANs: ['10.0.0.10'] });
    await ensure(pkiInventory(cluster), dir);
    const pki = join(dir, 'pki');
    const files = contents(pki);
    expect(
      Object.keys(files)
        .filter((path) => path.endsWith('.crt'))
        .sort(),
    ).toEqual([...Object.keys(KUBEADM), ...Object.keys(CA_NAMES)].map((path) => `${path}.crt`).sort());

    const common = { version: 3, publicKey, signature };
    for (const [path, name] of Object.entries(CA_NAMES)) {
      const wanted: CertificateFacts = {
        ...common,
        subject: `CN=${name}`,
        issuer: `CN=${name}`,
        keyUsage: ['Certificate Sign', 'Digital Signature', 'Key Encipherment'],
        extKeyUsage: [],
        basicConstraints: 'CA:TRUE',
        san: [`DNS:${name}`],
        lifetimeHours: 87_600 + 1 / 12,
        aki: false,
        ski: true,
      };
      expect(certificateFacts(files[`${path}.crt`] ?? ''), path).toEqual(wanted);
      const file = join(pki, `${path}.crt`);
      expect(opensslVerify(file, file)).toBe('OK');
    }
    for (const [path, [issuer, subject, extKeyUsage, san]] of Object.entries(KUBEADM)) {
      const wanted: CertificateFacts = {
        ...common,
        subject,
        issuer: `CN=${CA_NAMES[issuer as keyof typeof CA_NAMES]}`,
        keyUsage: ['Digital Signature', 'Key Encipherment'],
        extKeyUsage,
        basicConstraints: 'CA:FALSE',
        san,
        lifetimeHours: 8760 + 1 / 12,
        aki: true,
        ski: false,
      };
      expect(certificateFacts(files[`${path}.crt`] ?? ''), path).toEqual(wanted);
      for (const usage of extKeyUsage) {
        const purpose = usage === SERVER ? 'sslserver' : 'sslclient';
        const verdict = opensslVerify(join(pki, `${issuer}.crt`), join(pki, `${path}.crt`), '-purpose', purpose);
        expect(verdict, path).toBe('OK');
      }
      const other = join(pki, issuer === 'ca' ? 'etcd/ca.crt' : 'ca.crt');
      expect(opensslVerify(other, join(pki, `${path}.crt`)), path).not.toBe('OK');
      expect(openssl(['x509', '-noout', '-pubkey'], files[`${path}.crt`])).toBe(
        openssl(['pkey', '-pubout'], files[`${path}.key`]),
      );
    }
    expect(openssl(['pkey', '-pubout'], files['sa.key'])).toBe(files['sa.pub']);
  });
});

describe.runIf(needTool('openssl'))('the serving certificate for static pods', () => {
  test('is valid for its own names only', async () => {
    const dir = temporaryDirectory();
    await ensure(pkiInventory(testCluster({ nodes: {}, workers: ['node01'], serve: 'pods.example.com' })), dir);
    const [ca, certificate] = [join(dir, 'pki/ca.crt'), join(dir, 'pki/serve.crt')];
    const facts = certificateFacts(contents(join(dir, 'pki'))['serve.crt'] ?? '');
    expect(facts).toMatchObject({
      subject: 'CN=bootstrap-serve',
      issuer: 'CN=kubernetes',
      extKeyUsage: [SERVER],
      san: ['DNS:localhost', 'DNS:pods.example.com', 'IP Address:0:0:0:0:0:0:0:1', 'IP Address:127.0.0.1'],
    });
    const verified = (...options: readonly string[]) => opensslVerify(ca, certificate, ...options);
    const asServer = ['-purpose', 'sslserver'] as const;
    for (const name of ['pods.example.com', 'localhost'])
      expect(verified(...asServer, '-verify_hostname', name), name).toBe('OK');
    for (const address of ['127.0.0.1', '::1'])
      expect(verified(...asServer, '-verify_ip', address), address).toBe('OK');
    expect(verified(...asServer, '-verify_hostname', 'other.example.com')).toMatch(/hostname mismatch/i);
    expect(verified('-purpose', 'sslclient')).not.toBe('OK');
  });

  test('is reissued if the endpoint changes', async () => {
    const dir = temporaryDirectory();
    const reached = (serve: string) => pkiInventory(testCluster({ nodes: {}, workers: ['node01'], serve }));
    const first = await ensure(reached('pods.example.com'), dir);
    const second = await ensure(reached('10.0.0.5'), dir);
    expect(second.changes).toEqual([
      {
        kind: 'reissued',
        path: 'pki/serve.crt',
        reasons: ['lacks the address 10.0.0.5', 'has unneeded names: the DNS name pods.example.com'],
      },
    ]);
    expect(second.pki.serve?.tokens.get('node01')?.reveal()).toBe(first.pki.serve?.tokens.get('node01')?.reveal());
    const [ca, certificate] = [join(dir, 'pki/ca.crt'), join(dir, 'pki/serve.crt')];
    expect(opensslVerify(ca, certificate, '-purpose', 'sslserver', '-verify_ip', '10.0.0.5')).toBe('OK');
  });
});

describe.runIf(needTool('openssl'))('key encipherment in Kubernetes 1.38', () => {
  const version = { text: 'v1.38.0', minor: 38, patch: 0 };

  test.each([
    ['RSA-2048', true],
    ['ECDSA-P256', false],
  ] as const)('is a usage of new certificates with %s keys: %s', async (algorithm, expected) => {
    const dir = temporaryDirectory();
    await ensure(pkiInventory(testCluster({ algorithm, version })), dir);

    const certificates = Object.entries(contents(join(dir, 'pki'))).filter(([path]) => path.endsWith('.crt'));
    const enciphers = certificates.map(([, pem]) => certificateFacts(pem).keyUsage.includes('Key Encipherment'));
    expect(new Set(enciphers)).toEqual(new Set([expected]));
  });

  test('does not replace the certificates of an upgraded cluster', async () => {
    const dir = temporaryDirectory();
    await ensure(pkiInventory(testCluster({ algorithm: 'ECDSA-P256' })), dir);
    const before = contents(join(dir, 'pki'));

    await ensure(pkiInventory(testCluster({ algorithm: 'ECDSA-P256', version })), dir);
    expect(contents(join(dir, 'pki'))).toEqual(before);
  });
});

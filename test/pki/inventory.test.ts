import { describe, expect, test } from 'vitest';
import { type LeafEntry, pkiInventory } from '../../src/pki/inventory.ts';
import { type ClusterOptions, testCluster, threeMasters } from '../support/pki-clusters.ts';

const leaf = (options: ClusterOptions, path: string): LeafEntry => {
  const found = pkiInventory(testCluster(options)).leaves.find((entry) => entry.path === path);
  if (!found) throw new Error(`no ${path}`);
  return found;
};

describe('the inventory of a cluster', () => {
  test('three control-plane nodes need 3 CAs and 35 certificates', () => {
    const { authorities, leaves } = pkiInventory(testCluster({ nodes: threeMasters }));
    expect(authorities.map(({ path }) => path)).toEqual(['ca', 'etcd/ca', 'front-proxy-ca']);
    expect(leaves).toHaveLength(35);
    expect(new Set(leaves.map(({ path }) => path)).size).toBe(35);
  });

  test('external etcd needs no etcd CA and no etcd certificates', () => {
    const { authorities, leaves } = pkiInventory(testCluster({ externalEtcd: true }));
    expect(authorities.map(({ name }) => name)).toEqual(['kubernetes', 'front-proxy']);
    expect(leaves.filter(({ authority, path }) => authority === 'etcd' || path.includes('etcd'))).toEqual([]);
  });

  test('is deterministic', () => {
    const options = { nodes: threeMasters, certSANs: ['b', 'a', '10.1.1.1'] };
    expect(pkiInventory(testCluster(options))).toEqual(pkiInventory(testCluster(options)));
  });
});

describe('names in the API server’s certificate', () => {
  test('are unique: DNS names are sorted, addresses are in order of appearance', () => {
    const { dnsNames, addresses } = leaf(
      {
        endpoint: 'lb.example.com',
        certSANs: ['10.0.0.10', 'zeta', 'kubernetes', '10.0.0.11', 'alpha.example.com', '10.96.0.1'],
        dnsDomain: 'corp.internal',
      },
      'nodes/master-0/apiserver',
    );
    expect(dnsNames).toEqual([
      'alpha.example.com',
      'kubernetes',
      'kubernetes.default',
      'kubernetes.default.svc',
      'kubernetes.default.svc.corp.internal',
      'lb.example.com',
      'master-0',
      'zeta',
    ]);
    expect(addresses).toEqual(['10.96.0.1', '10.0.0.11', '10.0.0.10']);
  });

  test('include a custom advertise address', () => {
    expect(leaf({ advertise: '192.0.2.7' }, 'nodes/master-0/apiserver').addresses).toContain('192.0.2.7');
  });

  test('include an endpoint that is an address', () => {
    const entry = leaf({ endpoint: 'fd00:0:0::10' }, 'nodes/master-0/apiserver');
    expect(entry.addresses).toContain('fd00::10');
    expect(entry.dnsNames.join()).not.toContain('fd00');
  });

  test.each([
    [
      ['10.96.0.0/16', 'fd00:96::/112'],
      ['10.0.0.11', 'fd00:10::11'],
      ['10.96.0.1', '10.0.0.11'],
    ],
    [
      ['fd00:96::/112', '10.96.0.0/16'],
      ['fd00:10::11', '10.0.0.11'],
      ['fd00:96::1', 'fd00:10::11'],
    ],
    [['192.168.255.0/24'], ['10.0.0.11'], ['192.168.255.1', '10.0.0.11']],
  ] as const)(
    'include only the first address family of the service subnets %j and the node addresses %j, as in kubeadm',
    (serviceSubnets, addresses, wanted) => {
      const entry = leaf({ serviceSubnets, nodes: { 'master-0': addresses } }, 'nodes/master-0/apiserver');
      expect(entry.addresses).toEqual(wanted);
    },
  );

  test('include an address once, even with different spellings', () => {
    const entry = leaf(
      { certSANs: ['fd00::1', 'FD00:0:0:0:0:0:0:1', '::ffff:10.0.0.11', '2001:db8::1.2.3.4'] },
      'nodes/master-0/apiserver',
    );
    expect(entry.addresses).toEqual(['10.96.0.1', '10.0.0.11', 'fd00::1', '2001:db8::102:304']);
  });
});

test('etcd certificates include the configured names for servers and peers', () => {
  const options = { serverCertSANs: ['etcd.example.com', '127.0.0.1'], peerCertSANs: ['10.9.9.9'] };
  expect(leaf(options, 'nodes/master-0/etcd/server')).toMatchObject({
    dnsNames: ['etcd.example.com', 'localhost', 'master-0'],
    addresses: ['10.0.0.11', '127.0.0.1', '::1'],
  });
  expect(leaf(options, 'nodes/master-0/etcd/peer')).toMatchObject({
    dnsNames: ['localhost', 'master-0'],
    addresses: ['10.0.0.11', '127.0.0.1', '::1', '10.9.9.9'],
  });
});

describe('workers', () => {
  const paths = (options: ClusterOptions) => pkiInventory(testCluster(options)).leaves.map(({ path }) => path);

  test('have only a kubelet certificate if there are control-plane nodes', () => {
    const joined = { workers: ['node01', 'node02'] };
    expect(paths(joined).filter((path) => path.startsWith('nodes/node'))).toEqual([
      'nodes/node01/kubelet',
      'nodes/node02/kubelet',
    ]);
    expect(leaf(joined, 'nodes/node01/kubelet')).toMatchObject({
      authority: 'kubernetes',
      subject: { commonName: 'system:node:node01', organization: 'system:nodes' },
      usages: ['clientAuth'],
      dnsNames: [],
      addresses: [],
    });
  });

  test('need one CA and no certificates if there are no control-plane nodes', () => {
    const { authorities, leaves, tokens } = pkiInventory(testCluster({ nodes: {}, workers: ['node01'] }));
    expect(authorities.map(({ name }) => name)).toEqual(['kubernetes']);
    expect(leaves.map(({ path }) => path)).toEqual(['admin', 'super-admin']);
    expect(tokens).toEqual([]);
  });
});

describe('static pods by URL', () => {
  const served = { nodes: threeMasters, workers: ['node01'], serve: 'pods.example.com' };

  test('need a serving certificate for the configured name and for localhost', () => {
    expect(leaf(served, 'serve')).toMatchObject({
      use: { kind: 'serve' },
      authority: 'kubernetes',
      subject: { commonName: 'bootstrap-serve' },
      usages: ['serverAuth'],
      dnsNames: ['localhost', 'pods.example.com'],
      addresses: ['127.0.0.1', '::1'],
    });
  });

  test.each([
    ['10.0.0.5', ['10.0.0.5', '127.0.0.1', '::1']],
    ['127.0.0.1', ['127.0.0.1', '::1']],
    ['FD00:0::5', ['fd00::5', '127.0.0.1', '::1']],
  ])('an endpoint %s is an IP address in the certificate', (serve, addresses) => {
    expect(leaf({ serve }, 'serve')).toMatchObject({ dnsNames: ['localhost'], addresses });
  });

  test('need a token for every node of any role', () => {
    expect(pkiInventory(testCluster(served)).tokens).toEqual(
      ['master-0', 'master-1', 'master-2', 'node01'].map((node) => ({
        node,
        path: `nodes/${node}/static-pod-url.token`,
      })),
    );
  });

  test('need nothing if they are not used', () => {
    const { leaves, tokens } = pkiInventory(testCluster({ nodes: threeMasters, workers: ['node01'] }));
    expect(leaves.filter(({ use }) => use.kind === 'serve')).toEqual([]);
    expect(tokens).toEqual([]);
  });
});

describe('differences between Kubernetes versions', () => {
  test.each([
    [0, 'kubeadm:cluster-admins'],
    [1, undefined],
  ])(
    'the client certificate for kubelets in 1.36.%i has the same organization as in that kubeadm',
    (patch, organization) => {
      const { leaves } = pkiInventory(testCluster({ version: { text: `v1.36.${patch}`, minor: 36, patch } }));
      expect(leaves.find((leaf) => leaf.path.endsWith('apiserver-kubelet-client'))?.subject.organization).toBe(
        organization,
      );
    },
  );
});

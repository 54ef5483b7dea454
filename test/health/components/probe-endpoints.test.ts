import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { describe, expect, test } from 'vitest';
import { listensIn } from '../../../src/health/components/component-health.ts';
import { nodeEndpoints } from '../../../src/render/manifests/process.ts';

const COMPONENTS = ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler'];

function golden(profile: string) {
  return COMPONENTS.map((name) => {
    const path = `/etc/kubernetes/manifests/${name}.yaml`;
    return {
      path,
      text: readFileSync(fileURLToPath(new URL(`../../golden/${profile}/cp1${path}`, import.meta.url)), 'utf8'),
    };
  });
}

function manifest(component: string, ...flags: readonly string[]) {
  const command = [component, ...flags];
  return {
    path: `/m/${component}.yaml`,
    text: JSON.stringify({ spec: { containers: [{ name: component, command }] } }),
  };
}

const apiServer = (...flags: readonly string[]) => nodeEndpoints([manifest('kube-apiserver', ...flags)]).apiServer;
const etcd = (...flags: readonly string[]) => nodeEndpoints([manifest('etcd', ...flags)]).etcd;

test('all servers of a rendered control-plane node are found on loopback', () => {
  expect(nodeEndpoints(golden('ha'))).toEqual({
    apiServer: { address: '127.0.0.1', port: 6443, identity: '10.0.0.11' },
    etcd: { scheme: 'https', address: '127.0.0.1', port: 2379, identity: '127.0.0.1', member: 'cp1' },
    etcdPeer: { address: '10.0.0.11', port: 2380 },
    controllerManager: { address: '127.0.0.1', port: 10257 },
    scheduler: { address: '127.0.0.1', port: 10259 },
    reasons: new Map(),
  });
  expect(nodeEndpoints(golden('ipv6-1.33'))).toMatchObject({
    apiServer: { identity: expect.stringContaining(':') },
    etcd: { address: '::1' },
  });
});

test('a component without a manifest does not run', () => {
  expect(nodeEndpoints([])).toEqual({
    apiServer: undefined,
    etcd: undefined,
    controllerManager: undefined,
    scheduler: undefined,
    reasons: new Map(),
  });
});

describe('the apiserver', () => {
  test.each([
    [[], { address: '127.0.0.1', port: 6443, identity: 'kubernetes' }],
    [['--bind-address=::', '--advertise-address=fd00::1'], { address: '::1', port: 6443, identity: 'fd00::1' }],
    [['--bind-address=0.0.0.0', '--secure-port=8443', '--secure-port=443'], { address: '127.0.0.1', port: 443 }],
    [
      ['--bind-address=10.0.0.9', '--advertise-address=192.0.2.1'],
      { address: '10.0.0.9', port: 6443, identity: '192.0.2.1' },
    ],
    [['--bind-address', '10.0.0.9'], { address: '10.0.0.9', port: 6443, identity: '10.0.0.9' }],
  ])('the API server address is derived from the flags %j', (flags, expected) => {
    expect(apiServer(...flags)).toMatchObject(expected);
  });
});

describe('etcd', () => {
  test.each([
    [['--listen-client-urls=https://10.0.0.1:2379,https://127.0.0.1:2379'], { address: '127.0.0.1', scheme: 'https' }],
    [['--listen-client-urls=https://10.0.0.1:2379,https://0.0.0.0:2380'], { address: '127.0.0.1', port: 2380 }],
    [['--listen-client-urls=https://[::]:2379'], { address: '::1', identity: '::1' }],
    [
      ['--listen-client-urls=https://10.0.0.1:2379', '--name=m'],
      { address: '10.0.0.1', identity: '10.0.0.1', member: 'm' },
    ],
    [['--listen-client-urls=http://127.0.0.1:2379'], { scheme: 'http' }],
    [['--listen-client-urls=unixs://a:1,https://10.0.0.1:2379'], { address: '10.0.0.1' }],
    // there, and nowhere else, is the JSON gateway
    [
      ['--listen-client-urls=https://127.0.0.1:2379', '--listen-client-http-urls=https://127.0.0.1:2382'],
      { address: '127.0.0.1', port: 2382 },
    ],
    [[], { address: 'localhost', port: 2379, scheme: 'http', member: 'default' }],
  ])('the etcd address is derived from the flags %j', (flags, expected) => {
    expect(etcd(...flags)).toMatchObject(expected);
  });

  test('can be configured by environment variables', () => {
    const container = {
      name: 'etcd',
      args: ['--name=flag'],
      env: [
        { name: 'ETCD_NAME', value: 'env' },
        { name: 'ETCD_LISTEN_CLIENT_URLS', value: 'https://127.0.0.1:2399' },
      ],
    };
    const text = JSON.stringify({ spec: { containers: [container] } });
    expect(nodeEndpoints([{ path: 'etcd.json', text }]).etcd).toMatchObject({ port: 2399, member: 'flag' });
  });
});

test('a controller-manager or scheduler with --secure-port=0 does not listen, which is not an error', () => {
  const found = nodeEndpoints([
    manifest('kube-controller-manager', '--secure-port=0'),
    manifest('kube-scheduler', '--secure-port=0'),
  ]);
  expect(found).toMatchObject({ controllerManager: undefined, scheduler: undefined, reasons: new Map() });
});

test.each([
  ['kube-scheduler', 'a: [', /not valid YAML/],
  ['kube-scheduler', '', /the manifest (is empty|is not a map)/],
  ['kube-scheduler', '- a', /not a map/],
  ['kube-scheduler', 'kind: Pod', /no container/],
  ['kube-apiserver', manifest('sleep', '1').text, /does not start kube-apiserver/],
  ['etcd', manifest('etcd', '--enable-grpc-gateway=false').text, /gateway is switched off/],
  ['etcd', manifest('etcd', '--config-file=/x').text, /--config-file/],
  ['etcd', manifest('etcd', '--listen-client-urls=nonsense').text, /no URL/],
] as const)(
  'the reason is reported if no address can be derived from the manifest of %s: %j',
  (component, text, reason) => {
    const found = nodeEndpoints([{ path: `/m/${component}.yaml`, text }]);
    expect(found).toMatchObject({ apiServer: undefined, etcd: undefined, scheduler: undefined });
    expect(found.reasons.get(component)).toMatch(reason);
  },
);

test('only the first document in a file is used, as by the kubelet', () => {
  const text = `${manifest('kube-scheduler', '--secure-port=1').text}\n---\n${manifest('kube-scheduler').text}\n`;
  expect(nodeEndpoints([{ path: '/m/kube-scheduler.yaml', text }]).scheduler).toEqual({
    address: '127.0.0.1',
    port: 1,
  });
});

describe('the kernel’s table of sockets', () => {
  const table = [
    '  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode',
    '   0: 0100007F:094B 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 1 1 0 100 0 0 10 0',
    '   1: 0100007F:094C 0100007F:9999 01 00000000:00000000 00:00000000 00000000     0        0 1 1 0 100 0 0 10 0',
    '  sl  local_address                         remote_address                        st',
    '   0: 00000000000000000000000000000000:192B 00000000000000000000000000000000:0000 0A 00000000:00000000 00:00 0 0',
  ].join('\n');

  test('shows which ports have a listener', () => {
    expect([2379, 2380, 6443, 1].map((port) => listensIn(table, port))).toEqual([true, false, true, false]);
    expect(listensIn('', 2379)).toBeUndefined();
  });
});

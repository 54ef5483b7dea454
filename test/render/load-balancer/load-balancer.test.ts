import { spawnSync } from 'node:child_process';
import { chmodSync, existsSync, mkdirSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import {
  clusterOf,
  diagnosticsOf,
  fileOf,
  flagValues,
  type Output,
  podOf,
  render,
  specOf,
  textOf,
} from '../../support/render-fixtures.ts';
import { needTool, withSbin } from '../../support/tools.ts';

const WORKER = { name: 'w1', role: 'worker', addresses: ['10.0.0.21'] };
const { nodes: NODES } = specOf(3) as { nodes: readonly object[] };
const held = (more: object = {}) =>
  specOf(3, { controlPlaneEndpoint: '10.0.0.10:8443', loadBalancer: { type: 'haproxy-keepalived' }, ...more });

const SPECS = {
  'haproxy-keepalived': held(),
  'haproxy-keepalived-ipv6': specOf(3, {
    controlPlaneEndpoint: '[fd00::10]:8443',
    loadBalancer: { type: 'haproxy-keepalived', interface: 'eth1', keepalivedImage: 'registry.example.com/ka:1' },
    nodes: [1, 2, 3].map((i) => ({ name: `cp${i}`, addresses: [`fd00::1${i}`] })),
    networking: { podSubnet: 'fd00:244::/56', serviceSubnet: 'fd00:96::/112' },
  }),
  local: specOf(3, { controlPlaneEndpoint: undefined, loadBalancer: { type: 'local' }, nodes: [...NODES, WORKER] }),
};

const filesOn = ({ fileSets }: Output, node: number) =>
  (fileSets[node]?.files ?? []).filter(({ path }) => /haproxy|keepalived/.test(path));

describe.each(Object.entries(SPECS))('a load balancer of type %s', (name, spec) => {
  test('matches its golden file', async () => {
    const output = await render(spec);
    const text = filesOn(output, output.fileSets.length - 1)
      .map(({ path, content }) => `==> ${path}\n${content}\n`)
      .join('');
    const file = fileURLToPath(new URL(`../../golden/load-balancer/${name}.txt`, import.meta.url));
    if (process.env['UPDATE_GOLDEN']) {
      mkdirSync(dirname(file), { recursive: true });
      writeFileSync(file, text);
    }
    expect(text).toBe(existsSync(file) ? readFileSync(file, 'utf8') : '');
  });

  test.runIf(
    needTool('haproxy') && needTool('keepalived') && needTool('openssl') && needTool('unshare') && needTool('ip'),
  )('has configuration files that the real programs accept', async () => {
    const dir = mkdtempSync(join(tmpdir(), 'balancer-'));
    const ca = join(dir, 'ca.crt');
    const key = ['-newkey', 'rsa:2048', '-nodes', '-keyout', join(dir, 'ca.key')];
    expect(spawnSync('openssl', ['req', '-x509', ...key, '-subj', '/CN=ca', '-out', ca]).status).toBe(0);
    const output = await render(spec);
    const put = (from: string, change: (text: string) => string) => {
      const path = join(dir, from.replaceAll('/', '-'));
      writeFileSync(path, change(textOf(output, from)));
      return path;
    };
    const config = put('/etc/kubernetes/haproxy/haproxy.cfg', (text) =>
      text.replace('/etc/kubernetes/haproxy/ca-bundle.crt', ca),
    );
    const options = { encoding: 'utf8', env: withSbin() } as const;
    const said = spawnSync('haproxy', ['-c', '-f', config], options);
    expect(said.stderr).not.toMatch(/WARNING|ALERT/);
    expect(said.status).toBe(0);
    if (name === 'local' || process.getuid?.() !== 0) return;
    const check = put('/etc/kubernetes/keepalived/check.sh', (text) => text);
    chmodSync(check, 0o755);
    const keepalived = put('/etc/kubernetes/keepalived/keepalived.conf', (text) =>
      text.replace(/^include .*$/m, '$INTERFACE=br0').replace('/etc/kubernetes/keepalived/check.sh', check),
    );
    const script = `ip link add br0 type bridge && exec keepalived --config-test --vrrp --use-file=${keepalived}`;
    const checked = spawnSync('unshare', ['--net', 'sh', '-c', script], options);
    expect(checked.stderr).toBe('');
    expect(checked.status).toBe(0);
  });
});

test('an API server that shuts down serves requests until no load balancer uses it any longer', async () => {
  const shutdown = async (spec: object) => {
    const output = await render(spec);
    const { terminationGracePeriodSeconds } = podOf(output, 'kube-apiserver').spec;
    return [...flagValues(output, 'kube-apiserver', 'shutdown-delay-duration'), terminationGracePeriodSeconds];
  };
  const bgp = { as: 65000, peers: [{ address: '10.0.0.1', as: 65001 }] };
  const kubeVip = (more: object) =>
    specOf(3, { controlPlaneEndpoint: '10.0.0.10', loadBalancer: { type: 'kube-vip', ...more } });
  expect(await shutdown(specOf(3))).toEqual(['30s', 60]);
  expect(await shutdown(specOf(3, { loadBalancer: { shutdownDelay: '2m' } }))).toEqual(['2m', 150]);
  expect(await shutdown(specOf(3, { loadBalancer: { shutdownDelay: '0s' } }))).toEqual([undefined]);
  expect(await shutdown(held())).toEqual(['3s', 33]);
  expect(await shutdown(SPECS.local)).toEqual(['3s', 33]);
  expect(await shutdown(kubeVip({}))).toEqual(['3s', 33]);
  expect(await shutdown(kubeVip({ bgp }))).toEqual(['15s', 45]);
  // clients have no other API server
  expect(await shutdown(specOf(1))).toEqual([undefined]);
  // the user's own flag, for which the pod gets its time, too
  const own = (value: string | null) => specOf(3, { apiServer: { extraArgs: { 'shutdown-delay-duration': value } } });
  expect(await shutdown(own('70s'))).toEqual(['70s', 100]);
  expect(await shutdown(own(null))).toEqual([undefined]);
});

test('HAProxy and keepalived can start and move the virtual IP while the API is down', async () => {
  const output = await render(held());
  for (const pod of ['haproxy', 'keepalived']) {
    const { spec } = parse(textOf(output, `/etc/kubernetes/manifests/${pod}.yaml`));
    expect(spec.hostNetwork).toBe(true);
    // an empty file in the place of one that is missing would keep HAProxy in a loop
    for (const { hostPath } of spec.volumes) if (hostPath) expect(hostPath.type).toBe('Directory');
  }
  const config = textOf(output, '/etc/kubernetes/keepalived/keepalived.conf');
  expect(config).toMatch(/weight -\d+/);
  expect(config).not.toContain('nopreempt');
  // members by their own addresses, never by the one that is yet to be held
  expect(textOf(output, '/etc/kubernetes/haproxy/haproxy.cfg')).not.toContain('10.0.0.10:');
});

test('a new CA restarts HAProxy, and a new control-plane node also restarts keepalived, because both read files only at startup', async () => {
  const effect = (output: Output, path: string) => fileOf(output, path).effect;
  const output = await render(held());
  expect(effect(output, '/etc/kubernetes/haproxy/ca-bundle.crt')).toEqual({ kind: 'pods', pods: ['haproxy'] });
  expect(effect(output, '/etc/kubernetes/haproxy/haproxy.cfg')).toEqual({ kind: 'pods', pods: ['haproxy'] });
  expect(effect(output, '/etc/kubernetes/keepalived/keepalived.conf')).toEqual({ kind: 'pods', pods: ['keepalived'] });
  const digest = (from: Output, pod: string) =>
    parse(textOf(from, `/etc/kubernetes/manifests/${pod}.yaml`)).metadata.annotations['bootstrap/inputs-digest'];
  const rotated = await render(held(), 'another');
  expect(digest(rotated, 'haproxy')).not.toBe(digest(output, 'haproxy'));
  expect(digest(rotated, 'keepalived')).toBe(digest(output, 'keepalived'));
  const more = [4, 5].map((i) => ({ name: `cp${i}`, addresses: [`10.0.0.1${i}`] }));
  const grown = await render(held({ nodes: [...NODES, ...more] }));
  for (const pod of ['haproxy', 'keepalived']) expect(digest(grown, pod)).not.toBe(digest(output, pod));
});

test('a worker kubelet and admin.conf use the local HAProxy, and a control-plane kubelet uses its own API server', async () => {
  const output = await render(SPECS.local);
  const worker = output.fileSets.length - 1;
  const serverOf = (path: string, node = worker) => parse(textOf(output, path, node)).clusters[0].cluster.server;
  expect(textOf(output, '/etc/kubernetes/haproxy/haproxy.cfg', worker)).toContain('bind 127.0.0.1:7445');
  expect(serverOf('/etc/kubernetes/kubelet.conf')).toBe('https://127.0.0.1:7445');
  expect(serverOf('/etc/kubernetes/kubelet.conf', 0)).toBe('https://10.0.0.11:6443');
  expect(serverOf('/etc/kubernetes/admin.conf', 1)).toBe('https://127.0.0.1:7445');
  expect(filesOn(await render(held({ nodes: [...NODES, WORKER] })), worker)).toEqual([]);
});

test('an endpoint that HAProxy and keepalived cannot serve is rejected, and a usable one is suggested', async () => {
  const why = (spec: object) => {
    try {
      clusterOf(held(spec));
      return '';
    } catch (error) {
      const { diagnostics = [] } = error as { diagnostics?: readonly { message: string; hint?: string }[] };
      return diagnostics.map(({ message, hint }) => `${message}; ${hint}`).join();
    }
  };
  expect(why({ controlPlaneEndpoint: '10.0.0.10' })).toContain('port 6443 is in use');
  expect(why({ controlPlaneEndpoint: '10.0.0.10' })).toContain('use 10.0.0.10:8443');
  expect(why({ controlPlaneEndpoint: '10.0.0.10:443' })).toMatch(/port 443 is privileged.*use 10\.0\.0\.10:8443/);
  expect(why({ controlPlaneEndpoint: 'api.example.com:8443' })).toContain('keepalived needs an IP address, not a name');
  expect(why({ controlPlaneEndpoint: '[fd00::10]:8443' })).toContain('has no IPv6 address');
  expect(await diagnosticsOf(held())).toEqual([]);
  expect(await diagnosticsOf(held({ controlPlaneEndpoint: '10.0.0.10:10257' }))).toEqual([
    expect.stringContaining('port 10257 is already used by'),
  ]);
});

import { mkdirSync, rmSync } from 'node:fs';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { addRigSettings, edit, must, NODE_ADDRESSES, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { CLUSTER, KEEP } from '../support/places.ts';
import {
  allow,
  BY_POD,
  createTestPods,
  denyAll,
  expectEveryRule,
  expectPoliciesEnforced,
  expectTraffic,
  python,
  readTestPods,
  setPolicies,
  startSubject,
} from '../support/policies.ts';
import { inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';
import { addWorker, newHost } from '../support/worker.ts';

const SCENARIO = 'NetworkPolicies with flannel';
const NODES = ['cp1', 'w2'];
const KUBE_ROUTER = ['--namespace=kube-system', 'daemonset/kube-router-firewall'];

async function enforce(isOn: boolean, ...options: readonly string[]) {
  edit({ 'spec.networking.networkPolicy': isOn });
  return must(await bootstrap('apply', '--yes', ...options));
}

const rulesOn = (node: string) => inHost(node, 'iptables-save; ip6tables-save; ipset list -n; nft list tables');

async function expectNoRules(nodes = NODES): Promise<void> {
  for (const node of nodes) {
    const rules = await rulesOn(node);
    expect(rules).not.toMatch(/KUBE-(ROUTER|NWPLCY|POD-FW|SRC|DST)|TMP-/i);
    expect(rules).toContain('-A INPUT -s 192.0.2.1/32 -j DROP');
    expect(rules).toMatch(/^mine$/m);
  }
}

/** One process opens and accepts the connections, so the rate depends on the kernel and not on a server. */
async function measureConnections(what: string): Promise<void> {
  const subject = (await readTestPods()).find(({ name }) => name === 'subject');
  const rates = await python(
    'w2',
    `enter('subject')
server = socket.create_server(('', 82))
enter('friend-w2')
began, cpu = time.monotonic(), time.process_time()
for _ in range(20000):
    with socket.socket() as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack('ii', 1, 0))
        client.connect(('${subject?.addresses[0]}', 82))
        accepted = server.accept()[0]
    accepted.close()
print(round(20000 / (time.monotonic() - began)), round(20000 / (time.process_time() - cpu)))`,
  );
  const [perSecond = '', perCpuSecond = ''] = rates.trim().split(' ');
  figure(SCENARIO, `new connections ${what}`, perSecond, 'a second');
  figure(SCENARIO, `new connections ${what}, by CPU time`, perCpuSecond, 'a second');
}

describe('flannel on a control-plane node and a worker', { timeout: 15 * 60_000 }, () => {
  beforeAll(async () => {
    needNetworkImages(['flannel', 'flannel-cni-plugin', 'kube-router']);
    process.env['RIG_NO_CNI'] = '1';
    await rig('down');
    await rig('up', '1');
    await newHost('w2');

    rmSync(CLUSTER, { recursive: true, force: true });
    mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
    must(await bootstrap('init', '--profile', 'single', '--node', `cp1=${NODE_ADDRESSES.cp1}`));
    addRigSettings();
    edit({ 'spec.networking': { plugin: 'flannel', podSubnet: '10.245.0.0/16', serviceSubnet: '10.32.0.0/16' } });
    must(await bootstrap('apply', '--yes'));
    await addWorker();
    await createTestPods('w2', 'cp1');
  }, 15 * 60_000);
  afterAll(async () => {
    delete process.env['RIG_NO_CNI'];
    if (!KEEP) await rig('down');
  });

  test('ignores policies, and `status` says so in a note', async () => {
    await setPolicies(denyAll(), denyAll('kube-system'));
    await expectTraffic(() => true);
    const { stdout } = must(await bootstrap('status'));
    expect(stdout).toMatch(/flannel does not enforce.*inside\/deny.*spec.networking.networkPolicy/s);
  });

  test('names the policies in the plan, and enforces them without blaming another change of that run', async () => {
    edit({ 'spec.networking.networkPolicy': true, 'spec.kubelet.config.maxPods': 100 });
    const plan = await bootstrap('plan');
    expect(plan.stdout).toContain('NetworkPolicies begin to apply: inside/deny, kube-system/deny');
    expect(plan.status).toBe(2);

    await enforce(true);
    for (const node of NODES) expect(await rulesOn(node)).toContain('KUBE-POD-FW');
    await expectTraffic(() => false);
  });

  test('raises no alarm under default deny, also in the namespace of CoreDNS and the smoke test', async () => {
    const { stdout } = must(await bootstrap('status'));
    expect(stdout).toContain('No problems found');
    expect(stdout).not.toContain('does not enforce');

    edit({ 'spec.kubelet.config.maxPods': 101 });
    must(await bootstrap('apply', '--yes'));
    must(await bootstrap('status'));
    must(await bootstrap('plan'));
  });

  test('enforces each kind of rule in both directions, on one node and across two', expectEveryRule);

  test('keeps the rules while kube-router is down, but does not isolate new pods, and `status` reports it', async () => {
    await setPolicies(allow(BY_POD));
    await expectTraffic(BY_POD.allows);

    await kubectl('set', 'env', ...KUBE_ROUTER, 'NODE_NAME=missing');
    await kubectl('delete', 'pods', '--namespace=kube-system', '--selector=k8s-app=kube-router-firewall');
    await startSubject('late', 'w2');
    await expectTraffic(BY_POD.allows);
    await expectTraffic(() => true, 'late');
    await expect
      .poll(() => bootstrap('status'), { timeout: 120_000 })
      .toMatchObject({ status: 2, stdout: expect.stringContaining('NetworkPolicies may not apply') });

    await kubectl('delete', ...KUBE_ROUTER, '--cascade=foreground');
    must(await bootstrap('apply', '--yes'));
    await expectTraffic(BY_POD.allows, 'late');
  });

  test('enforces each kind of rule after a power failure', async () => {
    await rig('kill', ...NODES);
    await rig('start', ...NODES);
    await waitUntilHealthy();
    await expectTraffic(BY_POD.allows);
    await expectEveryRule();
  });

  test('removes its own rules and no others when it is turned off, with and without SSH', async () => {
    for (const node of NODES) await inHost(node, 'iptables -A INPUT -s 192.0.2.1 -j DROP; ipset create mine hash:ip');
    await setPolicies(allow(BY_POD));

    for (const options of [[], ['--objects'], ['--objects']]) {
      await expectTraffic(BY_POD.allows);
      await measureConnections('with kube-router');
      const kibibytes = await inHost('w2', 'ps -o rss= -p $(pgrep -ox kube-router)');
      figure(SCENARIO, 'resident memory of kube-router', Number(kibibytes) / 1024, 'MiB');

      const { stderr } = await enforce(false, ...options);
      expect(stderr).toContain('NetworkPolicies cease to apply: inside/allow');
      await expectNoRules();
      await expectTraffic(() => true);
      await measureConnections('without kube-router');
      await enforce(true, ...options);
    }
  });

  test('removes the rules of a node that was not ready when it returns', async () => {
    await inHost('w2', 'systemctl stop kubelet');
    await kubectl('wait', 'node/w2', '--for=condition=Ready=Unknown', '--timeout=120s');
    expect((await enforce(false, '--objects')).stderr).toContain('may still have the rules of NetworkPolicies: w2');
    await expectNoRules(['cp1']);

    await inHost('w2', 'systemctl start kubelet');
    await until('w2 has no rules', () => expectNoRules().then(() => true));
    await enforce(true);
    await expectTraffic(BY_POD.allows);
  });

  test('enforces the policies of new pods and namespaces after that', () => expectPoliciesEnforced('cp1', 'w2'));

  test('leaves no rules after `reset`', async () => {
    await setPolicies(denyAll('kube-system'));
    for (const node of NODES) await expect.poll(() => rulesOn(node), { timeout: 60_000 }).toContain('KUBE-DST');

    must(await bootstrap('reset', '--all', '--yes', '--confirm', 'kubernetes'));
    await expectNoRules();
  });
});

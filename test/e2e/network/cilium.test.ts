import { mkdirSync, rmSync } from 'node:fs';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { mergeValues } from '../../../src/render/cluster/charts.ts';
import { once } from '../../../src/util/cache.ts';
import type { JsonMap } from '../../../src/util/json.ts';
import { EXAMPLES } from '../../support/examples.ts';
import { deployWeb, expectTraffic } from '../kinds/traffic.ts';
import { readmeCluster } from '../support/bare-hosts.ts';
import { bootstrap, earlierRelease } from '../support/bootstrap.ts';
import { ciliumImage, RIG_VALUES, whyCiliumIsMissing, withCilium, withNextCilium } from '../support/cilium.ts';
import { addRigSettings, edit, must, NAMES, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { CLUSTER, KEEP } from '../support/places.ts';
import { countRequests } from '../support/pool.ts';
import { inHost, type Ran, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'Cilium instead of kube-proxy';
const NODES = ['cp1', 'w1', 'w2'];
/** The last release whose changes of values restarted no agent. */
const EARLIER = 'c1bb7c5c';

const buildEarlier = once(() => earlierRelease(EARLIER));
const earlier: typeof bootstrap = (...args) => buildEarlier()(...args);

const output = ({ stdout, stderr }: Ran) => `${stdout}${stderr}`.replaceAll(/\s+/g, ' ');
const setValues = (values: JsonMap) => edit(withCilium(mergeValues(RIG_VALUES, values)));

/** The names of the pods with this label, by node. */
async function podsOf(namespace: string, label: string): Promise<Record<string, { name: string; address: string }>> {
  const { items } = await kubeJson('get', 'pods', '-n', namespace, '-l', label);
  // biome-ignore lint/suspicious/noExplicitAny: a pod
  const entry = ({ metadata, spec, status }: any) => [spec.nodeName, { name: metadata.name, address: status.podIP }];
  return Object.fromEntries(items.map(entry));
}

const agents = () => podsOf('kube-system', 'k8s-app=cilium');

async function expectOnEachAgent(command: string, expected: RegExp): Promise<void> {
  for (const { name } of Object.values(await agents()))
    expect(await kubectl('exec', '-n', 'kube-system', name, '--', 'cilium-dbg', ...command.split(' '))).toMatch(
      expected,
    );
}

/** Applies the cluster file while the pod on w2 fetches pages from the pod on w1. */
async function applyDuringRequests(what: string): Promise<Ran> {
  const web = await podsOf('default', 'app=web');
  const pid = (await inHost('w2', 'pgrep -ox httpd')).trim();

  let ran: Awaited<ReturnType<typeof bootstrap>> | undefined;
  const apply = async () => {
    ran = await bootstrap('apply', '--yes');
  };
  const { sent, failed } = await countRequests(`${web['w1']?.address}:8080/page`, apply, [
    'w2',
    'nsenter',
    '-n',
    '-t',
    pid,
  ]);
  if (!ran) throw new Error('apply has not run');

  figure(SCENARIO, `${what}: time`, ran.seconds, 's');
  figure(SCENARIO, `${what}: failed requests, without retries`, `${failed.length} of ${sent}`);
  expect.soft(failed).toEqual([]);
  return ran;
}

describe(SCENARIO, { timeout: 30 * 60_000 }, () => {
  function step(title: string, act: () => Promise<unknown>) {
    test(title, ({ skip }) => {
      const reason = whyCiliumIsMissing();
      return reason ? skip(reason) : act();
    });
  }

  beforeAll(() => void vi.stubEnv('RIG_NO_CNI', '1'));
  afterAll(async () => {
    vi.unstubAllEnvs();
    if (!KEEP) await rig('down');
  });

  step('of an earlier release keeps its agents when bootstrap is updated', async () => {
    await rig('down');
    await rig('up', '1');
    await rig('new', 'w1');
    await rig('start', 'w1');
    rmSync(CLUSTER, { recursive: true, force: true });
    mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });

    must(await earlier('init', '--profile', 'single', '--node', 'cp1=10.99.0.11', '--worker', 'w1=10.99.0.101'));
    addRigSettings();
    edit({ 'spec.proxy': { disabled: true }, 'spec.networking.serviceSubnet': '10.32.0.0/16', ...withCilium() });
    must(await earlier('apply', '--yes'));

    const before = await agents();
    must(await bootstrap('apply', '--yes'));
    expect(await agents()).toEqual(before);
  });

  step('works on a new worker as soon as `nodes add` ends', async () => {
    await rig('new', 'w2');
    await rig('start', 'w2');
    must(await bootstrap('nodes', 'add', 'w2=10.99.0.102', '--role', 'worker', '--yes'));
    must(await bootstrap('status'));
  });

  step('is repaired after the earlier release has installed a value with which no agent can start', async () => {
    await deployWeb();
    await expectTraffic(NODES, ['IPv4']);
    setValues({ routingMode: 'native' });
    must(await earlier('apply', '--yes'));
    expect(output(await bootstrap('status'))).toContain('agents on cp1, w1 and w2 are older than their configuration');

    // the advice
    setValues({ routingMode: 'native', rollOutCiliumPods: true });
    expect(output(await bootstrap('apply', '--yes'))).toMatch(/Cilium was rolled back(?!;)/);
    await expectTraffic(NODES, ['IPv4']);
    setValues({ routingMode: 'native' });
    must(await earlier('apply', '--yes'));

    await rig('kill', 'w2');
    await rig('start', 'w2');
    const status = await until(
      '`status` reports the crash',
      async () => {
        const text = output(await bootstrap('status'));
        expect.soft(text).not.toContain('ip_forward');
        return /agent fails.*native routing cidr/.test(text) ? text : undefined;
      },
      400,
    );
    expect(status).toContain('1 problem');

    setValues({});
    must(await bootstrap('apply', '--yes'));
    await expectTraffic(NODES, ['IPv4']);
    expect(output(must(await bootstrap('status')))).not.toContain('older than their configuration');
  });

  // the first node to get a change then has no address on other nodes to connect to
  step('works with all pods of CoreDNS on the control-plane node', async () => {
    await kubectl('cordon', 'w1', 'w2');
    await kubectl('delete', 'pods', '-n', 'kube-system', '-l', 'k8s-app=kube-dns');
    await kubectl('rollout', 'status', '-n', 'kube-system', 'deployment/coredns', '--timeout=120s');
    await kubectl('uncordon', 'w1', 'w2');
    expect(Object.keys(await podsOf('kube-system', 'k8s-app=kube-dns'))).toEqual(['cp1']);
    await expectTraffic(NODES, ['IPv4']);
  });

  const HARMFUL: readonly JsonMap[] = [
    { policyEnforcementMode: 'always' },
    { routingMode: 'native' },
    { tunnelPort: 8473 },
    { image: ciliumImage('cilium', 'missing') },
    { k8sServicePort: 6444 },
  ];
  for (const values of HARMFUL)
    step(`rolls back ${JSON.stringify(values)} before it reaches a worker`, async () => {
      const { w1, w2 } = await agents();
      setValues(values);
      const ran = await applyDuringRequests(JSON.stringify(values));
      setValues({});

      expect(ran.status).toBe(1);
      expect(output(ran)).toContain('was rolled back');
      expect(await agents()).toMatchObject({ w1, w2 });
      await expectTraffic(NODES, ['IPv4']);
      await waitUntilHealthy();
      must(await bootstrap('plan'));
    });

  const GOOD = [
    [{ bpf: { monitorAggregation: 'maximum' } }, 'config', /MonitorAggregationLevel +: Max/],
    [{ hubble: { eventBufferCapacity: '8191' } }, 'status', /Max Flows: \d+\/8191/],
    [{ bpf: { masquerade: true } }, 'status', /Masquerading: +BPF/],
  ] as const;
  for (const [values, command, expected] of GOOD)
    step(`gets ${JSON.stringify(values)} on all nodes`, async () => {
      setValues(values);
      expect(output(must(await applyDuringRequests(JSON.stringify(values))))).toContain('its agents restart');
      await expectOnEachAgent(command, expected);
      await expectTraffic(NODES, ['IPv4']);
    });

  step('gets a new version on all nodes', async () => {
    edit(withNextCilium('1.20.1'));
    expect(output(must(await applyDuringRequests('a new version')))).toMatch(/its agents restart.*→ 1\.20\.1/);
    const images = ['-n', 'kube-system', '-l', 'k8s-app=cilium', '-o', 'jsonpath={.items[*].spec.containers[0].image}'];
    expect((await kubectl('get', 'pods', ...images)).match(/:next/g)).toHaveLength(NODES.length);
    await expectTraffic(NODES, ['IPv4']);
  });

  async function resetAll(name = 'kubernetes', nodes: readonly string[] = NODES): Promise<void> {
    const ran = must(await bootstrap('reset', '--all', '--confirm', name));
    expect(output(ran)).not.toContain('reboot');
    const leftovers =
      'ls -R /etc/cni /opt/cni /sys/fs/bpf; ls /run /etc/sysctl.d; ip link; iptables-save; tc filter show dev eth0 ingress';
    for (const node of nodes) expect(await inHost(node, leftovers)).not.toMatch(/cilium|cil_|lxc/i);
  }

  step('is removed by `reset`, and flannel then works without a reboot', async () => {
    await resetAll();
    edit({
      'spec.proxy': { config: { conntrack: { maxPerCore: 0 } } },
      'spec.networking.plugin': 'flannel',
      'spec.networking.cilium': undefined,
    });
    must(await bootstrap('apply', '--yes'));
    await deployWeb();
    await expectTraffic(NODES, ['IPv4']);
  });

  step("follows flannel with the manual's example, on a node that accepts no pods", async () => {
    await resetAll();
    const { networking, proxy } = EXAMPLES.get('Cilium')?.spec ?? {};
    edit({ 'spec.nodes': [{ name: 'cp1', addresses: ['10.99.0.11'] }], 'spec.profiles': [], 'spec.proxy': proxy });
    setValues(networking.cilium.values ?? {});
    must(await bootstrap('apply', '--yes'));
    must(await bootstrap('status'));
    must(await bootstrap('plan'));

    must(await bootstrap('nodes', 'add', 'w1=10.99.0.101', '--role', 'worker', '--yes'));
    await kubectl('rollout', 'status', '-n', 'kube-system', 'deployment/hubble-relay', '--timeout=300s');
    await deployWeb();
    await expectTraffic(['cp1', 'w1'], ['IPv4']);
  });

  step("runs the manual's example on the README's cluster", async () => {
    const { networking, proxy } = EXAMPLES.get('Cilium')?.spec ?? {};
    const example = () => ({ ...withCilium(mergeValues(RIG_VALUES, networking.cilium.values)), 'spec.proxy': proxy });
    await readmeCluster(example, async () => {});
    must(await bootstrap('status'));
    await kubectl('wait', '-n', 'kube-system', 'deployment/hubble-relay', '--for=condition=Available', '--timeout=0');
    await deployWeb();
    await expectTraffic(NAMES, ['IPv4']);
  });

  step('runs it there again, without schedulable nodes', async () => {
    await resetAll('prod', NAMES);
    edit({ 'spec.nodes': NAMES.map((name, i) => ({ name, addresses: [`10.99.0.${11 + i}`] })) });
    expect(output(must(await bootstrap('apply', '--yes')))).toContain('No node runs ordinary pods');
    must(await bootstrap('status'));
    must(await bootstrap('plan'));
    await deployWeb();
    await expectTraffic(NAMES, ['IPv4']);
  });
});

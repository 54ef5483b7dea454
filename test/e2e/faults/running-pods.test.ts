import { describe, expect, test } from 'vitest';
import { readMemoryKibibytes, useApplication } from '../support/application.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { createObjects } from '../support/probe.ts';
import { inHost } from '../support/rig.ts';
import {
  ALL_NODES,
  APPLY,
  keepClusterFile,
  probeAllNodes,
  revertChange,
  useRolloutCluster,
} from '../support/rollout-cluster.ts';

const WORKERS = ['w1', 'w2'];
const BLOCK_API = 'OUTPUT -p tcp --dport 6443 -j DROP';

async function apply(title: string, ...options: readonly string[]) {
  const { status, seconds, stdout, stderr } = await bootstrap(...APPLY, ...options);
  const reached = new Set([...stderr.matchAll(/\b(cp\d|w\d) .*files? installed/g)].map(([, node]) => node));
  figure(
    'running pods',
    title,
    `exit status ${status} after ${Math.round(seconds)} s; nodes with new files: ${reached.size}`,
  );
  return { status, output: stdout + stderr, reached: [...reached] };
}

const reserveMemory = async (place: string, share: number) =>
  edit({ [`${place}.kubelet.config.systemReserved.memory`]: `${Math.round((await readMemoryKibibytes()) * share)}Ki` });

describe('an application that fills its nodes', () => {
  useRolloutCluster();
  const listDisturbedNodes = useApplication({ graceSeconds: 30 });

  test('keeps running if a reservation is too large, and if it fits', async () => {
    await reserveMemory('spec', 1 / 3);
    const rejected = await apply('a reservation is too large');
    expect(rejected).toMatchObject({ status: 76, reached: [] });
    for (const node of ALL_NODES) expect(rejected.output).toMatch(`${node}: default/shop-`);
    await reserveMemory('spec', 1 / 10);
    const { status, output } = await apply('a reservation fits');
    expect(status, output).toBe(0);
    expect.soft(output).not.toContain('not tested');
    expect(await listDisturbedNodes()).toEqual([]);
    keepClusterFile();
  });

  test('keeps running if the nodes get too few pods per core', async () => {
    edit({ 'spec.kubelet.config.podsPerCore': 1 });
    const { output, ...result } = await apply('one pod per core');
    expect(result, output).toEqual({ status: 76, reached: [] });
    expect(await listDisturbedNodes()).toEqual([]);
    await revertChange();
  });

  test('is mentioned in the plan if a new taint or label would stop pods', async () => {
    const overrides = JSON.stringify({ spec: { nodeSelector: { pool: 'workers' } } });
    await kubectl(
      'run',
      'selective',
      '--image=busybox:1.37.0',
      `--overrides=${overrides}`,
      '--command',
      '--',
      'sleep',
      '1000',
    );
    await kubectl('wait', 'pod/selective', '--for=condition=Ready');
    edit({
      'spec.nodeGroups.workers.labels.pool': 'other',
      'spec.nodeGroups.workers.taints': [{ key: 'dedicated', value: 'x', effect: 'NoExecute' }],
    });
    const { stdout, stderr } = await bootstrap('plan');
    await kubectl('delete', 'pod/selective', '--now');
    expect(stdout + stderr).toContain('its new labels do not match default/selective');
    expect(stdout + stderr).toMatch(/w2: the new taint \S+ evicts \d pod/);
    await revertChange();
  });

  test('keeps running if the firewall of the last worker drops a new port of flannel', async () => {
    await inHost('w2', 'iptables -I INPUT -p udp --dport 4790 -j DROP');
    edit({ 'spec.networking.vxlanPort': 4790 });
    const { status, output } = await apply('one worker drops the port of flannel');
    expect(status, output).toBe(1);
    expect(output).toMatch(/w2: connections to other nodes.*flannel was rolled back.*this works again/s);
    expect(await probeAllNodes()).toBe('');
    expect(await listDisturbedNodes()).toEqual([]);
    await revertChange();
  });

  test('loses one worker to a kube-proxy that cuts workers off', async () => {
    // the harm is injected, after the kubelet has reported the new pod as ready
    const script = `until curl -s 127.0.0.1:10249/configz | grep -qi burst.:666; do sleep 1; done; sleep 2; iptables -I ${BLOCK_API}`;
    for (const node of WORKERS) await inHost(node, `systemd-run --collect --unit cut-off sh -c '${script}'`);
    edit({ 'spec.proxy.config.clientConnection.burst': 666 });
    const { status, output } = await apply('kube-proxy cuts workers off');
    const reconnect = `systemctl stop cut-off; iptables -D ${BLOCK_API} && echo was-lost; true`;
    const results = await Promise.all(WORKERS.map((node) => inHost(node, reconnect)));
    expect(
      results.filter((text) => text.includes('was-lost')),
      output,
    ).toHaveLength(1);
    expect(status, output).toBe(1);
    expect(output).toMatch(/since its new pod has started on w1.*kube-proxy was rolled back/s);
    await kubectl('rollout', 'status', '-n', 'kube-system', 'daemonset/kube-proxy', '--timeout=180s');
    await revertChange();
  });

  test('loses one pod if a restarted kubelet rejects it', async () => {
    const place = 'spec.nodeGroups.workers.kubelet.config.allowedUnsafeSysctls';
    edit({ [place]: ['net.core.somaxconn'] });
    must(await bootstrap(...APPLY));
    const labels = { app: 'tuned' };
    const spec = {
      nodeSelector: { pool: 'workers' },
      securityContext: { sysctls: [{ name: 'net.core.somaxconn', value: '1024' }] },
      containers: [{ name: 'tuned', image: 'busybox:1.37.0', command: ['sleep', '100000'] }],
    };
    await createObjects({
      apiVersion: 'apps/v1',
      kind: 'DaemonSet',
      metadata: { name: 'tuned' },
      spec: { selector: { matchLabels: labels }, template: { metadata: { labels }, spec } },
    });
    await kubectl('rollout', 'status', 'daemonset/tuned', '--timeout=120s');
    keepClusterFile();
    edit({ [place]: [] });
    expect(await apply('a sysctl of a DaemonSet is removed')).toMatchObject({ status: 76, reached: [] });

    // with this flag, the plan cannot tell which sysctls are allowed
    for (const node of WORKERS) await inHost(node, 'mkdir -p /etc/kubelet.d');
    edit({ 'spec.nodeGroups.workers.kubelet.extraArgs.config-dir': '/etc/kubelet.d' });
    const { output, ...result } = await apply('a sysctl of a DaemonSet is no longer allowed');
    await kubectl('delete', 'daemonset/tuned');
    expect(result, output).toEqual({ status: 1, reached: ['w1'] });
    expect(output).toMatch(/has stopped running pods: default\/tuned-.*SysctlForbidden/);
    await revertChange();
  });

  test('gets a drain in the plan if pods move to a different cgroup', async () => {
    edit({ 'spec.nodeGroups.workers.kubelet.config.cgroupRoot': '/system' });
    expect((await bootstrap('plan')).stdout).toMatch(/its cgroupRoot changes, so\s+the\s+node\s+is\s+drained/);
    await revertChange();
  });

  test('loses the announced pod with --force', async () => {
    await reserveMemory('spec.nodeGroups.workers', 1 / 3);
    const { status, output } = await apply('a reservation is forced', '--force', '--node', 'w1');
    expect(status, output).toBe(0);
    expect(output).toContain('pods stop on w1');
    expect(await listDisturbedNodes()).toEqual(['w1']);
    await revertChange();
  });

  test.each([
    ['apiServer.extraArgs.disable-admission-plugins', 'ServiceAccount', 'tokens for new pods'],
    ['kubelet.config.serverTLSBootstrap', true, 'reading its log'],
    ['kubelet.config.clusterDNS', ['10.32.0.99'], 'cluster DNS does not work'],
    ['apiServer.extraEnvs', [{ name: 'HTTPS_PROXY', value: 'http://10.99.0.99:3128' }], 'rolled back'],
  ])('is not disturbed by %s, which stops at the first node', async (field, value, evidence) => {
    edit({ [`spec.${field}`]: value });
    const { status, output, reached } = await apply(field);
    expect([status, reached.length], output).toEqual([1, 1]);
    expect(output).toContain(evidence);
    expect(await listDisturbedNodes()).toEqual([]);
    await revertChange();
  });
});

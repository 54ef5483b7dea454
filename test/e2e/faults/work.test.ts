import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, toggleLogLevel, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { ETCDCTL, kubectl } from '../support/kube.ts';
import { CLUSTER, KEEP } from '../support/places.ts';
import { createObjects, flannelCluster, probeCluster } from '../support/probe.ts';
import { inHost, rig, tryRig } from '../support/rig.ts';
import { asUser } from '../support/shell.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'the work of components';

interface Problem {
  readonly cause: string;
  readonly what: string;
  readonly hint: string;
  readonly causedBy: number | null;
}

/** Waits until `status` reports this cause, and no other one. */
const onlyCause = (name: string): Promise<Problem> =>
  until(`\`status\` reports ${name}`, async () => {
    const { problems } = JSON.parse((await bootstrap('status', '-o', 'json')).stdout) as { problems: Problem[] };
    const causes = problems.filter(({ causedBy }) => causedBy === null);
    return causes.every(({ cause }) => cause === name) ? causes[0] : undefined;
  });

const commandIn = ({ hint }: Problem): string => /`([^`]+)`/.exec(hint)?.[1] ?? '';

const pod = (name: string, spec: object, resources = {}) => ({
  apiVersion: 'v1',
  kind: 'Pod',
  metadata: { name, labels: { app: 'waiting' } },
  spec: {
    tolerations: [{ operator: 'Exists' }],
    containers: [{ name: 'web', image: 'nginx', imagePullPolicy: 'IfNotPresent', resources }],
    ...spec,
  },
});

/** The API requests of a command, according to its log. */
async function requestsOf(...args: readonly string[]): Promise<number> {
  must(await bootstrap(...args));
  const logs = join(CLUSTER, 'logs');
  const newest =
    readdirSync(logs)
      .filter((name) => name.includes(args[0] ?? ''))
      .sort()
      .at(-1) ?? '';
  return readFileSync(join(logs, newest), 'utf8').match(/the apiserver of \w+: [A-Z]+ \//g)?.length ?? 0;
}

describe('a cluster with flannel', { timeout: 15 * 60_000 }, () => {
  beforeAll(flannelCluster);
  afterAll(() => (KEEP ? undefined : rig('down')));

  test('has no problem, and keeps a change, while pods wait for memory, another scheduler or their sandbox', async () => {
    await createObjects(
      pod('large', {}, { requests: { memory: '100Ti' } }),
      pod('other', { schedulerName: 'other' }),
      pod('gated', { schedulingGates: [{ name: 'example.com/gate' }] }),
      pod('sysctl', { securityContext: { sysctls: [{ name: 'net.ipv4.ip_local_port_range', value: 'none' }] } }),
    );
    toggleLogLevel('scheduler');
    toggleLogLevel('controllerManager');
    expect(must(await bootstrap('apply', '--yes')).stderr).not.toMatch(/warning|rolled back/);
    must(await bootstrap('status'));
  });

  test('gets the advice to uncordon its nodes if CoreDNS fits on none', async () => {
    await kubectl('cordon', ...NAMES);
    await kubectl('delete', 'pod', '--namespace', 'kube-system', '-l', 'k8s-app=kube-dns');
    await asUser(CLUSTER, commandIn(await onlyCause('coredns-fails')));
    await waitUntilHealthy();
  });

  test('gets a command that releases leaked addresses, and keeps those of running pods', async () => {
    await createObjects(pod('running', { nodeName: 'cp2' }));
    await kubectl('wait', 'pod/running', '--for=condition=Ready', '--timeout=60s');
    const directory = '/var/lib/cni/networks/cbr0';
    const address = await kubectl('get', 'pod', 'running', '-o', 'jsonpath={.status.podIP}');
    const leak = `f=${directory}/${address.replace(/\d+$/, '')}$i; [ -e $f ] || printf '%064d\\r\\neth0' $i >$f`;
    await inHost('cp2', `for i in $(seq 2 254); do ${leak}; done`);
    await createObjects(pod('new', { nodeName: 'cp2' }));
    await inHost('cp2', commandIn(await onlyCause('no-sandbox')));
    await kubectl('wait', 'pod/new', '--for=condition=Ready', '--timeout=90s');
    expect((await inHost('cp2', `ls ${directory}`)).split('\n')).toEqual(expect.arrayContaining([address, 'lock']));
  });

  test('gets a larger quota while its data fills the current one', async () => {
    edit({ 'spec.etcd.local.extraArgs': { 'quota-backend-bytes': 32 * 1024 ** 2 } });
    must(await bootstrap('apply', '--yes'));
    const put = `head -c 1000000 /dev/zero | ${ETCDCTL} put filler$i >/dev/null 2>&1`;
    await inHost('cp1', `for i in $(seq 60); do ${put} || break; done`);
    await onlyCause('quota-exceeded');
    edit({ 'spec.etcd.local.extraArgs': { 'quota-backend-bytes': 1024 ** 3 } });
    figure(SCENARIO, 'a larger quota during NOSPACE', must(await bootstrap('apply', '--yes')).seconds, 's');
    expect(await probeCluster()).toBe('');
    await waitUntilHealthy();
  });

  test('is advised to reboot a machine whose runtime has lost its data', async () => {
    await tryRig('exec', 'cp3', 'sh', '-c', 'rm -rf /var/lib/containerd/*bolt /var/lib/kubelet/config.yaml');
    expect((await onlyCause('runtime-lost')).hint).toMatch(/^reboot/);
    const rejected = await bootstrap('apply', '--yes');
    expect(rejected).toMatchObject({ status: 76, stderr: expect.stringContaining('reboot') });
    await rig('stop', 'cp3');
    await rig('start', 'cp3');
    must(await bootstrap('apply', '--yes'));
    await waitUntilHealthy();
  });

  test('gets as many requests from `status` and from a rolling change with 5,000 more pods', async () => {
    const measure = async () => {
      const status = await requestsOf('status');
      toggleLogLevel('scheduler');
      return { status, apply: await requestsOf('apply', '--yes') };
    };
    await measure();
    const before = await measure();
    const waiting = (i: number) => pod(`many-${i}`, i % 50 ? { schedulerName: 'other' } : { nodeSelector: { a: 'b' } });
    for (let i = 0; i < 5000; i += 1000) await createObjects(...Array.from({ length: 1000 }, (_, k) => waiting(i + k)));
    const after = await measure();
    for (const command of ['status', 'apply'] as const)
      figure(SCENARIO, `requests of \`${command}\`, and with 5,000 pods`, `${before[command]}, ${after[command]}`);
    expect(before.status).toBeGreaterThan(0);
    expect(after.status).toBeLessThanOrEqual(before.status);
    // a rollout polls, so its requests depend on its duration
    expect(after.apply).toBeLessThan(1.5 * before.apply);
  });
});

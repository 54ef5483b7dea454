import { spawnSync } from 'node:child_process';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import type { DeliveryStep } from '../../../src/workflows/rotation/manual/steps.ts';
import { BOOTSTRAP, bootstrap } from '../../support/cli.ts';
import { offlineCluster } from '../../support/offline-cluster.ts';
import { done, HAS_TOOLS } from '../../support/rollout-faults.ts';
import { rotate } from '../../support/rotation.ts';
import { run, sharedWorld } from '../../world/commands.ts';

// @module-tag slow: 65 s

const NEXT = ['certs', 'rotate-ca', 'kubernetes', '--next-phase', '--yes'];

const mounting = (name: string, path: string) => ({
  nodes: ['cp1'],
  manifest: {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name, namespace: 'kube-system' },
    spec: {
      hostNetwork: true,
      containers: [{ name, image: 'nginx', volumeMounts: [{ name: 'pki', mountPath: '/pki' }] }],
      volumes: [{ name: 'pki', hostPath: { path } }],
    },
  },
});

const PODS = [
  mounting('tunnel', '/etc/kubernetes/pki/'),
  mounting('leaf', '/etc/kubernetes/pki/apiserver.crt'),
  mounting('backup', '/etc/kubernetes/pki/etcd'),
  mounting('logs', '/var/log'),
];

test('the steps of a phase restart the pods that mount its files, and renew requested serving certificates', async () => {
  const { json, run } = await offlineCluster({
    staticPods: [
      ...PODS,
      { ...mounting('agent', '/etc/kubernetes'), nodes: ['w1'] },
      { ...mounting('stopped', '/etc'), stopped: true },
    ],
    nodes: [
      { name: 'cp1', addresses: ['192.0.2.11'], kubelet: { config: { serverTLSBootstrap: true } } },
      { name: 'w1', role: 'worker', addresses: ['192.0.2.21'] },
      {
        name: 'w2',
        role: 'worker',
        addresses: ['192.0.2.22'],
        kubelet: { extraArgs: { 'rotate-server-certificates': true } },
      },
    ],
  });
  run(0, 'init');
  const restarted = (steps: DeliveryStep[]) => steps.flatMap(({ text }) => /static pod (\w+)/.exec(text)?.[1] ?? []);
  const renewed = (steps: DeliveryStep[]) =>
    steps
      .filter(({ commands }) => commands.includes('rm -f /var/lib/kubelet/pki/kubelet-server-current.pem'))
      .flatMap(({ nodes }) => nodes);
  const phases = [json(...NEXT).steps, json(...NEXT).steps];
  expect(phases.map(restarted)).toEqual([
    ['tunnel', 'agent'],
    ['tunnel', 'leaf', 'agent'],
  ]);
  expect(phases.map(renewed)).toEqual([[], ['cp1', 'w2']]);
});

test('the wait after the restart of a static pod accepts only a new pod that is ready', async () => {
  const { json, run } = await offlineCluster({ staticPods: [{ ...PODS[0], nodes: ['w1'] }] });
  run(0, 'init');
  const { commands } = json(...NEXT).steps.find(({ text }: DeliveryStep) => text.includes('tunnel-w1'));
  const accepts = (state: string) =>
    spawnSync('sh', ['-c', `kubectl() { echo ${state}; }; sleep() { exit 1; }; ${commands[0]}`]).status === 0;
  const states = ['', '2020-01-01T00:00:00Z true', '2999-01-01T00:00:00Z true false', '2999-01-01T00:00:00Z true'];
  expect(states.map(accepts)).toEqual([false, false, false, true]);
});

test('a renewal lists the static pods that mount a renewed file', async () => {
  const { run } = await offlineCluster({ staticPods: PODS });
  const named = (...command: string[]) => run(0, ...command).match(/(?<=static pod )\w+(?= on cp1 mounts)/g);
  expect(named('init')).toBeNull();
  expect(named('certs', 'renew', 'etcd/server')).toEqual(['tunnel', 'backup']);
  expect(named('render', '--set', 'spec.apiServer.certSANs=[api.example.com]')).toEqual(['tunnel', 'leaf']);
});

test('each run fits on a screen, with its manifests and one list of steps for all nodes', async () => {
  const nodes = [1, 2, 3, 4, 5].map((i) => ({ name: `cp${i}`, addresses: [`192.0.2.1${i}`] }));
  const { dir, run } = await offlineCluster({ nodes });
  run(0, 'init');
  for (const summary of ['20 manifests', 'No manifest changes', '20 manifests']) {
    const { stdout, stderr } = bootstrap(dir, ...NEXT.with(2, 'all'));
    // the warning is about the loopback address of this test
    expect(stderr.replace(/.*bind-address.*\n/g, '')).toBe('');
    // the reasons for the manifests come on top, once for all nodes
    expect(stdout.match(/etcd restarts/g)?.length ?? 0).toBeLessThan(2);
    expect(stdout.replace(/^ {2}\S+ restarts: .*\n(?: {4}.*\n)*/gm, '').split('\n').length).toBeLessThan(24);
    expect(stdout).toContain(summary);
    expect(stdout).toContain('Run a delivery script for cp1, cp2, cp3, cp4 and cp5');
  }
  expect(run(0, 'certs', 'rotate-ca', '--status')).toContain('deliver.mjs');
});

describe.runIf(HAS_TOOLS)('a running cluster', { timeout: 600_000 }, () => {
  const given = sharedWorld(1);

  test('has undelivered certificates between a renewal and `apply`', () => {
    const world = given();
    world.clusterFile({ staticPods: PODS });
    run(world.dir, ['init', '--apply', '--yes'], { status: 0 });
    const undelivered = () =>
      JSON.parse(run(world.dir, ['certs', 'check', '-o', 'json'], { status: 0 }).stdout).undelivered;
    run(world.dir, ['certs', 'renew', 'apiserver'], { status: 0 });
    expect(undelivered()).toMatchObject([{ node: 'cp1' }]);
    run(world.dir, ['apply', '--yes'], { status: 0 });
    expect(undelivered()).toEqual([]);
  });

  test('reports a token or a snapshot that cannot be written', () => {
    const world = given();
    for (const command of ['token create', 'etcd snapshot --out -']) {
      const args = ['-c', `"$0" "$1" ${command} >/dev/full`, process.execPath, BOOTSTRAP];
      const ran = spawnSync('sh', args, { cwd: world.dir, encoding: 'utf8' });
      expect(ran, command).toMatchObject({ status: 1, stderr: expect.stringContaining('no space left on device') });
    }
  });

  test('keeps its pods in a rotation if the node cannot create a sandbox', () => {
    const world = given();
    const fault = join(world.node('cp1').state, 'sandbox-error');
    writeFileSync(fault, 'no space left on device');
    onTestFinished(() => rmSync(fault));
    const before = world.node('cp1').pods();

    const { stderr } = run(world.dir, ['certs', 'rotate-ca', 'kubernetes', '--apply', '--yes'], { status: 76 });
    expect(stderr.replace(/\s+/g, ' ')).toMatch(/would stay down: .*no space left on device/);
    expect(world.node('cp1').pods()).toEqual(before);
  });

  test('lists the static pods that mount the files of a rotation, and restarts them once', async () => {
    const world = given();
    const deliverTrust = () => done(rotate(world, ['rotate-ca', 'kubernetes'], '--pause-before', 'issue'));
    const pods = () => world.node('cp1').pods();
    const before = pods();
    expect((await deliverTrust()).match(/(?<=^ +static pod )\w+/gm)).toEqual(['tunnel', 'leaf']);
    const restarted = pods()['tunnel'];
    expect(restarted).not.toEqual(before['tunnel']);
    await deliverTrust();
    expect(pods()).toMatchObject({ tunnel: restarted, backup: before['backup'], logs: before['logs'] });
  });
});

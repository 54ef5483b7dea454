import { existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { filesOf, inGit } from '../../support/cli.ts';
import { HAS_TOOLS } from '../../support/rollout-faults.ts';
import { needTool } from '../../support/tools.ts';
import { alive, run } from '../../world/commands.ts';
import { ansible, RSYNC, runScript, ZX } from '../../world/delivery.ts';
import type { JsonMap } from '../../world/json.ts';
import { eventually, startWorld } from '../../world/world.ts';

// @module-tag slow: 200 s

const KEY = '/etc/kubernetes/pki/kubelet/client.key';

/** A control-plane node and a worker, without any files yet. */
async function site(spec: JsonMap = {}, version?: string) {
  const world = await startWorld({ nodes: 1, ...(version && { version }) });
  await world.host('w1');
  world.clusterFile(spec);
  const bootstrap = (status: number, ...args: string[]) => run(world.dir, args, { status });
  bootstrap(0, 'init');

  async function sh(status: number, command: string) {
    const ran = await runScript(world, command, { workers: ['w1'] });
    if (process.env['SHOW']) console.log(command, ran.stdout, ran.stderr);
    expect(ran.status, ran.stdout + ran.stderr).toBe(status);
    return ran;
  }
  const install = () => sh(0, `${ZX} files cp1 w1; bootstrap apply --objects --yes`);
  const processes = () => ['cp1', 'w1'].map((node) => alive(world, node));
  const render = (other: JsonMap) => world.clusterFile(other) && bootstrap(0, 'render');
  return { world, cp1: world.node('cp1'), w1: world.node('w1'), bootstrap, sh, install, processes, render };
}

const podOn = (node: string, more: JsonMap = {}): JsonMap => ({
  nodes: [node],
  manifest: {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name: 'web' },
    spec: { containers: [{ name: 'web', image: 'web:1', ...more }] },
  },
});

describe.runIf(HAS_TOOLS && needTool('rsync') && needTool('curl'))('a delivery', { timeout: 400_000 }, () => {
  test('takes no mode from the local disk, starts the timers, and deletes them with the keys of the CAs', async () => {
    const withTimers = { pki: { extendOnNodes: true }, etcd: { backup: { schedule: 'daily' } } };
    const { cp1, sh, render, bootstrap } = await site(withTimers);
    await sh(0, `chmod -R 777 nodes; ${RSYNC} cp1 w1; bootstrap apply --objects --yes`);
    const modes = ['/etc', '/var/lib/etcd', KEY].map((path) => statSync(join(cp1.root, path)).mode & 0o777);
    expect(modes).toEqual([0o755, 0o700, 0o600]);
    expect(cp1.systemctl().join('\n')).toMatch(/restart.* bootstrap-backup.timer.*restart.* bootstrap-extend.timer/s);
    bootstrap(0, 'plan');

    render({});
    await sh(0, `${ZX} files cp1`);
    const left = filesOf(cp1.root).filter((path) => /bootstrap-(extend|backup)\.|(etcd\/|-)ca\.key/.test(path));
    expect(left).toEqual([]);
  });

  test('takes over copied files without a restart, unless the kubelet has not read them', async () => {
    const { world, w1, sh, bootstrap, processes } = await site();
    world.copyToNodes('cp1', 'w1');
    for (const node of ['cp1', 'w1'])
      await world.node(node).ssh('systemctl daemon-reload; systemctl enable --now kubelet');
    bootstrap(0, 'apply', '--objects', '--yes');
    await eventually('all pods run', () => Object.values(processes()[0]?.pods ?? {}).filter(Boolean).length === 4);
    const [before] = processes();

    for (const node of ['cp1', 'w1']) writeFileSync(join(world.node(node).state, 'counts-restarts'), '');
    await delay(2000);
    const setting = ['--set', 'spec.nodes[1].kubelet.config.maxPods=50'];
    bootstrap(0, 'render', ...setting);
    world.copyToNodes('w1');
    const { stdout } = await sh(0, `${ZX} files cp1 w1`);
    expect(stdout).toMatch(/^cp1: .*restarts nothing$.*^w1: .*restarts kubelet$/ms);
    expect(processes()[0]).toEqual(before);
    expect(w1.systemctl().filter((call) => call.startsWith('restart kubelet'))).toHaveLength(1);
    bootstrap(0, 'plan', ...setting);
  });

  test('records a renewal, and stops in a copy from before it', async () => {
    const { world, cp1, sh, install, bootstrap } = await site();
    await install();
    await sh(0, 'mkdir ../job; cp -a cluster.yaml pki nodes *.conf ../job; sleep 1');
    bootstrap(0, 'certs', 'renew', '--set', 'spec.pki.certValidity=9000h');
    await sh(0, `${RSYNC} cp1 w1`);
    for (const record of ['pki/undelivered.json', '.bootstrap-unapplied'])
      expect(existsSync(join(world.dir, record))).toBe(false);

    const renewed = cp1.read(KEY);
    for (const script of [RSYNC, `${ZX} files`])
      expect((await sh(1, `cd ../job; ${script} cp1`)).stderr).toContain('cp1 has newer');
    expect(cp1.read(KEY)).toBe(renewed);
    expect(cp1.read('/var/lib/bootstrap/lock')).toBeUndefined();
  });

  test("rolls back a worker on which the user's static pod crashes", async () => {
    const { w1, sh, install, render } = await site({ staticPods: [podOn('w1')] });
    await install();
    const before = w1.manifests();
    render({ staticPods: [podOn('w1', { env: [{ name: 'FAIL_ON_PURPOSE', value: 'a typo' }] })] });
    expect((await sh(1, `${ZX} files w1`)).stderr).toMatch(/default\/web: crashes.*w1 was rolled back/s);
    expect(w1.manifests()).toEqual(before);
  });

  test('rolls back a worker that cannot reach the new endpoint', async () => {
    const { world, w1, sh, install, render } = await site({ loadBalancer: { type: 'local' } });
    await install();
    const before = w1.manifests();
    world.endLoadBalancer();
    render({});
    expect((await sh(1, `${ZX} --timeout 15s files w1`)).stderr).toMatch(/its Lease.*w1 was rolled back/s);
    expect(w1.manifests()).toEqual(before);
  });

  test('starts no second etcd cluster, and names a node that it cannot reach', async () => {
    const { world, sh, install } = await site();
    await install();
    await world.node('cp1').kill();
    expect((await sh(1, `${ZX} files cp1`)).stderr).toContain('cannot read the files on cp1');
    expect((await sh(1, `${RSYNC} cp9`)).stderr).toContain('check the names of the nodes');

    for (const path of ['etc/kubernetes', 'var/lib/etcd'])
      rmSync(join(world.node('cp1').root, path), { recursive: true });
    await world.node('cp1').start();
    expect((await sh(1, `${RSYNC} cp1`)).stderr).toContain('would replace the cluster with an empty one');
  });

  test('takes a snapshot before a new minor version, and stops if that fails', async () => {
    const { cp1, sh, install, render } = await site({}, 'v1.35.3');
    await install();
    const before = cp1.manifests();
    const folder = join(cp1.root, 'var/lib/bootstrap-snapshots');
    writeFileSync(folder, '');
    render({ kubernetesVersion: 'v1.36.2' });
    expect((await sh(1, `${ZX} files cp1`)).stderr).toContain('no snapshot could be taken');
    expect(cp1.manifests()).toEqual(before);

    rmSync(folder);
    await sh(0, `${ZX} files cp1`);
    expect(readdirSync(folder)).toEqual([expect.stringMatching(/^before-.*\.db$/)]);
    expect(cp1.manifests()['kube-apiserver.yaml']).toContain('v1.36.2');
  });

  test('carries each phase of a rotation, and leaves no revision with an old CA', async () => {
    const { world, cp1, w1, sh, install, bootstrap } = await site();
    await install();
    const old = readFileSync(join(world.dir, 'pki/ca.crt'), 'utf8');
    const command = ['certs', 'rotate-ca', 'all', '--next-phase', '--yes', '--settle', '2s', '-o', 'json'];
    const next = (file: string) =>
      vi.waitFor(
        () => {
          const { steps = [], ...rest } = JSON.parse(bootstrap(0, ...command).stdout);
          // no workloads run here
          const others = steps.filter(({ action }: { action: string }) => action !== 'restart');
          writeFileSync(join(world.dir, file), JSON.stringify({ ...rest, steps: others }));
        },
        { timeout: 90_000, interval: 1000 },
      );

    await next('trust.json');
    expect((await sh(2, `${ZX} steps trust.json`)).stdout).toContain('continue with --from 2');
    await sh(2, `${ZX} steps trust.json --from 2`);
    await next('issue.json');
    expect((await sh(1, `${ZX} steps trust.json --from 2`)).stderr).toContain('trust.json is outdated');
    await sh(2, `${ZX} steps issue.json`);
    await next('distrust.json');
    expect((await sh(0, `${ZX} steps distrust.json`)).stdout).toContain('with a removed CA or key');
    await next('done.json');
    expect(readFileSync(join(world.dir, 'done.json'), 'utf8'), 'a kubelet on loopback is unverified').toContain(
      'kubelet of w1',
    );
    expect((await sh(0, `${ZX} steps done.json`)).stdout).toContain('No steps: done');

    for (const { root } of [cp1, w1])
      expect(
        filesOf(root).filter((path) => path.endsWith('.crt') && readFileSync(join(root, path), 'utf8').includes(old)),
      ).toEqual([]);
    bootstrap(0, 'status');
    bootstrap(0, 'plan');
  });

  test('gets encrypted keys through a pipe, or from a directory that git ignores', async () => {
    const { world, cp1, sh, install, bootstrap } = await site();
    vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', (await newIdentity()).secret.reveal());
    onTestFinished(() => void vi.unstubAllEnvs());
    bootstrap(0, 'pki', 'encrypt');
    expect((await sh(1, `${RSYNC} cp1`)).stderr).toContain('render --out DIR');
    await install();
    await sh(1, 'grep -rl "PRIVATE KEY" pki nodes logs *.conf');

    const fromDirectory = 'sh plain/.delivery/deliver.sh cp1';
    const stale = await sh(1, `bootstrap render --out plain; bootstrap certs renew; ${fromDirectory}`);
    expect(stale.stderr).toContain('render --out plain`, and repeat');
    await sh(0, `bootstrap render --out plain; ${fromDirectory}`);
    expect(cp1.read(KEY)).toBe(readFileSync(join(world.dir, 'plain/cp1', KEY), 'utf8'));
    expect(inGit(world.dir).filter((path) => path.startsWith('plain/'))).toEqual([]);

    world.clusterFile({ scheduler: { extraArgs: { v: '3' } } });
    expect((await sh(1, `${ZX} files cp1`)).stderr).toContain('render` first');
  });

  test.runIf(needTool('ansible-inventory'))('by Ansible installs a cluster, changes it, and rolls back', async () => {
    const { cp1, sh, render, bootstrap } = await site();
    const playbook = ansible(['cp1', 'w1']);
    expect((await sh(0, `${playbook}; bootstrap apply --objects --yes`)).stdout).toContain('Delivered to cp1 and w1');
    bootstrap(0, 'plan');

    const before = cp1.manifests();
    render({ scheduler: { extraEnvs: [{ name: 'FAIL_ON_PURPOSE', value: 'a typo' }] } });
    expect((await sh(0, `${playbook} --check`)).stdout).toContain('restarts kube-scheduler');
    const { stdout } = await sh(2, `${playbook} -v`);
    expect(stdout).toContain('cp1 was rolled back');
    expect(stdout).not.toMatch(/[\w+/]{200}/);
    expect([cp1.manifests(), cp1.read('/var/lib/bootstrap/lock')]).toEqual([before, undefined]);
  });
});

import { existsSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { HAS_TOOLS } from '../../support/rollout-faults.ts';
import { needTool } from '../../support/tools.ts';
import { alive, run, sharedWorld } from '../../world/commands.ts';
import { killBefore, RSYNC, runScript, startScript, ZX } from '../../world/delivery.ts';
import type { JsonMap } from '../../world/json.ts';
import { eventually } from '../../world/world.ts';

// @module-tag slow: 200 s

const ALL = 'cp1 cp2 cp3';
const ETCD = '/etc/kubernetes/manifests/etcd.yaml';

describe.runIf(HAS_TOOLS && needTool('rsync') && needTool('curl'))('the delivery scripts', { timeout: 240_000 }, () => {
  const given = sharedWorld(3);
  const bootstrap = (status: number, ...args: string[]) => run(given().dir, args, { status });
  const render = (spec: JsonMap) => {
    given().clusterFile(spec);
    bootstrap(0, 'render');
  };
  const withFlag = (count: number): JsonMap => ({
    etcd: { local: { extraArgs: { 'snapshot-count': String(count) } } },
  });
  async function deliver(status: number, command = `${ZX} files ${ALL}`, hook = '') {
    const ran = await runScript(given(), command, { hook });
    if (process.env['SHOW']) console.log(command, ran.stdout, ran.stderr);
    expect(ran.status, ran.stdout + ran.stderr).toBe(status);
    return ran;
  }
  const processes = () => given().names.map((node) => alive(given(), node));
  const expectNothingToChange = () => {
    bootstrap(0, 'apply', '--objects', '--yes');
    bootstrap(0, 'plan');
  };
  const manifests = () => given().names.map((node) => given().node(node).read(ETCD));

  test('install a cluster node by node, after which `plan` has nothing to change', async () => {
    expect((await deliver(0, `${ZX} files cp1`)).stdout).toContain('The cluster starts when cp2');
    await deliver(0, `${RSYNC} cp2 cp3`);
    bootstrap(0, 'apply', '--objects', '--yes');
    expect(bootstrap(0, 'plan').stdout).not.toContain('restart');
    expect((await deliver(0)).stdout).toBe('Nothing to change.\n');
  });

  test('restart one member at a time and the leader last, and `rollback` undoes that', async () => {
    const before = manifests();
    const { leader } = JSON.parse(bootstrap(0, 'plan', '-o', 'json').stdout);
    const writer = given().writer();
    render({ ...withFlag(9000), files: [{ path: '/etc/example', content: 'x' }] });
    const { stdout } = await deliver(0);
    expect(await writer.stop()).toMatchObject({ lost: 0 });
    expect(stdout).toMatch(new RegExp(`^cp\\d, cp\\d, ${leader}: writes .*; restarts etcd, kube-apiserver$`, 'm'));

    render(withFlag(9000));
    expect((await deliver(0, `${RSYNC} ${ALL}`)).stdout).toContain('cp1: deletes /etc/example; restarts nothing');
    expect(given().node('cp1').read('/etc/example')).toBeUndefined();
    bootstrap(0, 'rollback', '--yes');
    expect(given().node('cp1').read('/etc/example')).toBe('x');
    render({});
    await deliver(0);
    expect(manifests()).toEqual(before);
  });

  test('restart no pod for a renewal', async () => {
    const before = processes().map(({ pods }) => pods);
    bootstrap(0, 'certs', 'renew');
    await deliver(0);
    expect(processes().map(({ pods }) => pods)).toEqual(before);
    expectNothingToChange();
  });

  test('stop no member that the quorum needs, and repair the stopped node first', async () => {
    const cp3 = given().node('cp3');
    await cp3.ssh('systemctl stop kubelet');
    process.kill(cp3.pods()['etcd']?.pid ?? Number.NaN, 'SIGKILL');
    const before = processes().slice(0, 2);
    render(withFlag(9001));
    const { stderr } = await deliver(1, `${ZX} --timeout 5s files cp1 cp2`);
    expect(stderr).toMatch(/would endanger the cluster now: etcd member cp3 is not healthy/);
    expect(processes().slice(0, 2)).toEqual(before);

    expect((await deliver(0)).stdout).toMatch(/^cp3: .*starts kubelet/);
    bootstrap(0, 'status');
  });

  test.for([
    [
      'its member cannot reach the others',
      `${ZX} --timeout 20s files`,
      /^error: revision \d+ does not work on (cp\d): etcd: .*^\1 was rolled back to revision \d+, and is healthy\n {2}correct cluster.yaml/ms,
      {
        etcd: { local: { extraArgs: { 'peer-cert-allowed-hostname': 'nobody' } } },
      },
    ],
    [
      'its API server crashes',
      RSYNC,
      /kube-apiserver: crashes.*a typo.*was rolled back/s,
      {
        ...withFlag(9000),
        apiServer: { extraEnvs: [{ name: 'FAIL_ON_PURPOSE', value: 'a typo' }] },
      },
    ],
  ] as const)('roll back a node if %s', async ([, script, error, change]) => {
    const before = manifests();
    render(change as JsonMap);
    const { stderr } = await deliver(1, `${script} ${ALL}`);
    expect(stderr).toMatch(error);
    expect(stderr).toMatch(/and deliver again\n$/);
    expect(stderr).not.toMatch(/curl|\{"|exit status/);
    expect(manifests()).toEqual(before);
    render(withFlag(9001));
    expect((await deliver(0)).stdout).toBe('Nothing to change.\n');
  });

  test.for(['stage', 'activate', 'await_health', 'commit', 'finish'])('resume after a kill before %s', async (step) => {
    const count = 9100 + step.length * 10 + step.charCodeAt(0);
    render({ scheduler: { extraArgs: { 'kube-api-burst': String(count) } }, ...withFlag(9001) });
    await deliver(137, undefined, killBefore(step, 2));
    await deliver(0);
    expectNothingToChange();
  });

  test('roll back nothing for a lost connection, so that `apply` can finish the change', async () => {
    render({ ...withFlag(9001), scheduler: { extraArgs: { 'kube-api-burst': '77' } } });
    const { stderr } = await deliver(1, undefined, '! tail -n 2 "$input" | grep -qw await_health || exit 255');
    expect(stderr).toContain('the update was interrupted');
    bootstrap(0, 'apply', '--yes');
  });

  test('roll back what a killed run has left, if the files have changed since', async () => {
    render(withFlag(9002));
    await deliver(137, undefined, killBefore('commit'));
    render(withFlag(9003));
    expect((await deliver(0)).stdout).toMatch(/^cp\d: rolls back revision \d+, which was never confirmed/);
    expectNothingToChange();
  });

  test('exclude `apply` and each other', async () => {
    render(withFlag(9004));
    const first = startScript(given(), `${ZX} files ${ALL}`, {
      hook: 'tail -n 2 "$input" | grep -qvw -e activate -e dev || sleep 8',
    });
    await eventually('the first turn', () => first.output.stdout.includes('writes'));
    expect(bootstrap(75, 'apply', '--yes').stderr).toContain('a delivery script of');
    expect((await deliver(1, `${RSYNC} ${ALL}`)).stderr).toContain('another command');
    expect(await first.ended).toMatchObject({ status: 0 });
  });

  test('start a cluster whose members are all down, but no member without its data', async () => {
    for (const name of given().names) {
      await given().node(name).ssh('systemctl stop kubelet');
      process.kill(given().node(name).pods()['etcd']?.pid ?? Number.NaN, 'SIGKILL');
    }
    const disks = ['cp2', 'cp3'].map((name) => join(given().node(name).root, 'var/lib/etcd'));
    for (const disk of disks) renameSync(disk, `${disk}.unmounted`);
    expect((await deliver(1, `${ZX} files cp2 cp3`)).stderr).toContain('cp2, cp3 have no etcd data');
    expect(disks.filter((disk) => existsSync(disk))).toEqual([]);

    for (const disk of disks) renameSync(`${disk}.unmounted`, disk);
    await deliver(0);
    await eventually('the cluster is healthy', () => run(given().dir, ['status']).status === 0);
  });

  test('renew expired certificates first, and then make the other changes', async () => {
    await given().age(-60);
    given().clusterFile(withFlag(9005));
    bootstrap(0, 'certs', 'renew');
    bootstrap(0, 'render');
    expect((await deliver(1, `${ZX} files cp1`)).stderr).toContain('for all control-plane nodes');
    await deliver(0);
    expect(manifests().filter((text) => text?.includes('9005'))).toHaveLength(3);
    expectNothingToChange();
  });
});

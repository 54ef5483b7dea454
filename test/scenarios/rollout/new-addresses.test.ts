import { existsSync, readdirSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { HAS_TOOLS, TIMEOUT_MS } from '../../support/rollout-faults.ts';
import { running } from '../../support/running.ts';
import { run, sharedWorld } from '../../world/commands.ts';
import { damage, dataOf, mark, marksOn } from '../../world/damage.ts';
import { followAdvice } from '../../world/faults/advice.ts';
import { eventually } from '../../world/world.ts';

// @module-tag slow: 220 s

const REFUSAL = '`bootstrap recover` moves the cluster';

describe.runIf(HAS_TOOLS)('one of three nodes gets a new address', { timeout: TIMEOUT_MS }, () => {
  const given = sharedWorld(3);
  const bootstrap = (status: number, ...args: readonly string[]) => run(given().dir, args, { status });
  const moveAndDamage = async (moved: string, damaged: string) => {
    await damage([given().node(damaged)]);
    await given().move([moved]);
    given().clusterFile();
    await eventually('`status` finds the damage', () => run(given().dir, ['status']).stdout.includes('is damaged'));
  };

  test('and is replaced there if its data is damaged', async () => {
    bootstrap(0, 'apply', '--yes');
    await mark(given(), 'a');
    await moveAndDamage('cp3', 'cp3');
    expect(await followAdvice(given().dir)).toEqual(['nodes replace cp3']);
    expect(await marksOn(given(), 'cp3')).toEqual(['a']);
  });

  test('and needs `recover` if another one is damaged, which then starts a new series of backups', async () => {
    const instance = () => given().node('cp1').read('/var/lib/bootstrap/instance');
    await moveAndDamage('cp3', 'cp2');
    expect(bootstrap(76, 'apply', '--yes').stderr).toContain(REFUSAL);
    expect(instance()).toMatch(/^created/);
    expect(await followAdvice(given().dir)).toEqual(['recover']);
    expect(await marksOn(given(), 'cp2')).toEqual(['a']);
    expect(instance()).toMatch(/^recovered/);
  });

  test('and later loses its quorum: `recover` rejects harmful edits before it changes data', async () => {
    await damage([given().node('cp2'), given().node('cp3')]);
    const data = () => given().names.map((name) => readdirSync(dataOf(given().node(name))));
    const before = data();
    const cgroup = join(given().node('cp1').root, 'sys/fs/cgroup/cgroup.controllers');
    renameSync(cgroup, `${cgroup}.off`);
    for (const [edit, reason] of [
      [{ apiServer: { extraArgs: { 'etcd-prefix': '/other' } } }, 'not below /other'],
      [{ imageRepository: 'missing.invalid' }, 'cannot be pulled'],
      [{ kubelet: { config: { systemReserved: { memory: '1Gi' } } } }, 'may stop running pods'],
      [{ kubernetesVersion: 'v1.37.0' }, 'it uses cgroup v1'],
    ] as const) {
      given().clusterFile(edit);
      const { stderr } = bootstrap(76, 'recover', '--yes');
      expect(stderr).toContain(reason);
      expect(stderr).toContain('nothing was changed');
      expect(data()).toEqual(before);
    }
    renameSync(`${cgroup}.off`, cgroup);
  });

  test('and is recovered completely although a chart is invalid', async () => {
    writeFileSync(join(given().dir, 'web.tgz'), 'not an archive');
    given().clusterFile({ charts: [{ name: 'web', namespace: 'web', version: '1.0.0', chart: 'web.tgz' }] });
    expect(bootstrap(65, 'recover', '--yes').stderr).toContain('The cluster is recovered');
    given().clusterFile();
    for (const name of given().names) expect(await marksOn(given(), name)).toEqual(['a']);
    bootstrap(0, 'status');
  });

  test('and works after the advice for a machine that is lost in a move', async () => {
    await given().node('cp3').kill();
    await given().move(['cp1', 'cp2']);
    given().clusterFile();
    expect(bootstrap(76, 'recover', '--yes').stderr).toMatch(/keep only 1 of the reachable .* the profile single/);
    await given().node('cp2').kill();
    given().clusterFile({ profiles: ['single'], nodes: { cp2: null, cp3: null } });
    bootstrap(0, 'recover', '--yes');
    expect(await marksOn(given())).toEqual(['a']);
  });
});

describe.runIf(HAS_TOOLS)('a single node', { timeout: TIMEOUT_MS }, () => {
  const given = sharedWorld(1);
  const bootstrap = (status: number, ...args: readonly string[]) => run(given().dir, args, { status });

  test('is not restored successfully while a listed worker stays lost, also if the restore was interrupted', async () => {
    const file = join(given().dir, 'before-w1.db');
    bootstrap(0, 'apply', '--yes');
    bootstrap(0, 'etcd', 'snapshot', '--out', file);
    const worker = await given().host('w1');
    given().clusterFile({ scheduler: { extraArgs: { v: '3' } } });
    bootstrap(0, 'apply', '--yes');
    await worker.kill();
    const restoring = running(given().dir, 'etcd', 'restore', file, '--yes');
    const scheduler = join(given().node('cp1').root, 'etc/kubernetes/manifests/kube-scheduler.yaml');
    await eventually('the control plane stops', () => !existsSync(scheduler), 60);
    await restoring.kill();
    expect(bootstrap(1, 'etcd', 'restore', file, '--yes').stderr).toContain(
      'has lost these nodes, which are unreachable: w1',
    );
  });

  test('is not rolled back to a revision with its old address', async () => {
    await given().move(['cp1']);
    given().clusterFile({ scheduler: { extraArgs: { v: '3' } } });
    const manifests = given().node('cp1').manifests();
    expect(bootstrap(76, 'rollback', '--yes', '--node', 'cp1').stderr).toContain(REFUSAL);
    expect(given().node('cp1').manifests()).toEqual(manifests);
  });
});

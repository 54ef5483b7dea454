import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { HAS_TOOLS, TIMEOUT_MS } from '../../support/rollout-faults.ts';
import { running } from '../../support/running.ts';
import { run, sharedWorld } from '../../world/commands.ts';
import { damage, mark, marksOn } from '../../world/damage.ts';
import { followAdvice } from '../../world/faults/advice.ts';
import { eventually } from '../../world/world.ts';

// @module-tag slow: 120 s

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

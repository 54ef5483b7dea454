import { X509Certificate } from 'node:crypto';
import { readdirSync, readFileSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { runExtension } from '../../support/extension.ts';
import { apply, done, HAS_TOOLS, starts, startsSince, TIMEOUT_MS } from '../../support/rollout-faults.ts';
import { rotate } from '../../support/rotation.ts';
import { running } from '../../support/running.ts';
import { sharedWorld } from '../../world/commands.ts';

// @module-tag slow: 60 s
describe.runIf(HAS_TOOLS)('a node that extends its certificates', { timeout: TIMEOUT_MS }, () => {
  const shared = sharedWorld(1);
  const root = () => shared().node('cp1').root;
  const bootstrap = (...args: readonly string[]) => running(shared().dir, ...args);
  const served = () => new X509Certificate(readFileSync(join(root(), 'etc/kubernetes/pki/apiserver.crt')));
  const daysLeft = () => Math.round((Date.parse(served().validTo) - Date.now()) / 86_400_000);
  const caKeys = () =>
    readdirSync(root(), { recursive: true, encoding: 'utf8' }).filter((path) => /(etcd\/|proxy-)ca\.key$/.test(path));

  const expectProblem = async (text: RegExp) => {
    for (const command of ['status', 'certs check --live']) {
      const run = bootstrap(...command.split(' '));
      expect([(await run.ended).status, run.said()]).toEqual([2, expect.stringMatching(text)]);
    }
  };

  test('gets the keys of the CAs without a restart, and the plan says so', async () => {
    const world = shared();
    expect(await done(apply(world))).toContain('spec.pki.extendOnNodes');
    const before = starts(world);

    world.clusterFile({ pki: { extendOnNodes: true } });
    // a scheduled renewal may come first
    await done(bootstrap('certs', 'renew', '--apply', '--yes'));
    await expectProblem(/lacks\s+the\s+timer/);
    expect(readFileSync(join(world.dir, 'pki/undelivered.json'), 'utf8')).toContain('cp1');

    expect(await done(apply(world))).toMatch(/installs the keys of the etcd CA and the\s+front-proxy CA on cp1/);
    expect([startsSince(world, before), caKeys().length]).toEqual([{}, 4]);
  });

  test('has no drift afterwards, and a change and its rollback keep the certificates', async () => {
    expect(runExtension(root(), 360)).toMatchObject({ status: 0 });
    expect(daysLeft()).toBe(725);
    for (const command of ['plan', 'status', 'certs check --live']) await done(bootstrap(...command.split(' ')));

    await done(apply(shared(), { 'scheduler.extraArgs.v': '3' }));
    await done(bootstrap('rollback', '--yes'));
    await done(apply(shared()));
    expect(daysLeft()).toBe(725);
  });

  test('is reported by `status` and `certs check --live` if its timer fails', async () => {
    const key = join(root(), 'etc/kubernetes/pki/etcd/ca.key');
    renameSync(key, `${key}.away`);
    runExtension(root(), 0);
    renameSync(`${key}.away`, key);

    await expectProblem(/cannot\s+extend\s+its/);
    runExtension(root(), 0);
  });

  test('extends with the new keys after a rotation', async () => {
    await done(rotate(shared(), ['rotate-ca', 'all']));
    expect(daysLeft()).toBe(365);
    expect([runExtension(root(), 360).stderr, daysLeft()]).toEqual([expect.not.stringContaining('cannot'), 725]);
    await done(bootstrap('plan'));
  });

  test('loses the keys of the CAs, also in its revisions, if the field is turned off', async () => {
    shared().clusterFile();
    await done(apply(shared()));
    expect([caKeys(), daysLeft()]).toEqual([[], 365]);
    await done(bootstrap('plan'));
  });
});

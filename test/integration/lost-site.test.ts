import { mkdirSync, readdirSync, readFileSync, renameSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';
import { hasBucketTools, loseSite, sharedBucket } from '../support/bucket.ts';
import { emptyDir } from '../support/cli.ts';
import { HAS_TOOLS, TIMEOUT_MS } from '../support/rollout-faults.ts';
import { running } from '../support/running.ts';
import { run } from '../world/commands.ts';
import { mark, marksOn, reinstall, takeScheduledSnapshot } from '../world/damage.ts';
import type { JsonMap } from '../world/json.ts';
import { startWorld } from '../world/world.ts';

// @module-tag slow: 150 s
describe.runIf(HAS_TOOLS && hasBucketTools())('a bucket that accepts each name once', { timeout: TIMEOUT_MS }, () => {
  const bucket = sharedBucket();

  /** Machines and a cluster directory, whose backups go to this prefix. */
  async function site(prefix: string, nodes: number) {
    const world = await startWorld({ nodes });
    const bootstrap = (status: number, ...args: readonly string[]) =>
      run(world.dir, args, { env: bucket.env(), status });
    bootstrap(0, 'init');
    const etcd = bucket.connect(world, prefix);
    const url = `s3://backups/${prefix}`;
    return {
      world,
      bootstrap,
      url,
      setSpec: (spec: JsonMap = {}) => world.clusterFile({ etcd, ...spec }),
      backUp: () => takeScheduledSnapshot(world.node('cp1')),
      prove: (status: number) =>
        run(emptyDir(), ['recover', '--from', url, '--dry-run'], { env: bucket.env(), status }),
    };
  }

  test('restores a snapshot from the middle of a removal of a control-plane node', async () => {
    const { world, bootstrap, url, setSpec, backUp, prove } = await site('removal', 3);
    setSpec();
    bootstrap(0, 'apply', '--yes');
    await mark(world, 'a');
    setSpec({ profiles: [], nodes: { cp2: null, cp3: null } });
    const removal = running(world.dir, 'apply', '--yes');
    expect(await removal.says(/snapshot of etcd: /), removal.said()).toBe(true);
    await removal.kill();
    backUp();
    await loseSite(world);
    prove(0);
    bootstrap(0, 'recover', '--from', url, '--yes');
    expect(await marksOn(world)).toEqual(['a']);
  });

  test('gets the keys of a rotation before the snapshots that need them, also after it was down', async () => {
    const { world, bootstrap, url, setSpec, backUp, prove } = await site('rotation', 1);
    const SECRETS = '/api/v1/namespaces/default/secrets';
    const metric = () =>
      /^bootstrap_status_directory_uploaded_ok.* (\d)$/m.exec(
        run(world.dir, ['status', '-o', 'prometheus']).stdout,
      )?.[1];
    setSpec({ encryption: { provider: 'secretbox' } });
    bootstrap(0, 'apply', '--yes');
    const body = { apiVersion: 'v1', kind: 'Secret', metadata: { name: 'db' }, data: { a: 'a2VwdA==' } };
    await world.api().request(SECRETS, { method: 'POST', body });
    const before = bucket.list('rotation/directories/');
    expect(metric()).toBe('1');

    bucket.setReachable(false);
    const keys = () => world.node('cp1').manifests();
    const [rotate, unchanged] = [['encryption', 'rotate', '--apply', '--yes'], keys()];
    expect(bootstrap(76, ...rotate).stderr).toMatch(/its new keys are not in the bucket.*--force/s);
    expect(keys()).toEqual(unchanged);
    bootstrap(0, ...rotate, '--force');
    expect([metric(), run(world.dir, ['status']).stdout]).toEqual([
      '0',
      expect.stringMatching(/is\s+not\s+in\s+the\s+bucket/),
    ]);
    bucket.setReachable(true);
    backUp();
    expect(metric()).toBe('1');

    await loseSite(world);
    expect(prove(0).stdout).toContain('can be restored');
    bootstrap(0, 'recover', '--from', url, '--yes');
    expect((await world.api().request(`${SECRETS}/db`)).body).toMatchObject({ data: body.data });

    for (const path of bucket.list('rotation/directories/'))
      if (!before.includes(path)) bucket.s3(path, '-X', 'DELETE');
    expect(prove(76).stderr).toMatch(/key/);
  });

  test('keeps the backups of a lost cluster after a pipeline has created an empty one', async () => {
    const { world, bootstrap, url, setSpec, backUp } = await site('empty', 1);
    const onNode = () => readdirSync(join(world.node('cp1').root, 'var/backups/etcd'));
    setSpec();
    bootstrap(0, 'apply', '--yes');
    await mark(world, 'a');
    backUp();
    const [[kept], real] = [onNode(), bucket.list('empty/')];
    await reinstall(world.node('cp1'));
    expect(bootstrap(76, 'apply', '--yes').stderr).toMatch(/creates a new, empty cluster.*`bootstrap recover`/s);
    bootstrap(0, 'apply', '--yes', '--accept-losses');
    // names have whole seconds
    for (let i = 0; i < 3; i++) await delay(1000).then(backUp);
    expect(bootstrap(0, 'etcd', 'prune', '--older-than', '0s', '--yes').stdout).toMatch(/deleted \d/);
    expect([onNode().length, onNode().includes(kept ?? '')]).toEqual([3, true]);
    expect(bucket.list('empty/')).toEqual(expect.arrayContaining([...real]));
    const { stderr } = bootstrap(76, 'recover', '--from', url, '--yes');
    const [, advice = ''] = /`bootstrap (etcd restore \S+)`/.exec(stderr) ?? [];
    bootstrap(0, ...advice.split(' '), '--yes');
    expect(await marksOn(world)).toEqual(['a']);
  });

  test('has the files of ../common and of a linked pki/, and a damaged snapshot in it is found', async () => {
    const { world, bootstrap, url, setSpec, backUp, prove } = await site('complete', 1);
    const [common, keys] = [join(world.dir, '../common/files'), join(world.dir, '../keys')];
    mkdirSync(common, { recursive: true });
    writeFileSync(join(common, 'motd'), 'hello');
    renameSync(join(world.dir, 'pki'), keys);
    symlinkSync(keys, join(world.dir, 'pki'));
    setSpec({ files: [{ path: '/etc/motd', source: '../common/files/motd' }] });
    bootstrap(0, 'apply', '--yes');
    await mark(world, 'a');
    backUp();
    await loseSite(world);
    bootstrap(0, 'recover', '--from', url, '--yes');
    expect([await marksOn(world), readFileSync(join(common, 'motd'), 'utf8')]).toEqual([['a'], 'hello']);

    const [path = ''] = bucket.list('complete/snapshots/');
    const [changed, file] = [bucket.s3(path).stdout, join(emptyDir(), 'changed')];
    changed.writeUInt8(changed.readUInt8(5000) ^ 1, 5000);
    writeFileSync(file, changed);
    bucket.s3(path, '-T', file);
    expect(prove(1).stderr).toContain('damaged');
  });
});

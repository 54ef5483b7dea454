import { execFileSync } from 'node:child_process';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { emptyDir } from '../support/cli.ts';
import { poolWorld } from '../support/pool-world.ts';
import { needTool } from '../support/tools.ts';

// @module-tag slow: 110 s

const NEWER = /pool1 has newer settings than this checkout/;

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('two checkouts of a pool', { timeout: 300_000 }, () => {
  const world = poolWorld();
  const { api } = world;
  let clock = 0;

  function git(dir: string, ...args: readonly string[]) {
    const date = `${++clock} +0000`;
    const env = { ...process.env, GIT_AUTHOR_DATE: date, GIT_COMMITTER_DATE: date };
    return execFileSync('git', ['-c', 'user.name=ann', '-c', 'user.email=ann@example.com', ...args], {
      cwd: dir,
      env,
      stdio: 'pipe',
    });
  }

  function edit(dir: string, config: object) {
    const file = join(dir, 'cluster.yaml');
    const document = JSON.parse(readFileSync(file, 'utf8'));
    document.spec.kubelet = { config: { ...document.spec.kubelet?.config, ...config } };
    writeFileSync(file, JSON.stringify(document, null, 1));
  }

  function commit(dir: string, config: object) {
    edit(dir, config);
    git(dir, 'commit', '-qm', 'change', 'cluster.yaml');
  }

  function withKeys(dir: string) {
    cpSync(join(api.dir, 'pki'), join(dir, 'pki'), { recursive: true });
    return dir;
  }

  function clone(origin: string, ...options: readonly string[]) {
    const dir = emptyDir();
    git(dir, 'clone', '-q', ...options, `file://${origin}`, '.');
    return withKeys(dir);
  }

  /** A repository whose settings the pool has. */
  async function begin() {
    await world.begin([]);
    clock = Math.floor(Date.now() / 1000) - 86_400;
    await api.send('PATCH', '/api/v1/namespaces/kube-system/configmaps/bootstrap', { data: { 'pool-pool1': null } });
    world.onCall = (name) => world.replaceMachine(name, name);

    const dir = withKeys(emptyDir());
    cpSync(join(api.dir, 'cluster.yaml'), join(dir, 'cluster.yaml'));
    git(dir, 'init', '-qb', 'main');
    git(dir, 'add', 'cluster.yaml');
    commit(dir, { maxPods: 50 });
    await world.generate(dir);
    await world.machines.boot('w1', world.template);
    return dir;
  }

  async function roll(dir: string, expected = 0) {
    const generated = await world.generate(dir);
    expect(NEWER.test(generated)).toBe(expected !== 0);
    return world.run(expected, world.replaceArgs('--skip-work-checks'), dir);
  }

  test('an older one cannot revert it, also with its own commit, and a newer commit can', async () => {
    const ann = await begin();
    const [bob, job] = [clone(ann), clone(ann, '--depth=1')];
    commit(ann, { maxPods: 60 });
    expect(await roll(ann)).toMatch(
      /kubelet settings: from \w{10} to \w{10} from commit \w{8} .* to this checkout: commit \w{8}/,
    );

    expect(await roll(job, 76)).toMatch(NEWER);
    const list = await world.run(0, ['nodes', 'list', '--kubeconfig', join(api.dir, 'admin.conf')], bob);
    expect(list).toMatch(NEWER);
    expect(list).not.toMatch(/outdated|nodes replace/);
    commit(bob, { podPidsLimit: 999 });
    expect(await roll(bob, 76)).toMatch(NEWER);
    expect(world.calls).toEqual(['w1']);

    const beforeRevert = clone(ann);
    git(ann, 'revert', '--no-edit', 'HEAD');
    expect(await roll(clone(ann, '--depth=1'))).toContain('1 worker of pool1 replaced');
    await roll(beforeRevert, 76);
  });

  function commitOtherFile(dir: string) {
    writeFileSync(join(dir, 'README'), String(clock));
    git(dir, 'add', 'README');
    git(dir, 'commit', '-qm', 'readme');
  }

  test('user-data from an experiment, and commits of other files, change nothing', async () => {
    const ann = await begin();
    const bob = clone(ann);
    git(ann, 'checkout', '-qb', 'experiment');
    commit(ann, { maxPods: 99 });
    await world.generate(ann);
    git(ann, 'checkout', '-q', 'main');
    commit(ann, { maxPods: 60 });

    git(ann, 'checkout', '-qb', 'unmerged');
    commitOtherFile(ann);
    await world.generate(ann);
    await roll(ann);
    await roll(bob, 76);

    git(ann, 'checkout', '-q', 'main');
    edit(ann, { maxPods: 70 });
    const carl = clone(ann);
    await roll(ann);
    clock = Math.floor(Date.now() / 1000) + 60;
    commitOtherFile(carl);
    await roll(carl, 76);
  });

  test('a commit that was squashed after it was used still counts, and an abandoned one can be forgotten', async () => {
    const ann = await begin();
    git(ann, 'checkout', '-qb', 'change');
    commit(ann, { maxPods: 60 });
    await roll(ann);
    git(ann, 'checkout', '-q', 'main');
    git(ann, 'merge', '--squash', 'change');
    git(ann, 'commit', '-qm', 'squashed');
    commit(ann, { maxPods: 50 });
    await roll(clone(ann, '--single-branch'));

    git(ann, 'checkout', '-qb', 'experiment');
    commit(ann, { maxPods: 70 });
    await roll(ann);
    git(ann, 'checkout', '-q', 'main');
    const [, patch = ''] =
      /kubectl patch configmap bootstrap -n kube-system -p '(.*?)'/.exec(await roll(ann, 76)) ?? [];
    await api.send('PATCH', '/api/v1/namespaces/kube-system/configmaps/bootstrap', JSON.parse(patch));
    expect(await roll(ann)).toContain('1 worker of pool1 replaced');
  });
});

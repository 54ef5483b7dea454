import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test, vi } from 'vitest';
import { BOOTSTRAP, bootstrap, bootstrapWith, clusterDir, emptyDir, filesOf, snapshot } from '../../support/cli.ts';
import { clusterText, profileText, repository } from '../../support/repository.ts';

const flag = (v: number) => ({ scheduler: { extraArgs: { v } } });
const which = (program: string) => execFileSync('sh', ['-c', `command -v ${program}`], { encoding: 'utf8' }).trim();

test.each([
  ['--output=x', 'not a git revision'],
  ['', 'not a git revision'],
  ['nowhere', 'has no such commit'],
  ['HEAD:cluster.yaml', 'has no such commit'],
  ['HEAD..main', 'has no such commit'],
  ['^HEAD', 'has no such commit'],
])('the revision "%s" is a usage error', (revision, message) => {
  const { root } = repository({ 'cluster.yaml': clusterText() });
  expect(bootstrap(root, 'plan', `--base=${revision}`)).toMatchObject({
    status: 64,
    stderr: expect.stringContaining(message),
  });
});

test('reports a directory outside of a repository, and a missing git', () => {
  const outside = bootstrap(clusterDir(clusterText()), 'plan', '--base', 'HEAD');
  expect(outside).toMatchObject({ status: 64, stderr: expect.stringContaining('. is not in a git repository') });

  const PATH = emptyDir();
  symlinkSync(which('env'), join(PATH, 'env'));
  const ran = bootstrapWith({ PATH }, repository({ 'cluster.yaml': clusterText() }).root, 'plan', '--base', 'HEAD');
  expect(ran).toMatchObject({ status: 1, stderr: expect.stringContaining('--base needs git') });
});

test.each([
  ['shallow', '--depth=1', 64],
  ['partial', '--filter=blob:none', 1],
])('fetches nothing in a %s clone, and its advice works', (_, option, status) => {
  const repo = repository({ 'cluster.yaml': clusterText(flag(2)) });
  repo.commit({ 'cluster.yaml': clusterText(flag(4)) });
  repo.git('config', 'uploadpack.allowFilter', 'true');
  const clone = repo.clone(option);
  const before = snapshot(clone);

  const ran = bootstrap(clone, 'plan', '--base', 'HEAD~1');
  expect([ran.status, snapshot(clone)]).toEqual([status, before]);
  const [, advice = 'false'] = /`(git [^`]+)`/.exec(ran.stderr) ?? [];
  execFileSync('sh', ['-c', advice], { cwd: clone, stdio: 'pipe', env: { ...process.env, GIT_NO_LAZY_FETCH: '0' } });
  expect(bootstrap(clone, 'plan', '--base', 'HEAD~1').stdout).toContain('--v: 2 → 4');
});

test('runs no program that the repository or the cluster file names', () => {
  const files = [{ path: '/etc/a', source: 'a' }];
  const repo = repository({
    'cluster.yaml': clusterText({
      files,
      charts: [{ name: 'a', namespace: 'a', chart: 'oci://127.0.0.1:1/a', version: '1.0.0' }],
    }),
    '.gitattributes': '* filter=x diff=x\n',
    '.gitignore': '/a\n',
  });
  const bin = emptyDir();
  const marker = join(bin, 'ran');
  for (const name of ['hook', 'helm', 'ssh', 'age'])
    writeFileSync(join(bin, name), `#!/bin/sh\ntouch ${marker}\n`, { mode: 0o755 });
  for (const key of ['core.fsmonitor', 'filter.x.clean', 'filter.x.smudge', 'diff.x.textconv', 'core.pager'])
    repo.git('config', key, join(bin, 'hook'));

  const env = { PATH: `${bin}:${process.env['PATH']}` };
  const ran = bootstrapWith(env, repo.root, 'plan', '--base', 'HEAD', '--set', 'spec.scheduler.extraArgs.v=4');
  expect([ran.status, existsSync(marker)], ran.stderr).toEqual([2, false]);
});

test('follows links of the revision within the repository, and no others', () => {
  const repo = repository({
    'cluster.yaml': clusterText({ files: [{ path: '/etc/a', source: 'a' }] }),
    'texts/a': 'one\n',
  });
  symlinkSync('texts/a', join(repo.root, 'a'));
  repo.commit();
  expect(repo.plan().status).toBe(0);
  repo.write({ 'texts/a': 'two\n' });
  expect(repo.plan().stdout).toMatch(/-one\n +\+two/);

  const outside = join(emptyDir(), 'private');
  writeFileSync(outside, 'hunter2\n');
  rmSync(join(repo.root, 'a'));
  symlinkSync(outside, join(repo.root, 'a'));
  repo.commit();
  rmSync(join(repo.root, 'a'));
  repo.write({ a: 'three\n' });
  const { status, stdout } = repo.plan('--verbose');
  expect([status, stdout]).toEqual([2, expect.stringContaining('a is a link that leads out of the repository')]);
  expect(stdout).not.toContain('hunter2');
});

test('compares a tracked file, even if an ignore rule matches it', () => {
  const repo = repository({ 'cluster.yaml': clusterText(), '.gitignore': 'secret*\n' });
  repo.write({ 'addons/secret-store.yaml': '{apiVersion: v1, kind: Namespace, metadata: {name: a}}' });
  expect(repo.plan().status).toBe(0);
  repo.git('add', '--force', 'addons');
  expect(repo.plan()).toMatchObject({ status: 2, stdout: expect.stringContaining('+ Namespace a') });
});

test.each([[[]], [['--trust-cluster-file']]])('does not compare a profile by absolute path with itself: %j', (args) => {
  const repo = repository({ 'acme.yaml': profileText(flag(2)) });
  repo.commit({ 'cluster.yaml': clusterText({ profiles: [join(repo.root, 'acme.yaml')] }) });
  repo.write({ 'acme.yaml': profileText(flag(4)) });
  expect(repo.plan(...args)).toMatchObject({ status: 2, stdout: expect.stringMatching(/make\s+it\s+relative/) });
});

test('reads a submodule at its commit of the revision', () => {
  const shared = repository({ 'acme.yaml': profileText(flag(2)) });
  const repo = repository({ 'cluster.yaml': clusterText({ profiles: ['./shared/acme.yaml'] }) });
  repo.git('submodule', 'add', '-q', shared.root, 'shared');
  repo.commit();
  shared.commit({ 'acme.yaml': profileText(flag(4)) });
  repo.git('-C', 'shared', 'pull', '-q');
  expect(repo.plan().stdout).toContain('--v: 2 → 4');

  const withoutSubmodule = bootstrap(repo.clone(), 'plan', '--base', 'HEAD');
  expect(withoutSubmodule).toMatchObject({ status: 1, stderr: expect.stringContaining('git submodule update --init') });
});

test('copies only the files of the cluster, without secrets, and removes them on Ctrl-C', async () => {
  const files = [
    { path: '/etc/key', source: 'key' },
    { path: '/etc/token', source: 'token', sensitive: true },
  ];
  const repo = repository({
    'cluster.yaml': clusterText({ files: [...files, { path: '/etc/old', source: 'old' }] }),
    '.gitignore': '/old\n',
    key: '-----BEGIN PRIVATE KEY-----\nhunter2\n',
    token: 'hunter2',
    'other/large': 'x',
  });
  repo.write({ 'cluster.yaml': clusterText({ files }), old: 'hunter2' });

  // git is asked about `old` while the copy exists
  const bin = emptyDir();
  const script = `#!/bin/sh\ncase "$*" in *check-ignore*) touch ${bin}/asked; exec sleep 100 ;; esac\nexec ${which('git')} "$@"\n`;
  writeFileSync(join(bin, 'git'), script, { mode: 0o755 });
  const temp = emptyDir();
  const env = { ...process.env, PATH: `${bin}:${process.env['PATH']}`, XDG_RUNTIME_DIR: temp };
  const child = spawn(process.execPath, [BOOTSTRAP, 'plan', '--base', 'HEAD'], {
    cwd: repo.root,
    env,
    stdio: 'ignore',
  });
  const exited = once(child, 'exit');
  await vi.waitUntil(() => existsSync(join(bin, 'asked')), { timeout: 60_000 });

  const copied = filesOf(temp);
  const texts = copied.map((path) => readFileSync(join(temp, path), 'utf8'));
  child.kill('SIGINT');
  expect(copied.map((path) => path.split('/').at(-1))).toEqual(['cluster.yaml', 'key', 'token']);
  expect(texts.join()).not.toContain('hunter2');
  expect([(await exited)[0], readdirSync(temp)]).toEqual([130, []]);
}, 90_000);

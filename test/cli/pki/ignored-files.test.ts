import { appendFileSync, mkdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { openCluster } from '../../../src/cli/workspace.ts';
import { bootstrap, clusterDir, inGit } from '../../support/cli.ts';
import { newClusterText, profileText, repository, THREE_NODES } from '../../support/repository.ts';

// @module-tag slow: 6 s

const TOKENS = 'Hq4vXw82LmT7zKe5,ann,1\n';
const ADDON = 'apiVersion: v1\nkind: Secret\nmetadata: {name: cloud, namespace: kube-system}\nstringData: {token: a}\n';
const text = (spec: object = {}) => newClusterText({ nodes: THREE_NODES.slice(0, 1), ...spec });
const tokens = (more = {}) => ({ files: [{ path: '/etc/tokens.csv', source: 'files/tokens.csv', ...more }] });

function printedBy(dir: string, ...args: readonly string[]) {
  const { status, stdout, stderr } = bootstrap(dir, ...args);
  expect(status, stderr).toBe(0);
  return stdout + stderr;
}

/** A committed cluster with unencrypted keys. */
function cluster(spec: object = {}, files: Record<string, string> = {}) {
  const repo = repository({ 'cluster.yaml': text(spec), ...files });
  printedBy(repo.root, 'init');
  repo.commit();
  const staged = () => {
    repo.git('add', '-A');
    return repo.git('ls-files').split('\n');
  };
  return { ...repo, staged, mode: (path: string) => statSync(join(repo.root, 'nodes/cp1', path)).mode & 0o777 };
}

describe('a file in a format for credentials', () => {
  test.for<[object, number, boolean]>([
    [{}, 0o600, false],
    [{ mode: '0640' }, 0o640, false],
    [{ sensitive: false }, 0o644, true],
  ])('with %j gets the mode %i; staged: %s', ([fields, expected, isStaged]) => {
    const { root, write, staged, mode } = cluster();
    write({ 'cluster.yaml': text(tokens(fields)), 'files/tokens.csv': TOKENS });
    expect(printedBy(root, 'render').includes('files/tokens.csv is secret')).toBe(!isStaged);
    printedBy(root, 'render');
    expect([mode('etc/tokens.csv'), staged().includes('files/tokens.csv')]).toEqual([expected, isStaged]);
  });

  test('keeps its mode and its place in git if it was there before, and no preview shows it', () => {
    const { root, write, staged, mode, plan, commit } = cluster(tokens(), { 'files/tokens.csv': '# none yet\n' });
    write({ 'files/tokens.csv': TOKENS });
    const outputs = [
      printedBy(root, 'render', '--dry-run'),
      plan('--verbose').stdout,
      printedBy(root, 'render'),
      printedBy(root, 'render'),
    ];
    expect([mode('etc/tokens.csv'), staged()]).toEqual([0o644, expect.arrayContaining(['files/tokens.csv'])]);

    commit();
    write({ 'files/tokens.csv': '# none left\n' });
    outputs.push(printedBy(root, 'render', '--dry-run'), plan('--verbose').stdout);
    expect(outputs.join()).not.toContain('Hq4vXw82LmT7zKe5');
  });

  test('is staged as soon as it has `sensitive: false`', () => {
    const { root, write, staged } = cluster();
    for (const fields of [{}, { sensitive: false }]) {
      write({ 'cluster.yaml': text(tokens(fields)), 'files/tokens.csv': TOKENS });
      printedBy(root, 'render');
    }
    expect(staged()).toContain('files/tokens.csv');
  });

  test('stays private in each run if a template has it', () => {
    const { root, write, mode } = cluster();
    const spec = { files: [{ path: '/etc/a', source: 'files/a.hbs' }], values: { word: 'hunter' } };
    write({ 'cluster.yaml': text(spec), 'templates/files/a.hbs': 'password = {{word values.word}}\n' });
    for (const _ of [1, 2]) {
      printedBy(root, 'render');
      expect(mode('etc/a')).toBe(0o600);
    }
  });
});

test('git never ignores the cluster file or a profile, even if a node gets a copy', () => {
  const { root, write, staged } = cluster();
  const files = ['cluster.yaml', 'profiles/team.yaml'].map((source, i) => ({
    path: `/etc/copy${i}`,
    source,
    sensitive: true,
  }));
  write({
    'cluster.yaml': text({ profiles: ['team'], files }),
    'profiles/team.yaml': profileText({ values: { password: 'Hq4vXw82LmT7' } }),
  });
  printedBy(root, 'render');
  expect(staged()).toContain('profiles/team.yaml');
  expect(readFileSync(join(root, '.gitignore'), 'utf8')).not.toMatch(/cluster\.yaml|team\.yaml/);
});

test('secret files stay out of a repository that is created later, and are named once', () => {
  const dir = clusterDir(text(tokens()));
  for (const [path, content] of Object.entries({ 'files/tokens.csv': TOKENS, 'addons/cloud.yaml': ADDON })) {
    mkdirSync(join(dir, path, '..'));
    writeFileSync(join(dir, path), content);
  }
  expect(printedBy(dir, 'init')).toContain('addons/cloud.yaml is secret');
  expect(printedBy(dir, 'render')).not.toContain('is secret');
  expect(inGit(dir).filter((path) => /^(?:files|addons)\//.test(path))).toEqual([]);
});

describe('an addon that git ignores', () => {
  test('is missed in a clone, which prunes nothing until the line is removed', async () => {
    const { root, write, commit, clone } = cluster();
    write({ 'addons/05 cloud.yaml': ADDON });
    printedBy(root, 'render');
    commit();
    const copy = clone();
    renameSync(join(root, 'pki'), join(copy, 'pki'));
    const prunes = async () =>
      (await openCluster({ dir: copy, prune: true, quiet: true })).config.prunes('Secret kube-system/cloud');

    expect(printedBy(copy, 'config', 'validate')).toContain('addons/05 cloud.yaml is missing here');
    await expect(prunes()).rejects.toMatchObject({ code: 'refused' });

    const gitignore = join(copy, '.gitignore');
    writeFileSync(gitignore, readFileSync(gitignore, 'utf8').replace(/^.*addons.*\n/gm, ''));
    expect(await prunes()).toBe(true);
  });

  test('can be deleted and pruned in the checkout that has it, and then in its clones', async () => {
    const { root, write, commit, clone } = cluster();
    write({ 'addons/cloud.yaml': ADDON });
    printedBy(root, 'render');
    commit();
    rmSync(join(root, 'addons/cloud.yaml'));
    expect((await openCluster({ dir: root, prune: true })).config.prunes('Secret kube-system/cloud')).toBe(true);

    printedBy(root, 'render');
    commit();
    expect(printedBy(clone(), 'config', 'validate')).not.toContain('missing');
  });

  test('is still named, and missed in a clone, after it has lost its Secret', () => {
    const { root, write, commit, clone, git } = cluster();
    for (const addon of [ADDON, ADDON.replace('Secret', 'ConfigMap').replace(/stringData.*/, '')]) {
      write({ 'addons/cloud.yaml': addon });
      expect(printedBy(root, 'render')).toContain('so clones lack it');
    }
    commit();
    expect(printedBy(clone(), 'config', 'validate')).toContain('is missing here');

    git('add', '--force', 'addons/cloud.yaml');
    expect(printedBy(root, 'render')).not.toContain('clones');
  });

  test('stays out if a new Secret joins a committed object that only has a password', () => {
    const other = 'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, namespace: b}\ndata: {password: changeme}\n';
    const { root, write, staged } = cluster({}, { 'addons/a.yaml': other });
    rmSync(join(root, 'addons/a.yaml'));
    write({ 'addons/b.yaml': `${other}---\n${ADDON}` });
    printedBy(root, 'render');
    expect(staged()).not.toContain('addons/b.yaml');
  });

  test('is committed with a ! line', () => {
    const { root, write, staged } = cluster();
    write({ 'addons/cloud.yaml': ADDON });
    printedBy(root, 'render');
    appendFileSync(join(root, '.gitignore'), '!/addons/cloud.yaml\n');
    printedBy(root, 'render');
    expect(staged()).toContain('addons/cloud.yaml');
  });

  test('can be in common/', () => {
    const { root, write, git } = repository({ 'a/cluster.yaml': text() });
    write({ 'common/addons/cloud.yaml': ADDON });
    expect(printedBy(join(root, 'a'), 'init')).toContain('move it to addons/cloud.yaml');
    git('add', '-A');
    expect(git('ls-files', 'common')).toBe('common/.gitignore');
  });
});

import { execSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { BOOTSTRAP, bootstrapWith, emptyDir } from '../../support/cli.ts';
import { unprotectedFile } from '../../support/spec.ts';
import { needTool } from '../../support/tools.ts';

// @module-tag slow: 30 s

const identity = { BOOTSTRAP_AGE_IDENTITY: (await newIdentity()).secret.reveal() };
const SPEC = 'nodes: [{name: cp1, addresses: [10.0.0.11]}]';
const WITH_WORKER = SPEC.replace(']}]', ']}, {name: w1, role: worker, addresses: [10.0.0.21]}]');
const WARNING = 'git does not have';

const REMOVED = 'git can now stage keys';
const IN_PLAIN_TEXT = 'in plain text, because this clone lacks the filter';

const KEY_RULES = ['pki/**/*.key', 'pki/**/*.token', 'pki/**/*.login'];
const ALL_RULES = [
  ...KEY_RULES,
  'nodes/*/etc/kubernetes/**/*.key',
  'nodes/*/etc/kubernetes/**/encryption/config.yaml',
  'nodes/*/etc/kubernetes/admin.conf',
  'nodes/*/etc/kubernetes/backup/login',
  'nodes/*/etc/containerd/bootstrap/20-logins.toml',
  ...['snapshots/**/*.db', 'admin.conf', 'super-admin.conf', 'serve/', '**/.*.tmp-*'],
];
const HEADING = '# added by bootstrap: files with unencrypted keys';

/** A repository with a commit, and a cluster file in `prod/`. The commands run in that folder. */
function repository(setup = 'true') {
  const dir = join(emptyDir(), 'prod');
  mkdirSync(dir);
  const sh = (command: string) => execSync(command, { cwd: dir, encoding: 'utf8', stdio: 'pipe' });
  const write = (path: string, ...lines: string[]) => writeFileSync(join(dir, path), `${lines.join('\n')}\n`);
  const run = (command: string, env = {}) => {
    const { status, stderr } = bootstrapWith({ ...identity, ...env }, dir, ...command.split(' '));
    expect(status, stderr).toBe(0);
    return stderr.replace(/\s+/g, ' ');
  };
  const staged = () => sh('git add -A :/ && git ls-files').split('\n');
  const plainKeys = () => sh("git add -A :/ && git grep --cached -laE 'PRIVATE KEY|client-key-data' || test $? = 1");

  sh('git init -q .. && git config user.name a && git config user.email a@example.com');
  sh(`${setup} && git add -A :/ && git commit -qm first --allow-empty`);
  write('cluster.yaml', unprotectedFile(SPEC));
  return { dir, sh, write, run, staged, plainKeys };
}

/** Leaves the rules that the previous release wrote for unencrypted keys. */
function withEarlierRules({ write, run }: ReturnType<typeof repository>): void {
  run('init');
  const folders = ['/pki/', '/nodes/', '/admin.conf', '/super-admin.conf'];
  write('.gitignore', '# made by bootstrap init: keys', ...folders, ...ALL_RULES.slice(0, 9));
  write('../.git/info/exclude', 'mine', HEADING, ...ALL_RULES.map((rule) => `/prod/${rule}`));
  write('nodes/.gitignore', '# added by bootstrap while this folder contains unencrypted keys', '*');
}

describe.skipIf(!needTool('git-crypt'))('with git-crypt', () => {
  const filter = (pattern: string) => `git-crypt init && echo '${pattern} filter=git-crypt' >.gitattributes`;

  test.each(['pki/**', '**'])('for %s, git gets the keys of a new cluster, and only encrypted', (pattern) => {
    const { run, staged, plainKeys } = repository(`${filter(pattern)} && echo '.git* !filter' >>.gitattributes`);
    expect(run('init')).not.toContain(WARNING);
    expect(staged()).toEqual(expect.arrayContaining(['pki/ca.key', 'pki/sa.key', 'pki/etcd/ca.key']));
    expect(plainKeys()).toBe('');
  });

  test('for only some secrets, `init` names the line to remove, and that is enough', () => {
    const { sh, write, run, staged, plainKeys } = repository(filter('*.key'));
    expect(run('init')).toMatch(/git does not have .* prod\/\.gitignore:5 ignores \/pki\//);
    write('pki/s3.login', 'user:password');
    sh('sed -i 5d .gitignore');
    expect(staged()).toContain('pki/ca.key');
    expect(run('render')).toContain(`${WARNING} pki/s3.login`);
    expect(staged()).not.toContain('pki/s3.login');
    expect(plainKeys()).toBe('');
  });

  test('for only some secrets, a script that deletes all lines with `pki` commits the keys, and a new login is reported', () => {
    const { sh, run, staged, plainKeys } = repository(filter('*.key'));
    run('init');
    sh('sed -i /pki/d .gitignore');
    expect(staged()).toContain('pki/ca.key');
    expect(plainKeys()).toBe('');

    const output = sh(`echo password | node ${BOOTSTRAP} images login harbor --username pull 2>&1`);
    expect(output).toContain(`${WARNING} pki/registries/harbor.login`);
    expect(staged().join()).not.toContain('.login');
  });

  test('a locked clone gets no new keys, and the advice works', () => {
    const { dir, sh, run, plainKeys } = repository(filter('pki/**'));
    run('init');
    sh('git add -A && git commit -qm cluster && git-crypt export-key ../.git/key && git-crypt lock');
    for (const command of ['certs rotate-ca etcd', 'pki encrypt', 'render']) {
      const { status, stderr } = bootstrapWith(identity, dir, ...command.split(' '));
      expect(stderr).toContain('run `git-crypt unlock` first');
      expect(status).toBe(1);
      expect(sh('git status --porcelain')).toBe('');
    }
    sh('git-crypt unlock ../.git/key');
    run('certs rotate-ca etcd');
    expect(plainKeys()).toBe('');
  });

  test('a clone without the filter is warned if it has plain keys', () => {
    const { sh, run } = repository(filter('pki/**'));
    expect(run('init')).not.toContain(IN_PLAIN_TEXT);
    sh('git config --remove-section filter.git-crypt');
    expect(run('render')).toContain(IN_PLAIN_TEXT);
  });

  test('on one branch, `/pki/` stays, and protects the keys on the others', () => {
    const { sh, run, plainKeys } = repository();
    run('init');
    sh('git add -A && git commit -qm cluster && git checkout -qb crypt');
    sh(`${filter('pki/**')} && git add -A && git commit -qm filter`);
    expect(run('render')).toMatch(/git does not have .* ignores \/pki\//);
    expect(sh('git status --porcelain')).toBe('');
    sh('git checkout -q -');
    expect(plainKeys()).toBe('');
    sh('git checkout -q HEAD^');
    expect(plainKeys()).toBe('');
  });

  test('a command adds the keys that the previous release has left out of a commit', () => {
    const repo = repository(filter('pki/**'));
    withEarlierRules(repo);
    repo.sh("sed -i '/^.pki.$/d' .gitignore");
    expect(repo.staged()).not.toContain('pki/ca.key');
    expect(repo.run('render')).not.toContain(WARNING);
    expect(repo.staged()).toContain('pki/ca.key');
    expect(repo.plainKeys()).toBe('');
    expect(repo.sh('cat ../.git/info/exclude')).toMatch(/^mine\n/);
  });
});

describe('a choice in .gitignore wins', () => {
  test('immediately with `!/pki/`, and `init` keeps it', () => {
    const { sh, run, staged } = repository();
    run('init');
    sh("echo '!/pki/' >>.gitignore");
    expect(staged()).toContain('pki/ca.key');
    sh('git reset -q');
    run('init');
    expect(staged()).toContain('pki/ca.key');
    expect(staged().join()).not.toMatch(/admin\.conf|,nodes\//);
  });

  test('after a command if the lines were removed; before it, git gets no certificates without keys', () => {
    const { sh, run, staged } = repository();
    run('init');
    sh("sed -i '/^.pki.$/d; /^.nodes.$/d' .gitignore");
    expect(staged().join()).not.toContain('pki/');
    expect(run('init')).not.toContain(WARNING);
    expect(staged()).toEqual(expect.arrayContaining(['pki/ca.key', 'nodes/cp1/etc/kubernetes/manifests/etcd.yaml']));
  });

  test.each(["echo '!/pki/' >>.gitignore", 'sed -i /pki/d .gitignore', "sed -i '/pki/d; /nodes/d' .gitignore"])(
    'over earlier rules: %s',
    (edit) => {
      const repo = repository();
      withEarlierRules(repo);
      repo.sh(edit);
      const output = repo.run('render');
      expect(output).not.toContain(WARNING);
      expect(output).toContain(REMOVED);
      expect(repo.staged()).toContain('pki/ca.key');
    },
  );

  test.each(["echo '!/nodes/' >>.gitignore", 'sed -i /nodes/d .gitignore'])('for nodes/, without keys: %s', (edit) => {
    const repo = repository();
    withEarlierRules(repo);
    repo.sh(edit);
    repo.write('cluster.yaml', unprotectedFile(WITH_WORKER));
    repo.run('render');
    expect(repo.staged()).toContain('nodes/w1/var/lib/kubelet/config.yaml');
    expect(repo.plainKeys()).toBe('');
  });
});

describe('without a choice, the keys are protected', () => {
  test.each([
    ['nothing', 'true'],
    ['Git LFS', "echo '*.key filter=lfs' >.gitattributes"],
    ['a formatter', "git config filter.trim.clean cat && echo '* filter=trim' >.gitattributes"],
    ['a list of allowed files', "printf '*\\n!*/\\n!*.yaml\\n!.gitignore\\n' >../.gitignore"],
  ])('from a stash in a repository with %s', (_, setup) => {
    const { sh, run, plainKeys } = repository(setup);
    expect(run('init')).not.toContain(WARNING);
    expect(plainKeys()).toBe('');
    sh('git stash -qu');
    expect(plainKeys()).toBe('');
  });

  test.each(['pki/**', '*.key'])('if this clone lacks the filter for %s, until the user removes `/pki/`', (pattern) => {
    const { sh, run, staged, plainKeys } = repository(`echo '${pattern} filter=git-crypt' >.gitattributes`);
    expect(run('init')).toContain(WARNING);
    expect(plainKeys()).toBe('');
    sh('git commit -qm cluster && git checkout -q HEAD^');
    expect(plainKeys()).toBe('');
    sh('git checkout -q - && sed -i /pki/d .gitignore');
    expect(staged()).toContain('pki/ca.key');
  });

  test('if earlier rules have let git have only the certificates, with a warning whose advice works', () => {
    const repo = repository();
    withEarlierRules(repo);
    repo.sh("echo '!/pki/' >>.gitignore && git add -A && git commit -qm cluster");
    const warning = repo.run('render');
    expect(warning).toContain(WARNING);
    expect(repo.plainKeys()).toBe('');

    const [, first, second] = /run `([^`]+)` and `([^`]+)`/.exec(warning) ?? [];
    repo.sh(`${first} && ${second}`);
    expect(repo.run('render')).toContain(REMOVED);
    repo.run('certs rotate-ca etcd');
    expect(repo.staged()).toContain('pki/rotation/new/etcd/ca.key');
  });

  test('if the team commits only the certificates', () => {
    const { sh, run, staged, plainKeys } = repository();
    run('init');
    sh("printf '!/pki/\\n*.key\\n' >>.gitignore");
    expect(run('render')).not.toContain(WARNING);
    expect(staged()).toContain('pki/ca.crt');
    sh('rm .gitignore');
    expect(plainKeys()).toBe('');
  });

  test.each([
    ['is missing', 'rm .gitignore'],
    ['is from before `init`', "echo '*.swp' >.gitignore"],
    ['has the rules for encrypted keys', "printf '# made by bootstrap init\\n/admin.conf\\n' >.gitignore"],
  ])('if .gitignore %s, with a warning whose advice works', (_, change) => {
    const { sh, run, staged, plainKeys } = repository();
    run('init');
    sh(change);
    const warning = run('render');
    expect(warning).toContain(WARNING);
    expect(plainKeys()).toBe('');

    const [, first, second] = /run `([^`]+)` and `([^`]+)`/.exec(warning) ?? [];
    sh(`${first} && ${second}`);
    expect(run('certs rotate-ca etcd')).not.toContain(WARNING);
    expect(staged()).toContain('pki/rotation/new/etcd/ca.key');
  });

  test('after `pki decrypt`, although `!` lines include the encrypted folders', () => {
    const { sh, run, plainKeys } = repository();
    run('pki encrypt');
    run('init');
    sh("printf '!/pki/\\n!/nodes/\\n' >>.gitignore && git add -A && git commit -qm cluster");
    run('pki decrypt');
    expect(plainKeys()).toBe('');
    sh('git checkout HEAD -- .gitignore');
    run('render');
    expect(plainKeys()).toBe('');
  });
});

test('in a hook of a linked work tree, the rules apply only to the cluster directory', () => {
  const { dir, sh, run } = repository();
  run('init');
  const linked = emptyDir();
  sh(`git add -A && git commit -qm cluster && git worktree add -q --detach ${linked} && cp -r pki ${linked}/prod`);

  const GIT_DIR = sh(`git -C ${linked} rev-parse --absolute-git-dir`).trim();
  run(`render --dir ${linked}/prod`, { GIT_DIR, GIT_INDEX_FILE: join(GIT_DIR, 'index') });
  expect(sh(`git -C ${dir}/.. check-ignore serve/main.go admin.conf || true`)).toBe('');
  expect(sh('cat ../.git/info/exclude')).toContain('/prod/pki/');
});

test('`render` removes the rules for whole folders that `pki encrypt` of the previous release leaves', () => {
  const { sh, run, staged } = repository();
  run('init');
  sh('cp ../.git/info/exclude ../.git/before');
  run('pki encrypt');
  sh('cp ../.git/before ../.git/info/exclude');
  run('render');
  expect(staged()).toEqual(expect.arrayContaining(['pki/ca.key.age', 'nodes/cp1/etc/kubernetes/manifests/etcd.yaml']));
});

test('`render` warns if a stash has restored the rule that keeps encrypted keys out of git', () => {
  const { sh, run, staged } = repository();
  run('init');
  sh('git add -A && git commit -qm cluster');
  expect(run('pki encrypt')).not.toContain(WARNING);
  sh('git stash -q');
  const [, line] = /git does not have .*\.key\.age.*\.gitignore:(\d+) .* remove that line/.exec(run('render')) ?? [];
  sh(`sed -i ${line}d .gitignore`);
  expect(run('render')).not.toContain(WARNING);
  expect(staged()).toContain('pki/ca.key.age');
});

test('a work tree with unencrypted keys does not hide the encrypted ones of another', () => {
  const { sh, run, plainKeys } = repository();
  run('init');
  const linked = emptyDir();
  sh(`git add -A && git commit -qm cluster && git worktree add -q --detach ${linked} && cp -r pki ${linked}/prod`);
  run(`pki encrypt --dir ${linked}/prod`);
  run('render');
  expect(sh(`git -C ${linked} status --porcelain -uall`)).toContain('pki/ca.key.age');
  expect(plainKeys()).toBe('');
});

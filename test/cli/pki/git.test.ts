import { execFileSync, execSync } from 'node:child_process';
import { appendFileSync, existsSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { holdsKey } from '../../../src/util/secret.ts';
import { bootstrapWith, emptyDir, filesOf, type Ran } from '../../support/cli.ts';
import { unprotectedFile } from '../../support/spec.ts';

// @module-tag slow: 20 s

const env = { BOOTSTRAP_AGE_IDENTITY: (await newIdentity()).secret.reveal() };
const bob = await newIdentity();
const PASSWORD = 'correct horse';
const SPEC = `nodes: [{name: cp1, addresses: [10.0.0.11]}]
files: [{path: /etc/own.conf, content: ${PASSWORD}, sensitive: true}]`;

/** The rules of release 0.4 for encrypted keys. */
const EARLIER_RULES = '# made by bootstrap init: keys\n/admin.conf\n/super-admin.conf\n/serve/\n/.bootstrap*\n*.swp\n';

const git = (dir: string, ...words: readonly string[]) =>
  execFileSync('git', ['-c', 'user.name=a', '-c', 'user.email=a@example.com', ...words], {
    cwd: dir,
    encoding: 'utf8',
    stdio: 'pipe',
  });

function run(dir: string, command: string, status = 0): Ran {
  const ran = bootstrapWith(env, dir, ...command.split(' '));
  expect(ran.status, ran.stdout + ran.stderr).toBe(status);
  return ran;
}

function commit(dir: string): void {
  git(dir, 'add', '-A');
  git(dir, 'commit', '-qm', 'change');
}

function write(dir: string, path: string, text: string): void {
  mkdirSync(dirname(join(dir, path)), { recursive: true });
  writeFileSync(join(dir, path), text);
}

/** A committed cluster directory, in a folder of its repository whose name is special in ignore rules. The branch `empty` lacks it. */
function committed({ encrypted = true, rules = '' } = {}): string {
  const repository = emptyDir();
  git(repository, 'init', '-q');
  git(repository, 'commit', '-qm', 'empty', '--allow-empty');
  git(repository, 'branch', 'empty');

  const dir = join(repository, 'prod [1]');
  write(dir, 'cluster.yaml', unprotectedFile(SPEC));
  if (encrypted) run(dir, 'pki encrypt');
  run(dir, 'init');
  if (rules) {
    write(dir, '.gitignore', rules);
    write(repository, '.git/info/exclude', 'mine');
  }
  commit(dir);
  return dir;
}

/** The files with secrets that `git add -A` stages. */
function stagedSecrets(dir: string): readonly string[] {
  git(dir, 'add', '-A');
  return git(dir, 'ls-files', '-z', ':/')
    .split('\0')
    .filter((path) => path && path !== 'cluster.yaml')
    .filter((path) => {
      const text = git(dir, 'show', `:./${path}`);
      return holdsKey(text) || text.includes(PASSWORD) || /\.(key|token|login)$/.test(path);
    });
}

describe('git stages no unencrypted secret', () => {
  test.each(['restore .', 'stash', 'stash --include-untracked', 'checkout --force empty'])(
    'after `pki decrypt` and `git %s`, with the .gitignore of an earlier release',
    (command) => {
      const dir = committed({ rules: EARLIER_RULES });
      run(dir, 'pki decrypt');
      git(dir, ...command.split(' '));
      expect(existsSync(join(dir, 'pki/ca.key'))).toBe(true);
      expect(stagedSecrets(dir)).toEqual([]);
      expect(readFileSync(join(dir, '../.git/info/exclude'), 'utf8')).toMatch(/^mine\n/);
    },
  );

  test('of a rotation, or in a file that the user has named, after `git restore`', () => {
    const dir = committed({ rules: EARLIER_RULES });
    write(dir, 'addons/secret.yaml', `# ${PASSWORD}\n`);
    write(dir, 'build/.gitignore', '*.o\n');
    run(dir, 'pki encrypt addons/secret.yaml');
    commit(dir);

    run(dir, 'pki decrypt addons/secret.yaml');
    run(dir, 'kubeconfig ann --out ../ann.conf');
    run(dir, 'pki decrypt');
    run(dir, 'user-data --readable --out build');
    run(dir, 'certs rotate-ca etcd');
    git(dir, 'restore', '.');
    expect(existsSync(join(dir, 'pki/rotation/new/etcd/ca.key'))).toBe(true);
    expect(stagedSecrets(dir)).toEqual([]);
  });

  test('in a directory of an earlier release, once a command has run, if a pull brings rules for encrypted keys', () => {
    const dir = committed({ encrypted: false, rules: `/pki/\n/nodes/\n${EARLIER_RULES}` });
    expect(run(dir, 'render').stdout).not.toContain('.gitignore');
    expect(git(dir, 'status', '--porcelain')).toBe('');
    write(dir, '.gitignore', EARLIER_RULES);
    expect(stagedSecrets(dir)).toEqual([]);
  });

  test('after `pki decrypt`, `git restore` and `git mv`', () => {
    const dir = committed();
    run(dir, 'pki decrypt');
    git(dir, 'restore', '.');
    git(dirname(dir), 'mv', 'prod [1]', 'moved');
    expect(stagedSecrets(join(dir, '../moved'))).toEqual([]);
  });

  test('after `pki decrypt` in one work tree, and `init` in another', () => {
    const dir = committed();
    const other = emptyDir();
    git(dir, 'worktree', 'add', '-q', '--detach', other);
    run(dir, 'pki decrypt');
    run(join(other, 'prod [1]'), 'init');
    git(dir, 'restore', '.');
    expect(stagedSecrets(dir)).toEqual([]);
  });

  test('after `pki decrypt` of an earlier release, `git restore` and a command that stops', () => {
    const dir = committed({ rules: EARLIER_RULES });
    run(dir, 'pki decrypt');
    for (const path of ['nodes/.gitignore', '../.git/info/exclude']) rmSync(join(dir, path));
    git(dir, 'restore', '.');
    run(dir, 'render', 76);
    expect(stagedSecrets(dir)).toEqual([]);
  });

  test('in a clone in which no command has run', () => {
    const clone = emptyDir();
    git(clone, 'clone', '-q', dirname(committed()), '.');
    const dir = join(clone, 'prod [1]');
    const paths = ['pki/ca.key', 'pki/pending/a.key', 'pki/a/b.login', 'pki/nodes/cp1/a.token', 'snapshots/a.db'];
    const inNodes = [
      'kubernetes/pki/sa.key',
      'kubernetes/admin.conf',
      'kubernetes/pki/encryption/config.yaml',
      'kubernetes/backup/login',
      'containerd/bootstrap/20-logins.toml',
    ];
    for (const path of [...paths, ...inNodes.map((name) => `nodes/cp1/etc/${name}`)]) write(dir, path, PASSWORD);
    expect(stagedSecrets(dir)).toEqual([]);
  });

  test('in a file that it tracks: `pki decrypt` stops, and its advice works', () => {
    const dir = committed();
    write(dir, 'nodes/cp1/etc/own.conf', 'from before it was secret');
    git(dir, 'add', '--force', 'admin.conf');
    commit(dir);

    const { stderr } = run(dir, 'pki decrypt', 76);
    expect(stderr).toContain('admin.conf and nodes/cp1/etc/own.conf');
    expect(existsSync(join(dir, 'pki/ca.key'))).toBe(false);
    execSync(/`(git rm [^`]+)`/.exec(stderr)?.[1] ?? 'false', { cwd: dir });
    git(dir, 'commit', '-qm', 'untrack');
    run(dir, 'render');
    run(dir, 'pki decrypt');
    expect(stagedSecrets(dir)).toEqual([]);
  });
});

test('git stages a new node once the decrypted files are cleaned up', () => {
  const dir = committed();
  run(dir, 'pki decrypt');
  git(dir, 'restore', '.');
  git(dir, 'clean', '-fdxq');
  write(
    dir,
    'cluster.yaml',
    unprotectedFile(SPEC.replace(']}]', ']}, {name: w1, role: worker, addresses: [10.0.0.21]}]')),
  );
  run(dir, 'render');
  expect(stagedSecrets(dir)).toEqual([]);
  expect(git(dir, 'ls-files', 'nodes/w1')).toContain('kubelet.conf');
});

test('git stages new keys if the team commits unencrypted ones', () => {
  const dir = committed({ encrypted: false });
  write(dir, '.gitignore', `/nodes/\n${EARLIER_RULES}`);
  git(dir, 'add', '--force', 'pki');
  commit(dir);
  run(dir, 'init');
  run(dir, 'certs rotate-ca etcd');
  commit(dir);
  expect(git(dir, 'ls-files', 'pki')).toContain('pki/rotation/new/etcd/ca.key');
  expect(git(dir, 'status', '--porcelain', '--ignored', 'pki')).toBe('');
});

test.each([
  ['pki/ca.key.age', true],
  ['pki/ca.key', false],
  ['pki/sa.key', false],
])('%s is reported as a merge conflict if two branches have created it', (path, encrypted) => {
  const [dir, other] = [committed({ encrypted }), committed({ encrypted })];
  write(dir, 'base', '');
  expect(() => git(dir, 'merge-file', path, 'base', join(other, path))).toThrow();

  const { stderr } = run(dir, 'render', 1);
  expect(stderr).toContain(path);
  expect(stderr).toContain('unresolved merge conflict');
  expect(stderr).not.toContain('damaged');
});

describe('`pki encrypt` after `pki decrypt`', () => {
  test.each([
    ['nothing', () => {}],
    ['a commit', commit],
    ['`git restore`', (dir: string) => void git(dir, 'restore', '.')],
  ])('restores all files byte for byte, with %s in between', (_, between) => {
    const dir = committed();
    const before = git(dir, 'rev-parse', 'HEAD').trim();
    expect(run(dir, 'pki decrypt -q').stderr).toMatch(/git keeps the earlier, encrypted keys.*`bootstrap pki encrypt`/);
    between(dir);
    run(dir, 'pki encrypt');
    git(dir, 'add', '-A');
    expect(git(dir, 'diff', '--cached', '--name-only', before)).toBe('');
  });

  test('does not restore a key that has changed, or a file for other recipients', () => {
    const dir = committed();
    run(dir, 'pki decrypt');
    appendFileSync(join(dir, 'pki/admin.key'), '\n');
    run(dir, 'pki encrypt');
    expect(git(dir, 'diff', '--name-only', '--relative', 'pki')).toBe('pki/admin.key.age\n');

    run(dir, 'pki decrypt');
    run(dir, `pki encrypt --recipient ${bob.recipient}`);
    expect(git(dir, 'diff', '--name-only', 'pki')).toContain('pki/ca.key.age');
    run(dir, 'render');
  });
});

describe('user-data with encrypted keys', () => {
  test('needs no --out for a dry run, which writes nothing', () => {
    const dir = committed();
    expect(run(dir, 'user-data --dry-run').stdout).toContain('cp1');
    expect(existsSync(join(dir, 'user-data'))).toBe(false);
  });

  test('is written to a named directory that git ignores, as `init` and errors suggest', () => {
    const dir = emptyDir();
    git(dir, 'init', '-q');
    write(dir, 'c/cluster.yaml', unprotectedFile(`${SPEC}\npki: {encryption: age}`));
    run(dir, 'pki encrypt --dir c');
    run(dir, /bootstrap (user-data .*)/.exec(run(dir, 'init --dir c').stdout)?.[1] ?? '');
    expect(run(dir, 'user-data --dir c', 76).stderr).toMatch(/`--out c\/user-data`.*--out -/s);

    write(dir, 'mine/.gitignore', '*\n!*.yaml\n');
    run(dir, 'user-data --dir c --out mine');
    run(dir, 'user-data --dir c --out new/seed --secrets fetch --url https://files.example.com/');
    expect(statSync(join(dir, 'new/seed')).mode & 0o777).toBe(0o700);
    expect(filesOf(dir)).toEqual(
      expect.arrayContaining(['c/user-data/cp1.yaml', 'mine/cp1.yaml', 'new/seed/cp1.yaml']),
    );
    expect(git(dir, 'status', '--porcelain', '-uall', 'c/user-data', 'mine', 'new')).toBe('');
  });

  test('is not written where git tracks files, or must not ignore them', () => {
    const dir = committed();
    write(dir, 'docs/notes.md', 'mine');
    commit(dir);
    for (const out of ['.', '..', 'pki', 'pki/new', 'nodes', 'addons', 'docs'])
      expect(run(dir, `user-data --out ${out}`, 76).stderr).toContain('give --out a new directory');
    run(dir, 'user-data --out cluster.yaml/new', 64);
    expect(git(dir, 'status', '--porcelain')).toBe('');
  });

  test("does not hide the user's files from git", () => {
    const dir = committed();
    write(dir, 'terraform/main.tf', '');
    expect(run(dir, 'render --out terraform', 76).stderr).toContain('contains other files');
    run(dir, 'user-data --readable --out terraform');
    expect(stagedSecrets(dir)).toEqual([]);
    expect(git(dir, 'ls-files', 'terraform')).toBe('terraform/.gitignore\nterraform/main.tf\n');
  });

  test('needs no git', () => {
    const dir = committed();
    expect(bootstrapWith({ ...env, PATH: emptyDir() }, dir, 'user-data', '--out', 'seed').status).toBe(0);
    expect(git(dir, 'status', '--porcelain')).toBe('');
  });
});

test('user-data with unencrypted keys replaces no file that git tracks', () => {
  const dir = committed({ encrypted: false });
  write(dir, 'seed/cp1.yaml', 'without secrets');
  commit(dir);
  const { stderr } = run(dir, 'user-data -q --out seed', 76);
  execSync(/`(git rm [^`]+)`/.exec(stderr)?.[1] ?? 'false', { cwd: dir });
  git(dir, 'commit', '-qm', 'untrack');
  run(dir, 'user-data -q --out seed');
  git(dir, 'add', '-A');
  expect(git(dir, 'ls-files', 'seed')).not.toContain('cp1.yaml');
});

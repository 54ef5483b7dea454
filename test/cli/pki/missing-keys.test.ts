import { execSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { bootstrapWith, snapshot } from '../../support/cli.ts';
import { newClusterText, repository, THREE_NODES } from '../../support/repository.ts';

// @module-tag slow: 8 s

const env = { BOOTSTRAP_AGE_IDENTITY: (await newIdentity()).secret.reveal() };

function run(dir: string, command: string, status = 0) {
  const before = snapshot(dir);
  const ran = bootstrapWith(env, dir, ...command.split(' '));
  expect(ran.status, ran.stderr).toBe(status);
  if (status) expect(snapshot(dir)).toEqual(before);
  return ran.stderr;
}

function committed(...commands: readonly string[]) {
  const repo = repository({ 'cluster.yaml': newClusterText({ nodes: THREE_NODES.slice(0, 1) }) });
  for (const command of commands) run(repo.root, command);
  repo.commit();
  return repo;
}

describe('a clone without the keys of its cluster', () => {
  test('gets no new CAs, until the user follows the advice for a new cluster', () => {
    const dir = committed('init').clone();
    run(dir, 'pki encrypt', 76);
    const [, advice = 'false'] = /new cluster here: `(.*)`/.exec(run(dir, 'init', 76)) ?? [];

    execSync(advice, { cwd: dir });
    run(dir, 'init');
    expect(existsSync(join(dir, 'pki/ca.key'))).toBe(true);
  });

  test('is recognized by the version of the last `apply`, even with an empty pki/', () => {
    const dir = committed().clone();
    writeFileSync(join(dir, '.bootstrap-version'), '0.8.0\n');
    mkdirSync(join(dir, 'pki'));
    run(dir, 'init', 76);
    run(dir, 'init --accept-losses');
  });

  test('differs from a clone of a cluster file that never had keys', () => {
    run(committed().clone(), 'init');
    run(committed('pki encrypt').clone(), 'init');
  });
});

describe.for([
  ['pki/etcd/ca.key', []],
  ['pki/front-proxy-ca.key.age', ['pki encrypt']],
  ['pki/ca.key.age', ['pki encrypt']],
] as const)('without %s', ([key, setup]) => {
  test('nothing is rendered, and the directory is as before once the key is back', () => {
    const { root } = committed(...setup, 'init');
    const generations = readFileSync(join(root, 'pki/generations'));
    renameSync(join(root, key), join(root, 'away'));

    for (const command of ['render', 'init', 'user-data --node cp1 --out -'])
      expect(run(root, command, 76)).toContain(key);

    renameSync(join(root, 'away'), join(root, key));
    expect(run(root, 'render')).not.toContain(key);
    expect(readFileSync(join(root, 'pki/generations'))).toEqual(generations);
  });
});

test('a missing key of one CA does not delay the renewal of other certificates, and the advice replaces that CA', () => {
  const { root } = committed('init');
  rmSync(join(root, 'pki/etcd/ca.key'));
  const before = readFileSync(join(root, 'pki/nodes/cp1/apiserver.crt'));

  const [, advice = ''] = /`bootstrap (certs rotate-ca .*) --apply`/.exec(run(root, 'certs renew apiserver')) ?? [];
  expect(readFileSync(join(root, 'pki/nodes/cp1/apiserver.crt'))).not.toEqual(before);
  run(root, 'render', 76);
  run(root, advice);
  expect(existsSync(join(root, 'pki/rotation.json'))).toBe(true);
});

test('a missing key is also noticed by a run that adds an encryption key', () => {
  const { root } = committed('init');
  rmSync(join(root, 'pki/etcd/ca.key'));
  for (const _ of [1, 2]) {
    const { status, stderr } = bootstrapWith(env, root, 'render', '--set', 'spec.encryption.provider=secretbox');
    expect([status, stderr]).toEqual([76, expect.stringContaining('pki/etcd/ca.key')]);
  }
});

test('a commit after `pki decrypt` keeps the encrypted keys, and git sees their changes again afterwards', () => {
  const { root, git, commit, clone } = committed('pki encrypt', 'init');
  run(root, 'pki decrypt');
  expect(run(root, 'render')).toContain('run `bootstrap pki encrypt` before you commit');
  commit();
  expect(git('grep', '-c', 'BEGIN AGE', 'HEAD', '--', 'pki/ca.key.age')).toMatch(/:1$/);
  expect(git('ls-files')).not.toMatch(/\.key$/m);
  run(clone(), 'render');

  run(root, 'pki encrypt');
  run(root, 'pki rekey');
  expect(git('status', '--porcelain')).toContain('M pki/ca.key.age');
});

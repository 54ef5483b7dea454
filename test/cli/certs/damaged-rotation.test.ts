import { execFile, execSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:https';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { BOOTSTRAP, bootstrapWith, emptyDir } from '../../support/cli.ts';
import { offlineCluster } from '../../support/offline-cluster.ts';

// @module-tag slow: 20 s

const CAS = ['certs', 'rotate-ca', 'all', '--next-phase', '--yes'];
const TOKENS = ['certs', 'rotate-sa-key', '--next-phase', '--yes', '--tokens-last', '0s'];
const ON_NODE = 'nodes/cp1/etc/kubernetes/pki';

async function rotating(command: readonly string[], runs: number, spec: object = {}) {
  const cluster = await offlineCluster(spec);
  const { dir, run, read } = cluster;
  run(0, 'init');
  const before = { ca: read('pki/ca.crt'), tokens: read('pki/sa.pub') };
  for (let i = 0; i < runs; i++) run(0, ...command);

  /** Repeats the command until the rotation has ended, and returns the output of all runs. */
  const finish = (...options: readonly string[]) => {
    const outputs: string[] = [];
    while (existsSync(join(dir, 'pki/rotation.json')) && outputs.length < 5)
      outputs.push(run(0, ...command, ...options));
    expect(outputs.at(-1)).toContain('is finished');
    // the new key may be the lost one
    expect(run(0, 'render', ...(options.includes('--lost-key') ? ['--accept-losses'] : []))).toContain(
      'nothing to change',
    );
    return outputs.join(' ');
  };
  const remove = (path: string) => rmSync(join(dir, path), { recursive: true });
  return { ...cluster, before, finish, remove };
}

test('the public key of a lost old service-account key is still removed', async () => {
  const { remove, finish, read, before } = await rotating(TOKENS, 2);
  remove('pki/sa.key');
  finish();
  expect(read(`${ON_NODE}/sa.pub`)).not.toContain(before.tokens);
});

test('the printed command restores the old CA, and the last phase works without it', async () => {
  const { remove, finish, read, run, json, dir, before } = await rotating(CAS, 2);
  remove('pki/ca.crt');
  execSync(/pki\/ca\.crt: is missing.*?`(.*?)`/.exec(run(76, 'render'))?.[1] ?? 'false', { cwd: dir });
  expect(read('pki/ca.crt')).toBe(before.ca);

  run(0, ...CAS);
  remove('pki/ca.crt');
  expect(JSON.stringify(json('certs', 'rotate-ca', '--status').steps)).toContain('Run a delivery script for cp1');
  finish();
  expect(read(`${ON_NODE}/ca-bundle.crt`)).not.toContain(before.ca);
});

test('without the new key, certificates are renewed until it signs, and a rollback works', async () => {
  const { remove, finish, read, run, before } = await rotating(CAS, 1);
  remove('pki/rotation/new/etcd/ca.key');
  run(0, 'certs', 'renew');
  expect(run(2, 'certs', 'check')).toContain('pki/rotation/new/etcd/ca.key: is missing');
  expect(run(76, ...CAS)).toMatch(/new\/etcd\/ca\.key: is missing.*--rollback --next-phase/);
  finish('--rollback');
  expect(read(`${ON_NODE}/ca-bundle.crt`)).toBe(before.ca);
});

test.each([
  ['old', 'pki/etcd/ca.key', 1],
  ['new', 'pki/rotation/new/etcd/ca.key', 3],
])('--lost-key finishes a rotation without the %s key that signs', async (_, file, runs) => {
  const { remove, finish, run } = await rotating(CAS, runs);
  remove(file);
  expect(run(76, ...CAS)).toMatch(new RegExp(`${file}: is missing.*--lost-key --next-phase`));
  expect(finish('--lost-key')).toContain(`${file} is lost`);
});

test('a rollback to a CA whose key is lost is rejected, and the rotation can continue', async () => {
  const { remove, finish, run } = await rotating(CAS, 2);
  remove('pki/etcd/ca.key');
  expect(run(76, ...CAS, '--rollback')).toMatch(/pki\/etcd\/ca\.key: is missing.*finishes without it/);
  finish();
});

test.each([1, 2, 3])('a journal that is lost or outdated after run %i is rebuilt', async (runs) => {
  const { remove, finish, read, run, json, dir, before } = await rotating(CAS, runs - 1);
  const earlier = runs > 1 && read('pki/rotation.json');
  const { phase } = json(...CAS).rotation;
  if (earlier) {
    writeFileSync(join(dir, 'pki/rotation.json'), earlier);
    expect(run(76, 'render')).toContain('pki/rotation.json: is out of date');
  }

  remove('pki/rotation.json');
  expect(run(76, 'render')).toMatch(/pki\/rotation\.json: is missing.*`bootstrap certs rotate-ca all` rebuilds it/);
  expect(json('certs', 'rotate-ca', 'all').rotation.phase).toBe(phase);
  finish();
  expect(read(`${ON_NODE}/ca-bundle.crt`)).not.toContain(before.ca);
});

test('the old CAs do not return if all files of the rotation are lost in its last phase', async () => {
  const { remove, run } = await rotating(CAS, 3);
  for (const path of ['pki/rotation.json', 'pki/rotation']) remove(path);
  expect(run(76, 'render')).toContain('pki/rotation.json: is missing');
  expect(run(76, ...CAS)).toMatch(/new\/ca\.key: is missing.*cp \S*nodes\/cp1/);
});

test.each([
  ['CAs', 1, CAS],
  ['CAs', 3, CAS],
  ['service-account key', 2, TOKENS],
  ['service-account key', 3, TOKENS],
])('without nodes/, the generations prove the phase of the %s after run %i', async (_, runs, command) => {
  const { remove, run, json } = await rotating(command, runs - 1, { encryption: { provider: 'secretbox' } });
  const { phase } = json(...command).rotation;
  for (const path of ['pki/rotation.json', 'nodes']) remove(path);
  expect(run(76, 'render')).toContain('pki/rotation.json: is missing');
  expect(json(...command.slice(0, command.indexOf('--next-phase'))).rotation.phase).toBe(phase);
});

test.each([
  ['CAs', CAS, 'ca.crt'],
  ['service-account key', TOKENS, 'sa.pub'],
])('prepared %s stay unused if another copy has finished its own rotation', async (_, command, file) => {
  const { remove, finish, read, run, json, dir } = await rotating(command, 0);
  const prepare = command.slice(0, command.indexOf('--next-phase'));
  const saved = emptyDir();
  run(0, ...prepare);
  for (const path of ['rotation', 'rotation.json']) {
    cpSync(join(dir, 'pki', path), join(saved, path), { recursive: true });
    remove(`pki/${path}`);
  }
  run(0, ...command);
  finish();
  const live = read(`pki/${file}`);
  const putBack = () => cpSync(saved, join(dir, 'pki'), { recursive: true });

  putBack();
  run(0, 'certs', 'renew');
  run(0, ...command, '--rollback');

  putBack();
  for (const path of ['pki/rotation.json', 'nodes']) remove(path);
  run(0, 'render');
  expect(read(`${ON_NODE}/${file}`)).toBe(live);

  putBack();
  expect(json(...prepare).rotation.phase).toBe('prepare');
  expect(json(...command).rotation.phase).toBe('trust');
  expect(read(`${ON_NODE}/${file.replace('ca.', 'ca-bundle.')}`)).toContain(live);
});

test('a rotation can start although the clock was ahead during the last one', async () => {
  const { run, json, read, dir } = await rotating(TOKENS, 4);
  writeFileSync(join(dir, 'pki/generations'), read('pki/generations').replaceAll(/\t20\d\d-/g, '\t2099-'));
  run(0, 'certs', 'rotate-sa-key');
  expect(json(...TOKENS).rotation.phase).toBe('trust');
});

test('the end names old keys in a directory of `render --out`', async () => {
  const { run, finish } = await rotating(TOKENS, 1);
  const copy = join(emptyDir(), 'copy');
  run(0, 'render', '--out', copy);
  expect(finish()).toContain('copy/cp1/etc/kubernetes/pki/sa.key');
});

test('a journal of an earlier release gets the fingerprints', async () => {
  const { read, run, dir } = await rotating(CAS, 1);
  const { keys, ...earlier } = JSON.parse(read('pki/rotation.json'));
  writeFileSync(join(dir, 'pki/rotation.json'), JSON.stringify(earlier));
  run(0, ...CAS);
  expect(JSON.parse(read('pki/rotation.json')).keys).toEqual(keys);
});

test('`certs check` reports a damaged key outside of a rotation', async () => {
  const { run, read, dir } = await rotating(CAS, 0);
  writeFileSync(join(dir, 'pki/ca.key'), '');
  writeFileSync(join(dir, 'pki/etcd/ca.key'), read('pki/front-proxy-ca.key'));
  expect(run(2, 'certs', 'check')).toMatch(/pki\/ca\.key: contains no PEM.*pki\/etcd\/ca\.key: does not match/);
});

test('the end names the copies of old keys, but not current user-data or that of workers', async () => {
  const { run, json, dir } = await rotating(CAS, 0);
  run(0, 'user-data');
  mkdirSync(join(dir, 'backup'));
  cpSync(join(dir, 'pki/etcd/ca.key'), join(dir, 'backup/etcd.txt'));
  expect(run(0, ...CAS, '-q')).toContain('the new keys must be kept: back up');
  for (const _ of ['issue', 'distrust']) run(0, ...CAS);
  run(0, 'user-data', '--out', 'current');
  expect(json(...CAS).oldKeys).toEqual({ files: ['backup/etcd.txt', 'user-data/cp1.yaml'], inGitHistory: false });
});

test('encrypted keys are rotated without being decrypted; a cut-off one is named, and so is the git history', async () => {
  const { dir } = await rotating(CAS, 0);
  const env = { BOOTSTRAP_AGE_IDENTITY: (await newIdentity()).secret.reveal() };
  const run = (status: number, ...words: readonly string[]) => {
    const ran = bootstrapWith(env, dir, ...words);
    expect(ran.status, ran.stderr).toBe(status);
    return ran.stdout + ran.stderr;
  };
  run(0, 'pki', 'encrypt');
  expect(run(0, ...CAS, '-q')).toContain('must be kept: commit pki now');
  execSync('git init -q && git add -A && git -c user.name=a -c user.email=a@example.com commit -qm trust', {
    cwd: dir,
  });

  const file = join(dir, 'pki/rotation/new/ca.key.age');
  writeFileSync(file, readFileSync(file).subarray(0, 200));
  for (const command of [CAS, ['render']])
    expect(run(1, ...command)).toMatch(/new\/ca\.key\.age: is not a complete age file.*restore it with git/s);
  execSync('git restore pki', { cwd: dir });

  for (const _ of ['issue', 'distrust']) run(0, ...CAS);
  expect(run(0, ...CAS, '-q')).toContain('The git history still contains old keys');
});

test('an API with a certificate of an unknown CA stops a phase and a rollback', async () => {
  const { dir, read } = await rotating(CAS, 1);
  const other = await rotating(CAS, 0);
  const pair = { cert: other.read(`${ON_NODE}/apiserver.crt`), key: other.read(`${ON_NODE}/apiserver.key`) };
  const server = createServer(pair).listen(JSON.parse(read('cluster.yaml')).spec.apiServer.bindPort, '127.0.0.1');
  onTestFinished(() => void server.close());

  const journal = read('pki/rotation.json');
  for (const options of [[], ['--rollback']]) {
    // in another process, so that the server can respond
    const ran = promisify(execFile)(process.execPath, [BOOTSTRAP, ...CAS, ...options], { cwd: dir });
    await expect(ran).rejects.toMatchObject({ code: 76, stderr: expect.stringContaining('directory is out of date') });
  }
  expect(read('pki/rotation.json')).toBe(journal);
});

test('a rejected command keeps the new keys that it has not created', async () => {
  const { remove, run, read, dir } = await rotating(CAS, 2);
  const [key, generations] = [read('pki/rotation/new/ca.key'), read('pki/generations')];
  for (const path of ['pki/rotation.json', 'pki/generations']) remove(path);
  for (const command of [CAS, TOKENS, ['render']])
    expect(run(76, ...command)).toMatch(/pki\/rotation\.json: is missing.*pki\/generations.*from a control-plane node/);
  expect(existsSync(join(dir, 'pki/rotation.json'))).toBe(false);

  // nothing shows any longer that the keys are in use
  remove('nodes');
  run(76, ...CAS);
  writeFileSync(join(dir, 'pki/generations'), generations);
  expect(run(0, 'certs', 'rotate-ca', 'all')).toContain('in the phase "issue". It was rebuilt');
  expect(read('pki/rotation/new/ca.key')).toBe(key);
});

test.each([
  ['CAs', CAS, 'ca.key'],
  ['service-account key', TOKENS, 'sa.key'],
])('a journal of the %s is left over if another copy has finished the rotation', async (_, command, file) => {
  const { remove, finish, run, read, dir } = await rotating(command, 1);
  const saved = emptyDir();
  const stale = ['pki/rotation.json', 'pki/rotation', 'nodes'];
  for (const path of stale) cpSync(join(dir, path), join(saved, path), { recursive: true });
  finish();
  const live = read(`pki/${file}`);
  cpSync(saved, dir, { recursive: true });

  for (const each of [['render'], ['certs', 'check'], command])
    expect(run(76, ...each)).toMatch(/rotation\.json: is left over.*remove \S*rotation\.json and \S*pki\/rotation\//);
  for (const path of stale.slice(0, 2)) remove(path);
  run(0, 'render');
  expect(read(`${ON_NODE}/${file}`)).toBe(live);
});

test('the interrupted end of an earlier release resumes', async () => {
  const { run, read, dir } = await rotating(CAS, 3);
  const journal = JSON.parse(read('pki/rotation.json'));
  const last = journal.records.at(-1);
  Object.assign(last, { placed: last.begun, proven: last.begun });
  writeFileSync(join(dir, 'pki/rotation.json'), JSON.stringify(journal));
  cpSync(join(dir, 'pki/rotation/new'), join(dir, 'pki'), { recursive: true });
  expect(run(0, ...CAS)).toContain('is finished');
});

test('no advice overwrites a key that matches its certificate, or copies a whole bundle', async () => {
  const { remove, run, dir } = await rotating(CAS, 1);
  for (const type of ['key', 'crt']) cpSync(join(dir, `pki/etcd/ca.${type}`), join(dir, `pki/ca.${type}`));
  expect(run(1, 'render')).toContain('do not overwrite them');
  expect(run(1, 'render')).not.toContain('restores it');
  for (const path of ['nodes', 'pki/rotation/new/ca.crt']) remove(path);
  expect(run(76, ...CAS)).toContain('only the last certificate of /etc/kubernetes/pki/ca-bundle.crt');
});

test('an impossible rollback writes no journal into an older copy', async () => {
  const { remove, run, dir } = await rotating(CAS, 3);
  for (const path of ['pki/rotation.json', 'pki/rotation', 'nodes']) remove(path);
  expect(run(76, ...CAS, '--rollback')).toMatch(/rollback is impossible.*newer copy of pki\//);
  expect(existsSync(join(dir, 'pki/rotation.json'))).toBe(false);
});

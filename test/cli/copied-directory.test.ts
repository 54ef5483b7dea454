import { execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeAll, expect, test } from 'vitest';
import { newIdentity } from '../../src/pki/age/age.ts';
import { bootstrap, bootstrapWith, emptyDir, snapshot } from '../support/cli.ts';
import { repository } from '../support/repository.ts';

// @module-tag slow: 15 s

const WARNING = /seems to be a copy of another cluster|were used with another endpoint/;
const NAME = ['name: prod', 'name: staging'] as const;
const ADDRESSES = ['10.0.0.', '10.9.0.'] as const;
const ENDPOINT = ['prod.example', 'staging.example'] as const;
const NODE_NAMES = ['name: cp', 'name: master'] as const;
/** Earlier releases did not write this file. */
const RECORD = 'pki/cluster-name';
const GENERATED = ['nodes', 'admin.conf', 'super-admin.conf'];

type Edit = readonly [string, string];

let prod: string;
beforeAll(() => {
  prod = mkdtempSync(join(tmpdir(), 'bootstrap-test-'));
  const nodes = ['--node', 'cp1=10.0.0.11', '--node', 'cp2=10.0.0.12', '--node', 'cp3=10.0.0.13'];
  expect(bootstrap(prod, 'init', '--name', 'prod', '--endpoint', 'prod.example.com', ...nodes).status).toBe(0);
  expect(bootstrap(prod, 'user-data').status).toBe(0);
  return () => rmSync(prod, { recursive: true });
});

function edit(dir: string, edits: readonly Edit[]): void {
  const file = join(dir, 'cluster.yaml');
  for (const [from, to] of edits) writeFileSync(file, readFileSync(file, 'utf8').replaceAll(from, to));
}

function copyOfProd(edits: readonly Edit[], without: readonly string[] = []): string {
  const dir = emptyDir();
  cpSync(prod, dir, { recursive: true });
  for (const path of without) rmSync(join(dir, path), { recursive: true });
  edit(dir, edits);
  return dir;
}

function stderrOf(dir: string, ...args: readonly string[]): string {
  const { status, stderr } = bootstrap(dir, ...args, '-q');
  expect(status, stderr).toBe(0);
  return stderr;
}

function refusalOf(dir: string, ...args: readonly string[]): string {
  const before = snapshot(dir);
  const { status, stderr } = bootstrap(dir, ...args, '-q');
  expect(status, stderr).toBe(76);
  expect(snapshot(dir)).toEqual(before);
  return stderr;
}

/** Runs the command of the advice that begins with this word. */
function follow(dir: string, advice: string, program: string): void {
  const [, command = 'false'] = new RegExp(`\`(${program} [^\`]+)\``).exec(advice) ?? [];
  execFileSync('sh', ['-c', command], { cwd: dir });
}

function trusts(dir: string, other: string): boolean {
  const read = (...path: readonly string[]) => new X509Certificate(readFileSync(join(...path)));
  return read(other, 'pki/super-admin.crt').verify(read(dir, 'pki/ca.crt').publicKey);
}

test('a copy for another cluster gets no files with the same keys, and the advice separates the clusters', () => {
  const dir = copyOfProd([NAME, ADDRESSES, ENDPOINT]);
  writeFileSync(join(dir, '.bootstrap-version'), '0.8.0\n');
  for (const command of ['render', 'init', 'user-data']) expect(refusalOf(dir, command)).toMatch(WARNING);

  follow(dir, refusalOf(dir, 'init'), 'mkdir');
  expect(readFileSync(join(dir, 'old-keys/pki/ca.key'))).toEqual(readFileSync(join(prod, 'pki/ca.key')));
  const stageable = execFileSync('sh', ['-c', 'git init -q && git status --porcelain -uall'], { cwd: dir });
  expect(String(stageable)).not.toContain('old-keys');

  expect(stderrOf(dir, 'init')).not.toMatch(WARNING);
  expect([trusts(prod, dir), trusts(dir, prod), trusts(dir, dir)]).toEqual([false, false, true]);
  for (const file of ['sa.pub', 'etcd/ca.crt', 'front-proxy-ca.crt'])
    expect(readFileSync(join(dir, 'pki', file))).not.toEqual(readFileSync(join(prod, 'pki', file)));
});

test.each<[string, readonly Edit[], readonly string[]]>([
  ['keeps the endpoint', [NAME, ADDRESSES], []],
  ['keeps the name', [ENDPOINT, ADDRESSES], []],
  ['keeps the private addresses', [NAME, ENDPOINT], []],
  ['keeps the name, and is a clone', [ENDPOINT, ADDRESSES, NODE_NAMES], GENERATED],
  ['keeps the name, and is from an earlier release', [ENDPOINT, ADDRESSES], [RECORD]],
  ['has other node names', [NAME, ADDRESSES, NODE_NAMES], []],
  ['has only cluster.yaml and pki/', [NAME, ADDRESSES], GENERATED],
  ['is a clone from an earlier release', [NAME, ADDRESSES], [RECORD, 'admin.conf', 'super-admin.conf']],
])('a copy that %s is rejected, also after a renewal', (_, edits, without) => {
  const dir = copyOfProd(edits, without);

  expect(refusalOf(dir, 'init')).toMatch(WARNING);
  // a renewal replaces the certificates that show the previous addresses
  expect(stderrOf(dir, 'certs', 'renew')).toMatch(WARNING);
  expect(refusalOf(dir, 'init')).toMatch(WARNING);
});

test.each<[string, readonly Edit[], readonly string[]]>([
  ['a new endpoint', [ENDPOINT], []],
  ['new machines', [ADDRESSES, NODE_NAMES], GENERATED],
  ['a new name and one new machine', [NAME, ['10.0.0.11', '10.0.0.14']], []],
  ['new addresses, from the backup of an earlier release', [ADDRESSES], [RECORD, ...GENERATED]],
])('a cluster with %s is not taken for a copy', (_, edits, without) => {
  expect(stderrOf(copyOfProd(edits, without), 'init')).not.toMatch(WARNING);
});

test('without the previous name, a new endpoint and new addresses are reported, but not called a copy', () => {
  const dir = copyOfProd([ADDRESSES, ENDPOINT], [RECORD, ...GENERATED]);

  const stderr = refusalOf(dir, 'init');
  expect(stderr).toMatch(/were used with another endpoint[^`]*if it is the same cluster[^`]*`echo /);
  expect(stderr).not.toMatch(/copy|rm -rf/);
  follow(dir, stderr, 'echo');
  expect(stderrOf(dir, 'init')).not.toContain('same cluster');
});

const ONE_BY_ONE = ['11', '12', '13'].map((host): Edit => [`10.0.0.${host}`, `10.9.0.${host}`]);

test.each<[string, readonly Edit[], Edit]>([
  ['the name, then the addresses', [NAME], ADDRESSES],
  ['the addresses, then the name', [ADDRESSES], NAME],
  ['the endpoint, then the addresses', [ENDPOINT], ADDRESSES],
  ['each address, then the endpoint', ONE_BY_ONE, ENDPOINT],
])('edits of %s add up, unless the files are handed out in between', (_, earlier, last) => {
  const [copy, same] = [copyOfProd([]), copyOfProd([])];
  for (const each of earlier) {
    for (const dir of [copy, same]) edit(dir, [each]);
    stderrOf(copy, 'render');
    stderrOf(same, 'render', '--out', join(emptyDir(), 'files'));
  }
  for (const dir of [copy, same]) edit(dir, [last]);

  expect(refusalOf(copy, 'user-data')).toMatch(WARNING);
  expect(stderrOf(same, 'render')).not.toMatch(WARNING);
});

test('user-data hands out a new name, but neither a dry run nor --set hides a copy', () => {
  const dir = copyOfProd([NAME]);
  stderrOf(dir, 'render');
  bootstrap(dir, 'user-data', '--dry-run');
  edit(dir, [ENDPOINT]);
  expect(refusalOf(dir, 'user-data', '--set', 'spec.apiServer.extraArgs.v=4')).toMatch(WARNING);

  edit(dir, [[ENDPOINT[1], ENDPOINT[0]]]);
  stderrOf(dir, 'user-data');
  edit(dir, [ENDPOINT]);
  stderrOf(dir, 'render');
});

test('a cluster can be corrected until its files are handed out', () => {
  const dir = emptyDir();
  stderrOf(dir, 'init', '--node', 'cp1=10.0.0.11');
  edit(dir, [ADDRESSES]);
  stderrOf(dir, 'render', '--out', join(emptyDir(), 'files'));

  edit(dir, [[ADDRESSES[1], '10.8.0.']]);
  follow(dir, refusalOf(dir, 'render'), 'echo');
  stderrOf(dir, 'render');
});

test("a new cluster with the user's own CA can be corrected too", () => {
  const [dir, company] = [emptyDir(), emptyDir()];
  for (const file of ['ca.crt', 'ca.key']) cpSync(join(prod, 'pki', file), join(company, file));
  stderrOf(dir, 'init', '--pki', company, '--node', 'cp1=10.0.0.11');
  edit(dir, [ADDRESSES]);
  stderrOf(dir, 'user-data');
});

test.each<[string, readonly Edit[]]>([
  ['name and addresses', [NAME, ADDRESSES]],
  ['endpoint and addresses', [ENDPOINT, ADDRESSES]],
  ['name, endpoint and addresses', [NAME, ENDPOINT, ADDRESSES]],
])('the user can confirm a move to a new %s, which keeps the keys and generations', (_, edits) => {
  const dir = copyOfProd(edits);

  follow(dir, refusalOf(dir, 'init'), 'echo');

  for (const command of ['init', 'render']) expect(stderrOf(dir, command)).not.toMatch(WARNING);
  for (const file of ['pki/ca.key', 'pki/generations'])
    expect(readFileSync(join(dir, file))).toEqual(readFileSync(join(prod, file)));
});

test('for a renamed cluster, writing only its new name confirms the move', () => {
  const dir = copyOfProd([NAME, ENDPOINT, ADDRESSES]);
  writeFileSync(join(dir, RECORD), 'staging\n');
  for (const command of ['render', 'init']) expect(stderrOf(dir, command)).not.toMatch(WARNING);
});

test('a copy that an earlier release has recorded stays one', () => {
  const dir = copyOfProd([NAME, ADDRESSES]);
  stderrOf(dir, 'certs', 'renew');
  const record = join(dir, RECORD);
  writeFileSync(record, readFileSync(record, 'utf8').replace(/ .*/, ''));
  expect(refusalOf(dir, 'render')).toMatch(WARNING);
});

test('a copy is rejected until all CAs and the service-account key are replaced', () => {
  const dir = copyOfProd([NAME, ADDRESSES]);
  const other = emptyDir();
  stderrOf(other, 'init', '--node', 'cp1=10.0.0.11');
  const replace = (...files: readonly string[]) => {
    for (const file of files) cpSync(join(other, 'pki', file), join(dir, 'pki', file));
    return bootstrap(dir, 'init').stderr;
  };
  stderrOf(dir, 'certs', 'renew');

  expect(replace(...['ca', 'etcd/ca', 'front-proxy-ca'].flatMap((ca) => [`${ca}.crt`, `${ca}.key`]))).toMatch(WARNING);
  expect(replace('sa.key', 'sa.pub')).not.toMatch(WARNING);
});

test('neither a dry run in a copy nor an unchanged directory of an earlier release gets a record', () => {
  const copy = copyOfProd([NAME, ADDRESSES], [RECORD]);
  const unchanged = copyOfProd([], [RECORD]);
  const before = [snapshot(copy), snapshot(unchanged)];

  expect(refusalOf(copy, 'init', '--dry-run')).toMatch(WARNING);
  expect(stderrOf(unchanged, 'init')).toBe('');

  expect([snapshot(copy), snapshot(unchanged)]).toEqual(before);
});

test('the review of a copy names it as a prerequisite, without any key', async () => {
  const env = { BOOTSTRAP_AGE_IDENTITY: (await newIdentity()).secret.reveal() };
  const { root, commit } = repository({});
  cpSync(prod, join(root, 'prod'), { recursive: true });
  expect(bootstrapWith(env, root, 'pki', 'encrypt', '--dir', 'prod').status).toBe(0);
  commit();
  cpSync(join(root, 'prod'), join(root, 'staging'), { recursive: true });
  edit(join(root, 'staging'), [NAME, ADDRESSES]);

  const { stdout } = bootstrap(root, 'plan', '--base', 'HEAD', '--dir', 'staging', '-o', 'json');
  expect(JSON.parse(stdout).prerequisites).toEqual([
    { reason: expect.stringMatching(WARNING), command: 'bootstrap render --dir staging' },
  ]);
});

import { execFileSync } from 'node:child_process';
import { readFileSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { RECIPIENTS } from '../../../src/pki/store.ts';
import { bootstrap, bootstrapHere, bootstrapWith, emptyDir } from '../../support/cli.ts';
import { newClusterText, profileText, repository } from '../../support/repository.ts';
import { needTool } from '../../support/tools.ts';

// @module-tag slow: 25 s

const flag = (v: number) => ({ scheduler: { extraArgs: { v } } });
const planIn = (dir: string, ...args: readonly string[]) => bootstrap(dir, 'plan', '--base', 'HEAD', ...args);
const ETCD = 'nodes/cp1/etc/kubernetes/manifests/etcd.yaml';

/** A repository with encrypted keys, `pki/` and `nodes/`. */
function renderedRepository(more: Readonly<Record<string, string>> = {}) {
  needTool('age');
  const env = { BOOTSTRAP_AGE_IDENTITY: join(emptyDir(), 'identity') };
  execFileSync('age-keygen', ['-o', env.BOOTSTRAP_AGE_IDENTITY], { stdio: 'ignore' });

  const files = [
    { path: '/etc/motd', source: 'files/motd.hbs', mode: '0600' },
    { path: '/etc/plain', source: 'plain' },
  ];
  const repo = repository({
    'cluster.yaml': newClusterText({ profiles: ['./acme.yaml'], files }),
    'acme.yaml': profileText(flag(2)),
    'templates/files/motd.hbs': 'Hello\n{{word nodeName}}\n',
    'addons/a.yaml': 'apiVersion: v1\nkind: Namespace\nmetadata: {name: a}\n',
    plain: 'one\ntwo\n',
    ...more,
  });
  const run = (dir: string, ...args: readonly string[]) => bootstrapWith(env, dir, ...args);
  for (const args of [['pki', 'encrypt'], ['init']]) expect(run(repo.root, ...args)).toMatchObject({ status: 0 });
  repo.commit();
  return { ...repo, run };
}

describe.each([
  ['other modes', {}, []],
  ['core.autocrlf', {}, ['-c', 'core.autocrlf=true']],
  ['eol=crlf', { '.gitattributes': '* text=auto eol=crlf\n' }, []],
])('a clone with %s', (_, files, options) => {
  test('has no changes, and render restores nodes/', () => {
    const repo = renderedRepository(files);
    const clone = repo.clone(...options);
    expect(planIn(clone)).toMatchObject({ status: 0, stdout: 'no changes since HEAD\n' });
    expect(planIn(clone, '--set', 'spec.ssh.user=ann')).toMatchObject({ status: 0 });
    expect(bootstrap(clone, 'render', '--dry-run').stdout).toMatch(/^nothing to change/);

    const { status, stdout, stderr } = repo.run(clone, 'render');
    expect([status, stdout], stderr).toEqual([0, expect.stringContaining('restored the modes or line ends')]);
    expect(stdout).not.toMatch(/nodes\/cp|apply|renewed/);
    expect(readFileSync(join(clone, ETCD))).toEqual(readFileSync(join(repo.root, ETCD)));
    expect(statSync(join(clone, ETCD)).mode).toBe(statSync(join(repo.root, ETCD)).mode);
    expect(repo.run(clone, 'render').stdout).toMatch(/^nothing to change/);
  });
});

test('a clone with CRLF shows only what was edited', () => {
  const repo = renderedRepository();
  const clone = repo.clone('-c', 'core.autocrlf=true');
  writeFileSync(join(clone, 'plain'), 'one\r\nthree\r\n');

  const { nodes, certificates } = JSON.parse(planIn(clone, '-o', 'json').stdout);
  expect([certificates, nodes[0].pods]).toEqual([[], []]);
  expect(nodes[0].files).toMatchObject([
    { path: '/etc/plain', diff: expect.stringMatching(/ one\r\n-two\r\n\+three/) },
  ]);
});

test('render warns that a plain file would get the CRLF of this checkout', () => {
  const repo = renderedRepository();
  const clone = repo.clone('-c', 'core.autocrlf=true');
  expect(repo.run(clone, 'render', '--dry-run').stderr).toMatch(/\/etc\/plain.*CRLF.*\.gitattributes/s);

  repo.commit({ '.gitattributes': '* text=auto eol=lf\n' });
  expect(repo.run(repo.clone('-c', 'core.autocrlf=true'), 'render').stderr).not.toContain('CRLF');
});

test('line ends and modes that the user has edited are changes', () => {
  const spec = (mode: string) => newClusterText({ files: [{ path: '/etc/plain', source: 'plain', mode }] });
  const repo = repository({ 'cluster.yaml': spec('0644'), plain: 'one\n' });
  expect(bootstrap(repo.root, 'init').status).toBe(0);

  repo.write({ 'cluster.yaml': spec('0600') });
  expect(bootstrap(repo.root, 'render').stdout).toContain('~ nodes/cp1/etc/plain');
  repo.write({ 'cluster.yaml': spec('0644'), plain: 'one\r\n' });
  expect(repo.plan()).toMatchObject({ status: 2, stdout: expect.stringContaining('/etc/plain') });
});

test('compares a cluster in a submodule with the commit that the current repository records', () => {
  const clusters = repository({ 'eu/cluster.yaml': newClusterText(flag(2)) });
  const repo = repository({});
  repo.git('submodule', 'add', '-q', clusters.root, 'clusters');
  repo.commit();
  expect(repo.plan('--dir', 'clusters/eu').status).toBe(0);

  repo.git('-C', 'clusters', 'tag', 'only-here');
  clusters.commit({ 'eu/cluster.yaml': newClusterText(flag(4)) });
  repo.git('-C', 'clusters', 'pull', '-q');
  for (const dir of ['clusters/eu', 'clusters/*']) expect(repo.plan('--dir', dir).stdout).toContain('--v: 2 → 4');
  expect(bootstrap(repo.root, 'plan', '--base', 'only-here', '--dir', 'clusters/eu').stdout).toContain('--v: 2 → 4');
  expect(planIn(join(repo.root, 'clusters/eu')).status).toBe(0);
});

test.each([
  ['a source', 'large', 2, /large.* is 40 MiB, larger than 1 MiB/s],
  ['an unused file', 'templates/large.bin', 0, /no changes/],
  ['the cluster file', 'cluster.yaml', 2, /is 40 MiB in HEAD, larger than 32 MiB/],
])('%s that is too large in the revision is not read', (_, path, status, message) => {
  const files = {
    'cluster.yaml': newClusterText({ files: [{ path: '/etc/a', source: 'large' }] }),
    large: 'a',
    [path]: '',
  };
  const repo = repository(files);
  truncateSync(join(repo.root, path), 40 << 20);
  repo.commit();

  repo.write({
    ...files,
    large: 'a',
    'cluster.yaml': newClusterText({ files: [{ path: '/etc/a', source: 'large' }] }),
  });
  expect(repo.plan()).toMatchObject({ status, stdout: expect.stringMatching(message) });
});

test('a review shows the text around a certificate', () => {
  const repo = renderedRepository();
  const ca = readFileSync(join(repo.root, 'pki/ca.crt'), 'utf8');
  repo.commit({ plain: `issuer: https://old.example.com\n${ca}` });
  repo.write({ plain: `issuer: https://new.example.com\n${ca}` });
  expect(repo.plan().stdout).toContain('+issuer: https://new.example.com');
});

test('a review names a new recipient of the keys', () => {
  const repo = renderedRepository();
  const recipient = 'age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p';
  const path = `pki/${RECIPIENTS}`;
  repo.write({ [path]: `${readFileSync(join(repo.root, path), 'utf8')}${recipient}\n` });
  expect(repo.plan()).toMatchObject({ status: 2, stdout: expect.stringContaining(recipient) });
});

test('a review reports any changed byte of an input, unless the rendered files stay the same', {
  timeout: 600_000,
}, async () => {
  const repo = renderedRepository();
  const inputs = repo
    .git('ls-files')
    .split('\n')
    .filter((path) => !/^(?:nodes\/|\.)/.test(path));
  const statuses = new Set<number | null>();

  // most files are in pki/
  const ofUser = inputs.filter((path) => !path.startsWith('pki/'));
  const edits = [
    fc.oneof(fc.constantFrom(...inputs), fc.constantFrom(...ofUser)),
    fc.nat(),
    fc.constantFrom(...Buffer.from('a1 \n#')),
  ] as const;
  const property = fc.property(...edits, async (path, offset, byte) => {
    const before = readFileSync(join(repo.root, path));
    const after = Buffer.from(before);
    after[offset % after.length] = byte;
    writeFileSync(join(repo.root, path), after);

    const { status } = await bootstrapHere(repo.root, 'plan', '--base', 'HEAD');
    statuses.add(status);
    if (status === 0) {
      expect(bootstrap(repo.root, 'render', '--dry-run').stdout, path).toMatch(/^nothing to change/);
      expect(String(after).match(/^age1.*/gm), path).toEqual(String(before).match(/^age1.*/gm));
    }
    writeFileSync(join(repo.root, path), before);
  });
  await fc.assert(property, { seed: 1, numRuns: Number(process.env['RUNS'] ?? 30), endOnFailure: true });
  expect([...statuses]).toEqual(expect.arrayContaining([2, 65]));
});

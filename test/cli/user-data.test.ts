import { mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { bootstrap, clusterDir, emptyDir, filesOf, inGit, type Ran, snapshot } from '../support/cli.ts';
import { THREE, unprotectedFile } from '../support/spec.ts';

// @module-tag slow: 35 s

const ONE = 'nodes: [{name: cp1, addresses: [10.0.0.11]}]';
const ALL_ECDSA = 'pki: {serviceAccountAlgorithm: ECDSA-P256}';
const ALL_RSA = 'pki: {algorithm: RSA-2048}';

function cluster(...spec: readonly string[]): string {
  const dir = clusterDir(unprotectedFile(spec.join('\n')));
  expect(bootstrap(dir, 'init')).toMatchObject({ status: 0 });
  return dir;
}

function run(dir: string, args: readonly string[], status = 0): Ran {
  const ran = bootstrap(dir, 'user-data', ...args);
  expect(ran.status, `${args.join(' ')}\n${ran.stdout}${ran.stderr}`).toBe(status);
  expect(ran.stderr).not.toMatch(/PRIVATE KEY|undefined|\[object/);
  return ran;
}

const modeOf = (path: string): string => (statSync(path).mode & 0o777).toString(8);

describe('user-data', () => {
  test('is one file for each node, only readable by the owner, in a directory that git ignores', () => {
    const dir = cluster(THREE, ALL_ECDSA);
    const { stdout } = run(dir, []);
    expect(stdout).toMatch(/^NODE {2}BYTES {2}FILE\ncp1 +\d+ +user-data\/cp1\.yaml\ncp2 .*\ncp3 .*\n$/);
    const out = join(dir, 'user-data');
    expect(filesOf(out)).toEqual(['.gitignore', '.sources.json', 'cp1.yaml', 'cp2.yaml', 'cp3.yaml']);
    expect([out, join(out, 'cp1.yaml')].map(modeOf)).toEqual(['700', '600']);
    expect(readFileSync(join(out, '.gitignore'), 'utf8')).toBe('*\n');
    const { hostname, runcmd } = parse(readFileSync(join(out, 'cp2.yaml'), 'utf8'));
    expect({ hostname, runcmd }).toEqual({ hostname: 'cp2', runcmd: [['sh', '/etc/bootstrap/install.sh']] });
  });

  test('is excluded from git in an existing folder with other files', () => {
    const dir = cluster(THREE, ALL_ECDSA);
    mkdirSync(join(dir, 'build'));
    writeFileSync(join(dir, 'build/notes.md'), 'mine');
    run(dir, ['--node', 'cp1', '--out', 'build']);
    expect(filesOf(join(dir, 'build'))).toEqual(['.gitignore', 'cp1.yaml', 'notes.md']);
    expect(inGit(dir).filter((path) => path.startsWith('build/'))).toEqual(['build/.gitignore', 'build/notes.md']);
  });

  test('is byte-identical in every run, also with the alias `cloud-init`', () => {
    const dir = cluster(THREE, ALL_ECDSA);
    run(dir, []);
    const before = snapshot(dir);
    run(dir, []);
    expect(bootstrap(dir, 'cloud-init')).toMatchObject({ status: 0 });
    expect(snapshot(dir)).toEqual(before);
  });

  test('is at most 13 KiB for one ECDSA control-plane node on AWS', () => {
    const dir = cluster(THREE, ALL_ECDSA);
    run(dir, ['--provider', 'aws', '--node', 'cp1', '--out', 'aws']);
    const content = readFileSync(join(dir, 'aws/cp1.yaml.gz'));
    expect(content.length).toBeLessThanOrEqual(13 * 1024);
    expect(gunzipSync(content).toString()).toMatch(/^#cloud-config\n/);
  });

  test('can be written to stdout for one node, without any other output', () => {
    const dir = cluster(THREE, ALL_ECDSA);
    const { stdout } = run(dir, ['--node', 'cp1', '--out', '-']);
    expect(parse(stdout).write_files.map(({ path }: { path: string }) => path)).toEqual([
      '/etc/bootstrap/install.sh',
      '/etc/bootstrap/settings',
      '/etc/bootstrap/root/var/lib/bootstrap/etcd-data.sh',
      '/etc/bootstrap/root/etc/systemd/system/bootstrap-etcd-data.service',
      '/etc/bootstrap/root/etc/systemd/system/kubelet.service.d/30-user-data.conf',
      '/etc/bootstrap/payload',
    ]);
    expect(run(dir, ['--out', '-'], 64).stderr).toMatch(/only works with one node, not 3\n.*--node cp1/);
  });

  test('includes meta-data for NoCloud', () => {
    const dir = cluster(THREE, ALL_ECDSA);
    run(dir, ['--provider', 'nocloud', '--out', 'seed', '--node', 'cp3']);
    expect(filesOf(join(dir, 'seed'))).toEqual(['.gitignore', 'cp3/meta-data', 'cp3/user-data']);
    expect(parse(readFileSync(join(dir, 'seed/cp3/meta-data'), 'utf8'))).toMatchObject({ 'local-hostname': 'cp3' });
  });

  test('--secrets fetch shows which files to upload, and prints no key or URL query', () => {
    const dir = cluster(THREE, ALL_ECDSA);
    const url = 'https://s3.example.com/b/{file}?X-Amz-Signature=5ec2e7';
    const ran = run(dir, ['--secrets', 'fetch', '--url', url, '--out', 'fetched']);
    const upload = filesOf(join(dir, 'fetched')).find((path) => path.startsWith('cp1-')) ?? '';
    expect(upload).toMatch(/^cp1-[0-9a-f]{16}\.bundle$/);
    expect(ran.stderr.replace(/\s+/g, ' ')).toContain(`upload fetched/${upload} to https://s3.example.com/b/${upload}`);
    expect(ran.stdout + ran.stderr).not.toContain('5ec2e7');
    const { write_files: files } = parse(readFileSync(join(dir, 'fetched/cp1.yaml'), 'utf8'));
    const key = files.find(({ path }: { path: string }) => path === '/etc/bootstrap/key').content.trim();
    expect(ran.stdout + ran.stderr).not.toContain(key);
    expect(readFileSync(join(dir, 'fetched/cp1.yaml'), 'utf8')).not.toContain('/etc/bootstrap/payload');
  });

  test('is small enough for AWS as Ignition that downloads its files, and as a tar file is unpacked manually', () => {
    const dir = cluster(THREE, ALL_ECDSA);
    const fetch = ['--secrets', 'fetch', '--url', 'https://127.0.0.1:1/'];
    const { stdout } = run(dir, ['--format', 'ignition', '--provider', 'aws', ...fetch, '-o', 'json']);
    const [ignition] = JSON.parse(stdout).nodes;
    expect(ignition).toMatchObject({ node: 'cp1', file: 'user-data/cp1.ign', limit: 16384 });
    expect(ignition.bytes).toBeLessThanOrEqual(16384);
    expect(run(dir, ['--format', 'tar', '--compress', 'none']).stderr).toContain('tar -xpf user-data/cp1.tar -C /');
  });

  test('shows who can read it, and how to restrict this for the provider', () => {
    const dir = cluster(THREE, ALL_ECDSA);
    const { stderr } = run(dir, ['--provider', 'aws', '--verbose']);
    expect(stderr).toMatch(/private keys[\s\S]*IMDSv2[\s\S]*fileb:\/\/user-data\/cp1\.yaml\.gz[\s\S]*apply --objects/);
    for (const line of stderr.split('\n')) expect(line.length).toBeLessThanOrEqual(80);
    expect(run(dir, ['--provider', 'aws', '--quiet']).stderr).toBe('');
  });

  test('is rejected for conflicting options with a solution, and nothing is written', () => {
    const dir = cluster(THREE, ALL_ECDSA);
    writeFileSync(join(dir, 'own.yaml'), '#cloud-config\n{}\n');
    const before = snapshot(dir);
    const refusals: readonly (readonly [options: string, text: string])[] = [
      ['--secrets fetch', '--url'],
      ['--url https://x/', '--secrets fetch'],
      ['--secrets fetch --url https://x/one', 'need different URLs'],
      ['--secrets fetch --url ftp://x/', 'http'],
      ['--readable --packed', '--packed'],
      ['--readable --format tar', 'cloud-config'],
      ['--iso', '--provider nocloud'],
      ['--format tar --secrets fetch --url https://x/', 'tar'],
      ['--format tar --provider aws', '--format tar'],
      ['--format ignition --merge own.yaml', 'cloud-config'],
      ['--merge nowhere.yaml', 'no such file'],
      ['--provider digitalocean --compress gzip', 'plain text'],
      ['--node cp9', 'node "cp9" does not exist'],
    ];
    for (const [options, text] of refusals) expect(run(dir, options.split(' '), 64).stderr, options).toContain(text);
    expect(snapshot(dir)).toEqual(before);
  });
});

describe('a file given with --merge', () => {
  test('becomes a separate MIME part before the generated part', () => {
    const dir = cluster(ONE);
    const own = join(emptyDir(), 'own.yaml');
    writeFileSync(own, '#cloud-config\npackages: [containerd]\nruncmd:\n- [modprobe, br_netfilter]\n');
    const merged = run(dir, ['--merge', own, '--out', '-']).stdout;
    expect(merged).toMatch(
      /^MIME-Version: 1\.0\n[\s\S]*modprobe, br_netfilter[\s\S]*\nsh \/etc\/bootstrap\/install\.sh\n/,
    );
    writeFileSync(own, '#!/bin/sh\necho mine\n');
    const { stdout } = run(dir, ['--merge', own, '--out', '-']);
    expect(stdout).toMatch(/^MIME-Version: 1\.0\n[\s\S]*text\/x-shellscript[\s\S]*text\/cloud-config/);
    writeFileSync(own, '#cloud-config\nhostname: other\n');
    expect(run(dir, ['--merge', own], 64).stderr).toContain(`${own}:2:11: hostname`);
  });
});

describe('user-data that is too large', () => {
  test('is not written, and the error shows the excess size and a solution', () => {
    const dir = cluster(ONE, ALL_RSA);
    const { stderr } = run(dir, ['--provider', 'aws'], 65);
    expect(stderr).toMatch(/cp1: \d+ bytes of user-data, \d+ more than the limit of AWS EC2: 16384/);
    expect(stderr).toContain('user-data --provider aws --secrets fetch --url https://');
    expect(filesOf(dir).filter((path) => path.startsWith('user-data'))).toEqual([]);
    run(dir, ['--provider', 'azure']);
  });
});

test('with RSA keys, --set changes the names in certificates, but what needs a new key belongs in the cluster file', () => {
  const dir = cluster(ONE, ALL_RSA);
  run(dir, ['--set', 'spec.apiServer.certSANs=[a.example.com]']);

  run(dir, ['--set', 'spec.kubelet.serverCertificates=true'], 64);
  run(dir, ['--set', 'spec.pki.algorithm=RSA-3072', '--out', '-'], 64);

  const nodes = '[{name: cp1, addresses: [10.0.0.11]}, {name: w1, role: worker, addresses: [10.0.0.21]}]';
  expect(run(dir, ['--set', `spec.nodes=${nodes}`], 64).stderr).toContain('into the cluster file');
  writeFileSync(join(dir, 'cluster.yaml'), unprotectedFile(`nodes: ${nodes}\n${ALL_RSA}`));
  run(dir, ['--set', 'spec.apiServer.extraArgs.v=4', '--node', 'w1', '--out', '-']);
  expect(run(dir, []).stdout).toContain('w1.yaml');
});

test('a merged script keeps a carriage return within a line', () => {
  const dir = cluster(ONE);
  writeFileSync(join(dir, 'own.sh'), '#!/bin/sh\r\ntr -d "\r" </etc/a >/etc/b\r\n');
  expect(run(dir, ['--merge', 'own.sh', '--out', '-']).stdout).toContain(
    btoa('#!/bin/sh\ntr -d "\r" </etc/a >/etc/b\n'),
  );
});

import { execFile } from 'node:child_process';
import { createHash, createPrivateKey, X509Certificate } from 'node:crypto';
import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { gunzipSync } from 'node:zlib';
import { generateX25519Identity } from 'age-encryption';
import { describe, expect, onTestFinished, test } from 'vitest';
import { parse } from 'yaml';
import { acquireLock } from '../../src/util/lock.ts';
import {
  BOOTSTRAP,
  bootstrap,
  bootstrapWith,
  emptyDir,
  HA_OPTIONS,
  inGit,
  snapshot,
  WITHOUT_DEFAULTS,
} from '../support/cli.ts';

// @module-tag slow: 35 s

function cluster(...options: readonly string[]): string {
  const dir = emptyDir();
  expect(bootstrap(dir, 'init', ...HA_OPTIONS, ...options).status).toBe(0);
  return dir;
}

/** @param args separated by spaces */
function run(dir: string, args: string, status = 0, env: NodeJS.ProcessEnv = {}) {
  const ran = bootstrapWith(env, dir, 'user-data', ...args.split(' '));
  expect(ran.status, ran.stderr).toBe(status);
  return ran;
}

function cloneOf(dir: string): string {
  const clone = emptyDir();
  for (const path of inGit(dir)) cpSync(join(dir, path), join(clone, path));
  return clone;
}

describe('user-data in a pipeline', { timeout: 180_000 }, () => {
  test('is generated in parallel while encrypted keys are replaced, and has the same bytes in a clone', async () => {
    const dir = cluster();
    const env = { BOOTSTRAP_AGE_IDENTITY: await generateX25519Identity() };
    expect(bootstrapWith(env, dir, 'pki', 'encrypt').status).toBe(0);
    rmSync(join(dir, 'pki/nodes/cp2/apiserver.key.age'));

    const options = { cwd: dir, env: { ...process.env, ...env }, encoding: 'base64' } as const;
    const args = [BOOTSTRAP, 'user-data', '--provider', 'aws', '--out', '-', '--node'];
    const runs = ['cp1', 'cp2', 'cp3'].map((node) => promisify(execFile)(process.execPath, [...args, node], options));
    const printed = (await Promise.all(runs)).map(({ stdout }) => ({ file: '-', base64: stdout }));
    expect(JSON.parse(run(cloneOf(dir), '--provider aws --out - -o json', 0, env).stdout).nodes).toMatchObject(printed);

    const moved = '--node cp1 --out - --set spec.controlPlaneEndpoint=other.example.com';
    expect(run(cloneOf(dir), moved, 0, env).stdout).toBe(run(dir, moved, 0, env).stdout);
  });

  test('does not wait for a different command', () => {
    const dir = cluster();
    onTestFinished(acquireLock(dir, 'bootstrap apply', new Date()).release);
    expect(run(dir, '-q', 75).stderr).toContain('`bootstrap apply`');
  });

  test.each([
    ['cp1', 'spec.apiServer.extraArgs.v=4', 'apiserver', 'api.example.com'],
    ['cp1', 'spec.controlPlaneEndpoint=other.example.com', 'apiserver', 'other.example.com'],
    ['w1', 'spec.nodes.append=[{"name":"w1","role":"worker","addresses":["10.0.0.21"]}]', 'kubelet/client', 'node:w1'],
  ])('for %s with --set %s is the same in each run, and changes no file', (node, set, name, identity) => {
    const dir = cluster();
    run(dir, '--node cp1 --out - --readable');
    const before = snapshot(dir);
    const generate = () => run(dir, `--node ${node} --out - --readable --set ${set}`).stdout;
    const text = generate();
    expect(generate()).toBe(text);
    expect(snapshot(dir)).toEqual(before);

    const files: { path: string; content: string }[] = parse(text).write_files;
    const pem = (file: string) => files.find(({ path }) => path.endsWith(`/pki/${file}`))?.content ?? '';
    const certificate = new X509Certificate(pem(`${name}.crt`));
    expect(certificate.verify(new X509Certificate(pem('ca-bundle.crt')).publicKey)).toBe(true);
    expect(certificate.checkPrivateKey(createPrivateKey(pem(`${name}.key`)))).toBe(true);
    expect(`${certificate.subject} ${certificate.subjectAltName}`).toContain(identity);
  });

  test('keeps an encryption key that --set needs, and says so', () => {
    const dir = cluster(...WITHOUT_DEFAULTS);
    const generate = () => run(dir, '-q --node cp1 --out - --readable --set spec.encryption.provider=secretbox');
    const first = generate();
    expect(first.stderr).toMatch(/were saved, because pki\/encryption\/.* must not be lost/);
    expect(generate().stdout).toBe(first.stdout);
  });

  test('fails without printing it if it is too large, and the advice makes it fit', () => {
    const dir = cluster('--install-packages');
    const noise = createHash('shake256', { outputLength: 2000 }).digest('base64');
    writeFileSync(join(dir, 'own.sh'), `#!/bin/sh\n# ${noise}\n`);
    const aws = '--provider aws --merge own.sh --node cp1 --out - -o json';
    expect(run(dir, aws, 65)).toMatchObject({
      stdout: expect.not.stringContaining('base64'),
      stderr: expect.stringMatching(/\d+ more than the limit.*--merge own.sh --secrets fetch/s),
    });
    run(dir, `${aws} --secrets fetch --url https://127.0.0.1:1/`);

    // a command without that option would generate other settings
    expect(run(dir, `${aws} --set spec.kubelet.config.maxPods=50`, 65).stderr).toMatch(
      /spec.userData.url to its address$/m,
    );
    expect(run(dir, '--format ignition', 64).stderr).toContain('use --format cloud-config');
    expect(run(dir, '--readable --provider aws', 64).stderr).toContain('add --out review');
  });

  test('names the files that are left when a merged file changes their names', () => {
    const dir = cluster();
    run(dir, '--provider aws');
    writeFileSync(join(dir, 'own.yaml'), '#cloud-config\nlocale: de_DE\n');
    expect(run(dir, '-q --provider aws --merge own.yaml').stderr).toMatch(/cp1\.yaml\.gz.*left from an earlier run/);
    expect(String(gunzipSync(readFileSync(join(dir, 'user-data/cp1.mime.gz'))))).toContain('de_DE');
  });

  test("causes a warning if a review overwrites a provider's file", () => {
    const dir = cluster();
    run(dir, '--provider digitalocean');
    expect(run(dir, '-q --readable --out review').stderr).toBe('');
    expect(run(dir, '-q --readable').stderr).toContain('the user-data for digitalocean was overwritten');
  });

  test.each([
    ['gcp', 'debian', 'have no cloud-init'],
    ['oracle', 'ubuntu', 'reject the traffic'],
  ])('for %s names the problem of its %s images', (provider, distribution, problem) => {
    const dir = cluster();
    expect(run(dir, `--provider ${provider}`).stderr).toContain(problem);
    expect(run(dir, `--provider ${provider} -q --distribution ${distribution}`).stderr).toContain(problem);
    expect(run(dir, `--provider ${provider} --distribution rhel`).stderr).not.toContain(problem);
  });

  test("installs from the mirror of a company's profile, also after init --install-packages", () => {
    const dir = emptyDir();
    const packages = { repository: 'https://mirror.example.com/k8s', permissiveSelinux: false };
    const profile = { apiVersion: 'bootstrap/v1alpha1', kind: 'Profile', spec: { packages } };
    mkdirSync(join(dir, 'profiles'));
    writeFileSync(join(dir, 'profiles/acme.yaml'), JSON.stringify(profile));
    const init = () => bootstrap(dir, 'init', ...HA_OPTIONS, '--profile', 'acme', '--install-packages').status;
    expect([init(), init()]).toEqual([0, 0]);

    const { stdout } = run(dir, '--node cp1 --readable --out -');
    expect(stdout).toContain(`repository=${packages.repository}\n`);
    expect(stdout).not.toContain('SELINUX=permissive');
  });
});

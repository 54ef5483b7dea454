import { X509Certificate } from 'node:crypto';
import { cpSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { bootstrap, clusterDir, emptyDir, filesOf, snapshot } from '../support/cli.ts';
import { newFile, THREE } from '../support/spec.ts';

// @module-tag slow: 10 s

const moved = (host: string) => newFile(THREE.replace(/(controlPlaneEndpoint: )\S+/, `$1${host}`));

function initialised(isApplied = true): string {
  const dir = clusterDir(moved('api.old.example.com'));
  expect(bootstrap(dir, 'init', '--quiet').status).toBe(0);
  if (isApplied) expect(bootstrap(dir, 'user-data', '--node', 'cp1', '--out', '-').status).toBe(0);
  return dir;
}

const namesOf = (dir: string, path = 'nodes/cp2/etc/kubernetes/pki/apiserver.crt') =>
  new X509Certificate(readFileSync(join(dir, path))).subjectAltName;

describe('a new control-plane endpoint in the cluster file', () => {
  test('is used in admin.conf, while the API server certificates stay valid for the old endpoint', () => {
    const dir = initialised();
    expect(existsSync(join(dir, 'pki/endpoints.json'))).toBe(false);
    writeFileSync(join(dir, 'cluster.yaml'), moved('api.example.com:443'));
    const before = snapshot(dir);
    const dry = bootstrap(dir, 'render', '--dry-run');
    expect(dry.stdout).toMatch(/would renew pki\/nodes\/cp1\/apiserver\.crt: lacks the DNS name api\.example\.com\n/);
    expect(snapshot(dir)).toEqual(before);

    expect(bootstrap(dir, 'render').status).toBe(0);
    expect(namesOf(dir)).toMatch(/DNS:api\.example\.com, DNS:api\.old\.example\.com/);
    expect(readFileSync(join(dir, 'admin.conf'), 'utf8')).toContain('server: https://api.example.com:443\n');
    const known = readFileSync(join(dir, 'pki/endpoints.json'), 'utf8');
    expect(known).toContain('"endpoint": "api.old.example.com:6443"');
    expect(readFileSync(join(dir, 'nodes/cp3/etc/kubernetes/pki/endpoints.json'), 'utf8')).toBe(known);
    expect(bootstrap(dir, 'render').stdout).toContain('nothing to change');
    expect(bootstrap(dir, 'certs', 'check').status).toBe(0);
  });

  test('is also detected with only a copy of pki/ and the cluster file', () => {
    const dir = initialised();
    writeFileSync(join(dir, 'cluster.yaml'), moved('api.example.com'));
    bootstrap(dir, 'render');
    const copy = emptyDir();
    cpSync(join(dir, 'pki'), join(copy, 'pki'), { recursive: true });
    writeFileSync(join(copy, 'cluster.yaml'), moved('third.example.com'));
    expect(bootstrap(copy, 'render').status).toBe(0);
    expect(namesOf(copy)).toMatch(/DNS:api\.example\.com, DNS:api\.old\.example\.com.* DNS:third\.example\.com/);
  });
});

describe('an endpoint that was never applied', () => {
  test('leaves no trace after a trial with --set', () => {
    const dir = initialised();
    const before = [namesOf(dir), filesOf(dir)];
    expect(bootstrap(dir, 'render', '--set', 'spec.controlPlaneEndpoint=trial.example.org').status).toBe(0);
    expect(namesOf(dir)).toMatch(/api\.old\.example\.com.*trial\.example\.org/);
    expect(bootstrap(dir, 'render').stderr).toContain('trial.example.org:6443 was never applied');
    expect([namesOf(dir), filesOf(dir)]).toEqual(before);
  });

  test.each([
    ['a new cluster', false, []],
    ['a running cluster', true, ['api.old.example.com']],
  ])('is not kept after a typo was corrected in %s', (_, isApplied, kept) => {
    const dir = initialised(isApplied);
    for (const host of ['aip.example.com', 'api.example.com']) {
      writeFileSync(join(dir, 'cluster.yaml'), moved(host));
      expect(bootstrap(dir, 'render').status).toBe(0);
    }
    expect(namesOf(dir)?.match(/[\w.]+\.example\.com/g)).toEqual(['api.example.com', ...kept]);
  });
});

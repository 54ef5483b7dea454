import { describe, expect, test } from 'vitest';
import { aescbc, KEY_FILE, ownEncryptionSpec } from '../../support/own-keys.ts';
import { HAS_TOOLS, TIMEOUT_MS } from '../../support/rollout-faults.ts';
import { PROFILES_FILE, withoutDefaultProfile } from '../../support/scheduler-profile.ts';
import { run, sharedWorld } from '../../world/commands.ts';

// @module-tag slow: 130 s

const CRASH = { scheduler: { extraEnvs: [{ name: 'FAIL_ON_PURPOSE', value: 'it is broken' }] } };
const keys = (...names: readonly string[]) => ownEncryptionSpec(names.map((name) => aescbc(name)));

describe.runIf(HAS_TOOLS)('on a single node', { timeout: TIMEOUT_MS }, () => {
  const given = sharedWorld(1);
  const change = (status: number, ...args: readonly string[]) =>
    run(given().dir, [...args, '--yes'], { status }).stderr;
  const read = (path: string) => given().node('cp1').read(path);
  const manifests = () => Object.values(given().node('cp1').manifests()).join();
  const certificate = () => read('/etc/kubernetes/pki/apiserver.crt');
  const renewInDirectory = () => run(given().dir, ['certs', 'renew', 'apiserver', 'admin'], { status: 0 });

  test('a change that has turned the encryption on is not rolled back, and can be corrected', () => {
    change(0, 'apply');
    given().clusterFile({ ...keys('first'), ...CRASH });
    expect(change(1, 'apply')).toMatch(/cp1 was not rolled back: .*encrypted data.*\n.*keep that part/);
    expect(manifests()).toContain(KEY_FILE);
    const old = certificate();
    change(0, 'certs', 'renew', 'apiserver', '--apply');
    expect(certificate()).not.toBe(old);
    expect(change(1, 'apply', '--timeout', '5s')).toContain('could not be rolled back still fails');
    given().clusterFile(keys('first'));
    change(0, 'apply');
  });

  test('a rollback keeps a new key and renewed certificates, which are no drift', () => {
    const old = certificate();
    renewInDirectory();
    given().clusterFile({ ...keys('second', 'first'), ...CRASH });
    expect(change(1, 'apply')).toContain('cp1 was rolled back, and is healthy');
    expect(manifests()).not.toContain('FAIL_ON_PURPOSE');
    expect(read(KEY_FILE)).toContain('second');
    expect(certificate()).not.toBe(old);
    expect(run(given().dir, ['status'], { status: 2 }).stdout).not.toContain('changed since revision');
  });

  test('after a renewal, `apply`, `recover` and `upgrade` still do not repeat the change', () => {
    change(0, 'certs', 'renew', '--apply');
    expect(change(76, 'apply')).toContain('cp1 has rolled back the same change');
    expect(change(76, 'recover')).toContain('cp1 has rolled back the same change');
    expect(change(76, 'upgrade', '--to', 'v1.36.3')).toContain('cp1 has rolled back the same change');
  });

  test('neither `rollback` nor the previous cluster file removes the key', () => {
    given().clusterFile(keys('first'));
    for (const command of ['rollback', 'apply']) expect(change(76, command)).toContain('keep aescbc:second');
    expect(read(KEY_FILE)).toContain('second');
  });

  test('--skip-work-checks keeps a harmful change, and `rollback` undoes it without the renewal', () => {
    renewInDirectory();
    const [encryption, harm] = [keys('second', 'first'), withoutDefaultProfile()];
    given().clusterFile({ ...encryption, ...harm, files: [...encryption.files, ...harm.files] });
    change(0, 'upgrade', '--to', 'v1.36.2', '--skip-work-checks');
    expect(manifests()).toContain(PROFILES_FILE);
    const renewed = certificate();
    expect(change(0, 'rollback')).toContain('cp1 keeps its renewed certificates');
    expect(manifests()).not.toContain(PROFILES_FILE);
    expect(certificate()).toBe(renewed);
  });
});

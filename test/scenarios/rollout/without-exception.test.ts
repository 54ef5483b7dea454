import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { HAS_TOOLS, TIMEOUT_MS } from '../../support/rollout-faults.ts';
import { marks, run, sharedWorld } from '../../world/commands.ts';
import { damage, mark, marksOn, takeScheduledSnapshot } from '../../world/damage.ts';

// @module-tag slow: 75 s

const SPEC = { controllerManager: { extraArgs: { controllers: '*,-replicaset-controller' } }, etcd: { backup: {} } };
const EXCEPTION = {
  code: 'workload-controllers',
  setting: 'kube-controller-manager --controllers=*,-replicaset-controller,bootstrapsigner,tokencleaner',
};

describe.runIf(HAS_TOOLS)('a running cluster with a finding that has no exception', { timeout: TIMEOUT_MS }, () => {
  const given = sharedWorld(1);
  const bootstrap = (status: number, ...args: readonly string[]) => run(given().dir, args, { status });

  test('is rejected by `apply`, although its node already has the setting', () => {
    given().clusterFile({ ...SPEC, exceptions: [EXCEPTION] });
    bootstrap(0, 'apply', '--yes');
    const before = marks(given(), 'cp1');

    given().clusterFile(SPEC);
    expect(bootstrap(65, 'apply', '--yes').stderr).toContain(EXCEPTION.code);
    expect(marks(given(), 'cp1')).toEqual(before);
  });

  test('has a status, whose only problem is the effect of that setting', () => {
    expect(bootstrap(2, 'status').stdout).toMatch(/^1 problem\n.*--controllers disables the\s+replicaset controller/m);
  });

  test('gets a snapshot', () => {
    bootstrap(0, 'etcd', 'snapshot', '--out', 'one.db');
    expect(existsSync(join(given().dir, 'one.db'))).toBe(true);
  });

  test('is renewed, with a warning', () => {
    const served = () => given().node('cp1').read('/etc/kubernetes/pki/apiserver.crt');
    const before = served();
    expect(bootstrap(0, 'certs', 'renew', '--apply', '--yes').stderr).toMatch(/^warning: .*replicaset/m);
    expect(served()).not.toBe(before);
  });

  test('gets a new CA while a change is pending, unless that change concerns a certificate', () => {
    const read = (path: string) => given().node('cp1').read(`/etc/kubernetes/${path}`);
    const rotate = ['certs', 'rotate-ca', 'front-proxy', '--apply', '--yes', '--settle', '1s'];
    const before = read('pki/front-proxy-ca-bundle.crt');

    given().clusterFile({ ...SPEC, apiServer: { certSANs: ['pending.example'] } });
    expect(bootstrap(76, ...rotate).stderr).toContain('cp1: differs from the cluster file');
    expect(read('pki/front-proxy-ca-bundle.crt')).toBe(before);

    // like a default that a new release has changed
    given().clusterFile({ ...SPEC, apiServer: { extraArgs: { v: '5' } } });
    bootstrap(0, 'certs', 'renew', '--apply', '--yes');
    bootstrap(0, ...rotate);
    expect(read('pki/front-proxy-ca-bundle.crt')).not.toContain(before);
    expect(read('manifests/kube-apiserver.yaml')).not.toContain('--v=5');
    given().clusterFile(SPEC);
  });

  test('keeps its key for Secrets while a new static pod is pending, which may be the KMS plugin', () => {
    const containers = [{ name: 'main', image: 'nginx:1.29' }];
    const manifest = { apiVersion: 'v1', kind: 'Pod', metadata: { name: 'plugin' }, spec: { containers } };
    given().clusterFile({ ...SPEC, encryption: { provider: 'secretbox' }, staticPods: [{ manifest }] });
    const rotate = ['encryption', 'rotate', '--apply', '--yes'];
    expect(bootstrap(76, ...rotate).stderr).toContain('cp1: differs from the cluster file');
    bootstrap(0, ...rotate, '--rollback');
    given().clusterFile(SPEC);
  });

  test('gets its node set up again', () => {
    expect(bootstrap(0, 'nodes', 'replace', 'cp1', '--yes').stderr).toMatch(/^warning: .*replicaset/m);
  });

  test('is recovered, and `apply` still rejects it afterwards', async () => {
    const node = given().node('cp1');
    await mark(given(), 'a');
    takeScheduledSnapshot(node);
    await damage([node]);

    bootstrap(0, 'recover', '--yes');
    expect(await marksOn(given())).toEqual(['a']);
    bootstrap(65, 'apply', '--yes');
  });
});

import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { companyPki } from '../../support/company-ca.ts';
import { apply, done, HAS_TOOLS, setFlags, TIMEOUT_MS } from '../../support/rollout-faults.ts';
import { now } from '../../support/rotation.ts';
import { marks, run, sharedWorld } from '../../world/commands.ts';

// @module-tag slow: 60 s
const PKI = '/etc/kubernetes/pki';
const ROTATE = ['certs', 'rotate-ca', 'kubernetes', '--apply', '--yes', '--settle', '3s', '--restart-workloads'];

describe.runIf(HAS_TOOLS)('on a running cluster', { timeout: TIMEOUT_MS }, () => {
  const shared = sharedWorld(1);
  const withFile = (path: string, source: string) => ['--set', `spec.files=${JSON.stringify([{ path, source }])}`];

  test('a rotation waits until client-ca-file has both CAs', async () => {
    const world = shared();
    const flags = { 'apiServer.extraArgs.client-ca-file': `${PKI}/ca.crt` };
    expect(await done(apply(world, flags))).toContain('--client-ca-file');
    const before = marks(world, 'cp1');
    const { stderr } = run(world.dir, [...ROTATE, ...setFlags(flags)], { status: 76 });
    expect([now(world), marks(world, 'cp1')]).toEqual([undefined, before]);

    const advised = { 'apiServer.extraArgs.client-ca-file': /write (\S+) instead/.exec(stderr)?.[1] ?? '' };
    await done(apply(world, advised));
    expect(run(world.dir, [...ROTATE, ...setFlags(advised)], { status: 0 }).stdout).toContain('is replaced');
  });

  test('apply rejects settings that would lock out running clients', () => {
    const { dir } = shared();
    const company = companyPki(join(dir, 'company'));
    company.issue('public', { extensions: ['subjectAltName=DNS:localhost'] });
    company.concat('public.pem', 'public.crt', 'public.key');
    const flags = setFlags({
      'apiServer.extraArgs.api-audiences': 'sts',
      'apiServer.extraArgs.tls-sni-cert-key': `${PKI}/public.pem,${PKI}/public.pem`,
    });
    const before = marks(shared(), 'cp1');

    for (const command of [['plan'], ['apply', '--yes']]) {
      const args = [...command, ...flags, ...withFile(`${PKI}/public.pem`, 'company/public.pem')];
      expect(run(dir, args, { status: 76 }).stderr).toMatch(/reject the tokens.*would serve \S+ for localhost/s);
    }
    expect(marks(shared(), 'cp1')).toEqual(before);
  });

  test('--skip-work-checks accepts that pods need new tokens, and `rollback` undoes that', async () => {
    await done(apply(shared(), { 'apiServer.extraArgs.api-audiences': 'sts' }, '--skip-work-checks'));
    run(shared().dir, ['rollback', '--yes'], { status: 0 });
    expect(shared().node('cp1').read('/etc/kubernetes/manifests/kube-apiserver.yaml')).not.toContain('api-audiences');
  });

  test('token create warns if kubeadm join cannot read cluster-info', () => {
    const content = JSON.stringify({
      apiVersion: 'apiserver.config.k8s.io/v1',
      kind: 'AuthenticationConfiguration',
      anonymous: { enabled: true, conditions: [{ path: '/livez' }, { path: '/readyz' }] },
    });
    const files = `spec.files=${JSON.stringify([{ path: `${PKI}/authn.yaml`, content }])}`;
    const settings = [
      '--set',
      files,
      ...setFlags({ 'apiServer.extraArgs.authentication-config': `${PKI}/authn.yaml` }),
    ];
    const create = (...more: string[]) => run(shared().dir, ['token', 'create', ...more], { status: 0 }).stderr;
    expect(create(...settings)).toContain('`kubeadm join` will fail');
    expect(create()).not.toContain('will fail');
  });
});

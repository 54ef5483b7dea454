import { copyFileSync, mkdtempSync, readFileSync, renameSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { bootstrap } from '../support/cli.ts';
import { realApi } from '../support/real-api.ts';
import { needTool } from '../support/tools.ts';

// @module-tag slow: 200 s
const CONFIG = 'nodes/cp1/etc/kubernetes/pki/encryption/config.yaml';
const NEXT = ['encryption', 'rotate', '--next-phase', '--yes'];
const PODS = '/api/v1/namespaces/kube-system/pods';
const SECRETS = '/api/v1/namespaces/default/secrets';

// No kubelet runs, so the test writes the mirror pods, and etcd counts as external: it has no pod for a port-forward.
describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('a real API server', { timeout: 600_000 }, () => {
  const machine = mkdtempSync(join(tmpdir(), 'bootstrap-keys-'));
  afterAll(() => rmSync(machine, { recursive: true, force: true }));
  const installed = join(machine, 'config.yaml');
  const install = (): void => {
    copyFileSync(join(dir, CONFIG), `${installed}.new`);
    renameSync(`${installed}.new`, installed);
  };

  const { dir, get, send, run, apply } = realApi({
    spec: () => ({ encryption: { provider: 'secretbox' }, etcd: { external: { endpoints: ['http://127.0.0.1:1'] } } }),
    afterInit: install,
    flags: { 'encryption-provider-config': installed, 'encryption-provider-config-automatic-reload': true },
  });

  async function reportAsKubelet(): Promise<void> {
    const conditions = [{ type: 'Ready', status: 'True' }];
    await send('PATCH', '/api/v1/nodes/cp1/status', { status: { conditions } });
    for (const name of ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler']) {
      const { metadata } = parse(readFileSync(join(dir, `nodes/cp1/etc/kubernetes/manifests/${name}.yaml`), 'utf8'));
      const annotations = { ...metadata.annotations, 'kubernetes.io/config.mirror': 'hash' };
      const spec = { nodeName: 'cp1', containers: [{ name, image: name }] };
      const pod = { metadata: { ...metadata, name: `${name}-cp1`, annotations }, spec };
      expect((await send('POST', PODS, pod)).status).toBe(201);
      await send('PATCH', `${PODS}/${name}-cp1/status`, { status: { phase: 'Running', conditions } });
    }
  }

  /** The API server reloads its file once a minute. */
  async function deliverAndContinue(): Promise<string> {
    await apply();
    expect(await run(76, ...NEXT, '--force')).toContain('cp1: its API server does not use the keys of this phase');

    install();
    for (let i = 0; i < 20; i++) {
      await delay(5000);
      const { status, stdout, stderr } = bootstrap(dir, ...NEXT);
      if (status === 76) continue;
      expect(status, stderr).toBe(0);
      return stderr + stdout;
    }
    return run(0, ...NEXT);
  }

  test('reads all Secrets without the old key, after a rotation without SSH', async () => {
    await apply();
    await reportAsKubelet();
    const names = ['a', 'b', 'c'];
    for (const name of names) await send('POST', SECRETS, { metadata: { name }, data: { password: btoa(name) } });
    const old = readFileSync(join(dir, 'pki/encryption/current'), 'utf8').trim();

    expect(await run(0, ...NEXT)).toContain('Phase "trust"');
    expect(await deliverAndContinue()).toContain('Phase "encrypt"');
    expect(await deliverAndContinue()).toMatch(/secrets: (\d+) of \1 objects were rewritten.*Phase "distrust"/s);
    expect(await deliverAndContinue()).toContain('All objects of secrets are stored with');

    expect(readFileSync(installed, 'utf8')).not.toContain(old);
    for (const name of names) expect((await get(`${SECRETS}/${name}`))?.data.password).toBe(btoa(name));
  });
});

import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, ensureCluster, must, NAMES, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { HOME } from '../support/places.ts';
import { restarted, runningInstances } from '../support/processes.ts';
import { inHost } from '../support/rig.ts';
import { expectNoClientErrors, journal, killInPhase } from '../support/rotation.ts';
import { storedInEtcd } from '../support/stored.ts';
import { withTestClients } from '../support/test-clients.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'encryption';
const COMMAND = ['encryption', 'rotate', '--apply', '--yes'];
const SECRETS = 200;
const WORD = 'correct-horse-battery-staple';

const prefixes = (text: string) => new Set(text.match(/k8s:enc:\w+:v1:\w+:/g));
const snapshot = join(HOME, 'before.db');
const password = async () =>
  Buffer.from(await kubectl('get', 'secret', 'e2e-7', '-o', 'jsonpath={.data.password}'), 'base64').toString();

describe('Secrets in a running cluster', { timeout: 60 * 60_000 }, () => {
  beforeAll(async () => {
    await ensureCluster();
    for (let i = 0; i < SECRETS; i += 1)
      await kubectl('create', 'secret', 'generic', `e2e-${i}`, `--from-literal=password=${WORD}`);
  });

  test('are not encrypted by `apply` alone', async () => {
    expect(await storedInEtcd('/registry/secrets/default/e2e-7')).toContain(WORD);
    // the test client writes a ConfigMap
    edit({ 'spec.encryption': { provider: 'secretbox', resources: ['secrets', 'configmaps'] } });
    const { status, stderr } = await bootstrap('apply', '--yes');
    expect(status, stderr).toBe(76);
    expect(stderr).toContain('bootstrap encryption rotate --apply');
  });

  test('are encrypted in phases without a failed write, and etcd then contains none in plain text', async () => {
    const seen = await withTestClients(async () => must(await bootstrap(...COMMAND)));
    figure(SCENARIO, `first encryption of ${SECRETS} Secrets`, seen.did.seconds, 's');
    expectNoClientErrors(SCENARIO, seen);
    const now = await storedInEtcd('/registry/secrets/');
    expect(now).not.toContain(WORD);
    expect(prefixes(now).size).toBe(1);
    expect(await password()).toBe(WORD);
    expect(await bootstrap('encryption', 'status')).toMatchObject({ status: 0 });
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
  });

  test('get a new key although the command is killed; nothing restarts and no write fails', async () => {
    must(await bootstrap('etcd', 'snapshot', '--out', snapshot));
    const [old, before] = [prefixes(await storedInEtcd('/registry/secrets/')), await runningInstances()];
    const seen = await withTestClients(async () => {
      await killInPhase('encrypt', 'proving', 3000, COMMAND);
      return must(await bootstrap(...COMMAND));
    });
    figure(SCENARIO, 'new key, after a kill during `encrypt`', seen.did.seconds, 's');
    expectNoClientErrors(SCENARIO, seen);
    expect(seen.written, seen.written.seen.join('\n')).toMatchObject({ retried: 0, failed: 0 });
    expect(restarted(before, await runningInstances())).toEqual([]);
    expect(journal()).toBeUndefined();
    const fresh = prefixes(await storedInEtcd('/registry/'));
    expect(fresh.size).toBe(1);
    expect([...fresh].filter((prefix) => old.has(prefix))).toEqual([]);
    const names = [...old].map((prefix) => prefix.split(':')[4] ?? '');
    for (const node of NAMES)
      for (const name of names)
        expect(await inHost(node, `grep -rl ${name} /etc/kubernetes /var/lib/bootstrap/revisions || true`)).toBe('');
    expect(await password()).toBe(WORD);
  });

  test('are restored from an older snapshot only after the API servers have its key again', async () => {
    const restore = ['etcd', 'restore', snapshot, '--yes'];
    const refused = await bootstrap(...restore);
    expect(refused.status, refused.stderr).toBe(76);
    expect(refused.stderr).toMatch(/not all API servers have: configmaps, secrets \(secretbox:\w+\)/);
    must(await bootstrap('apply', '--yes'));
    figure(
      SCENARIO,
      '`etcd restore` of a snapshot with a different key',
      must(await bootstrap(...restore)).seconds,
      's',
    );
    expect(await password()).toBe(WORD);
    const old = prefixes(await storedInEtcd('/registry/secrets/'));
    must(await bootstrap(...COMMAND));
    const fresh = prefixes(await storedInEtcd('/registry/'));
    expect([fresh.size, [...fresh].filter((prefix) => old.has(prefix))]).toEqual([1, []]);
    expect(await password()).toBe(WORD);
    await waitUntilHealthy();
  });

  test('are decrypted when the setting is removed from the cluster file', async () => {
    edit({ 'spec.encryption': undefined });
    expect(await bootstrap('apply', '--yes')).toMatchObject({ status: 76 });
    must(await bootstrap(...COMMAND));
    expect(prefixes(await storedInEtcd('/registry/')).size).toBe(0);
    expect(await password()).toBe(WORD);
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
    // the kubelet reports the last API server as ready some seconds after the rollout
    await until('`status` reports no problems', async () => (await bootstrap('status')).status === 0 || undefined, 30);
  });
});

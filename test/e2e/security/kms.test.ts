import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, newHosts, reinstallHosts, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { CLUSTER, HOME } from '../support/places.ts';
import { rig } from '../support/rig.ts';
import { expectNoClientErrors } from '../support/rotation.ts';
import { storedInEtcd } from '../support/stored.ts';
import { withTestClients } from '../support/test-clients.ts';

const SCENARIO = 'KMS';
const WORD = 'correct-horse-battery-staple';
const KMS = { provider: 'kms', kms: { name: 'local', endpoint: 'unix:///run/kms/socket.sock' } };

const PLUGIN = {
  apiVersion: 'v1',
  kind: 'Pod',
  metadata: { name: 'kms-plugin', namespace: 'kube-system' },
  spec: {
    hostNetwork: true,
    priorityClassName: 'system-node-critical',
    containers: [
      {
        name: 'kms-plugin',
        image: 'registry.k8s.io/kms-plugin:e2e',
        args: ['--listen-addr=unix:///run/kms/socket.sock', '--key-file=/etc/kms/key'],
        volumeMounts: [
          { name: 'key', mountPath: '/etc/kms', readOnly: true },
          { name: 'socket', mountPath: '/run/kms' },
        ],
      },
    ],
    volumes: [
      { name: 'key', hostPath: { path: '/etc/kms', type: 'Directory' } },
      { name: 'socket', hostPath: { path: '/run/kms', type: 'DirectoryOrCreate' } },
    ],
  },
};

const [old, fresh] = [randomBytes(32).toString('base64'), randomBytes(32).toString('base64')];
/** Writes the key file of the plugin. It encrypts with the first key, and reads the file for each call. */
const keys = (...lines: readonly string[]) =>
  writeFileSync(join(CLUSTER, 'kms.key'), lines.join('\n'), { mode: 0o600 });

/** Snapshots taken with and after the plugin. */
const [ofPlugin, last] = [join(HOME, 'plugin.db'), join(HOME, 'last.db')];

const password = async () =>
  Buffer.from(await kubectl('get', 'secret', 'e2e', '-o', 'jsonpath={.data.password}'), 'base64').toString();

describe('Secrets are encrypted by a KMS plugin that runs as a static pod', { timeout: 30 * 60_000 }, () => {
  beforeAll(async () => {
    needNetworkImages(['kms-plugin']);
    await newHosts();
    keys(old);
    edit({
      'spec.encryption': KMS,
      'spec.files': [{ path: '/etc/kms/key', source: 'kms.key', mode: '0600', sensitive: true }],
      'spec.staticPods': [{ manifest: PLUGIN }],
    });
  });

  test('Secrets are encrypted from the first boot, and no API server starts without the plugin', async () => {
    figure(SCENARIO, 'first boot with a KMS plugin', must(await bootstrap('apply', '--yes')).seconds, 's');
    await kubectl('create', 'secret', 'generic', 'e2e', `--from-literal=password=${WORD}`);
    const now = await storedInEtcd('/registry/secrets/default/e2e');
    expect(now).not.toContain(WORD);
    expect(now).toContain('k8s:enc:kms:v2:local:');
    expect(await bootstrap('encryption', 'status')).toMatchObject({ status: 0 });
    await waitUntilHealthy();
  });

  test('Secrets are re-encrypted with a new plugin key, and the old key can be removed', async () => {
    for (const lines of [
      [old, fresh],
      [fresh, old],
    ]) {
      keys(...lines);
      must(await bootstrap('apply', '--yes'));
    }
    // immediately after `apply`, before the API servers have noticed the new key
    const ran = must(await bootstrap('encryption', 'rotate', '--apply', '--yes'));
    figure(SCENARIO, 'everything written with a new key of the plugin', ran.seconds, 's');
    expect(ran.stderr).toMatch(/secrets: [1-9]\d* of \d+ objects? were rewritten/);
    keys(fresh);
    must(await bootstrap('apply', '--yes'));
  });

  test('Secrets are readable after a power failure of all machines', async () => {
    await rig('kill', ...NAMES);
    await rig('start', ...NAMES);
    await waitUntilHealthy();
    expect(await password()).toBe(WORD);
    must(await bootstrap('etcd', 'snapshot', '--out', ofPlugin));
  });

  test('the plugin can be removed after a key from the cluster directory replaces it', async () => {
    edit({ 'spec.encryption': { provider: 'secretbox' } });
    must(await bootstrap('encryption', 'rotate', '--apply', '--yes', '--pause-before', 'encrypt'));
    // an unrelated change in the cluster file that no plan has shown
    edit({ 'spec.scheduler.extraArgs.v': 4 });
    const refused = await bootstrap('encryption', 'rotate', '--apply', '--yes');
    expect(refused.status, refused.stderr).toBe(76);
    expect(refused.stderr).toContain('a rotation does not apply other changes');
    edit({ 'spec.scheduler': undefined });
    const seen = await withTestClients(async () => must(await bootstrap('encryption', 'rotate', '--apply', '--yes')));
    figure(SCENARIO, 'change from the plugin to secretbox', seen.did.seconds, 's');
    expectNoClientErrors(SCENARIO, seen);
    expect(await storedInEtcd('/registry/secrets/')).not.toContain('k8s:enc:kms:');
    edit({ 'spec.staticPods': undefined, 'spec.files': undefined });
    must(await bootstrap('apply', '--yes'));
    await waitUntilHealthy();
    expect(await password()).toBe(WORD);
  });

  test('new machines get the key that their snapshot needs, even if the cluster file has changed', async () => {
    must(await bootstrap('etcd', 'snapshot', '--out', last));
    edit({ 'spec.encryption': { provider: 'aescbc' } });
    await reinstallHosts(...NAMES);
    const refused = await bootstrap('recover', '--from', ofPlugin, '--yes');
    expect(refused.status, refused.stderr).toBe(76);
    expect(refused.stderr).toContain('secrets: they are encrypted with the KMS plugin local');
    must(await bootstrap('recover', '--from', last, '--yes'));
    expect(await password()).toBe(WORD);
    await waitUntilHealthy();
    must(await bootstrap('encryption', 'rotate', '--apply', '--yes'));
    const now = await storedInEtcd('/registry/secrets/');
    expect([now.includes('k8s:enc:aescbc:'), now.includes('k8s:enc:secretbox:')]).toEqual([true, false]);
    expect(await password()).toBe(WORD);
  });
});

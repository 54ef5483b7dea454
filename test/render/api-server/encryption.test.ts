import { expect, test } from 'vitest';
import { ensureEncryption } from '../../../src/pki/secrets/encryption.ts';
import { inMemory, openPkiStore } from '../../../src/pki/store.ts';
import { renderCluster } from '../../../src/render/render.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import {
  clusterOf,
  containerOf,
  contextFor,
  fakePki,
  flagValues,
  specOf,
  textOf,
} from '../../support/render-fixtures.ts';

const CONFIG = '/etc/kubernetes/pki/encryption/config.yaml';
const KMS = { name: 'vault', endpoint: 'unix:///run/kms/vault.sock' };

/** @param later the cluster file after an edit */
async function rendered(encryption: object, later: object = { encryption }) {
  const cluster = clusterOf(specOf(3, { encryption }));
  const store = inMemory(openPkiStore('/nonexistent'));
  const keys = await ensureEncryption(cluster.encryption, undefined, store, (size) => Buffer.alloc(size, 7));
  const context = await contextFor(cluster);
  const now = clusterOf(specOf(3, later));
  return { cluster, context, ...renderCluster(now, { ...fakePki(cluster), encryption: keys }, context) };
}

test('all API servers have the same file with the key, which they reload automatically', async () => {
  const output = await rendered({ provider: 'secretbox' });
  const secret = Buffer.alloc(32, 7).toString('base64');
  const [one, ...others] = [0, 1, 2].map((node) => textOf(output, CONFIG, node));
  expect(new Set(others)).toEqual(new Set([one]));
  expect(one).toContain(secret);
  const holders = output.fileSets[0]?.files.filter(({ content }) => content.toString().includes(secret));
  expect(holders).toMatchObject([{ path: CONFIG, mode: 0o600, sensitive: true, effect: { kind: 'none' } }]);
  expect(flagValues(output, 'kube-apiserver', 'encryption-provider-config')).toEqual([CONFIG]);
  expect(flagValues(output, 'kube-apiserver', 'encryption-provider-config-automatic-reload')).toEqual(['true']);
});

test('API servers keep the encryption provider that they still need, even if the cluster file no longer sets it', async () => {
  const output = await rendered({ provider: 'kms', kms: KMS }, {});
  expect(flagValues(output, 'kube-apiserver', 'encryption-provider-config')).toEqual([CONFIG]);
  expect(containerOf(output, 'kube-apiserver').volumeMounts).toContainEqual(
    expect.objectContaining({ mountPath: '/run/kms' }),
  );
});

test('a KMS plugin is listed once in the EncryptionConfiguration, and the directory of its socket is mounted', async () => {
  const output = await rendered({ provider: 'kms', kms: KMS, resources: ['secrets', 'configmaps'] });
  expect(textOf(output, CONFIG)).toBe(`apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- providers:
  - kms:
      apiVersion: v2
      endpoint: unix:///run/kms/vault.sock
      name: vault
  - identity: {}
  resources:
  - configmaps
  - secrets
`);
  expect(containerOf(output, 'kube-apiserver').volumeMounts).toContainEqual({
    mountPath: '/run/kms',
    name: 'kms-0',
    readOnly: true,
  });
});

test.each([
  ['"kms" is missing', { encryption: { provider: 'kms' } }],
  ['has no effect with provider aescbc', { encryption: { provider: 'aescbc', kms: KMS } }],
  ['"*.*" is not a resource such as secrets', { encryption: { provider: 'secretbox', resources: ['*.*'] } }],
  [
    'conflicts with spec.encryption',
    {
      encryption: { provider: 'secretbox' },
      apiServer: { extraArgs: { 'encryption-provider-config': '/etc/kubernetes/pki/mine.yaml' } },
    },
  ],
])('invalid or conflicting encryption settings are reported: %s', (said, more) => {
  const told = () => {
    try {
      clusterOf(specOf(1, more));
      return [];
    } catch (error) {
      return error instanceof BootstrapError ? error.diagnostics.map(({ message }) => message) : [];
    }
  };
  expect(told()).toEqual([expect.stringContaining(said)]);
});

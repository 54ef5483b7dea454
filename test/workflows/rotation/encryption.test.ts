import { expect, onTestFinished, test } from 'vitest';
import { openApi } from '../../../src/clients/api-client.ts';
import type { EncryptionSettings } from '../../../src/config/cluster.ts';
import { beginJournal, enterPhase, writeJournal } from '../../../src/pki/rotation/journal.ts';
import {
  decryptOnlyEncryptions,
  ensureEncryption,
  makeKey,
  readAlso,
  readProviders,
  retireOthers,
  settle,
  writingOf,
} from '../../../src/pki/secrets/encryption.ts';
import { openPlainStore } from '../../../src/pki/store.ts';
import { keepReading, rejectUnread } from '../../../src/workflows/encryption-status.ts';
import { beginRotation } from '../../../src/workflows/rotation/begin.ts';
import type { RotationRun } from '../../../src/workflows/rotation/context.ts';
import { encryptionBetween } from '../../../src/workflows/rotation/encryption.ts';
import { encryptionMetrics, trackKmsQueries, usesConfig } from '../../../src/workflows/rotation/encryption-metrics.ts';
import { recordRollback } from '../../../src/workflows/rotation/rotate.ts';
import { temporaryDirectory } from '../../support/pki-tools.ts';
import { testAuthority } from '../../support/probe-pki.ts';
import { httpsServer } from '../../support/probe-servers.ts';

const NOW = new Date('2026-12-22T08:00:00Z');
const SECRETBOX: EncryptionSettings = { provider: 'secretbox', resources: ['secrets'], kms: undefined };

let made = 0;
const randomBytes = (size: number) => Buffer.alloc(size, ++made);

/** The cluster directory during a rotation from one key to another. */
async function rotating(phase: 'trust' | 'encrypt') {
  const store = openPlainStore(temporaryDirectory());
  const from = await writingOf(SECRETBOX, store, randomBytes);
  const to = await writingOf(
    { ...SECRETBOX, provider: 'aescbc' },
    store,
    randomBytes,
    await makeKey(store, randomBytes),
  );
  const journal = enterPhase(beginJournal(['encryption'], NOW, { from, to }), phase, NOW);
  await writeJournal(store, journal);
  const run = {
    store,
    config: { cluster: { controlPlaneNodes: [{ name: 'cp1' }], workers: [], encryption: [] } },
    settings: { subjects: ['encryption'] },
  } as unknown as RotationRun;
  const rollBack = async () => recordRollback(run, await beginRotation(run, { rollback: true }));
  return { store, from, to, journal, rollBack };
}

test('a rotation that is rolled back does not mark a key as removed that is in use again', async () => {
  const { store, from, journal, rollBack } = await rotating('encrypt');
  const givenUp = async () => [...(await ensureEncryption([SECRETBOX], undefined, store, randomBytes)).retired];
  await retireOthers(store, journal);
  expect(await givenUp()).toEqual([from.provider]);
  // the second time as after an interrupted run: many objects are still encrypted with the new key
  for (let i = 0; i < 2; i++) {
    const back = await rollBack();
    expect(back.records.at(-1)?.phase).toBe('trust');
    expect(await givenUp()).toEqual([]);
    await settle(store, back);
  }
});

test('a new key that has not encrypted anything can be removed as soon as the rotation is rolled back', async () => {
  const { store, to, rollBack } = await rotating('trust');
  await rollBack();
  const { retired } = await ensureEncryption([SECRETBOX], undefined, store, randomBytes);
  expect([...retired]).toEqual([to.provider]);
});

test('data from an old snapshot is rewritten if encryption is disabled', async () => {
  const { store, from } = await rotating('encrypt');
  await expect(encryptionBetween(undefined, [], store)).rejects.toThrow('nothing is encrypted');
  await readAlso(store, [from]);
  expect(await encryptionBetween(undefined, [], store)).toEqual({});
});

test('the providers that encrypt are not recorded as decrypt-only, because apply could then disable the encryption', async () => {
  const store = openPlainStore(temporaryDirectory());
  const own = await writingOf(SECRETBOX, store, randomBytes);
  const writes = readProviders(`secrets ${own.provider} identity`);
  // one node has lost its file
  await expect(rejectUnread(store, 'etcd', [own], [writes, new Map()])).rejects.toThrow(
    'etcd contains data that is encrypted with a key that not all API servers have',
  );
  expect(decryptOnlyEncryptions(store)).toEqual([]);
  const others = readProviders(`secrets aescbc:51e40c77 ${own.provider} identity`);
  expect(await keepReading(store, [own], [others])).toEqual([own]);
  expect(decryptOnlyEncryptions(store)).toEqual([own]);
});

test('a key that is about to be removed is recorded even if a node that was rolled back encrypts with it again', async () => {
  const { store, from, journal } = await rotating('encrypt');
  await retireOthers(store, journal);
  await keepReading(store, [from], [readProviders(`secrets ${from.provider} identity`)]);
  expect(decryptOnlyEncryptions(store)).toEqual([from]);
});

test('the file of an API server never contains a KMS plugin twice, whatever changes', async () => {
  const store = openPlainStore(temporaryDirectory());
  const plugin = (name: string, socket: string, ...resources: readonly string[]): EncryptionSettings => ({
    provider: 'kms',
    resources: ['secrets', ...resources],
    kms: { name, endpoint: `unix:///run/kms/${socket}.sock` },
  });
  const from = await writingOf(plugin('vault', 'a'), store, randomBytes);
  const changed = (settings: EncryptionSettings) => encryptionBetween(from, [settings], store);
  await expect(changed(plugin('vault', 'b'))).rejects.toThrow('supports each plugin name only once');
  await expect(changed(plugin('vault', 'a', 'configmaps'))).rejects.toThrow('supports each plugin name only once');
  await expect(changed(plugin('vault-2', 'b'))).resolves.toMatchObject({ from });
  await expect(changed(plugin('vault', 'a'))).resolves.toMatchObject({ from });

  // not even if a key of bootstrap, which a snapshot needs, is added to some of its resources
  await readAlso(store, [await writingOf(SECRETBOX, store, randomBytes)]);
  const { providers } = await ensureEncryption([plugin('vault', 'a', 'configmaps')], undefined, store, randomBytes);
  expect(new Set([...providers.values()].map(String)).size).toBe(1);
});

test('objects are rewritten only after every API server has queried the new key of a KMS plugin', () => {
  const missing = trackKmsQueries('vault');
  const asked = (time: string, key: string, plugin = 'vault') =>
    `apiserver_envelope_encryption_key_id_hash_status_last_timestamp_seconds{apiserver_id_hash="sha256:0",key_id_hash="sha256:${key}",provider_name="${plugin}"} ${time}\n`;
  const before = asked('1.766393e+09', 'old');
  for (const node of ['cp1', 'cp2']) expect(missing(node, before)).toContain('once a minute');
  // another plugin is queried too
  expect(missing('cp1', before + asked('1.766393999e+09', 'x', 'vault-2'))).toContain('once a minute');
  const after = before + asked('1.766393042e+09', 'new');
  expect(missing('cp1', after)).toBeUndefined();
  // the previous plugin is ignored
  expect(missing('cp2', asked('1.766393050e+09', 'old'))).toBe(
    'the KMS plugin vault uses another key there than on cp1',
  );
  expect(missing('cp2', after)).toBeUndefined();
  expect(missing('cp1', after)).toBeUndefined();
  // an API server that has just started
  expect(missing('cp3', '')).toContain('once a minute');
  expect(missing('cp3', after)).toBeUndefined();
});

test('the loaded encryption configuration is verified by its hash since 1.34, and by the last reload status before', () => {
  const info =
    'apiserver_encryption_config_controller_last_config_info{apiserver_id_hash="sha256:0",hash="sha256:abc"} 1\n';
  expect([usesConfig(info, 34, 'abc'), usesConfig(info, 34, 'def'), usesConfig('', 34, 'abc')]).toEqual([
    true,
    false,
    false,
  ]);
  const read = (status: string, time: string) =>
    `apiserver_encryption_config_controller_automatic_reload_last_timestamp_seconds{apiserver_id_hash="sha256:0",status="${status}"} ${time}\n`;
  const [failed, later, earlier] = [read('failure', '1.766393e+09'), '1.766393060e+09', '1.766392e+09'];
  expect(usesConfig('', 33, 'abc')).toBe(true);
  expect(usesConfig(failed, 33, 'abc')).toBe(false);
  expect(usesConfig(failed + read('success', earlier), 33, 'abc')).toBe(false);
  expect(usesConfig(failed + read('success', later), 33, 'abc')).toBe(true);
});

test('a rotation works with any number of API server metrics', async () => {
  const authority = await testAuthority();
  const [leaf, client] = await Promise.all([authority.issue(), authority.issue()]);
  const hash = 'ab'.repeat(32);
  const reach = await httpsServer({ leaf, clientCa: authority.ca }, (_, answer) => {
    for (let i = 0; i < 10; i++) answer.write(`apiserver_request_total{x="${'y'.repeat(400)}"} 1\n`.repeat(2500));
    answer.write('apiserver_encryption_config_controller_last_config_info{hash="sha');
    answer.end(`256:${hash}"} 1\n`);
  });
  const api = openApi({ reach, identity: '10.0.0.11', ca: authority.ca, cert: client.certificate, key: client.key });
  onTestFinished(() => api.close());
  expect(usesConfig(await encryptionMetrics(api), 36, hash)).toBe(true);
});

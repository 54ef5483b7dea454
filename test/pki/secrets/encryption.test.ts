import { existsSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import type { EncryptionSettings } from '../../../src/config/cluster.ts';
import { beginJournal, beginRollback, enterPhase, type Journal } from '../../../src/pki/rotation/journal.ts';
import { type Phase, phasesOf } from '../../../src/pki/rotation/phases.ts';
import {
  type Encryption,
  ensureEncryption,
  makeKey,
  providersText,
  type ResourceEncryption,
  readAlso,
  readProviders,
  retireOthers,
  settle,
  writingOf,
} from '../../../src/pki/secrets/encryption.ts';
import { openPlainStore } from '../../../src/pki/store.ts';
import { temporaryDirectory } from '../../support/pki-tools.ts';

const NOW = new Date('2026-12-22T08:00:00Z');
const SECRETBOX: EncryptionSettings = { provider: 'secretbox', resources: ['secrets'], kms: undefined };

let made = 0;
/** Deterministic, different keys. */
const randomBytes = (size: number) => Buffer.alloc(size, ++made);

const linesOf = ({ providers }: Encryption) => providersText(providers).split('\n').filter(Boolean);

/** The providers of the API servers in each phase of a rotation. */
async function through(from: ResourceEncryption | undefined, to: ResourceEncryption | undefined, dir: string) {
  const first = beginJournal(['encryption'], NOW, { ...(from && { from }), ...(to && { to }) });
  const phases = phasesOf(first.subjects);
  const states: [Phase, readonly string[]][] = [];
  for (const phase of phases)
    states.push([
      phase,
      linesOf(await ensureEncryption([], enterPhase(first, phase, NOW), openPlainStore(dir), randomBytes)),
    ]);
  return Object.fromEntries(states);
}

test('in each phase, every API server can read what those of the previous and next phase write', async () => {
  const dir = temporaryDirectory();
  const store = openPlainStore(dir);
  const old = await writingOf(SECRETBOX, store, randomBytes);
  const fresh = await writingOf(
    { ...SECRETBOX, provider: 'aescbc', resources: ['configmaps', 'secrets'] },
    store,
    randomBytes,
    await makeKey(store, randomBytes),
  );
  const ways = [
    [old, fresh],
    [undefined, fresh],
    [old, undefined],
  ] as const;
  for (const [from, to] of ways) {
    const lists = Object.values(await through(from, to, dir)).map((lines) => readProviders(lines.join('\n')));
    const of = (at: number, resource: string) => lists[at]?.get(resource) ?? ['identity'];
    for (const [i] of lists.slice(1).entries()) {
      for (const resource of ['secrets', 'configmaps']) {
        expect(of(i + 1, resource)).toContain(of(i, resource)[0]);
        expect(of(i, resource)).toContain(of(i + 1, resource)[0]);
      }
    }
  }
  expect(await through(old, fresh, dir)).toEqual({
    prepare: [`secrets ${old.provider} identity`],
    trust: [`configmaps identity ${fresh.provider}`, `secrets ${old.provider} ${fresh.provider} identity`],
    encrypt: [`configmaps ${fresh.provider} identity`, `secrets ${fresh.provider} ${old.provider} identity`],
    distrust: [`configmaps ${fresh.provider} identity`, `secrets ${fresh.provider} identity`],
  });
  expect((await through(old, undefined, dir))['distrust']).toEqual([]);
});

test('keys are generated once, are readable only by their owner, and are kept after a rotation', async () => {
  const dir = temporaryDirectory();
  const store = openPlainStore(dir);
  const first = await ensureEncryption([SECRETBOX], undefined, store, randomBytes);
  expect(await ensureEncryption([SECRETBOX], undefined, store, randomBytes)).toEqual(first);
  const [old] = [...first.keys.keys()];
  const folder = join(dir, 'pki/encryption');
  expect(statSync(join(folder, `${old}.key`)).mode & 0o777).toBe(0o600);

  const from = await writingOf(SECRETBOX, store, randomBytes);
  const to = await writingOf(SECRETBOX, store, randomBytes, await makeKey(store, randomBytes));
  const journal: Journal = enterPhase(beginJournal(['encryption'], NOW, { from, to }), 'encrypt', NOW);
  await retireOthers(store, journal);
  await settle(store, journal);
  const next = await ensureEncryption([SECRETBOX], undefined, store, randomBytes);
  expect(linesOf(next)).toEqual([`secrets ${to.provider} identity`]);
  expect([...next.retired]).toEqual([from.provider]);
  expect(readdirSync(folder).filter((name) => name.endsWith('.key'))).toHaveLength(2);
  expect(existsSync(join(folder, `${old}.key`))).toBe(true);

  // after a rollback, the other one is no longer needed
  const back = beginRollback(
    enterPhase(beginJournal(['encryption'], NOW, { from: to, to: from }), 'encrypt', NOW),
    NOW,
  );
  await settle(store, back);
  expect(linesOf(await ensureEncryption([SECRETBOX], undefined, store, randomBytes))).toEqual(linesOf(next));
});

test('API servers can use old keys again if a snapshot needs them, until everything is rewritten', async () => {
  const store = openPlainStore(temporaryDirectory());
  const from = await writingOf(SECRETBOX, store, randomBytes);
  await settle(store, enterPhase(beginJournal(['encryption'], NOW, { from }), 'encrypt', NOW));
  const present = await ensureEncryption([], undefined, store, randomBytes);
  expect(linesOf(present)).toEqual([]);

  // undoing this restores the previous state
  const forget = await readAlso(store, [from]);
  expect(await ensureEncryption([], undefined, store, randomBytes)).not.toEqual(present);
  await forget();
  expect(await ensureEncryption([], undefined, store, randomBytes)).toEqual(present);

  for (let i = 0; i < 2; i++) await readAlso(store, [from]);
  const both = await ensureEncryption([], undefined, store, randomBytes);
  expect(linesOf(both)).toEqual([`secrets identity ${from.provider}`]);
  expect(both.settings).toEqual([SECRETBOX]);

  const to = await writingOf(SECRETBOX, store, randomBytes);
  const next = beginJournal(['encryption'], NOW, { to });
  const last = enterPhase(next, 'distrust', NOW);
  const linesIn = async (state: Journal) => linesOf(await ensureEncryption([], state, store, randomBytes));
  expect(await linesIn(enterPhase(next, 'encrypt', NOW))).toEqual([`secrets ${to.provider} identity ${from.provider}`]);
  // etcd can also be lost in the last phase
  expect(await linesIn(last)).toEqual([`secrets ${to.provider} ${from.provider} identity`]);
  await retireOthers(store, last);
  expect(await linesIn(last)).toEqual([`secrets ${to.provider} identity`]);
  await settle(store, last);
  const end = await ensureEncryption([SECRETBOX], undefined, store, randomBytes);
  expect(linesOf(end)).toEqual(await linesIn(last));
  expect([...end.retired]).toEqual([from.provider]);
});

test('a snapshot that needs a lost key or an old KMS plugin is rejected before anything changes', async () => {
  const store = openPlainStore(temporaryDirectory());
  const resources = ['secrets'];
  await expect(readAlso(store, [{ provider: 'secretbox:3f2a91bc', resources }])).rejects.toThrow(
    'encryption/3f2a91bc.key: is missing',
  );
  await expect(readAlso(store, [{ provider: 'kms:vault', resources }])).rejects.toThrow(
    'secrets: they are encrypted with the KMS plugin vault, which no API server would have',
  );
  expect(await ensureEncryption([], undefined, store, randomBytes)).toMatchObject({ settings: [] });
});

test('a missing key is reported, with other places where it is stored', async () => {
  const store = openPlainStore(temporaryDirectory());
  const { keys } = await ensureEncryption([SECRETBOX], undefined, store, randomBytes);
  const [name] = [...keys.keys()];
  await store.remove([`encryption/${name}.key`]);
  await expect(ensureEncryption([SECRETBOX], undefined, store, randomBytes)).rejects.toThrow(
    `encryption/${name}.key: is missing`,
  );
});

import { execSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, test } from 'vitest';
import { availablePki } from '../../../src/pki/available.ts';
import { pkiInventory } from '../../../src/pki/inventory.ts';
import { withFingerprints } from '../../../src/pki/rotation/files.ts';
import { finishRotation } from '../../../src/pki/rotation/finish.ts';
import { beginJournal, enterPhase, type Journal, writeJournal } from '../../../src/pki/rotation/journal.ts';
import type { Phase, Rotated } from '../../../src/pki/rotation/phases.ts';
import { prepareNew } from '../../../src/pki/rotation/prepare.ts';
import { openPkiStore, openPlainStore } from '../../../src/pki/store.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import { generateKey } from '../../support/keys.ts';
import { testCluster } from '../../support/pki-clusters.ts';
import { ensure, temporaryDirectory } from '../../support/pki-tools.ts';
import { printed } from '../../support/printed.ts';

const inventory = pkiInventory(testCluster({ nodes: { cp1: ['10.0.0.11'] }, serviceAccountAlgorithm: 'ECDSA-P256' }));

/** The phases in which each file is needed. The others must give the same result without it. */
const ALL = 'prepare trust issue sign distrust';
const ofAuthority = (path: string) => ({
  [`${path}.key`]: 'prepare trust',
  [`${path}.crt`]: 'prepare trust issue',
  [`${path}-bundle.crt`]: ALL,
  [`rotation/new/${path}.key`]: 'issue distrust',
  [`rotation/new/${path}.crt`]: 'trust issue distrust',
});
const NEEDED: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  kubernetes: ofAuthority('ca'),
  etcd: ofAuthority('etcd/ca'),
  'service-account': {
    'sa.key': 'prepare trust',
    'sa.pub': ALL,
    'rotation/new/sa.key': 'sign distrust',
    'rotation/new/sa.pub': '',
  },
};

/** A rotation in a directory that also trusts a CA and a key of another cluster. */
async function rotating(subject: Rotated, phase: Phase) {
  const [dir, other, stranger] = [temporaryDirectory(), temporaryDirectory(), temporaryDirectory()];
  for (const each of [dir, other, stranger]) await ensure(inventory, each);
  const store = openPlainStore(dir);
  const both = (path: string) => `${store.read(path)?.text}${openPlainStore(other).read(path)?.text}`;
  await store.write([
    { path: 'sa.pub', content: both('sa.pub') },
    ...['ca', 'etcd/ca'].map((path) => ({ path: `${path}-bundle.crt`, content: both(`${path}.crt`) })),
  ]);

  await prepareNew([subject], inventory, store, { now: new Date(), randomBytes, generateKey });
  let journal: Journal = withFingerprints(store, beginJournal([subject], new Date()));
  if (phase !== 'prepare') journal = enterPhase(journal, phase, new Date());
  await writeJournal(store, journal);

  /** The CAs and keys that the nodes get. */
  const inUse = () => {
    const overlay = openPkiStore(dir);
    const keys = ['ca.key', 'etcd/ca.key', 'sa.key'].map((path) => overlay.read(path)?.text);
    const { authorities, serviceAccount } = availablePki(inventory, overlay);
    return [keys, [...authorities.values()].map((ca) => [ca.certificate, ca.bundle]), serviceAccount.publicKeys];
  };
  const foreign = (path: string) => readFileSync(join(stranger, 'pki', path.replace(/^rotation\/new\/|-bundle/g, '')));
  return { dir, store, journal, inUse, foreign };
}

function errorOf(work: () => unknown): BootstrapError {
  try {
    work();
  } catch (error) {
    if (error instanceof BootstrapError) return error;
    throw error;
  }
  throw new Error('it has not failed');
}

const CASES = Object.keys(NEEDED).flatMap((subject) =>
  ['prepare', 'trust', subject === 'service-account' ? 'sign' : 'issue', 'distrust'].map(
    (phase) => [subject as Rotated, phase as Phase] as const,
  ),
);

test.each(CASES)('%s, phase %s: a damaged file is named, or changes nothing', async (subject, phase) => {
  const { dir, inUse, foreign } = await rotating(subject, phase);
  const wanted = inUse();
  for (const [path, phases] of Object.entries(NEEDED[subject] ?? {})) {
    const file = join(dir, 'pki', path);
    const intact = readFileSync(file);
    const damages = { missing: undefined, empty: '', 'cut off': intact.subarray(0, 100), swapped: foreign(path) };
    for (const [damage, content] of Object.entries(damages)) {
      if (content === undefined) rmSync(file);
      else writeFileSync(file, content);

      if (phases.includes(` ${phase}`) || phases.startsWith(phase))
        expect(errorOf(inUse).message.split(': ')[0], `${path} ${damage}`).toBe(file);
      else expect(inUse(), `${path} ${damage}`).toEqual(wanted);
      writeFileSync(file, intact, { mode: 0o600 });
    }
  }
});

test.each([
  ['kubernetes', 'issue', ['ca.crt', 'ca-bundle.crt', 'rotation/new/ca.crt', 'rotation/new/ca.key']],
  ['service-account', 'sign', ['sa.pub', 'rotation/new/sa.key']],
] as const)('%s: the printed commands restore files from nodes/', async (subject, phase, paths) => {
  const { dir, inUse } = await rotating(subject, phase);
  const wanted = inUse();
  for (const path of ['ca.key', 'ca-bundle.crt', 'sa.key', 'sa.pub']) {
    const rendered = join(dir, 'nodes/cp1/etc/kubernetes/pki', path);
    mkdirSync(dirname(rendered), { recursive: true });
    writeFileSync(rendered, openPkiStore(dir).read(path)?.text ?? '');
  }

  for (const path of paths) {
    rmSync(join(dir, 'pki', path));
    execSync(/^`(.*?)`/.exec(printed(errorOf(inUse).hint ?? ''))?.[1] ?? 'false');
    expect(inUse(), path).toEqual(wanted);
  }
});

test.each([
  ['kubernetes', 'ca-bundle.crt'],
  ['service-account', 'sa.pub'],
] as const)('%s: a rollback removes the new key from a file that was restored from a node', async (subject, path) => {
  const { dir, store, journal } = await rotating(subject, 'trust');
  const before = store.read(path)?.text;
  await store.write([{ path, content: openPkiStore(dir).read(path)?.text ?? '' }]);

  const back = await writeJournal(store, enterPhase({ ...journal, direction: 'back' }, 'prepare', new Date()));
  expect(openPkiStore(dir).read(path)?.text).toBe(before);
  await finishRotation(store, back);
  expect([store.read(path)?.text, existsSync(store.shown('rotation'))]).toEqual([before, false]);
});

test('with a journal of an earlier release, a lost key is not taken for an external or unused one', async () => {
  const ca = await rotating('etcd', 'issue');
  const tokens = await rotating('service-account', 'distrust');
  for (const { store, journal } of [ca, tokens]) await writeJournal(store, { ...journal, keys: {} });

  await ca.store.remove(['rotation/new/etcd/ca.key']);
  expect(errorOf(ca.inUse).message).toContain('rotation/new/etcd/ca.key: is missing');
  // sa.pub has two keys, and nothing shows which one is the old one
  await tokens.store.remove(['sa.key']);
  expect(errorOf(tokens.inUse).message).toContain('pki/sa.key: is missing');
});

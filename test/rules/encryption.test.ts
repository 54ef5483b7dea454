import { expect, test } from 'vitest';
import { readProviders, storedUnencrypted } from '../../src/pki/secrets/encryption.ts';
import type { ClusterChange } from '../../src/rollout/evidence/cluster-change.ts';
import { encryption } from '../../src/rules/encryption.ts';

const WRITER = 'secretbox:3f2a91bc';
const WRITES = `secrets ${WRITER} identity`;
const API = new Map([['kube-apiserver', {}]]);
/** The rejected fields if all nodes with these providers get new ones. */
async function refused(
  present: Readonly<Record<string, string>>,
  desired: string,
  {
    retired = [],
    stored = [WRITER],
  }: { readonly retired?: readonly string[]; readonly stored?: readonly string[] } = {},
): Promise<readonly string[]> {
  const change = {
    encryption: new Map(Object.keys(present).map((node) => [node, readProviders(desired)])),
    running: new Map(
      Object.entries(present).map(([node, text]) => [node, { processes: API, encryption: readProviders(text) }]),
    ),
    retired: new Set(retired),
    isStored: async (_: string, provider: string) => stored.includes(provider),
  };
  return (await encryption(change as unknown as ClusterChange)).map(({ message }) => message);
}

test('apply does not enable encryption, but restores the providers of a node that has lost them', async () => {
  expect(await refused({ cp1: '', cp2: '' }, WRITES)).toContain(
    'cp1 could not read secrets that cp2 writes (secretbox:3f2a91bc)',
  );
  expect(await refused({ cp1: '', cp2: WRITES }, WRITES)).toEqual([]);
  expect(await refused({ cp1: WRITES, cp2: WRITES }, '')).toContain(
    'cp1 could not read secrets that are stored already (secretbox:3f2a91bc)',
  );
});

test('a key can be removed from API servers only if etcd stores nothing encrypted with it, whatever is recorded', async () => {
  const both = `secrets aescbc:51e40c77 ${WRITER} identity`;
  const [present, desired] = [{ cp1: both, cp2: both }, 'secrets aescbc:51e40c77 identity'];
  expect(await refused(present, desired, { stored: [] })).toEqual([]);
  // a restored snapshot or a node that was rolled back has brought it back
  expect(await refused(present, desired, { retired: [WRITER] })).toEqual([
    `cp1 could not read secrets that are stored already (${WRITER})`,
    `cp2 could not read secrets that are stored already (${WRITER})`,
  ]);
  // the node was restored from an old machine image and gets the current files
  expect(await refused({ cp1: WRITES }, desired, { retired: [WRITER], stored: [] })).toEqual([]);
});

test('apply does not disable encryption even if nothing is stored encrypted yet, because that may change before the nodes are updated', async () => {
  expect(await refused({ cp1: WRITES }, '', { stored: [] })).toEqual([
    `cp1 could not read secrets that cp1 writes (${WRITER})`,
  ]);
});

test('a revision with which API servers would store encrypted resources in plain text is detected', () => {
  const now = readProviders(WRITES);
  const of = (text: string) => storedUnencrypted(readProviders(text), now);
  // in the first phase they only learn to decrypt it; and an empty file
  expect([of('secrets identity secretbox:3f2a91bc'), of('')]).toEqual([['secrets'], ['secrets']]);
  expect([of(WRITES), of('secrets aescbc:51e40c77 secretbox:3f2a91bc identity')]).toEqual([[], []]);
  expect(storedUnencrypted(now, new Map())).toEqual([]);
});

import './kill-at.ts';
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { decryptKeys, type EncryptionOptions, encryptKeys, rekeyKeys } from '../../src/pki/age/keys.ts';
import { ensurePki } from '../../src/pki/ensure.ts';
import { acceptGiven, takeIn } from '../../src/pki/external/accept.ts';
import { pkiInventory } from '../../src/pki/inventory.ts';
import { openPkiStore } from '../../src/pki/store.ts';
import { generateKey } from '../../src/pki/x509/keys.ts';
import { SecretText } from '../../src/util/secret.ts';
import { testCluster, threeMasters } from '../support/pki-clusters.ts';

/**
 * The program for `kill.test.ts`. Arguments: `DIR`, then names for the API server, or `renew`, `renew-keeping-keys`, `import FILE`,
 * `encrypt`, `rekey`, `decrypt`.
 */
async function main([dir = '', ...words]: readonly string[]): Promise<void> {
  if (words[0] === 'import') return importFile(dir, words[1] ?? '');
  const change = words[0] === undefined ? undefined : CHANGES[words[0]];
  if (change) return void (await change(join(dir, 'pki'), options));
  const renews = words[0]?.startsWith('renew') === true;
  const inventory = pkiInventory(
    testCluster({ nodes: threeMasters, serve: 'pods.example.com', certSANs: renews ? [] : words }),
  );
  const paths = new Set(inventory.leaves.map(({ path }) => path));
  const renewal = { paths, named: false, within: undefined, keepKeys: words[0] === 'renew-keeping-keys' };
  await ensurePki(inventory, openPkiStore(dir), {
    now: new Date(),
    randomBytes,
    generateKey,
    renewBefore: 0,
    renewal: renews ? renewal : undefined,
  });
}

const CHANGES: Readonly<Record<string, (root: string, by: EncryptionOptions) => Promise<unknown>>> = {
  encrypt: encryptKeys,
  rekey: rekeyKeys,
  decrypt: (root, by) => decryptKeys(root, by, async () => undefined),
};

const options: EncryptionOptions = {
  identity: process.env['BOOTSTRAP_AGE_IDENTITY'] || undefined,
  recipients: [],
  cache: new Map(),
  show: (path) => path,
  askPassphrase: async () => new SecretText('old'),
  askNewPassphrase: async () => new SecretText('new'),
};

async function importFile(dir: string, name: string): Promise<void> {
  const inventory = pkiInventory(testCluster({ nodes: threeMasters, serve: 'pods.example.com' }));
  const given = [{ name, text: readFileSync(name, 'utf8'), named: true }];
  const accepted = acceptGiven(inventory, openPkiStore(dir), given, new Date());
  await takeIn(accepted, openPkiStore(dir));
}

void main(process.argv.slice(2));

import { randomBytes } from 'node:crypto';
import { beforeAll, expect, test } from 'vitest';
import type { KeyAlgorithm } from '../../../src/config/cluster.ts';
import { type InstalledVerdict, isRenewedAuthority, judgeInstalled } from '../../../src/pki/checks/newer.ts';
import type { AuthorityEntry, LeafEntry } from '../../../src/pki/inventory.ts';
import { readCertificate } from '../../../src/pki/x509/certificate.ts';
import { privateKey } from '../../../src/pki/x509/keys.ts';
import { issueAuthority, issueLeaf } from '../../../src/pki/x509/x509.ts';
import type { SecretPem } from '../../../src/util/secret.ts';
import { generateKey } from '../../support/keys.ts';
import { DAY } from '../../support/pki-tools.ts';

const now = Date.parse('2026-06-01T00:00:00Z');
const AUTHORITY: AuthorityEntry = { name: 'etcd', path: 'etcd/ca', subject: { commonName: 'etcd-ca' } };
const ENTRY: LeafEntry = {
  use: { kind: 'node', node: 'cp1', leaf: 'etcd/server' },
  path: 'nodes/cp1/etcd/server',
  authority: 'etcd',
  subject: { commonName: 'cp1' },
  usages: ['serverAuth', 'clientAuth'],
  dnsNames: ['cp1', 'localhost'],
  addresses: ['10.0.0.1'],
};

interface Issued extends Partial<LeafEntry> {
  /** The day of issue, relative to now. */
  readonly on: number;
  readonly days?: number;
  readonly ca?: 'own' | 'other';
  readonly algorithm?: KeyAlgorithm;
}

let keys: Record<'own' | 'other', SecretPem>;
beforeAll(async () => {
  keys = { own: await generateKey('ECDSA-P256'), other: await generateKey('ECDSA-P256') };
});

const issuing = ({ on, days = 365 }: Issued) => ({
  now: new Date(now + on * DAY),
  validity: days * DAY,
  serial: randomBytes(16),
});
const authority = async (issued: Issued) =>
  readCertificate(await issueAuthority(AUTHORITY, keys[issued.ca ?? 'own'], issuing(issued)));

async function leaf({ ca = 'own', algorithm = 'ECDSA-P256', ...issued }: Issued) {
  const signer = { certificate: await authority({ on: -1000, days: 3650, ca }), key: privateKey(keys[ca]) };
  return readCertificate(
    await issueLeaf({ ...ENTRY, ...issued }, await generateKey(algorithm), signer, issuing(issued)),
  );
}

test.each<[string, Issued, Issued, InstalledVerdict]>([
  ['was issued later', { on: -1 }, { on: -300 }, 'keep'],
  ['was issued later with a shorter validity', { on: -1, days: 10 }, { on: -30 }, 'keep'],
  ['was issued earlier', { on: -300 }, { on: -1 }, 'replace'],
  ['was issued earlier with a longer validity', { on: -30 }, { on: -1, days: 10 }, 'replace'],
  ['was issued in the same second', { on: -1 }, { on: -1 }, 'replace'],
  ['was issued later, but has expired', { on: -20, days: 10 }, { on: -30 }, 'replace'],
  ['has expired like that of the directory', { on: -400 }, { on: -500 }, 'reissue'],
  ['has expired before that of the directory', { on: -500 }, { on: -400 }, 'replace'],
  ['is from a clock that was ahead', { on: 30 }, { on: -1 }, 'replace'],
  ['is valid, unlike one from a clock that was ahead', { on: -300 }, { on: 30 }, 'keep'],
  ['is valid, unlike a later one that has expired', { on: -300 }, { on: -20, days: 10 }, 'keep'],
  ['is from another CA with the same name', { on: -1, ca: 'other' }, { on: -300 }, 'replace'],
  ['is later, and has another name', { on: -1, dnsNames: ['cp1', 'localhost', 'a'] }, { on: -300 }, 'reissue'],
  ['is later, and lacks an address', { on: -1, addresses: [] }, { on: -300 }, 'reissue'],
  ['is later, and has a group', { on: -1, subject: { commonName: 'cp1', organization: 'o' } }, { on: -9 }, 'reissue'],
  ['is later, and lacks a usage', { on: -1, usages: ['serverAuth'] }, { on: -300 }, 'reissue'],
  ['is later, and has another type of key', { on: -1, algorithm: 'RSA-2048' }, { on: -300 }, 'reissue'],
  ['is later, and lists its names in another order', { on: -1, dnsNames: ['localhost', 'cp1'] }, { on: -9 }, 'keep'],
  ['is earlier, and has other names', { on: -300, dnsNames: [] }, { on: 0 }, 'replace'],
])('an installed certificate that %s', async (_, installed, own, verdict) => {
  const issuer = await authority({ on: -1000, days: 3650 });
  expect(judgeInstalled({ installed: await leaf(installed), own: await leaf(own), issuer, now })).toBe(verdict);
});

test.each<[string, Issued, boolean]>([
  ['is renewed if it is later, for the same key', { on: -1 }, true],
  ['is not renewed if it is earlier', { on: -200 }, false],
  ['is not renewed if it expires sooner', { on: -1, days: 10 }, false],
  ['is not renewed if it is not valid yet', { on: 30 }, false],
  ['is not renewed if it has another key', { on: -1, ca: 'other' }, false],
])('an installed CA %s', async (_, installed, expected) => {
  const own = await authority({ on: -100 });
  expect(isRenewedAuthority({ installed: await authority(installed), own, now })).toBe(expected);
});

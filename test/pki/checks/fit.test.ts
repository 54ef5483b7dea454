import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { type CertificateRequirements, findMismatches, keyMismatch } from '../../../src/pki/checks/fit.ts';
import type { AuthorityEntry, LeafEntry } from '../../../src/pki/inventory.ts';
import { type Certificate, readCertificate } from '../../../src/pki/x509/certificate.ts';
import { privateKey } from '../../../src/pki/x509/keys.ts';
import { PemError } from '../../../src/pki/x509/pem-blocks.ts';
import { issueAuthority, issueLeaf, type Signer } from '../../../src/pki/x509/x509.ts';
import { SecretPem } from '../../../src/util/secret.ts';
import { generateKey } from '../../support/keys.ts';
import { DAY, openssl, temporaryDirectory } from '../../support/pki-tools.ts';
import { needTool } from '../../support/tools.ts';

const now = new Date('2026-06-01T00:00:00Z');
const authority: AuthorityEntry = { name: 'etcd', path: 'etcd/ca', subject: { commonName: 'etcd-ca' } };
const entry: LeafEntry = {
  use: { kind: 'node', node: 'cp1', leaf: 'etcd/server' },
  path: 'nodes/cp1/etcd/server',
  authority: 'etcd',
  subject: { commonName: 'cp1', organization: 'o' },
  usages: ['serverAuth', 'clientAuth'],
  dnsNames: ['cp1', 'localhost'],
  addresses: ['10.0.0.1', '::1'],
};
const demands: CertificateRequirements = {
  algorithm: 'ECDSA-P256',
  now,
  renewBefore: 30 * DAY,
  certValidity: 365 * DAY,
};

let caKey: SecretPem;
let signer: Signer;
let leafKey: SecretPem;
let leaf: Certificate;

const issuing = (validity = 365 * DAY) => ({ now, serial: randomBytes(16), validity });
const issue = async (other: LeafEntry, validity?: number): Promise<Certificate> =>
  readCertificate(await issueLeaf(other, leafKey, signer, issuing(validity)));
const said = (
  certificate: Certificate,
  changes: Partial<LeafEntry> = {},
  other: Partial<CertificateRequirements> = {},
) =>
  findMismatches(certificate, { ...entry, ...changes }, signer.certificate, { ...demands, ...other }).map(
    ({ message }) => message,
  );

async function newSigner(key: SecretPem, name = 'etcd-ca'): Promise<Signer> {
  const pem = await issueAuthority({ ...authority, subject: { commonName: name } }, key, issuing(3650 * DAY));
  return { certificate: readCertificate(pem), key: privateKey(key) };
}

beforeAll(async () => {
  caKey = await generateKey('ECDSA-P256');
  leafKey = await generateKey('ECDSA-P256');
  signer = await newSigner(caKey);
  leaf = await issue(entry);
});

test('a new certificate matches', () => {
  expect(said(leaf)).toEqual([]);
  expect(keyMismatch(leaf, leafKey)).toBeUndefined();
});

describe('certificate mismatches', () => {
  test('a different subject is reported', () => {
    expect(said(leaf, { subject: { commonName: 'cp2', organization: 'o' } })).toEqual([
      'has the subject O=o, CN=cp1 instead of O=o, CN=cp2',
    ]);
    expect(said(leaf, { subject: { commonName: 'cp1' } })).toEqual(['has the subject O=o, CN=cp1 instead of CN=cp1']);
  });

  test('missing and unneeded names are reported', () => {
    expect(said(leaf, { dnsNames: ['cp1', 'etcd.example.com'], addresses: ['10.0.0.2', '::1', 'fd00::2'] })).toEqual([
      'lacks the DNS name etcd.example.com, the address 10.0.0.2, the address fd00::2',
      'has unneeded names: the DNS name localhost, the address 10.0.0.1',
    ]);
    expect(said(leaf, { dnsNames: [], addresses: ['10.0.0.1'] }).join()).toContain(
      'the address 0000:0000:0000:0000:0000:0000:0000:0001',
    );
  });

  test('additional key usages are accepted', () => {
    expect(said(leaf, { usages: ['clientAuth'] })).toEqual([]);
  });

  test('a missing key usage is reported', async () => {
    expect(said(await issue({ ...entry, usages: ['clientAuth'] }))).toEqual(['is not valid for serverAuth']);
  });

  test('a different key algorithm is reported', async () => {
    expect(said(leaf, {}, { algorithm: 'RSA-2048' })).toEqual(['has a key of type ECDSA-P256 instead of RSA-2048']);
    const rsa = readCertificate(await issueLeaf(entry, await generateKey('RSA-2048'), signer, issuing()));
    expect(said(rsa, {}, { algorithm: 'RSA-4096' })).toEqual(['has a key of type RSA-2048 instead of RSA-4096']);
    expect(said(rsa, {}, { algorithm: 'RSA-2048' })).toEqual([]);
  });

  test.each([
    ['2026-05-31T23:54:59Z', ['is not valid before 2026-05-31T23:55:00.000Z']],
    ['2026-05-31T23:55:00Z', []],
    ['2027-05-02T00:00:00Z', []],
    ['2027-05-02T00:00:01Z', ['expires on 2027-06-01, in 29 days']],
    ['2027-05-31T12:00:00Z', ['expires on 2027-06-01, in less than a day']],
    ['2027-06-01T00:00:00Z', ['expired on 2027-06-01']],
  ])('the validity period is checked correctly at %s', (moment, wanted) => {
    expect(said(leaf, {}, { now: new Date(moment) })).toEqual(wanted);
  });

  test('a different CA is reported, whether or not it has the same name', async () => {
    for (const name of ['etcd-ca', 'ETCD-CA', 'other']) {
      const other = await newSigner(await generateKey('ECDSA-P256'), name);
      expect(findMismatches(leaf, entry, other.certificate, demands)).toMatchObject([
        { kind: 'issuer', message: expect.stringContaining(`was not issued by CN=${name}, but by`), harmful: true },
      ]);
    }
  });

  test('a CA name that only Go treats as different is reported', async () => {
    const other = await newSigner(caKey, 'Etcd-CA');
    expect(leaf.x509.checkIssued(other.certificate.x509)).toBe(true);
    expect(findMismatches(leaf, entry, other.certificate, demands).map(({ kind }) => kind)).toEqual(['issuer']);
  });

  test('a key that does not match is reported', async () => {
    expect(keyMismatch(leaf, await generateKey('ECDSA-P256'))?.message).toBe('does not match its key file');
    expect(keyMismatch(leaf, await generateKey('RSA-2048'))?.message).toBe('does not match its key file');
  });

  test('a damaged key is reported even if it still contains the right public key', async () => {
    const key = await generateKey('ECDSA-P256');
    const signer = { certificate: leaf, key: privateKey(caKey) };
    const own = readCertificate(await issueLeaf(entry, key, signer, { now, validity: DAY, serial: randomBytes(16) }));
    const der = privateKey(key).export({ type: 'sec1', format: 'der' });
    const pemOf = (bytes: Buffer) =>
      new SecretPem(`-----BEGIN EC PRIVATE KEY-----\n${bytes.toString('base64')}\n-----END EC PRIVATE KEY-----\n`);
    expect(keyMismatch(own, pemOf(der))).toBeUndefined();
    // the tag of the private key, and the curve
    for (const at of [5, 45]) {
      const damaged = Buffer.from(der);
      damaged[at] = (damaged[at] ?? 0) ^ 1;
      expect(keyMismatch(own, pemOf(damaged))?.message).toBe('has a key file that contains an invalid private key');
    }
  });
});

test('every changed byte is detected', () => {
  for (let at = 0; at < leaf.x509.raw.length; at++) {
    const damaged = Buffer.from(leaf.x509.raw);
    damaged[at] = (damaged[at] ?? 0) ^ (1 << (at % 8));
    const body = damaged.toString('base64').replace(/.{64}/g, '$&\n');
    const pem = `-----BEGIN CERTIFICATE-----\n${body}\n-----END CERTIFICATE-----\n`;
    let found: readonly string[];
    try {
      found = said(readCertificate(pem));
    } catch (error) {
      if (!(error instanceof PemError)) throw error;
      found = [error.message];
    }
    expect(found, `byte ${at}`).toHaveLength(1);
  }
});

test.runIf(needTool('openssl'))('keys and certificates of OpenSSL are matched in all formats', () => {
  const dir = temporaryDirectory();
  const kinds = [
    ['-newkey', 'rsa:2048'],
    ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-384'],
    ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-pkeyopt', 'ec_param_enc:named_curve'],
  ];
  for (const kind of kinds) {
    const file = join(dir, 'key.pem');
    const made = readCertificate(openssl(['req', '-x509', '-nodes', '-subj', '/CN=a', ...kind, '-keyout', file]));
    for (const form of [['pkey'], ['pkey', '-traditional'], [kind[1] === 'ec' ? 'ec' : 'rsa']]) {
      const pem = openssl([...form, '-in', file]);
      writeFileSync(join(dir, 'copy.pem'), pem);
      const key = { reveal: () => pem } as SecretPem;
      expect(keyMismatch(made, key), `${kind} ${form}`).toBeUndefined();
      expect(keyMismatch(leaf, key)?.kind).toBe('key');
    }
  }
});

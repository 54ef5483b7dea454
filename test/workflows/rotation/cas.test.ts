import { expect, test } from 'vitest';
import { comesFrom, trustsAll, trustsOnlyOld } from '../../../src/pki/trust/trust-bundles.ts';
import { readCertificate } from '../../../src/pki/x509/certificate.ts';
import type { Pem } from '../../../src/util/secret.ts';
import { madeAuthority } from './authorities.ts';

const [old, fresh, other] = await Promise.all([madeAuthority(), madeAuthority(), madeAuthority('etcd')]);
const pair = { old: old.certificate, fresh: fresh.certificate };
const both = `${old.certificate}${fresh.certificate}` as Pem;

test('a CA bundle trusts all CAs in it, even if they have the same name', () => {
  expect(trustsOnlyOld(old.certificate, pair)).toBe(true);
  for (const bundle of [fresh.certificate, both, other.certificate, ''])
    expect(trustsOnlyOld(bundle, pair)).toBe(false);
});

test('another certificate of the same CA is equivalent', async () => {
  const again = await madeAuthority('kubernetes', old.key);
  expect(again.certificate).not.toBe(old.certificate);
  expect(trustsOnlyOld(again.certificate, pair)).toBe(true);
});

test('invalid parts of a CA bundle are ignored', () => {
  expect(trustsAll(`# our CAs\n${both}`, both, 'exactly')).toBe(true);
  const broken = '-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n';
  const key = '-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----\n';
  expect(trustsOnlyOld(`${broken}${key}${old.certificate}`, pair)).toBe(true);
  expect(trustsOnlyOld(old.certificate.slice(0, 200), pair)).toBe(false);
});

test('an exact comparison of CA bundles ignores the order, and `at-least` also allows more CAs', () => {
  const turned = `${fresh.certificate}${old.certificate}`;
  expect(trustsAll(turned, both, 'exactly')).toBe(true);
  expect(trustsAll(both, fresh.certificate, 'exactly')).toBe(false);
  expect(trustsAll(both, fresh.certificate, 'at-least')).toBe(true);
  expect(trustsAll(old.certificate, both, 'at-least')).toBe(false);
});

test('the issuer of a certificate is identified by the signature, not by the name', async () => {
  const leaf = readCertificate((await fresh.issue({ commonName: 'ann' })).certificate);
  expect(comesFrom(leaf, fresh.certificate)).toBe(true);
  expect(comesFrom(leaf, old.certificate)).toBe(false);
  expect(comesFrom(leaf, both)).toBe(true);
  expect(comesFrom(leaf, other.certificate)).toBe(false);
});

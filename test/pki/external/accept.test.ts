import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, describe, expect, test } from 'vitest';
import { type Accepted, acceptGiven, takeIn } from '../../../src/pki/external/accept.ts';
import { makeRequests } from '../../../src/pki/external/requests.ts';
import { type PkiInventory, pkiInventory } from '../../../src/pki/inventory.ts';
import { openPkiStore } from '../../../src/pki/store.ts';
import { describeDiagnostic } from '../../../src/util/errors.ts';
import { authorityOf, makeAuthorities, put, sign } from '../../support/external-ca.ts';
import { generateKey } from '../../support/keys.ts';
import { testCluster } from '../../support/pki-clusters.ts';
import { contents, DAY, ensure, openssl, opensslVerify, refusal, temporaryDirectory } from '../../support/pki-tools.ts';
import { needTool } from '../../support/tools.ts';

const inventory = pkiInventory(testCluster());
const APISERVER = 'nodes/master-0/apiserver';
const PEER = 'nodes/master-0/etcd/peer';

let dir: string;
/** A directory with the CA keys. */
let safe: string;
const pki = (path = '') => join(dir, 'pki', path);
const text = (path: string) => readFileSync(pki(path), 'utf8');
const authority = (path: string) => join(safe, authorityOf(path));

async function requests(paths: readonly string[], wanted: PkiInventory = inventory): Promise<Map<string, string>> {
  const { requests: made } = await makeRequests(wanted, openPkiStore(dir), {
    now: new Date(),
    generateKey,
    renewBefore: 30 * DAY,
    paths: new Set(paths),
    named: true,
    newKeys: false,
  });
  return new Map(made.map(({ entry, request }) => [entry.path, request]));
}

const found = (name: string, content: string) => ({ name, text: content, named: false });
const named = (name: string, content: string) => ({ name, text: content, named: true });
type Given = ReturnType<typeof found>;

const accept = (files: readonly Given[], now = new Date(), wanted = inventory): Accepted =>
  acceptGiven(wanted, openPkiStore(dir), files, now);
const deliver = async (files: readonly Given[]) => takeIn(accept(files), openPkiStore(dir));

/** The error for files that cannot be imported. Verifies that nothing has changed. */
async function refused(files: readonly Given[], now?: Date, wanted?: PkiInventory): Promise<string> {
  const before = contents(dir);
  const said = await refusal(Promise.resolve().then(() => accept(files, now, wanted)));
  expect(contents(dir)).toEqual(before);
  return said;
}

describe.runIf(needTool('openssl'))('importing certificates from an external CA', () => {
  beforeEach(async () => {
    dir = temporaryDirectory();
    safe = temporaryDirectory();
    makeAuthorities(safe);
    makeAuthorities(pki());
    for (const path of ['ca', 'etcd/ca', 'front-proxy-ca']) {
      for (const ending of ['crt', 'key'])
        writeFileSync(pki(`${path}.${ending}`), readFileSync(join(safe, `${path}.${ending}`)), { mode: 0o600 });
    }
    await ensure(inventory, dir);
    for (const path of ['ca.key', 'etcd/ca.key']) rmSync(pki(path));
  });

  test('installs them with their keys and removes the pending keys', async () => {
    const made = await requests([APISERVER, PEER]);
    const files = [...made].map(([path, request]) => found(path, sign(authority(path), request)));
    const waiting = text(`pending/${APISERVER}.key`);
    const written = await deliver(files);
    expect(written).toEqual([APISERVER, PEER].flatMap((path) => [`pki/${path}.key`, `pki/${path}.crt`]));
    expect(text(`${APISERVER}.key`)).toBe(waiting);
    expect(Object.keys(contents(pki())).filter((path) => path.startsWith('pending/'))).toEqual([]);
    expect(opensslVerify(join(safe, 'ca.crt'), pki(`${APISERVER}.crt`))).toBe('OK');
    const { changes, warnings } = await ensure(inventory, dir);
    expect([changes, warnings]).toEqual([[], []]);
    expect(accept(files).leaves.every(({ isThere }) => isThere)).toBe(true);
  });

  test('accepts one file for all, including CA certificates, which are compared', async () => {
    const made = await requests([APISERVER, PEER]);
    const signed = [...made].map(([path, request]) => sign(authority(path), request));
    const stranger = temporaryDirectory();
    makeAuthorities(stranger);
    const all = [...signed, text('ca.crt'), readFileSync(join(stranger, 'ca.crt'), 'utf8')].join('some words\n');
    const { leaves, notes } = accept([named('all.pem', all)]);
    expect(leaves.map(({ entry }) => entry.path)).toEqual([APISERVER, PEER]);
    expect(notes).toEqual(['all.pem: ignored the CA certificate CN=kubernetes, which is not a CA of this cluster']);
  });

  test('replaces only the certificate if it is for the key in use', async () => {
    const key = text(`${APISERVER}.key`);
    const [request = ''] = (await requests([APISERVER])).values();
    const config = join(safe, 'again.cnf');
    writeFileSync(config, '[req]\ndistinguished_name=dn\n[dn]\n');
    const copied = openssl([
      'x509',
      '-x509toreq',
      '-copy_extensions',
      'copyall',
      '-in',
      pki(`${APISERVER}.crt`),
      '-signkey',
      pki(`${APISERVER}.key`),
    ]);
    expect(request).not.toBe('');
    const written = await deliver([named('same-key.crt', sign(authority(APISERVER), copied))]);
    expect(written).toEqual([`pki/${APISERVER}.crt`]);
    expect(text(`${APISERVER}.key`)).toBe(key);
    expect(text(`pending/${APISERVER}.key`)).toContain('PRIVATE KEY');
  });

  describe('the entire import is rejected with the exact reason', () => {
    test('a certificate from a different CA is rejected', async () => {
      const [request = ''] = (await requests([APISERVER])).values();
      const said = await refused([named('x.crt', sign(join(safe, 'etcd/ca'), request))]);
      expect(said).toContain(`x.crt: the certificate for ${APISERVER} was not issued by CN=kubernetes`);
    });

    test('a certificate that lacks requested names is rejected', async () => {
      const made = await requests([APISERVER, PEER]);
      const withoutNodeName = openssl(
        ['x509', '-req', '-days', '90', '-CA', `${authority(APISERVER)}.crt`, '-CAkey', `${authority(APISERVER)}.key`],
        made.get(APISERVER),
      );
      const said = await refused([
        found('a.crt', withoutNodeName),
        found('b.crt', sign(authority(PEER), made.get(PEER) ?? '')),
      ]);
      expect(said).toContain(`a.crt: the certificate for ${APISERVER} lacks the DNS name kubernetes`);
      expect(said).not.toContain('b.crt');
    });

    test('a certificate is rejected if the cluster file has changed since the request', async () => {
      const [request = ''] = (await requests([APISERVER])).values();
      const changed = pkiInventory(testCluster({ certSANs: ['later.example.com'] }));
      const said = await refused([found('a.crt', sign(authority(APISERVER), request))], new Date(), changed);
      expect(said).toContain('lacks the DNS name later.example.com');
    });

    test('a certificate that is not valid yet or has expired is rejected', async () => {
      const [request = ''] = (await requests([APISERVER])).values();
      const signed = [found('a.crt', sign(authority(APISERVER), request, '-days', '10'))];
      expect(await refused(signed, new Date(Date.now() + 11 * DAY))).toContain('expired on');
      expect(await refused(signed, new Date(Date.now() - DAY))).toContain('is not valid before');
    });

    test('a certificate that matches no key of this cluster is rejected', async () => {
      const [request = ''] = (await requests([APISERVER])).values();
      const signed = sign(authority(APISERVER), request);
      rmSync(pki(`pending/${APISERVER}.key`));
      for (const file of [named('a.crt', signed), found('a.crt', signed)])
        expect(await refused([file])).toContain('a.crt: CN=kube-apiserver matches no key of this cluster');
    });

    test('a file that contains something other than certificates is rejected', async () => {
      const [request = ''] = (await requests([APISERVER])).values();
      expect(await refused([named('a.csr', request)])).toContain(
        'a.csr: is a signing request, not the signed certificate',
      );
      expect(await refused([named('a.crt', 'nonsense')])).toContain('a.crt: contains no PEM certificate');
      expect(await refused([named('a.crt', '-----BEGIN CERTIFICATE-----\nMIIB')])).toContain('a.crt: is truncated');
    });
  });

  test('accepts certificates that expire soon or have unneeded usages, with a warning', async () => {
    const [request = ''] = (await requests([APISERVER])).values();
    const { warnings, leaves } = accept([found('a.crt', sign(authority(APISERVER), request, '-days', '10'))]);
    expect(leaves).toHaveLength(1);
    expect(warnings.map(describeDiagnostic).join()).toMatch(
      /^a\.crt: the certificate for nodes\/master-0\/apiserver expires on .*, in (9|10) days$/,
    );
  });

  test('ignores unrelated certificates in a directory, and prefers the one that expires last if two have the same key', async () => {
    const [request = ''] = (await requests([APISERVER])).values();
    const [short, long] = ['90', '180'].map((days) => sign(authority(APISERVER), request, '-days', days));
    const other = openssl([
      'req',
      '-x509',
      '-nodes',
      '-newkey',
      'rsa:2048',
      '-subj',
      '/CN=other',
      '-keyout',
      '/dev/null',
      '-addext',
      'basicConstraints=critical,CA:FALSE',
    ]);
    const { leaves, notes } = accept([found('a.crt', short ?? ''), found('b.crt', long ?? ''), found('c.crt', other)]);
    expect(leaves.map(({ file }) => file)).toEqual(['b.crt']);
    expect(notes).toEqual([
      'a.crt: ignored, because b.crt is for the same key',
      'c.crt: CN=other matches no key of this cluster, ignored',
    ]);
  });

  test('restores the key of a CA only if it matches the certificate', async () => {
    const key = readFileSync(join(safe, 'etcd/ca.key'), 'utf8');
    const stranger = temporaryDirectory();
    makeAuthorities(stranger);
    const wrong = readFileSync(join(stranger, 'etcd/ca.key'), 'utf8');
    expect(await refused([named('wrong.key', wrong)])).toContain(
      'wrong.key: contains a private key that matches no CA here',
    );
    expect(await deliver([found('etcd/ca.key', key)])).toEqual(['pki/etcd/ca.key']);
    expect(text('etcd/ca.key')).toBe(key);
    expect(await deliver([found('etcd/ca.key', key)])).toEqual([]);
  });

  test('also completes a rotation to a new CA whose key is not here', async () => {
    const fresh = temporaryDirectory();
    makeAuthorities(fresh);
    put(pki('rotation/new/ca.crt'), readFileSync(join(fresh, 'ca.crt'), 'utf8'));
    const journal = {
      version: 1,
      subjects: ['kubernetes'],
      direction: 'forward',
      records: [{ phase: 'issue', begun: new Date().toISOString() }],
    };
    writeFileSync(pki('rotation.json'), JSON.stringify(journal));
    const stuck = await refusal(ensure(inventory, dir));
    expect(stuck).toContain('was not issued by CN=kubernetes');
    expect(stuck).toContain('bootstrap certs csr');

    const made = await requests(
      inventory.leaves.filter((entry) => entry.authority === 'kubernetes').map(({ path }) => path),
    );
    expect(made.size).toBe(8);
    const old = found('old.crt', sign(join(safe, 'ca'), made.get('admin') ?? ''));
    expect(await refused([old])).toContain('old.crt: the certificate for admin was not issued by');
    await deliver([...made].map(([path, request]) => found(path, sign(join(fresh, 'ca'), request))));
    const { changes, pki: whole } = await ensure(inventory, dir);
    expect(changes).toEqual([]);
    expect(whole.authorities.get('kubernetes')?.bundle).toBe(text('ca.crt') + text('rotation/new/ca.crt'));
  });
});

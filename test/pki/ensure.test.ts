import { chmodSync, mkdirSync, readFileSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { inspect } from 'node:util';
import { beforeEach, describe, expect, test } from 'vitest';
import { availablePki } from '../../src/pki/available.ts';
import type { Renewal } from '../../src/pki/checks/assess.ts';
import { pkiInventory } from '../../src/pki/inventory.ts';
import { inMemory, openPkiStore } from '../../src/pki/store.ts';
import { readCertificate } from '../../src/pki/x509/certificate.ts';
import { BootstrapError, describeDiagnostic } from '../../src/util/errors.ts';
import { SecretPem } from '../../src/util/secret.ts';
import { generateKey } from '../support/keys.ts';
import { testCluster, threeMasters } from '../support/pki-clusters.ts';
import { contents, DAY, ensure, modes, refusal, temporaryDirectory } from '../support/pki-tools.ts';
import { withoutRootsRights } from '../support/rights.ts';

const inventory = pkiInventory(testCluster());
const APISERVER = 'nodes/master-0/apiserver';

let dir: string;
const pki = (path = '') => join(dir, 'pki', path);
const text = (path: string) => readFileSync(pki(path), 'utf8');
const paths = (changes: readonly { path: string }[]) => changes.map(({ path }) => path);

/** Replaces secrets by their text, for comparisons. */
function revealed(value: unknown): unknown {
  if (value instanceof SecretPem) return value.reveal();
  if (value instanceof Map) return [...value].map(revealed);
  if (value === null || typeof value !== 'object') return value;
  if (Array.isArray(value)) return value.map(revealed);
  return Object.fromEntries(Object.entries(value).map(([key, inner]) => [key, revealed(inner)]));
}

beforeEach(() => {
  dir = temporaryDirectory();
});

describe('in an empty directory', () => {
  test('everything is generated, with private keys readable only by their owner', async () => {
    const { changes, warnings, pki: made } = await ensure(inventory, dir);
    expect(warnings).toEqual([]);
    expect(changes).toHaveLength(3 + 2 + 13);
    expect(new Set(changes.map(({ kind }) => kind))).toEqual(new Set(['created']));
    for (const [path, mode] of Object.entries(modes(pki()))) {
      expect(mode, path).toBe(path.endsWith('.key') ? '600' : /\.(crt|pub)$/.test(path) ? '644' : '700');
    }
    expect(modes(dir)['pki']).toBe('700');
    expect(made.nodes.get('master-0')?.get('apiserver')?.certificate).toBe(text(`${APISERVER}.crt`));
    expect(made.authorities.get('etcd')?.key?.reveal()).toBe(text('etcd/ca.key'));
    expect(made.authorities.get('etcd')?.bundle).toBe(text('etcd/ca.crt'));
    expect(made.serviceAccount.publicKeys).toBe(text('sa.pub'));
    expect(made.superAdmin.key.reveal()).toBe(text('super-admin.key'));
  });

  test('a dry run returns the same and writes nothing', async () => {
    const { changes, pki: made } = await ensure(inventory, dir, {}, inMemory(openPkiStore(dir)));
    expect(changes).toHaveLength(18);
    expect(made.nodes.get('master-0')?.size).toBe(11);
    expect(contents(dir)).toEqual({});
  });
});

describe('on the second run', () => {
  test('nothing changes, and no key is generated', async () => {
    const first = await ensure(inventory, dir);
    const before = contents(dir);
    const generate = () => Promise.reject(new Error('no key was wanted'));
    const second = await ensure(inventory, dir, { generateKey: generate });
    expect(second.changes).toEqual([]);
    expect(contents(dir)).toEqual(before);
    expect(revealed(second.pki)).toEqual(revealed(first.pki));
    expect(revealed(availablePki(inventory, openPkiStore(dir)))).toEqual(revealed(first.pki));
  });

  test('only the certificates of an added control-plane node are issued', async () => {
    await ensure(inventory, dir);
    const { changes } = await ensure(pkiInventory(testCluster({ nodes: threeMasters })), dir);
    expect(changes).toHaveLength(22);
    expect(changes.every(({ kind, path }) => kind === 'created' && /master-[12]/.test(path))).toBe(true);
  });

  test('a new name reissues only that certificate, with a new key and the reason', async () => {
    await ensure(inventory, dir);
    const before = contents(pki());
    const { changes } = await ensure(pkiInventory(testCluster({ certSANs: ['new.example.com', '10.9.9.9'] })), dir);
    expect(changes).toEqual([
      {
        kind: 'reissued',
        path: `pki/${APISERVER}.crt`,
        reasons: ['lacks the DNS name new.example.com, the address 10.9.9.9'],
      },
    ]);
    const after = contents(pki());
    const differ = Object.keys(after).filter((path) => before[path] !== after[path]);
    expect(differ).toEqual([`${APISERVER}.crt`, `${APISERVER}.key`]);
  });

  test('a new algorithm reissues every leaf certificate, but no CA', async () => {
    await ensure(inventory, dir);
    const before = contents(pki());
    const { changes, warnings } = await ensure(pkiInventory(testCluster({ algorithm: 'ECDSA-P384' })), dir);
    expect(changes).toHaveLength(13);
    expect(changes[0]?.reasons).toEqual(['has a key of type ECDSA-P256 instead of ECDSA-P384']);
    expect(contents(pki())).toMatchObject({
      'ca.crt': before['ca.crt'],
      'ca.key': before['ca.key'],
      'etcd/ca.key': before['etcd/ca.key'],
      'sa.key': before['sa.key'],
    });
    expect(warnings.map(describeDiagnostic)).toEqual([
      `${pki('ca.crt')}: the key of the CA is still ECDSA-P256, but spec.pki.algorithm is ECDSA-P384`,
      `${pki('etcd/ca.crt')}: the key of the CA is still ECDSA-P256, but spec.pki.algorithm is ECDSA-P384`,
      `${pki('front-proxy-ca.crt')}: the key of the CA is still ECDSA-P256, but spec.pki.algorithm is ECDSA-P384`,
      `${pki('sa.key')}: is still ECDSA-P256, but spec.pki.serviceAccountAlgorithm is ECDSA-P384; set it to ECDSA-P256, or rotate the key`,
    ]);
  });
});

describe('expiration', () => {
  const year = 365 * DAY;
  const later = (days: number) => new Date(Date.now() + days * DAY);

  test('certificates with less time left than required are renewed, others are kept', async () => {
    await ensure(inventory, dir);
    expect((await ensure(inventory, dir, { now: later(334) })).changes).toEqual([]);
    const { changes } = await ensure(inventory, dir, { now: later(336) });
    expect(changes).toHaveLength(13);
    expect(changes[0]?.reasons.join()).toMatch(/^expires on \d{4}-\d\d-\d\d, in 2[89] days$/);
    expect((await ensure(inventory, dir, { now: later(336) })).changes).toEqual([]);
  });

  test('certificates that expire with their CA are not renewed repeatedly', async () => {
    await ensure(inventory, dir);
    const now = later(3640);
    const first = await ensure(inventory, dir, { now });
    expect(first.changes).toHaveLength(13);
    expect((await ensure(inventory, dir, { now })).changes).toEqual([]);
    expect((await ensure(inventory, dir, { now: later(3649) })).changes).toEqual([]);
  });

  test('certificates with a short lifetime are not renewed repeatedly', async () => {
    const short = pkiInventory(testCluster({ certValidityHours: 24 }));
    await ensure(short, dir);
    expect((await ensure(short, dir, { now: later(0.5) })).changes).toEqual([]);
    expect((await ensure(short, dir, { now: later(0.7) })).changes).toHaveLength(13);
  });

  test('an expired CA is an error and is not replaced', async () => {
    await ensure(inventory, dir);
    const before = contents(dir);
    const said = await refusal(ensure(inventory, dir, { now: later(3651) }));
    expect(said).toMatch(/etcd\/ca\.crt: the CA expired on \d{4}-/);
    expect(said).toContain('3 errors');
    expect(contents(dir)).toEqual(before);
  });

  test('a clock that is far behind is suggested as the cause', async () => {
    await ensure(inventory, dir);
    expect(await refusal(ensure(inventory, dir, { now: new Date(Date.now() - year) }))).toMatch(
      /not valid before .*\n?.*check the clock of this machine/,
    );
  });
});

describe('after an interrupted run', () => {
  test('a CA key without a certificate gets one', async () => {
    await ensure(inventory, dir);
    rmSync(pki('nodes'), { recursive: true });
    for (const file of ['ca.crt', 'admin.crt', 'super-admin.crt', 'admin.key', 'sa.pub']) rmSync(pki(file));
    const key = text('ca.key');
    const superAdmin = text('super-admin.key');
    const { changes } = await ensure(inventory, dir);
    expect(text('ca.key')).toBe(key);
    expect(text('super-admin.key')).toBe(superAdmin);
    expect(changes.filter(({ reasons }) => reasons.length)).toEqual(
      ['pki/ca.crt', 'pki/sa.pub', 'pki/super-admin.crt'].map((path) => ({
        kind: 'created',
        path,
        reasons: ['only its key existed'],
      })),
    );
    expect((await ensure(inventory, dir)).changes).toEqual([]);
  });

  test('a CA certificate that is reissued matches existing leaf certificates', async () => {
    await ensure(inventory, dir);
    rmSync(pki('ca.crt'));
    expect(paths((await ensure(inventory, dir)).changes)).toEqual(['pki/ca.crt']);
  });

  test('a new key next to an old certificate is replaced by a new pair', async () => {
    await ensure(inventory, dir);
    writeFileSync(pki(`${APISERVER}.key`), (await generateKey('ECDSA-P256')).reveal());
    const { changes } = await ensure(inventory, dir);
    expect(changes).toEqual([
      { kind: 'reissued', path: `pki/${APISERVER}.crt`, reasons: ['does not match its key file'] },
    ]);
    expect((await ensure(inventory, dir)).changes).toEqual([]);
  });

  test('temporary files are removed', async () => {
    await ensure(inventory, dir);
    const before = contents(dir);
    for (const path of ['.ca.key.tmp-0123456789ab', 'nodes/master-0/etcd/.peer.key.tmp-ba9876543210']) {
      writeFileSync(pki(path), 'x');
    }
    await ensure(inventory, dir);
    expect(contents(dir)).toEqual(before);
  });
});

describe('a damaged leaf', () => {
  test.each([
    ['nonsense', 'nonsense', 'contains no PEM certificate'],
    ['a cut-off certificate', '-----BEGIN CERTIFICATE-----\nMIIB', 'is truncated: the block "CERTIFICATE" has no end'],
    [
      'cut-off DER',
      '-----BEGIN CERTIFICATE-----\nMIIBAAAA\n-----END CERTIFICATE-----\n',
      'contains an invalid certificate',
    ],
    ['nothing', '', 'contains no PEM certificate'],
  ])('is replaced if the file contains %s', async (_, damage, reason) => {
    await ensure(inventory, dir);
    writeFileSync(pki(`${APISERVER}.crt`), damage);
    const { changes } = await ensure(inventory, dir);
    expect(changes).toEqual([{ kind: 'reissued', path: `pki/${APISERVER}.crt`, reasons: [reason] }]);
    expect((await ensure(inventory, dir)).changes).toEqual([]);
  });

  test('is detected if any single bit is flipped', async () => {
    await ensure(inventory, dir);
    const good = text(`${APISERVER}.crt`);
    const der = readCertificate(good).x509.raw;
    for (let i = 0; i < 40; i++) {
      const damaged = Buffer.from(der);
      const at = Math.floor((i / 40) * der.length);
      damaged[at] = (damaged[at] ?? 0) ^ (1 << (i % 8));
      const body = damaged.toString('base64').replace(/.{64}/g, '$&\n');
      writeFileSync(pki(`${APISERVER}.crt`), `-----BEGIN CERTIFICATE-----\n${body}\n-----END CERTIFICATE-----\n`);
      const { changes } = await ensure(inventory, dir, {}, inMemory(openPkiStore(dir)));
      expect(paths(changes), `byte ${at}`).toEqual([`pki/${APISERVER}.crt`]);
    }
  });

  test('is replaced together with a missing or invalid key', async () => {
    await ensure(inventory, dir);
    rmSync(pki('admin.key'));
    writeFileSync(pki('super-admin.key'), 'nonsense', { mode: 0o600 });
    const { changes } = await ensure(inventory, dir);
    expect(changes.map(({ reasons }) => reasons)).toEqual([
      ['has no key file'],
      ['has a key file that contains no PEM private key'],
    ]);
    expect((await ensure(inventory, dir)).changes).toEqual([]);
  });
});

describe('files that are never overwritten', () => {
  /** Damages a complete PKI and returns the error. Verifies that no file has changed. */
  async function refused(damage: () => void | Promise<void>): Promise<string> {
    await ensure(inventory, dir);
    await damage();
    const before = contents(dir);
    const said = await refusal(ensure(inventory, dir));
    expect(contents(dir)).toEqual(before);
    return said;
  }

  test.each(['ca', 'etcd/ca', 'front-proxy-ca'])(
    'a key that does not match the certificate of %s is an error',
    async (path) => {
      const said = await refused(async () =>
        writeFileSync(pki(`${path}.key`), (await generateKey('ECDSA-P256')).reveal()),
      );
      expect(said).toContain(`${pki(`${path}.key`)}: does not match ${pki(`${path}.crt`)}`);
    },
  );

  test.each(['ca.crt', 'ca.key', 'sa.key', 'sa.pub', 'etcd/ca.crt'])(
    'an invalid or empty %s is an error',
    async (file) => {
      expect(await refused(() => writeFileSync(pki(file), 'nonsense'))).toContain(`${pki(file)}: contains no`);
      writeFileSync(pki(file), '');
      expect(await refusal(ensure(inventory, dir))).toContain(`${pki(file)}: contains no`);
    },
  );

  test('all damaged files are reported together', async () => {
    const said = await refused(() => {
      for (const file of ['ca.crt', 'etcd/ca.key', 'sa.pub']) writeFileSync(pki(file), 'nonsense');
    });
    expect(said).toContain('3 errors');
    for (const file of ['ca.crt', 'etcd/ca.key', 'sa.pub']) expect(said).toContain(`${pki(file)}: contains no`);
  });

  test('a link to an unmounted medium is not treated as a missing key', async () => {
    const said = await refused(() => {
      renameSync(pki('ca.key'), join(dir, 'kept.key'));
      symlinkSync(join(dir, 'unmounted', 'ca.key'), pki('ca.key'));
    });
    expect(said).toContain(`${pki('ca.key')}: is a link to a missing file`);
  });

  test('a directory or an endless file is not read', async () => {
    await refused(() => {
      rmSync(pki('admin.key'));
      mkdirSync(pki('admin.key'));
    });
    rmSync(pki('admin.key'), { recursive: true });
    symlinkSync('/dev/zero', pki('admin.key'));
    expect(await refusal(ensure(inventory, dir))).toContain(`${pki('admin.key')}: is not a regular file`);
  });

  test('an unreadable file is reported', async () => {
    await ensure(inventory, dir);
    chmodSync(pki('ca.key'), 0);
    const said = await withoutRootsRights(dir, () => refusal(ensure(inventory, dir)));
    expect(said).toContain(`${pki('ca.key')}: cannot be read: permission denied`);
  });

  test('a bundle instead of the signing certificate is rejected with a solution', async () => {
    const said = await refused(() => writeFileSync(pki('ca.crt'), text('ca.crt') + text('etcd/ca.crt')));
    expect(said).toContain(`${pki('ca.crt')}: contains 2 certificates instead of one`);
    expect(said).toContain(pki('ca-bundle.crt'));
  });

  test('a leaf certificate instead of a CA is rejected', async () => {
    expect(await refused(() => writeFileSync(pki('ca.crt'), text('admin.crt')))).toContain('is not a CA certificate');
  });
});

describe('the trust bundle', () => {
  test('keeps the order of its file, because a different order would restart processes', async () => {
    await ensure(inventory, dir);
    writeFileSync(pki('ca-bundle.crt'), text('etcd/ca.crt') + text('ca.crt'));
    const { pki: made, changes } = await ensure(inventory, dir);
    expect(changes).toEqual([]);
    expect(made.authorities.get('kubernetes')?.bundle).toBe(text('etcd/ca.crt') + text('ca.crt'));
    expect(made.authorities.get('kubernetes')?.certificate).toBe(text('ca.crt'));
  });

  test('is an error if it lacks its own CA', async () => {
    await ensure(inventory, dir);
    writeFileSync(pki('ca-bundle.crt'), text('etcd/ca.crt'));
    expect(await refusal(ensure(inventory, dir))).toContain(
      `${pki('ca-bundle.crt')}: does not contain ${pki('ca.crt')}`,
    );
  });
});

describe('a CA without its key', () => {
  test('is valid as long as nothing must be issued', async () => {
    await ensure(inventory, dir);
    rmSync(pki('ca.key'));
    const { changes, pki: made } = await ensure(inventory, dir);
    expect(changes).toEqual([]);
    expect(made.authorities.get('kubernetes')?.key).toBeUndefined();
  });

  test('is an error for each certificate that must be issued', async () => {
    await ensure(inventory, dir);
    rmSync(pki('ca.key'));
    rmSync(pki('admin.crt'));
    const before = contents(dir);
    const said = await refusal(ensure(pkiInventory(testCluster({ certSANs: ['new.example.com'] })), dir));
    expect(said).toContain('2 errors');
    expect(said).toContain(`${pki('admin.crt')}: is missing; issuing it needs ${pki('ca.key')}`);
    expect(said).toContain(`${pki(`${APISERVER}.crt`)}: lacks the DNS name new.example.com; issuing it needs`);
    expect(contents(dir)).toEqual(before);
  });

  test('is only a warning for certificates that still work', async () => {
    await ensure(pkiInventory(testCluster({ certSANs: ['old.example.com'] })), dir);
    rmSync(pki('ca.key'));
    const { changes, warnings } = await ensure(inventory, dir, { now: new Date(Date.now() + 340 * DAY) });
    expect(paths(changes).filter((path) => !/etcd|front-proxy/.test(path))).toEqual([]);
    expect(warnings.map(describeDiagnostic)).toContainEqual(
      expect.stringContaining(
        `${APISERVER}.crt: has unneeded names: the DNS name old.example.com; the key of its CA is not here`,
      ),
    );
  });
});

describe('renewal', () => {
  const all = new Set(inventory.leaves.map(({ path }) => path));
  const renewal = (options: Partial<Renewal> = {}): Renewal => ({
    paths: all,
    named: false,
    within: undefined,
    keepKeys: false,
    ...options,
  });

  test('replaces every key and leaf certificate, and nothing else', async () => {
    await ensure(inventory, dir);
    const before = contents(pki());
    const { changes, elsewhere } = await ensure(inventory, dir, { renewal: renewal() });
    expect(changes.map(({ kind, reasons, keptKey }) => [kind, reasons, keptKey])).toEqual(
      Array.from({ length: 13 }, () => ['renewed', [], undefined]),
    );
    expect(elsewhere).toEqual([]);
    const after = contents(pki());
    const same = Object.keys(after).filter((path) => before[path] === after[path]);
    expect(same).toEqual([
      'ca.crt',
      'ca.key',
      'etcd/ca.crt',
      'etcd/ca.key',
      'front-proxy-ca.crt',
      'front-proxy-ca.key',
      'sa.key',
      'sa.pub',
    ]);
    expect((await ensure(inventory, dir)).changes).toEqual([]);
  });

  test('replaces only certificates if the keys are to be kept', async () => {
    await ensure(inventory, dir);
    const before = contents(pki());
    const { changes } = await ensure(inventory, dir, { renewal: renewal({ keepKeys: true }) });
    expect(changes.every(({ kind, keptKey }) => kind === 'renewed' && keptKey === true)).toBe(true);
    const after = contents(pki());
    const differ = Object.keys(after).filter((path) => before[path] !== after[path]);
    expect(differ).toEqual([...all].map((path) => `${path}.crt`).sort());
    expect((await ensure(inventory, dir)).changes).toEqual([]);
  });

  test('replaces keys whose algorithm has changed, and reports it', async () => {
    await ensure(inventory, dir);
    const wanted = pkiInventory(testCluster({ algorithm: 'ECDSA-P384', serviceAccountAlgorithm: 'ECDSA-P256' }));
    const { changes } = await ensure(wanted, dir, { renewal: renewal({ keepKeys: true }) });
    expect(changes.map(({ keptKey }) => keptKey)).toEqual(Array.from({ length: 13 }, () => undefined));
    expect(changes[0]?.reasons).toEqual(['has a key of type ECDSA-P256 instead of ECDSA-P384']);
    expect((await ensure(wanted, dir)).changes).toEqual([]);
  });

  test('renewing selected certificates leaves the others unchanged', async () => {
    await ensure(inventory, dir);
    const paths = new Set([APISERVER]);
    const { changes } = await ensure(inventory, dir, { renewal: renewal({ paths, named: true }) });
    expect(changes).toEqual([{ kind: 'renewed', path: `pki/${APISERVER}.crt`, reasons: [] }]);
  });

  test('certificates that expire within a given time are renewed only once', async () => {
    await ensure(inventory, dir);
    const now = new Date(Date.now() + 300 * DAY);
    const within = renewal({ within: 90 * DAY });
    const run = () => ensure(inventory, dir, { now, renewBefore: 0, renewal: within });
    expect((await run()).changes).toHaveLength(13);
    expect((await run()).changes).toEqual([]);
  });

  test('is skipped for certificates that expire with their CA', async () => {
    await ensure(pkiInventory(testCluster({ caValidityHours: 24 * 100 })), dir);
    const within = renewal({ within: 200 * DAY });
    expect((await ensure(inventory, dir, { renewBefore: 0, renewal: within })).changes).toEqual([]);
    expect((await ensure(inventory, dir, { renewBefore: 0, renewal: renewal() })).changes).toHaveLength(13);
  });

  test('continues if the key of one CA is missing, and reports the skipped certificates', async () => {
    await ensure(inventory, dir);
    rmSync(pki('etcd/ca.key'));
    const { changes, elsewhere } = await ensure(inventory, dir, { renewal: renewal() });
    expect(changes).toHaveLength(9);
    expect(elsewhere).toEqual(
      ['apiserver-etcd-client', 'etcd/server', 'etcd/peer', 'etcd/healthcheck-client'].map(
        (name) => `pki/nodes/master-0/${name}.crt`,
      ),
    );
  });

  test('is rejected without changes if an explicitly selected certificate needs a missing CA key', async () => {
    await ensure(inventory, dir);
    rmSync(pki('etcd/ca.key'));
    const before = contents(dir);
    const paths = new Set([APISERVER, 'nodes/master-0/etcd/peer']);
    const said = await refusal(ensure(inventory, dir, { renewal: renewal({ paths, named: true }) }));
    expect(said).toContain(
      `${pki('nodes/master-0/etcd/peer.crt')}: should be renewed; issuing it needs ${pki('etcd/ca.key')}`,
    );
    expect(said).toContain('bootstrap certs csr');
    expect(contents(dir)).toEqual(before);
  });
});

describe('the service account key pair', () => {
  test('keeps additional accepted public keys', async () => {
    await ensure(inventory, dir);
    const other = temporaryDirectory();
    await ensure(inventory, other);
    const both = readFileSync(join(other, 'pki/sa.pub'), 'utf8') + text('sa.pub');
    writeFileSync(pki('sa.pub'), both);
    const { changes, pki: made } = await ensure(inventory, dir);
    expect(changes).toEqual([]);
    expect(made.serviceAccount.publicKeys).toBe(both);
  });

  test('is rejected if the keys do not match', async () => {
    await ensure(inventory, dir);
    const other = temporaryDirectory();
    await ensure(inventory, other);
    writeFileSync(pki('sa.pub'), readFileSync(join(other, 'pki/sa.pub')));
    expect(await refusal(ensure(inventory, dir))).toContain(
      `${pki('sa.pub')}: does not contain the public key of ${pki('sa.key')}`,
    );
  });
});

test('a key that other users can read causes a warning with the fix, and is not changed', async () => {
  await ensure(inventory, dir);
  chmodSync(pki('ca.key'), 0o644);
  const { warnings } = await ensure(inventory, dir);
  expect(warnings.map(describeDiagnostic)).toEqual([
    `${pki('ca.key')}: readable by other users (mode 0644); chmod 600 ${pki('ca.key')}`,
  ]);
  expect(modes(pki())['ca.key']).toBe('644');
});

test('results and errors never show a private key', async () => {
  const done = await ensure(inventory, dir);
  writeFileSync(pki('sa.pub'), text('sa.key'));
  writeFileSync(pki('etcd/ca.crt'), text('etcd/ca.key'));
  const error: unknown = await ensure(inventory, dir).catch((thrown: unknown) => thrown);
  const shown = [
    inspect(done, { depth: 20 }),
    JSON.stringify(done),
    `${done}`,
    inspect(error, { depth: 20, showHidden: true }),
  ].join('\n');
  expect(error).toBeInstanceOf(BootstrapError);
  expect(shown).not.toContain('PRIVATE KEY-----');
  for (const [path, content] of Object.entries(contents(pki()))) {
    if (!path.endsWith('.key')) continue;
    const body = content.split('\n').slice(1, -2).join('').slice(20, 60);
    expect(shown, path).not.toContain(body);
  }
});

test('a failing key generator writes nothing', async () => {
  let left = 5;
  const failing = (algorithm: 'ECDSA-P256') =>
    left-- > 0 ? generateKey(algorithm) : Promise.reject(new Error('no entropy'));
  await expect(ensure(inventory, dir, { generateKey: failing as typeof generateKey })).rejects.toThrow('no entropy');
  expect(contents(dir)).toEqual({});
});

import { createHash } from 'node:crypto';
import { gunzipSync } from 'node:zlib';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { makeNodeFiles, type NodeFile, type NodeFiles } from '../../../src/node-files/node-files.ts';
import { packPayload } from '../../../src/output/user-data/formats/payload.ts';
import { bootFiles, filesOf, machineOf, realBundles, SINGLE, scratchBoot } from '../../support/user-data-machine.ts';

// @module-tag slow: 35 s

const fileAt = (path: string, content: Buffer): NodeFile => ({
  path,
  content,
  mode: 0o600,
  owner: 'root:root',
  sensitive: false,
  effect: { kind: 'none' },
});

const bundleOf = (contents: readonly Buffer[]): NodeFiles =>
  makeNodeFiles(
    'cp1',
    [],
    contents.map((content, i) => fileAt(`/opt/${i}`, content)),
  );

/** The files that install.sh unpacks with a real shell. */
function installed(fileSet: NodeFiles): Readonly<Record<string, string>> {
  const boot = scratchBoot();
  try {
    boot.deliver(bootFiles(machineOf(fileSet)));
    const { status, stderr } = boot.run();
    expect(stderr).toBe('bootstrap: all files are installed, the kubelet is starting\n');
    expect(status).toBe(0);
    return Object.fromEntries(fileSet.files.map(({ path }) => [path, boot.tree()[path] ?? 'missing']));
  } finally {
    boot.remove();
  }
}

/** Reports which files differ, and where, instead of printing them. */
function expectSame(fileSet: NodeFiles): void {
  const [wanted, found] = [filesOf(fileSet), installed(fileSet)];
  const differing = Object.entries(wanted).filter(([path, text]) => found[path] !== text);
  expect(
    differing.map(([path, text]) => ({ path, wanted: text.slice(0, 300), found: found[path]?.slice(0, 300) })),
  ).toEqual([]);
}

const LABELS = ['CERTIFICATE', 'PRIVATE KEY', 'RSA PRIVATE KEY', 'EC PRIVATE KEY', 'PUBLIC KEY', 'X509 CRL'];

function pemText(bytes: Uint8Array, label: string, width: number, newline: string, last: string): string {
  const lines =
    Buffer.from(bytes)
      .toString('base64')
      .match(new RegExp(`.{1,${width}}`, 'g')) ?? [];
  return [`-----BEGIN ${label}-----`, ...lines, `-----END ${label}-----`].join(newline) + last;
}

const bytes = (maxLength: number) => fc.uint8Array({ maxLength, size: 'max' });
const pem = fc
  .tuple(
    bytes(2000),
    fc.constantFrom(...LABELS, 'A', '0 ', ''),
    fc.constantFrom(64, 64, 64, 64, 76, 63, 65, 1000),
    fc.constantFrom('\n', '\n', '\n', '\r\n'),
    fc.constantFrom('\n', '\n', '\n', '\r\n', '', '\n\n', ' \n'),
  )
  .map((parts) => pemText(...parts));
const oddPem = fc.tuple(pem, fc.nat(), fc.constantFrom('', '\n', ' ', '=', 'A', '\t')).map(([text, at, more]) => {
  const where = at % (text.length + 1);
  return `${text.slice(0, where)}${more}${text.slice(where + 1)}`;
});
const base64 = (of: fc.Arbitrary<string | Uint8Array>) =>
  fc
    .tuple(of, fc.constantFrom('', '', '=', '==', '===', 'A', '-'), fc.boolean())
    .map(([content, more, isUrl]) => `${Buffer.from(content).toString(isUrl ? 'base64url' : 'base64')}${more}`);
const kubeconfig = fc
  .tuple(base64(pem), base64(pem))
  .map(
    ([certificate, key]) =>
      `users:\n- user:\n    client-certificate-data: ${certificate}\n    client-key-data: ${key}\n`,
  );
const lines = fc.constantFrom(
  'end\n',
  'f\t600\troot:root\tnone\t/etc/x\n',
  'text\t3\n',
  '\t\t\n',
  '\\n\\0$(id)`id`\n',
  '\0\n',
);
const hugeLine = fc
  .tuple(fc.constantFrom('a', '=', ' ', '-----BEGIN A-----', 'é', 'A\n'), fc.integer({ min: 1, max: 12_000 }))
  .map(([word, count]) => word.repeat(count));
const piece = fc.oneof(
  pem,
  pem,
  oddPem,
  base64(pem),
  base64(bytes(300)),
  kubeconfig,
  lines,
  hugeLine,
  fc.string(),
  bytes(600),
);
const content = fc.oneof(
  {
    weight: 8,
    arbitrary: fc.array(piece, { maxLength: 6 }).map((pieces) => Buffer.concat(pieces.map((p) => Buffer.from(p)))),
  },
  { weight: 1, arbitrary: bytes(70_000).map((each) => Buffer.from(each)) },
);

describe('an unpacked payload', () => {
  test('is identical to the original files, whatever they contain', { timeout: 240_000 }, async () => {
    await fc.assert(
      fc.property(fc.array(content, { minLength: 25, maxLength: 25 }), (contents) => expectSame(bundleOf(contents))),
      { numRuns: 6, endOnFailure: true },
    );
  });

  test('is identical for empty files and for lengths at the block sizes of programs', () => {
    const lengths = [0, 1, 2, 3, 47, 48, 49, 64, 511, 512, 513, 4095, 4096, 4097, 65_535, 65_536, 65_537, 70_000];
    const noise = (length: number) =>
      Buffer.concat(
        Array.from({ length: Math.ceil(length / 32) }, (_, i) =>
          createHash('sha256').update(`${length} ${i}`).digest(),
        ),
      ).subarray(0, length);
    const asPem = (length: number) => Buffer.from(pemText(noise(length), 'CERTIFICATE', 64, '\n', '\n'));
    const asData = (length: number) => Buffer.from(`key: ${asPem(length).toString('base64')}\n`);
    expectSame(bundleOf([...lengths.map(noise), ...lengths.map(asPem), ...lengths.map(asData)]));
  });

  test('keeps file names with spaces, quotes, backslashes and non-Latin characters', () => {
    const names = [
      'a b',
      ' a ',
      "it's",
      '"',
      '\\',
      '\\n',
      '$(id)',
      '*',
      '~',
      '-n',
      '.hidden',
      '#',
      'für',
      '日本',
      'end',
      '%s',
      '=',
    ];
    expectSame(
      makeNodeFiles(
        'cp1',
        names.map((name) => ({ path: `/opt/${name}`, mode: 0o700, owner: 'root:root' })),
        names.map((name) => fileAt(`/opt/${name}/${name}`, Buffer.from(`${name}\n`))),
      ),
    );
  });

  test.each(['/etc/a\tb', '/etc/a\nb', '/etc/a\0b', 'etc/a', '/etc/../a', '/etc//a', '/etc/a/'])(
    'cannot contain the name %j, and nothing is packed',
    (path) => {
      expect(() => packPayload(makeNodeFiles('cp1', [], [fileAt(path, Buffer.from('x'))]))).toThrow(
        /^cp1: ".*" is not a valid file path for a node$/,
      );
    },
  );
});

const HA = `
profiles: [ha]
kubernetesVersion: v1.36.2
controlPlaneEndpoint: api.example.com
nodes:
  - {name: cp1, addresses: [10.0.0.11]}
  - {name: cp2, addresses: [10.0.0.12]}
  - {name: cp3, addresses: [10.0.0.13]}`;

const EXTERNAL = `
profiles: [ha-external-etcd]
kubernetesVersion: v1.36.2
controlPlaneEndpoint: api.example.com
nodes:
  - {name: cp1, addresses: [10.0.0.11]}
  - {name: cp2, addresses: [10.0.0.12]}
etcd:
  external: {endpoints: ['https://10.0.1.21:2379'], caFile: /etc/etcd/ca.crt, certFile: /etc/etcd/client.crt, keyFile: /etc/etcd/client.key}`;

const RSA = '\npki: {algorithm: RSA-2048}';
const OWN_FILES = `
files:
  - {path: /etc/kubernetes/extra/a b.yaml, content: "first: 1\\nsecond: 2", mode: "0640"}
  - {path: /etc/motd, content: ""}
  - {path: /opt/secret/token, content: "hunter2\\n", sensitive: true, mode: "0600"}`;

describe.each([
  ['one control-plane node', SINGLE, []],
  ["one control-plane node with RSA keys and its user's files", SINGLE + RSA + OWN_FILES, []],
  ['three control-plane nodes', HA, ['slow']],
  ['control-plane nodes with etcd elsewhere', EXTERNAL, ['slow']],
])('the files of %s', (_, spec, tags) => {
  test('are identical after unpacking', { tags }, async () => {
    for (const fileSet of await realBundles(spec)) expectSame(fileSet);
  });

  test('are always packed into the same bytes, which do not depend on the time or machine', async () => {
    const [fileSet] = await realBundles(spec);
    if (!fileSet) throw new Error('no bundle');
    const packed = packPayload(fileSet);
    expect(packPayload(structuredCloneOf(fileSet))).toEqual(packed);
    // RFC 1952: no name, no time, no operating system
    expect([...packed.content.subarray(0, 10)]).toEqual([0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 2, 255]);
    expect(gunzipSync(packed.content).toString('latin1')).toContain('\nd\t');
  });
});

/** A copy with the fields in a different order. */
function structuredCloneOf({ node, directories, files }: NodeFiles): NodeFiles {
  return makeNodeFiles(
    node,
    [...directories].reverse(),
    [...files].reverse().map((file) => ({ ...file, content: Buffer.from(file.content) })),
  );
}

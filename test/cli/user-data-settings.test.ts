import { createHash } from 'node:crypto';
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { unpackUserData } from '../compat/user-data.ts';
import { bootstrap, emptyDir } from '../support/cli.ts';
import { newClusterText, repository, THREE_NODES } from '../support/repository.ts';

// @module-tag slow: 40 s

const LOGIN = '#cloud-config\nssh_authorized_keys: ["ssh-ed25519 AAAAexample only-login"]\n';
const noise = (bytes: number) => createHash('shake256', { outputLength: bytes }).digest('base64');

/** A new cluster with all protections. */
function cluster(spec: object, files: Readonly<Record<string, string>> = {}) {
  const dir = emptyDir();
  const setSpec = (more: object) => {
    const all = {
      kubernetesVersion: 'v1.37.4',
      controlPlaneEndpoint: 'api.example.com',
      profiles: ['ha'],
      nodes: THREE_NODES,
      ...more,
    };
    writeFileSync(
      join(dir, 'cluster.yaml'),
      JSON.stringify({ apiVersion: 'bootstrap/v1beta1', kind: 'Cluster', spec: all }),
    );
  };
  const run = (status: number, command: string) => {
    const ran = bootstrap(dir, ...command.split(' '));
    expect(ran.status, ran.stderr).toBe(status);
    return { stdout: ran.stdout, stderr: ran.stderr.replace(/\s+/g, ' ') };
  };
  const generate = (options = '') => JSON.parse(run(0, `user-data -o json ${options}`.trim()).stdout);
  /** Writes the record of `nodes replace --user-data`. */
  const beginReplacement = (nodes = THREE_NODES, index = 1) => {
    const ordered = [...nodes.toSpliced(index, 1), nodes[index]];
    const initialCluster = ordered.map((node) => `${node?.name}=https://${node?.addresses[0]}:2380`);
    const record = { node: nodes[index]?.name, oldMemberId: '123456789', initialCluster };
    writeFileSync(join(dir, 'pki/replacement.json'), JSON.stringify(record));
  };

  for (const [name, text] of Object.entries({ 'login.yaml': LOGIN, ...files })) writeFileSync(join(dir, name), text);
  setSpec(spec);
  run(0, 'init');
  return { dir, setSpec, run, generate, beginReplacement };
}

describe('spec.userData', () => {
  test('gives the same bytes as the options, which override it for one run', () => {
    const { setSpec, generate } = cluster({ packages: {} });
    const withOptions = generate('--node cp1 --out - --provider aws --distribution debian --merge login.yaml');

    setSpec({ packages: {}, userData: { provider: 'aws', distribution: 'debian', merge: ['login.yaml'] } });
    expect(generate('--node cp1 --out -').nodes).toEqual(withOptions.nodes);
    expect(generate('--node cp1 --provider gcp --secrets none')).toMatchObject({ provider: 'gcp', secrets: 'none' });
  });

  test('can come from a profile, and a group overrides single fields', () => {
    const profile =
      'apiVersion: bootstrap/v1beta1\nkind: Profile\nspec: {userData: {provider: gcp, merge: [login.yaml]}}\n';
    const nodes = [...THREE_NODES, { name: 'w1', role: 'worker', group: 'gpu', addresses: ['10.0.0.21'] }];
    const { dir, run, generate } = cluster(
      { profiles: ['ha', './cloud.yaml'], nodes, nodeGroups: { gpu: { userData: { merge: ['driver.sh'] } } } },
      { 'cloud.yaml': profile, 'driver.sh': '#!/bin/sh\necho only-driver\n' },
    );
    const merged = (node: string) => {
      const { provider, nodes } = generate(`--node ${node}`);
      return [provider, ...(readFileSync(join(dir, nodes[0].file), 'utf8').match(/only-(login|driver)/g) ?? [])];
    };

    expect(run(64, 'user-data').stderr).toContain('separately, with --node w1');
    expect([merged('cp1'), merged('w1')]).toEqual([
      ['gcp', 'only-login'],
      ['gcp', 'only-driver'],
    ]);
  });

  test('is checked by `config validate`', () => {
    const { dir, setSpec, run } = cluster({});
    writeFileSync(join(dir, 'bad.yaml'), 'runcmd: []\n');
    for (const [userData, message] of [
      [{ merge: ['missing.yaml'] }, 'missing.yaml'],
      [{ merge: ['../outside.yaml'] }, '--trust-cluster-file'],
      [{ merge: ['bad.yaml'] }, 'bad.yaml:1: does not begin with'],
      [{ merge: ['login.yaml'], format: 'ignition' }, 'only works with the format cloud-config'],
      [{ provider: 'aws', format: 'tar' }, 'cannot be used with the format tar'],
      [{ secrets: 'fetch' }, 'add spec.userData.s3'],
      [{ url: 'ftp://example.com/' }, 'must be a valid URL'],
    ] as const) {
      setSpec({ userData });
      expect(run(65, 'config validate').stderr).toContain(message);
    }
  });

  test('with a missing merged file stops only the commands that need it', () => {
    const { dir, run } = cluster({ userData: { merge: ['login.yaml'] } });
    rmSync(join(dir, 'login.yaml'));
    expect(run(65, 'user-data').stderr).toMatch(/spec.userData.merge\[0\].*login.yaml/);
    run(0, 'certs rotate-ca etcd');
  });

  test('is shown by a review, like an edit of a merged file', () => {
    const stated = (provider: string) => newClusterText({ userData: { provider, merge: ['login.yaml'] } });
    const { write, plan } = repository({ 'cluster.yaml': stated('aws'), 'login.yaml': LOGIN });
    expect(plan().status).toBe(0);

    write({ 'cluster.yaml': stated('gcp'), 'login.yaml': `${LOGIN}packages: [vim]\n` });
    const { status, stdout } = plan('-o', 'json');
    expect([status, JSON.parse(stdout).userData]).toEqual([
      2,
      ['provider: aws → gcp', 'the merged file login.yaml changes'],
    ]);
  });
});

test('a replacement fails without a merged file of its earlier user-data, until that is kept or dropped', () => {
  const { dir, run, setSpec, beginReplacement } = cluster({});
  run(0, 'user-data --merge login.yaml');
  writeFileSync(join(dir, 'try.sh'), '#!/bin/sh\n');
  run(0, 'user-data --node cp2 --readable --out review --merge try.sh');
  rmSync(join(dir, 'user-data'), { recursive: true });
  expect(run(0, 'user-data --node cp2 --out review').stderr).toMatch(/warning: cp2: .* has merged login.yaml/);

  beginReplacement();
  expect(run(76, 'user-data --node cp2').stderr).toMatch(/has merged login.yaml.*to keep it.*--drop-merged login.yaml/);
  expect(readdirSync(join(dir, 'user-data')).filter((name) => name.startsWith('cp2'))).toEqual([]);

  setSpec({ userData: { merge: ['login.yaml'] } });
  run(0, 'user-data --node cp2');
  expect(readFileSync(join(dir, 'user-data/cp2.mime'), 'utf8')).toContain('only-login');

  setSpec({});
  run(76, 'user-data --node cp2');
  run(0, 'user-data --node cp2 --drop-merged login.yaml');
  expect(run(0, 'user-data --node cp2').stderr).not.toContain('login.yaml');
});

test.for(['aws', 'hetzner'])(
  '--readable shows exactly the files that the user-data for %s installs',
  async (provider) => {
    const { dir, run, generate } = cluster({ packages: {}, userData: { provider } });
    const installed = async (file: string) => {
      const { files } = await unpackUserData(join(dir, file, '..'), file.replace(/.*\//, ''));
      const ofNode = [...files].filter(([path]) => !path.startsWith('/etc/bootstrap/'));
      return {
        paths: [...files.keys()].sort(),
        contents: new Map(ofNode.map(([path, { content }]) => [path, `${content}`])),
      };
    };

    const [[shipped], [text]] = [generate('--node cp1').nodes, generate('--node cp1 --readable --out review').nodes];
    const [expected, shown] = [await installed(shipped.file), await installed(text.file)];
    expect(shown.contents).toEqual(expected.contents);
    expect(shown.paths).toEqual(expected.paths.filter((path) => path !== '/etc/bootstrap/payload'));
    expect(shown.contents.has('/etc/kubernetes/pki/etcd/ca.key')).toBe(shipped.upkeep === 'included');
    // Hetzner has room for the text
    expect(text.onlyForReading ?? false).toBe(provider === 'aws');
    if (text.onlyForReading) expect(run(64, 'user-data --readable').stderr).toContain('add --out review');
  },
);

describe('the size of user-data', { timeout: 300_000 }, () => {
  const script = (bytes: number) => `#!/bin/sh\n# ${noise(bytes)}\n`;

  test('stops a new cluster whose replacement would not fit, but only warns later', () => {
    const { dir, run } = cluster({ packages: {} }, { 'own.sh': script(2000) });
    const aws = 'user-data --node cp1 --provider aws --merge own.sh';
    const excess = Number(/(\d+) more than/.exec(run(65, aws).stderr)?.[1]);
    // leaves too little room for a replacement
    writeFileSync(join(dir, 'own.sh'), script(Math.round(2000 - (excess + 90) / 1.03)));

    expect(run(65, aws).stderr).toMatch(/that of a replacement machine would not.*distribution: debian.*userData.s3/);
    expect(existsSync(join(dir, 'user-data/cp1.mime.gz'))).toBe(false);
    expect(run(0, `${aws} --distribution debian`).stderr).not.toContain('replacement');
    expect(run(0, aws).stderr).toMatch(/warning: .*replacement machine would not/);
  });

  test('that is accepted for a new cluster is accepted for its replacements', async () => {
    const providers = { aws: 16_384, hetzner: 32_768, oracle: 31_000 };
    const draw = fc.record({
      provider: fc.constantFrom(...Object.entries(providers)),
      domain: fc.constantFrom('', '.eu-central-1.compute.internal'),
      version: fc.constantFrom('v1.34.3', 'v1.37.4'),
      room: fc.integer({ min: 350, max: 900 }),
      index: fc.integer({ min: 0, max: 2 }),
    });

    const draws = await fc.sample(draw, { numRuns: Number(process.env['SIZE_DRAWS'] ?? 3) });
    const outcomes = draws.map((drawn) => {
      const [provider, limit] = drawn.provider;
      const nodes = [1, 2, 3].map((i) => ({ name: `ip-10-0-0-1${i}${drawn.domain}`, addresses: [`10.0.0.1${i}`] }));
      const spec = { nodes, kubernetesVersion: drawn.version, cloudProvider: 'external', packages: {} };
      const userData = { provider, distribution: 'debian', merge: ['own.sh'] };
      const { dir, setSpec, run, beginReplacement } = cluster({ ...spec, userData }, { 'own.sh': script(40_000) });
      const name = nodes[drawn.index]?.name;

      // the error has the size of the smallest form. Random bytes cannot be compressed, and two providers count base64
      const excess = Number(/(\d+) bytes of/.exec(run(65, `user-data --node ${name}`).stderr)?.[1]) - limit;
      const bytesInLimit = provider === 'aws' ? 1.01 : 1.345;
      writeFileSync(
        join(dir, 'own.sh'),
        script(Math.max(1, Math.round(40_000 - (excess + drawn.room) / bytesInLimit))),
      );
      if (bootstrap(dir, 'user-data', '--node', `${name}`).status === 65) return 'rejected';

      const moved = nodes.with(drawn.index, { name: `${name}`, addresses: ['10.0.213.147'] });
      setSpec({ ...spec, userData, nodes: moved });
      beginReplacement(moved, drawn.index);
      return limit - JSON.parse(run(0, `user-data --node ${name} -o json`).stdout).nodes[0].bytes;
    });
    // at least one replacement was near the limit
    expect(
      outcomes.filter((room) => room !== 'rejected' && room < 1000),
      String(outcomes),
    ).not.toEqual([]);
  });

  test('fails no dry run during a rotation, because Terraform needs it to replace a pool', () => {
    const { dir, run, generate } = cluster({ packages: {}, userData: { provider: 'aws' } });
    generate('--node cp1');
    run(0, 'certs rotate-ca all');
    writeFileSync(join(dir, 'own.sh'), script(2000));

    expect(run(65, 'user-data --node cp1 --merge own.sh').stderr).toContain('more than the limit');
    const { warnings, nodes } = generate('--node cp1 --merge own.sh --dry-run --out -');
    expect(warnings).toContainEqual(expect.stringContaining('no control-plane machine'));
    expect(nodes[0].tooLarge).toBe(true);
  });
});

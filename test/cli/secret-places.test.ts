import { chmodSync, existsSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { openCluster } from '../../src/cli/workspace.ts';
import { renderInMemory } from '../../src/directory/cluster-directory.ts';
import { newIdentity } from '../../src/pki/age/age.ts';
import { clusterObjects } from '../../src/render/cluster/cluster-objects.ts';
import { chartArchive } from '../support/charts.ts';
import { bootstrapWith, emptyDir, filesOf } from '../support/cli.ts';
import { newClusterText, repository } from '../support/repository.ts';
import { mergeSpecs, SECRET_PLACES } from '../support/secret-places.ts';

// @module-tag slow: 160 s

const env = { BOOTSTRAP_AGE_IDENTITY: (await newIdentity()).secret.reveal() };
const ARCHIVE = await chartArchive('app', '1.0.0', {});
const ALL = Object.keys(SECRET_PLACES);

/** Nothing responds at these ports of the loopback address. */
const BASE = {
  controlPlaneEndpoint: 'localhost:1',
  ssh: { host: '127.0.0.1', port: 1 },
  apiServer: { bindPort: 1, extraArgs: { 'bind-address': '127.0.0.1' } },
  nodeGroups: { workers: {} },
  nodes: [
    { name: 'cp1', addresses: ['192.0.2.11'] },
    { name: 'w1', role: 'worker', group: 'workers', addresses: ['192.0.2.21'] },
  ],
};

const PREVIEWS = ['config show', 'config validate', 'explain spec', 'render --dry-run', 'plan --base HEAD --verbose'];

/** As a generator of passwords makes them. */
const secrets = fc
  .array(
    fc.tuple(
      ...['abcdefghijkmnpqrstuvwxyz', '0123456789', 'ABCDEFGHJKLMNPQRSTUVWXYZ'].map((letters) =>
        fc.constantFrom(...letters),
      ),
    ),
    { minLength: 4, maxLength: 10 },
  )
  .map((parts) => parts.flat().join(''));

/** A secret, and its base64 at each of the three offsets. */
const spellings = (secret: string) => [
  secret,
  ...[0, 1, 2].map((skipped) => Buffer.from(secret.slice(skipped, skipped + 9)).toString('base64')),
];

async function check(places: readonly string[], isEncrypted: boolean, [first, second]: readonly [string, string]) {
  const { root, write, git, commit, clone } = repository({
    'cluster.yaml': newClusterText(BASE),
    'charts/app.tgz': '',
  });
  writeFileSync(join(root, 'charts/app.tgz'), ARCHIVE);
  const output: string[] = [];
  const run = (command: string, statuses = [0], dir = root) => {
    const { status, stdout, stderr } = bootstrapWith(env, dir, ...command.split(' '));
    expect(statuses, `${command}: ${stderr}`).toContain(status);
    output.push(`${command}\n${stdout}${stderr}`);
    return stdout + stderr;
  };

  // each place has its own secret, so that recognizing one does not hide another
  const secretOf = (secret: string, place: string) => `${ALL.indexOf(place) + 10}x${secret}`;
  const place = (secret: string) => {
    const placed = places.map((name) => SECRET_PLACES[name]?.(secretOf(secret, name)) ?? {});
    const files = Object.assign({}, ...placed.map((each) => each.files));
    write({
      'cluster.yaml': newClusterText(placed.map(({ spec }) => spec).reduce(mergeSpecs, BASE) as object),
      ...files,
    });
    for (const path of ['cluster.yaml', ...Object.keys(files)]) chmodSync(join(root, path), 0o600);
    return Object.keys(files).filter((path) => !path.startsWith('profiles/'));
  };
  const leaksIn = (text: string) =>
    places.filter((name) =>
      [first, second].flatMap((each) => spellings(secretOf(each, name))).some((each) => text.includes(each)),
    );
  const expectNoLeaks = (kind: string, texts: readonly (readonly [string, string])[]) =>
    expect(
      texts.flatMap(([where, text]) => leaksIn(text).map((name) => `${name}: in ${where}`)),
      kind,
    ).toEqual([]);
  const read = (path: string) => [path, readFileSync(join(root, path), 'latin1')] as const;
  const expectNothingExposed = () => {
    git('add', '-A');
    expectNoLeaks(
      'staged',
      git('ls-files')
        .split('\n')
        .filter((path) => path !== 'cluster.yaml')
        .map(read),
    );
    const open = filesOf(root).filter((path) => !path.startsWith('.git/') && statSync(join(root, path)).mode & 0o077);
    expectNoLeaks('readable by others', open.map(read));
  };

  if (isEncrypted) run('pki encrypt');
  run('init');
  commit();

  let ownFiles: readonly string[] = [];
  let warnings = '';
  for (const secret of [first, second]) {
    ownFiles = place(secret);
    for (const command of PREVIEWS) run(`${command} -o ${secret === first ? 'text' : 'json'}`, [0, 2]);
    warnings += run('render');
    expectNothingExposed();
    commit();
  }

  // what the nodes get
  const out = join(emptyDir(), 'out');
  run(`render --out ${out}`);
  const open = filesOf(out).filter((path) => statSync(join(out, path)).mode & 0o077);
  expectNoLeaks(
    'readable on a node',
    open.map((path) => [path, readFileSync(join(out, path), 'latin1')]),
  );

  const archive = join(emptyDir(), 'support.tar.gz');
  run(`support --out ${archive}`);
  expectNoLeaks('bundle', [['the bundle', gunzipSync(readFileSync(archive)).toString('latin1')]]);
  expectNoLeaks(
    'logs',
    filesOf(root)
      .filter((path) => path.startsWith('logs/'))
      .map(read),
  );

  // the advice gets each ignored file into a clone
  const advice = [...warnings.matchAll(/`bootstrap (pki encrypt[^`]*)`/g)].map(([, command = '']) => command);
  for (const command of new Set(advice)) run(command);
  expectNothingExposed();
  run('render');
  expectNothingExposed();
  commit();
  if (isEncrypted || advice.length) {
    const copy = clone();
    expect(ownFiles.filter((path) => ![path, `${path}.age`].some((each) => existsSync(join(copy, each))))).toEqual([]);
    const again = join(emptyDir(), 'out');
    run(`render --out ${again}`, [0], copy);
    const delivered = (dir: string) =>
      filesOf(dir).flatMap((path) => leaksIn(readFileSync(join(dir, path), 'latin1')).map((name) => [path, name]));
    expect(delivered(again)).toEqual(delivered(out));
    run('pki decrypt');
  }

  write({ 'cluster.yaml': newClusterText(BASE) });
  for (const command of ['render --dry-run', 'plan --base HEAD --verbose']) run(command, [0, 2]);
  expectNoLeaks(
    'printed',
    output.map((text) => [text.replace(/\n.*/s, ''), text]),
  );

  git('restore', 'cluster.yaml');
  expectNoLeaks('API', await apiObjects(root));
  rmSync(root, { recursive: true });
}

/** The objects that `apply` creates, apart from Secrets and the user's own. */
async function apiObjects(dir: string) {
  Object.assign(process.env, env);
  try {
    const { config, rendered } = await renderInMemory(await openCluster({ dir, quiet: true }));
    const { objects, nodes } = clusterObjects(config.cluster, rendered.identities, config.context);
    return [
      ...objects.filter(({ kind }) => kind !== 'Secret').map(({ name, data }) => [name, JSON.stringify(data)] as const),
      ['Nodes', JSON.stringify(nodes)] as const,
    ];
  } finally {
    delete process.env['BOOTSTRAP_AGE_IDENTITY'];
  }
}

test('a secret in any place is not printed, staged, readable by others or copied to the API', {
  timeout: 3_600_000,
}, async () => {
  const example = ['k4Tq8Wz2Ne7Rb5Yd', 'm9Hc3Xv6Ps1Jf0Ug'] as [string, string];
  const runs = Number(process.env['SECRET_RUNS'] ?? 4);
  await fc.assert(
    fc.asyncProperty(fc.subarray(ALL, { minLength: 1, maxLength: 2 }), fc.boolean(), fc.tuple(secrets, secrets), check),
    {
      numRuns: 2 + runs,
      endOnFailure: true,
      examples: [
        [ALL, false, example],
        [ALL, true, example],
      ],
    },
  );
});

import { mkdirSync, renameSync, rmSync, symlinkSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { workspaceFor } from '../../../src/cli/workspace.ts';
import { loadChecked } from '../../../src/directory/load/check-cluster.ts';
import { bootstrapHere } from '../../support/cli.ts';
import { ACME, CLUSTER, clusterWith, profile, repository, SHARED } from '../../support/shared-profiles.ts';

const NODE = ['--node', 'cp1=192.0.2.11'];

describe('init with the path of a profile', () => {
  test('writes a path that works in a clone, and none of its fields', async () => {
    const { root, run, read } = repository(SHARED);
    expect(await run('init', '--profile', './shared/acme.yaml', ...NODE)).toMatchObject({ status: 0, stderr: '' });
    expect(read(CLUSTER)).toContain(`profiles: [${ACME}]`);
    expect(read(CLUSTER)).not.toContain('kubernetesVersion');
    expect(['motd', 'issue'].map((name) => read(`clusters/prod/eu/nodes/cp1/etc/${name}`))).toEqual(['eu\n', 'Acme\n']);
    expect(await run('init', '--profile', 'shared/acme.yaml', ...NODE)).toMatchObject({ status: 0, stderr: '' });

    renameSync(root, `${root}-clone`);
    const again = await bootstrapHere(`${root}-clone/clusters/prod/eu`, 'init');
    expect(again.stdout).toMatch(/complete and up to date .*v1\.35\.3/);
  });

  test('is overridden by an upgrade, which says so', async () => {
    const { run } = repository(SHARED);
    await run('init', '-p', 'shared/acme.yaml', '--image-repository', 'example.org/k8s', ...NODE);
    expect((await run('upgrade', '--to', 'v1.35.4', '--no-apply')).stderr).toContain(
      'spec.kubernetesVersion in the cluster file now overrides profile "acme"',
    );
  });

  test('points to the option for an invalid value, not to the file that it has not written', async () => {
    const { stderr } = await repository(SHARED).run(
      'init',
      '-p',
      'shared/acme.yaml',
      '--set=spec.values.site=a;b',
      ...NODE,
    );
    expect(stderr).toContain('--set spec.values.site=a;b');
    expect(stderr).not.toContain('cluster.yaml:');
  });
});

test.each([
  ['acme', 'searched clusters/prod/eu/profiles/ and the built-in profiles'],
  ['../acme.yaml', 'searched clusters/prod/acme.yaml; the path is relative to clusters/prod/eu/cluster.yaml'],
  ['../../../shared/acme', 'write the path of a file NAME.yaml'],
  ['../../../a.yaml', 'in a cycle: a → b → a'],
])('the error for the profile %s says what is wrong', async (name, expected) => {
  const cycle = { 'a.yaml': profile('extends: [x/b.yaml]'), 'x/b.yaml': profile('extends: [../a.yaml]') };
  const { run } = repository({ ...SHARED, ...cycle, [CLUSTER]: clusterWith(name) });
  expect(await run('config', 'validate')).toMatchObject({ status: 65, stderr: expect.stringContaining(expected) });
});

test('a profile outside of the work tree needs trust', async () => {
  const { root, run } = repository({ [CLUSTER]: clusterWith('../../../../acme.yaml'), '../acme.yaml': profile() });
  expect((await run('config', 'validate')).stderr).toContain('is outside of the git work tree');
  expect((await run('config', 'validate', '--trust-cluster-file')).status).toBe(0);

  rmSync(join(root, '.git'), { recursive: true });
  expect((await run('config', 'validate')).stderr).toContain('run `git init`');
  mkdirSync(join(root, '../.git'));
  expect((await run('config', 'validate')).status).toBe(0);
});

describe('a cluster file from a pull request reads and quotes no other file', () => {
  const SECRET = 'hush: hush\n';
  const withSource = (source: string) => profile(`spec: {files: [{path: /a, source: ${source}}]}`);
  const OTHERS = {
    '../outside.yaml': profile('hush: 1'),
    '.git/x.yaml': profile('hush: 1'),
    'clusters/us/pki/ca.crt': '',
    'clusters/us/pki/x.yaml': profile('hush: 1'),
    'clusters/us/cluster.yaml': SECRET,
    'clusters/us/templates/token': SECRET,
    'secrets/token': SECRET,
    'secrets/plain.yaml': SECRET,
    'secrets/broken.yaml': 'hush: 1\nhush: 2\n',
    'secrets/nested.yaml': 'hush: {apiVersion: bootstrap/v1alpha1, kind: Profile}\n',
    'private/templates/token': SECRET,
  };

  type Case = readonly [profile: string, text: string, expected: string, link?: readonly [string, string]];
  test.for<Case>([
    ['secrets/plain.yaml', '', 'is not a profile'],
    ['secrets/broken.yaml', '', 'is not a profile'],
    ['secrets/nested.yaml', '', 'is not a profile'],
    ['.git/x.yaml', '', 'is in .git'],
    ['clusters/us/pki/x.yaml', '', 'own secrets'],
    ['link.yaml', '', 'outside of the git work tree', ['link.yaml', '../outside.yaml']],
    ['a.yaml', profile('extends: [../outside.yaml]'), 'outside of the git work tree'],
    ['a.yaml', withSource('secrets/token'), 'no such file'],
    ['a.yaml', withSource('../../../secrets/token'), 'outside of the cluster directory'],
    ['secrets.yaml', withSource('token'), 'no such file'],
    ['clusters/us.yaml', withSource('token'), 'no such file'],
    ['secrets.yaml', withSource('x'), 'is a link', ['secrets/templates/x', 'secrets/token']],
    ['a.yaml', withSource('token'), 'is a link', ['a/templates', 'secrets']],
    ['a.yaml', withSource('token'), 'is a link', ['a', 'private']],
    ['secrets.yaml', profile(), 'is a link', ['secrets/cluster.yaml.hbs', 'secrets/token']],
    ['secrets.yaml', profile(), 'is a link', ['secrets/values.schema.json', 'secrets/token']],
  ])('%#: %s', async ([path, text, expected, link]) => {
    const files = { ...OTHERS, ...(text && { [path]: text }), [CLUSTER]: clusterWith(`../../../${path}`) };
    const { root, run } = repository(files);
    if (link) {
      mkdirSync(dirname(join(root, link[0])), { recursive: true });
      symlinkSync(join(root, link[1]), join(root, link[0]));
    }

    const { status, stdout, stderr } = await run('config', 'validate');
    expect({ status, stderr }).toEqual({ status: 65, stderr: expect.stringContaining(expected) });
    expect(stdout + stderr).not.toContain('hush');
  });
});

test('an edit of any file of a profile makes the rendered files outdated', async () => {
  const { root, write } = repository({ ...SHARED, [CLUSTER]: clusterWith(ACME) });
  const digest = async () => (await loadChecked(workspaceFor({ dir: join(root, dirname(CLUSTER)) }), {})).input;

  const digests = [await digest()];
  for (const [path, text] of Object.entries({ ...SHARED, 'shared/acme/cluster.yaml.hbs': 'spec: {}' })) {
    write(path, `${text}\n`);
    digests.push(await digest());
  }
  expect(new Set(digests).size).toBe(digests.length);
});

test('two nodes with ha are one error', async () => {
  const nodes = [...NODE, '--node', 'cp2=192.0.2.12', '--endpoint', 'api.example.com'];
  const { stderr } = await repository({}).run('init', '--profile', 'ha', ...nodes);
  expect(stderr).toContain('has 2 nodes, not at least 3');
  expect(stderr).toContain('has 1 error');
});

test('init needs no endpoint if the profile has one', async () => {
  const { run, spec } = repository({
    'a.yaml': profile('extends: [ha]'),
    'a/cluster.yaml.hbs': 'spec:\n  controlPlaneEndpoint: {{yaml clusterName ".example.com"}}\n',
  });
  const nodes = [1, 2, 3].flatMap((i) => ['--node', `cp${i}=192.0.2.1${i}`]);
  expect(await run('init', '--profile', 'a.yaml', '--name', 'eu', ...nodes)).toMatchObject({ status: 0, stderr: '' });
  expect((await spec()).controlPlaneEndpoint).toBe('eu.example.com');
});

test.each([
  ['values.yaml', 'set defaults in spec.values'],
  ['cluster.yaml', 'rename a template to cluster.yaml.hbs'],
  ['templates/cluster.yaml.hbs', 'move it up'],
])('%s in the folder of a profile is not silently ignored', async (name, expected) => {
  const { run } = repository({
    'a.yaml': profile(),
    [`a/${name}`]: 'spec: {}',
    [CLUSTER]: clusterWith('../../../a.yaml'),
  });
  expect((await run('config', 'validate')).stderr).toContain(expected);
});

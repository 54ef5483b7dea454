import { mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { beforeEach, expect, test } from 'vitest';
import { withOrigin } from '../../src/render/template/origin.ts';
import { bootstrapHere, emptyDir } from '../support/cli.ts';
import { newFile } from '../support/spec.ts';

const SCHEDULER = 'manifests/kube-scheduler.yaml.hbs';
const BUILTIN = readFileSync(new URL(`../../templates/${SCHEDULER}`, import.meta.url), 'utf8');
const NODES = 'nodes: [{name: cp1, addresses: [192.0.2.11]}]';

let dir = '';
const run = (...args: readonly string[]) => bootstrapHere(dir, ...args);

function write(path: string, text: string): void {
  mkdirSync(dirname(join(dir, path)), { recursive: true });
  writeFileSync(join(dir, path), text);
}

/** A template that shows where it comes from. */
const labelled = (from: string) => BUILTIN.replace('  labels:\n', `$&    ${from}: {{yaml values.team}}\n`);

function writeProfile(name: string, root = '.'): void {
  write(`${root}/profiles/${name}.yaml`, newFile(`values: {team: ${name}}`).replace('kind: Cluster', 'kind: Profile'));
  write(`${root}/profiles/${name}/templates/${SCHEDULER}`, labelled(name));
}

beforeEach(() => {
  dir = join(emptyDir(), 'eu');
  write('cluster.yaml', newFile(NODES));
});

test('the last profile provides a template, unless the cluster has its own', async () => {
  writeProfile('one', '../common');
  writeProfile('two');
  write('cluster.yaml', newFile(`${NODES}\nprofiles: [two, one]\nvalues: {team: ours}`));
  const manifest = () => readFileSync(join(dir, 'nodes/cp1/etc/kubernetes/manifests/kube-scheduler.yaml'), 'utf8');
  expect(await run('init')).toMatchObject({ status: 0 });
  expect(manifest()).toContain('one: ours');
  expect((await run('templates', 'list')).stdout).toMatch(
    /^manifests\/kube-scheduler.yaml.hbs +profile one +\S*common/m,
  );
  expect((await run('templates', 'show', SCHEDULER, '--profile', 'one,two')).stdout).toBe(
    withOrigin('profile two', labelled('two')),
  );
  write(`templates/${SCHEDULER}`, labelled('own'));
  expect(await run('render')).toMatchObject({ status: 0, stderr: '' });
  expect(manifest()).toContain('own: ours');
});

test('`templates show` can be redirected to the copy, also without a cluster file', async () => {
  rmSync(join(dir, 'cluster.yaml'));
  write(`templates/${SCHEDULER}`, '');
  const { stdout, stderr } = await run('templates', 'show', 'manifests/kube-scheduler.yaml');
  expect(stdout.split(/^\{\{! origin: built-in \w{12} \}\}\n/)).toEqual(['', BUILTIN]);
  expect(stderr).toBe('');
  const { names } = JSON.parse((await run('templates', 'show', SCHEDULER, '-o', 'json')).stdout);
  expect(names.join()).toMatch(/bindAddress,.*clusterName,.*controlPlaneNodes,.*nodeName/);
  expect(await run('templates', 'show', 'scheduler')).toMatchObject({ status: 64 });
});

test('`templates show` warns if a profile has an error, because its template is not shown', async () => {
  write('profiles/one.yaml', 'spec: [');
  write(`profiles/one/templates/${SCHEDULER}`, labelled('one'));
  expect((await run('templates', 'show', SCHEDULER, '--profile', 'one')).stderr).toContain('profiles/one.yaml:');
});

test('`render --dry-run` shows a changed API object until it is rendered', async () => {
  write('cluster.yaml', newFile(NODES.replace(/]$/, ', {name: w1, role: worker, addresses: [192.0.2.21]}]')));
  await run('init');
  const { stdout } = await run('templates', 'show', 'cluster/Corefile');
  write('templates/cluster/Corefile.hbs', stdout.replace('cache 30', 'cache 60'));
  expect((await run('render', '--dry-run')).stdout).toMatch(/^\+.*cache 60[\s\S]*~ ConfigMap kube-system\/coredns/m);
  expect((await run('render', '--dry-run', '--node', 'cp1')).stderr).toContain('API objects were not compared');
  expect(JSON.parse((await run('render', '-o', 'json')).stdout).objects).toContainEqual({
    kind: 'change',
    name: 'ConfigMap kube-system/coredns',
  });
  expect((await run('render', '--dry-run')).stdout).toMatch(/^nothing to change/);
});

test('unused files get a warning, and `config validate` counts all nodes', async () => {
  const unused = [
    'profiles/a.yml',
    'profiles/b.yaml',
    'profiles/c/templates/x.hbs',
    'profiles/one/x.hbs',
    'templates/policy/audit.yaml',
  ];
  writeProfile('one');
  writeProfile('other', '../common');
  for (const path of [...unused, 'templates/.gitkeep', 'templates/README.md', 'templates/motd']) write(path, 'x');
  const nodes = NODES.replace('}]', '}, {name: w1, role: worker, addresses: [192.0.2.21]}]');
  write('cluster.yaml', newFile(`${nodes}\nprofiles: [one]\nfiles: [{path: /etc/motd, source: templates/motd}]`));
  const { stdout, stderr } = await run('config', 'validate');
  expect(stderr.match(/\S+(?= is not used)/g)?.sort()).toEqual(unused);
  expect(stdout).toContain('1 control-plane node, 1 worker');
});

test.each([
  [`profiles/one/templates/${SCHEDULER}`, '../hush/x.hbs', 'is outside of the cluster directory'],
  ['profiles/one/templates', '../hush', 'is outside of the cluster directory'],
  [`profiles/one/templates/${SCHEDULER}`, 'pki/ca.key', "is one of bootstrap's own secrets"],
])('%s cannot be a link to %s', async (link, target, problem) => {
  writeProfile('one');
  for (const path of ['../hush/x.hbs', 'pki/ca.key']) write(path, 'hush');
  rmSync(join(dir, link), { recursive: true });
  symlinkSync(join(dir, target), join(dir, link));
  for (const command of [
    ['config', 'validate'],
    ['templates', 'show', SCHEDULER],
  ]) {
    const ran = await run(...command, '--profile', 'one');
    expect(ran).toMatchObject({ status: 65, stdout: '', stderr: expect.stringContaining(problem) });
  }
});

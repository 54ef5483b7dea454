import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { BOOTSTRAP, bootstrapHere, emptyDir, snapshot } from '../../support/cli.ts';
import { blocksOf, ROOT } from '../../support/manual.ts';
import { ACME, CLUSTER, clusterWith, profile, repository } from '../../support/shared-profiles.ts';

const TEMPLATE = 'shared/acme/cluster.yaml.hbs';
const SETTINGS = `spec:
  apiServer:
    certSANs:
      append:
        - {{yaml clusterName ".example.com"}}
    extraArgs:
{{#if values.keepsEvents}}
      event-ttl: {{yaml values.ttl}}
{{/if}}
`;

const withTemplate = (text: string, spec = 'values: {keepsEvents: true, ttl: 2h}', more = {}) =>
  repository({ 'shared/acme.yaml': profile(), [TEMPLATE]: text, [CLUSTER]: clusterWith(ACME, spec), ...more });

test('each template sees the final values, and is merged right after its profile', async () => {
  const flags = (...lines: readonly string[]) =>
    `spec:\n  scheduler:\n    extraArgs:\n${lines.map((line) => `      ${line}\n`).join('')}`;
  const { spec } = withTemplate(
    flags('c: {{yaml values.x}}', 'd: {{yaml values.x}}'),
    'scheduler: {extraArgs: {d: file}}',
    {
      'shared/acme.yaml': profile(
        'extends: [./base.yaml]\nspec: {values: {x: acme}, scheduler: {extraArgs: {b: acme, c: acme}}}',
      ),
      'shared/base.yaml': profile('spec: {values: {x: base}}'),
      'shared/base/cluster.yaml.hbs': flags('a: {{yaml values.x}}', 'b: base'),
    },
  );
  expect((await spec()).scheduler.extraArgs).toEqual({ a: 'acme', b: 'acme', c: 'acme', d: 'file' });
  expect((await spec('--set=spec.values.x=set')).scheduler.extraArgs).toMatchObject({ a: 'set', c: 'set' });
});

test.each(['{{yaml clusterName}}', 'a\n    v: 9', '"}, v: 9 #', 'no', '1.10'])(
  'the value %j stays one text',
  async (ttl) => {
    const { run } = withTemplate(SETTINGS, `values: {keepsEvents: true, ttl: ${JSON.stringify(ttl)}}`);
    const { spec } = JSON.parse((await run('config', 'show', '-o', 'json')).stdout);
    expect(spec.apiServer.extraArgs).toEqual({ 'event-ttl': ttl });
  },
);

test('a template can use partials of its profile', async () => {
  const { spec } = withTemplate('spec:\n  scheduler:\n    {{> flags}}\n', 'values: {level: 4}', {
    'shared/acme/templates/partials/flags.hbs': 'extraArgs:\n  v: {{yaml values.level}}\n',
  });
  expect((await spec()).scheduler.extraArgs).toEqual({ v: 4 });
});

test.each([
  [SETTINGS, 'values: {keepsEvents: true, ttl: long}', /hbs:8:\d+: .*event-ttl: "long" is not a duration/],
  [SETTINGS, 'values: {keepsEvents: true}', /hbs:8:\d+: "values.ttl" has no value/],
  ['{{! a }}\n{{! b }}\nspec:\n  apiServr: {}\n', '', /hbs:4:3: spec.apiServr: unknown field/],
  ['apiServer: {}\n', '', /hbs:1:1: apiServer: unknown field\W+use spec.apiServer/],
  ['spec:\n  values: {a: 1}\n', '', /hbs:2:11: spec.values: cannot be set by a template/],
  ['spec:\n  profiles: [small]\n', '', /hbs:2:13: spec.profiles: cannot be set by a template/],
  ['spec:\n  imageRepository: {{yaml imageRepository}}\n', '', /hbs:2:\d+: .*only values and clusterName/s],
  ['spec:\n  imageRepository: {{yaml nodeName}}\n', '', /hbs:2:\d+: .*only values and clusterName/s],
])('an error is reported at the line of the template: %#', async (text, spec, expected) => {
  const { status, stderr } = await withTemplate(text, spec).run('config', 'validate');
  expect({ status, stderr }).toEqual({ status: 65, stderr: expect.stringMatching(expected) });
});

test('a value of a group gets a warning if only the template of the cluster file uses it', async () => {
  const spec = 'values: {keepsEvents: true, ttl: 2h}\nnodeGroups: {a: {values: {ttl: 3h}}}';
  const { run, write } = withTemplate(SETTINGS, spec);
  expect((await run('config', 'validate')).stderr).toMatch(/:7:\d+: spec.nodeGroups.a.values.ttl: has no effect/);

  write('shared/acme.yaml', profile('spec: {files: [{path: /etc/ttl, source: files/ttl.hbs}]}'));
  write('shared/acme/templates/files/ttl.hbs', '{{word values.ttl}}\n');
  expect((await run('config', 'validate')).stderr).toBe('');
});

test('init reports that a template gets the default name of the cluster', async () => {
  const { run } = withTemplate(SETTINGS);
  await run('config', 'migrate');
  expect((await run('init', '--dry-run')).stderr).toMatch(/the default "kubernetes"; set metadata.name/);
  expect((await run('init', '--dry-run', '--set', 'metadata.name=eu')).stderr).not.toContain('metadata.name in');
});

test('the example in an error of init works with a profile that extends `single`', async () => {
  const { run } = repository({ 'one.yaml': profile('extends: [single]') });
  const [, example = ''] =
    /for example `.*? (init .*?) --dir/.exec((await run('init', '--profile', 'one.yaml')).stderr) ?? [];
  expect((await run(...example.split(' '), '--dry-run')).status).toBe(0);
});

test('certificates are not renewed without the names from a broken template', async () => {
  const { run, write } = withTemplate(SETTINGS);
  await run('config', 'migrate');
  expect((await run('init')).status).toBe(0);
  write(TEMPLATE, `${SETTINGS}{{#if}}`);
  expect((await run('certs', 'renew')).status).toBe(65);
});

test('explain leads from a flag to the template and its values, and from a value to what it sets', async () => {
  const { run } = withTemplate(SETTINGS);
  const { stdout: flag } = await run('explain', 'cp1', 'kube-apiserver', '--event-ttl');
  expect(flag).toContain(`${TEMPLATE}:8:`);
  expect(flag).toContain(`uses spec.values.ttl: ${CLUSTER}:6:36`);
  expect(flag).toContain('uses spec.values.keepsEvents');
  expect((await run('explain', 'spec.apiServer.certSANs')).stdout).toContain('uses metadata.name');

  const { stdout: value } = await run('explain', 'spec.values.ttl');
  expect(value).toContain(`used in ${TEMPLATE}:8`);
  expect(value).toMatch(/kube-apiserver\s+restarts/);
  expect(value).not.toContain('CoreDNS');
});

test('explain searches for a word, also without a cluster file', async () => {
  const { stdout } = await withTemplate(SETTINGS).run('explain', 'ttl');
  expect(stdout).toContain('spec.values.ttl  (set)\n');
  expect((await repository({}).run('explain', 'audit')).stdout).toContain('spec.apiServer.extraArgs.audit-log-path\n');
});

test('an unused value gets a suggestion only if a similar one is used', async () => {
  const { run } = withTemplate(SETTINGS, 'values: {keepsEvents: false, tll: 2h, url: a, site: eu}');
  const { stderr } = await run('config', 'validate');
  expect(stderr.match(/is not used by any template/g)).toHaveLength(3);
  expect(stderr.match(/did you mean .*/g)).toEqual(['did you mean "values.ttl"?']);
});

test.each([
  ['spec.values.ttl=3h', false],
  ['spec.apiServer.extraArgs.kube-api-content-type=a', false],
  ['spec.apiServer.extraArgs.use-service-account-credentials=true', false],
  ['spec.apiServer.extraArgs.webhook-token=a', true],
  ['spec.values.clientSecret=a', true],
  ['spec.values.login={name: a}', true],
])('--set %s is hidden: %s', async (set, isHidden) => {
  const { stdout } = await withTemplate(SETTINGS).run('explain', set.replace(/=.*/, ''), '--set', set);
  expect(stdout.includes('[secret]')).toBe(isHidden);
});

test('the files of the guide work together', async () => {
  const [[acme = ''], [template = ''], [schema = '']] = ['yaml', 'handlebars', 'json'].map((language) =>
    blocksOf('docs/guides/profiles.md', language),
  ) as [string[], string[], string[]];
  const nodes = [1, 2, 3].flatMap((i) => ['--node', `cp${i}=192.0.2.1${i}`]);
  const { run, spec } = repository({
    'shared/acme.yaml': acme,
    [TEMPLATE]: template,
    'shared/acme/values.schema.json': schema,
  });
  const options = ['--profile', './shared/acme.yaml', '--endpoint', '192.0.2.10', '--set', 'spec.values.site=eu'];
  expect(await run('init', '--name', 'prod', ...options, ...nodes)).toMatchObject({ status: 0, stderr: '' });
  expect((await spec()).apiServer).toMatchObject({
    certSANs: ['prod.eu.example.com'],
    extraArgs: { 'event-ttl': '1h' },
  });
});

test('the example has three valid clusters, and an audit value changes only the API servers', async () => {
  const root = emptyDir();
  cpSync(join(ROOT, 'docs/examples'), root, { recursive: true });
  mkdirSync(join(root, '.git'));
  const inCluster = (name: string, ...args: readonly string[]) =>
    bootstrapHere(root, ...args, '--dir', `clusters/${name}`);
  const onNode = (name: string, path: string) =>
    readFileSync(join(root, 'clusters', name, 'nodes/cp1/etc', path), 'utf8');

  for (const name of ['staging', 'prod-eu', 'prod-us']) {
    expect(await inCluster(name, 'init')).toMatchObject({ status: 0, stderr: '' });
    const { spec } = parse(readFileSync(join(root, 'clusters', name, 'cluster.yaml'), 'utf8'));
    expect(Object.keys(spec)).toEqual(['profiles', 'values', 'controlPlaneEndpoint', 'nodes']);
  }
  expect(onNode('prod-us', 'motd')).toBe('cp1 of prod-us, managed by Operations US\n');
  expect(onNode('prod-eu', 'kubernetes/policy/authentication.yaml')).toContain('kubernetes-prod-eu');
  expect(parse(onNode('prod-eu', 'kubernetes/policy/audit.yaml')).rules.at(-1).level).toBe('Request');
  expect(onNode('staging', 'kubernetes/manifests/kube-apiserver.yaml')).not.toContain('authentication-config');
  expect((await inCluster('staging', 'config', 'validate', '--set=spec.values.loadBalancer=kube-vip')).status).toBe(0);

  const files = () => snapshot(join(root, 'clusters/staging/nodes/cp1'));
  const before = files();
  await inCluster('staging', 'render', '--set', 'spec.values.audit.days=8');
  const changed = Object.entries(files()).filter(([path, digest]) => before[path] !== digest);
  expect(changed.map(([path]) => path)).toEqual(['etc/kubernetes/manifests/kube-apiserver.yaml']);
});

test('the libraries are loaded only for the profiles that need them', () => {
  const { root, write } = repository({ 'shared/acme.yaml': profile(), [CLUSTER]: clusterWith(ACME) });
  write(
    'loaded.cjs',
    `const fs = require('node:fs');
    const { readFileSync } = fs;
    fs.readFileSync = (path, ...rest) => (console.log(path), readFileSync(path, ...rest));`,
  );
  const args = ['--require', './loaded.cjs', BOOTSTRAP, 'config', 'validate', '--file', CLUSTER];
  const libraries = () =>
    execFileSync(process.execPath, args, { cwd: root, encoding: 'utf8' }).match(/\b(?:ajv|handlebars)(?=\.cjs)/g);

  expect(libraries()).toBeNull();
  write('shared/acme/values.schema.json', '{}');
  write(TEMPLATE, 'spec: {}');
  expect(libraries()?.sort()).toEqual(['ajv', 'handlebars']);
});

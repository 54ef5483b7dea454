import { spawnSync } from 'node:child_process';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { BOOTSTRAP } from '../../support/cli.ts';
import { ACME, CLUSTER, clusterWith, profile, repository } from '../../support/shared-profiles.ts';

const SCHEMA = {
  $schema: 'http://json-schema.org/draft-07/schema#',
  $id: 'https://example.com/values.json',
  additionalProperties: false,
  required: ['site'],
  properties: {
    site: { enum: ['eu', 'us'], description: 'Where it runs.' },
    owner: { type: 'string', default: 'platform' },
    names: { type: 'array', items: { type: 'string', format: 'hostname' }, default: ['a'] },
    audit: { properties: { days: { $ref: '#/definitions/days' } } },
    login: { required: ['url'], properties: { url: { pattern: '^https\\://' }, claim: { default: 'email' } } },
    servers: { items: { properties: { port: { default: 80 } } } },
  },
  definitions: { days: { type: 'integer', minimum: 1, default: 30, description: 'How long' } },
};

const withSchema = (schema: object | string, spec: string, more = {}) =>
  repository({
    'shared/acme.yaml': profile(),
    'shared/acme/values.schema.json': typeof schema === 'string' ? schema : JSON.stringify(schema, null, '\t'),
    [CLUSTER]: clusterWith(ACME, spec),
    ...more,
  });

async function problemsOf({ run }: ReturnType<typeof repository>): Promise<readonly string[]> {
  const { stderr } = await run('config', 'show');
  return stderr.split('\n').filter((line) => /:\d+:\d+: /.test(line));
}

test('defaults apply below all other values, but create no map that has required fields', async () => {
  const { spec } = withSchema(SCHEMA, 'values: {site: eu, names: {append: [b]}, servers: [{}, {port: 81}]}', {
    'shared/acme.yaml': profile('spec: {values: {owner: acme}}'),
  });
  expect((await spec()).values).toEqual({
    site: 'eu',
    owner: 'acme',
    names: ['a', 'b'],
    audit: { days: 30 },
    servers: [{ port: 80 }, { port: 81 }],
  });
  expect((await spec('--set', 'spec.values.login.url=https://a')).values.login.claim).toBe('email');
});

test('a missing map is created if all of its required fields have defaults', async () => {
  const audit = { required: ['days'], properties: { days: { default: 30 } } };
  expect((await withSchema({ required: ['audit'], properties: { audit } }, '').spec()).values).toEqual({
    audit: { days: 30 },
  });
});

test('all wrong values are reported in one run, at their lines, and not again by templates', async () => {
  const values = 'values:\n  ownr: a\n  audit: {days: "7"}\n  names: [a b]\n  login: {url: "ftp://a"}';
  const { run } = withSchema(SCHEMA, `${values}\nnodeGroups: {a: {values: {owner: 1}}}`, {
    'shared/acme.yaml': profile('spec: {files: [{path: /a, source: files/a.hbs}]}'),
    'shared/acme/templates/files/a.hbs': '{{word values.site}}',
    'shared/acme/cluster.yaml.hbs': 'spec:\n  imageRepository: {{yaml values.site}}\n',
  });
  const { status, stderr } = await run('config', 'validate');
  expect(status).toBe(65);
  expect(stderr).toContain('has 6 errors');
  for (const expected of [
    /yaml:7:5: spec.values.site: is missing; profile "acme" requires it \(Where it runs\)/,
    /yaml:7:5: spec.values.ownr: unknown value\W+did you mean "owner"/,
    /yaml:8:19: spec.values.audit.days: must be a whole number, not "7"/,
    /yaml:9:13: spec.values.names\[0\]: "a b" must match format "hostname"/,
    /yaml:10:18: spec.values.login.url: "ftp:\/\/a" must match pattern/,
    /yaml:11:36: spec.nodeGroups.a.values.owner: must be a text, not 1/,
  ])
    expect(stderr).toMatch(expected);
});

test('init names the option for a missing value, and that option works', async () => {
  const { run } = repository({ 'a.yaml': profile(), 'a/values.schema.json': JSON.stringify(SCHEMA) });
  const init = ['init', '--dry-run', '--profile', 'a.yaml', '--node', 'cp1=192.0.2.11'];
  expect((await run(...init)).stderr).toContain('--set spec.values.site=');
  expect((await run(...init, '--set', 'spec.values.site=eu')).status).toBe(0);
});

test('the schemas of several profiles combine', async () => {
  const team = { additionalProperties: false, properties: { size: { type: 'integer' }, owner: { default: 'team' } } };
  const repo = withSchema(SCHEMA, '', {
    'team.yaml': profile('extends: [shared/acme.yaml, plain.yaml]'),
    'team/values.schema.json': JSON.stringify(team),
    'plain.yaml': profile('spec: {values: {color: red}}'),
    [CLUSTER]: clusterWith('../../../team.yaml', 'values: {site: eu, size: 3, color: blue}'),
  });
  expect((await repo.spec()).values).toMatchObject({ owner: 'team', size: 3, color: 'blue', audit: { days: 30 } });

  repo.write(CLUSTER, clusterWith('../../../team.yaml', 'values: {site: asia, size: big, other: 1}'));
  const paths = (await problemsOf(repo)).map((line) => /spec\.values\.(\w+)/.exec(line)?.[1]);
  expect(paths).toEqual(['site', 'size', 'other']);
});

test('profiles show lists the values, and its output is still a profile', async () => {
  const { run } = withSchema(SCHEMA, '', { 'shared/acme.yaml': profile('spec: {values: {owner: acme}}') });
  const { stdout } = await run('profiles', 'show', 'shared/acme.yaml');
  expect(stdout).toMatch(/^# site +"eu"\|"us" +required +Where it runs\.$/m);
  expect(stdout).toMatch(/^# owner +string +"acme"$/m);
  expect(stdout).toMatch(/^# audit\.days +integer +30 +How long$/m);
  expect(parse(stdout).kind).toBe('Profile');

  const { values } = JSON.parse((await run('profiles', 'show', 'shared/acme.yaml', '-o', 'json')).stdout);
  expect(values).toContainEqual({ name: 'servers[].port', types: [], required: false, default: 80, description: '' });
});

test.each([
  ['{"properties": {\n"a": {"type": "text"}}}', /json:2:15: .*not valid in a JSON Schema/],
  ['{\n"requried": ["a"]}', /json:2:\d+: requried: is not a keyword/],
  ['{"properties": {"a": {\n"pattern": "("}}}', /json:2:12: .*not a regular expression/],
  ['{"properties": {"a": {\n"format": "color"}}}', /json:2:11: .*is not checked/],
  ['{"properties": {"a": {"type": "string",\n"default": 1}}}', /json:2:12: spec.values.a: must be a text/],
  ['{\n"$ref": "#/$defs/a"}', /json:2:9: .*does not exist/],
  ['{"a": ', /json:1:\d+: .*not valid/],
  ['[]', /is not a JSON Schema/],
])('a mistake in the schema %j is reported at its line', async (schema, expected) => {
  expect((await problemsOf(withSchema(schema, ''))).join('\n')).toMatch(expected);
});

describe('with little memory', { tags: ['slow'] }, () => {
  const range = (length: number) => Array.from({ length }, (_, i) => i);
  const twice = (i: number) => ({ allOf: [{ $ref: `#/$defs/${i + 1}` }, { $ref: `#/$defs/${i + 1}` }] });
  const bomb = (length: number) => ({ ...Object.fromEntries(range(length).map((i) => [i, twice(i)])), [length]: {} });
  const names = range(2000).map((i) => `n${i}`);
  const manyItems = `values: {a: [${range(20_000).map(() => '{}')}]}`;

  test.each([
    ['a remote reference', { $ref: 'http://127.0.0.1:1/a.json' }, '', 'no other file or URL is read'],
    ['a reference to a file', { $ref: '../acme.yaml' }, '', 'no other file or URL is read'],
    ['a recursive reference', { allOf: [{ $ref: '#' }] }, '', 'is recursive'],
    ['its size', { description: 'a'.repeat(300_000) }, '', 'is larger than 256 KiB'],
    ['a reference bomb', { $ref: '#/$defs/0', $defs: bomb(18) }, '', 'more than 5000 values'],
    ['a slow pattern', { properties: { a: { pattern: '^(a+)+$' } } }, `values: {a: ${'a'.repeat(60)}b}`, 'too long'],
    ['millions of errors', { properties: { a: { items: { required: names } } } }, manyItems, 'is missing'],
    ['millions of defaults', { properties: { a: { items: { default: { names } } } } }, manyItems, 'is too large'],
  ])('a schema is rejected for %s', (_, schema, spec, expected) => {
    const { root } = withSchema(schema, spec);
    const args = ['--max-old-space-size=200', BOOTSTRAP, 'config', 'validate', '--dir', 'clusters/prod/eu'];
    const { status, stderr } = spawnSync(process.execPath, args, { cwd: root, encoding: 'utf8', timeout: 120_000 });
    expect({ status, stderr }).toEqual({ status: 65, stderr: expect.stringContaining(expected) });
  });
});

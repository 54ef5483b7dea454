import { expect, test } from 'vitest';
import { bootstrap } from '../../support/cli.ts';
import { clusterText, profileText, repository } from '../../support/repository.ts';

// @module-tag slow: 25 s

const ONE_NODE = [{ name: 'cp1', addresses: ['10.0.0.11'] }];

/** A cluster with a profile, and the review of its next settings. */
function review(files: Readonly<Record<string, string>>, before: object, after: object, edits: typeof files = {}) {
  const cluster = (spec: object) => clusterText({ profiles: ['./acme.yaml'], nodes: ONE_NODE, ...spec });
  const repo = repository({ 'acme.yaml': profileText({}), ...files, 'cluster.yaml': cluster(before) });
  repo.write({ ...edits, 'cluster.yaml': cluster(after) });

  const text = repo.plan('--verbose');
  const json = repo.plan('-o', 'json');
  return { ...text, json: json.stdout, all: text.stdout + text.stderr + json.stdout + json.stderr, root: repo.root };
}

const withFile = (template: string) => ({
  'acme.yaml': profileText({ files: [{ path: '/etc/motd', source: 'files/motd.hbs' }] }),
  'acme/templates/files/motd.hbs': template,
});

const withFlag = (flag: string, value: string) => ({
  'acme/cluster.yaml.hbs': `spec:\n  apiServer:\n    extraArgs:\n      ${flag}: {{yaml ${value}}}\n`,
});

const schema = (properties: object, rest: object = {}) => ({
  'acme/values.schema.json': JSON.stringify({ properties, ...rest }),
});

function seeded(seed: number) {
  let state = seed * 7919;
  const below = (limit: number) => {
    state = (state * 48271) % 0x7fffffff;
    return state % limit;
  };
  const pick = <T>(items: readonly T[]) => items[below(items.length)] as T;
  return { below, pick };
}

/** The characters that a tag accepts between the words of a value. */
const WORD = [...'_.:/@+=-'];
const LINE = [...WORD, ...' %$"\'\\#{}[]&*!|<>;`ä☃'];
const ANY = [...LINE, '\n', '\t'];

/** Each template gets a value as `V`, and a list of values as `L`. */
const TEMPLATES = [
  ['/etc/a.yaml', ANY, 'a: {{yaml V}}\nb: "x-{{yaml V}}"\nc: {{yaml L}}\nd:\n- {{flag "x" V}}\n- {{yaml "p" V "s"}}\n'],
  ['/etc/b.yaml', LINE, '# {{text V}}\n{{yaml V}}: 1\nl:\n{{#each L}}\n- {{yaml this}}\n{{/each}}\n'],
  ['/etc/c.json', ANY, '{"a": {{yaml V}}, "b": "x {{yaml V}}", "c": {{yaml L}}, "d": {{yaml (join L "~")}} }\n'],
  [
    '/etc/systemd/system/d.service',
    LINE,
    '[Service]\nExecStart=/bin/a {{word V}} {{flag "x" V}} {{word (lookup L 0)}}\n',
  ],
  ['/etc/systemd/system/e.service', LINE, '[Service]\nEnvironment=A={{word V}}\nExecStart=/bin/true\n'],
  ['/etc/f.sh', WORD, '#!/bin/sh\nrun {{word V}} "{{text V}}" {{word L}} x={{word (join L "~")}}\n'],
  ['/etc/g.txt', LINE, '{{text (default V "x")}} {{text (or V "x")}} {{text (and true V)}}\n'],
  ['/etc/h.txt', LINE, '{{#with V}}{{text this}}{{/with}} {{> inner given=V}}\n'],
  [
    'pod',
    ANY,
    'apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec:\n  containers:\n  - name: a\n    image: a:1\n    args:\n    - {{flag "x" V}}\n    - {{yaml V}}\n',
  ],
  ['patch', ANY, 'metadata:\n  annotations:\n    a: {{yaml V}}\n'],
  ['profile', WORD, 'spec:\n  apiServer:\n    extraArgs:\n      api-audiences: {{yaml "kept,a" V}}\n'],
] as const;

/** The ways to make a value secret. Only `marked…` is in the schema. */
const NAMES = [
  (id: string) => [`${id}Password`],
  (id: string) => [`${id}_TOKEN`],
  (id: string) => ['credentials', id],
  (id: string) => ['secrets', 'deep', id],
  (id: string) => ['markedMap', id],
  (id: string) => [`marked${id}`],
];

const SEEDS = Array.from({ length: Number(process.env['SECRET_SEEDS'] ?? 3) }, (_, i) => i + 1);

test.each(SEEDS)('no helper or format prints a part of a secret value, seed %i', (seed) => {
  const { below, pick } = seeded(seed);
  const words: string[] = [];
  const newWord = () => {
    // no other output has these letters in this order
    words.push(`Q${Array.from({ length: 2 + below(5) }, () => pick([...'zjqxkZJXK'])).join('')}`);
    return words.at(-1);
  };
  const newSecret = (marks: readonly string[]) =>
    Array.from({ length: below(4) }, () => newWord() + pick(marks)).join('') + newWord();

  type Values = Record<string, unknown>;
  const sides: readonly [Values, Values] = [{}, {}];
  const marked: Values = { markedMap: { writeOnly: true } };
  const declare = (id: string, create: () => unknown, changes: boolean) => {
    const path = pick(NAMES)(id);
    const first = create();
    for (const [i, side] of sides.entries()) {
      const parent = path
        .slice(0, -1)
        .reduce((map, key) => Object.assign(map, { [key]: map[key] ?? {} })[key] as Values, side);
      parent[path.at(-1) ?? ''] = i && changes ? create() : first;
    }
    marked[`marked${id}`] = { writeOnly: true };
    return `values.${path.join('.')}`;
  };

  const files: Record<string, string> = { 'acme/templates/partials/inner.hbs': '{{text given}}' };
  const edits: Record<string, string> = {};
  for (const [i, [target, marks, template]] of TEMPLATES.entries()) {
    // a secret that stays is shown as the context of another edit
    const changes = target === 'profile' || below(2) === 0;
    const value = declare(`v${i}`, () => newSecret(marks), changes);
    const list = declare(`l${i}`, () => [newSecret(marks), newSecret(marks)], changes);
    const file = target === 'profile' ? 'acme/cluster.yaml.hbs' : `acme/templates/files/${i}.hbs`;
    files[file] = template.replace(/\bV\b/g, value).replace(/\bL\b/g, list);
    if (!changes)
      edits[file] = target.startsWith('/') ? `${files[file]}\n` : files[file].replace(/ a:(?=1| \{)/, ' b:');
  }

  const sourceOf = (target: string) => `files/${TEMPLATES.findIndex(([each]) => each === target)}.hbs`;
  const paths = TEMPLATES.map(([target]) => target).filter((target) => target.startsWith('/'));
  files['acme.yaml'] = profileText({
    files: paths.map((path) => ({ path, source: sourceOf(path) })),
    staticPods: [{ source: sourceOf('pod') }],
    patches: [{ target: 'kube-scheduler', source: sourceOf('patch') }],
  });

  const { status, all, json } = review(
    { ...files, ...schema(marked) },
    { values: sides[0] },
    { values: sides[1] },
    edits,
  );
  expect(status, all).toBe(2);
  expect(words.filter((word) => all.includes(word.slice(0, 3)) || all.includes(word.slice(-3)))).toEqual([]);

  const [node] = JSON.parse(json).nodes;
  const changed = node.files.filter(({ diff }: { diff: string | null }) => diff?.includes('secret]'));
  expect(changed.map(({ path }: { path: string }) => path)).toEqual(expect.arrayContaining(paths));
  const restarted = node.pods.map(({ pod }: { pod: string }) => pod);
  expect(restarted.sort()).toEqual(['default/a', 'kube-apiserver', 'kube-scheduler']);
});

test('shows a changed secret as a change with its restart, and an unchanged one as none', () => {
  const files = withFlag('api-audiences', 'values.passwords.api');
  const values = (api: string) => ({ values: { passwords: { api } } });

  const changed = review(files, values('Qa1'), values('Qb2'));
  expect(changed.stdout).toMatch(/kube-apiserver.*restarts: --api-audiences: \[secret] → \[another secret]/);
  expect(changed.all).not.toMatch(/Qa1|Qb2/);
  expect(review(files, values('Qa1'), { ...values('Qa1'), ssh: { user: 'ann' } }).status).toBe(0);
});

test('hides the values of groups and nodes, numbers, and copies of a secret, but no others', () => {
  const files = withFile(
    '{{text values.pinPass}} {{text values.token}} {{text values.copy}} {{text values.topologyKey}}\n',
  );
  const spec = (n: number) => ({
    values: { pinPass: 4710 + n, copy: `Qgroup${n}`, topologyKey: `zone${n}` },
    nodeGroups: { g: { values: { token: `Qgroup${n}` } } },
    nodes: [{ ...ONE_NODE[0], group: 'g', values: { token: `Qnode${n}` } }],
  });
  const { stdout, all } = review(files, spec(1), spec(2));
  expect(stdout, all).toMatch(/-(\[secret] ){3}zone1\n +\+(\[another secret] ){3}zone2/);
});

test.each([
  ['a reference', schema({ db: { $ref: '#/$defs/s' } }, { $defs: { s: { writeOnly: true } } })],
  ['an alternative', schema({ db: { anyOf: [{ type: 'null' }, { items: { writeOnly: true } }] } })],
  ['a pattern', schema({}, { patternProperties: { '^d': { writeOnly: true } } })],
])('a schema marks a secret through %s', (_, marks) => {
  const files = { ...withFile('{{text values.db.[0]}}\n'), ...marks };
  const { stdout, all } = review(files, { values: { db: ['Qold'] } }, { values: { db: ['Qnew'] } });
  expect(stdout, all).toMatch(/-\[secret]\n +\+\[another secret]/);
});

test.each([
  ['adds', false, true],
  ['removes', true, false],
])('an edit that %s the mark shows neither value', (_, before, after) => {
  const files = { ...withFile('{{text values.db}}\n'), ...schema({ db: { writeOnly: before } }) };
  const edit = schema({ db: { writeOnly: after } });
  const { status, all } = review(files, { values: { db: 'Qold' } }, { values: { db: 'Qnew' } }, edit);
  expect([status, all.match(/Qold|Qnew/)]).toEqual([2, null]);
});

test('a condition on a secret value takes the real branch', () => {
  const files = withFile('{{#if (eq values.secrets.store "vault")}}remote{{else}}local{{/if}}\n');
  const { stdout } = review(
    files,
    { values: { secrets: { store: 'file' } } },
    { values: { secrets: { store: 'vault' } } },
  );
  expect(stdout).toMatch(/-local\n +\+remote/);
});

test('keeps the restarts, and shows no lines, if a setting does not accept a placeholder', () => {
  const files = { 'acme/cluster.yaml.hbs': 'spec:\n  networking:\n    serviceSubnet: {{yaml values.secrets.net}}\n' };
  const values = { secrets: { net: '10.77.0.0/16' } };
  const { status, stdout, all } = review(files, { values }, { values, apiServer: { extraArgs: { v: 4 } } });
  expect([status, stdout], all).toEqual([2, expect.stringMatching(/kube-apiserver.*restarts.*placeholder/s)]);
  expect(all).not.toContain('10.77');
});

test.each([
  ['the working tree', '1h', 'Qzj"xk%Qkk', 65],
  ['a short value', '1h', 'Qzj', 65],
  ['a number', '1h', 4710471, 65],
  ['the revision', 'Qzj"xk%Qkk', '1h', 2],
])('an error in %s does not quote a secret', (_, before, after, expected) => {
  const files = withFlag('event-ttl', 'values.token');
  const { status, all } = review(files, { values: { token: before } }, { values: { token: after } });
  expect([status, all.match(/.*(?:Qzj|Qkk|4710).*/)]).toEqual([expected, null]);
  expect(all).toContain('event-ttl');
});

test('no command quotes a marked value that does not match its schema', () => {
  const files = schema({ db: { writeOnly: true, minLength: 8 } });
  const { root } = review(files, {}, { values: { db: 'Qz' } });
  expect(bootstrap(root, 'config', 'validate').stderr).toContain('spec.values.db: a text must not have fewer than 8');
});

test('shows LOG_LEVEL, and hides the variables that may be passwords', () => {
  const spec = (level: string, other: string) => {
    const names = ['DSN', 'DB_PASS', 'TOKEN_FILE'];
    const extraEnvs = [{ name: 'LOG_LEVEL', value: level }, ...names.map((name) => ({ name, value: other }))];
    return { scheduler: { extraEnvs } };
  };
  const { stdout, all } = review({}, spec('info', 'Qold'), spec('debug', 'Qnew'));
  expect(stdout).toMatch(/- +value: info\n +\+ +value: debug/);
  expect(all).not.toMatch(/Qold|Qnew/);
});

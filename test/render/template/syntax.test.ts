import { describe, expect, test } from 'vitest';
import { compileTemplate } from '../../../src/render/template/compile.ts';
import { originIn } from '../../../src/render/template/fill.ts';
import { describeOrigin } from '../../../src/util/errors.ts';
import { clusterOf } from '../../support/render-fixtures.ts';
import { fill, templateFor } from './fill.ts';

const VALUES = `{site: eu, port: 80, zero: 0, off: false, none: null, empty: "", owner: Platform Team, list: [a, b], nothing: [],
  map: {x: 1, gone: null, a.b/c: 2}, rows: [{name: a, tags: [c, d]}, {name: b, tags: [e], port: 8}]}`;

const words = (text: string, partials = {}) => fill('/etc/a.conf', text, VALUES, { partials });
const motd = (text: string, partials = {}) => fill('/etc/motd', text, VALUES, { partials });
const yaml = (text: string, partials = {}) => fill('/a.yaml', text, VALUES, { partials });

test.each([
  ['(eq values.site "eu")', true],
  ['(eq values.site "us" "eu")', true],
  ['(eq values.port "80")', true],
  ['(eq values.off false)', true],
  ['(ne values.site "eu")', false],
  ['(ne values.zero 0)', false],
  ['(and values.list (not values.nothing))', true],
  ['(and values.off values.off.missing)', false],
  ['(or values.empty values.off)', false],
  ['(or values.off (eq nodeName "cp1"))', true],
  ['(default values.missing.too false)', false],
  ['(default values.off true)', false],
  ['values.nothing.length', false],
  ['(default values.port false)', true],
  ['(ne (default values.zero "") "")', true],
  ['(ne (default values.missing "") "")', false],
  ['(default (lookup (lookup values.map nodeName) "a") false)', false],
])('the condition %s is %s', (condition, expected) => {
  expect(words(`a {{#if ${condition}}}true{{else}}false{{/if}}`)).toBe(`a ${expected}`);
});

test.each([
  ['{{word (default values.missing 5)}} {{word (default 5 values.missing)}}', '5 5'],
  ['{{word (default values.none "a")}} {{word (default values.zero 5)}} {{word (default 5 values.zero)}}', 'a 0 0'],
  ['{{word (default [] values.list)}} {{word (default (default values.missing 1) 2)}}', 'a b 1'],
  ['{{word (or values.empty "a")}}', 'a'],
  ['{{word (eq (join values.list ",") "a")}} {{word (not (join values.list ","))}}', 'false false'],
  ['{{word (join values.list ",")}} {{word (join ", " values.list)}};', 'a,b a, b;'],
  ['{{word (lookup values.map "a.b/c")}} {{word values.map.[a.b/c]}} {{word values.list.[1]}}', '2 2 b'],
  ['{{word (default (lookup values.map nodeName) "a")}}', 'a'],
  ['{{#if values.off}}a{{else if (eq values.site "us")}}b{{else}}c{{/if}}', 'c'],
  ['{{#each values.list}}{{word @index}}={{word .}}{{#unless @last}},{{/unless}}{{/each}}', '0=a,1=b'],
  ['{{#each values.list}}{{#if @index}}+{{/if}}{{#if @first}}!{{/if}}{{/each}}', '!+'],
  ['{{#each values.map}}{{word @key}}={{word this}} {{/each}}', 'x=1 a.b/c=2 '],
  ['{{#each values.map as |item key|}}{{word key}}={{word item}} {{/each}}', 'x=1 a.b/c=2 '],
  [
    '{{#each values.rows as |row|}}{{#each tags}}{{word row.name @../index ../name "/" this @root.values.site}} {{/each}}{{/each}}',
    'a0a/ceu a0a/deu b1b/eeu ',
  ],
  ['{{#each values.rows}}{{word (default this.port ../values.port)}} {{/each}}', '80 8 '],
  ['{{#each (default values.missing [])}}a{{else}}b{{/each}}', 'b'],
  ['{{#with values.map as |map|}}{{word x}} {{word map.x}} {{word ../nodeName}}{{/with}}', '1 1 cp1'],
  ['{{#with values.empty}}a{{else}}b{{/with}}', 'b'],
  ['a\n{{~#each values.list~}}\n  {{! note }}-{{word this~}}\n{{/each}}', 'a-a-b'],
  ['{{#each values.list as |word|}}{{word word}}{{/each}}', 'ab'],
])('%j gives %j', (text, expected) => {
  expect(words(text)).toBe(expected);
});

test.each([
  [
    '/a.yaml',
    'a: [{{#each values.list}}{{yaml this}}, {{/each}}c] # {{text values.owner}}',
    'a: ["a", "b", c] # Platform Team',
  ],
  ['/a.yaml', '- "-p={{#each nodes}}{{yaml name}};{{/each}}"', '- "-p=cp1;cp2;cp3;"'],
  ['/a.yaml', 'a: {{#if values.off}}1{{else}}{{yaml (join values.list " ")}}{{/if}}', 'a: "a b"'],
  ['/a.json', '[{{#each values.list}}{{yaml this}}{{#unless @last}},{{/unless}}{{/each}}]', '["a","b"]'],
  ['/a.service', '# {{text values.owner}}\nAfter={{word (join values.list " ")}}', '# Platform Team\nAfter=a b'],
  ['/etc/motd', 'Managed by {{text values.owner}}{{text values.empty}}.', 'Managed by Platform Team.'],
  ['/etc/acme/owner', '{{text (join values.list " & ")}}', 'a & b'],
  ['/etc/default/a', '# {{text values.owner}}\nA="{{text values.owner}}"', '# Platform Team\nA="Platform Team"'],
])('in %s, %j gives %j', (path, text, expected) => {
  expect(fill(path, text, VALUES)).toBe(expected);
});

describe('an error shows a form that works', () => {
  test.each([
    ['/a.conf', '{{#if values.off}}a{{/if}}«{{join values.list ","}}»', 'a,b'],
    ['/a.conf', '«{{word default values.missing "a"}}»', 'a'],
    ['/a.conf', '«{{#if eq values.site "eu"}}»a{{/if}}', 'a'],
    ['/a.conf', '{{#each values.list}}«{{@index}}»{{/each}}', '01'],
    ['/a.conf', 'a «{{word values.list}}»;', 'a a b;'],
    ['/a.sh', 'echo «{{text values.site}}»', 'echo eu'],
    ['/etc/motd', '«{{text values.list}}»', 'a, b'],
    ['/a.yaml', 'a: «{{text values.owner}}»', 'a: "Platform Team"'],
    ['/a.json', '["«{{text values.owner}}»"]', '["Platform Team"]'],
    ['/a.service', 'Description=«{{text values.owner}}»', 'Description=Platform Team'],
  ])('in %s for the marked part of %j', (path, marked, expected) => {
    const error = fill(path, marked.replace(/[«»]/g, ''), VALUES);
    const [, form = error] = /^error t\.hbs:1:.*?write (\{\{.*?\}\})/.exec(error) ?? [];
    expect(
      fill(
        path,
        marked.replace(/«.*»/, () => form),
        VALUES,
      ),
    ).toBe(expected);
  });

  test.each([
    ['{{#each values.rows}}{{#each tags}}{{word values.site}}{{/each}}{{/each}}', /write \.\.\/\.\.\/values\.site$/],
    ['{{#each values.list}}{{word (default values.site "us")}}{{/each}}', /write \.\.\/values\.site$/],
    ['{{word ../nodeName}}', /write nodeName$/],
    ['{{#each nodes as |node|}}{{word node.adress}}{{/each}}', /did you mean "address"\?$/],
    ['{{#each values.rows}}{{word port}}{{/each}}', /fields here are name and tags.*\(default port …\)$/],
    ['{{#if values.debug}}{{/if}}', /set spec\.values\.debug .* \(default values\.debug …\)$/],
    ['{{word @root.values.off.a}}', /has no value/],
    ['{{word values.list.toString}}', /has no value/],
    ['{{word @index}}', /only inside \{\{#each\}\}$/],
    ['{{#if (not values.zero)}}{{/if}}', /\(ne values\.zero 0\)/],
    ['{{word (default values.missing "")}}', /inside \{\{#if \(default values\.missing ""\)\}\}$/],
    ['{{word (lookup values.missing "a")}}', /"values\.missing" has no value/],
    ['{{word (default (lookup values.map nodeNam) 1)}}', /did you mean "nodeName"\?$/],
    ['{{#each nodes}}{{word (default (lookup values.map name) 1)}}{{/each}}', /write \.\.\/values\.map$/],
    ['{{word values.ttl}}', /or write \(default values\.ttl …\)$/],
    ['{{#if (eq values.list "a")}}{{/if}}', /is a list, not a single value/],
    ['{{#if (eq values.site)}}{{/if}}', /write \(eq A B …\)$/],
    ['{{#eq values.site "eu"}}{{/eq}}', /write \{\{#if \(eq values\.site "eu"\)\}\}$/],
    ['{{word (join nodes ",")}}', /\{\{#each nodes\}\}/],
    ['{{word (join values.list "a")}}', /has an item with "a"/],
    ['{{word (join values.list "\\n")}}', /one item on each line/],
    ['{{word (upper values.site)}}', /helpers in parentheses are eq, /],
    ['{a: {{word values.site}}}', /put a space after the tag/],
    ['{{word values.owner}}', /\{\{text\}\} for free text/],
  ])('for %j', (text, expected) => {
    expect(words(text)).toMatch(expected);
  });
});

test.each([
  '/etc/hosts',
  '/etc/cron.d/a',
  '/etc/sudoers',
  '/etc/ssh/sshd_config',
  '/usr/local/bin/a',
  '/a.toml',
  '/etc/caddy/Caddyfile',
  '/etc/network/interfaces',
  '/etc/a/env',
])('`text` is rejected in %s, which has a syntax', (path) => {
  expect(fill(path, 'a {{text values.owner}}', VALUES)).toContain('could change the structure');
});

test.each(['a "b" X', `a '"' X`, 'a \\" X', 'a "$(b X)"', 'a "b\nX', '#X', `${'"a" '.repeat(300)}X`])(
  '`text` is rejected at X in the script %j',
  (line) => {
    expect(fill('/a.sh', line.replace('X', '{{text values.owner}}'), VALUES)).toContain('could change the structure');
  },
);

test('the place of a tag is judged in the branch that is rendered', () => {
  const text = 'a: {{#if values.quoted}}"{{else}}x{{/if}}{{yaml values.x}}{{#if values.quoted}}"{{/if}}';
  expect(fill('/a.yaml', text, '{quoted: true, x: "b\\": c"}')).toBe('a: "b\\": c"');
  expect(fill('/a.yaml', text, '{quoted: false, x: b}')).toMatch(/inside a longer text.*in double quotes/);
  expect(fill('/etc/motd', '#!/bin/sh\n{{text values.owner}}', VALUES)).toContain('could change the structure');
});

test('an indented closing tag after `else if` does not shift the next line', () => {
  const text = 'a:\n  {{#if (eq values.site "us")}}\n  b: 1\n  {{else if values.list}}\n  b: 2\n  {{/if}}\nc: 3\n';
  expect(yaml(text)).toBe('a:\n  b: 2\nc: 3\n');

  const loop = '{{#each nodes}}\n  {{#if group}}\n- a\n  {{else if name}}\n- b\n  {{/if}}\n{{/each}}\n';
  expect(yaml(loop)).toBe('- b\n- b\n- b\n');
});

test('an IPv6 address before a port gets a warning, and its advice adds the brackets', () => {
  const cluster = clusterOf({
    controlPlaneEndpoint: '[fd00::10]:6443',
    networking: { serviceSubnet: 'fd00:96::/112', podSubnet: 'fd00:10:244::/56' },
    nodes: [{ name: 'cp1', addresses: ['fd00::11'] }],
  });
  const filled = (text: string) => templateFor('/a.conf', text, { cluster })('{}');
  expect(filled('{{word endpointHost ":" endpointPort}}').warnings.join()).toContain('controlPlaneEndpoint has');

  const [form = ''] = /\{\{.*\}\}/.exec(filled('{{word nodeAddress}}:80').warnings.join()) ?? [];
  expect(filled(form.replace('…', '{{word urlHost}}:80'))).toMatchObject({ text: '[fd00::11]:80', warnings: [] });
});

test('an indented closing tag shifts no line, and an empty loop renders its `else`', () => {
  const indented = 'a:\n  {{#if values.off}}\n  b: 1\n  {{else if values.list}}\n  b: 2\n  {{/if}}\n';
  expect(templateFor('/a.yaml', indented)(VALUES).text).toBe('a:\n  b: 2\n');
  expect(words('{{#if values.off}}\na\n{{else if values.list}}\nb\n  {{/if}}\nc\n')).toBe('b\nc\n');

  const loop = '{{#each values.nothing}}\na\n{{else}}\nb\n{{/each}}\n';
  expect(templateFor('/a', loop)(VALUES)).toMatchObject({ text: 'b\n', warnings: [] });
  expect(templateFor('/a', loop.replace('}}', ' as |item|}}'))(VALUES)).toMatchObject({ text: 'b\n', warnings: [] });
});

describe('a partial', () => {
  const partials = {
    row: '{{word name}}:{{word (default port 1)}}',
    labels: 'site: {{yaml @root.values.site}}\n{{#each values.list}}\n{{yaml this}}: 1\n{{/each}}\n',
    tree: '{{word name}}{{#each (default below [])}}({{> tree}}){{/each}}',
    frame: '<{{> @partial-block}}>',
    owner: '{{text values.owner}}',
    last: '{{#unless @last}},{{/unless}}',
  };

  test.each([
    ['{{#each values.rows}}{{> row}}{{> last}}{{/each}}', 'a:1,b:8'],
    ['{{> row values.rows.[1]}} {{> partials/row values.rows.[1] port=values.port}}', 'b:8 b:80'],
    ['{{#each values.rows as |each|}}{{> row each name=(or "" @root.nodeName)}} {{/each}}', 'cp1:1 cp1:8 '],
    ['{{#each values.list as |item|}}{{#> frame}}{{word item "-" ../values.site}}{{/frame}}{{/each}}', '<a-eu><b-eu>'],
    ['{{#> optional}}a{{/optional}}', 'a'],
    ['{{#*inline "own"}}{{word this}};{{/inline}}{{#each values.list}}{{> own}}{{/each}}', 'a;b;'],
    ['{{> rows}}', /^error t\.hbs:1:1: partial "rows" does not exist; did you mean "row"\?/],
    ['{{> ../../etc/passwd}}', /does not exist; create templates\/partials\/NAME\.hbs/],
    ['{{> (lookup values "site")}}', /a value cannot choose a partial/],
    ['{{> frame}}', /^error frame\.hbs:1:2: .* cannot be included here/],
    ['{{> row}}', /^error row\.hbs:1:1: "name" has no value/],
    ['{{> owner values.map}}', /write @root\.values\.owner$/],
  ])('in %j gives %s', (text, expected) => {
    if (typeof expected === 'string') expect(words(text, partials)).toBe(expected);
    else expect(words(text, partials)).toMatch(expected);
  });

  test('is indented like its tag, and its lines keep their places', () => {
    const filled = templateFor('/a.yaml', 'a:\n  {{> labels}}\nb: 1\n', { partials })(VALUES);
    expect(filled.text).toBe('a:\n  site: "eu"\n  "a": 1\n  "b": 1\nb: 1\n');
    const places = [1, 2, 4, 5].map((line) =>
      describeOrigin(originIn({ ...filled, warnings: [] })({ file: '', line, column: 1 })),
    );
    expect(places).toEqual(['t.hbs:1:1', 'labels.hbs:1:1', 'labels.hbs:3:1', 't.hbs:3:1']);
  });

  test('is quoted for the place at which it is included', () => {
    expect(motd('{{> owner}}', partials)).toBe('Platform Team');
    expect(yaml('# {{> owner}}', partials)).toBe('# Platform Team');
    expect(yaml('a: {{> owner}}', partials)).toMatch(/^error owner\.hbs:1:1: .*write \{\{yaml values\.owner\}\}/);
    expect(yaml('a: |\n  echo {{> p}}', { p: '{{yaml values.site}}' })).toContain('environment variable');
  });

  test('may include itself until its data ends', () => {
    const values = '{root: {name: a, below: [{name: b, below: [{name: c}]}, {name: d}]}}';
    expect(fill('/a.conf', '{{> tree values.root}}', values, { partials })).toBe('a(b(c))(d)');
  });

  test('adds its flags and values to those of the template', () => {
    const flags = new Map([['v', { file: 'v.hbs', read: () => '- {{flag "v" (default root.values.level 2)}}\n' }]]);
    const compiled = compileTemplate('t.hbs', '- a\n{{> v root=@root}}\n', 'yaml', flags);
    expect(compiled.flags['v']?.line).toBe(2);
    expect(compiled.names).toContain('values.level');
  });
});

import { expect, test } from 'vitest';
import { readAddon } from '../../../src/render/cluster/addons.ts';
import { jsonText, parseJson, sameJson } from '../../../src/util/json.ts';

const addon = (text: string | Buffer) => readAddon('a.yaml', 'addons/a.yaml', Buffer.from(text));
const objects = (text: string) => addon(text).objects.map(({ kind, name }) => `${kind} ${name}`);
const map = (name: string, more = '') => `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: ${name}${more}}\n`;

test('an addon file can contain any number of objects, lists and empty documents', () => {
  const list =
    '{"apiVersion": "v1", "kind": "List", "items": [{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "c"}}]}';
  expect(objects(['# nothing\n', map('a'), map('b'), list].join('\n---\n'))).toEqual([
    'ConfigMap a',
    'ConfigMap b',
    'Secret c',
  ]);
  expect(objects('')).toEqual([]);
});

test('the install hooks of a Helm chart are included, but its test and delete hooks are not', () => {
  const hook = (name: string, when: string) => map(name, `, annotations: {helm.sh/hook: "${when}"}`);
  const all = [hook('certificates', 'pre-install,pre-upgrade'), hook('uninstall', 'pre-delete'), hook('probe', 'test')];
  expect(objects(all.join('---\n'))).toEqual(['ConfigMap certificates']);
});

test('dates and times stay strings', () => {
  const [object] = addon(`${map('a')}data: {version: 2012-10-17, at: 22:30, mode: 0644}\n`).objects;
  expect(object?.data['data']).toEqual({ version: '2012-10-17', at: '22:30', mode: 420 });
});

test('files are read like `kubectl apply` reads them', () => {
  const data = (text: string | Buffer) => addon(text).objects.map((object) => object.data['data']);
  const json = (name: string) =>
    JSON.stringify({ apiVersion: 'v1', kind: 'ConfigMap', metadata: { name }, data: name });
  expect(data(`${map('a')}data: {a: 1}\ndata: {a: 2}\n`)).toEqual([{ a: 2 }]);
  expect(data(`${map('a')}data:\n  a: 0o400\n  b: 0x1F\n  c: 1_000\n  d: yes\n  e: "0o400"\n  f: 08\n`)).toEqual([
    { a: 256, b: 31, c: 1000, d: true, e: '0o400', f: 8 },
  ]);
  expect(data(`${map('a')}data: a\u00a0\n`)).toEqual(['a\u00a0']);
  expect(data(`\ufeff${map('a')}data: a\n---\n\ufeff${map('b')}data: b\n`)).toEqual(['a', 'b']);
  expect(data(Buffer.from(`\ufeff${map('a')}data: ü\r\n`, 'utf16le'))).toEqual(['ü']);
  expect(data(`${json('a')}\n${json('b')}${json('c')}`)).toEqual(['a', 'b', 'c']);
  expect(data('{"apiVersion": "v1", "kind": "A", "metadata": {"name": "a"}, "data": 1, "data": 2}')).toEqual([2]);
});

test('long integers are sent to the API with all digits', () => {
  const id = '1187654321098765433';
  for (const text of [`${map('a')}id: ${id}\n`, `${map('a')}id: {a: ${id}}\n`, `${map('a')}id: &a ${id}\n`])
    expect(jsonText(addon(text).objects[0]?.data)).toContain(id);
  const json = `{"apiVersion":"v1","kind":"A","metadata":{"name":"${id}"},"id":${id},"n":-${id},"f":0.${id}}`;
  const data = addon(json).objects[0]?.data;
  expect(jsonText(data)).toBe(json.replace(/0\.\d+/, '0.11876543210987654'));
  expect(sameJson(data, parseJson(json))).toBe(true);
  expect(sameJson(data, parseJson(json.replaceAll('433', '434')))).toBe(false);
});

test('a file with 100,000 keys is parsed in less than 20 seconds of CPU time', () => {
  const keys = (count: number) => Array.from({ length: count }, (_, i) => `  key${i}: value\n`).join('');
  const seconds = (text: string) => {
    const before = process.cpuUsage();
    addon(text);
    return process.cpuUsage(before).user / 1e6;
  };
  // a parser that compares all keys with each other needs minutes
  expect(seconds(`${map('a')}data:\n${keys(100_000)}`)).toBeLessThan(20);
});

test('an invalid object is rejected with the name of its file', () => {
  expect(() => addon(`${map('a')}---\n- 1\n`)).toThrow('addons/a.yaml cannot be applied');
});

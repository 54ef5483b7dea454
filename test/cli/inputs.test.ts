import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { bootstrap, emptyDir } from '../support/cli.ts';
import { newFile } from '../support/spec.ts';

const CLUSTER = newFile('kubernetesVersion: v1.36.2\nnodes:\n  - name: cp1\n    addresses: [10.0.0.1]');

/** Runs `config validate` in a directory with these files. */
function validate(files: Readonly<Record<string, string | Buffer>>) {
  const dir = emptyDir();
  mkdirSync(join(dir, 'addons'));
  for (const [path, content] of Object.entries({ 'cluster.yaml': CLUSTER, ...files }))
    writeFileSync(join(dir, path), content);
  return bootstrap(dir, 'config', 'validate');
}

const utf16 = (text: string) => Buffer.from(text, 'utf16le');

describe('text files', () => {
  test.each<[string, string | Buffer]>([
    ['with a byte-order mark and CRLF', `\ufeff${CLUSTER.replaceAll('\n', '\r\n')}`],
    ['with CR', CLUSTER.replaceAll('\n', '\r')],
    ['in UTF-16 with a byte-order mark', utf16(`\ufeff${CLUSTER}`)],
    ['in big-endian UTF-16', utf16(`\ufeff${CLUSTER}`).swap16()],
  ])('are read %s', (_, content) => {
    const { status, stdout, stderr } = validate({ 'cluster.yaml': content });
    expect([status, stdout, stderr]).toEqual([0, 'cluster.yaml is valid: 1 node, Kubernetes v1.36.2\n', '']);
  });

  test('a Windows-1252 file is rejected with the position of the first invalid character', () => {
    const { status, stderr } = validate({ 'cluster.yaml': Buffer.from(`${CLUSTER}# für\n`, 'latin1') });
    expect(status).toBe(65);
    expect(stderr).toContain('cluster.yaml: is not valid UTF-8 text: line 8, column 4');
    expect(stderr).toContain('save the file as UTF-8');
  });

  test.each([
    ['name: cp1', 'name:\u00a0cp1', '6:12: contains a no-break space (U+00A0)'],
    ['    addresses', '    \u00a0addresses', '7:7: spec.nodes[0]: contains a no-break space (U+00A0)'],
    ['- name', '-\u2003name', '6:6: contains the character U+2003, which is not a space'],
    ['v1.36.2', 'v1.36.2\u00a0# newest', '4:29: spec.kubernetesVersion: contains a no-break space (U+00A0)'],
  ])('characters that look like a space are reported: %j → %j', (before, after, message) => {
    const { stderr } = validate({ 'cluster.yaml': CLUSTER.replace(before, after) });
    expect(stderr).toContain(message);
    expect(stderr).toContain('replace it with a normal space');
  });
});

test('policies in UTF-16 are installed as UTF-8, and other encodings are rejected', () => {
  const dir = emptyDir();
  const policy = 'apiVersion: audit.k8s.io/v1\nkind: Policy\n# für\nrules: [{level: Metadata}]\n';
  const source = '{path: /etc/kubernetes/policies/own.yaml, source: own.yaml}';
  writeFileSync(join(dir, 'cluster.yaml'), `${CLUSTER}  files: [${source}]\n`);
  writeFileSync(join(dir, 'own.yaml'), utf16(`\ufeff${policy}`));
  expect(bootstrap(dir, 'init').stderr).toBe('');
  expect(readFileSync(join(dir, 'nodes/cp1/etc/kubernetes/policies/own.yaml'), 'utf8')).toBe(policy);
  writeFileSync(join(dir, 'own.yaml'), Buffer.from(policy, 'latin1'));
  expect(bootstrap(dir, 'config', 'validate').stderr).toContain('own.yaml: is not valid UTF-8 text');
});

describe('addons/', () => {
  const map = (name: string) => `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: ${name}, namespace: a}\n`;

  test('is checked by `config validate` and `render`, with all errors', () => {
    const files = { 'addons/a.yaml': `${map('a')}data:\n  a:\u00a0b\n  c: d\n`, 'addons/b.yaml': '- 1\n' };
    const { status, stderr } = validate(files);
    expect(status).toBe(65);
    expect(stderr).toContain('addons/a.yaml:5:5: contains a no-break space (U+00A0)');
    expect(stderr).toContain('addons/b.yaml:1:1: is not a Kubernetes object');
  });

  test('warns about duplicate keys, and about objects that will be created in default', () => {
    const { status, stderr } = validate({
      'addons/a.yaml': `${map('a')}data:\n  a: b\n  a: c\n`,
      'addons/b.yaml': `${map('b').replace(', namespace: a', '')}---\napiVersion: v1\nkind: Namespace\nmetadata: {name: c}\n`,
    });
    expect(status).toBe(0);
    expect(stderr).toContain('warning: addons/a.yaml:6:3: duplicate key "a": the last one applies\n');
    expect(stderr).toContain(
      'warning: addons/b.yaml: without metadata.namespace, ConfigMap b will be created in the namespace default; set metadata.namespace\n',
    );
  });
});

test('the output of `config show` is rejected if it contains [secret] instead of a value', () => {
  const spec = 'apiServer: {extraEnvs: [{name: A, value: "[secret]"}]}';
  const { status, stderr } = validate({ 'cluster.yaml': `${CLUSTER}  ${spec}\n` });
  expect(status).toBe(65);
  expect(stderr).toContain('spec.apiServer.extraEnvs[0].value: is [secret], which bootstrap prints instead of secrets');
});

test('an etcd endpoint can have upper-case letters', () => {
  const files = 'caFile: /etc/ca, certFile: /etc/crt, keyFile: /etc/key';
  const etcd = `etcd: {external: {endpoints: ["https://Etcd1.example.com:2379"], ${files}}}`;
  expect(validate({ 'cluster.yaml': `${CLUSTER}  ${etcd}\n` })).toMatchObject({ status: 0, stderr: '' });
});

test('`init` reports that it has chosen flannel, and how to install another pod network', () => {
  const dir = emptyDir();
  const init = (name: string, ...more: readonly string[]) =>
    bootstrap(dir, 'init', '--dir', name, '--node', 'cp1=10.0.0.1', ...more).stdout;
  expect(init('a')).toContain('The pod network will be flannel; spec.networking.plugin selects another one');
  expect(init('b', '--set', 'spec.networking.plugin=none')).not.toContain('flannel');
  expect(readFileSync(join(dir, 'b/cluster.yaml'), 'utf8')).toContain('plugin: none');
});

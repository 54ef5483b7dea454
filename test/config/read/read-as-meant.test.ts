import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { describe, expect, test } from 'vitest';
import { withSets } from '../../../src/config/merge/set-option.ts';
import { textOf as decoded } from '../../../src/config/read/read-file.ts';
import { bootstrap, clusterDir } from '../../support/cli.ts';
import { render, textOf } from '../../support/render-fixtures.ts';
import { clusterOf, diagnosticsOf, file } from '../../support/spec.ts';

const ONE = 'nodes: [{name: cp1, addresses: [10.0.0.11]}]';
const withOne = (spec: string) => file(`${ONE}\n${spec}`);
const said = (spec: string, ...sets: readonly string[]) => diagnosticsOf(withOne(spec), { sets }).join('\n');

describe('numbers', () => {
  test('reach the files of a node as they were written', async () => {
    const output = await render(
      file(`nodes: [{name: cp1, addresses: [10.0.0.11], group: a}]
nodeGroups: {a: {sysctls: {fs.file-max: 9223372036854775807, vm.a: 0400, vm.b: 0x10}}}
patches:
- target: etcd
  type: json
  patch:
  - {op: add, path: /spec/volumes/-, value: {name: a, downwardAPI: {defaultMode: 0400}}}`),
    );
    const all = output.fileSets.flatMap(({ files }) => files.map(({ content }) => `${content}`)).join();
    expect(all).toContain('fs.file-max = 9223372036854775807\nvm.a = 0400\nvm.b = 16\n');
    expect(textOf(output, '/etc/kubernetes/manifests/etcd.yaml')).toContain('defaultMode: 256');
  });

  test('of --set reach a new cluster file as they were written', () => {
    expect(withSets('spec:\n  a: 0400\n', ['spec.b=9223372036854775807', 'spec.c=[010, 1.10, 1e3]'])).toBe(
      'spec:\n  a: 0400\n  b: 9223372036854775807\n  c: [010, 1.10, 1e3]\n',
    );
  });

  test.each([
    ['kubelet: {config: {podPidsLimit: 9007199254740993}}', /^cluster.*podPidsLimit: is too large/],
    ['patches: [{target: kubeletconfiguration, patch: {podPidsLimit: 9007199254740993}}]', /^cluster.*is too large/],
    ['kubelet: {config: {maxPods: 0110}}', /^warning.*maxPods: is read as a decimal number/],
    [
      'charts: [{name: a, namespace: a, chart: "oci://a/b", version: 1.0.0, values: {config: {id: 9007199254740993}}}]',
      /^warning.*Helm rounds.*quotes$/,
    ],
  ])('are reported if they cannot: %s', (spec, message) => expect(said(spec)).toMatch(message));
});

describe('a value that may be a secret', () => {
  test.each([
    ['registries: {a.example.com: {credentials: "robot:hush"}}', 'bootstrap images login'],
    ['registries: {a.example.com: "robot:hush"}', 'must be a map, not a text'],
    ['imageRepository: robot:hush@a.example.com', '"robot:[secret]@a.example.com" is not'],
    ['etcd: {external: {endpoints: ["https://root:hush@a:2379"]}}', 'is not a URL'],
    ['scheduler: {extraEnvs: [A=hush]}', 'are name, value'],
    ['scheduler: {extraEnvs: [{name: A=hush}]}', '{name: NAME, value: VALUE}'],
    ['scheduler: {extraEnvs: [{name: A, value:hush}]}', 'write `value: …`'],
    ['files: [{path: /a, content: 271828}]', 'write it in quotes'],
    ['files:\n- path: /a\n  content:hush\n  mode: "0600"', 'write `content: …`'],
    ...['|hush', '>a hush', ']hush'].map((value) => [`files:\n- path: /a\n  content: ${value}`, 'not valid YAML']),
    ...['*hush', '&hush', '!hush', '!a!hush'].map((value) => [`files:\n- path: /a\n  content: ${value}`, 'in quotes']),
    ['access: {oidc: [{issuer: "https://a", clientID: a, clientSecret: hush}]}', '--oidc-client-secret=SECRET'],
  ])('is not quoted: %j', (spec, message) => {
    expect(said(spec)).toContain(message);
    expect(said(spec)).not.toMatch(/hush|271828/);
  });

  test.each([
    'spec.httpProxy.url=http://ann:hush@proxy',
    'spec.registries["a.example.com"].credentials=robot:hush',
    'spec.scheduler.extraEnvs=[{name: A, valeu: hush}]',
    'spec.scheduler.extraEnvs=[{name: A, value: hush',
  ])('is not quoted from --set %s', (set) => {
    expect(said('', set)).toContain('[secret]');
    expect(said('', set)).not.toContain('hush');
  });

  test('is not in the support archive', () => {
    const dir = clusterDir(withOne('registries: {a.example.com: {credentials: "robot:hush"}}'));
    expect(bootstrap(dir, 'support', '--out', 'a.tgz').status).toBe(0);
    const archive = gunzipSync(readFileSync(join(dir, 'a.tgz'))).toString();
    expect([archive.includes('is not the name of a login'), archive.includes('hush')]).toEqual([true, false]);
  });

  test.each(['#a', '!a', '&a', '*a'])('is taken literally from --set: %s', (value) => {
    const sets = [`spec.scheduler.extraEnvs[0].value=${value}`];
    const { common } = clusterOf(withOne('scheduler: {extraEnvs: [{name: A}]}'), { sets });
    expect(common.scheduler.extraEnvs).toEqual([{ name: 'A', value }]);
  });
});

test.each([
  ['scopes: [groups]', '', /^warning.*scopes: lacks "email"/],
  ['scopes: [email], usernameClaim: preferred_username', '', /^warning.*lacks "profile"/],
  ['groupsClaim: groups', 'groups: [ops]', /^warning.*no login has this group; start it with "oidc:"/],
  ['', 'groups: ["oidc:ops"]', /^warning.*set groupsClaim in spec.access.oidc\[0\]/],
  ['prefix: "corp:"', 'users: ["oidc:ann"]', /^warning.*no login has this user; start it with "corp:"/],
  ['groupsClaim: groups, scopes: [email]', 'groups: ["oidc:ops"], users: [ann, "oidc:bob"]', /^$/],
])('a login with {%s} for the admins {%s} gets a warning if it cannot work', (issuer, admins, message) => {
  expect(said(`access: {oidc: [{issuer: "https://a", clientID: a, ${issuer}}], admins: {${admins}}}`)).toMatch(message);
});

test('admins can come from your own authentication', () => {
  const admins = 'access: {admins: {groups: [ops]}}';
  expect(said(admins)).toContain('add its issuer');
  expect(said(admins, 'spec.apiServer.extraArgs.oidc-issuer-url=https://a')).toBe('');
});

test('a wildcard domain and a prefix with a slash are accepted', () => {
  const { httpProxy, etcd } = clusterOf(
    withOne(`httpProxy: {url: "http://proxy:3128", noProxy: ["*.example.com"]}
etcd: {backup: {s3: {endpoint: "https://s3.example.com", bucket: backups, prefix: prod/}}}`),
  );
  expect(httpProxy?.noProxy.at(-1)).toBe('.example.com');
  expect(etcd).toMatchObject({ backup: { s3: { prefix: 'prod' } } });
});

test.each([
  ['scheduler: {extraArgs: {feature-gates: {A: true, B: false}}}', 'key=value,key=value'],
  ['featureGates: {A: true}', '`feature-gates: "Name=true"` in the extraArgs'],
  ['apiServer: {featureGates: {A: true}}', '`feature-gates: "Name=true"` in the extraArgs'],
])('the error for %s shows the accepted form', (spec, message) => expect(said(spec)).toContain(message));

test('a file that is just too large is reported with its exact size', () => {
  expect(() => decoded(Buffer.alloc(2 ** 20 + 1), 'a')).toThrow('is 1048577 bytes, larger than 1 MiB');
});

test('`explain` reports that a virtual IP address cannot simply be changed', () => {
  const { stdout } = bootstrap(clusterDir(withOne('')), 'explain', 'spec.controlPlaneEndpoint');
  expect(stdout.replace(/\s+/g, ' ')).toMatch(/kube-vip or keepalived holds the virtual IP, a new address is rejected/);
});

import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { dirname, join } from 'node:path';
import { afterEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { newIdentity } from '../../src/pki/age/age.ts';
import { chartArchive, notesDefinition } from '../support/charts.ts';
import { bootstrap, bootstrapProcess, clusterDir } from '../support/cli.ts';
import { LOGIN, makeRegistryCertificates, registryCommand } from '../support/registry.ts';
import { running } from '../support/running.ts';
import { newFile } from '../support/spec.ts';
import { needTool } from '../support/tools.ts';
import { freePorts } from '../world/ports.ts';
import { eventually } from '../world/world.ts';

const NODES = 'nodes: [{name: cp1, addresses: [10.0.0.11]}]';
const entry = (more = '', name = 'app') => `{name: ${name}, namespace: a, chart: ${name}.tgz, version: 1.0.0, ${more}}`;

function directory(spec: string, files: Readonly<Record<string, string | Buffer>>): string {
  const dir = clusterDir(newFile(spec.includes('nodes:') ? spec : `${NODES}\n${spec}`));
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(dirname(join(dir, name)), { recursive: true });
    writeFileSync(join(dir, name), content);
  }
  return dir;
}

/** A chart that shows the result of a template as the tag of an image. */
const showing = (tag: string, files = {}, name = 'app', version = '1.0.0') =>
  chartArchive(name, version, {
    'templates/pod.yaml': `apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec: {containers: [{name: a, image: "example.com/shown:${tag}"}]}\n`,
    ...files,
  });
const shown = (dir: string) => {
  const { stdout, stderr } = bootstrap(dir, 'images', 'list');
  return /example.com\/shown:(\S+)/.exec(stdout)?.[1] ?? stderr;
};

afterEach(() => vi.unstubAllEnvs());

test('inline values that Helm reads differently get a warning with their place', async () => {
  const values = 'values: {a: [no], mode: 0400, pin: 1_234, text: "no", plain: 1.5}';
  const dir = directory(`charts: [${entry(values)}]`, { 'app.tgz': await showing('1') });
  const { status, stderr } = bootstrap(dir, 'config', 'validate');
  expect([status, stderr.match(/cluster.yaml:5:\d+: .*/g)?.map((line) => line.replace(/^\S+ /, ''))]).toEqual([
    0,
    [
      expect.stringContaining('spec.charts[0].values.a[0]: Helm reads no as false'),
      expect.stringContaining('spec.charts[0].values.mode: Helm reads this as an octal number'),
      expect.stringContaining('spec.charts[0].values.pin: Helm reads this as a number'),
    ],
  ]);
  const { spec } = JSON.parse(bootstrap(dir, 'config', 'show', '-o', 'json').stdout);
  expect(spec.charts[0].values).toEqual({ a: [false], mode: 256, pin: 1234, text: 'no', plain: 1.5 });
});

test.each([
  ['>=1.25.0-0', 0],
  ['>= 1.20, < 1.30', 65],
  ['!=1.20.0', 0],
])('`config validate` checks the kubeVersion %s of a chart', async (range, status) => {
  const files = { 'Chart.yaml': `apiVersion: v2\nname: app\nversion: 1.0.0\nkubeVersion: "${range}"\n` };
  const ran = bootstrap(
    directory(`charts: [${entry()}]`, { 'app.tgz': await showing('1', files) }),
    'config',
    'validate',
  );
  expect([ran.status, ran.stderr.includes(`app.tgz requires Kubernetes ${range}, but`)]).toEqual([status, status > 0]);
});

test('a file that is not a chart is rejected', () => {
  expect(bootstrap(directory(`charts: [${entry()}]`, { 'app.tgz': '<html>' }), 'config', 'validate')).toMatchObject({
    status: 65,
    stderr: expect.stringContaining('app.tgz is not a chart'),
  });
});

describe.runIf(needTool('helm'))('with the real Helm', { tags: ['slow'] }, () => {
  test('values mean the same inline and in a file, which can have several documents', async () => {
    const values = '{a: no, b: 0400, c: "on", d: 1_0, e: "\\x85\\x7f"}';
    const files = {
      'app.tgz': await showing('{{ .Values | toJson | sha1sum }}'),
      'values.yaml': `a: 1\nd: {x: 1}\n---\n---\n${values}\n`,
    };
    const dir = directory(`charts: [${entry(`values: ${values}`)}]`, files);
    writeFileSync(join(dir, 'one.yaml'), values);
    const expected = /shown:(\w+)/.exec(
      String(execFileSync('helm', ['template', 'app.tgz', '-f', 'one.yaml'], { cwd: dir })),
    )?.[1];
    expect([shown(dir), shown(directory(`charts: [${entry('valuesFiles: [values.yaml]')}]`, files))]).toEqual([
      expected,
      expected,
    ]);
  });

  test('values of any length reach the chart', async () => {
    const archive = await showing('{{ len .Values.a }}');
    // around 4096 bytes with the braces, the key, and a line break
    for (let length = 4085; length < 4090; length++) {
      const dir = directory(`charts: [${entry(`values: {a: ${'x'.repeat(length)}}`)}]`, { 'app.tgz': archive });
      expect(shown(dir)).toBe(String(length));
    }
  });

  test('a chart sees the kinds of files and of other charts without a cluster', async () => {
    const has = (group: string) => `{{ .Capabilities.APIVersions.Has "${group}.test/v1/Note" }}`;
    const other = {
      'crds/a.yaml': notesDefinition([], 'crds.test'),
      'templates/a.yaml': notesDefinition([], 'release.test'),
    };
    const dir = directory(`charts: [${entry()}, ${entry('', 'other')}]`, {
      'addons/a.yaml': notesDefinition([], 'file.test'),
      'other.tgz': await chartArchive('other', '1.0.0', other),
      'app.tgz': await showing(['file', 'crds', 'release', 'none'].map(has).join('-')),
    });
    expect(shown(dir)).toBe('true-true-true-false');
  });

  test.each([
    ['2001:db8::11', 'podSubnet: "fd00:10::/56", serviceSubnet: "fd00:96::/112", ', 'ipv6'],
    ['10.0.0.11', '', 'ipv4'],
  ])('the tunnels of Cilium work between nodes with the address %s', async (address, subnets, protocol) => {
    const archive = await showing('{{ .Values.underlayProtocol | default "ipv4" }}', {}, 'cilium', '1.19.5');
    const networking = `networking: {${subnets}plugin: cilium, cilium: {chart: cilium.tgz, version: 1.19.5}}`;
    expect(
      shown(directory(`nodes: [{name: cp1, addresses: ["${address}"]}]\n${networking}`, { 'cilium.tgz': archive })),
    ).toBe(protocol);
  });

  const FORMS = ['quote', 'toJson', 'toYaml', 'urlquery', 'html', 'b64enc', 'toJson | quote', 'trunc 12'];
  const quoted = FORMS.map((how) => `" or " (.Values.password | ${how})`).join(' ');
  test.each([
    ['its schema', { 'values.schema.json': '{"properties": {"password": {"pattern": "^[a-z]+$"}}}' }],
    ['a template', { 'templates/fail.yaml': `{{ fail (print ${quoted}) }}` }],
  ])('a password is hidden in the errors of a chart, however %s escapes it', async (_, files) => {
    vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', (await newIdentity()).secret.reveal());
    const password = `'Wal'nut\\"4711"&é<`;
    const dir = directory(`charts: [${entry('valuesFiles: [charts/a.yaml]')}]`, {
      'app.tgz': await showing('1', files),
      'charts/a.yaml': JSON.stringify({ password }),
    });
    for (const args of [['init'], ['pki', 'encrypt'], ['pki', 'encrypt', 'charts/a.yaml']])
      bootstrapProcess(dir, ...args);
    writeFileSync(
      join(dir, 'cluster.yaml'),
      readFileSync(join(dir, 'cluster.yaml'), 'utf8').replace('a.yaml', 'a.yaml.age'),
    );
    const error = shown(dir);
    expect(error).toContain('cannot be rendered');
    expect(error).not.toMatch(new RegExp(`Wal|nut|4711|${btoa(password).slice(0, 8)}`));
  });

  test('a repository with a password gets a hint that works', async () => {
    const archive = await showing('private');
    const index =
      'apiVersion: v1\nentries: {app: [{apiVersion: v2, name: app, version: 1.0.0, urls: [app-1.0.0.tgz]}]}';
    const server = createServer(({ url, headers }, answer) => {
      if (headers.authorization !== `Basic ${btoa('USER:walnut')}`) answer.writeHead(401).end();
      else answer.end(url === '/index.yaml' ? index : archive);
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    onTestFinished(() => void server.close());
    const source = `chart: app, repository: "http://127.0.0.1:${(server.address() as AddressInfo).port}"`;
    const dir = directory(`charts: [{name: app, namespace: a, version: 1.0.0, ${source}}]`, {});
    vi.stubEnv('HOME', dir);
    const { stderr } = await running(dir, 'images', 'list').ended;
    const [command = '', field = ''] = [...stderr.replace(/\s+/g, ' ').matchAll(/`(.*?)`/g)].map(([, text]) => text);
    const shell = spawn('sh', ['-c', command.replace('USER', 'USER --password walnut')], { cwd: dir, stdio: 'ignore' });
    expect(await once(shell, 'exit')).toEqual([0, null]);
    writeFileSync(join(dir, 'cluster.yaml'), readFileSync(join(dir, 'cluster.yaml'), 'utf8').replace(source, field));
    expect(shown(dir)).toBe('private');
  });

  test.runIf(needTool('docker-registry') && needTool('openssl')).for(['caFile: ca.crt', 'plainHTTP: true'])(
    'a registry is used with `%s`, after the login that the hint names',
    async (setting) => {
      const isPlain = setting.startsWith('plain');
      const address = `127.0.0.1:${(await freePorts(1))[0]}`;
      const charts = `charts: [{name: app, namespace: a, version: 1.0.0, chart: "oci://${address}/app"}]`;
      const dir = directory(`registries: {"${address}": {${setting}}}\n${charts}`, {
        'app.tgz': await showing('pulled'),
      });
      makeRegistryCertificates(dir, 'IP:127.0.0.1');
      const [program = '', ...args] = registryCommand(dir, { name: 'registry', address, hasLogin: true, isPlain });
      const registry = spawn(program, args, { stdio: 'ignore' });
      onTestFinished(() => void registry.kill());
      const helm = (home: string, command: string) =>
        execFileSync('sh', ['-c', command], {
          cwd: dir,
          env: { ...process.env, HOME: home },
          input: LOGIN.password,
          stdio: 'pipe',
        });
      const [publisher, connection] = [join(dir, 'publisher'), isPlain ? '--plain-http' : '--ca-file ca.crt'];
      const login = `--username ${LOGIN.user} --password-stdin`;
      const logIn = async () => helm(publisher, `helm registry login ${address} ${connection} ${login}`);
      await eventually('the registry responds', () => logIn().then(Boolean, () => false));
      helm(publisher, `helm push app.tgz oci://${address} ${connection}`);
      vi.stubEnv('HOME', dir);
      helm(dir, `${/`(helm registry login .*)`/.exec(shown(dir))?.[1]} ${login}`);
      expect([shown(dir), existsSync(join(dir, 'charts/app-1.0.0.tgz'))]).toEqual(['pulled', true]);
    },
  );
});

test('only a local archive needs no version', async () => {
  const local = directory('charts: [{name: app, namespace: a, chart: app.tgz}]', { 'app.tgz': await showing('1') });
  expect(bootstrap(local, 'init')).toMatchObject({ status: 0 });
  expect(bootstrap(local, 'config', 'validate')).toMatchObject({ status: 0 });

  const remote = directory('charts: [{name: app, namespace: a, chart: "oci://example.com/app"}]', {});
  expect(bootstrap(remote, 'config', 'validate')).toMatchObject({
    status: 65,
    stderr: expect.stringContaining('"version"'),
  });
});

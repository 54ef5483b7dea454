import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { beforeEach, describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { bootstrapHere, emptyDir } from '../support/cli.ts';
import { writeRecipes } from '../support/recipes.ts';
import { file } from '../support/spec.ts';

const CP1 = '{name: cp1, addresses: [192.0.2.11]}';
const SCHEDULER = 'manifests/kube-scheduler.yaml.hbs';
const pod = (name: string) =>
  `apiVersion: v1\nkind: Pod\nmetadata: {name: ${name}}\nspec:\n  containers:\n  - name: a\n    image: a:1\n`;

let dir = '';
const run = (...args: readonly string[]) => bootstrapHere(dir, ...args);
const read = (path: string) => readFileSync(join(dir, path), 'utf8');
const manifest = (name: string) => read(`nodes/cp1/etc/kubernetes/manifests/${name}.yaml`);
const problems = async () => (await run('config', 'validate')).stderr;
const shownSpec = async (...args: readonly string[]) => parse((await run('config', 'show', ...args)).stdout).spec;

function write(path: string, text: string): void {
  mkdirSync(dirname(join(dir, path)), { recursive: true });
  writeFileSync(join(dir, path), text);
}

const writeProfile = (spec: string) =>
  write('profiles/team.yaml', file(spec).replace('kind: Cluster', 'kind: Profile'));
const writeCluster = (spec: string, nodes = CP1) =>
  write('cluster.yaml', file(`profiles: [team]\nnodes: [${nodes}]\n${spec}`));
const worker = (i: number, more = '') => `{name: w${i}, role: worker, addresses: [192.0.2.2${i}], ${more}}`;

beforeEach(() => {
  dir = join(emptyDir(), 'eu');
  writeProfile('values: {}');
  writeCluster('');
});

test('the recipes work together with a patch of the cluster, also from common/', async () => {
  dir = join(emptyDir(), 'us');
  const profiles = writeRecipes(join(dir, '../common'));
  const nodes = [
    CP1,
    worker(1, 'group: general'),
    worker(2, 'group: large'),
    worker(3, 'group: large, values: {kubeletMemory: 3GiB}'),
  ];
  const patches = 'patches: {append: [{target: etcd, patch: {metadata: {labels: {site: eu}}}}]}';
  write(
    'cluster.yaml',
    file(
      `profiles: [${profiles}]\nnodes: [${nodes}]\nkubernetesVersion: v1.35.1\nimageRepository: example.com/k8s\n${patches}`,
    ),
  );
  expect(await run('init')).toMatchObject({ status: 0 });
  expect(manifest('kube-apiserver')).toContain('authorizer:1.4');
  expect(manifest('etcd')).toContain('site: eu');
  const dropIns = [1, 2, 3].map((i) => read(`nodes/w${i}/etc/systemd/system/kubelet.service.d/30-memory.conf`));
  expect(dropIns).toEqual(['500MiB', '2GiB', '3GiB'].map((size) => `[Service]\nEnvironment=GOMEMLIMIT=${size}\n`));
  expect(existsSync(join(dir, 'nodes/w1/etc/kubernetes/manifests/kube-system_second-scheduler.yaml'))).toBe(false);
  await run('upgrade', '--to', 'v1.36.2', '--no-apply');
  expect(await run('render')).toMatchObject({ status: 0, stderr: '' });
  expect(manifest('kube-system_second-scheduler')).toMatch(
    /version=1.35\n +image: example.com\/k8s\/kube-scheduler:v1.36.2/,
  );
});

describe('a source that ends in .hbs', () => {
  test('is filled, unless it is a template for another program', async () => {
    write('motd.hbs', 'node {{word nodeName}}\n');
    write('mail.hbs', 'Dear {{name}}\r\n');
    writeCluster(
      'files: [{path: /a, source: motd.hbs}, {path: /b.hbs, source: motd.hbs}, {path: /c, source: mail.hbs}]',
    );
    expect((await run('init')).stderr).toContain('mail.hbs:1:6: is installed unchanged');
    expect(['a', 'b.hbs', 'c'].map((name) => read(`nodes/cp1/${name}`))).toEqual([
      'node cp1\n',
      read('motd.hbs'),
      read('mail.hbs'),
    ]);
  });

  test('is checked as a pod, at the lines of the template', async () => {
    write(
      'templates/pods/a.yaml.hbs',
      `{{#unless isControlPlane}}\n#\n{{/unless}}\n${pod('a')}    imagePullPolcy: Never\n`,
    );
    expect(await problems()).toContain('is not used; add `source: pods/a.yaml.hbs`');
    writeCluster('staticPods: [{source: pods/a.yaml.hbs}]');
    expect(await problems()).toMatch(/a.yaml.hbs:11:5: .*imagePullPolcy.*\nerror: \S*a.yaml.hbs has 1 error/);
  });

  test('is checked by the rules of the component that reads it', async () => {
    const kms = '  - kms:\n      apiVersion: v2\n      name: a\n      endpoint: {{yaml "unix://" values.socket}}\n';
    write(
      'kms.hbs',
      `apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n- resources: [secrets]\n  providers:\n${kms}`,
    );
    const withVolume = (volume = '') =>
      writeCluster(`values: {socket: /opt/kms/a.sock}\nfiles: [{path: /own/a.yaml, source: kms.hbs}]
apiServer: {extraArgs: {encryption-provider-config: /own/a.yaml}, extraVolumes: [{name: a, hostPath: /own, mountPath: /own}, ${volume}]}`);
    withVolume();
    const found = await problems();
    expect(found).toMatch(/kms.hbs:9:7: .*a.sock is not mounted/);
    withVolume(/extraVolumes: (\{.*\})/.exec(found)?.[1]);
    expect(await run('config', 'validate')).toMatchObject({ status: 0 });
  });
});

describe('a list', () => {
  test('replaces that of a profile with a warning, unless it states what is meant', async () => {
    writeProfile('extraImages: [a:1, b:1]');
    writeCluster('extraImages: [b:1]');
    expect(await problems()).toMatch(/drops entries of profile "team": "a:1" \(\S+\); .*append.*replace/);
    for (const [form, images] of Object.entries({ append: ['a:1', 'b:1', 'c:1'], replace: ['c:1'] })) {
      writeCluster(`extraImages: {${form}: [c:1]}`);
      expect(await problems()).toBe('');
      expect((await shownSpec('--set', 'spec.extraImages.append=[d:1]')).extraImages).toEqual([...images, 'd:1']);
    }
  });

  test('can append to defaults, to values and on a node, and keeps secrets hidden', async () => {
    const env = (name: string) => `scheduler: {extraEnvs: {append: [{name: ${name}, value: hush}]}}`;
    writeProfile(`${env('A')}\nvalues: {list: [a]}`);
    writeCluster(
      'encryption: {provider: aescbc, resources: {append: [configmaps]}}\nvalues: {list: {append: [b]}, map: {append: [c]}}',
      CP1.replace('}', `, ${env('B')}}`),
    );
    const spec = await shownSpec();
    expect(spec).toMatchObject({
      encryption: { resources: ['secrets', 'configmaps'] },
      values: { list: ['a', 'b'], map: { append: ['c'] } },
    });
    expect(JSON.stringify(spec)).not.toContain('hush');
    await run('init');
    expect(manifest('kube-scheduler')).toMatch(/name: A\n.*\n.*name: B\n/);
  });

  test.each(['{append: []}', '\n  append:\n    - source: b.yaml'])(
    'of static pods is edited within %j',
    async (list) => {
      for (const name of 'abc') write(`${name}.yaml`, pod(name));
      writeProfile('staticPods: [{source: a.yaml}]');
      writeCluster(`staticPods: ${list}`);
      await run('init');
      for (const args of ['add b.yaml', 'remove b', 'add c.yaml', 'stop c'])
        expect(await run('pods', ...args.split(' '), '--no-apply')).toMatchObject({ status: 0 });
      expect((await shownSpec()).staticPods).toEqual([{ source: 'a.yaml' }, { source: 'c.yaml', stopped: true }]);
    },
  );
});

test("a value with another type than the profile's default gets a warning, also on a node", async () => {
  writeProfile('values: {debug: false, log: {level: 1}}');
  writeCluster('values: {debug: no, log: {level: 2}}', CP1.replace('}', ', values: {log: {level: [3]}}}'));
  expect((await problems()).match(/spec\S+ is a \w+, but/g)).toEqual([
    'spec.nodes[0].values.log.level: is a list, but',
    'spec.values.debug: is a text, but',
  ]);
});

describe('a copied template', () => {
  const show = async (name: string) => (await run('templates', 'show', name)).stdout;
  const advisedOrigin = async () => /\{\{! origin.*\}\}/.exec(await problems())?.[0];

  test.each([SCHEDULER, 'pods/a.yaml.hbs'])('gets a warning when the original of %s changes', async (name) => {
    writeProfile('staticPods: [{source: pods/a.yaml.hbs}]');
    write('profiles/team/templates/pods/a.yaml.hbs', pod('a'));
    write(`profiles/team/templates/${SCHEDULER}`, await show(SCHEDULER));
    const [original, copy] = [`profiles/team/templates/${name}`, await show(name)];
    write(`templates/${name}`, copy);
    expect(await problems()).toBe('');
    write(original, `${read(original)}  hostPID: false\n`);
    expect(await problems()).toContain(`its original, ${original}, has changed`);
    write(`templates/${name}`, copy.replace(/.*/, `${await advisedOrigin()}`));
    expect(await problems()).toBe('');
  });

  test.each(['', '{{! origin: built-in 0123 }}\n'])(
    'from an earlier release gets a warning, with the origin %j',
    async (origin) => {
      const name = 'kubelet/20-bootstrap.conf.hbs';
      const old = (await show(name)).replace(/.*\n/, '').replace(/After=.*\n/, '');
      write(`templates/${name}`, origin + old);
      expect(await problems()).toContain(origin ? 'has changed' : 'After=systemd-resolved');
      write(`templates/${name}`, `${await advisedOrigin()}\n${old}`);
      expect(await problems()).toBe('');
    },
  );

  test('is reported by an upgrade that leaves its image behind', async () => {
    writeCluster('kubernetesVersion: v1.35.1');
    write(`templates/${SCHEDULER}`, (await show(SCHEDULER)).replace('{{yaml image}}', 'example.com/own:v1.35.1'));
    expect((await run('init')).stderr).not.toContain('.hbs');
    expect((await run('upgrade', '--to', 'v1.36.2', '--no-apply')).stderr).toMatch(/hbs:22:1: the image .*v1.36.2/);
  });
});

test.each([
  ['logLevel', 'spec.values.logLevel'],
  ['Values.a', 'spec.values.a'],
  ['podSubnet', 'spec.networking.podSubnet'],
])('--set %s suggests %s', async (path, meant) => {
  expect((await run('render', '--set', `${path}=6`)).stderr).toContain(`--set ${meant}=`);
});

test('`user-data --node` neither renders nor removes other workers', async () => {
  writeCluster('', `${[CP1, worker(1)]}`);
  await run('init');
  writeCluster('', `${[CP1, worker(1), worker(2), worker(3)]}`);
  const userData = async () => (await run('user-data', '--node', 'w2', '--out', '-')).stdout;
  const first = await userData();
  expect([1, 2, 3].map((i) => existsSync(join(dir, `nodes/w${i}/var/lib/kubelet/config.yaml`)))).toEqual([
    true,
    true,
    false,
  ]);
  const { stdout } = await run('render', '--dry-run');
  expect(stdout).toContain('w3');
  expect(stdout).not.toMatch(/\b(?:w1|w2|cp1)\//);
  await run('user-data');
  expect(await userData()).toBe(first);
});

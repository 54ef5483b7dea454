import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { beforeEach, describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { workspaceFor } from '../../src/cli/workspace.ts';
import { withImages } from '../../src/config/edit/edit-lists.ts';
import { withSets } from '../../src/config/merge/set-option.ts';
import { loadChecked } from '../../src/directory/load/check-cluster.ts';
import { load } from '../../src/directory/load/load-cluster.ts';
import { checkGroupTemplates, groupEntry } from '../../src/output/user-data/worker-group.ts';
import { bootstrapHere, emptyDir } from '../support/cli.ts';
import { writeDeliveryScripts } from '../support/delivery-scripts.ts';
import { file, newFile } from '../support/spec.ts';

// @module-tag slow: 10 s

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
  write('cluster.yaml', newFile(`profiles: [team]\nnodes: [${nodes}]\n${spec}`));
const worker = (i: number, more = '') => `{name: w${i}, role: worker, addresses: [192.0.2.2${i}], ${more}}`;

beforeEach(() => {
  dir = join(emptyDir(), 'eu');
  writeProfile('values: {}');
  writeCluster('');
});

test('the recipes work together with a patch of the cluster, also from common/', async () => {
  dir = join(emptyDir(), 'us');
  const profiles = writeDeliveryScripts(join(dir, '../common'));
  const nodes = [
    CP1,
    worker(1, 'group: general'),
    worker(2, 'group: large'),
    worker(3, 'group: large, values: {kubeletMemory: 3GiB}'),
  ];
  const patches = 'patches: {append: [{target: etcd, patch: {metadata: {labels: {site: eu}}}}]}';
  write(
    'cluster.yaml',
    newFile(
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

  test.each(['{{#each values.rows}}{{name}}{{/each}}', '{{flag country}}'])('is copied with %s', async (text) => {
    write('a.hbs', text);
    writeCluster('files: [{path: /a, source: a.hbs}]');
    await run('init');
    expect(read('nodes/cp1/a')).toBe(text);
  });

  test.each([
    ['/a.json', '{"a": {{yaml values.l}}, "b": "-{{yaml values.l}}"}', '{"a": ["a \\"b"], "b": "-a \\"b"}'],
    ['/a.yaml', '--- {a: 1}', '--- {a: 1}'],
    [
      '/etc/systemd/system.conf.d/a.conf',
      'DefaultEnvironment=A={{word values.l}}',
      'DefaultEnvironment=A=a\\x20\\x22b',
    ],
  ])('has the format of %s', async (path, text, expected) => {
    write('templates/a.hbs', text);
    writeCluster(`values: {l: ['a "b']}\nfiles: [{path: ${path}, source: a.hbs}]`);
    await run('init');
    expect(read(`nodes/cp1${path}`)).toBe(expected);
  });

  test.each([
    ['/a.json', '{\n"a": {{yaml nodeName}} 1}', 'a.hbs:2:1: the result is not valid JSON'],
    ['/a.conf', 'a: {{yaml nodeName}}', 'must end with .yaml.hbs'],
    ['/a', '', 'a.hbs:1:1: is empty'],
  ])('for %s is rejected with %j', async (path, text, expected) => {
    write('templates/a.hbs', text);
    writeCluster(`files: [{path: ${path}, source: a.hbs}]`);
    expect(await run('init')).toMatchObject({ status: 65, stderr: expect.stringContaining(expected) });
  });

  test.each([
    ['a.hbs', 'is not used, because a.hbs takes precedence'],
    ['profiles/other/templates/a.hbs', '"team" and "other" each use their own template'],
  ])('is not silently replaced by %s', async (path, expected) => {
    writeProfile('files: {append: [{path: /one, source: a.hbs}]}');
    write('profiles/other.yaml', read('profiles/team.yaml').replace('/one', '/two'));
    write('profiles/team/templates/a.hbs', 'a\nb\n');
    write(path, 'a\n');
    expect((await run('config', 'validate', '--profile', 'team,other')).stderr).toContain(expected);
  });

  test.each([
    [
      'json',
      '- op: add\n  path: /spec/containers/-\n  value:\n    name: a\n    image: a:1\n    imagePullPolcy: Never',
      /hbs:6:5: .*Polcy/,
    ],
    ['merge', 'spec:\n  hostPDI: true', /hbs:2:3: .*hostPDI/],
    ['merge', 'spec:\n  containers: [{name: kube-scheduler}]', /replaces the entire list/],
    ['json', '- op: add\n  path: /spec/containers/0/image\n  value: a.io/kube-scheduler:v1.20.1', /hbs:3:1: the image/],
  ])('is checked as a %s patch: %j', async (type, text, expected) => {
    write('templates/a.hbs', text);
    writeCluster(`patches: [{target: kube-scheduler, type: ${type}, source: a.hbs}]`);
    expect(await problems()).toMatch(expected);
  });

  test('can have a different pod on each node, which `pods` changes separately', async () => {
    write(
      'p.hbs',
      `{{#unless isControlPlane}}\n${pod('a').replace(' {name: a}', '\n  name: {{yaml "a-" nodeName}}')}{{/unless}}\n`,
    );
    write('b.yaml', pod('b'));
    writeProfile('staticPods: [{source: b.yaml}]');
    writeCluster('staticPods: {append: [{source: p.hbs}]}', `${[CP1, worker(1), worker(2)]}`);
    await run('init');
    const pods = async (args: string) => (await run('pods', ...args.split(' '), '--no-apply')).stderr;
    expect(await pods('remove a-w1 --node cp1')).toContain('does not run on cp1');
    expect(await pods('stop b')).toContain('is set in the profile team');
    expect(await pods('add p.hbs')).toContain('does not fill templates');
    await pods('stop a-w2');
    await pods('remove a-w1');
    expect((await shownSpec()).staticPods[1]).toEqual({ source: 'p.hbs', nodes: ['cp1', 'w2'], stopped: ['w2'] });
    await pods('remove a-w2');
    expect((await shownSpec()).staticPods).toHaveLength(1);
  });

  test('gets a warning if a group of workers needs an address, also with nodes in a profile', async () => {
    write('a.hbs', '{{word nodeAddress}}');
    write(
      'templates/kubelet/20-bootstrap.conf.hbs',
      (await run('templates', 'show', 'kubelet/20-bootstrap.conf')).stdout,
    );
    writeProfile(`nodes: [${CP1}]\nnodeGroups: {pool: {files: [{path: /a, source: a.hbs}]}}`);
    write('cluster.yaml', newFile(`profiles: [team]\nnodes: {append: [${worker(1)}]}`));
    const workspace = workspaceFor({ dir });
    const { cluster, context } = await loadChecked(workspace, {
      set: [groupEntry(load(workspace, {}).cluster, 'pool')],
    });
    expect(cluster.workers.map(({ name }) => name)).toEqual(['w1', 'pool']);
    expect(checkGroupTemplates(cluster, context, 'pool')).toMatchObject([
      { message: 'nodeAddress is "192.0.2.1" on all machines of the group' },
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

  test.each([
    ['controllerManager: {extraArgs: {controllers: {append: [-ttl]}}}', 65, 'no earlier list'],
    ['nodeGroups: {a: {kubelet: {config: {clusterDNS: {append: [192.0.2.1]}}}}}', 65, 'no earlier list'],
    ['values: {list: {append: [b]}}', 0, 'is used as a map'],
    ['files: [{path: /a, content: a, nodes: [cp1]}]', 0, 'drops entries of profile "team": "/a"'],
    ['files: {append: [{path: /a, content: a}]}', 65, 'used by spec.files[0] of profile "team"'],
  ])('is reported in %s', async (spec, status, expected) => {
    writeProfile('files: [{path: /a, content: a, nodes: [cp1]}, {path: /a, content: b, nodes: [w1]}]');
    writeCluster(spec, `${[CP1, worker(1)]}`);
    expect(await run('config', 'validate')).toMatchObject({ status, stderr: expect.stringContaining(expected) });
  });

  test('is shown complete on a node, so that the output can be saved', async () => {
    const group = (item: string) => `nodeGroups: {g: {values: {l: {append: [${item}]}}}}`;
    writeProfile(`apiServer: {certSANs: [a]}\nvalues: {l: [a]}\n${group('b')}`);
    writeCluster(
      group('c'),
      `${[CP1.replace('}', ', apiServer: {certSANs: {append: [b]}}}'), worker(1, 'group: g, values: {l: {append: [d]}}')]}`,
    );
    write('cluster.yaml', (await run('config', 'show')).stdout);
    expect((await shownSpec()).nodes).toMatchObject([
      { apiServer: { certSANs: ['a', 'b'] } },
      { values: { l: [...'abcd'] } },
    ]);
  });

  test('keeps its entries if --set or `images collect` adds one', async () => {
    writeCluster('extraImages: [a:1]');
    expect(await run('render', '--set', 'spec.extraImages.append[0]=b:1')).toMatchObject({ status: 64 });
    const sets = ['.append[0]=x', '={append: [b]}', '.append=[c]', '[0]=a'].map((set) => `spec.extraImages${set}`);
    expect(() => withSets(read('cluster.yaml'), sets)).toThrow('is already a list');
    const text = withImages({ shown: '', text: withSets(newFile('profiles: [team]'), sets) }, ['of-profile'], ['d']);
    expect(parse(text).spec.extraImages).toEqual({ append: [...'abcd'] });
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

  test('from an earlier release gets a warning', async () => {
    const name = 'kubelet/20-bootstrap.conf.hbs';
    const old = (await show(name)).replace(/.*\n/, '').replace(/After=.*\n/, '');
    write(`templates/${name}`, `{{! origin: built-in 0123 }}\n${old}`);
    expect(await problems()).toContain('has changed');
    write(`templates/${name}`, `${await advisedOrigin()}\n${old}`);
    expect(await problems()).toBe('');
  });

  test('is reported by an upgrade that leaves its image behind', async () => {
    writeCluster('kubernetesVersion: v1.35.1');
    write(`templates/${SCHEDULER}`, (await show(SCHEDULER)).replace('{{yaml image}}', 'example.com/own:v1.35.1'));
    expect((await run('init')).stderr).not.toContain('.hbs');
    expect((await run('upgrade', '--to', 'v1.36.2', '--no-apply')).stderr).toMatch(/hbs:22:1: the image .*v1.36.2/);
  });
});

test('--set without spec. suggests a command that finds the field', async () => {
  expect((await run('render', '--set', 'podSubnet=6')).stderr).toContain('explain podSubnet');
  expect((await run('explain', 'podSubnet')).stdout).toContain('networking.podSubnet');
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

import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { bootstrap, emptyDir, filesOf, HA_OPTIONS } from '../support/cli.ts';
import { repository } from '../support/repository.ts';

const NO_CONTROLLERS = { controllerManager: { extraArgs: { controllers: '-ttl' } } };

function cluster(...options: readonly string[]) {
  const dir = emptyDir();
  const run = (...args: readonly string[]) => {
    const { status, stdout, stderr } = bootstrap(dir, ...args);
    return { status, output: `${stdout}${stderr}`.replaceAll(/\s+/g, ' ') };
  };
  expect(run('init', ...HA_OPTIONS, ...options).status).toBe(0);
  const file = join(dir, 'cluster.yaml');
  const original = parse(readFileSync(file, 'utf8'));
  const edit = (spec: object) =>
    writeFileSync(file, JSON.stringify({ ...original, spec: { ...original.spec, ...spec } }));
  return { dir, run, edit, nodes: original.spec.nodes };
}

/** The entries that the errors advise. */
const advisedIn = (output: string) => [...output.matchAll(/add `- (\{.*?\})`/g)].map(([, entry = '']) => parse(entry));

const WORKER_IN_SERVICES = { name: 'w1', role: 'worker', addresses: ['10.100.0.5'] };
const INSTALLING = [['config', 'validate'], ['render'], ['render', '--dry-run'], ['user-data', '--dry-run']];

test.each([
  ['workload-controllers', () => NO_CONTROLLERS],
  ['node-authorizer', () => ({ apiServer: { extraArgs: { 'authorization-mode': 'RBAC' } } })],
  ['privileged-pods', () => ({ apiServer: { extraArgs: { 'allow-privileged': false } } })],
  ['backup-schedule', () => ({ etcd: { backup: { schedule: 'Fri..Mon 03:00' } } })],
  ['node-in-service-subnet', (nodes: object[]) => ({ nodes: [...nodes, WORKER_IN_SERVICES] })],
])('%s is rejected with and without nodes/, until the file has the line of the error', (code, specFor) => {
  const { dir, run, edit, nodes } = cluster();
  run('user-data', '--readable', '--out', 'review');
  edit(specFor(nodes));
  const exceptions = advisedIn(run('config', 'validate').output);
  expect(exceptions).toMatchObject([{ code }]);

  const statuses = () => INSTALLING.map((args) => run(...args).status);
  expect(statuses()).toEqual([65, 65, 65, 65]);
  rmSync(join(dir, 'nodes'), { recursive: true });
  expect(statuses()).toEqual([65, 65, 65, 65]);

  edit({ ...specFor(nodes), exceptions });
  expect(run('config', 'validate')).toEqual({ status: 0, output: expect.not.stringContaining('warning') });
  expect(run('render').status).toBe(0);

  // having been rendered does not accept it
  edit(specFor(nodes));
  expect(statuses()).toEqual([65, 65, 65, 65]);
});

test('an exception accepts one finding, also after the nodes are reordered', () => {
  const { run, edit, nodes } = cluster();
  const exceptions = [{ code: 'node-in-service-subnet', setting: 'w1' }];
  edit({ nodes: [nodes[0], WORKER_IN_SERVICES, ...nodes.slice(1)], exceptions });
  expect(run('config', 'validate').status).toBe(0);

  edit({
    nodes: [...nodes, { ...WORKER_IN_SERVICES, name: 'w2', addresses: ['10.100.0.6'] }, WORKER_IN_SERVICES],
    exceptions,
  });
  expect(advisedIn(run('config', 'validate').output)).toEqual([{ ...exceptions[0], setting: 'w2' }]);
});

test('the exception for a flag accepts no other value', () => {
  const { run, edit } = cluster();
  const withControllers = (controllers: string) => ({ controllerManager: { extraArgs: { controllers } } });
  edit(withControllers('*,-daemonset'));
  const exceptions = advisedIn(run('config', 'validate').output);
  edit({ ...withControllers('*,-daemonset,-deployment'), exceptions });
  expect(run('config', 'validate').status).toBe(65);
});

test('`config validate` reports exceptions without effect, and a profile cannot have any', () => {
  const { dir, run, edit } = cluster();
  const exceptions = ['backup-schedule', 'backup-schedul', 'encryption', 'read-only-usr'].map((code) => ({
    code,
    setting: 'x',
  }));
  edit({ exceptions });
  const { status, output } = run('config', 'validate');
  expect(status).toBe(0);
  expect(output.match(/exceptions\[\d\]/g)).toEqual(['exceptions[0]', 'exceptions[1]', 'exceptions[2]']);

  mkdirSync(join(dir, 'profiles'));
  writeFileSync(
    join(dir, 'profiles/team.yaml'),
    JSON.stringify({ apiVersion: 'bootstrap/v1beta1', kind: 'Profile', spec: { exceptions } }),
  );
  edit({ profiles: ['ha', 'team'] });
  expect(run('config', 'validate')).toEqual({
    status: 65,
    output: expect.stringContaining('cannot be set by a profile'),
  });
});

test('`allow-privileged: false` needs no exception without privileged pods', () => {
  const off = [
    'spec.proxy.disabled=true',
    'spec.networking.plugin=none',
    'spec.apiServer.extraArgs.allow-privileged=false',
  ];
  expect(cluster(...off.flatMap((each) => ['--set', each])).run('render').status).toBe(0);
});

test('a review rejects a finding that its base has too, and shows a new exception', () => {
  const { dir, edit } = cluster();
  edit(NO_CONTROLLERS);
  const { plan } = repository({}, dir);
  expect(plan().status).toBe(65);

  edit({ ...NO_CONTROLLERS, exceptions: advisedIn(plan().stderr) });
  expect(plan().stdout.replaceAll(/\s+/g, ' ')).toContain('the rule workload-controllers no longer rejects');
});

test('user-data that cannot work is rejected also after a review of it, until it has an exception', () => {
  const { run, edit } = cluster('--endpoint', '10.0.0.10', '--load-balancer', 'kube-vip', '--worker', 'w1=10.0.0.21');
  run('user-data', '--readable', '--out', 'review');
  // the finding does not concern the machine of a worker
  expect(run('user-data', '--provider', 'hetzner', '--node', 'w1').status).toBe(0);
  const rejected = run('user-data', '--provider', 'hetzner');
  expect(rejected.status).toBe(65);

  edit({ exceptions: advisedIn(rejected.output) });
  expect(run('user-data', '--provider', 'hetzner').status).toBe(0);
});

describe('a finding without an exception', () => {
  /** As after an update of `bootstrap`: nodes/ was rendered from the same cluster file. */
  function running() {
    // a rotation queries the API, which must be on loopback
    const onLoopback = 'spec.apiServer={bindPort: 1, extraArgs: {bind-address: 127.0.0.1}}';
    const existing = cluster('--endpoint', 'localhost:1', '--set', onLoopback);
    expect(existing.run('user-data').status).toBe(0);
    existing.edit(NO_CONTROLLERS);
    rmSync(join(existing.dir, 'nodes'), { recursive: true });
    expect(existing.run('certs', 'renew').status).toBe(0);
    return existing;
  }

  test('does not block a renewal that is due, nor a complete copy of its files', () => {
    const { dir, run, edit } = cluster('--set', 'spec.pki.certValidity=2h');
    edit({ ...NO_CONTROLLERS, pki: {} });
    rmSync(join(dir, 'nodes'), { recursive: true });
    expect(run('render', '--renew-before', '1d', '--publish').status).toBe(0);
    expect(run('render').status).toBe(65);

    const filesIn = (root: string) => filesOf(join(root, 'cp1'));
    const [complete, out] = [filesIn(join(dir, 'nodes')), join(emptyDir(), 'out')];
    expect(run('render', '--out', out).status).toBe(0);
    expect(filesIn(out)).toEqual(complete);

    rmSync(join(dir, 'nodes'), { recursive: true });
    expect(run('render', '--out', join(emptyDir(), 'out')).status).toBe(65);
  });

  test('is rejected as an edit during a rotation', () => {
    const { run, edit } = running();
    expect(run('certs', 'rotate-ca', 'front-proxy', '--next-phase', '--yes').status).toBe(0);
    edit({ controllerManager: { extraArgs: { controllers: 'ttl' } } });
    expect([run('render').status, run('user-data').status]).toEqual([65, 65]);
  });

  test('does not block a renewal', () => {
    const { dir, run } = running();
    const served = () => readFileSync(join(dir, 'nodes/cp1/etc/kubernetes/pki/apiserver.crt'), 'utf8');
    const before = served();
    expect(run('certs', 'renew').status).toBe(0);
    expect(served()).not.toBe(before);
  });

  test('does not block a rotation, nor the user-data that it needs', () => {
    const { dir, run } = running();
    const { status, output } = run('certs', 'rotate-ca', 'front-proxy', '--next-phase', '--yes');
    expect(status, output).toBe(0);
    rmSync(join(dir, 'nodes'), { recursive: true });
    expect(run('render').status).toBe(0);
    expect(readFileSync(join(dir, 'nodes/cp1/etc/kubernetes/manifests/etcd.yaml'), 'utf8')).toContain('kind: Pod');
    const bundle = readFileSync(join(dir, 'nodes/cp1/etc/kubernetes/pki/front-proxy-ca-bundle.crt'), 'utf8');
    expect(bundle.match(/BEGIN/g)).toHaveLength(2);
    expect(run('user-data', '--dry-run').status).not.toBe(65);
    expect(run('config', 'validate').status).toBe(65);
  });

  test('does not block a rotation while nodes/ is outdated', () => {
    const { dir, run } = running();
    rmSync(join(dir, 'nodes/cp1/etc/kubernetes/manifests/etcd.yaml'));
    const rotate = () => run('certs', 'rotate-ca', 'front-proxy', '--next-phase', '--yes');
    const [, advice = ''] = /not up to date.*run `bootstrap (.*?)`/.exec(rotate().output) ?? [];
    expect([run(...advice.split(' ')).status, rotate().status]).toEqual([0, 0]);
  });

  test('does not block the replacement of a machine', () => {
    const { dir, run } = running();
    expect(run('nodes', 'replace', 'cp2', '--address', '10.0.0.22', '--no-apply').status).toBe(0);
    expect(readFileSync(join(dir, 'cluster.yaml'), 'utf8')).toContain('10.0.0.22');
  });
});

test('an etcd that trusts the cluster CA is rejected only for a new cluster', () => {
  const { dir } = cluster();
  const cas = emptyDir();
  for (const name of ['ca.crt', 'ca.key'])
    for (const copy of [name, `etcd/${name}`]) cpSync(join(dir, 'pki', name), join(cas, copy));
  const init = (...more: readonly string[]) => bootstrap(emptyDir(), 'init', ...HA_OPTIONS, '--pki', cas, ...more);

  const rejected = init();
  expect(rejected.status).toBe(65);
  expect(init('--set', `spec.exceptions=${JSON.stringify(advisedIn(rejected.stderr))}`).status).toBe(0);

  for (const name of ['sa.key', 'sa.pub', 'front-proxy-ca.crt', 'front-proxy-ca.key'])
    cpSync(join(dir, 'pki', name), join(cas, name));
  expect(init()).toMatchObject({ status: 0, stderr: expect.stringContaining('etcd trusts the cluster CA') });
});

test('a cluster whose first `init` has failed after its keys were written is still new', () => {
  const dir = emptyDir();
  // the last file that it writes
  mkdirSync(join(dir, 'super-admin.conf'));
  expect(bootstrap(dir, 'init', ...HA_OPTIONS).status).not.toBe(0);
  expect(readFileSync(join(dir, 'pki/sa.pub'), 'utf8')).toContain('PUBLIC KEY');
  rmSync(join(dir, 'super-admin.conf'), { recursive: true });
  expect(bootstrap(dir, 'init', ...HA_OPTIONS).status).toBe(0);

  const file = join(dir, 'cluster.yaml');
  writeFileSync(file, readFileSync(file, 'utf8').replace('name: cp3', 'name: cp9').replace('10.0.0.13', '10.0.0.19'));
  expect(bootstrap(dir, 'user-data', '--node', 'cp9').status).toBe(0);
});

import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { workspaceFor } from '../../src/cli/workspace.ts';
import { renderInMemory } from '../../src/directory/cluster-directory.ts';
import { loadChecked } from '../../src/directory/load/check-cluster.ts';
import { desiredPools, type PoolPki } from '../../src/directory/pools.ts';
import { leftBehindTexts } from '../../src/health/checks/status/pools.ts';
import type { Node } from '../../src/kubernetes/api/objects.ts';
import { minorFacts } from '../../src/kubernetes/versions/facts.ts';
import type { Authority } from '../../src/pki/pki.ts';
import { type OutdatedReason, poolLabels, workerState } from '../../src/rules/pools.ts';
import { observePools } from '../../src/session/observe-pools.ts';
import { readAsset } from '../../src/util/assets.ts';
import { type Pem, SecretPem, SecretText } from '../../src/util/secret.ts';
import { bootstrap, emptyDir } from '../support/cli.ts';
import { withoutProtections } from '../support/without-protections.ts';

type Files = Readonly<Record<string, string>>;

const cp = (n: number) => ({ name: `cp${n}`, addresses: [`10.0.0.1${n}`] });
const BASE = { kubernetesVersion: 'v1.35.3', controlPlaneEndpoint: 'api.example.com:6443', nodes: [cp(1)] };

/** No certificates, so the CAs are not compared. */
const pkiWith = (key: string, login = 'ann:hunter2'): PoolPki => ({
  authorities: new Map([['kubernetes', { certificate: '' as Pem, bundle: '' as Pem, key: new SecretPem(key) }]]),
  serviceAccount: { key: new SecretPem(''), publicKeys: '' as Pem },
  logins: new Map([['harbor', new SecretText(login)]]),
});
const PKI = pkiWith('key');

async function directoryOf(spec: object, files: Files = {}) {
  const dir = emptyDir();
  const stated = { ...BASE, ...spec };
  // only the old version may omit the Kubernetes version
  const head = stated.kubernetesVersion ? {} : { apiVersion: 'bootstrap/v1alpha1' };
  const cluster = JSON.stringify(withoutProtections(stated, head));
  for (const [name, text] of Object.entries({ ...files, 'cluster.yaml': cluster })) {
    mkdirSync(dirname(join(dir, name)), { recursive: true });
    writeFileSync(join(dir, name), text);
  }
  const workspace = workspaceFor({ dir });
  return { workspace, config: await loadChecked(workspace, {}) };
}

type Directory = Awaited<ReturnType<typeof directoryOf>>;

async function poolIn(directory: Directory, pki = PKI) {
  const pool = (await desiredPools(directory, pki, ['pool1'])).get('pool1');
  if (!pool) throw new Error('no pool');
  return pool;
}

const workerOf = async (directory: Directory, pki = PKI, kubeletVersion = 'v1.35.3'): Promise<Node> => ({
  metadata: { name: 'w1', labels: poolLabels(await poolIn(directory, pki)) },
  status: { nodeInfo: { kubeletVersion }, conditions: [{ type: 'Ready', status: 'True' }] },
});

async function reasonsFor(worker: Node, directory: Directory, pki = PKI): Promise<readonly OutdatedReason[]> {
  const state = workerState(worker, await poolIn(directory, pki));
  expect(state.kind).not.toBe('unknown');
  return state.kind === 'outdated' ? state.reasons : [];
}

const poolsLeftBehind = async (directory: Directory, pki: PoolPki, nodes: readonly Node[]) =>
  leftBehindTexts((await observePools(directory, pki, nodes)).pools);

const group = (settings: object) => ({ nodeGroups: { pool1: settings } });
const config = (settings: object) => ({ kubelet: { config: settings } });
const file = (content: string, more = {}) => group({ files: [{ path: '/etc/agent.conf', content, ...more }] });
const pod = (container: object) => ({
  staticPods: [
    {
      manifest: {
        apiVersion: 'v1',
        kind: 'Pod',
        metadata: { name: 'agent' },
        spec: { containers: [{ name: 'agent', image: 'agent:1', ...container }] },
      },
    },
  ],
});
const LOCAL = { loadBalancer: { type: 'local' }, nodes: [cp(1), cp(2), cp(3)] };

describe('a change of the cluster file', () => {
  test.each<[string, object, object, readonly OutdatedReason[]]>([
    ['the configuration of all kubelets', {}, config({ maxPods: 50 }), ['kubelet']],
    ['a default that is turned off', {}, config({ serializeImagePulls: false }), ['kubelet']],
    ["a flag of the group's kubelets", {}, group({ kubelet: { extraArgs: { v: 2 } } }), ['kubelet']],
    ['a label', group({ labels: { a: '1' } }), group({ labels: { a: '2' } }), ['kubelet']],
    ['a taint', {}, group({ taints: [{ key: 'gpu', effect: 'NoSchedule' }] }), ['kubelet']],
    ['a patch', {}, { patches: [{ target: 'kubeletconfiguration', patch: { maxPods: 9 } }] }, ['kubelet']],
    ['the range of the addresses', {}, group({ nodeSubnet: '10.0.0.0/24' }), ['kubelet']],
    ['the cloud provider', {}, { cloudProvider: 'external' }, ['kubelet']],
    ['a profile with kubelet settings', {}, { profiles: ['small'] }, ['kubelet']],
    ['a file', file('a'), file('b'), ['machine']],
    ['the mode of a file', file('a'), file('a', { mode: '0755' }), ['machine']],
    ['a sysctl', {}, group({ sysctls: { 'vm.max_map_count': 262144 } }), ['machine']],
    ['a static pod', pod({}), pod({ securityContext: { allowPrivilegeEscalation: false } }), ['machine']],
    ['a mirror', {}, { registries: { 'docker.io': { mirrors: ['https://mirror.example.com'] } } }, ['machine']],
    ['a patch release', {}, { kubernetesVersion: 'v1.35.4' }, ['version']],
    ['the endpoint', {}, { controlPlaneEndpoint: 'new.example.com:6443' }, ['endpoint']],
    ['a control-plane node of a local load balancer', LOCAL, { ...LOCAL, nodes: [cp(1), cp(2), cp(4)] }, ['endpoint']],
    ['the removal of the group', group(config({ maxPods: 50 })), {}, ['kubelet']],
    ['a flag of the scheduler', {}, { scheduler: { extraArgs: { v: 4 } } }, []],
    ['another control-plane node', {}, { nodes: [cp(1), cp(2), cp(3)] }, []],
    ['a listed worker', {}, { nodes: [cp(1), { name: 'w9', role: 'worker', addresses: ['10.0.0.29'] }] }, []],
    ['a file of the control plane', {}, { files: [{ path: '/etc/motd', content: 'hello' }] }, []],
    ['an empty group', {}, group({}), []],
    ['another group', {}, { nodeGroups: { gpu: config({ maxPods: 9 }) } }, []],
    ['a setting that moves into the group', config({ maxPods: 50 }), group(config({ maxPods: 50 })), []],
    ['the order of keys', config({ maxPods: 50, podPidsLimit: 9 }), config({ podPidsLimit: 9, maxPods: 50 }), []],
    ['a default that is written out', {}, { networking: { dnsDomain: 'cluster.local' } }, []],
    ['a value that no template uses', {}, { values: { site: 'a' } }, []],
    ['a label that kubelets cannot set', {}, group({ labels: { 'node-role.kubernetes.io/a': '' } }), []],
    ['an unfinished upgrade', {}, { kubernetesVersion: 'v1.36.2', upgrade: { from: 'v1.35.4' } }, []],
    ['the default version of another release', {}, { kubernetesVersion: undefined }, []],
  ])('%s', async (_, before, after, reasons) => {
    const worker = await workerOf(await directoryOf(before));
    expect(await reasonsFor(worker, await directoryOf(after))).toEqual(reasons);
  });
});

describe('templates', () => {
  test("outdate workers if the user's own file gets another value", async () => {
    const files = { 'templates/files/site.yaml.hbs': 'site: {{yaml values.site}}\n' };
    const spec = (site: string) =>
      group({ values: { site }, files: [{ path: '/etc/site.yaml', source: 'files/site.yaml.hbs' }] });
    const worker = await workerOf(await directoryOf(spec('a'), files));

    expect(await reasonsFor(worker, await directoryOf(spec('a'), files))).toEqual([]);
    expect(await reasonsFor(worker, await directoryOf(spec('b'), files))).toEqual(['machine']);
  });

  test("outdate workers if a value changes that the user's copy uses", async () => {
    const name = 'templates/kubelet/config.yaml.hbs';
    const builtin = readAsset(join(workspaceFor({}).packageDir, name));
    const own = 'maxPods: {{yaml values.pods}}\n{{#each controlPlaneNodes}}\n# {{yaml name}}\n{{/each}}\n';
    const directoryWith = (spec: object) =>
      directoryOf({ values: { pods: 50 }, ...spec }, { [name]: `${builtin}${own}` });
    const worker = await workerOf(await directoryWith({}));
    const changedTo = async (spec: object) => reasonsFor(worker, await directoryWith(spec));

    expect(await changedTo({ values: { pods: 60 } })).toEqual(['kubelet']);
    expect(await changedTo({ nodes: [cp(2)] })).toEqual(['kubelet']);
    expect(await changedTo({ values: { pods: 50, other: 1 }, nodes: [{ ...cp(1), labels: { a: 'b' } }] })).toEqual([]);
  });

  test("outdate workers if the user's copy changes, but not if a release changes the built-in one", async () => {
    const directory = await directoryOf({});
    const { workspace, config } = directory;
    const name = 'templates/kubelet/config.yaml.hbs';
    const copy = (more: string) => directoryOf({}, { [name]: `${readAsset(join(workspace.packageDir, name))}${more}` });
    expect(await reasonsFor(await workerOf(await copy('')), await copy('maxPods: 9\n'))).toEqual(['kubelet']);

    const templates = new Map(
      [...config.context.templates].map(([key, each]) => [key, { ...each, digest: 'new', fill: () => '# new' }]),
    );
    const released = { workspace, config: { ...config, context: { ...config.context, templates } } };
    expect(await reasonsFor(await workerOf(directory), released)).toEqual([]);
  });
});

test("the values of the user's profile outdate workers, also if it has the name of a built-in one", async () => {
  const withProfile = (maxPods: number) => {
    const profile = {
      apiVersion: 'bootstrap/v1alpha1',
      kind: 'Profile',
      extends: ['small'],
      spec: config({ maxPods }),
    };
    return directoryOf({ profiles: ['small'] }, { 'profiles/small.yaml': JSON.stringify(profile) });
  };
  expect(await reasonsFor(await workerOf(await withProfile(20)), await withProfile(30))).toEqual(['kubelet']);
});

test('the labels of running workers stay valid in later releases', async () => {
  const spec = {
    ...pod({ env: [{ name: 'A', value: 'b' }] }),
    profiles: ['hardened'],
    packages: { containerd: { version: '2.1' } },
    registries: { 'harbor.example.com': { credentials: 'harbor' } },
    nodeGroups: { pool1: { ...file('a').nodeGroups.pool1, ...config({ maxPods: 50 }), labels: { a: 'b' } } },
  };
  // do not update these values: every pool with such settings would become outdated
  expect(poolLabels(await poolIn(await directoryOf(spec)))).toMatchInlineSnapshot(`
    {
      "bootstrap/pool": "pool1",
      "bootstrap/pool-endpoint": "87cd90405b",
      "bootstrap/pool-kubelet": "47651a3920",
      "bootstrap/pool-machine": "d3ff3e8f8e",
      "bootstrap/pool-secrets": "59ce6b.16436e6551",
      "bootstrap/pool-version": "v1.35.3",
    }
  `);
});

describe('secrets', () => {
  test.each<[string, (password: string) => object, ((password: string) => Files)?]>([
    ['a registry login', () => ({ registries: { 'harbor.example.com': { credentials: 'harbor' } } })],
    ['a sensitive file', (password) => file(password, { sensitive: true })],
    ['a file that only root can read', (password) => file(password, { mode: '0600' })],
    ['a file that is not marked', (password) => file(`user: ann\npassword:\n  ${password}\n`)],
    ['an environment variable', (password) => pod({ env: [{ name: 'P', value: password }] })],
    ['a URL in a flag', (password) => pod({ args: [`--url=https://ann:${password}@example.com`] })],
    ['a header of the kubelet', (password) => config({ staticPodURLHeader: { 'X-Key': [password] } })],
    [
      'the settings of containerd',
      () => ({ containerd: { config: 'own.toml' } }),
      (password) => ({
        'own.toml': `[plugins."io.containerd.grpc.v1.cri".registry.configs.a.auth]\nusername = "a"\npassword = "${password}"\n`,
      }),
    ],
  ])('%s cannot be guessed from the labels, but outdates workers', async (_, spec, files) => {
    const directoryWith = (password: string) => directoryOf(spec(password), files?.(password));
    const worker = await workerOf(await directoryWith('hunter2'));
    const changed = await directoryWith('hunter3');
    expect(await reasonsFor(worker, changed, pkiWith('key', 'ann:hunter3'))).toEqual(['secrets']);

    // with another key, or none, even the right password gives no label that a wrong one does not give
    const guess = async (password: string) => {
      const { values } = await poolIn(await directoryWith(password), pkiWith('guess', `ann:${password}`));
      return Object.values(values).filter((value) =>
        Object.values(worker.metadata?.labels ?? {}).includes(value ?? ''),
      );
    };
    expect(await guess('hunter2')).toEqual(await guess('hunter3'));
    expect(await reasonsFor(worker, changed, pkiWith('guess'))).toEqual([]);
    expect(await reasonsFor(worker, changed, pkiWith(''))).toEqual([]);
  });
});

test('each phase of a CA rotation outdates the workers of the phase before', async () => {
  const directory = await directoryOf({});
  const newCa = async () => {
    const created = await directoryOf({});
    expect(bootstrap(created.workspace.dir, 'init').status).toBe(0);
    return (await renderInMemory(created)).rendered.identities.authorities.get('kubernetes');
  };
  const [old, fresh] = [await newCa(), await newCa()] as [Authority, Authority];
  const phase = (signer: Authority, ...trusted: readonly Authority[]): PoolPki => {
    const bundle = trusted.map(({ certificate }) => certificate).join('') as Pem;
    return { ...PKI, authorities: new Map([['kubernetes', { ...signer, bundle }]]) };
  };
  const changedTo = async (from: PoolPki, to: PoolPki) => reasonsFor(await workerOf(directory, from), directory, to);

  expect(await changedTo(phase(old, old), phase(old, old, fresh))).toEqual(['trust']);
  expect(await changedTo(phase(old, old, fresh), phase(fresh, fresh, old))).toEqual(['signer']);
  expect(await changedTo(phase(fresh, old, fresh), phase(fresh, fresh))).toEqual(['trust']);
  expect(await poolsLeftBehind(directory, phase(fresh, fresh), [await workerOf(directory, phase(old, old))])).toEqual([
    expect.stringMatching(
      /1 outdated \(trusted CAs, signing CA\).*`bootstrap nodes replace --group pool1 --with PROGRAM`/,
    ),
  ]);
});

describe('a kubelet from the image of the machine', () => {
  const upgraded = () => directoryOf({ kubernetesVersion: 'v1.36.2' });

  test('needs a new image after an upgrade', async () => {
    const worker = await workerOf(await directoryOf({}));
    expect((await poolsLeftBehind(await upgraded(), PKI, [worker])).join()).toContain(
      'image must have kubelet v1.36.2',
    );
  });

  test('does not outdate a new worker, because its replacement would have it too', async () => {
    const directory = await upgraded();
    const worker = await workerOf(directory, PKI, 'v1.35.3');
    expect(await reasonsFor(worker, directory)).toEqual([]);
    expect((await poolsLeftBehind(directory, PKI, [worker])).join()).toMatch(/kubelet v1.35.3 .* Update the image/);
  });

  test('is current if it already has the new version', async () => {
    expect(await reasonsFor(await workerOf(await directoryOf({}), PKI, 'v1.36.2+os1'), await upgraded())).toEqual([]);
  });
});

test('an unfinished upgrade announces the replacement', async () => {
  const worker = await workerOf(await directoryOf({}));
  const upgrading = await directoryOf({ kubernetesVersion: 'v1.36.2', upgrade: { from: 'v1.35.3' } });
  expect((await poolsLeftBehind(upgrading, PKI, [worker])).join()).toMatch(/--finish`.*nodes replace --group pool1/);
});

test('a pool whose group was removed gets the advice to add one, without which `user-data` fails', async () => {
  const worker = await workerOf(await directoryOf(group(config({ maxPods: 50 }))));
  const advice = await poolsLeftBehind(await directoryOf({ nodeGroups: { gpu: {} } }), PKI, [worker]);
  expect(advice.join()).toContain('add `pool1: {}` to spec.nodeGroups');
});

test('an error in a template that only a pool uses must be fixed before its workers are replaced', async () => {
  const files = { 'templates/files/site.yaml.hbs': 'site: {{yaml values.site}}\n' };
  const spec = (values: object) =>
    group({ values, files: [{ path: '/etc/site.yaml', source: 'files/site.yaml.hbs' }] });
  const working = await directoryOf(spec({ site: 'a' }), files);
  expect((await poolIn(working)).blocker).toBeUndefined();

  const advice = await poolsLeftBehind(await directoryOf(spec({ side: 'a' }), files), PKI, [await workerOf(working)]);
  expect(advice.join()).toMatch(/fix this error first: .*site\.yaml\.hbs:1.*values\.site.*Then give new machines/s);
});

test('listed and control-plane nodes are in no pool, and labels that record nothing are unknown', async () => {
  const node = (name: string, pool?: string): Node => ({
    metadata: { name, labels: pool ? { 'bootstrap/pool': pool } : {} },
  });
  const labels = { 'bootstrap/pool': 'pool1', 'node-role.kubernetes.io/control-plane': '' };
  const nodes = [
    node('cp1', 'pool1'),
    { metadata: { name: 'cp9', labels } },
    node('w1', 'pool1'),
    node('w2'),
    node('w3', 'Not.A_Group'),
  ];
  const observed = await observePools(await directoryOf({}), PKI, nodes);
  expect(observed.nodes.map(({ name, pool, state }) => [name, pool, state.kind])).toEqual([
    ['cp9', undefined, 'unknown'],
    ['w1', 'pool1', 'unknown'],
    ['w2', undefined, 'unknown'],
    ['w3', undefined, 'unknown'],
  ]);
});

test('a worker is outdated by a pin of an image in its files, but not by other pins', async () => {
  const pinned = (name: string, tag: string, digit: string) =>
    directoryOf({ images: { [name]: `registry.k8s.io/${name}:${tag}@sha256:${digit.repeat(64)}` } });
  const pause = (digit: string) => pinned('pause', minorFacts(35).pauseTag, digit);
  const unpinned = await workerOf(await directoryOf({}));

  expect(await reasonsFor(unpinned, await pinned('kube-scheduler', 'v1.35.3', '1'))).toEqual([]);
  expect(await reasonsFor(unpinned, await pause('1'))).toEqual(['machine']);
  expect(await reasonsFor(await workerOf(await pause('1')), await pause('2'))).toEqual(['machine']);
});

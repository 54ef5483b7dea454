import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, test } from 'vitest';
import { workspaceFor } from '../../src/cli/workspace.ts';
import { FIELD_CHANGES } from '../../src/config/field-changes.ts';
import type { FieldChange } from '../../src/config/fields.ts';
import { parsePath } from '../../src/config/merge/set-option.ts';
import { renderClusterDirectory } from '../../src/directory/cluster-directory.ts';
import { warnOfBooting, warnOfCopying } from '../../src/directory/delivery-warnings.ts';
import { loadChecked } from '../../src/directory/load/check-cluster.ts';
import type { ApiView } from '../../src/health/state/through-api.ts';
import { readManifest } from '../../src/kubernetes/api/manifest.ts';
import { checkCopy } from '../../src/output/script/workflow/check-copy.ts';
import { sourceOnDisk } from '../../src/output/script/workflow/source.ts';
import { decodeSettings, encodeSettings } from '../../src/output/user-data/workflow/first-settings.ts';
import { compareWithApi, compareWithFirst } from '../../src/output/user-data/workflow/running-cluster.ts';
import { generationsText } from '../../src/pki/records/generation.ts';
import { openPkiStore } from '../../src/pki/store.ts';
import { clusterObjects } from '../../src/render/cluster/cluster-objects.ts';
import { rejectionsOf } from '../../src/rollout/evidence/evidence.ts';
import { rejectAll } from '../../src/rules/reject-changes.ts';
import { readerOf } from '../../src/rules/settings.ts';
import { BootstrapError } from '../../src/util/errors.ts';
import { below, type Json, textAt } from '../../src/util/json.ts';
import { compareKubeletConfig, previewMachineChanges } from '../../src/workflows/apply/needs-apply.ts';
import { buildNodeApiView, rejectHarmfulChanges } from '../../src/workflows/apply/plan-through-api.ts';
import { rejectHarmfulSettings } from '../../src/workflows/nodes/replacement/settings.ts';
import { reportsIn } from '../output/script/copies.ts';
import { apiOf, changeBetween, networkRejections } from '../rules/change.ts';
import { bootstrap, emptyDir } from '../support/cli.ts';
import { changed } from '../support/field-changes.ts';
import { DANGERS, SITES } from '../support/field-samples.ts';
import { repository } from '../support/repository.ts';
import { freePorts } from '../world/ports.ts';

// @module-tag slow: 120 s
const node = (i: number) => ({ name: `cp${i}`, addresses: [`10.0.0.1${i}`] });
const BASE = { kubernetesVersion: 'v1.34.3', controlPlaneEndpoint: 'api.example.com:6443', nodes: [node(1)] };
/** The digest stays the same in each version. */
const pinnedAt = (version: string) => ({
  ...BASE,
  kubernetesVersion: version,
  images: { 'kube-apiserver': `registry.k8s.io/kube-apiserver:${version}@sha256:${'7'.repeat(64)}` },
});
const dnsPinnedAt = (imageTag: string) => ({
  ...BASE,
  dns: { imageTag },
  images: { coredns: `registry.k8s.io/coredns/coredns:${imageTag}@sha256:${'7'.repeat(64)}` },
});
const SPECS = {
  pinnedDns: dnsPinnedAt('v1.12.1'),
  ...SITES,
  one: BASE,
  pinned: pinnedAt('v1.34.3'),
  identified: { ...BASE, nodes: [{ ...node(1), providerID: 'lab://one' }] },
  issuer: { ...BASE, apiServer: { extraArgs: { 'service-account-issuer': 'https://tokens.example.com' } } },
  local: { ...BASE, loadBalancer: { type: 'local' } },
  encrypted: { ...BASE, encryption: { provider: 'secretbox' } },
};

const ALL = ['apply', 'render', 'user-data', 'plan', 'replacement', 'script', 'review'] as const;
type Path = (typeof ALL)[number];
const except = (...paths: readonly Path[]) => ALL.filter((path) => !paths.includes(path));
/** `apply` makes the change. A replacement keeps the members that etcd lists. */
const NEEDS_ETCD = except('apply', 'replacement');
/** A new machine can boot with the change. */
const NEEDS_MACHINE = except('apply', 'replacement', 'user-data');

const EXCEPTIONS: Readonly<Record<string, readonly Path[]>> = {
  // the delivery scripts change no API object
  'spec.networking.vxlanPort': except('script'),
  // in this test, the API does not respond to the delivery script, so the endpoint has nothing to lose
  'spec.apiServer.bindPort': except('script'),
  // the API does not show the socket, and a new machine has no old containers
  'spec.kubelet.criSocket': except('replacement'),
  // to the others, the nodes have swapped their addresses
  'spec.ssh': except('replacement'),
};

/** The first cluster has no pod subnet to compare with. The second cannot be rendered, because it has no etcd CA. */
const UNSUITABLE = ['plain spec.networking.podSubnet', 'external spec.etcd'];

type Row = readonly [site: keyof typeof SPECS, path: string, value: Json, objecting: readonly Path[], field?: string];

const ROWS: readonly Row[] = [
  ...DANGERS.filter(([site, path]) => !UNSUITABLE.includes(`${site} ${path}`)).map(
    ([site, path, value, field]): Row => [site, path, value, EXCEPTIONS[field] ?? ALL, field],
  ),
  ['one', 'spec.kubernetesVersion', 'v1.36.2', ALL],
  ['one', 'spec.kubernetesVersion', 'v1.35.10', ['user-data', 'replacement']],
  // only `apply` installs workloads. Its check needs an API: test/integration/edited-tags.test.ts
  ['pinnedDns', 'spec', dnsPinnedAt('v1.12.4'), ['review'], 'spec.images'],
  ['pinned', 'spec', pinnedAt('v1.34.10'), ALL, 'spec.images'],
  ['single', 'spec.networking.podSubnet', '10.245.0.0/16', ALL],
  ['issuer', 'spec.networking.dnsDomain', 'other.local', ALL],
  ['one', 'spec.kubelet.config.clusterDomain', 'other.local', []],
  ['one', 'spec.networking.dnsDomain', 'other.local', ALL],
  ['one', 'spec.etcd.local.dataDir', '/data/etcd', ALL],
  ['encrypted', 'spec', BASE, ALL, 'spec.encryption'],
  // the API does not show the keys
  ['encrypted', 'spec.encryption.resources', ['configmaps'], except('plan'), 'spec.encryption'],
  ['plain', 'spec.nodes[2].name', 'cp9', except('replacement'), 'spec.nodes[].name'],
  ['one', 'spec.nodes', [1, 2, 3].map(node), NEEDS_ETCD],
  // only the API shows the delivery script that the members still exist
  ['plain', 'spec.nodes', [node(1)], ['render', 'user-data', 'plan', 'review']],
  ['plain', 'spec.nodes[2].addresses', ['10.0.0.19'], NEEDS_ETCD, 'spec.nodes[].addresses'],
  ['one', 'spec.etcd.local.extraArgs.quota-backend-bytes', 1_000_000_000, NEEDS_ETCD],
  ['one', 'spec.leastPrivilege', true, NEEDS_MACHINE],
  // `apply` queries containerd: test/workflows/apply/runtime-places.test.ts
  ['one', 'spec.containerd', { config: 'moved.toml' }, NEEDS_MACHINE],
  [
    'one',
    'spec.kubelet.config',
    { cpuManagerPolicy: 'static', reservedSystemCPUs: '0' },
    NEEDS_MACHINE,
    'spec.kubelet.config.cpuManagerPolicy',
  ],
  [
    'one',
    'spec.kubelet.config',
    { memoryManagerPolicy: 'Static', reservedMemory: [{ numaNode: 0, limits: { memory: '100Mi' } }] },
    NEEDS_MACHINE,
    'spec.kubelet.config.memoryManagerPolicy',
  ],
  [
    'one',
    'spec.kubelet.config',
    { cgroupsPerQOS: false, enforceNodeAllocatable: [] },
    NEEDS_MACHINE,
    'spec.kubelet.config.cgroupsPerQOS',
  ],
  ['one', 'spec.kubelet.config.cgroupRoot', '/pods', NEEDS_MACHINE],
  ['one', 'spec.kubelet.config.cgroupDriver', 'cgroupfs', NEEDS_MACHINE],
  ['one', 'spec.kubelet.config.podLogsDir', '/data/logs', NEEDS_MACHINE],
  ['one', 'spec.kubelet.config.userNamespaces', { idsPerPod: 131_072 }, NEEDS_MACHINE],
  ['one', 'spec.kubelet.config.enableControllerAttachDetach', false, NEEDS_MACHINE],
  [
    'plain',
    'spec.nodes[3].kubelet.extraArgs.root-dir',
    '/data/kubelet',
    NEEDS_MACHINE,
    'spec.kubelet.extraArgs.root-dir',
  ],
  ['one', 'spec.httpProxy.url', 'http://proxy.example.com:3128', []],
  ['encrypted', 'spec.apiServer.extraArgs.v', 3, []],
  ['plain', 'spec.etcd.local.extraArgs.quota-backend-bytes', 8_000_000_000, []],
  ['one', 'spec.kubelet.config.maxPods', 200, []],
  ['local', 'spec.kubelet.config.maxPods', 200, []],
  ['one', 'spec.kubernetesVersion', 'v1.34.10', []],
  ['one', 'spec.controlPlaneEndpoint', 'other.example.com:6443', []],
  ['one', 'spec.nodes', [node(1), { ...node(2), role: 'worker' }], []],
  // renews all certificates
  ['plain', 'spec.pki.algorithm', 'ECDSA-P384', []],
];

const root = mkdtempSync(join(tmpdir(), 'bootstrap-test-'));
afterAll(() => rmSync(root, { recursive: true, force: true }));

const documentOf = (site: Row[0]) => ({ apiVersion: 'bootstrap/v1alpha1', kind: 'Cluster', spec: SPECS[site] });

async function render(dir: string) {
  const workspace = workspaceFor({ dir });
  const config = await loadChecked(workspace, {});
  const rendered = await renderClusterDirectory(workspace, config, { comparesObjects: true });
  const { objects } = clusterObjects(config.cluster, rendered.identities, config.context);
  return { workspace, config, rendered, objects, cluster: config.cluster, fileSets: rendered.fileSets };
}

type State = Awaited<ReturnType<typeof render>>;
const installed = new Map<string, State>();

async function install(site: Row[0]): Promise<State> {
  const dir = mkdtempSync(join(root, site));
  writeFileSync(join(dir, 'cluster.yaml'), JSON.stringify(documentOf(site)));
  writeFileSync(join(dir, 'moved.toml'), 'root = "/data/containerd"\n');
  for (const args of [['config', 'migrate'], ['init']]) expect(bootstrap(dir, ...args)).toMatchObject({ status: 0 });
  // the rows replace whole blocks, which must not turn a protection on
  writeFileSync(join(dir, 'cluster.yaml'), JSON.stringify(documentOf(site)));
  const state = await render(dir);
  installed.set(site, state);
  return state;
}

/** The Nodes and mirror pods of a cluster that runs these files. */
function viewOf({ fileSets }: State): ApiView {
  const pods = fileSets.flatMap(({ node, files }) =>
    files
      .filter(({ effect }) => effect.kind === 'manifest')
      .map(({ content }) => {
        const pod = changed(readManifest(content) ?? {}, ['spec', 'nodeName'], node);
        const name = `${textAt(pod, 'metadata', 'name')}-${node}`;
        return [name, changed(pod, ['metadata', 'name'], name) as never] as const;
      }),
  );
  return { nodes: new Map(fileSets.map(({ node }) => [node, {}])), pods: new Map(pods) };
}

/** The decision of each command, with stand-ins for the API, etcd and the machines. Each returns warnings, or throws. */
const PATHS: Readonly<Record<Path, (before: State, after: State) => Promise<unknown>>> = {
  apply: async (before, after) => rejectAll(await rejectionsOf(changeBetween(before, after))),
  render: (_, after) => warnOfCopying(after),
  'user-data': (_, after) => warnOfBooting(after),
  async plan(before, after) {
    const rendered = (name: string, path: string) =>
      readerOf(before.fileSets.find(({ node }) => node === name) ?? { files: [] })(path);
    const context = { view: viewOf(before), rendered, isRendered: () => true };
    const nodes = after.fileSets.map((fileSet) => buildNodeApiView(fileSet, context));
    const chosen = new Set(after.fileSets.map(({ node }) => node));
    await rejectHarmfulChanges(nodes, chosen, context);
    rejectAll(await networkRejections(apiOf(before), after.cluster.networking));
    return Object.values(await previewMachineChanges(nodes, chosen, context.view)).flat();
  },
  replacement(before, after) {
    const get = async () => ({ data: { generations: generationsText(before.rendered.trust.generations) } });
    const etcd = { client: () => ({ request: async () => ({ status: 200, body: Buffer.from('{}'), text: '{}' }) }) };
    const input = {
      ...after,
      node: 'cp1',
      api: { ...apiOf(before), get },
      etcd,
      store: openPkiStore(after.workspace.dir),
    };
    const members = [{ voter: true, healthy: true, endpointNode: 'cp2' }];
    const observed = { objects: viewOf(before), view: { members }, fileSet: after.fileSets[0] };
    return rejectHarmfulSettings(input as never, after as never, observed as never);
  },
  async script(before, { workspace, fileSets }) {
    const kubeconfig = join(workspace.dir, 'super-admin.conf');
    const server = `server: https://127.0.0.1:${await freePorts(1)}`;
    writeFileSync(kubeconfig, readFileSync(kubeconfig, 'utf8').replace(/server: .*/, server));
    const lines = fileSets.flatMap(({ node }, i) => [
      ...(before.fileSets[i]?.files ?? []).map(({ path, content }) => `file ${content.toString('base64')} ${path}`),
      'pod 0',
      `end ${node} 0`,
    ]);
    const chosen = fileSets.map(({ node }) => node);
    await checkCopy({ warn() {}, note() {} } as never, {
      workspace,
      source: sourceOnDisk(workspace),
      kubeconfig,
      chosen,
      reports: reportsIn(lines.join('\n')),
    });
  },
  async review(before, after) {
    const filesOf = ({ workspace }: State) =>
      Object.fromEntries(
        ['cluster.yaml', 'moved.toml'].map((name) => [name, readFileSync(join(workspace.dir, name), 'utf8')]),
      );
    const { write, plan } = repository(filesOf(before));
    write(filesOf(after));

    const { status, stdout, stderr } = plan('-o', 'json');
    expect([0, 2, 76], stderr).toContain(status);
    const { error, needsApply = [], warnings = [] } = JSON.parse(stdout);
    return error?.rejections ?? [...needsApply, ...warnings.filter((text: string) => text.includes('apply rejects'))];
  },
};

function refusalOf(error: unknown): readonly string[] {
  if (error instanceof BootstrapError && error.code === 'refused') return [`${error.message} ${error.hint}`];
  throw error;
}

test.for(ROWS)('on the cluster %s, %s = %j is reported by %j', { timeout: 120_000 }, async (row) => {
  const [site, path, value, objecting, field = path] = row;
  const before = installed.get(site) ?? (await install(site));
  const dir = emptyDir();
  cpSync(before.workspace.dir, dir, { recursive: true });
  writeFileSync(join(dir, 'cluster.yaml'), JSON.stringify(changed(documentOf(site), parsePath(path), value)));
  const after = await render(dir);

  const objections = new Map<Path, string>();
  for (const name of ALL) {
    const found = JSON.stringify((await PATHS[name](before, after).catch(refusalOf)) ?? []);
    if (found !== '[]') objections.set(name, found);
  }
  expect([...objections.keys()], [...objections.values()].join('\n')).toEqual(objecting);

  // `user-data --compare` needs no previous files, and also rejects a new endpoint
  const first = decodeSettings(encodeSettings(before) ?? '');
  const rejected = first && (await compareWithFirst(after, first));
  const splits = objecting.includes('user-data') || path === 'spec.controlPlaneEndpoint';
  expect(rejected?.length !== 0, JSON.stringify(rejected)).toBe(splits);

  // the same if the API responds
  const get = async (object: string) => ({
    data: object.endsWith('/cluster-info')
      ? below(before.objects.find(({ kind, name }) => kind === 'ConfigMap' && name === 'cluster-info')?.data, 'data')
      : { generations: generationsText(before.rendered.trust.generations) },
  });
  const ofApi = await compareWithApi(after, { ...apiOf(before), get } as never, viewOf(before));
  // the API does not show the socket, and a new machine has no old containers
  expect(ofApi?.length !== 0, JSON.stringify(ofApi)).toBe(splits && field !== 'spec.kubelet.criSocket');

  // without the machines, a new name looks like another change of the nodes
  const named = field === 'spec.ssh' || field === 'spec.nodes[].name' ? /spec\.(?:ssh|nodes)/ : field;
  for (const text of objections.values()) expect(text).toMatch(named);
});

test('the table has every field that can be rejected or needs an empty node', () => {
  const tried = ROWS.filter(([, , , objecting]) => objecting.length).map(([, path, , , field = path]) => field);
  const special = Object.entries<FieldChange>(FIELD_CHANGES).filter(
    ([, { refused, note }]) => refused || note?.includes('drains'),
  );
  expect(special.map(([field]) => field).filter((field) => !tried.includes(field))).toEqual([]);
});

test('plan finds a kubelet setting in the API after it was rendered', { timeout: 120_000 }, async () => {
  const { workspace, objects, rendered } = installed.get('one') ?? (await install('one'));
  const config = await loadChecked(workspace, { set: ['spec.kubelet.config.podLogsDir=/data/logs'] });
  const api = { get: async () => objects.find(({ name }) => name === 'kubelet-config')?.data };
  const plan = { objects: [{ kind: 'change', object: 'ConfigMap kube-system/kubelet-config' }] };
  const found = await compareKubeletConfig(config, { ...rendered, api } as never, plan as never);
  expect(found).toMatchObject([{ field: 'spec.kubelet.config.podLogsDir' }]);
});

test.for([
  [{ upgrade: { from: 'v1.34.3' } }, 'would run 1.35 without the checks of an upgrade'],
  [{}, 'would upgrade the stored data to 1.35'],
] as const)('with %j, user-data says that new machines %s', { timeout: 120_000 }, async ([more, text]) => {
  const dir = emptyDir();
  cpSync((installed.get('one') ?? (await install('one'))).workspace.dir, dir, { recursive: true });
  const spec = { ...BASE, kubernetesVersion: 'v1.35.10', ...more };
  writeFileSync(join(dir, 'cluster.yaml'), JSON.stringify({ ...documentOf('one'), spec }));
  expect(await warnOfBooting(await render(dir))).toMatchObject([{ message: expect.stringContaining(text) }]);
});

test('copied files cannot change the provider ID of a running machine', { timeout: 120_000 }, async () => {
  const before = await install('identified');
  const dir = emptyDir();
  cpSync(before.workspace.dir, dir, { recursive: true });
  const edited = changed(documentOf('identified'), ['spec', 'nodes', 0, 'providerID'], 'lab://two');
  writeFileSync(join(dir, 'cluster.yaml'), JSON.stringify(edited));
  const after = await render(dir);

  await expect(PATHS.script(before, after)).rejects.toThrow('cannot be changed to lab://two');
  expect(await PATHS.render(before, after)).toHaveLength(1);
  expect(await PATHS['user-data'](before, after)).toEqual([]);
});

test('render warns once, and user-data always fails, also with --quiet', { timeout: 120_000 }, async () => {
  const dir = emptyDir();
  cpSync((installed.get('one') ?? (await install('one'))).workspace.dir, dir, { recursive: true });
  const warns = (...args: readonly string[]) => {
    const { status, stdout, stderr } = bootstrap(dir, ...args);
    const isReported = /^(?:warning|error): .*a second, empty cluster.*apply/m.test(stderr);
    expect(status).toBe(isReported && args[0] === 'user-data' ? 76 : 0);
    expect(stdout).not.toContain('your own tools');
    return isReported;
  };
  expect(bootstrap(dir, 'certs', 'renew').stderr).not.toContain('cannot change');
  expect(warns('user-data')).toBe(false);

  const grown = changed(documentOf('one'), ['spec', 'nodes'], [1, 2, 3].map(node));
  writeFileSync(join(dir, 'cluster.yaml'), JSON.stringify(grown));
  expect(warns('certs', 'renew', '--dry-run')).toBe(true);
  expect([warns('render', '--dry-run', '-q'), warns('render'), warns('user-data', '-q')]).toEqual([true, true, true]);
  expect([warns('render'), warns('user-data')]).toEqual([false, true]);
});

test.for([
  ['--set', 'spec.apiServer.extraArgs.v=3'],
  ['--out', 'cluster.yaml/not-a-directory'],
])('user-data %s %s does not lose the warning', { timeout: 120_000 }, async (options) => {
  const dir = emptyDir();
  cpSync((installed.get('one') ?? (await install('one'))).workspace.dir, dir, { recursive: true });
  const grown = changed(documentOf('one'), ['spec', 'nodes'], [1, 2, 3].map(node));
  writeFileSync(join(dir, 'cluster.yaml'), JSON.stringify(grown));

  expect(bootstrap(dir, 'user-data', ...options).stderr).toContain('a second, empty cluster');
});

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { workspaceFor } from '../../src/cli/workspace.ts';
import { fieldOf } from '../../src/config/field-changes.ts';
import { CLUSTER_SCHEMA, resolveReference, type SchemaNode, schemaAt } from '../../src/config/schema/schema.ts';
import type { Segment } from '../../src/config/tree.ts';
import { loadChecked } from '../../src/directory/load/check-cluster.ts';
import { renderCluster } from '../../src/render/render.ts';
import { BootstrapError } from '../../src/util/errors.ts';
import { below, isList, isMap, type Json, type JsonMap, mapOf } from '../../src/util/json.ts';
import { emptyDir } from '../support/cli.ts';
import { BESIDE, SITES } from '../support/field-samples.ts';
import { fakePki } from '../support/render-fixtures.ts';

type Path = readonly Segment[];

const CP1 = { name: 'cp1', addresses: ['10.0.0.11'] };
const WORKER = { name: 'w1', role: 'worker', addresses: ['10.0.0.21'] };
const SUM = 'a'.repeat(64);
const FILE = { path: '/etc/a', content: 'a', mode: '0644', owner: 'root:root', sensitive: false };
const TAINT = { key: 'gpu', value: 'yes', effect: 'NoSchedule' };
const CHART = {
  chart: 'app',
  repository: 'https://charts.example.com',
  version: '1.20.4',
  values: { a: 1 },
  valuesFiles: ['patch-1.yaml'],
  skipCRDs: false,
  updates: 'apply',
};
const fromFull = (...names: readonly string[]) => mapOf(names.map((name) => [name, SITES.full[name] ?? null]));
const THREE = [CP1, ...[2, 3].map((i) => ({ name: `cp${i}`, addresses: [`10.0.0.1${i}`] }))];

/** Small specs, which load quickly. Together, they have every field. */
const SPECS: readonly JsonMap[] = [
  { ...fromFull('transport', 'ssh', 'apiServer', 'controllerManager', 'scheduler', 'kubelet', 'etcd') },
  { ...fromFull('dns', 'proxy', 'pki', 'encryption', 'timeouts', 'hostCACertDirs', 'networking', 'kubernetesVersion') },
  { ...fromFull('patches', 'files', 'staticPods', 'serve', 'controlPlaneEndpoint'), nodes: THREE },
  { nodes: [below(SITES.full, 'nodes', 0) ?? null] },
  { etcd: SITES.external['etcd'] ?? null, encryption: SITES.external['encryption'] ?? null },
  {
    profiles: ['single'],
    values: { a: 1 },
    upgrade: { from: 'v1.35.3', since: '2026-01-01T00:00:00Z', finished: 'v1.35.3', soak: '1h' },
    cloudProvider: 'external',
    leastPrivilege: true,
    podSecurity: 'baseline',
    exceptions: [{ code: 'read-only-usr', setting: 'kube-controller-manager' }],
    monitoring: { serviceAccounts: ['monitoring/prometheus'] },
    networking: { plugin: 'flannel', networkPolicy: true, vxlanPort: 8473 },
    nodes: [{ ...CP1, providerID: 'hcloud://1', values: { a: 2 } }],
  },
  {
    controlPlaneEndpoint: '10.0.0.10',
    loadBalancer: { ...(SITES.held['loadBalancer'] as JsonMap), interface: 'eth0', services: true },
  },
  {
    controlPlaneEndpoint: '10.0.0.10:8443',
    loadBalancer: { type: 'haproxy-keepalived', keepalivedImage: 'example.com/keepalived:2', shutdownDelay: '5s' },
  },
  {
    imageRepository: 'mirror.example.com',
    thirdPartyImages: 'upstream',
    extraImages: ['example.com/a:1'],
    registryMirrors: { 'quay.io': 'mirror.example.com/quay.io' },
    registries: { 'docker.io': { mirrors: ['hub.example.com'], credentials: 'hub', plainHTTP: false } },
    httpProxy: { url: 'http://proxy.example.com:3128', noProxy: ['.example.com'] },
    containerd: { config: 'containerd.toml' },
  },
  {
    packages: {
      repository: 'https://packages.example.com',
      containerd: {
        name: 'containerd.io',
        version: '2.3',
        aptRepository: 'https://example.com/linux',
        dnfRepository: 'https://example.com/docker.repo',
      },
      drain: true,
      openFirewalld: true,
      permissiveSelinux: true,
    },
  },
  {
    packages: {
      kubelet: { source: 'https://example.com/kubelet', sha256: SUM },
      containerd: { source: 'https://example.com/containerd.tar.gz', sha256: SUM },
    },
  },
  {
    nodes: [CP1, { ...WORKER, group: 'gpu' }],
    nodeGroups: {
      gpu: {
        ...fromFull('kubelet'),
        labels: { gpu: 'yes' },
        taints: [TAINT],
        nodeSubnet: '10.0.0.0/24',
        values: { a: 1 },
        sysctls: { 'vm.max_map_count': 262144 },
        kernelModules: ['nvme'],
        files: [FILE],
        containerd: { config: 'containerd.toml' },
      },
    },
  },
  { networking: { plugin: 'cilium', cilium: CHART }, charts: [{ ...CHART, name: 'app', namespace: 'app' }] },
  {
    access: {
      oidc: [
        {
          issuer: 'https://login.example.com',
          clientID: 'kubernetes',
          usernameClaim: 'email',
          groupsClaim: 'groups',
          prefix: 'oidc:',
          scopes: ['email'],
        },
      ],
      admins: { users: ['oidc:ann@example.com'], groups: ['oidc:admins'] },
    },
    etcd: {
      backup: {
        schedule: 'daily',
        keep: 3,
        directory: '/srv/etcd',
        command: ['/bin/true'],
        s3: { endpoint: 'https://s3.example.com', region: 'eu-1', bucket: 'backups', prefix: 'prod' },
        recipients: ['age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p'],
      },
    },
  },
];

const DOCUMENTS: readonly JsonMap[] = SPECS.map((spec) => ({
  apiVersion: 'bootstrap/v1alpha1',
  kind: 'Cluster',
  metadata: { name: 'prod' },
  spec: { nodes: [CP1], ...spec },
}));

/** Wrong types, and texts that users write in place of a path, name, address or duration. */
const WRONG: readonly Json[] = [
  ...['', 'etc/relative', '/', 'Two Words', 'constructor', '__proto__', 'example.com', 'https://', '10.0.0.999'],
  ...[-1, 0, 1.5, 1e10, true, null, [], [null], [[]], ['constructor'], [{}], {}, { constructor: 'toString' }],
];

/** The paths of all fields that the schema has below `node`; `0` stands for an item, and `*` for a name of the user. */
function fieldsOf(node: SchemaNode, path: Path = []): readonly Path[] {
  const { properties = {}, items, additionalProperties } = resolveReference(node);
  const children: (readonly [Segment, SchemaNode])[] = Object.entries(properties);
  if (items) children.push([0, items]);
  if (typeof additionalProperties === 'object') children.push(['*', additionalProperties]);
  return children.flatMap(([step, child]) => [[...path, step], ...fieldsOf(child, [...path, step])]);
}

/** The first value that the document has for a field. */
function findField(value: Json | undefined, [step, ...rest]: Path): Path | undefined {
  if (value === undefined || step === undefined) return value === undefined ? undefined : [];

  let steps = [step];
  if (step === '*' && isMap(value)) steps = Object.keys(value);
  if (step === 0 && isList(value)) steps = [...value.keys()];
  for (const each of steps) {
    const found = findField(below(value, each), rest);
    if (found) return [each, ...found];
  }
  return undefined;
}

/** A document that has the field, or else its nearest parent. */
function placeOf(field: Path): { readonly document: JsonMap; readonly path: Path } {
  for (const document of DOCUMENTS) {
    const path = findField(document, field);
    if (path) return { document, path };
  }
  const { document, path } = placeOf(field.slice(0, -1));
  return { document, path: [...path, ...field.slice(-1)] };
}

/** A copy with a different value at the path; undefined removes it. */
function withValue(value: Json | undefined, [step, ...rest]: Path, given: Json | undefined): Json | undefined {
  if (step === undefined) return given;

  const changed = withValue(below(value, step), rest, given);
  if (typeof step === 'number')
    return (isList(value) ? value : []).toSpliced(step, 1, ...(changed === undefined ? [] : [changed]));

  const others = Object.entries(isMap(value) ? value : {}).filter(([name]) => name !== step);
  return mapOf(changed === undefined ? others : [...others, [step, changed]]);
}

/** Validates and renders cluster files like the commands. Returns 'valid', or the code of the error, or the stack of a crash. */
function newValidator(): (document: Json | undefined) => Promise<string> {
  const dir = emptyDir();
  for (const [name, text] of Object.entries(BESIDE)) writeFileSync(join(dir, name), text);
  const workspace = workspaceFor({ dir });

  return async (document) => {
    try {
      const { cluster, context } = await loadChecked(workspace, {}, { text: JSON.stringify(document) });
      renderCluster(cluster, fakePki(cluster), context);
      return 'valid';
    } catch (error) {
      return error instanceof BootstrapError ? error.code : String((error as Error).stack);
    }
  };
}

const FIELDS = fieldsOf(CLUSTER_SCHEMA as SchemaNode);
/** `WRONG_VALUES=23` tries all values for each field. */
const VALUES_PER_FIELD = Number(process.env['WRONG_VALUES'] ?? 1);

test('the cluster files that get wrong values are valid without them', async () => {
  const validate = newValidator();
  for (const document of DOCUMENTS) expect(await validate(document), JSON.stringify(document)).toBe('valid');
});

/** Gives each field some of the values, and lists the internal errors. */
async function findCrashes(fields: readonly Path[], values: readonly (Json | undefined)[], each: number) {
  const validate = newValidator();
  const chosen = await fc.sample(fc.shuffledSubarray([...values], { minLength: each, maxLength: each }), {
    numRuns: fields.length,
  });

  const crashes: string[] = [];
  for (const [i, field] of fields.entries()) {
    const { document, path } = placeOf(field);
    for (const value of chosen[i] ?? []) {
      const result = await validate(withValue(document, path, value));
      if (!['valid', 'cluster-file', 'usage'].includes(result))
        crashes.push(`${fieldOf(field)} = ${JSON.stringify(value)}: ${result.split('\n', 3).join(' ')}`);
    }
  }
  return crashes;
}

test('no required field causes an internal error if it is invalid, or is removed', { timeout: 120_000 }, async () => {
  const isRequired = (field: Path) =>
    schemaAt(CLUSTER_SCHEMA as SchemaNode, field.slice(0, -1))?.required?.includes(String(field.at(-1)));
  // the blocks of a node have the same fields as those of the cluster
  const fields = FIELDS.filter((field) => isRequired(field) && !(field[1] === 'nodes' && field.length > 6));
  expect(await findCrashes(fields, [undefined, 'not valid!'], 2)).toEqual([]);
});

test('no field causes an internal error with a wrong value, or none', {
  tags: ['slow'],
  timeout: 900_000,
}, async () => {
  expect(await findCrashes(FIELDS, [undefined, ...WRONG], VALUES_PER_FIELD)).toEqual([]);
});

test('names of inherited members are treated like any other unknown name', async () => {
  const validate = newValidator();
  const specsWith = (name: string): readonly JsonMap[] => [
    { [name]: 1 },
    { etcd: { [name]: { a: 1 } } },
    { apiServer: { extraArgs: { [name]: 'a' } } },
    { apiServer: { extraArgs: { 'enable-admission-plugins': name, 'feature-gates': `${name}=true` } } },
    { kubelet: { config: { [name]: 1, featureGates: { [name]: true } } } },
    {
      kubelet: {
        config: { cpuManagerPolicy: 'static', reservedSystemCPUs: '0', cpuManagerPolicyOptions: { [name]: 'true' } },
      },
    },
    { proxy: { config: { [name]: 1 } } },
    { patches: [{ target: 'etcd', patch: { spec: { [name]: 1 } } }] },
    { patches: [{ target: 'etcd', type: 'json', patch: [{ op: name, path: `/${name}` }] }] },
    {
      files: [
        {
          path: '/etc/ssl/certs/scheduler.yaml',
          content: `{apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration, profiles: [{plugins: {score: {enabled: [{name: ${name}}]}}, pluginConfig: [{name: ${name}}]}]}`,
        },
      ],
      scheduler: {
        extraArgs: { config: '/etc/ssl/certs/scheduler.yaml' },
        extraVolumes: [{ name: 'config', hostPath: '/etc/ssl/certs', mountPath: '/etc/ssl/certs' }],
      },
    },
  ];
  const results = async (name: string) => {
    const found = [];
    for (const spec of specsWith(name))
      found.push(await validate({ ...DOCUMENTS[0], spec: { nodes: [CP1], ...spec } }));
    return found;
  };

  const expected = await results('unheard');
  for (const name of ['constructor', '__proto__', 'toString']) expect(await results(name)).toEqual(expected);
});

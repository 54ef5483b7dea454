import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { parse, stringify } from 'yaml';
import { loadCluster } from '../../../src/config/load.ts';
import { CLUSTER_SCHEMA, resolveReference, type SchemaNode } from '../../../src/config/schema/schema.ts';
import { checkCluster, renderCluster } from '../../../src/render/render.ts';
import { BootstrapError, type Diagnostic, describeDiagnostic } from '../../../src/util/errors.ts';
import type { Json } from '../../../src/util/json.ts';
import { contextFor, fakePki } from '../../support/render-fixtures.ts';

// @module-tag slow: 60 s
/** All fields of the schema, with valid, invalid and hostile values of many types. */
const HOSTILE = [
  'x\n        privileged: true',
  '"\n- --authorization-mode=AlwaysAllow',
  'a: b',
  'a #b',
  '{{yaml image}}',
  '${HOME}',
  '%n',
  '&a',
  '*a',
  '!!js',
  '__proto__',
  'constructor',
  'yes',
  'null',
  '0o14',
  '1_000',
  '12:30:45',
  '../../etc/passwd',
  '/etc/kubernetes/manifests/x',
  '10.0.0.999',
  '::',
  '0.0.0.0',
  'a'.repeat(300),
  '\u0000',
  '\ud800',
  '\u2028',
  '',
  ' ',
  '-',
  '--v=4',
]; // prettier-ignore

const GOOD: Readonly<Record<string, readonly string[]>> = {
  ip: ['10.0.0.11', '10.0.0.12', 'fd00::1'],
  'node-name': ['cp1', 'cp2', 'cp3'],
  'kubernetes-version': ['v1.36.2', 'v1.33.0', 'v1.37.1'],
  endpoint: ['api.example.com', '10.0.0.10:6443', '[fd00::9]:443'],
  'cidr-list': ['10.96.0.0/16', '10.244.0.0/16', 'fd00:96::/112'],
  'dns-name': ['cluster.local'],
  path: ['/etc/a', '/var/lib/etcd', '/etc/kubernetes/pki/ca.crt'],
  duration: ['8760h', '1h'],
  mode: ['0600'],
  'etcd-url': ['https://10.1.0.1:2379'],
  'image-repository': ['registry.example.com/k8s'],
  quantity: ['250m', '1Gi'],
  san: ['a.example.com', '10.0.0.9'],
  'label-key': ['example.com/a'],
  owner: ['root:root'],
}; // prettier-ignore

const scalar = fc.oneof(
  { weight: 3, arbitrary: fc.constantFrom(...HOSTILE) },
  fc.string({ unit: 'binary', maxLength: 30 }),
  fc.integer({ min: -10, max: 100_000 }),
  fc.boolean(),
  fc.constant(null),
);

interface Choices {
  readonly const?: Json;
  readonly enum?: readonly Json[];
}

function valueFor(node: SchemaNode, depth: number): fc.Arbitrary<Json> {
  const here = resolveReference(node);
  const wrong: fc.Arbitrary<Json> = fc.oneof(scalar, fc.constant([]), fc.constant({}));
  const right = rightFor(here as SchemaNode & Choices, depth);
  return fc.oneof({ weight: 9, arbitrary: right }, { weight: 1, arbitrary: wrong });
}

function rightFor(here: SchemaNode & Choices, depth: number): fc.Arbitrary<Json> {
  if (here.const !== undefined) return fc.constant(here.const);
  if (here.enum) return fc.constantFrom(...here.enum);
  if (here.properties && depth < 7) {
    const fields = Object.fromEntries(
      Object.entries(here.properties).map(([key, value]) => [key, valueFor(value, depth + 1)]),
    );
    return fc.record(fields, {
      requiredKeys: Object.keys(fields).filter((key) => ['apiVersion', 'kind', 'spec', 'nodes'].includes(key)),
    }) as fc.Arbitrary<Json>;
  }
  if (here.items) return fc.array(valueFor(here.items, depth + 1), { maxLength: 3 });
  if (typeof here.additionalProperties === 'object') {
    const key = fc.oneof(
      fc.constantFrom('v', 'audit-log-maxage', 'feature-gates', 'secure-port', 'bind-address', 'a.b/c'),
      fc.constantFrom(...HOSTILE),
    );
    return fc.dictionary(key, valueFor(here.additionalProperties, depth + 1), { maxKeys: 4 });
  }
  const good = here.format ? GOOD[here.format] : undefined;
  return good ? fc.oneof({ weight: 4, arbitrary: fc.constantFrom(...good) }, scalar) : scalar;
}

const folders = [{ path: new URL('../../../profiles', import.meta.url).pathname, shown: 'profiles' }];
const PLACED = /^(cluster\.yaml|profiles\/[\w-]+\.yaml):\d+:\d+: \S/s;

function expectPlaced(diagnostics: readonly Diagnostic[]): void {
  const lines = diagnostics.map((diagnostic) => describeDiagnostic(diagnostic));
  expect(lines.filter((line) => !PLACED.test(line) || /undefined|\[object|NaN/.test(line))).toEqual([]);
}

test('an invalid cluster file never causes a crash, and every error has a place', { timeout: 180_000 }, async () => {
  await fc.assert(
    fc.property(valueFor(CLUSTER_SCHEMA as SchemaNode, 0), async (data) => {
      const text = stringify(data);
      try {
        const { cluster, warnings } = loadCluster({
          file: '/nowhere/cluster.yaml',
          shown: 'cluster.yaml',
          profileFolders: folders,
          text,
        });
        expectPlaced(warnings);
        const context = await contextFor(cluster);
        const diagnostics = checkCluster(cluster, context);
        expectPlaced(diagnostics.filter((diagnostic) => diagnostic.at?.origin.kind !== 'default'));
        if (diagnostics.some((diagnostic) => diagnostic.severity === 'error')) return;
        renderCluster(cluster, fakePki(cluster), context);
      } catch (error) {
        if (!(error instanceof BootstrapError)) throw error;
        expect(error.code).toBe('cluster-file');
        expect(error.diagnostics.length).toBeGreaterThan(0);
        expectPlaced(error.diagnostics);
      }
    }),
    { numRuns: 900 },
  );
});

/** A valid cluster with a hostile string in each kind of free-text field. */
const PLACES: readonly ((value: string) => object)[] = [
  (value) => ({ apiServer: { extraArgs: { 'service-account-issuer': value } } }),
  (value) => ({ apiServer: { extraArgs: { 'service-account-issuer': [value, 'https://a.example.com'] } } }),
  (value) => ({ controllerManager: { extraArgs: { 'cluster-name': value } } }),
  (value) => ({ scheduler: { extraEnvs: [{ name: 'A', value }] } }),
  (value) => ({ etcd: { local: { extraArgs: { 'initial-cluster-token': value } } } }),
  (value) => ({ kubelet: { extraArgs: { 'provider-id': value } } }),
  (value) => ({ kubelet: { config: { providerID: value, clusterDomain: value } } }),
  (value) => ({ files: [{ path: '/etc/a', content: value }] }),
  (value) => ({ patches: [{ target: 'etcd', patch: { metadata: { annotations: { [value || 'a']: value } } } }] }),
];

const shape = (value: unknown): unknown =>
  Array.isArray(value)
    ? value.map(shape)
    : value !== null && typeof value === 'object'
      ? Object.values(value).map(shape)
      : typeof value;

test('a string in a field appears unchanged in the manifest, without other changes', { timeout: 180_000 }, async () => {
  const specFor = (more: object) => ({
    apiVersion: 'bootstrap/v1alpha1',
    kind: 'Cluster',
    spec: { nodes: [{ name: 'cp1', addresses: ['10.0.0.11'] }], ...more },
  });
  const manifests = async (more: object) => {
    const { cluster } = loadCluster({
      file: '/nowhere/cluster.yaml',
      shown: 'cluster.yaml',
      profileFolders: [],
      text: JSON.stringify(specFor(more)),
    });
    const context = await contextFor(cluster);
    const { fileSets } = renderCluster(cluster, fakePki(cluster), context);
    return (fileSets[0]?.files ?? [])
      .filter((file) => file.path.endsWith('.yaml'))
      .map((file) => parse(file.content.toString(), { schema: 'core' }));
  };
  const benign = await Promise.all(PLACES.map(async (place) => shape(await manifests(place('benign')))));
  const text = fc.oneof(
    fc.constantFrom(...HOSTILE.filter((s) => s !== '')),
    fc.string({ unit: 'binary', minLength: 1 }),
  );
  await fc.assert(
    fc.property(fc.nat(PLACES.length - 1), text, async (i, value) => {
      try {
        const rendered = await manifests(PLACES[i]?.(value) ?? {});
        expect(shape(rendered)).toEqual(benign[i]);
      } catch (error) {
        // some flags reject certain strings
        if (!(error instanceof BootstrapError) || error.code !== 'cluster-file') throw error;
      }
    }),
    { numRuns: 400 },
  );
});

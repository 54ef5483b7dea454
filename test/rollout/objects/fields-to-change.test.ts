import { expect, test } from 'vitest';
import type { ClusterObject } from '../../../src/render/cluster/object.ts';
import { fieldsToChange } from '../../../src/rollout/objects/fields-to-change.ts';
import type { JsonMap } from '../../../src/util/json.ts';

/** An entry of managedFields as kube-apiserver 1.36.2 writes it. */
const entry = (manager: string, fieldsV1: JsonMap, operation = 'Apply'): JsonMap => ({ manager, operation, fieldsV1 });

function fields(kind: string, desired: JsonMap, live: JsonMap, managedFields: readonly JsonMap[]): readonly string[] {
  const object: ClusterObject = { apiVersion: 'v1', kind, namespace: 'kube-system', name: 'x', data: desired };
  return fieldsToChange({ ...live, metadata: { managedFields } }, object);
}

const CONTAINER = { name: 'coredns', image: 'coredns:v1', command: ['a', 'b'] };
const spec = (container: JsonMap, more: JsonMap = {}) => ({ spec: { containers: [container], ...more } });
const OWN = entry('bootstrap', {
  'f:spec': {
    'f:containers': { 'k:{"name":"coredns"}': { '.': {}, 'f:name': {}, 'f:image': {}, 'f:command': {}, 'f:tty': {} } },
    'f:replicas': {},
  },
});

test('API server defaults and the order of keys do not count as differences', () => {
  const live = spec({ imagePullPolicy: 'IfNotPresent', ...CONTAINER }, { dnsPolicy: 'Default' });
  expect(fields('Deployment', spec(CONTAINER), live, [OWN])).toEqual([]);
});

test('a changed image, a removed flag and fields that are no longer desired are differences', () => {
  const live = spec({ ...CONTAINER, image: 'coredns:v0', tty: true }, { replicas: 2 });
  expect(fields('Deployment', spec({ ...CONTAINER, command: ['a'] }), live, [OWN])).toEqual([
    'spec.containers[0].command',
    'spec.containers[0].image',
    'spec.containers[0].tty',
    'spec.replicas',
  ]);
});

test('fields of other managers are kept, as in a server-side apply', () => {
  const live = { data: { Corefile: 'mine', other: 'x' } };
  const theirs = entry('kubectl-edit', { 'f:data': { 'f:Corefile': {} } }, 'Update');
  expect(fields('ConfigMap', { data: { Corefile: 'ours', other: 'y' } }, live, [theirs])).toEqual(['data.other']);
});

test('an additional field in a rule of a Role counts as a difference', () => {
  const rule = { apiGroups: [''], resources: ['configmaps'], verbs: ['get'] };
  const own = entry('bootstrap', { 'f:rules': {} });
  const narrow = { rules: [{ ...rule, resourceNames: ['x'] }] };
  expect(fields('Role', { rules: [rule] }, narrow, [own])).toEqual(['rules[0].resourceNames']);
  expect(fields('Role', narrow, narrow, [own])).toEqual([]);
});

const POD = entry('bootstrap', {
  'f:spec': { 'f:nodeSelector': {}, 'f:tolerations': {}, 'f:hostNetwork': {}, 'f:dnsPolicy': {} },
});
const toleration = { key: 'x', operator: 'Exists' };

test.each([
  [
    'a key less in an atomic map',
    { nodeSelector: { a: '1' } },
    { nodeSelector: { a: '1', b: '2' } },
    ['spec.nodeSelector.b'],
  ],
  [
    'a word less in an atomic list',
    { tolerations: [toleration] },
    { tolerations: [{ ...toleration, effect: 'NoExecute' }] },
    ['spec.tolerations[0].effect'],
  ],
  [
    'an amount in other words',
    { resources: { limits: { cpu: 1, memory: '1024Mi' } } },
    { resources: { limits: { cpu: '1', memory: '1Gi' } } },
    [],
  ],
  ['false where the API leaves it out', { hostNetwork: false }, {}, []],
  ['false where it does not', { automountServiceAccountToken: false }, {}, ['spec.automountServiceAccountToken']],
  ['a default that is no more written', {}, { dnsPolicy: 'ClusterFirst' }, []],
])('%s is reported as in a server-side apply', (_, desired, live, differing) => {
  expect(fields('Deployment', { spec: desired as JsonMap }, { spec: live as JsonMap }, [POD])).toEqual(differing);
});

test('an atomic field of another manager is kept', () => {
  const theirs = entry('kubectl-edit', { 'f:spec': { 'f:tolerations': {} } }, 'Update');
  const live = { spec: { tolerations: [toleration, { operator: 'Exists' }] } };
  expect(fields('Deployment', { spec: { tolerations: [toleration] } }, live, [theirs])).toEqual([]);
});

test('a different order of variables is a change', () => {
  const own = entry('bootstrap', {
    'f:env': { 'k:{"name":"a"}': { 'f:name': {} }, 'k:{"name":"b"}': { 'f:name': {} } },
  });
  const [a, b] = [{ name: 'a' }, { name: 'b' }];
  expect(fields('X', { env: [b, a] }, { env: [a, b] }, [own])).toEqual(['env[0].name', 'env[1].name']);
});

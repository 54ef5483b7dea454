import { expect, test } from 'vitest';
import { nameOf } from '../../../src/kubernetes/api/manifest.ts';
import type { Pod } from '../../../src/kubernetes/api/objects.ts';
import {
  computeAllocatable,
  computeRequest,
  findShortages,
  listCrossedThresholds,
  type Resource,
} from '../../../src/kubernetes/kubelet/allocatable.ts';
import { thousandthsOf } from '../../../src/kubernetes/values/quantity.ts';
import type { JsonMap } from '../../../src/util/json.ts';

const NODE = {
  status: { capacity: { cpu: '4', memory: '1100Mi', 'hugepages-2Mi': '100Mi', 'ephemeral-storage': '100G' } },
};
const settings = (config: JsonMap, flags: Record<string, string> = {}) => ({
  config,
  flag: (name: string) => flags[name],
});

test.each<[Resource, JsonMap, Record<string, string>, string]>([
  ['memory', {}, {}, '900Mi'],
  ['memory', { systemReserved: { memory: '200Mi' }, kubeReserved: { memory: '300Mi' } }, {}, '400Mi'],
  ['memory', { systemReserved: { memory: '200Mi' } }, { 'system-reserved': 'cpu=1,memory=1Mi' }, '899Mi'],
  ['memory', { evictionHard: { 'nodefs.available': '1%' } }, {}, '1000Mi'],
  ['memory', { evictionHard: { 'nodefs.available': '1%' }, mergeDefaultEvictionSettings: true }, {}, '900Mi'],
  ['memory', {}, { 'eviction-hard': 'memory.available<50%' }, '450Mi'],
  ['ephemeral-storage', {}, {}, '90G'],
  ['ephemeral-storage', { evictionHard: { 'nodefs.available': '100%' } }, {}, '100G'],
  ['cpu', { kubeReserved: { cpu: '500m' } }, {}, '3500m'],
  ['cpu', { kubeReserved: { cpu: '500m' }, reservedSystemCPUs: '0-1,3' }, {}, '1'],
  ['pods', {}, {}, '110'],
  ['pods', { maxPods: 20, podsPerCore: 2 }, {}, '8'],
  ['pods', { maxPods: 20 }, { 'max-pods': '30' }, '30'],
])('allocatable %s with %j and the flags %j is %s', (resource, config, flags, expected) =>
  expect(computeAllocatable(NODE, settings(config, flags), resource)).toBe(thousandthsOf(expected)),
);

const cpu = (amount: string) => ({ resources: { requests: { cpu: amount } } });
const sidecar = { ...cpu('1'), restartPolicy: 'Always' };

test.each<[NonNullable<Pod['spec']>, number]>([
  [{ containers: [cpu('1'), { resources: { limits: { cpu: '2' } } }], overhead: { cpu: '5m' } }, 3005],
  [{ initContainers: [sidecar, cpu('3')], containers: [cpu('1')] }, 4000],
  [{ initContainers: [cpu('2'), sidecar], containers: [cpu('2')] }, 3000],
  [{ ...cpu('2'), containers: [cpu('1')] }, 2000],
])('the pod %j requests %im', (spec, expected) => expect(computeRequest({ spec }, 'cpu')).toBe(expected));

test('the newest pods that do not fit are stopped, unless they are critical', () => {
  const pod = (name: string, amount: string, priority = 0) => ({
    metadata: { name, creationTimestamp: name },
    spec: { priority, containers: [cpu(amount)] },
  });
  const pods = [pod('2', '1'), pod('1', '1'), pod('3', '1', 2e9), pod('4', '0')];
  const listStopped = (reserved: string, added: readonly Pod[] = []) =>
    findShortages(NODE, settings({ kubeReserved: { cpu: reserved } }), pods, added).flatMap((each) =>
      each.pods.map(nameOf),
    );
  expect(listStopped('1')).toEqual([]);
  expect(listStopped('1001m')).toEqual(['2']);
  expect(listStopped('1', [pod('static', '2')])).toEqual(['1', '2']);
});

test.each([
  ['a disk with 8 % free', 80, {}, ['nodefs.available']],
  ['a disk with 12 % free', 120, {}, []],
  ['a threshold that is turned off', 80, { 'nodefs.available': '0%' }, []],
])('returning thresholds evict pods only below them: %s', (_, availableBytes, more, expected) => {
  const withThresholds = (evictionHard: JsonMap) => ({ config: { evictionHard }, flag: () => undefined });
  const now = { 'memory.available': '1Gi' };
  // the kubelet already evicts pods for memory
  const summary = {
    node: { fs: { availableBytes, capacityBytes: 1000 }, memory: { availableBytes: 1, workingSetBytes: 9 } },
  };
  const wanted = withThresholds({ ...now, 'nodefs.available': '10%', ...more });
  expect(listCrossedThresholds(summary, withThresholds(now), wanted)).toEqual(expected);
});

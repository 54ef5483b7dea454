import { describe, expect, test } from 'vitest';
import { INVALID_PODS, INVALID_RECENT_PODS, NEWER_PODS, RECENT_PODS, VALID_PODS } from '../../support/pod-mistakes.ts';
import { container, manifest, told } from '../../support/static-pod-fixtures.ts';

describe.each([33, 36, 38])('the rules of the kubelet 1.%i', (minor) => {
  test.each(INVALID_PODS)('reject a pod with one error: %s', (error, pod) => {
    expect(told(pod, { minor })).toEqual([expect.stringMatching(/^error (spec|metadata)\./)]);
    expect(told(pod, { minor })[0]).toContain(error);
  });

  test.each(VALID_PODS)('accept %s', (_, pod) => {
    expect(told(pod, { minor })).toEqual([]);
  });
});

test.each(NEWER_PODS)('%s needs 1.35', (_, pod) => {
  expect(told(pod, { minor: 34 })).toEqual([expect.stringMatching(/^error /)]);
  expect(told(pod, { minor: 35 })).toEqual([]);
});

test.each(RECENT_PODS)('%s needs 1.%i', (_, minor, pod) => {
  expect(told(pod, { minor: minor - 1 })).toContainEqual(expect.stringMatching(/^error /));
  expect(told(pod, { minor })).toEqual([]);
});

test.each(INVALID_RECENT_PODS)('a mistake in a recent field gets one error: %s', (error, pod) => {
  expect(told(pod, { minor: 38 })).toEqual([expect.stringMatching(/^error spec\./)]);
  expect(told(pod, { minor: 38 })[0]).toContain(error);
});

test('memory in thousandths of a byte gets a warning', () => {
  const pod = manifest({ containers: [container({ resources: { limits: { memory: '512m', cpu: '500m' } } })] });
  expect(told(pod)).toEqual([expect.stringMatching(/^warning .*memory: 512m is 0.512 bytes.*write 512Mi/s)]);
});

test('a unit without a number gets a warning', () => {
  const pod = manifest({ containers: [container({ resources: { limits: { memory: 'Gi' } } })] });
  expect(told(pod)).toEqual([expect.stringMatching(/^warning .*counts as 0/)]);
});

test('since 1.35, the request of an entire pod must not exceed its limit', () => {
  const requesting = (cpu: number) => manifest({ resources: { requests: { cpu }, limits: { cpu: 1 } } });
  expect(told(requesting(2), { minor: 35 })).toEqual([expect.stringMatching(/^error .*more than the limit of 1/)]);
  expect(told(requesting(1), { minor: 35 })).toEqual([]);
  expect(told(requesting(2), { minor: 34 })).toEqual([]);
});

test.each([
  [{ requests: { cpu: '300m' } }, []],
  [{ requests: { cpu: '250m' } }, ['less than the requests of the containers']],
  [{ limits: { cpu: '150m' } }, ['less than the limits of the containers']],
  [{ limits: { 'nvidia.com/gpu': 1 } }, ['cannot be set for a whole pod']],
])('the resources %j of an entire pod are compared with its containers', (resources, errors) => {
  const containers = [
    container({ name: 'a', resources: { requests: { cpu: 0.1 } } }),
    container({ name: 'b', resources: { limits: { cpu: 0.2 } } }),
  ];
  expect(told(manifest({ containers, resources }), { minor: 36 })).toEqual(
    errors.map((text) => expect.stringContaining(text)),
  );
});

import { expect, test } from 'vitest';
import { unsupportedContainerd } from '../../src/kubernetes/containerd-releases.ts';
import { type KubernetesVersion, parseVersion } from '../../src/kubernetes/version.ts';

const check = (containerd: string, kubernetes: string, hasBundle = false) =>
  unsupportedContainerd(containerd, parseVersion(kubernetes) as KubernetesVersion, hasBundle);

test.each([
  ['1.6.20~ds1', 'v1.33.4', '1.6.36'],
  ['1.5.9', 'v1.33.4', '1.6.36'],
  ['1.7.24~ds1', 'v1.34.3', '1.7.28'],
  ['2.0.7', 'v1.35.6', '2.1.5'],
  ['2.1.9+unknown', 'v1.36.6', '2.2.0'],
  ['2.1', 'v1.36.6', '2.2.0'],
  ['1.7.28', 'v1.37.4', '2.2.0'],
])('containerd %s is too old for Kubernetes %s, which needs %s', (containerd, kubernetes, needed) => {
  expect(check(containerd, kubernetes)?.hint).toContain(`install ${needed} or later`);
});

test.each([
  ['1.7.24~ds1', 'v1.33.4'],
  ['2.1', 'v1.35.6'],
  ['2.2.0', 'v1.36.6'],
  ['2.9.0', 'v1.33.4'],
  ['2', 'v1.36.6'],
  ['', 'v1.36.6'],
])('containerd "%s" causes no warning with Kubernetes %s', (containerd, kubernetes) => {
  expect(check(containerd, kubernetes)).toBeUndefined();
});

test('a containerd that cannot pin images is reported, because the images of an offline bundle could be deleted', () => {
  expect(check('1.6.20~ds1', 'v1.36.6', true)?.what).toContain('delete the images of the bundle');
  expect(check('1.6.22', 'v1.36.6', true)?.what).not.toContain('bundle');
});

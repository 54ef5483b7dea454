import { expect, test } from 'vitest';
import {
  containerdChoices,
  unsupportedContainerd,
  unsupportedMove,
} from '../../../src/kubernetes/versions/containerd-releases.ts';
import { type KubernetesVersion, parseVersion } from '../../../src/kubernetes/versions/version.ts';

const check = (containerd: string, kubernetes: string, hasBundle = false) =>
  unsupportedContainerd(containerd, parseVersion(kubernetes) as KubernetesVersion, hasBundle);

test.each([
  ['1.6.20~ds1', 'v1.33.4', '1.6.36'],
  ['1.5.9', 'v1.33.4', '1.6.36'],
  ['1.7.24~ds1', 'v1.34.3', '1.7.28'],
  ['2.0.7', 'v1.35.6', '2.1.5'],
  ['2.1.9+unknown', 'v1.36.6', '2.2.0'],
  ['2.1', 'v1.36.6', '2.2.0'],
  ['2.2.1', 'v1.37.4', '2.3.0'],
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
  expect(check('1.6.20~ds1', 'v1.36.6', true)?.message).toContain('delete the images of the bundle');
  expect(check('1.6.22', 'v1.36.6', true)?.message).not.toContain('bundle');
});

test('for a Kubernetes version without a row in the table, support is unknown', () => {
  expect(unsupportedContainerd('2.3.4', { minor: 99 }, false)?.message).toContain('it is not known whether');
});

test('nodes prefer the default version, then newer ones, then older ones that are supported', () => {
  expect(containerdChoices({ minor: 36 }).join(' ')).toBe('2.3 2.4 2.5 2.6 2.7 2.2');
  expect(containerdChoices({ minor: 37 })).not.toContain('2.2');
});

test.each([
  ['1.7.24~ds1', '2.3', undefined],
  ['1.6.20', '2.0', undefined],
  ['2.2.1', '2.3.4', undefined],
  ['2.3.4', '2.3.1', undefined],
  ['', '2.3', undefined],
  ['1.6.20~ds1', '2.3', '"1.7" first'],
  ['1.7.24', '2.4', '"2.3" first'],
  ['2.1.9', '2.3', '"2.2" first'],
  ['2.4.2', '2.3', 'a downgrade'],
])('a move of containerd from "%s" to %s causes the warning %s', (from, to, warning) => {
  expect(unsupportedMove(from, to)).toEqual(warning && expect.stringContaining(warning));
});

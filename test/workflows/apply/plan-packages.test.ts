import { expect, test } from 'vitest';
import type { Cluster } from '../../../src/config/cluster.ts';
import { isVersion, parseVersion } from '../../../src/kubernetes/versions/version.ts';
import { chooseKubeletVersion, shouldInstallContainerd } from '../../../src/workflows/apply/prepare/package-changes.ts';
import { listContainerdWarnings } from '../../../src/workflows/apply/prepare/packages.ts';
import { clusterOf, file } from '../../support/spec.ts';

const release = (text: string) => {
  const version = parseVersion(text);
  if ('error' in version) throw new Error(version.error);
  return version;
};

test('a kubelet has the version of the control plane, and is not upgraded while a downgrade is possible', () => {
  const desired = (now: string, version: string, from?: string) =>
    chooseKubeletVersion(
      { version: release(version), upgradedFrom: from === undefined ? undefined : release(from) } as Cluster,
      now,
    );
  expect(desired('', 'v1.36.6')).toBe('1.36.6');
  expect(desired('1.33.13', 'v1.36.6')).toBe('1.36.6');
  expect(desired('1.33.13', 'v1.36.6', 'v1.35.10')).toBe('1.33.13');
  // too old for the new version, newer than the old version, or newly installed
  expect(desired('1.33.13', 'v1.37.4', 'v1.36.6')).toBe('1.36.6');
  expect(desired('1.36.6', 'v1.36.6', 'v1.35.10')).toBe('1.35.10');
  expect(desired('', 'v1.36.6', 'v1.35.10')).toBe('1.35.10');
});

test('a version may be incomplete', () => {
  expect(isVersion('2.1.4', '2.1')).toBe(true);
  expect(isVersion('2.11.4', '2.1')).toBe(false);
  expect(isVersion('1.7.27', '')).toBe(true);
});

test('nodes with the same unsupported containerd share a warning', () => {
  const versions = Object.entries({ cp1: '1.7.24~ds1', cp2: '2.2.1', cp3: '1.7.24~ds1', cp4: '' });
  expect(listContainerdWarnings({ version: release('v1.36.6'), bundle: undefined }, versions)).toEqual([
    expect.stringMatching(/^cp1 and cp3: containerd 1\.7\.24~ds1 is not supported with Kubernetes 1\.36: install 2\.2/),
  ]);
});

test.each([
  ['{}', '1.7.24~ds1', 'containerd', false],
  ['{version: "2.3"}', '1.7.24~ds1', 'containerd', true],
  ['{name: containerd.io}', '1.7.24~ds1', 'containerd', true],
  ['{name: containerd.io}', '1.7.28', 'containerd.io', false],
  ['{aptRepository: "https://a.example"}', '1.7.24~ds1', 'containerd', true],
  ['{aptRepository: "https://a.example"}', '1.7.28', 'containerd.io', true],
  ['{aptRepository: "https://a.example"}', '2.2.1', 'containerd', false],
  ['{aptRepository: "https://a.example", version: "1.7"}', '1.7.28', 'containerd.io', false],
  // from an RPM, or installed manually
  ['{aptRepository: "https://a.example"}', '1.7.28', '', false],
])('with containerd: %s, version %s of the package "%s" is replaced: %s', (settings, containerd, name, expected) => {
  const nodes = 'nodes: [{name: cp1, addresses: [10.0.0.11]}]';
  const cluster = clusterOf(file(`kubernetesVersion: v1.36.2\npackages: {containerd: ${settings}}\n${nodes}`));
  const installed = {
    versions: { containerd, kubelet: '' },
    containerdPackage: name,
    stale: new Set([]),
    platform: '',
  };
  expect(cluster.packages && shouldInstallContainerd(cluster, cluster.packages, installed, { isBundled: false })).toBe(
    expected,
  );
});

test.each([
  ['1.37.4', true],
  ['1.36.6', true],
])('with Kubernetes 1.37 and the kubelet %s, containerd 2.2 is replaced: %s', (kubelet, expected) => {
  const packages = 'packages: {containerd: {aptRepository: "https://a.example"}}';
  const cluster = clusterOf(
    file(`kubernetesVersion: v1.37.4\n${packages}\nnodes: [{name: cp1, addresses: [10.0.0.11]}]`),
  );
  const installed = {
    versions: { containerd: '2.2.1', kubelet },
    containerdPackage: 'containerd',
    stale: new Set([]),
    platform: '',
  };
  expect(cluster.packages && shouldInstallContainerd(cluster, cluster.packages, installed, { isBundled: false })).toBe(
    expected,
  );
});

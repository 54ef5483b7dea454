import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrapHere, emptyDir, HA_OPTIONS } from '../support/cli.ts';

const KUBEADM = `apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
nodeRegistration: {name: cp1}
localAPIEndpoint: {advertiseAddress: 10.0.0.11}
`;

/** Runs a command, and returns the minor version of the API server that it has rendered. */
async function minorAfter(dir: string, ...args: readonly string[]) {
  const { status, stderr } = await bootstrapHere(dir, ...args);
  expect(status, stderr).toBe(0);
  const manifest = readFileSync(join(dir, 'nodes/cp1/etc/kubernetes/manifests/kube-apiserver.yaml'), 'utf8');
  return /kube-apiserver:v(\d+\.\d+)\./.exec(manifest)?.[1];
}

function withKubeadmFile(): string {
  const dir = emptyDir();
  writeFileSync(join(dir, 'kubeadm.yaml'), KUBEADM);
  return dir;
}

test('a new cluster gets Kubernetes 1.37, from options and from a kubeadm configuration', async () => {
  expect(await minorAfter(emptyDir(), 'init', ...HA_OPTIONS)).toBe('1.37');
  expect(await minorAfter(withKubeadmFile(), 'init', '--from-kubeadm', 'kubeadm.yaml')).toBe('1.37');
});

test('a cluster file of v1alpha1 without a version keeps 1.36, also if `init` runs again', async () => {
  const dir = emptyDir();
  await minorAfter(dir, 'init', ...HA_OPTIONS, '--kubernetes-version', '1.36');
  const file = join(dir, 'cluster.yaml');
  writeFileSync(
    file,
    readFileSync(file, 'utf8')
      .replace(/ *kubernetesVersion: .*\n/, '')
      .replace('bootstrap/v1beta1', 'bootstrap/v1alpha1'),
  );

  expect(await minorAfter(dir, 'render')).toBe('1.36');
  expect(await minorAfter(dir, 'init', ...HA_OPTIONS)).toBe('1.36');
});

test.each(['1.36', '1.37'])('a directory that is created again from the keys of a cluster keeps %s', async (minor) => {
  const original = emptyDir();
  await minorAfter(original, 'init', ...HA_OPTIONS, '--kubernetes-version', minor, '--set', 'spec.encryption=null');
  const keys = ['--pki', join(original, 'pki')];

  expect(await minorAfter(emptyDir(), 'init', ...HA_OPTIONS, ...keys)).toBe(minor);
  expect(await minorAfter(withKubeadmFile(), 'init', '--from-kubeadm', 'kubeadm.yaml', ...keys)).toBe(minor);

  rmSync(join(original, 'nodes'), { recursive: true });
  const { stdout, stderr } = await bootstrapHere(emptyDir(), 'init', ...HA_OPTIONS, ...keys);
  expect(stdout + stderr).toMatch(/If it does not run\s+Kubernetes\s+v1\.36\./);
});

test.each(['1.36', '1.37'])(
  'an installed cluster keeps %s if its lost cluster file is written again',
  async (minor) => {
    const dir = withKubeadmFile();
    const convert = ['init', '--from-kubeadm', 'kubeadm.yaml'];
    await minorAfter(dir, ...convert, '--kubernetes-version', minor);
    await minorAfter(dir, 'user-data', '--node', 'cp1');

    for (const command of [convert, ['init', '--profile', 'single', '--node', 'cp1=10.0.0.11']]) {
      rmSync(join(dir, 'cluster.yaml'));
      expect(await minorAfter(dir, ...command)).toBe(minor);
    }
  },
);

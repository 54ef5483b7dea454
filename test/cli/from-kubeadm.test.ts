import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrap, bootstrapHere, emptyDir, filesOf, snapshot } from '../support/cli.ts';

// @module-tag slow: 5 s

/** As a cluster that has grown old keeps it. */
const KUBEADM = `apiVersion: kubeadm.k8s.io/v1beta3
kind: ClusterConfiguration
kubernetesVersion: v1.22.0
controllerManager:
  extraArgs:
    flex-volume-plugin-dir: /usr/libexec/kubernetes/kubelet-plugins/volume/exec
---
apiVersion: kubeadm.k8s.io/v1beta3
kind: InitConfiguration
nodeRegistration: {name: cp1}
localAPIEndpoint: {advertiseAddress: 10.0.0.11}
`;

function directoryWith(text: string): string {
  const dir = emptyDir();
  writeFileSync(join(dir, 'kubeadm.yaml'), text);
  return dir;
}

test('init --from-kubeadm with --set can be repeated, and lists settings that were not converted', () => {
  const dir = directoryWith(KUBEADM);
  const args = ['init', '--from-kubeadm', 'kubeadm.yaml', '--set', 'spec.kubernetesVersion=v1.36.2'];
  const first = bootstrap(dir, ...args, '-o', 'json');
  expect([first.status, JSON.parse(first.stdout)]).toMatchObject([
    0,
    {
      notCarried: [
        {
          path: 'kubernetesVersion',
          why: '--set spec.kubernetesVersion=v1.36.2 is used instead',
          file: 'kubeadm.yaml',
          line: 3,
        },
      ],
    },
  ]);
  const before = snapshot(dir);
  const second = bootstrap(dir, ...args);
  expect([second.status, second.stdout]).toEqual([0, expect.stringContaining('is complete and up to date')]);
  expect(snapshot(dir)).toEqual(before);
});

test('reports all errors with the lines of the kubeadm configuration, down to the last flag', () => {
  const dir = directoryWith(KUBEADM.replace('flex-volume-plugin-dir', 'flex-volume-dir').replace('{name: cp1}', '{}'));
  const { status, stderr } = bootstrap(dir, 'init', '--from-kubeadm', 'kubeadm.yaml');
  expect(status).toBe(65);
  expect(stderr.split('\n')).toEqual([
    expect.stringMatching(/^kubeadm\.yaml:3:20: kubernetesVersion: .*pass --set spec\.kubernetesVersion=v1/),
    expect.stringMatching(/^kubeadm\.yaml:6:22: controllerManager\.extraArgs\.flex-volume-dir: .*has no flag/),
    expect.stringMatching(/^kubeadm\.yaml:8:1: InitConfiguration: needs an explicit nodeRegistration\.name/),
    'error: kubeadm.yaml has 3 errors',
    '',
  ]);
  expect(filesOf(dir)).toEqual(['kubeadm.yaml']);
});

test('a dry run reports each warning once, with its line in the existing file', async () => {
  const flags = 'kubeletExtraArgs: {volume-plugin-dir: /opt/volume-plugins}';
  const dir = directoryWith(KUBEADM.replace('name: cp1', `name: cp1, ${flags}`));
  const set = 'spec.kubernetesVersion=v1.36.2';
  const ran = await bootstrapHere(dir, 'init', '--from-kubeadm', 'kubeadm.yaml', '--set', set, '--dry-run');
  expect(ran.status).toBe(0);
  expect(ran.stderr.split('\n').filter((line) => line.includes('volume-plugin-dir'))).toEqual([
    expect.stringMatching(/^warning: kubeadm\.yaml:10:\d+: nodeRegistration\.kubeletExtraArgs\.volume-plugin-dir: /),
  ]);
});

test.each(['--worker', '--host'])('%s is rejected with --from-kubeadm, instead of being ignored', async (option) => {
  const { status, stderr } = await bootstrapHere(
    emptyDir(),
    'init',
    '--from-kubeadm',
    'kubeadm.yaml',
    option,
    'w1=10.0.0.5',
  );
  expect([status, stderr]).toEqual([64, expect.stringContaining('cannot be used with')]);
});

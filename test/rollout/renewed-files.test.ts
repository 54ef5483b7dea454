import { expect, onTestFinished, test } from 'vitest';
import type { ManagedNode } from '../../src/health/connect/managed-node.ts';
import type { NodeFile, NodeFiles } from '../../src/node-files/node-files.ts';
import { hasSameFiles, renewedFiles } from '../../src/rollout/renewed-files.ts';
import { withCertificates } from '../../src/rules/renewal.ts';
import {
  apply,
  type makeBox as Box,
  file,
  installedTree,
  makeBox,
  manifest,
  nodeFiles,
  tree,
} from '../support/node-box.ts';

const CONFIG = '/var/lib/kubelet/config.yaml';
const pod = (name: string, flag: string) =>
  manifest(
    name,
    `apiVersion: v1\nkind: Pod\nmetadata: {name: ${name}}\nspec: {containers: [{name: a, args: [${flag}]}]}\n`,
  );

/** The files of a node as rendered by a release, with certificates issued at the same time. */
function rendered(release: string, issue: string, more: readonly NodeFile[] = []): NodeFiles {
  return nodeFiles([
    file('/etc/kubernetes/pki/apiserver.crt', `certificate ${issue}\n`),
    file('/etc/kubernetes/pki/apiserver.key', `key ${issue}\n`, { mode: 0o600 }),
    file('/etc/kubernetes/admin.conf', `kubeconfig ${issue}\n`, { mode: 0o600 }),
    file(CONFIG, `kubelet of ${release}\n`, { mode: 0o600, kind: 'kubelet' }),
    file('/etc/example/password', `secret of ${release}\n`, { mode: 0o600 }),
    pod('kube-apiserver', release),
    ...more,
  ]);
}

const managed = (box: ReturnType<typeof Box>, desired: NodeFiles) =>
  ({
    name: 'cp1',
    fileSet: desired,
    agent: box.agent(),
    node: { files: [], etcd: { dataDir: '/var/lib/etcd' } },
  }) as unknown as ManagedNode;

test('a renewal replaces certificates and keys on a node, and keeps the files of earlier releases and manual changes', async () => {
  const box = makeBox();
  onTestFinished(() => box.remove());
  await apply(box.agent(), rendered('old', 'first'));
  box.write(CONFIG, 'changed by hand\n', 0o600);
  const desired = rendered('new', 'second', [file('/etc/example/new', 'of new\n')]);

  const found = await renewedFiles(managed(box, desired));
  expect(found && hasSameFiles(found, desired)).toBe(false);
  await apply(box.agent(), found ?? desired);

  const kept = rendered('old', 'second');
  expect(tree(box)).toEqual({ ...installedTree(kept), [CONFIG]: '600 changed by hand\n' });
  const again = await renewedFiles(managed(box, desired));
  expect(again && hasSameFiles(again, found ?? desired)).toBe(true);
});

test('a machine without any revision has nothing to renew', async () => {
  const box = makeBox();
  onTestFinished(() => box.remove());
  expect(await renewedFiles(managed(box, rendered('new', 'second')))).toBeUndefined();
  expect(tree(box)).toEqual({});
});

test('a pod restarts only if it reads a renewed certificate at startup, with its manifest otherwise unchanged', () => {
  const node = (release: string, issue: string) => {
    const pods = ['etcd', 'kube-scheduler'].map((name): NodeFile => {
      return { ...pod(name, release), effect: { kind: 'manifest', pod: name } };
    });
    return nodeFiles([file('/etc/kubernetes/pki/etcd/ca-bundle.crt', issue, { kind: 'pods' }), ...pods]);
  };
  const [etcd, scheduler, certificate] = withCertificates(node('old', 'first'), node('new', 'second')).files;
  expect(certificate?.content.toString()).toBe('second');
  expect(etcd?.content.toString()).toMatch(/bootstrap\/inputs-digest: [\s\S]*- old/);
  expect(scheduler?.content).toEqual(pod('kube-scheduler', 'old').content);
});

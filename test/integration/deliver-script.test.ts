import { existsSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { snapshot } from '../support/cli.ts';
import { RSYNC, deliverySite as site, ZX } from '../support/delivery-site.ts';
import { runExtension } from '../support/extension.ts';
import { needTool } from '../support/tools.ts';

// @module-tag slow: 25 s
const KEY = '/etc/kubernetes/pki/kubelet/client.key';
const CERTIFICATE = '/etc/kubernetes/pki/kubelet/client.crt';
const MANIFEST = '/etc/kubernetes/manifests/etcd.yaml';

describe.runIf(process.platform === 'linux' && needTool('rsync') && needTool('openssl')).each([
  ['rsync', RSYNC],
  ['zx', `${ZX} files`],
  ['rsync of release 0.6.0', 'sh old/deliver.sh'],
  ['zx of release 0.6.0', `${ZX.replace(/\S+\.mjs/, 'old/deliver.mjs')} files`],
])('the recipe for %s', { timeout: 180_000 }, (_, recipe) => {
  test('installs and renews without an API, and takes no mode from the local disk', async () => {
    const { dir, run, sh, installed } = await site();
    const stat = (path: string) => statSync(join(dir, 'machines/cp1', path));
    const rendered = snapshot(join(dir, 'nodes/cp1'));
    sh('chmod -R 777 nodes');
    expect(sh(`${recipe} cp1 w1`)).toMatchObject({ status: 0 });
    expect(installed('cp1')).toEqual(rendered);
    const modes = ['/etc', '/var', '/var/lib', '/var/lib/etcd', KEY].map((path) => stat(path).mode & 0o777);
    expect(modes).toEqual([0o751, 0o751, 0o755, 0o700, 0o600]);

    const { ino, ctimeMs } = stat(MANIFEST);
    run(0, 'certs', 'renew');
    expect(sh(`chmod 644 machines/cp1${KEY}; ${recipe} cp1`)).toMatchObject({ status: 0 });
    expect(installed('cp1')).toEqual(snapshot(join(dir, 'nodes/cp1')));
    expect(stat(MANIFEST)).toMatchObject({ ino, ctimeMs });
    expect(readFileSync(join(dir, 'calls'), 'utf8').match(/restart kubelet/g)).toHaveLength(2);
  });

  test('starts the timer that extends certificates, and deletes it with the keys of the CAs if it is turned off', async () => {
    const { dir, run, sh, installed } = await site({ pki: { extendOnNodes: true } });
    expect(sh(`${recipe} cp1`)).toMatchObject({ status: 0 });
    expect(readFileSync(join(dir, 'calls'), 'utf8')).toContain('start bootstrap-extend.timer');
    expect(runExtension(join(dir, 'machines/cp1'), 360)).toMatchObject({ status: 0 });
    expect(sh(`${recipe} cp1`)).toMatchObject({ status: 0 });

    run(0, 'render', '--set', 'spec.pki.extendOnNodes=false');
    expect(sh(`${recipe} cp1`)).toMatchObject({ status: 0 });
    expect(
      Object.keys(installed('cp1')).filter((path) => /bootstrap-extend|extend-|(etcd\/|-)ca\.key/.test(path)),
    ).toEqual([]);
  });

  test('starts no second etcd cluster, even if only the new machines are selected', async () => {
    const { dir, run, sh } = await site();
    sh('cp -R nodes/cp1 machines/');
    const nodes = [1, 2, 3].map((i) => ({ name: `cp${i}`, addresses: [`192.0.2.1${i}`] }));
    run(0, 'render', '--set', `spec.nodes=${JSON.stringify(nodes)}`);
    const expectRefusal = (before: string, reason: string) => {
      const { status, stdout, stderr } = sh(`${before}; ${recipe} cp2 cp3`);
      expect(stdout + stderr).toContain(reason);
      expect(status).not.toBe(0);
      expect(snapshot(join(dir, 'machines/cp2'))).toEqual({});
    };
    expectRefusal('true', 'a second, empty cluster');
    // the machines were members, and have lost their disks
    expectRefusal(
      'cp -R nodes/cp1 machines/; mkdir -p machines/cp1/var/lib/kubelet/pods/0-1',
      'a second, empty cluster',
    );
    expectRefusal('rm -r machines/cp1', 'cannot read the files on cp1');
  });
});

describe.runIf(process.platform === 'linux')('the check of the recipes', { timeout: 180_000 }, () => {
  test('lets you correct a kubelet setting until the node has pods, wherever it stores them', async () => {
    const { dir, run, sh, deliver } = await site();
    run(0, 'render', '--set', `spec.kubelet.extraArgs.root-dir=${dir}/kubelet`);
    sh('cp -R nodes/w1 machines/; mkdir -p kubelet/pods/0');
    run(0, 'render');
    expect(deliver('files', 'w1')).toMatchObject({ status: 1, stderr: expect.stringContaining('emptyDir') });

    sh('rm -r kubelet');
    expect(deliver('files', 'w1')).toMatchObject({ status: 0 });
  });

  test('rejects an outdated directory without an API, even if only a worker is selected', async () => {
    const { dir, write, sh, deliver } = await site();
    sh('cp -R nodes/cp1 machines/');
    const known = readFileSync(join(dir, 'pki/generations'), 'utf8');
    write('machines/cp1/var/lib/bootstrap/generations', `${known}${'1'.repeat(32)}\n`);
    expect(deliver('files', 'w1')).toMatchObject({ status: 1, stderr: expect.stringContaining('newer records') });

    // after a manual rotation
    write('machines/cp1/var/lib/bootstrap/generations', known);
    sh('cd machines/cp1/etc/kubernetes/pki; cp ca.crt ca-bundle.crt etcd/');
    expect(deliver('files', 'w1')).toMatchObject({
      status: 1,
      stderr: expect.stringContaining('trusts an unknown etcd CA'),
    });
  });
});

describe.runIf(process.platform === 'linux')('deliver.mjs, in a rotation,', { timeout: 180_000 }, () => {
  test('fails if bootstrap has rejected the phase', async () => {
    const { write, deliver } = await site();
    write('phase.json', JSON.stringify({ error: { message: 'the phase trust is not complete' } }));
    expect(deliver('steps', 'phase.json')).toMatchObject({
      status: 1,
      stderr: expect.stringContaining('not complete'),
    });
  });

  test('stops at a manual step and at the first failure', async () => {
    const { dir, write, deliver } = await site();
    const steps = [
      { action: 'manual' },
      { action: 'copy', files: [KEY, CERTIFICATE] },
      { action: 'run', commands: ['false; true'] },
      { action: 'remove', files: [KEY] },
    ].map((step) => ({ text: '', nodes: ['w1'], files: [], commands: [], ...step }));
    write('phase.json', JSON.stringify({ directory: 'nodes', steps }));
    const follow = (...options: string[]) => [
      deliver('steps', 'phase.json', ...options).status,
      existsSync(join(dir, 'machines/w1', KEY)),
    ];
    expect(follow()).toEqual([2, false]);
    expect(follow('--from', '2')).toEqual([1, true]);
    expect([KEY, CERTIFICATE].map((path) => statSync(join(dir, 'machines/w1', path)).mode & 0o777)).toEqual([
      0o600, 0o644,
    ]);
    expect(follow('--from', '4')).toEqual([0, false]);
  });
});

import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';
import { newestEtcdTag } from '../../../src/kubernetes/versions/etcd-releases.ts';
import { newestVersion } from '../../../src/kubernetes/versions/version.ts';
import { needTool } from '../../support/tools.ts';
import { begin, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';

const NEW = newestVersion(37);
const EMULATING = new RegExp(`--emulated-version=1\\.36.*:${NEW}`, 's');

// @module-tag slow: 130 s
describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'a new minor version of Kubernetes',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    const upgrade = (status: number, ...args: readonly string[]) =>
      run(given().dir, ['upgrade', ...args, '--yes'], { status });
    const manifest = (name: string) => given().node('cp1').read(`/etc/kubernetes/manifests/${name}.yaml`);
    const file = () => readFileSync(join(given().dir, 'cluster.yaml'), 'utf8');

    test('is installed by one command, and is compatible with the previous one until it is finished', () => {
      run(given().dir, ['apply', '--yes'], { status: 0 });
      const before = file();
      const { stdout } = run(given().dir, ['upgrade', '--to', '1.37', '--check'], { status: 2 });
      expect(stdout).toContain('--emulated-version=1.36');
      expect(stdout).not.toContain('SELinuxMount');
      expect(file()).toBe(before);

      const selinux = join(given().node('cp1').root, 'sys/fs/selinux');
      mkdirSync(selinux, { recursive: true });
      writeFileSync(join(selinux, 'enforce'), '0');
      const plan = run(given().dir, ['upgrade', '--to', '1.37', '--check', '-o', 'json'], { status: 2 });
      expect(JSON.parse(plan.stdout).warnings).toEqual([expect.stringMatching(/SELinuxMount.*Affected nodes: cp1$/)]);
      rmSync(selinux, { recursive: true });

      const { stderr } = upgrade(0, '--to', '1.37');
      expect(stderr).toContain('`bootstrap upgrade --undo` returns to v1.36.2');
      for (const name of ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler'])
        expect(manifest(name)).toMatch(EMULATING);
      expect(manifest('etcd')).toContain(`etcd:${newestEtcdTag('3.6')}`);
      expect(run(given().dir, ['status'], { status: 0 }).stdout).toContain('(upgrade from v1.36.2 not finished)');
      expect(run(given().dir, ['upgrade'], { status: 0 }).stdout).toContain(`${NEW} (upgraded from v1.36.2)`);
    });

    test('can be undone, also in the cluster file', () => {
      // an unsupported containerd prevents only the other way out
      const containerd = join(given().node('cp1').root, 'usr/bin/containerd');
      writeFileSync(containerd, '#!/bin/sh\necho containerd x v1.7.24\n', { mode: 0o755 });
      expect(upgrade(76, '--finish').stderr).toContain('containerd 1.7.24 is not supported');
      upgrade(0, '--undo');
      rmSync(containerd);
      expect(manifest('kube-apiserver')).toContain(':v1.36.2');
      expect(manifest('kube-apiserver')).not.toContain('emulated');
      expect(file()).not.toContain('upgrade');
      expect(upgrade(64, '--undo').stderr).toContain('no upgrade is in progress');
    });

    test('completes even if it was interrupted after each message about a node, and run again', async () => {
      const seenLines = new Set<string>();
      const news = (text: string) =>
        text
          .split('\n')
          .slice(0, -1)
          .map((line) => line.replace(/\d+/g, '#'))
          .filter((line) => line.startsWith('cp#  ') && !seenLines.has(line));
      let kills = 0;
      for (;;) {
        const { signal, ended, isRunning, said } = begin(given().dir, ['upgrade', '--to', '1.37', '--yes']);
        while (isRunning() && !news(said()).length) await delay(2);
        signal('SIGKILL');
        const { status, stderr } = await ended;
        if (status !== null) {
          expect(status, stderr).toBe(0);
          break;
        }
        kills += 1;
        const [line = ''] = news(stderr);
        seenLines.add(line);
      }
      expect(kills).toBeGreaterThan(3);
      expect(manifest('kube-apiserver')).toMatch(EMULATING);
      expect(run(given().dir, ['status'], { status: 0 }).stdout).toContain('(upgrade from v1.36.2 not finished)');
      upgrade(0, '--undo');
      expect(file()).not.toContain('upgrade');
    });

    test('can also be rolled back if it was set in the cluster file, and a --gate program can block it', () => {
      const write = (from: string, to: string) =>
        writeFileSync(join(given().dir, 'cluster.yaml'), file().replace(from, to));
      write('v1.36.2', NEW);
      const { stdout, stderr } = run(given().dir, ['plan'], { status: 2 });
      expect(stderr).toContain('a downgrade to v1.36.2 stays possible');
      expect(stdout).toContain('--emulated-version=1.36');
      expect(file()).not.toContain('upgrade');
      const held = run(given().dir, ['apply', '--yes', '--gate', '/bin/false'], { status: 76 });
      expect(held.stderr).toContain('cp1 was not changed: /bin/false exited with status');
      expect(upgrade(76, '--finish').stderr).toContain(`cp1 does not run ${NEW} yet`);
      run(given().dir, ['apply', '--yes'], { status: 0 });
      expect(manifest('kube-apiserver')).toMatch(EMULATING);
      // only `--finish` gives it up, and not a cluster file of before
      const [block = ''] = /^ {2}upgrade: .*\n/m.exec(file()) ?? [];
      write(block, '');
      run(given().dir, ['apply', '--yes'], { status: 0 });
      expect(file()).toMatch(/upgrade: \{from: v1\.36\./);
      expect(manifest('kube-apiserver')).toContain('--emulated-version=1.36');
    });

    test('can be finished, together with its etcd version, and then no longer undone', async () => {
      const body = { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name: 'before' } };
      await given().api().request('/api/v1/namespaces/default/configmaps', { method: 'POST', body });
      upgrade(0, '--finish');
      expect(manifest('kube-apiserver')).not.toContain('emulated');
      expect(manifest('etcd')).toContain(`etcd:${newestEtcdTag('3.7')}`);
      const back = [
        'plan',
        '--set=spec.upgrade.from=v1.36.2',
        `--set=spec.etcd.local.imageTag=${newestEtcdTag('3.7')}`,
      ];
      expect(run(given().dir, back, { status: 76 }).stderr).toContain('no longer emulates its previous minor version');
      expect(run(given().dir, ['plan'], { status: 0 }).stdout).toContain('nothing to do');
    });

    test('can be undone by restoring a snapshot, even after the upgrade is finished', async () => {
      const folder = join(given().dir, 'snapshots/automatic');
      const last = readdirSync(folder).findLast((name) => name.endsWith('.db')) ?? '';
      run(given().dir, ['reset', '--node', 'cp1', '--force', '--yes'], { status: 0 });
      writeFileSync(join(given().dir, 'cluster.yaml'), file().replace(NEW, 'v1.36.2'));
      run(given().dir, ['recover', '--from', join(folder, last), '--yes'], { status: 0 });
      expect(manifest('kube-apiserver')).toContain(':v1.36.2');
      expect(manifest('etcd')).toContain(`etcd:${newestEtcdTag('3.6')}`);
      const { status } = await given().api().request('/api/v1/namespaces/default/configmaps/before');
      expect(status).toBe(200);
    });
  },
);

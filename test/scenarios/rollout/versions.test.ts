import { describe, expect, test } from 'vitest';
import { newestEtcdTag } from '../../../src/kubernetes/versions/etcd-releases.ts';
import { needTool } from '../../support/tools.ts';
import { alive, marks, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';

// @module-tag slow: 35 s
const [ETCD_36, ETCD_37] = [newestEtcdTag('3.6'), newestEtcdTag('3.7')];
const set = (kubernetes: string, etcd?: string): readonly string[] => [
  `--set=spec.kubernetesVersion=${kubernetes}`,
  ...(etcd ? [`--set=spec.etcd.local.imageTag=${etcd}`] : []),
];

/** Made by an earlier version of this program, with the etcd that it took by default. */
describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'a cluster of Kubernetes 1.36 with etcd 3.6.8',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);

    /** Says no with 76, and neither a file nor a process is another one afterwards. */
    function refused(...args: readonly string[]): string {
      const world = given();
      const state = () => [marks(world, 'cp1'), alive(world, 'cp1')];
      const before = state();
      const { stderr } = run(world.dir, args, { status: 76 });
      expect(state()).toEqual(before);
      return stderr.replace(/\s+/g, ' ');
    }

    test('is warned about a vulnerability in its etcd', () => {
      const { stderr } = run(given().dir, ['apply', '--yes', ...set('v1.36.2', '3.6.8-0')], { status: 0 });
      expect(stderr).toContain('etcd 3.6.8-0 has a known vulnerability');
    });

    test('skips no minor version, up or down', () => {
      expect(refused('plan', ...set('v1.34.10', '3.6.8-0'))).toContain('would be downgraded from 1.36.2 to 1.34.10');
      expect(refused('apply', '--yes', ...set('v1.37.4'))).toContain(
        `all members must run 3.6.11 or newer before the first one runs 3.7 [version-skew] first run this command with \`--set spec.etcd.local.imageTag=${ETCD_36}\``,
      );
    });

    test('is upgraded to 1.37 in the two suggested steps', () => {
      const { dir } = given();
      const first = run(dir, ['apply', '--yes', ...set('v1.37.4', ETCD_36)], { status: 0 });
      // its kubelet was asked for
      expect(first.stderr).not.toMatch(/^unknown/m);
      expect(first.stderr.replace(/\s+/g, ' ')).toContain(`etcd:3.6.8-0 → registry.k8s.io/etcd:${ETCD_36}`);
      const { stdout } = run(dir, ['plan', ...set('v1.37.4')], { status: 2 });
      expect(stdout.replace(/\s+/g, ' ')).toContain(`etcd:${ETCD_36} → registry.k8s.io/etcd:${ETCD_37}`);
    });

    test('does not return to the old etcd if something else fails, and continues when that is fixed', () => {
      const world = given();
      world.clusterFile({ scheduler: { extraEnvs: [{ name: 'FAIL_ON_PURPOSE', value: 'for a test' }] } });
      const { stderr } = run(world.dir, ['apply', '--yes', ...set('v1.37.4')], { status: 1 });
      expect(stderr).toMatch(/revision 3 does not work on cp1: kube-scheduler: /);
      expect(stderr).toContain('cp1 was not rolled back');
      expect(world.node('cp1').read('/etc/kubernetes/manifests/etcd.yaml')).toContain(`etcd:${ETCD_37}`);
      world.clusterFile();
      run(world.dir, ['apply', '--yes', ...set('v1.37.4')], { status: 0 });
    });

    test('does not roll back over a minor version of etcd or Kubernetes', () => {
      expect(refused('rollback', '--yes', '--to', '2')).toMatch(
        new RegExp(`etcd would be downgraded from ${ETCD_37} to ${ETCD_36}, .*etcdctl downgrade`.replaceAll('-0', '')),
      );
      expect(refused('rollback', '--yes', '--to', '1')).toContain(
        'kube-apiserver would be downgraded from 1.37.4 to 1.36.2',
      );
    });
  },
);

// @module-tag slow: 20 s
import { describe, expect, test } from 'vitest';
import { needTool } from '../../support/tools.ts';
import { alive, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';

const KEY = '/etc/kubernetes/pki/etcd/ca.key';

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'a cluster that is exported to kubeadm',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);

    test('gets the files for kubeadm without any restart, and `apply` removes them again', async () => {
      const world = given();
      const node = world.node('cp1');
      const ok = (...args: readonly string[]) => run(world.dir, args, { status: 0 });
      await world.host('w1');
      world.clusterFile();
      ok('apply', '--yes');
      const before = alive(world, 'cp1');
      const { stdout, stderr } = ok('export', 'kubeadm', '--yes');
      expect(stdout).toContain('is ready for kubeadm v1.36.2');
      expect(stderr).toContain('kubeadm does not manage:');
      expect(node.read(KEY)).toContain('PRIVATE KEY');
      expect(node.read('/etc/kubernetes/scheduler.conf')).toContain('client-key-data');
      expect(world.node('w1').read('/etc/kubernetes/pki/ca.crt')).toContain('CERTIFICATE');
      expect(alive(world, 'cp1')).toEqual(before);
      ok('apply', '--yes');
      expect(node.read(KEY)).toBeUndefined();
    });
  },
);

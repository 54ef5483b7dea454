import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { recorded } from '../recorded/recorded.ts';
import { makeAptBox } from '../support/apt-box.ts';
import { bootstrapWith, emptyDir } from '../support/cli.ts';
import { file, ON_LOOPBACK } from '../support/spec.ts';
import { needTool } from '../support/tools.ts';

test.runIf(needTool('apt-get'))('preflight --fix installs a container runtime and disables swap permanently', () => {
  const box = makeAptBox();
  try {
    box.publish(box.packageOf('containerd', '2.1.9', recorded('containerd-2.1.9', 'version').stdout.trimEnd()));
    box.write('/usr/bin/crictl', '#!/bin/sh\n[ -x "$BOOTSTRAP_NODE_ROOT/usr/bin/containerd" ]\n', 0o755);
    box.write('/proc/swaps', 'Filename Type\n/swapfile file\n');
    box.write('/etc/fstab', '/dev/sda1 / ext4 defaults 0 1\n/swapfile none swap sw 0 0\n');
    const dir = emptyDir();
    writeFileSync(
      join(dir, 'cluster.yaml'),
      file(`nodes: [{name: cp1, addresses: [192.0.2.1]}]\ntransport: local\n${ON_LOOPBACK}`),
    );
    const env = {
      ...box.env,
      PATH: `${join(box.dir, 'bin')}:${process.env['PATH']}`,
      BOOTSTRAP_NODE_ROOT: box.root,
      BOOTSTRAP_TRUST_CLUSTER_FILE: '1',
    };
    const before = bootstrapWith(env, dir, 'preflight');
    expect([before.status, before.stdout]).toEqual([
      2,
      expect.stringContaining('cp1: no container runtime listens at'),
    ]);
    const { stdout } = bootstrapWith(env, dir, 'preflight', '--fix', '--yes');
    expect(stdout).not.toContain('container runtime');
    expect(box.read('/etc/fstab')).toBe('/dev/sda1 / ext4 defaults 0 1\n# /swapfile none swap sw 0 0\n');
    expect(box.read('/etc/modules-load.d/kubernetes.conf')).toContain('br_netfilter');
  } finally {
    box.remove();
  }
});

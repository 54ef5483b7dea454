import { readdirSync, rmSync, statfsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { revisionIndex } from '../../../src/node-files/revision-index.ts';
import { file, MANIFESTS, manifest, nodeFiles } from '../../support/node-box.ts';
import { canMount, mountDisk, remount, smallDisk } from '../../support/small-disk.ts';
import {
  bootFiles,
  type Ended,
  filesOf,
  machineOf,
  type ScratchBoot,
  scratchBoot,
} from '../../support/user-data-machine.ts';

// @module-tag slow: 5 s

const SMALL = nodeFiles([
  file('/etc/kubernetes/pki/ca.crt', 'certificate\n'),
  file('/etc/kubernetes/pki/ca.key', 'key\n', { mode: 0o600 }),
  file('/var/lib/kubelet/config.yaml', 'kubelet\n'.padEnd(20_000, '.'), { kind: 'kubelet' }),
  manifest('etcd', 'etcd\n'),
  manifest('kube-apiserver', 'apiserver\n'),
]);

function machine(root?: string): ScratchBoot {
  const boot = scratchBoot(root === undefined ? {} : { root });
  onTestFinished(() => boot.remove());
  return boot;
}

function expectSaid({ status, stderr }: Ended, cause: RegExp): void {
  expect(status).not.toBe(0);
  expect(stderr).toMatch(cause);
  expect(stderr.trimEnd().split('\n').at(-1)).toMatch(
    /^bootstrap: [^:]*; the next boot retries, or run `sh \S+\/etc\/bootstrap\/install\.sh`$/,
  );
}

const placed = (boot: ScratchBoot) =>
  Object.keys(filesOf(SMALL)).filter((path) => boot.tree()[path] === filesOf(SMALL)[path]);

describe.runIf(canMount())('a first boot', () => {
  test('reports a lack of disk space, starts nothing, and succeeds once there is space', () => {
    const disk = smallDisk('400k');
    let failed = 0;
    for (let kib = 0; ; kib += 12) {
      const boot = machine(disk);
      boot.deliver(bootFiles(machineOf(SMALL)));
      const { bavail, bsize } = statfsSync(disk);
      writeFileSync(join(disk, 'filler'), Buffer.alloc(Math.max(0, bavail * bsize - kib * 1024)));
      const ended = boot.run();
      rmSync(join(disk, 'filler'));
      if (ended.status === 0) {
        expect(boot.read('/var/lib/bootstrap/revisions/1/index')).toBe(revisionIndex(SMALL));
        expect(placed(boot)).toHaveLength(5);
        break;
      }
      failed += 1;
      expectSaid(ended, /No space left on device|I\/O error/);
      expect(boot.systemctl()).not.toContain('restart --no-block kubelet.service');
      expect(boot.has('/var/lib/bootstrap/current') && placed(boot).length < 5).toBe(false);
      for (const name of boot.has(MANIFESTS)
        ? readdirSync(boot.at(MANIFESTS)).filter((each) => !each.startsWith('.'))
        : [])
        expect(placed(boot)).toContain(`${MANIFESTS}/${name}`);
      expect(boot.run()).toMatchObject({
        status: 0,
        stderr: 'bootstrap: all files are installed, the kubelet is starting\n',
      });
      expect(placed(boot)).toHaveLength(5);
      for (const name of readdirSync(disk)) rmSync(join(disk, name), { recursive: true, force: true });
    }
    expect(failed).toBeGreaterThan(5);
  });

  test.each(['/etc', '/etc/kubernetes', '/var/lib', '/var/lib/kubelet'])(
    'reports a read-only %s, starts nothing, and succeeds once it is writable',
    (path) => {
      const boot = machine();
      onTestFinished(mountDisk(boot.at(path), '400k'));
      boot.deliver(bootFiles(machineOf(SMALL)));
      remount(boot.at(path), 'ro');
      expectSaid(boot.run(), /Read-only file system/);
      expect(boot.systemctl()).not.toContain('restart --no-block kubelet.service');
      expect(boot.has('/var/lib/bootstrap/current')).toBe(false);
      expect(boot.tree(MANIFESTS)).toEqual({});
      remount(boot.at(path), 'rw');
      expect(boot.run()).toMatchObject({ status: 0 });
      expect(placed(boot)).toHaveLength(5);
    },
  );
});

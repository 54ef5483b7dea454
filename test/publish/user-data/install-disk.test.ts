import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readdirSync, rmSync, statfsSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, describe, expect, test } from 'vitest';
import { revisionIndex } from '../../../src/node-files/revision-index.ts';
import { file, MANIFESTS, manifest, nodeFiles } from '../../support/node-box.ts';
import { leftOut, NO_MOUNT } from '../../support/tools.ts';
import {
  bootFiles,
  type Ended,
  filesOf,
  machineOf,
  type ScratchBoot,
  scratchBoot,
} from '../../support/user-data-machine.ts';

// @module-tag slow: 10 s

const SMALL = nodeFiles([
  file('/etc/kubernetes/pki/ca.crt', 'certificate\n'),
  file('/etc/kubernetes/pki/ca.key', 'key\n', { mode: 0o600 }),
  file('/var/lib/kubelet/config.yaml', 'kubelet\n'.padEnd(20_000, '.'), { kind: 'kubelet' }),
  manifest('etcd', 'etcd\n'),
  manifest('kube-apiserver', 'apiserver\n'),
]);

const asRoot = (...argv: readonly string[]): boolean => {
  const [program = '', ...args] = process.geteuid?.() === 0 ? argv : ['sudo', '-n', ...argv];
  return spawnSync(program, args, { stdio: 'ignore' }).status === 0;
};
const options = `size=400k,mode=700,uid=${process.geteuid?.()},gid=${process.getegid?.()}`;
const mounted: string[] = [];
function mount(dir: string): boolean {
  mkdirSync(dir, { recursive: true });
  const works = asRoot('mount', '-t', 'tmpfs', '-o', options, 'bootstrap-test', dir);
  if (works) mounted.unshift(dir);
  return works;
}

/** A separate file system for the complete machine. */
const disk = mkdtempSync(join(tmpdir(), 'bootstrap-disk-'));
const canMount = mount(disk);
if (!canMount) leftOut(NO_MOUNT);

const boots: ScratchBoot[] = [];
afterEach(() => {
  for (const dir of mounted.filter((each) => each !== disk)) {
    asRoot('umount', dir);
    mounted.splice(mounted.indexOf(dir), 1);
  }
  for (const boot of boots.splice(0)) boot.remove();
  for (const name of readdirSync(disk)) rmSync(join(disk, name), { recursive: true, force: true });
});
afterAll(() => {
  if (canMount) asRoot('umount', disk);
  rmSync(disk, { recursive: true, force: true });
});

function machine(root?: string): ScratchBoot {
  const boot = scratchBoot(root === undefined ? {} : { root });
  boots.push(boot);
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

describe.runIf(canMount)('a first boot', () => {
  test('reports a lack of disk space, starts nothing, and succeeds once there is space', () => {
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
      expect(mount(boot.at(path))).toBe(true);
      boot.deliver(bootFiles(machineOf(SMALL)));
      expect(asRoot('mount', '-o', 'remount,ro', boot.at(path))).toBe(true);
      expectSaid(boot.run(), /Read-only file system/);
      expect(boot.systemctl()).not.toContain('restart --no-block kubelet.service');
      expect(boot.has('/var/lib/bootstrap/current')).toBe(false);
      expect(boot.tree(MANIFESTS)).toEqual({});
      expect(asRoot('mount', '-o', 'remount,rw', boot.at(path))).toBe(true);
      expect(boot.run()).toMatchObject({ status: 0 });
      expect(placed(boot)).toHaveLength(5);
    },
  );
});

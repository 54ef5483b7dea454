import { spawnSync } from 'node:child_process';
import { cpSync, existsSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { BOOTSTRAP, bootstrap } from '../support/cli.ts';
import { offlineCluster } from '../support/offline-cluster.ts';
import { canMount, remount, smallDisk } from '../support/small-disk.ts';

// @module-tag slow: 30 s

const NO_SPACE = 'error: cannot write to stdout: no space left on device';
const NEXT = 'certs rotate-ca all --next-phase --yes';

async function cluster() {
  const opened = await offlineCluster({ access: { admins: { users: ['ann'] } } });
  opened.run(0, 'init');
  // descriptor 3 is a pipe whose reader has exited
  const shell = (line: string) =>
    spawnSync('bash', ['-c', `exec 3> >(true); wait $!; "$0" "$1" ${line}`, process.execPath, BOOTSTRAP], {
      cwd: opened.dir,
      encoding: 'utf8',
    });
  const expectFailure = (line: string, message: string) => {
    const { status, stderr } = shell(line);
    expect([status, stderr.match(/^error: .*/gm)], line).toEqual([1, [message]]);
  };
  return { ...opened, shell, expectFailure };
}

describe('output that cannot be written', { timeout: 300_000 }, () => {
  test('fails each command that prints keys, user-data or steps', async () => {
    const { expectFailure } = await cluster();
    for (const command of [
      'init',
      'kubeconfig ann --admin',
      'pki credential admin',
      'user-data',
      'user-data --node cp1 --out -',
      'user-data --node cp1 --out - -o json',
      'certs export etcd --out exported',
      'certs schedule',
      'certs renew',
      'render',
      'certs rotate-sa-key',
      'certs rotate-sa-key --next-phase --yes',
      'certs rotate-sa-key --status',
      'certs rotate-sa-key --rollback --next-phase --yes',
    ])
      expectFailure(`${command} >/dev/full`, NO_SPACE);
  });

  test.runIf(canMount())('is detected if the disk has room for a part of it', async () => {
    const { expectFailure } = await cluster();
    const file = join(smallDisk('4k'), 'out');
    for (const command of ['user-data --node cp1 --out -', 'kubeconfig ann --admin', `${NEXT} -o json`]) {
      writeFileSync(file, Buffer.alloc(4000));
      expectFailure(`${command} >>${file}`, NO_SPACE);
      expect(statSync(file).size).toBeGreaterThan(4000);
    }
  });

  test('into a closed pipe is an error for keys and steps, but not for a listing', async () => {
    const { shell, expectFailure } = await cluster();
    expect(shell('certs list >&3')).toMatchObject({ status: 0, stderr: '' });
    for (const command of ['user-data --node cp1 --out -', NEXT])
      expectFailure(`${command} >&3`, 'error: cannot write to stdout: the pipe was closed');
  });

  test('is printed again by the next run of a rotation, also its end', async () => {
    const { dir, run, expectFailure } = await cluster();
    for (const text of ['Phase "trust"', 'Phase "issue"', 'Phase "distrust"', 'The rotation is finished']) {
      expectFailure(`${NEXT} -o json >/dev/full`, NO_SPACE);
      expect(run(0, ...NEXT.split(' '))).toContain(text);
    }
    expect(existsSync(join(dir, 'pki/rotation.json'))).toBe(false);
  });
});

describe.runIf(canMount())('a directory that cannot be written', { timeout: 300_000 }, () => {
  test('still prints user-data', async () => {
    const { dir, run } = await cluster();
    const args = ['user-data', '--node', 'cp1', '--out', '-'];
    run(0, ...args);
    const disk = smallDisk('20m');
    cpSync(dir, disk, { recursive: true });
    const { stdout } = bootstrap(disk, ...args);
    remount(disk, 'ro');
    expect(bootstrap(disk, ...args)).toMatchObject({ status: 0, stdout });
  });
});

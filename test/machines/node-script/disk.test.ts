import { execFileSync } from 'node:child_process';
import { chmodSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import {
  apply,
  type Box,
  facts,
  file,
  installedTree,
  makeBox,
  manifest,
  NODE_SCRIPT,
  nodeFiles,
  put,
  thrown,
  tree,
} from '../../support/node-box.ts';
import { canMount, remount, smallDisk } from '../../support/small-disk.ts';

// @module-tag slow: 10 s

const WHO = 'bootstrap apply by ann@desk (process 1)';

/** A bundle with a file of `kib` KiB. */
const sample = (word: string, kib = 1) =>
  nodeFiles([
    file('/etc/kubernetes/pki/ca.key', `key ${word}\n`, { mode: 0o600 }),
    file('/etc/kubernetes/large', `${word}\n`.padEnd(kib * 1024, '.')),
    manifest('etcd', `etcd ${word}\n`),
  ]);

describe.runIf(canMount())('on a small disk', () => {
  let disk: string;
  let box: Box;
  beforeEach(() => {
    disk = smallDisk('1200k');
  });
  afterEach(() => box.remove());

  /** Fills the disk except for this space. */
  const fill = (kib: number) => {
    const { freeBytes } = JSON.parse(
      execFileSync('stat', ['-f', '-c', '{"freeBytes": %a}', disk], { encoding: 'utf8' }),
    ) as { freeBytes: number };
    writeFileSync(join(disk, 'filler'), Buffer.alloc(Math.max(0, freeBytes * 4096 - kib * 1024)));
  };
  const empty = () => rmSync(join(disk, 'filler'), { force: true });

  const withOne = async () => {
    box = makeBox({ root: disk });
    const agent = box.agent();
    await apply(agent, sample('one'));
    await agent.lock(WHO);
    return agent;
  };
  const seen = () => {
    const { '/filler': _, ...rest } = tree(box);
    return rest;
  };

  test('a file set that does not fit leaves no files, and the error shows the free space', async () => {
    const agent = await withOne();
    fill(60);
    const error = await thrown(put(agent, sample('two', 100)));
    expect(error.code).toBe('failed');
    expect(error.message).toMatch(
      /^cp1: the files cannot be stored on this node: no space left on the file system of \/var\/lib\/bootstrap \(\d+ KiB and \d+ inodes free\): tar: /,
    );
    expect(readdirSync(box.state('revisions'))).toEqual(['1']);
    expect(seen()).toEqual(installedTree(sample('one')));
    empty();
    await put(agent, sample('two', 100));
  });

  test('a file set that can be stored but not activated changes nothing', async () => {
    const agent = await withOne();
    // enough for the revision with its node.sh, but not for a second copy of the large file
    fill(Math.ceil(NODE_SCRIPT.complete.length / 1024) + 170);
    const error = await thrown(put(agent, sample('two', 100), 'restart', 60));
    expect(error.message).toMatch(/^cp1: the new files cannot be written: no space left .*; nothing was changed$/);
    expect((await facts(agent)).transaction).toBeUndefined();
    expect(seen()).toEqual(installedTree(sample('one')));
    empty();
    expect(await apply(agent, sample('two', 100))).toBe(2);
  });

  test('an activated revision can be rolled back without a free block', async () => {
    const agent = await withOne();
    await put(agent, sample('two'), 'restart', 1);
    fill(0);
    await delay(1100);
    expect(await box.own('expire')).toMatchObject({ status: 0 });
    expect(seen()).toEqual(installedTree(sample('one')));
    expect((await facts(agent)).transaction).toBeUndefined();
    empty();
    await put(agent, sample('two'), 'restart', 60);
    fill(0);
    await agent.rollBack('no room');
    expect(seen()).toEqual(installedTree(sample('one')));
  });

  test('an activated revision can be committed without a free block', async () => {
    const agent = await withOne();
    await put(agent, sample('two'), 'restart', 60);
    fill(0);
    await agent.commit(2);
    expect((await facts(agent)).current).toBe(2);
    expect(await box.own('recover')).toMatchObject({ status: 1 }); // this still cannot be recorded
    empty();
    await apply(agent, sample('three'));
    expect((await facts(agent)).current).toBe(3);
  });

  test('a read-only file system is detected and reported', async () => {
    const agent = await withOne();
    await put(agent, sample('two'), 'restart', 60);
    const before = seen();
    remount(disk, 'ro');
    expect((await facts(agent)).disk.writable).toBe(false);
    expect((await thrown(agent.rollBack('x'))).message).toContain('Read-only file system');
    expect((await thrown(agent.commit(2))).message).toContain('Read-only file system');
    expect((await thrown(agent.lock(WHO))).message).toContain('Read-only file system');
    expect((await thrown(put(agent, sample('three')))).message).toContain('Read-only file system');
    expect(seen()).toEqual(before);
    remount(disk, 'rw');
    await agent.rollBack('it is writable again');
    expect(seen()).toEqual(installedTree(sample('one')));
  });
});

describe('without permissions', () => {
  test('an inaccessible directory is reported', async () => {
    // root can access everything
    const uid = process.geteuid?.() === 0 ? 65534 : undefined;
    const box = makeBox({ ...(uid !== undefined && { uid }) });
    const own = (path: string) => uid !== undefined && execFileSync('chown', ['-R', String(uid), path]);
    try {
      box.write('/etc/kubernetes/secret/file', 'x', 0o600);
      own(box.root);
      const wanted = nodeFiles([file('/etc/kubernetes/secret/file', 'y')], []);
      chmodSync(box.at('/etc/kubernetes/secret'), 0);
      const agent = box.agent();
      expect((await thrown(facts(agent, wanted))).message).toContain('Permission denied');
      chmodSync(box.at('/etc/kubernetes/secret'), 0o500);
      await agent.lock(WHO);
      const error = await thrown(put(agent, wanted));
      expect(error.message).toMatch(/^cp1: the new files cannot be written: .*Permission denied; nothing was changed$/);
      chmodSync(box.at('/etc/kubernetes/secret'), 0o700);
      expect(box.read('/etc/kubernetes/secret/file')).toBe('x');
      chmodSync(box.state(''), 0);
      expect((await thrown(facts(agent, wanted))).message).toBe('cp1: /var/lib/bootstrap: permission denied');
    } finally {
      box.remove();
    }
  });
});

import { createHash } from 'node:crypto';
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { newestEtcdTag } from '../../../src/kubernetes/versions/etcd-releases.ts';
import { replay } from '../../recorded/recorded.ts';
import { facts, MANIFESTS, makeBox, program } from '../../support/node-box.ts';

// @module-tag slow: 10 s

const FOLDER = '/var/backups/etcd';
const DEFAULT_IMAGE = `example.com:5000/etcd:${newestEtcdTag('3.6')}`;
const DATA = Buffer.from('data');
const SNAPSHOT = Buffer.concat([DATA, createHash('sha256').update(DATA).digest()]);
const SHA = createHash('sha256').update(SNAPSHOT).digest('hex');

/** Creates the data directory, and records the program. */
const RESTORE = `for word; do case $word in --data-dir=*) mkdir -p "\${word#*=}/member/snap"; : >"\${word#*=}/member/snap/db" ;; esac; done
echo "\${0##*/}" >>"$BOOTSTRAP_NODE_ROOT/restored"`;

/**
 * Images are the directories below /images; `pull` copies them from /registry. Each becomes the lowest of 40 layers, on a disk with a long
 * path. The line of `mounts` is that of containerd's overlayfs snapshotter; test/integration/opened-snapshot.test.ts uses the real one.
 */
const CTR = `cd "$BOOTSTRAP_NODE_ROOT"
for last; do :; done
at="$PWD/mnt/a second disk/containerd/io.containerd.snapshotter.v1.overlayfs/snapshots"
case $2 in
  create) [ -d "images/$3" ] || { echo "ctr: image \\"$3\\": not found" >&2; exit 1; }; echo "$3" >"container-$4" ;;
  mounts)
    lowest=$(cksum <"container-$4" | cut -d ' ' -f 1)
    mkdir -p "$at/$lowest" && ln -sfn "$PWD/images/$(cat "container-$4")" "$at/$lowest/fs"
    echo "mount -t overlay overlay $3 -o index=off,workdir=$at/2000/work,upperdir=$at/2000/fs,lowerdir=$(seq -f "$at/%g/fs:" 1039 -1 1001 | tr -d '\\n')$at/$lowest/fs" ;;
  delete) rm "container-$3" ;;
  pull) [ -d "registry/$last" ] || { echo 'ctr: failed to resolve reference' >&2; exit 1; }; cp -R "registry/$last" "images/$last" ;;
esac`;

/** What the `mount` of util-linux 2.41 prints. */
const MOUNT_FAILS = `echo "mount: $4: wrong fs type, bad option, bad superblock on overlay, missing codepage or helper program, or other error." >&2
echo '       dmesg(1) may have more information after failed mount system call.' >&2; exit 32`;

/** With the limits of the kernel for the old system call and for the new ones. */
const MOUNT = `[ "\${LIBMOUNT_FORCE_MOUNT2:-}" = always ] && most=4095 || most=255
[ \${#6} -le $most ] || { ${MOUNT_FAILS}; }
cp -R "\${6##*:}/." "$4" && echo "$4" >>"$BOOTSTRAP_NODE_ROOT/mounted"`;

/** A node of a kubeadm cluster, whose etcd image contains only etcd and etcdctl. */
function nodeWith(etcdctl: '3.5.30' | '3.6.13', image = 'example.com:5000/etcd:old') {
  const box = makeBox();
  onTestFinished(() => box.remove());
  const install = (path: string, text: string) => box.write(path, `#!/bin/sh\n${text}\n`, 0o755);
  box.write(`${MANIFESTS}/etcd.yaml`, `spec:\n  containers:\n  - name: etcd\n    image: ${image}\n`);
  writeFileSync(box.at('/snapshot'), SNAPSHOT);
  install('/usr/bin/ctr', CTR);
  program(join(box.dir, 'bin/mount'), MOUNT);
  program(join(box.dir, 'bin/umount'), 'rm -rf "$2/usr"');
  // containerd stores an image with a digest without its tag
  const stored = image.replace(/:[^:]+@/, '@');
  install(
    `/images/${stored}/usr/local/bin/etcd`,
    `exec '${process.execPath}' -e "require('net').createServer().listen('client:0')"`,
  );
  install(
    `/images/${stored}/usr/local/bin/etcdctl`,
    `for last; do :; done
case "$*" in
  *--help) ${replay(`etcdctl-${etcdctl}`, 'help of snapshot restore')} ;;
  *'snapshot restore'*) ${RESTORE} ;;
  *'snapshot save'*) cp '${box.at('/snapshot')}' "$last" ;;
  *unix://*) echo '"Revision" : 7' ;;
esac`,
  );
  const agent = box.agent();
  return {
    box,
    installEtcdutl: (folder: string) => install(join(folder, 'etcdutl'), RESTORE),
    backup: () => box.own(['backup', 'https://127.0.0.1:2379', 'cp1', FOLDER, '2']),
    async restore() {
      box.write(`/var/lib/bootstrap/snapshots/${SHA}/db`, '');
      await agent.lock('bootstrap etcd restore');
      const member = { member: 'cp1', peerUrls: 'https://10.0.0.11:2380', dataDir: '/var/lib/etcd' };
      await agent.prepareRestore(SHA, { ...member, initialCluster: '', clusterToken: 't', bump: 1, time: 'now' });
    },
    restoredBy: () => (box.has('/restored') ? box.read('/restored').trim().split('\n') : []),
  };
}

test('etcdctl 3.5 verifies backups and restores snapshots', async () => {
  const node = nodeWith('3.5.30');
  expect(await node.backup()).toMatchObject({ status: 0, stderr: expect.stringMatching(/36 bytes$/) });
  await node.restore();
  expect(node.restoredBy()).toEqual(['etcdctl', 'etcdctl']);
});

test.each(['example.com:5000/etcd:3.6.4-0', `example.com:5000/etcd:3.6.4-0@sha256:${SHA}`])(
  'with %s, etcdutl comes from the default image of the same repository',
  async (image) => {
    const node = nodeWith('3.6.13', image);
    node.installEtcdutl(`/registry/${DEFAULT_IMAGE}/usr/local/bin`);
    await node.restore();
    expect(node.restoredBy()).toEqual(['etcdutl']);
    expect(node.box.has('/var/lib/etcd/restored/member')).toBe(true);
    expect(readdirSync(node.box.state('images'))).toEqual([]);
  },
);

test('a restore takes etcdutl from the pinned image, if the node has a pin for it', async () => {
  const node = nodeWith('3.6.13');
  const pin = `${DEFAULT_IMAGE}@sha256:${'7'.repeat(64)}`;
  node.box.write('/etc/kubernetes/etcdutl-image', `${pin}\n`);
  node.installEtcdutl(`/registry/${DEFAULT_IMAGE}/usr/local/bin`);
  await expect(node.restore()).rejects.toThrow(`${pin} is not available`);
});

test('if no image provides etcdutl, a restore reports what to install, and works afterwards', async () => {
  const node = nodeWith('3.6.13');
  await expect(node.restore()).rejects.toThrow(
    `its etcd image has no etcdutl, and ${DEFAULT_IMAGE} is not available (ctr: failed to resolve reference): install etcdutl`,
  );
  node.installEtcdutl('/usr/bin');
  await node.restore();
  expect(node.restoredBy()).toEqual(['etcdutl']);
});

test('a node that cannot restore snapshots keeps backups whose checksum is right', async () => {
  const { box, backup } = nodeWith('3.6.13');
  expect(await backup()).toMatchObject({
    status: 0,
    stderr: expect.stringContaining('only its checksum was verified'),
  });
  expect((await facts(box.agent())).unrestorable).toContain('its etcd image has no etcdutl');
  const kept = readdirSync(box.at(FOLDER));
  expect(kept).toEqual([expect.stringMatching(/^cp1-.*Z\.db$/)]);
  box.write('/snapshot', 'x'.repeat(64));
  expect(await backup()).toMatchObject({ status: 1, stderr: expect.stringContaining('does not end with its SHA-256') });
  expect(readdirSync(box.at(FOLDER)).map((name) => readFileSync(box.at(`${FOLDER}/${name}`)))).toEqual([SNAPSHOT]);
});

test('an image with 40 layers is mounted; if that fails, its programs come from the layers', async () => {
  const node = nodeWith('3.5.30');
  await node.restore();
  expect(node.box.has('/mounted')).toBe(true);
  program(join(node.box.dir, 'bin/mount'), MOUNT_FAILS);
  await node.restore();
  expect([node.restoredBy(), readdirSync(node.box.state('images'))]).toEqual([['etcdctl', 'etcdctl'], []]);
  expect(readdirSync(node.box.at('/images/example.com:5000/etcd:old/usr/local/bin'))).toEqual(['etcd', 'etcdctl']);
});

test('if both ways fail, the error quotes the line with the reason', async () => {
  const node = nodeWith('3.5.30');
  program(join(node.box.dir, 'bin/mount'), MOUNT_FAILS);
  rmSync(node.box.at('/images/example.com:5000/etcd:old/usr'), { recursive: true });
  await expect(node.restore()).rejects.toThrow(/not available \(mount: \S+: wrong fs type/);
});

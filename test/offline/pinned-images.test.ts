import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { newestPatch } from '../../src/kubernetes/versions/version.ts';
import { unprotectedFile } from '../support/spec.ts';
import { canHaveNetwork, startNetwork } from './company-network.ts';

// @module-tag slow: 60 s

/** A cluster whose images are in a registry, and pinned. */
async function withPinnedCluster() {
  const network = await startNetwork();
  const { must, bootstrap } = network;
  network.write('cluster/cluster.yaml', unprotectedFile('nodes: [{name: cp1, addresses: [10.0.0.11]}] # the only one'));
  must(bootstrap('init'));
  const list = (...args: readonly string[]) =>
    must(bootstrap('images', 'list', ...args))
      .stdout.trim()
      .split('\n');

  const tags = list();
  const registry = await network.startRegistry(443);
  const first = await network.pushIndex('first', ...tags);
  must(bootstrap('images', 'pin'));

  const etcd = tags.find((tag) => tag.includes('/etcd:')) ?? '';
  return {
    ...network,
    registry,
    list,
    tags,
    etcd,
    first,
    clusterFile: () => network.read('cluster/cluster.yaml'),
  };
}

describe.runIf(canHaveNetwork())('pins with real programs', { timeout: 600_000 }, () => {
  test('after a tag has moved, a new node and a mirror get the pinned image, until the user updates the pin', async () => {
    const network = await withPinnedCluster();
    const { must, run, bootstrap, list, tags, etcd, first, clusterFile } = network;
    expect(list()).toEqual(tags.map((tag) => `${tag}@${first.digest}`));
    const pinned = clusterFile();
    expect(pinned).toContain('# the only one');

    const second = await network.pushIndex('second', ...tags);
    expect(must(bootstrap('images', 'pin')).stderr).toContain(`${etcd} has moved to ${second.digest}`);
    expect(clusterFile()).toBe(pinned);

    await network.bootNode(true);
    const { image } = parse(network.read('root/etc/kubernetes/manifests/etcd.yaml')).spec.containers[0];
    const settings = must(['containerd', '--config', '/run/containerd-bootstrap.toml', 'config', 'dump']).stdout;
    const [, sandbox = ''] = /sandbox_image = "(.*)"/.exec(settings) ?? [];
    for (const each of [image, sandbox]) {
      expect(await network.pull(each)).toBe('');
      expect(await network.idOf(each)).toBe(first.id);
    }

    await network.startRegistry(8443);
    const mirror = 'harbor.test:8443/k8s';
    const unfilled = run(bootstrap('images', 'pin', '--set', `spec.imageRepository=${mirror}`));
    expect([unfilled.status, unfilled.stderr]).toEqual([1, expect.stringContaining('`bootstrap images mirror')]);
    expect(clusterFile()).toBe(pinned);

    // the pins already name the mirror, which is still empty
    network.write('cluster/cluster.yaml', pinned.replace('registry.k8s.io/etcd', `${mirror}/etcd`));
    must(bootstrap('images', 'mirror', mirror));
    must(bootstrap('config', 'validate'));
    const mirrored = list();
    expect(mirrored.filter((each) => each.startsWith(mirror) && each.endsWith(first.digest))).toHaveLength(tags.length);
    expect(must(bootstrap('images', 'pin')).stdout).toContain('already pinned');

    const mirroredEtcd = etcd.replace('registry.k8s.io', mirror);
    await network.pushIndex('second', mirroredEtcd);
    expect(must(bootstrap('images', 'pin', '--update')).stdout).toContain('1 image pinned');
    expect(list()).toContain(`${mirroredEtcd}@${second.digest}`);

    const withoutMirror = must(bootstrap('images', 'pin', '--set', 'spec.imageRepository=null'));
    expect(withoutMirror.stderr).toContain(`nodes pull from ${mirror}/`);

    const ownBuild = ['--set', `spec.images.etcd=${etcd.replace('registry.k8s.io', 'harbor.test:8443/missing')}`];
    const replaced = run(bootstrap('images', 'mirror', 'harbor.test:8443/next', ...ownBuild));
    expect([replaced.status, replaced.stderr]).toEqual([1, expect.stringContaining('missing/etcd')]);
  });

  test('a bundle has the pinned images, which containerd finds without a registry', async () => {
    const network = await withPinnedCluster();
    const { must, run, bootstrap, tags, etcd, first } = network;
    await network.pushIndex('second', ...tags);

    const wrong = `spec.images.etcd=${etcd}@sha256:${'7'.repeat(64)}`;
    const rejected = run(bootstrap('bundle', 'create', 'wrong.tar', '--set', wrong));
    expect([rejected.status, rejected.stderr]).toEqual([1, expect.stringContaining('registry.k8s.io/etcd@sha256:777')]);

    must(bootstrap('bundle', 'create', 'offline.tar'));
    await network.registry.stop();
    await network.bootNode(false);
    must(['sh', '-ec', 'mkdir unpacked; tar -C unpacked -xf offline.tar']);
    must(['env', `CONTAINERD_ADDRESS=${network.socket}`, 'sh', 'unpacked/install.sh', 'unpacked', 'unpacked']);

    for (const image of [...network.list(), ...tags]) expect(await network.idOf(image), image).toBe(first.id);
  });

  test('`images pin --to` pins all steps of an upgrade, and keeps the current pins', async () => {
    const network = await withPinnedCluster();
    const { must, bootstrap, list } = network;
    const tags = ['v1.33.4', `v1.34.${newestPatch(34)}`, 'v1.35.2'].flatMap((version) =>
      list('--set', 'spec.images=null', '--set', `spec.kubernetesVersion=${version}`),
    );
    const { digest } = await network.pushIndex('older', ...new Set(tags));

    network.write(
      'cluster/cluster.yaml',
      unprotectedFile('nodes: [{name: cp1, addresses: [10.0.0.11]}]\nkubernetesVersion: v1.33.4'),
    );
    must(bootstrap('images', 'pin', '--to', 'v1.35.2'));

    const pins = Object.values(parse(network.clusterFile()).spec.images).flat();
    expect(pins.sort()).toEqual([...new Set(tags)].map((tag) => `${tag}@${digest}`).sort());
    for (const step of [['--to', 'v1.35.2'], ['--to', 'v1.35.2'], ['--undo']]) {
      must(bootstrap('upgrade', ...step, '--no-apply'));
      expect(list().filter((image) => !image.endsWith(digest))).toEqual([]);
    }
  });
});

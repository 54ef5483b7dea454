import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { splitReference } from '../../../src/kubernetes/values/image-references.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { addRigSettings, edit, must, NODE_ADDRESSES, waitUntilHealthy } from '../support/cluster.ts';
import { kubeJson } from '../support/kube.ts';
import { imageLayout } from '../support/network-images.ts';
import { CLUSTER, HOME, RIG } from '../support/places.ts';
import { admin, inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';
import { addWorker, newHost } from '../support/worker.ts';

const USER_HOME = join(HOME, 'pinned');
const BUNDLE = join(CLUSTER, 'offline.tar');
/** The rig's registry reads the layouts in the order of their names, so the tags in this one take precedence. */
const MOVED = join(RIG, 'images', 'zz-moved');

const removeImages = (host: string) =>
  inHost(
    host,
    'for image in $(ctr -n k8s.io images ls -q); do ctr -n k8s.io images rm --sync "$image" >/dev/null; done',
  );

/** Lets these tags name the image of nginx. */
function moveTags(tags: readonly string[]): void {
  const [other] = JSON.parse(readFileSync(`${imageLayout('nginx')}/index.json`, 'utf8')).manifests;
  const manifests = tags.map((tag) => ({ ...other, annotations: { 'io.containerd.image.name': tag } }));
  mkdirSync(MOVED, { recursive: true });
  writeFileSync(join(MOVED, 'index.json'), JSON.stringify({ schemaVersion: 2, manifests }));
}

describe('a cluster with pinned images', { timeout: 10 * 60_000 }, () => {
  let pins: readonly string[] = [];
  const pinOf = (name: string) => pins.find((image) => image.includes(`/${name}:`)) ?? name;

  /** Waits until kube-proxy runs on a node, and checks that the node has only pinned images. */
  async function expectPinned(node: string): Promise<void> {
    const { spec } = await until(`kube-proxy runs on ${node}`, async () => {
      const selectors = ['-l', 'k8s-app=kube-proxy', '--field-selector', `spec.nodeName=${node}`];
      const [pod] = (await kubeJson('get', 'pods', '-n', 'kube-system', ...selectors)).items;
      return pod?.status.containerStatuses?.[0].ready ? pod : undefined;
    });
    expect(spec.containers[0].image).toBe(pinOf('kube-proxy'));

    const stored = (await inHost(node, 'ctr -n k8s.io containers ls | awk "NR > 1 { print \\$2 }"')).split('\n');
    const digests = stored.map((image) => splitReference(image).digest);
    for (const name of ['pause', 'kube-proxy'])
      expect(digests, `${stored}`).toContain(splitReference(pinOf(name)).digest);
  }

  beforeAll(async () => {
    rmSync(MOVED, { recursive: true, force: true });
    await rig('down');
    await rig('up', '1');
    await removeImages('cp1');
    rmSync(CLUSTER, { recursive: true, force: true });
    mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
    must(await bootstrap('init', '--profile', 'single', '--node', `cp1=${NODE_ADDRESSES.cp1}`));
    addRigSettings();
    edit({ 'spec.networking.serviceSubnet': '10.32.0.0/16' });

    // skopeo asks the registry of the rig
    const settings = join(USER_HOME, '.config/containers');
    mkdirSync(settings, { recursive: true });
    writeFileSync(
      join(settings, 'registries.conf'),
      '[[registry]]\nprefix = "registry.k8s.io"\nlocation = "10.99.0.1:5000/registry.k8s.io"\ninsecure = true\n',
    );
    vi.stubEnv('HOME', USER_HOME);
  });
  afterAll(async () => {
    vi.unstubAllEnvs();
    for (const dir of [MOVED, USER_HOME]) rmSync(dir, { recursive: true, force: true });
    // the next scenario needs the registry
    await rig('down');
  });

  test('starts from the registry', async () => {
    must(await bootstrap('images', 'pin'));
    const listed = must(await bootstrap('images', 'list'));
    pins = listed.stdout.trim().split('\n');
    expect(pins.filter((image) => !image.includes('@sha256:'))).toEqual([]);

    must(await bootstrap('apply', '--yes'));
    await waitUntilHealthy();
    await expectPinned('cp1');
  });

  test('gives a new node the pinned images after their tags have moved', async () => {
    moveTags(['pause', 'kube-proxy'].map((name) => pinOf(name).replace(/@.*/, '')));
    expect(must(await bootstrap('images', 'pin')).stderr).toMatch(/kube-proxy:\S+ has moved/);

    await newHost('w2');
    await removeImages('w2');
    await addWorker();
    await expectPinned('w2');
  });

  test('is renewed, saved and restored although a pin is missing', async () => {
    edit({ 'spec.images.kube-scheduler': pinOf('kube-scheduler').replace('@', '-other@') });
    expect(await bootstrap('apply', '--yes')).toMatchObject({ status: 65 });

    const snapshot = join(USER_HOME, 'etcd.db');
    must(await bootstrap('certs', 'renew', '--apply', '--yes'));
    must(await bootstrap('etcd', 'snapshot', '--out', snapshot));
    must(await bootstrap('etcd', 'restore', snapshot, '--yes'));

    edit({ 'spec.images.kube-scheduler': pinOf('kube-scheduler') });
    must(await bootstrap('apply', '--yes'));
    await waitUntilHealthy();
  });

  test('gives a new node the pinned images from a bundle, without a registry', async () => {
    must(await bootstrap('bundle', 'create', BUNDLE));
    await admin('kill', readFileSync(join(RIG, 'run/registry.dpid'), 'utf8').trim());
    edit({ 'spec.bundle.file': 'offline.tar' });

    await newHost('w1');
    await removeImages('w1');
    must(await bootstrap('nodes', 'add', 'w1=10.99.0.101', '--role', 'worker', '--yes'));
    await expectPinned('w1');
  });
});

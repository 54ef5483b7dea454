import { execFileSync } from 'node:child_process';
import { copyFileSync, linkSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { shelveContainerd } from '../support/bare-hosts.ts';
import { bootstrap, startBootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, newHosts, reinstallHosts, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { allReady, bootWith, OUT } from '../support/first-boot.ts';
import { kubeJson } from '../support/kube.ts';
import { imageLayout } from '../support/network-images.ts';
import { CLUSTER, HOME, KUBE_BIN, OLDER, OLDER_BIN, RIG, ROOT, VERSION } from '../support/places.ts';
import { admin, inHost, startRig } from '../support/rig.ts';
import { until } from '../support/until.ts';
import { WEB } from '../support/web.ts';
import { addWorker, newHost } from '../support/worker.ts';

const SCENARIO = 'machines without internet access';
const SHELF = join(HOME, 'packages');
const bundleFor = (version: string) => join(SHELF, `${version}.tar`);
/** A container image with the package manager of the hosts, and the packages in SHELF. */
const DISTRIBUTION = 'localhost/rig-debian:13';

/** A flat repository with containerd, and one for each minor version with the kubelet. */
function makeRepositories(): void {
  rmSync(SHELF, { recursive: true, force: true });
  mkdirSync(SHELF, { recursive: true });
  const kubelets = [
    [OLDER, OLDER_BIN],
    [VERSION, KUBE_BIN],
  ].map(([version = '', dir = '']) => `${version.slice(1)}=${join(dir, 'kubelet')}`);
  execFileSync('sh', [join(ROOT, 'test/e2e/programs/packages.sh'), SHELF, ...kubelets]);
  copyFileSync(join(SHELF, 'kubernetes.asc'), join(CLUSTER, 'kubernetes.asc'));
  shelveContainerd(join(SHELF, 'debian'));
}

function makeDistribution(): void {
  const sources = join(SHELF, 'etc/apt/sources.list');
  mkdirSync(join(SHELF, 'etc/apt'), { recursive: true });
  writeFileSync(sources, 'deb [trusted=yes] http://10.99.0.1:8090/debian ./\n');
  const parts =
    'bin sbin lib lib64 etc usr/bin usr/sbin usr/lib64 usr/lib/apt usr/lib/dpkg usr/lib/x86_64-linux-gnu usr/lib/os-release usr/share/dpkg usr/share/apt var/lib/dpkg';
  const line = `mkdir -p "$2/tmp" "$2/var/cache/apt/archives/partial" "$2/var/lib/apt/lists/partial"; chmod 1777 "$2/tmp"
    tar --exclude=etc/apt/sources.list -C "$1/rootfs-base" -cf "$2/image.tar" ${parts}
    tar --no-recursion -C "$2" -rf "$2/image.tar" etc/apt/sources.list tmp var/cache/apt/archives/partial var/lib/apt/lists/partial
    podman import -q "$2/image.tar" ${DISTRIBUTION} && rm "$2/image.tar"`;
  execFileSync('sh', ['-ec', line, 'sh', RIG, SHELF], { stdio: 'pipe' });
}

/** Removes everything that a new machine does not have. */
const emptyHost = (node: string) =>
  inHost(
    node,
    `for image in $(ctr -n k8s.io images ls -q); do ctr -n k8s.io images rm "$image" >/dev/null; done
systemctl disable -q --now containerd; dpkg -r --force-depends containerd; echo >/etc/apt/sources.list
rm -f /usr/bin/kubelet /usr/lib/systemd/system/kubelet.service; systemctl daemon-reload; ! command -v containerd kubelet`,
  );

describe('a cluster without internet access', { timeout: 40 * 60_000 }, () => {
  let server: ReturnType<typeof startRig>;

  beforeAll(async () => {
    await newHosts();
    makeRepositories();
    makeDistribution();
    // skopeo copies all images from the registry of the rig
    const registries = join(SHELF, '.config/containers');
    mkdirSync(registries, { recursive: true });
    const mirror =
      '[[registry]]\nprefix = "registry.k8s.io"\nlocation = "10.99.0.1:5000/registry.k8s.io"\ninsecure = true\n';
    writeFileSync(join(registries, 'registries.conf'), mirror);
    vi.stubEnv('HOME', SHELF);
    // podman's own limits are higher than some machines allow, and crun does not support the hybrid cgroups that the rig needs
    const podman = join(registries, 'containers.conf');
    const limits = '["nofile=1024:1024", "nproc=1024:1024"]';
    writeFileSync(podman, `[containers]\ndefault_ulimits = ${limits}\n[engine]\nruntime = "runc"\n`);
    vi.stubEnv('CONTAINERS_CONF', podman);
    server = startRig(['admin', 'python3', '-m', 'http.server', '8090', '--bind', '10.99.0.1', '--directory', SHELF]);
    edit({ 'spec.packages': { repository: 'http://10.99.0.1:8090', key: 'kubernetes.asc' } });
    mkdirSync(join(CLUSTER, 'addons'));
    // with tag and digest, like the images of many addons
    const [{ digest }] = JSON.parse(readFileSync(`${imageLayout('coredns')}/index.json`, 'utf8')).manifests;
    writeFileSync(join(CLUSTER, 'addons/web.yaml'), WEB.replace(/image: .*/, `$&@${digest}`));
    for (const version of [OLDER, VERSION])
      must(
        await bootstrap(
          ...['bundle', 'create', bundleFor(version), '--distribution', DISTRIBUTION],
          ...['--set', `spec.kubernetesVersion=${version}`],
        ),
      );
    server.kill();
    await Promise.all(NAMES.map(emptyHost));
    await admin('kill', readFileSync(join(RIG, 'run/registry.dpid'), 'utf8').trim());
    edit({ 'spec.kubernetesVersion': OLDER, 'spec.packages': undefined });
  });
  afterAll(() => {
    vi.unstubAllEnvs();
    server?.kill();
  });

  const webResponds = async () => {
    const { spec } = await kubeJson('get', 'service', 'web');
    for (const node of NAMES)
      await until(`the Deployment responds to ${node}`, async () =>
        (await inHost(node, `curl -s -m5 http://${spec.clusterIP}/health || :`)) === 'OK' ? true : undefined,
      );
  };

  const kubelets = async () => {
    const { items } = await kubeJson('get', 'nodes');
    return items.map(
      ({ status }: { status: { nodeInfo: { kubeletVersion: string } } }) => status.nodeInfo.kubeletVersion,
    );
  };

  test('is created from one file on new machines, until a Deployment responds', async () => {
    const without = await bootstrap('preflight');
    expect(without.stdout.replaceAll(/\s+/g, ' ')).toContain('cannot connect to registry.k8s.io, and lacks');
    const args = ['apply', '--yes', '--bundle', bundleFor(OLDER)];
    const killed = startBootstrap(...args);
    await until('images are copied', () => inHost('cp1', 'ls /var/lib/bootstrap/packages/bundle/blobs'));
    killed.kill();
    await killed.ended;
    const ran = must(await bootstrap(...args));
    figure(SCENARIO, '`apply --bundle` on new machines, resumed during the copy', ran.seconds, 's');
    await webResponds();
    expect(await kubelets()).toEqual(NAMES.map(() => OLDER));
    expect(await inHost('cp1', 'crictl images --pinned')).toMatch(/coredns .* true/);
    expect((await bootstrap('plan')).stdout).toContain('nothing to do');
  });

  test('is upgraded from a second file', async () => {
    linkSync(bundleFor(VERSION), join(CLUSTER, 'offline.tar'));
    edit({ 'spec.bundle': { file: 'offline.tar' } });
    const ran = must(await bootstrap('upgrade', '--to', VERSION, '--yes'));
    figure(SCENARIO, 'upgrade', ran.seconds, 's');
    must(await bootstrap('upgrade', '--finish', '--yes'));
    expect(await kubelets()).toEqual(NAMES.map(() => VERSION));
    await webResponds();
  });

  test('gets a new machine in place of a failed one', async () => {
    await reinstallHosts('cp3');
    await emptyHost('cp3');
    const ran = must(await bootstrap('apply', '--yes'));
    figure(SCENARIO, 'a machine with a new disk', ran.seconds, 's');
    await waitUntilHealthy();
    await webResponds();
  });

  test('gets a worker', async () => {
    await newHost('w2');
    await emptyHost('w2');
    figure(SCENARIO, 'a new worker', (await addWorker()).seconds, 's');
    const images = await inHost('w2', 'crictl images');
    expect(images).toContain('kube-proxy');
    expect(images).not.toContain('kube-apiserver');
  });

  test('is created by user-data, with the same file from a web server', async () => {
    await newHosts();
    const url = `http://10.99.0.1:8090/${VERSION}.tar`;
    const offline = ['--set', `spec.bundle={file: ${bundleFor(VERSION)}, url: "${url}"}`];
    must(await bootstrap('user-data', '--provider', 'nocloud', '--out', OUT, ...offline));
    server = startRig(['admin', 'python3', '-m', 'http.server', '8090', '--bind', '10.99.0.1', '--directory', SHELF]);
    const began = await bootWith(NAMES, ['cloud-image', 'stock-containerd']);
    must(await bootstrap('apply', '--objects', '--yes'));
    await allReady();
    figure(SCENARIO, 'from power-on with user-data until 12 of 12 pods are Ready', (Date.now() - began) / 1000, 's');
    expect(await inHost('cp2', 'ctr -n k8s.io images ls -q labels.bootstrap==pinned')).toContain('kube-apiserver');
  });
});

import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { minorFacts } from '../../../src/kubernetes/versions/facts.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { addRigSettings, edit, must } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { CLUSTER, VERSION } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';

const HOSTS = ['cp1', 'cp2'] as const;
const WORKER = '10.99.0.12';

/** A machine like those of users; `rig guise` lists the available properties. */
interface Machine {
  readonly title: string;
  readonly guises: readonly string[];
  /** The errors of `preflight` if the machine needs a change, and the function that makes it. */
  readonly needs?: { readonly errors: readonly RegExp[]; readonly fix: () => Promise<unknown> };
  /** A further step after the cluster has been created. */
  readonly afterwards?: () => Promise<unknown>;
}

const preflightFix = async () => must(await bootstrap('preflight', '--fix', '--yes'));

const MACHINES: readonly Machine[] = [
  { title: 'Ubuntu, Fedora: systemd-resolved', guises: ['resolved'] },
  {
    title: 'Debian: containerd from apt',
    guises: ['stock-containerd'],
    needs: { errors: [/\/opt\/cni\/bin/], fix: preflightFix },
  },
  {
    title: 'Ubuntu: containerd from apt, without a configuration file',
    guises: ['ubuntu-containerd', 'resolved'],
    needs: { errors: [/SystemdCgroup|cgroup/], fix: preflightFix },
  },
  {
    title: "containerd from Docker's repository",
    guises: ['docker-repo'],
    needs: { errors: [/disabled_plugins|CRI/], fix: preflightFix },
  },
  { title: 'Vagrant: two network interfaces', guises: ['two-nics', 'resolved'] },
  { title: 'Hetzner: the host name is a domain name', guises: ['fqdn'] },
  {
    title: 'Google Cloud: the host name changes at the second boot',
    guises: ['cloud-name'],
    afterwards: async () => {
      await rig('kill', ...HOSTS);
      await rig('start', ...HOSTS);
    },
  },
  {
    title: 'Flatcar, Fedora CoreOS: /usr is read-only',
    guises: ['readonly-usr'],
    ...(minorFacts(Number(VERSION.split('.')[1])).flexVolumeDir && {
      needs: { errors: [/flex-volume-plugin-dir/], fix: moveFlexVolumes },
    }),
  },
  {
    title: 'Rocky Linux 10 without kernel-modules-extra',
    guises: ['no-modules'],
    needs: { errors: [/br_netfilter.*modules-extra/s], fix: () => newDisks([]) },
  },
  {
    title: 'Raspberry Pi OS: no memory cgroup',
    guises: ['no-memory-cgroup'],
    needs: { errors: [/cgroup_enable=memory/], fix: () => newDisks([]) },
  },
  {
    title: 'Red Hat family: dnf, firewalld, no kubelet and no containerd',
    guises: ['firewalld', 'dnf'],
    needs: { errors: [/kubelet.*spec\.packages/s, /firewalld is active/], fix: installFromRepository },
    afterwards: async () => {
      await expectHeldByDnf();
      await rig('kill', ...HOSTS);
      await rig('start', ...HOSTS);
      for (const host of HOSTS) await until('firewalld runs', () => inHost(host, 'firewall-cmd --state'));
      expect(await inHost('cp2', 'firewall-cmd --list-ports')).toBe('10250/tcp 8472/udp\n');
    },
  },
  {
    title: 'root with tcsh, a user with fish, German messages',
    guises: ['shells'],
    afterwards: async () => must(await bootstrap('plan', '--set', 'spec.ssh.user=ubuntu')),
  },
  { title: 'Ubuntu 26.04: coreutils written in Rust', guises: ['uutils', 'resolved'] },
  {
    title: 'a new machine in a cloud: apt is busy when `apply` installs packages',
    guises: ['cloud-image', 'slow-apt'],
    needs: { errors: [/kubelet.*spec\.packages/s], fix: installFromKubernetes },
  },
];

/** A web server on every node, and its Service. */
const WEB = `apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      tolerations: [{operator: Exists}]
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: web}}}
      containers: [{name: web, image: nginx, imagePullPolicy: IfNotPresent}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
`;

describe('machines like those of users, from `init` to a Deployment', { timeout: 15 * 60_000 }, () => {
  beforeAll(() => {
    needNetworkImages(['flannel', 'flannel-cni-plugin', 'kube-proxy', 'coredns']);
    process.env['RIG_NO_CNI'] = '1';
  });
  afterAll(() => {
    delete process.env['RIG_NO_CNI'];
  });

  test.each(MACHINES)('the machines become a cluster: $title', async ({ title, guises, needs, afterwards }) => {
    await newDisks(guises);
    await newCluster();
    if (needs) {
      const { status, stdout } = await bootstrap('preflight');
      expect(status, stdout).toBe(2);
      for (const error of needs.errors) expect(stdout).toMatch(error);
      expect(await bootstrap('apply', '--yes'), '`apply` with preflight errors').not.toMatchObject({ status: 0 });
      await needs.fix();
    }
    const { status, stdout } = await bootstrap('preflight');
    expect(status, stdout).toBe(0);
    const { seconds } = must(await bootstrap('apply', '--yes'));
    figure(title, '`apply`', seconds, 's');
    expect((await bootstrap('status')).stdout).toContain('No problems found');
    await deployWeb();
    for (const host of HOSTS) await until(`the Service responds on ${host}`, () => serviceResponds(host), 60);
    if (!afterwards) return;
    await afterwards();
    for (const host of HOSTS) await until(`the Service responds on ${host}`, () => serviceResponds(host), 120);
    await until('the cluster is healthy again', async () => (await bootstrap('status')).status === 0 || undefined);
  });
});

/** Starts both hosts with new disks. */
async function newDisks(guises: readonly string[]): Promise<void> {
  await rig('down');
  await rig('new', ...HOSTS);
  if (guises.length) for (const host of HOSTS) await rig('guise', host, ...guises);
  await rig('up', String(HOSTS.length));
}

/** Runs `init` like a user, and adds the settings that the hosts of the rig need. */
async function newCluster(): Promise<void> {
  rmSync(CLUSTER, { recursive: true, force: true });
  mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
  must(await bootstrap('init', '--endpoint', '10.99.0.11', '--node', 'cp1=10.99.0.11', '--host', `cp2=${WORKER}`));
  addRigSettings();
  edit({ 'spec.networking': { plugin: 'flannel', podSubnet: '10.245.0.0/16', serviceSubnet: '10.32.0.0/16' } });
}

async function deployWeb(): Promise<void> {
  const file = join(CLUSTER, 'web.yaml');
  writeFileSync(file, WEB);
  await kubectl('apply', '-f', file);
  await kubectl('rollout', 'status', 'deployment/web', '--timeout=180s');
}

/** Requests the Service by its DNS name from the network namespace of a pod on this host. */
async function serviceResponds(host: string): Promise<true | undefined> {
  const ask =
    'mount --bind /tmp/resolv.conf "$(readlink -f /etc/resolv.conf)" && curl -sf -m 5 http://web.default.svc.cluster.local';
  const script = `pid=$(pgrep -xo nginx) && cp "/proc/$pid/root/etc/resolv.conf" /tmp && nsenter -t "$pid" -n unshare -m sh -c '${ask}'`;
  return (await inHost(host, script)).includes('Welcome to nginx') || undefined;
}

async function expectHeldByDnf(): Promise<void> {
  const updates = (options = '') =>
    inHost('cp2', `dnf -q --repofrompath=later,/srv/rpm/later ${options} check-update || :`);
  expect(await updates('--disableexcludes=all')).toContain('containerd.io');
  expect(await updates()).toBe('');
  // as earlier releases have left it, with an exclude of the user
  const repository = '/etc/yum.repos.d/kubernetes.repo';
  await inHost(
    'cp2',
    `sed -i 's/^excludepkgs=.*/exclude=kernel*/' /etc/dnf/dnf.conf; sed -i '/^exclude=/s/$/ cri-tools kubernetes-cni/' ${repository}`,
  );
  await inHost('cp2', 'rm /var/lib/bootstrap/packages/containerd.held');
  expect(await updates()).toContain('containerd.io');
  const processes = await inHost('cp2', 'pidof containerd kubelet');
  must(await bootstrap('apply', '--yes'));
  expect([await updates(), await inHost('cp2', 'pidof containerd kubelet')]).toEqual(['', processes]);
  expect(await inHost('cp2', `grep -h ^exclude /etc/dnf/dnf.conf ${repository}`)).toBe(
    'exclude=containerd.io kernel*\nexclude=kubelet kubeadm kubectl\n',
  );
  must(await bootstrap('plan'));
}

async function moveFlexVolumes(): Promise<void> {
  edit({ 'spec.controllerManager.extraArgs.flex-volume-plugin-dir': '/var/lib/kubelet/volumeplugins' });
}

/** Sets `spec.packages` to the repositories on the hosts, each of which is signed with a different key. */
async function installFromRepository(): Promise<void> {
  const keys: string[] = [];
  for (const host of HOSTS) {
    const file = join(CLUSTER, `${host}.asc`);
    await rig('pull', host, '/srv/rpm/key.asc', file);
    keys.push(readFileSync(file, 'utf8'));
  }
  writeFileSync(join(CLUSTER, 'rpm.asc'), keys.join('\n'));
  const containerd = { dnfRepository: 'http://127.0.0.1:8000/docker.repo' };
  edit({ 'spec.packages': { repository: 'http://127.0.0.1:8000', key: 'rpm.asc', containerd, openFirewalld: true } });
}

/** Sets `spec.packages` to pkgs.k8s.io, which the hosts have a copy of. */
async function installFromKubernetes(): Promise<void> {
  edit({ 'spec.packages': { repository: 'https://pkgs.k8s.io/core:/stable:' } });
}

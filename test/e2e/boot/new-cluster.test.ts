import { execFileSync } from 'node:child_process';
import { appendFileSync, cpSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, onTestFinished, test } from 'vitest';
import { bareHost, bareHosts } from '../support/bare-hosts.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { backUp, FOLDER, s3, shelveAge, startBucket } from '../support/bucket.ts';
import { servedCertificate } from '../support/certificates.ts';
import { edit, must, NAMES, NODE_ADDRESSES, sshToRig, WITHOUT_DEFAULTS, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { OUT } from '../support/first-boot.ts';
import { etcdMembers, kubectl, kubeJson } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { CLUSTER, HOME, PROGRAM, RIG_SCRIPTS, ROOT, VERSION } from '../support/places.ts';
import { createTestPods, denyAll, expectTraffic, setPolicies } from '../support/policies.ts';
import { createObjects } from '../support/probe.ts';
import { restarted, runningInstances } from '../support/processes.ts';
import { RIG_SETTINGS } from '../support/quick-start.ts';
import { inHost, rig, tryRig } from '../support/rig.ts';
import { asUser } from '../support/shell.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'a new cluster';
const PASSWORD = 'Kq7vTzWm41xRb';
const YEAR_SECONDS = 365 * 24 * 3600;

const onAll = (command: string) => Promise.all(NAMES.map((node) => inHost(node, command)));

/** Runs `bootstrap` without the rig's network, with a clock that is this many seconds behind. */
const earlier = (seconds: number, ...args: readonly string[]) =>
  execFileSync('unshare', ['-n', 'faketime', '-f', `-${seconds}`, ...PROGRAM, ...args], {
    cwd: CLUSTER,
    stdio: 'pipe',
  });

/** The first command of the README, with the addresses and settings of the rig. */
function init(secondsAgo = 0, profiles = 'ha', names = NAMES): void {
  needNetworkImages(['flannel', 'flannel-cni-plugin', 'kube-router']);
  rmSync(CLUSTER, { recursive: true, force: true });
  mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
  const nodes = names.flatMap((name) => ['--node', `${name}=${NODE_ADDRESSES[name]}`]);
  const options = `--profile ${profiles} --endpoint 10.99.0.10 --install-packages --kubernetes-version ${VERSION} ${RIG_SETTINGS}`;
  earlier(secondsAgo, 'init', ...options.split(' '), ...nodes);
  edit({ 'spec.ssh': sshToRig() });
}

/** Hosts with containerd and a kubelet. */
async function preparedHosts(count = 3): Promise<void> {
  await rig('down');
  process.env['RIG_NO_CNI'] = '1';
  await rig('up', String(count)).finally(() => delete process.env['RIG_NO_CNI']);
}

async function expectSecretsEncrypted(): Promise<void> {
  await kubectl('create', 'secret', 'generic', 'db', `--from-literal=password=${PASSWORD}`);
  await kubectl('create', 'configmap', 'plain', `--from-literal=text=${PASSWORD}-of-a-configmap`);
  const found = () => onAll(`grep -rhoa '${PASSWORD}[a-z-]\\{0,15\\}' /var/lib/etcd | sort -u`);
  await expect.poll(found).toEqual(Array(3).fill(`${PASSWORD}-of-a-configmap\n`));
}

async function expectPolicyBlocks(): Promise<void> {
  await createTestPods('cp1', 'cp1');
  await expectTraffic(() => true);
  await setPolicies(denyAll());
  await expectTraffic(() => false);
  await kubectl('delete', 'namespace', 'inside', 'outside');
}

async function expectSnapshotRestores(): Promise<void> {
  expect(await onAll('systemctl is-active bootstrap-backup.timer')).toEqual(Array(3).fill('active\n'));
  const file = await inHost('cp2', 'systemctl start bootstrap-backup; ls /var/backups/etcd/*.db | tail -n 1');
  await kubectl('delete', 'secret', 'db');
  must(await bootstrap('etcd', 'restore', `cp2:${file.trim()}`, '--yes'));
  expect(atob(await kubectl('get', 'secret', 'db', '-o', 'jsonpath={.data.password}'))).toBe(PASSWORD);
}

const servedEnd = async (node: (typeof NAMES)[number], port: number) =>
  Date.parse((await servedCertificate(node, port)).validTo);

/** Without moving the clock, which the hosts share: the service finds the certificates due, and extends them by two years. */
async function expectExtension(): Promise<void> {
  const [first, before] = [await servedEnd('cp1', 6443), await runningInstances()];
  const command = `sed -n '/^ExecStart=/,$p' /etc/systemd/system/bootstrap-extend.service | tr -d '\\\\' | tail -n +6`;
  expect(await onAll('systemctl is-active bootstrap-extend.timer')).toEqual(Array(3).fill('active\n'));
  await onAll(`sh /etc/kubernetes/extend-certificates.sh extend ${2 * YEAR_SECONDS} ${YEAR_SECONDS} $(${command})`);
  for (const node of NAMES)
    for (const port of [6443, 2380])
      await expect.poll(() => servedEnd(node, port), { timeout: 90_000 }).toBeGreaterThan(first + 1e9);
  expect(restarted(before, await runningInstances())).toEqual([]);
}

/** The memory of the host's processes in MiB, with each shared page counted once. */
async function idleMemory(host: string): Promise<number> {
  await delay(20_000);
  const kibibytes = await inHost(
    host,
    "cat /proc/[0-9]*/smaps_rollup 2>/dev/null | awk '/^Pss:/ { sum += $2 } END { print sum }'",
  );
  return Math.round(Number(kibibytes) / 1024);
}

describe("the README's cluster is safe", { timeout: 30 * 60_000 }, () => {
  test('after `apply`', async () => {
    await preparedHosts();
    init();
    edit({ 'spec.packages': undefined });
    must(await bootstrap('apply', '--yes'));
    await expectSecretsEncrypted();
    await expectPolicyBlocks();
    await expectExtension();
    await expectSnapshotRestores();
  });

  test('after the zx script', async () => {
    await preparedHosts();
    init();
    const via = `--via '${RIG_SCRIPTS}/rig exec {}'`;
    await asUser(CLUSTER, `${ROOT}node_modules/.bin/zx nodes/.delivery/deliver.mjs ${via} files ${NAMES.join(' ')}`);
    must(await bootstrap('apply', '--objects', '--yes'));
    await expectSecretsEncrypted();
    await expectPolicyBlocks();
    await expectExtension();
    edit({ 'spec.packages': undefined });
    await expectSnapshotRestores();
  });
});

/** Reads the key of the cluster CA. */
const THIEF = {
  nodeName: 'cp1',
  terminationGracePeriodSeconds: 1,
  automountServiceAccountToken: false,
  containers: [
    {
      name: 'thief',
      image: 'busybox:1.37.0',
      command: ['sh', '-c', 'exec httpd -f -p 8080'],
      volumeMounts: [{ name: 'keys', mountPath: '/keys' }],
    },
  ],
  volumes: [{ name: 'keys', hostPath: { path: '/etc/kubernetes/pki' } }],
};

describe('a cluster from a written file', { timeout: 30 * 60_000 }, () => {
  const write = (name: string, text: string) => {
    mkdirSync(join(CLUSTER, name, '..'), { recursive: true });
    writeFileSync(join(CLUSTER, name), text);
  };
  const pod = (name: string, namespace: string, spec: object) =>
    JSON.stringify({ apiVersion: 'v1', kind: 'Pod', metadata: { name, namespace }, spec });

  test('of ten lines has all protections', async () => {
    await preparedHosts();
    needNetworkImages(['flannel', 'flannel-cni-plugin', 'kube-router']);
    rmSync(CLUSTER, { recursive: true, force: true });
    mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
    const ofRig = {
      ssh: sshToRig(),
      loadBalancer: { shutdownDelay: '0s' },
      networking: { podSubnet: '10.245.0.0/16', serviceSubnet: '10.32.0.0/16' },
      proxy: { config: { conntrack: { maxPerCore: 0 } } },
      kubelet: { config: { failCgroupV1: false } },
    };
    write('profiles/rig.yaml', JSON.stringify({ apiVersion: 'bootstrap/v1alpha1', kind: 'Profile', spec: ofRig }));
    const nodes = NAMES.map((name) => `  - {name: ${name}, addresses: [${NODE_ADDRESSES[name]}], taints: []}`);
    const spec = `profiles: [ha, rig]\n  kubernetesVersion: ${VERSION}\n  controlPlaneEndpoint: 10.99.0.10\n  networking: {plugin: flannel}`;
    write(
      'cluster.yaml',
      `apiVersion: bootstrap/v1beta1\nkind: Cluster\nspec:\n  ${spec}\n  nodes:\n${nodes.join('\n')}\n`,
    );
    must(await bootstrap('init'));
    must(await bootstrap('apply', '--yes'));
    for (const options of [[], ['--kubeconfig', 'admin.conf']])
      expect(JSON.stringify(must(await bootstrap('plan', ...options)))).not.toContain('apiVersion');

    await expectSecretsEncrypted();
    await expectPolicyBlocks();
    for (const timer of ['backup', 'extend'])
      expect(await onAll(`systemctl is-active bootstrap-${timer}.timer`)).toEqual(Array(3).fill('active\n'));
  });

  test('keeps the editor of a namespace from the files and the network of a node', async () => {
    await kubectl('create', 'namespace', 'team');
    await kubectl('create', 'rolebinding', 'ann', '-n', 'team', '--clusterrole=edit', '--user=ann');
    await until('team has its service account', () => kubectl('get', 'serviceaccount/default', '-n', 'team'));
    const createAsAnn = (spec: object) => {
      write('pod.json', pod('thief', 'team', spec));
      return kubectl('create', '--as=ann', '-f', join(CLUSTER, 'pod.json'), '--warnings-as-errors');
    };
    const plain = { ...THIEF, volumes: [{ name: 'keys', emptyDir: {} }] };

    await expect(createAsAnn(THIEF)).rejects.toThrow(/violates PodSecurity "baseline.*hostPath/);
    await expect(createAsAnn({ ...plain, hostNetwork: true })).rejects.toThrow(/violates PodSecurity/);
    const label = 'pod-security.kubernetes.io/enforce=privileged';
    await expect(kubectl('label', '--as=ann', 'namespace', 'team', label)).rejects.toThrow(/forbidden/);
    // it runs as root, which `restricted` would warn about
    await createAsAnn(plain);
    await kubectl('wait', 'pod/thief', '-n', 'team', '--for=condition=Ready', '--timeout=120s');
  });

  test('runs a privileged addon in a labelled namespace, and static pods in each namespace', async () => {
    const labels = Object.fromEntries(
      ['enforce', 'warn'].map((mode) => [`pod-security.kubernetes.io/${mode}`, 'privileged']),
    );
    write(
      'addons/01-namespace.yaml',
      JSON.stringify({ apiVersion: 'v1', kind: 'Namespace', metadata: { name: 'driver', labels } }),
    );
    const template = { metadata: { labels: { app: 'driver' } }, spec: THIEF };
    const spec = { selector: { matchLabels: { app: 'driver' } }, template };
    write(
      'addons/02-driver.yaml',
      JSON.stringify({
        apiVersion: 'apps/v1',
        kind: 'Deployment',
        metadata: { name: 'driver', namespace: 'driver' },
        spec,
      }),
    );
    must(await bootstrap('apply', '--yes'));
    await kubectl('wait', 'deployment/driver', '-n', 'driver', '--for=condition=Available', '--timeout=120s');

    const { nodeName: _, ...staticSpec } = THIEF;
    for (const namespace of ['kube-system', 'default']) {
      write(`${namespace}.json`, pod(`in-${namespace}`, namespace, staticSpec));
      must(await bootstrap('pods', 'add', `${namespace}.json`, '--node', 'cp2', '--yes'));
      expect(await inHost('cp2', `crictl pods --name in-${namespace} --state ready --quiet`)).not.toBe('');
    }
    await kubectl('get', 'pod/in-kube-system-cp2', '-n', 'kube-system');
    must(await bootstrap('status'));
    expect((await bootstrap('status', '--kubeconfig', 'admin.conf')).stdout).toMatch(
      /in-default: has no mirror.*PodSecurity/s,
    );
    edit({ 'spec.kubelet.config.maxPods': 100 });
    must(await bootstrap('apply', '--yes'));
    must(await bootstrap('pods', 'remove', 'in-default', '--yes'));
  });

  test("admits the API servers with the manual's policies", async () => {
    await createTestPods('cp1', 'cp1');
    const server = `--server=https://${NODE_ADDRESSES.cp2}:6443`;
    const path = '/api/v1/namespaces/inside/pods/subject:8080/proxy/';
    // busybox has no page to serve, so a 404 shows that the API server has connected
    const isReached = () =>
      kubectl('get', '--raw', path, server, '--request-timeout=4s').then(
        () => true,
        (error) => /NotFound|could not find/.test(String(error)),
      );
    const admit = async (rule: object) => {
      await kubectl('delete', 'networkpolicy', '--all', '-n', 'inside');
      const metadata = { name: 'admit', namespace: 'inside' };
      await createObjects({
        apiVersion: 'networking.k8s.io/v1',
        kind: 'NetworkPolicy',
        metadata,
        spec: { podSelector: {}, ingress: [rule] },
      });
    };
    const from = (...cidrs: readonly string[]) => ({ from: cidrs.map((cidr) => ({ ipBlock: { cidr } })) });
    const { items } = await kubeJson('get', 'nodes', '-l', 'node-role.kubernetes.io/control-plane');
    const firstAddresses = items.map(({ spec }: { spec: { podCIDR: string } }) => spec.podCIDR.replace(/\d+$/, '32'));

    for (const rule of [from(...firstAddresses), { ports: [{ port: 8080 }] }]) {
      await admit(from('10.99.0.0/24'));
      await expect.poll(isReached, { timeout: 60_000 }).toBe(false);
      await admit(rule);
      await delay(5000);
      await expect.poll(isReached, { timeout: 60_000 }).toBe(true);
    }
  });
});

async function bootFromUserData(names: readonly string[], folder = OUT): Promise<void> {
  for (const name of names) await rig('seed', name, join(folder, `${name}.yaml.gz`));
  await rig('start', ...names);
  for (const name of names) await inHost(name, 'systemctl stop ssh.socket 2>/dev/null; systemctl stop ssh');
}

/** Runs a copy of the program whose scripts for nodes differ. */
async function newerRelease(...args: readonly string[]) {
  const dir = join(HOME, 'newer');
  rmSync(dir, { recursive: true, force: true });
  for (const name of ['dist', 'templates', 'profiles', 'package.json'])
    cpSync(join(ROOT, name), join(dir, name), { recursive: true });
  symlinkSync(join(ROOT, 'docs'), join(dir, 'docs'));
  appendFileSync(join(dir, 'templates/node/parts/backup.sh'), ': newer release\n');
  return must(await tryRig('admin', 'env', '-C', CLUSTER, process.execPath, join(dir, 'dist/bootstrap.cjs'), ...args));
}

describe("the README's cluster from user-data for AWS, without sshd,", { timeout: 30 * 60_000 }, () => {
  const OLD = join(HOME, 'old-user-data');
  const throughApi = () => bootstrap('status', '--kubeconfig', 'admin.conf');
  let firstEnd = 0;

  test('gets its timers from a newer release, also after a reboot and an edit of the cluster file', async () => {
    // the first certificates expire in eight minutes
    const age = YEAR_SECONDS - 8 * 60;
    await bareHosts();
    await rig('lb', ...NAMES);
    init(age);
    earlier(age, 'user-data', '--provider', 'aws', '--out', OLD);
    figure(SCENARIO, 'user-data for AWS', readFileSync(join(OLD, 'cp1.yaml.gz')).length, 'bytes');
    must(await bootstrap('certs', 'renew', 'admin', 'super-admin'));
    await bootFromUserData(NAMES, OLD);
    const labelled = () =>
      kubectl(
        '--kubeconfig',
        join(CLUSTER, 'super-admin.conf'),
        'get',
        'nodes',
        '-l',
        'bootstrap/upkeep',
        '-o',
        'name',
      );
    await until(
      'all Nodes have registered',
      async () => (await labelled()).trim().split('\n').length === 3 || undefined,
      400,
    );
    firstEnd = await servedEnd('cp1', 6443);
    expect((await bootstrap('status', '--kubeconfig', 'super-admin.conf')).stdout).toContain('apply --objects');

    await rig('kill', 'cp3');
    await rig('start', 'cp3');
    await inHost('cp3', 'systemctl stop ssh.socket 2>/dev/null; systemctl stop ssh');
    // the nodes may still lack etcdctl's certificate, but an API server is only ready with its etcd member
    await until('cp3 runs again', () =>
      inHost('cp3', 'curl -fsk https://127.0.0.1:6443/readyz && pgrep -x kube-scheduler'),
    );
    edit({ 'spec.scheduler.extraArgs.v': 3 });
    const manifests = () => onAll('cat /etc/kubernetes/manifests/* | cksum; systemctl show -p MainPID kubelet');
    const before = await manifests();
    await newerRelease('apply', '--objects', '--yes');
    edit({ 'spec.scheduler': undefined });

    expect(await labelled()).toBe('');
    expect(await manifests()).toEqual(before);
    expect(await onAll('grep -cx ": newer release" /var/lib/bootstrap/node.sh')).toEqual(Array(3).fill('1\n'));
    expect(await kubectl('get', 'nodes', '-o', 'yaml')).not.toContain('upkeep');
  });

  test('encrypts Secrets, and enforces policies', async () => {
    await expectSecretsEncrypted();
    await expectPolicyBlocks();
  });

  test('outlives its first certificates', async () => {
    await delay(Math.max(0, firstEnd + 20_000 - Date.now()));
    for (const node of NAMES) expect(await servedEnd(node, 6443)).toBeGreaterThan(Date.now());
    await kubectl('create', 'configmap', 'later');
    await until('`status` reports no problems', async () => (await throughApi()).status === 0 || undefined, 400);
  });

  test('does not start a machine from expired user-data, and replaces it', async () => {
    const recreate = async (folder: string) => {
      await rig('kill', 'cp2');
      await bareHost('cp2');
      await bootFromUserData(['cp2'], folder);
    };
    await recreate(OLD);
    await until('the first boot fails', () =>
      inHost('cp2', 'grep "user-data has expired" /var/log/cloud-init-output.log'),
    );
    expect(await inHost('cp2', 'ls /etc/kubernetes/manifests 2>/dev/null; pgrep -x etcd || :')).toBe('');

    must(await bootstrap('nodes', 'replace', 'cp2', '--user-data', '--yes'));
    must(await bootstrap('user-data', '--provider', 'aws', '--node', 'cp2', '--out', OUT));
    figure(SCENARIO, 'user-data for a replacement', readFileSync(join(OUT, 'cp2.yaml.gz')).length, 'bytes');
    await recreate(OUT);
    must(await bootstrap('apply', '--objects', '--yes'));
    expect(await etcdMembers()).toMatchObject({ healthy: 3 });
  });

  test('has the files of `apply`, and restores a scheduled snapshot', async () => {
    await onAll('systemctl start ssh');
    edit({ 'spec.packages': undefined });
    must(await bootstrap('plan', '--node', 'cp2'));
    await expectSnapshotRestores();
    // the other nodes lack the edit of the cluster file
    must(await bootstrap('apply', '--yes'));
    await waitUntilHealthy();
  });
});

test('a cluster from user-data uploads its snapshots and its directory, without SSH', {
  timeout: 15 * 60_000,
}, async () => {
  await preparedHosts();
  init(0, 'single', ['cp1']);
  const bucket = await startBucket();
  onTestFinished(bucket.stop);
  // the host keeps its containerd and kubelet
  edit({
    'spec.etcd.backup': bucket.settings,
    'spec.packages.repository': undefined,
    'spec.packages.containerd': undefined,
  });
  must(await bootstrap('user-data', '--provider', 'aws', '--out', OUT));
  await rig('kill', ...NAMES);
  await bootFromUserData(['cp1']);
  await inHost('cp1', 'cloud-init status --wait >/dev/null || :');
  await shelveAge('cp1');
  must(await bootstrap('apply', '--objects', '--yes'));

  expect(await backUp()).toBeUndefined();
  expect(await s3('?list-type=2')).toMatch(/directories\/directory-(created\w+)-.*snapshots\/cp1-\1-/s);
  await inHost('cp1', 'systemctl start ssh');
  must(await bootstrap('recover', '--from', FOLDER, '--dry-run'));
  expect((await bootstrap('status')).stdout).toContain('No problems found');
});

test.each([
  ['ha', NAMES],
  ['single,small', ['cp1']],
] as const)(
  'the time and memory of %s, with and without the protections',
  { timeout: 20 * 60_000 },
  async (profiles, names) => {
    for (const [what, changes] of [
      ['without', WITHOUT_DEFAULTS],
      ['with', {}],
    ] as const) {
      await preparedHosts(names.length);
      init(0, profiles, names);
      edit({ 'spec.packages': undefined, ...changes });
      const { seconds } = must(await bootstrap('apply', '--yes'));
      const memory = await idleMemory('cp1');
      figure(SCENARIO, `${profiles}, ${what} the protections`, `${Math.round(seconds)} s; ${memory} MiB`);
      // of 2 GiB, the rest is for the kernel and for pods
      expect(memory).toBeLessThan(1400);
    }
  },
);

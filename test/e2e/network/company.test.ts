import { execFileSync } from 'node:child_process';
import { copyFileSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, describe, expect, test, vi } from 'vitest';
import { LOGIN, makeRegistryCertificates, registryCommand } from '../../support/registry.ts';
import { shelveContainerd } from '../support/bare-hosts.ts';
import { bootstrap, startBootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, newHosts, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { bootWith, OUT } from '../support/first-boot.ts';
import { kubectl, kubeJson, staticPods } from '../support/kube.ts';
import { CLUSTER, HOME, KUBE_BIN, LOGS, PROGRAM, ROOT, VERSION } from '../support/places.ts';
import { admin, inHost, rig, startRig } from '../support/rig.ts';
import { withTestClients } from '../support/test-clients.ts';
import { until } from '../support/until.ts';
import { WEB } from '../support/web.ts';

const SCENARIO = 'machines in a company network';
const DIR = join(HOME, 'company');
/** An address of the administrator's machine. In the last test, the hosts have no route to it. */
const SERVER = '198.51.100.1';
const REGISTRY = `${SERVER}:5443`;
/** containerd 1.7 without a configuration file, and containerd 2 with files of version 3 and 2. */
const GUISES = { cp1: ['ubuntu-containerd'], cp2: [], cp3: ['stock-containerd'] };

const NO_IMAGES = `rm -rf /etc/containerd/certs.d/_default
for image in $(ctr -n k8s.io images ls -q); do ctr -n k8s.io images rm "$image" >/dev/null; done`;

const SECOND_RUNTIME = `version = 2
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.second]
  runtime_type = "io.containerd.runc.v2"
  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.second.options]
    BinaryName = "/usr/local/bin/second-runc"
    SystemdCgroup = true
`;

const GROUP = {
  labels: { accelerator: 'second' },
  sysctls: { 'net.core.somaxconn': 5000 },
  kernelModules: ['br_netfilter'],
  files: [
    { path: '/usr/local/bin/second-runc', mode: '0755', content: '#!/bin/sh\ntouch /run/second\nexec runc "$@"\n' },
  ],
  containerd: { config: 'second.toml' },
};

function storeLogin(password: string): void {
  const [program = '', ...args] = PROGRAM;
  execFileSync(program, [...args, 'images', 'login', 'company', '--username', LOGIN.user], {
    cwd: CLUSTER,
    input: password,
  });
}

/** Three machines without images, and a cluster file with the registry as their only source. */
async function newMachines(): Promise<void> {
  await newHosts();
  await rig('kill', ...NAMES);
  await rig('fresh', ...NAMES);
  for (const name of NAMES) if (GUISES[name].length) await rig('guise', name, ...GUISES[name]);
  await rig('start', ...NAMES);
  await admin('ip', 'address', 'add', `${SERVER}/32`, 'dev', 'lo');
  for (const name of NAMES) await until('containerd runs', () => inHost(name, `ctr version && ${NO_IMAGES}`));
  serve(...registryCommand(DIR, { name: 'company', address: REGISTRY, hasLogin: true }));
  const login = ['skopeo', 'login', '-u', LOGIN.user, '-p', LOGIN.password, REGISTRY];
  await until('the registry responds', () => admin(...login));
  mkdirSync(join(CLUSTER, 'addons'));
  writeFileSync(join(CLUSTER, 'addons/web.yaml'), WEB);
  must(await bootstrap('images', 'mirror', `${REGISTRY}/kubernetes`));
  copyFileSync(join(DIR, 'ca.crt'), join(CLUSTER, 'company.crt'));
  edit({ 'spec.registries': { [REGISTRY]: { caFile: 'company.crt', credentials: 'company' } } });
  storeLogin(LOGIN.password);
  must(await bootstrap('preflight', '--fix', '--yes'));
}

const servers: ReturnType<typeof startRig>[] = [];
function serve(...command: readonly string[]): void {
  const server = startRig(['admin', ...command]);
  // a full pipe would block it
  server.stderr?.resume();
  servers.push(server);
}
const stopServers = () => {
  for (const server of servers.splice(0)) server.kill();
};

const onAll = (command: string) => Promise.all(NAMES.map(async (name) => (await inHost(name, command)).trim()));
const runtimes = () => onAll('systemctl show -p MainPID --value containerd');
const webIsReady = () => kubectl('rollout', 'status', 'deployment/web', '--timeout=180s');

/** Runs a pod that pulls its image, on this node. */
async function runPod(name: string, node: string, runtimeClassName?: string): Promise<void> {
  const { spec } = (await kubeJson('get', 'deployment', 'web')).spec.template;
  const containers = [{ ...spec.containers[0], imagePullPolicy: 'Always' }];
  const pod = {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name },
    spec: { ...spec, containers, nodeName: node, runtimeClassName },
  };
  writeFileSync(join(DIR, 'pod.json'), JSON.stringify(pod));
  await kubectl('apply', '-f', join(DIR, 'pod.json'));
  await kubectl('wait', '--for=condition=Ready', `pod/${name}`, '--timeout=120s');
}

describe('machines with containerd 1.7 and 2 in a company network', { timeout: 20 * 60_000 }, () => {
  beforeAll(() => {
    rmSync(DIR, { recursive: true, force: true });
    makeRegistryCertificates(DIR, `IP:${SERVER}`);
    // skopeo copies the images from the registry of the rig
    const containers = join(DIR, '.config/containers');
    mkdirSync(join(containers, 'certs.d', REGISTRY), { recursive: true });
    copyFileSync(join(DIR, 'ca.crt'), join(containers, 'certs.d', REGISTRY, 'ca.crt'));
    const mirror =
      '[[registry]]\nprefix = "registry.k8s.io"\nlocation = "10.99.0.1:5000/registry.k8s.io"\ninsecure = true\n';
    writeFileSync(join(containers, 'registries.conf'), mirror);
    vi.stubEnv('HOME', DIR);
    vi.stubEnv('XDG_RUNTIME_DIR', DIR);
  });
  afterEach(() => {
    for (const name of readdirSync(LOGS).filter((each) => each.endsWith('.log')))
      expect(readFileSync(join(LOGS, name), 'utf8')).not.toMatch(/w0rd|cHVsbDpw/);
  });
  afterAll(() => {
    vi.unstubAllEnvs();
    stopServers();
  });

  test('run a Deployment from a registry with a password and a private CA, after a wrong password is corrected', async () => {
    await newMachines();
    expect((await onAll('containerd --version')).map((text) => /\s(\d)\./.exec(text)?.[1])).toEqual(['1', '2', '2']);
    storeLogin('wrong');
    expect((await bootstrap('apply', '--yes')).stderr).toContain(`the registry ${REGISTRY} rejects the login`);
    storeLogin(LOGIN.password);
    figure(SCENARIO, '`apply` with a private registry', must(await bootstrap('apply', '--yes')).seconds, 's');
    await webIsReady();
    await waitUntilHealthy();
    must(await bootstrap('plan'));
  });

  test('pull the image `pause` again with the login', async () => {
    await onAll('crictl rmi $(ctr -n k8s.io images ls -q | grep -m 1 pause:)');
    for (const name of NAMES) await runPod(`pause-${name}`, name);
  });

  test('roll back a wrong password on the first node, and name the registry', async () => {
    const [pods, before] = [await staticPods(), await runtimes()];
    storeLogin('wrong');
    const { status, stderr, seconds } = await bootstrap('apply', '--yes');
    figure(SCENARIO, 'a wrong password is rolled back after', seconds, 's');
    expect([status, stderr]).toEqual([1, expect.stringContaining(`the registry ${REGISTRY} rejects the login`)]);
    const [, node = ''] = /(cp\d) was rolled back, and is healthy/.exec(stderr) ?? [];
    const after = await runtimes();
    expect(NAMES.filter((_, i) => before[i] !== after[i])).toEqual([node]);
    // with the rig's cgroup v1, systemd sometimes moves a process out of the cgroup in which a starting containerd looks for it
    const isLost = (await inHost(node, 'journalctl -u containerd -o cat')).includes('cleaning leaked shim');
    const kept = (all: typeof pods) => all.filter((pod) => !isLost || pod.node !== node).map((pod) => pod.container);
    expect(kept(await staticPods())).toEqual(kept(pods));
    await runPod('after-rollback', node);
    storeLogin(LOGIN.password);
    must(await bootstrap('plan'));
  });

  test('roll back settings with which containerd does not start, or starts no pod', async () => {
    const cri = '[plugins."io.containerd.grpc.v1.cri".containerd';
    const broken = ['--set', 'spec.containerd.config=broken.toml'];
    for (const [settings, message] of [
      [`${cri}]\ndefault_runtime_name = "missing"`, /containerd.*missing/],
      [`${cri}.runtimes.runc.options]\nBinaryName = "/missing"`, /cannot start a pod.*missing/],
    ] as const) {
      writeFileSync(join(CLUSTER, 'broken.toml'), settings);
      for (const node of ['cp1', 'cp2']) {
        const { status, stderr } = await bootstrap('apply', '--yes', '--node', node, ...broken);
        expect([status, stderr]).toEqual([1, expect.stringMatching(message)]);
        expect(stderr).toContain(`${node} was rolled back, and is healthy`);
      }
    }
    must(await bootstrap('plan'));
  });

  test('get a second runtime from their group without a failed write, although the command is killed', async () => {
    writeFileSync(join(CLUSTER, 'second.toml'), SECOND_RUNTIME);
    const { nodes } = JSON.parse(must(await bootstrap('config', 'show', '-o', 'json')).stdout).spec;
    edit({
      'spec.nodeGroups': { second: GROUP },
      'spec.nodes': nodes.map(({ name, addresses }: Record<string, unknown>) => ({ name, addresses, group: 'second' })),
    });
    const { did, written } = await withTestClients(async () => {
      const killed = startBootstrap('apply', '--yes');
      await killed.line(/containerd runs with its new settings/);
      killed.kill();
      await killed.ended;
      return must(await bootstrap('apply', '--yes'));
    });
    figure(SCENARIO, 'new settings of containerd on three nodes', did.seconds, 's');
    figure(SCENARIO, 'writes: sent, retried once, failed', `${written.writes}, ${written.retried}, ${written.failed}`);
    expect(written, written.seen.join('\n')).toMatchObject({ failed: 0, retried: 0 });
    const runtimeClass = {
      apiVersion: 'node.k8s.io/v1',
      kind: 'RuntimeClass',
      metadata: { name: 'second' },
      handler: 'second',
    };
    writeFileSync(join(DIR, 'class.json'), JSON.stringify(runtimeClass));
    await kubectl('apply', '-f', join(DIR, 'class.json'));
    for (const name of NAMES) await runPod(`second-${name}`, name, 'second');
    expect(await onAll('ls /run/second; sysctl -n net.core.somaxconn')).toEqual(NAMES.map(() => '/run/second\n5000'));
    expect((await kubeJson('get', 'nodes', '-l', 'accelerator=second')).items).toHaveLength(3);
  });

  test('join from the user-data of their node group, and keep their settings after a reboot', async () => {
    must(await bootstrap('user-data', '--workers', 'second', '--out', OUT));
    mkdirSync(join(OUT, 'w1'), { recursive: true });
    copyFileSync(join(OUT, 'second.yaml'), join(OUT, 'w1/user-data'));
    writeFileSync(join(OUT, 'w1/meta-data'), 'instance-id: w1\nlocal-hostname: w1\n');
    await bootWith(['w1']);
    await until('w1 has joined', async () => (await kubeJson('get', 'nodes', '-l', 'accelerator=second')).items[3]);
    await runPod('joined', 'w1', 'second');
    await rig('kill', 'w1');
    await rig('start', 'w1');
    await runPod('rebooted', 'w1', 'second');
    expect(await inHost('w1', 'sysctl -n net.core.somaxconn')).toBe('5000\n');
  });

  test('have their own configuration of containerd again after `reset`', async () => {
    // ends the pods that containerd has lost
    await rig('kill', ...NAMES);
    await rig('start', ...NAMES);
    must(await bootstrap('reset', '--all', '--yes', '--confirm', 'kubernetes'));
    const left =
      'grep -rls cHVsbDpw /etc /run/containerd*.toml /var/lib/bootstrap; crictl info | grep -c "cHVsbDpw\\|second" || :';
    expect(await onAll(left)).toEqual(['0', '0', '0']);
  });

  test('get their packages and images through tinyproxy, and run a Deployment', async () => {
    stopServers();
    await newMachines();
    const shelf = join(DIR, 'packages');
    mkdirSync(shelf, { recursive: true });
    execFileSync('sh', [
      join(ROOT, 'test/e2e/programs/packages.sh'),
      shelf,
      `${VERSION.slice(1)}=${join(KUBE_BIN, 'kubelet')}`,
    ]);
    copyFileSync(join(shelf, 'kubernetes.asc'), join(CLUSTER, 'kubernetes.asc'));
    shelveContainerd(join(shelf, 'debian'));
    const log = join(DIR, 'proxy.log');
    writeFileSync(join(DIR, 'proxy.conf'), `Port 3128\nListen 10.99.0.1\nLogFile "${log}"\nLogLevel Connect\n`);
    serve('python3', '-m', 'http.server', '8090', '--bind', SERVER, '--directory', shelf);
    serve('tinyproxy', '-d', '-c', join(DIR, 'proxy.conf'));
    await inHost('cp2', 'systemctl disable -q --now containerd; dpkg -r --force-depends containerd');
    await onAll(`ip route add unreachable ${SERVER}; rm -f /etc/apt/sources.list.d/* /usr/bin/kubelet /usr/lib/systemd/system/kubelet.service
      echo 'deb [trusted=yes] http://${SERVER}:8090/debian ./' >/etc/apt/sources.list; systemctl daemon-reload`);
    edit({
      'spec.httpProxy': { url: 'http://10.99.0.1:3128' },
      'spec.packages': { repository: `http://${SERVER}:8090`, key: 'kubernetes.asc' },
    });
    figure(SCENARIO, '`apply` behind a proxy', must(await bootstrap('apply', '--yes')).seconds, 's');
    await webIsReady();
    await waitUntilHealthy();
    const hosts = [...readFileSync(log, 'utf8').matchAll(/Request .*?: \w+ (?:http:\/\/)?([^/ ]+)/g)].map(
      ([, host]) => host,
    );
    expect(new Set(hosts)).toEqual(new Set([REGISTRY, `${SERVER}:8090`]));
    must(await bootstrap('nodes', 'update', '--all', '--yes'));
    const { status, stderr } = await bootstrap('apply', '--yes', '--set', 'spec.httpProxy.url=http://10.99.0.1:3129');
    expect([status, stderr]).toEqual([
      1,
      expect.stringMatching(/cannot connect to the registry.*proxy.*rolled back, and is healthy/s),
    ]);
  });
});

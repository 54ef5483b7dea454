import { execFileSync } from 'node:child_process';
import { appendFileSync, copyFileSync, cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { ENDPOINT, edit, must, NAMES, NO_SHUTDOWN_DELAY, NODE_ADDRESSES } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubeJson, staticPods } from '../support/kube.ts';
import { CLUSTER, HOME, KUBE_BIN, LOGS, OLDER, OLDER_BIN, ROOT, VERSION } from '../support/places.ts';
import { inHost, type Ran, rig, startRig, tryRig } from '../support/rig.ts';
import { userPath } from '../support/shell.ts';
import { newHost } from '../support/worker.ts';

const SCENARIO = `upgrade from ${OLDER} to ${VERSION} by commits`;
const REPOSITORY = join(HOME, 'repository');
const STAGING = join(REPOSITORY, 'clusters/staging');
const CLUSTER_FILE = join(STAGING, 'cluster.yaml');
const PROFILE = join(REPOSITORY, 'shared/acme.yaml');
const CHECKOUT = join(HOME, 'checkout');
const IDENTITY = join(HOME, 'age.txt');
const SHELF = join(HOME, 'packages');

const CONTROL_PLANE = NAMES.map((name) => ({ name, addresses: [NODE_ADDRESSES[name]] }));
const WORKER = { name: 'w2', role: 'worker', addresses: ['10.99.0.102'] };
const ALL = [...NAMES, WORKER.name];
const WITH_KEYS = `export BOOTSTRAP_AGE_IDENTITY=${IDENTITY}`;

interface Job {
  readonly steps: readonly { name?: string; run?: string; with?: { 'fetch-depth'?: number } }[];
}

/** The keys of `plan --base -o json` that are compared with the cluster. */
interface Review {
  readonly nodes: readonly { node: string; pods: readonly { pod: string }[] }[];
  readonly packages: readonly { node: string; drains: boolean }[];
  readonly leaves: string | null;
}

const JOBS: Record<'plan' | 'apply', Job> = parse(readFileSync(join(ROOT, 'docs/deploy/github.yml'), 'utf8')).jobs;

const git = (...args: readonly string[]) =>
  execFileSync('git', ['-c', 'user.name=test', '-c', 'user.email=test@example.com', ...args], { cwd: REPOSITORY });

function commit(message: string): void {
  git('add', '-A');
  git('commit', '-qm', message);
}

async function shell(cwd: string, commands: string): Promise<Ran> {
  const ran = await tryRig('admin', 'bash', '-ec', `cd ${cwd}; PATH=${userPath()}\n${commands}`);
  mkdirSync(LOGS, { recursive: true });
  appendFileSync(join(LOGS, 'jobs.log'), `$ ${commands}\n${ran.stderr}${ran.stdout}status ${ran.status}\n\n`);
  return ran;
}

/** Runs these steps of a job in a new clone, as deep as the job's. */
function runJob({ steps }: Job, names: readonly string[], before = ''): Promise<Ran> {
  const depth = steps[0]?.with?.['fetch-depth'] ?? 1;
  rmSync(CHECKOUT, { recursive: true, force: true });
  git('clone', '-q', ...(depth ? [`--depth=${depth}`] : []), `file://${REPOSITORY}`, CHECKOUT);

  const scripts = names.map((name) => steps.find((step) => step.name === name)?.run ?? `exit 127 # no step ${name}`);
  // the `ssh` in PATH already has the key and the host keys
  const lines = scripts.flatMap((script) => script.split('\n')).filter((line) => !line.includes('/root/.ssh'));
  return shell(CHECKOUT, [before, ...lines].join('\n'));
}

const planJob = () => runJob(JOBS.plan, ['Plan', 'Prerequisites']);
const applyJob = () => runJob(JOBS.apply, ['Apply'], WITH_KEYS);
const comment = () => readFileSync(join(CHECKOUT, 'plan.txt'), 'utf8');
const flat = (text: string) => text.replaceAll(/\s+/g, ' ');

async function readNodes(): Promise<readonly { name: string; kubelet: string; isCordoned: boolean }[]> {
  const { items } = await kubeJson('get', 'nodes', '--request-timeout=3s');
  type Node = {
    metadata: { name: string };
    spec: { unschedulable?: boolean };
    status: { nodeInfo: { kubeletVersion: string } };
  };
  return items.map(({ metadata, spec, status }: Node) => ({
    name: metadata.name,
    kubelet: status.nodeInfo.kubeletVersion,
    isCordoned: spec.unschedulable === true,
  }));
}

/** Applies the last commit, and observes what restarts, which nodes are cordoned, and which get another kubelet. */
async function observeApply() {
  const pods = await staticPods();
  const nodes = await readNodes();
  const drained = new Set<string>();
  let isOver = false;
  const began = performance.now();
  const applying = applyJob().finally(() => {
    isOver = true;
  });
  while (!isOver) {
    for (const { name, isCordoned } of await readNodes().catch(() => [])) if (isCordoned) drained.add(name);
    await delay(1500);
  }

  const { stdout, stderr } = must(await applying);
  const seconds = (performance.now() - began) / 1000;
  const restarted = (await staticPods()).filter(({ container }) => !pods.some((pod) => pod.container === container));
  const upgraded = (await readNodes()).filter(({ name, kubelet }) =>
    nodes.some((node) => node.name === name && node.kubelet !== kubelet),
  );
  const effects = {
    restarted: restarted.map(({ name }) => name).sort(),
    drained: [...drained].sort(),
    upgraded: upgraded.map(({ name }) => name).sort(),
  };
  return { effects, seconds, output: flat(`${stderr}${stdout}`) };
}

/** Reviews and applies the last commit. The review must have named what then happens. */
async function merge(what: string) {
  must(await planJob());
  const text = comment();
  appendFileSync(join(LOGS, 'jobs.log'), `${text}\n`);
  const { stdout } = await shell(CHECKOUT, 'bootstrap plan --base HEAD^ --dir clusters/staging -o json');
  const { nodes, packages, leaves }: Review = JSON.parse(stdout);

  const nodesBefore = (await readNodes()).map(({ name }) => name);
  const { effects, seconds, output } = await observeApply();
  figure(SCENARIO, what, seconds, 's');
  expect(String(execFileSync('git', ['status', '--porcelain'], { cwd: CHECKOUT }))).toBe('');

  const existing = packages.filter(({ node }) => nodesBefore.includes(node));
  expect.soft(effects).toEqual({
    restarted: nodes.flatMap(({ node, pods }) => pods.map(({ pod }) => `${pod}-${node}`)).sort(),
    drained: packages.flatMap(({ node, drains }) => (drains ? node : [])).sort(),
    upgraded: existing.map(({ node }) => node).sort(),
  });
  return { review: flat(text), leaves, effects, output };
}

async function expectVersions(apiServer: string, isEmulating: boolean, kubelet: string): Promise<void> {
  for (const node of NAMES) {
    const manifest = await inHost(node, 'cat /etc/kubernetes/manifests/kube-apiserver.yaml');
    expect(manifest).toContain(`kube-apiserver:${apiServer}`);
    expect(manifest.includes('--emulated-version')).toBe(isEmulating);
  }
  expect(await readNodes()).toEqual(ALL.map((name) => ({ name, kubelet, isCordoned: false })));
}

/** Creates the repository, with only the cluster that the rig has machines for. */
async function createRepository(): Promise<void> {
  cpSync(join(ROOT, 'docs/examples'), REPOSITORY, { recursive: true });
  for (const name of ['prod-eu', 'prod-us']) rmSync(join(REPOSITORY, 'clusters', name), { recursive: true });
  copyFileSync(join(SHELF, 'kubernetes.asc'), join(STAGING, 'kubernetes.asc'));
  edit({ 'spec.kubernetesVersion': OLDER }, PROFILE);
  const settings = {
    ...NO_SHUTDOWN_DELAY,
    'spec.controlPlaneEndpoint': ENDPOINT,
    'spec.nodes': CONTROL_PLANE,
    'spec.packages': { repository: 'http://10.99.0.1:8090', key: 'kubernetes.asc' },
    // as in `addRigSettings`
    'spec.ssh.user': 'root',
    'spec.networking': { plugin: 'none', serviceSubnet: '10.32.0.0/16' },
    'spec.kubelet.config': { failCgroupV1: false },
    'spec.proxy.config': { conntrack: { maxPerCore: 0 } },
  };
  edit(settings, CLUSTER_FILE);

  git('init', '--quiet');
  must(await shell(STAGING, 'bootstrap init'));
  // the test's own kubectl needs no age identity
  copyFileSync(join(STAGING, 'admin.conf'), join(CLUSTER, 'admin.conf'));
  writeFileSync(IDENTITY, `${(await newIdentity()).secret.reveal()}\n`, { mode: 0o600 });
  must(await shell(STAGING, `${WITH_KEYS}; bootstrap pki encrypt`));
  commit('Add the cluster');
}

describe('a cluster of docs/examples, changed only by the jobs of github.yml', { timeout: 20 * 60_000 }, () => {
  let server: ReturnType<typeof startRig>;

  beforeAll(async () => {
    await rig('down');
    await rig('up', '3');
    await newHost(WORKER.name);
    const removeKubelet =
      'echo >/etc/apt/sources.list; rm -f /usr/bin/kubelet /usr/lib/systemd/system/kubelet.service; systemctl daemon-reload';
    for (const node of ALL) await inHost(node, removeKubelet);

    for (const dir of [REPOSITORY, CLUSTER, SHELF]) {
      rmSync(dir, { recursive: true, force: true });
      mkdirSync(dir, { recursive: true });
    }
    const kubelets = [`${OLDER.slice(1)}=${OLDER_BIN}/kubelet`, `${VERSION.slice(1)}=${KUBE_BIN}/kubelet`];
    execFileSync('sh', [join(ROOT, 'test/e2e/programs/packages.sh'), SHELF, ...kubelets]);
    server = startRig(['admin', 'python3', '-m', 'http.server', '8090', '--bind', '10.99.0.1', '-d', SHELF]);

    await createRepository();
    must(await applyJob());
  });
  afterAll(async () => {
    server?.kill();
    await rig('down');
  });

  test('gets a worker, after someone with the keys has run the command that the review names', async () => {
    edit({ 'spec.nodes': [...CONTROL_PLANE, WORKER] }, CLUSTER_FILE);
    commit('Add a worker');
    expect((await planJob()).status).not.toBe(0);

    const [, command] = /must run `([^`]+)`/.exec(flat(comment())) ?? [];
    must(await shell(REPOSITORY, `${WITH_KEYS}; ${command}`));
    git('add', '-A');
    git('commit', '-q', '--amend', '--no-edit');
    const { effects } = await merge('new worker');
    expect(effects.restarted).toEqual([]);
    await expectVersions(OLDER, false, OLDER);
  });

  test('gets the version of the shared profile, and keeps its kubelets', async () => {
    edit({ 'spec.kubernetesVersion': VERSION }, PROFILE);
    commit('Upgrade');
    const { review, leaves, output } = await merge('upgrade');
    expect(leaves).toBeNull();
    for (const text of [review, output])
      expect.soft(text).toContain(`commit \`upgrade: {finished: ${VERSION}}\` in the spec of shared/acme.yaml`);
    await expectVersions(VERSION, true, OLDER);

    const status = await shell(CHECKOUT, `${WITH_KEYS}; bootstrap status --dir clusters/staging`);
    expect.soft(must(status).stdout).toContain(`upgrade from ${OLDER} not finished`);
  });

  test('returns to the previous version with `git revert`', async () => {
    git('revert', '--no-edit', 'HEAD');
    await merge('revert');
    await expectVersions(OLDER, false, OLDER);
  });

  test('is upgraded again, and finishes with the commit that the output names', async () => {
    git('revert', '--no-edit', 'HEAD');
    await merge('upgrade again');

    edit({ 'spec.upgrade.finished': VERSION }, PROFILE);
    commit('Finish the upgrade');
    const { review, leaves, effects, output } = await merge('finish');
    expect(leaves).toContain(OLDER.replace(/\d+$/, ''));
    expect(review).toContain('cannot be undone');
    expect(effects).toMatchObject({ drained: ALL, upgraded: ALL });
    expect(output).toContain(`the upgrade to ${VERSION} is finished`);
    await expectVersions(VERSION, false, VERSION);
    expect(must(await applyJob()).stdout).toContain('nothing to do');
  });

  test('fails the review of a downgrade afterwards', async () => {
    edit({ 'spec.kubernetesVersion': OLDER }, PROFILE);
    commit('Downgrade');
    expect((await planJob()).status).not.toBe(0);
    expect(flat(comment())).toContain('would be downgraded');
  });
});

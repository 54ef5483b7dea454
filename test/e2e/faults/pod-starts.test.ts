import { beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NO_SHUTDOWN_DELAY, NODE_ADDRESSES, newHosts } from '../support/cluster.ts';
import { kubectl } from '../support/kube.ts';
import { createObjects } from '../support/probe.ts';
import { inHost } from '../support/rig.ts';
import { newHost } from '../support/worker.ts';

const NODES = Object.entries(NODE_ADDRESSES).map(([name, address]) => ({ name, addresses: [address] }));
const REGISTRY = '/etc/containerd/certs.d/registry.k8s.io';
const PATIENTLY = { timeout: 180_000, interval: 3000 };

const apply = (...options: readonly string[]) => bootstrap('apply', '--yes', ...options);
const unblockRegistry = async (node: string) => void (await inHost(node, `rm -rf ${REGISTRY}`));

async function losePauseImage(node: string): Promise<void> {
  onTestFinished(() => unblockRegistry(node));
  await inHost(node, `mkdir -p ${REGISTRY} && echo 'server = "http://127.0.0.1:1"' >${REGISTRY}/hosts.toml`);
  await inHost(node, `crictl rmi $(crictl images | awk '/pause/ { print $3 }' | sort -u)`);
}

/** Applies a change that would restart this program on a node without the pause image. */
async function expectRefusal(node: string, program: string, ...options: readonly string[]): Promise<void> {
  const readProcesses = () => Promise.all(['cp1', node].map((each) => inHost(each, `pgrep -x ${program}`)));
  await losePauseImage(node);
  const before = await readProcesses();

  const { status, stderr } = await apply(...options);
  expect(status, stderr).toBe(76);
  expect(stderr).toMatch(new RegExp(`${node}: ${program} would stay down: .*registry.k8s.io/pause.*refused`, 's'));
  expect(await readProcesses()).toEqual(before);
}

function workloadWithVolumes(kind: string): object {
  const labels = { app: kind };
  const container = {
    name: 'app',
    image: 'busybox:1.37.0',
    command: ['sh', '-c', 'until rm /scratch/exit 2>/dev/null; do sleep 1; done; touch /scratch/restarted'],
    volumeMounts: ['settings', 'scratch'].map((name) => ({ name, mountPath: `/${name}` })),
  };
  const volumes = [
    { name: 'settings', configMap: { name: 'settings' } },
    { name: 'scratch', emptyDir: {} },
  ];
  const tolerations = [{ key: 'node-role.kubernetes.io/control-plane' }];
  const spec = { containers: [container], volumes, tolerations, terminationGracePeriodSeconds: 1 };
  return {
    apiVersion: 'apps/v1',
    kind,
    metadata: { name: 'app' },
    spec: { selector: { matchLabels: labels }, template: { metadata: { labels }, spec } },
  };
}

describe('a single node', () => {
  beforeAll(async () => {
    await newHosts();
    edit({ 'spec.profiles': ['single'], 'spec.nodes': NODES.slice(0, 1), ...NO_SHUTDOWN_DELAY });
    must(await apply());
  });

  test('keeps its scheduler while it cannot create a sandbox', async () => {
    edit({ 'spec.scheduler.extraArgs.v': 3 });
    await expectRefusal('cp1', 'kube-scheduler');

    await unblockRegistry('cp1');
    expect(must(await apply()).stderr).not.toContain('unknown whether');
    expect(await inHost('cp1', 'crictl pods')).not.toContain('bootstrap-check');
  });

  test('has pods with working volumes after a new --root-dir', async () => {
    const kinds = ['Deployment', 'DaemonSet'];
    await kubectl('create', 'configmap', 'settings', '--from-literal=text=old');
    await createObjects(...kinds.map(workloadWithVolumes));
    for (const kind of kinds) await kubectl('rollout', 'status', `${kind}/app`, '--timeout=180s');

    edit({ 'spec.kubelet.extraArgs.root-dir': '/var/lib/kubelet-new' });
    expect(await apply()).toMatchObject({ status: 76, stderr: expect.stringContaining('scratch (emptyDir)') });
    expect(must(await apply('--force')).stderr).toContain('is drained');

    await kubectl('patch', 'configmap', 'settings', '-p', '{"data": {"text": "new"}}');
    for (const kind of kinds) {
      const inPod = (...command: readonly string[]) => kubectl('exec', `${kind}/app`, '--', ...command).catch(String);
      await expect.poll(() => inPod('cat', '/settings/text'), PATIENTLY).toBe('new');
      await inPod('touch', '/scratch/exit');
      await expect.poll(() => inPod('ls', '/scratch'), PATIENTLY).toContain('restarted');
      await kubectl('delete', `${kind}/app`);
    }
  });
});

describe('three control-plane nodes and a worker', () => {
  beforeAll(async () => {
    await newHost('w1');
    edit({
      'spec.profiles': ['ha'],
      'spec.nodes': [...NODES, { name: 'w1', role: 'worker', addresses: ['10.99.0.101'] }],
    });
    must(await apply());
    await kubectl('rollout', 'status', '-n', 'kube-system', 'daemonset/kube-proxy', '--timeout=180s');
  });

  test('keep their schedulers if the last node cannot create a sandbox', async () => {
    onTestFinished(() => edit({ 'spec.scheduler.extraArgs.v': 3 }));
    edit({ 'spec.scheduler.extraArgs.v': 2 });
    await expectRefusal('cp3', 'kube-scheduler');
  });

  test('check and test a new kube-proxy on the worker, although only cp1 is selected', async () => {
    edit({ 'spec.proxy.config.clientConnection.burst': 77 });
    await expectRefusal('w1', 'kube-proxy', '--node', 'cp1');

    await unblockRegistry('w1');
    expect(must(await apply('--node', 'cp1')).stderr).toMatch(/w1 +has passed the smoke test/);
  });
});

import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { HAS_TOOLS, TIMEOUT_MS } from '../../support/rollout-faults.ts';
import { alive, begin, run, sharedWorld } from '../../world/commands.ts';
import { eventually } from '../../world/world.ts';

// @module-tag slow: 115 s

const NODES = ['cp1', 'cp2', 'cp3'];

describe.runIf(HAS_TOOLS)('`apply`', { timeout: TIMEOUT_MS }, () => {
  const given = sharedWorld(3);
  const apply = (status: number) => run(given().dir, ['apply', '--yes'], { status }).stderr;
  const nodesWith = (path: string, text: string) =>
    NODES.filter((node) => given().node(node).read(path)?.includes(text));
  const setPressure = (node: string, status: string) =>
    given()
      .api()
      .request(`/api/v1/nodes/${node}/status`, {
        method: 'PATCH',
        type: 'application/merge-patch+json',
        body: {
          status: {
            conditions: [
              { type: 'Ready', status: 'True' },
              { type: 'DiskPressure', status },
            ],
          },
        },
      });

  test('reads each fact once for its plan, and so does `status`', () => {
    apply(0);
    for (const command of ['plan', 'status']) {
      const { stderr } = run(given().dir, [command, '--verbose'], { status: 0 });
      const reads: string[] =
        stderr.match(/(?:the [\w-]+ of \w+: GET|etcd of \w+: POST|\w+: node\.sh facts) \S+/g) ?? [];
      expect(reads).toContain('the apiserver of cp1: GET /api/v1/nodes?limit=100:');
      expect(reads.filter((read, i) => reads.indexOf(read) < i)).toEqual([]);
    }
  });

  test('locks the API objects before it compares them', () => {
    const { stderr } = run(given().dir, ['apply', '--yes', '--verbose'], { status: 0 });
    expect(/PUT \S+\/leases\/bootstrap|PATCH \S+dryRun/.exec(stderr)?.[0]).toMatch(/^PUT/);
  });

  test('rolls the first node back if its controller manager could never lead', () => {
    const before = NODES.map((node) => alive(given(), node).pods['kube-controller-manager']);
    given().clusterFile({ controllerManager: { extraArgs: { 'leader-elect-resource-namespace': 'absent' } } });
    expect(apply(1)).toContain('the namespace absent of its Lease does not exist');
    expect(nodesWith('/etc/kubernetes/manifests/kube-controller-manager.yaml', 'absent')).toEqual([]);
    const restarted = NODES.filter((node, i) => alive(given(), node).pods['kube-controller-manager'] !== before[i]);
    expect(restarted).toHaveLength(1);
  });

  test('rolls all changed nodes back if the first one breaks later, and does not repeat the change', async () => {
    given().clusterFile({ kubelet: { config: { kubeReserved: { memory: '77Mi' } } } });
    const applying = begin(given().dir, ['apply', '--yes']);
    const healthy = () => /(cp\d) +✓/.exec(applying.said())?.[1];
    await eventually('a node is changed', () => healthy() !== undefined);
    const first = healthy() ?? '';
    await setPressure(first, 'True');
    await eventually(
      'it is rolled back',
      () => !nodesWith('/var/lib/kubelet/config.yaml', '77Mi').includes(first),
      120,
    );
    await setPressure(first, 'False');
    const { status, stderr } = await applying.ended;
    expect(status, stderr).toBe(1);
    expect(stderr).toContain(`${first}: it is short of disk space`);
    expect(stderr).toContain('this works again');
    expect(nodesWith('/var/lib/kubelet/config.yaml', '77Mi')).toEqual([]);
    const refused = run(given().dir, ['apply', '--yes', '--node', first], { status: 76 });
    expect(refused.stderr).toContain(`${first} has rolled back the same change`);
  });

  test('drains for a new CPU manager policy and for its rollback, but not for other rollbacks', () => {
    const only = (...args: readonly string[]) =>
      run(given().dir, [...args, '--yes', '--node', 'cp1'], { status: 0 }).stderr;
    const withPolicy = (config: object) =>
      given().clusterFile({ kubelet: { config: { cpuManagerPolicy: 'static', reservedSystemCPUs: '0', ...config } } });
    withPolicy({});
    expect(only('apply')).toContain('cp1  is drained');
    withPolicy({ maxPods: 99 });
    expect(only('apply') + only('rollback')).not.toContain('drained');
    expect(only('rollback')).toContain('cp1  is drained');
    expect(nodesWith('/var/lib/kubelet/config.yaml', 'cpuManagerPolicy')).toEqual([]);
  });

  test('changes no node if one cannot create a sandbox', ({ onTestFinished }) => {
    const fault = join(given().node('cp3').state, 'sandbox-error');
    writeFileSync(fault, 'no space left on device');
    onTestFinished(() => rmSync(fault));

    given().clusterFile({ scheduler: { extraArgs: { v: 5 } } });
    expect(apply(76)).toMatch(/cp3: kube-scheduler would stay down: .*no space left on device/);
    expect(nodesWith('/etc/kubernetes/manifests/kube-scheduler.yaml', '--v=5')).toEqual([]);
  });

  test('plans a drain for a new root directory of the kubelet', () => {
    given().clusterFile({ kubelet: { extraArgs: { 'root-dir': '/data/kubelet' } } });
    const plan = run(given().dir, ['plan'], { status: 2 }).stdout.replace(/\s+/g, ' ');
    expect(plan).toContain('its --root-dir changes, so the node is drained');
    expect(plan).not.toContain('nothing else stops');
  });

  test('rejects a quota below the size of the database', () => {
    given().clusterFile({ etcd: { local: { extraArgs: { 'quota-backend-bytes': 1000 } } } });
    expect(apply(76)).toContain('the cluster would accept no writes');
    expect(nodesWith('/etc/kubernetes/manifests/etcd.yaml', 'quota')).toEqual([]);
  });
});

import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, NO_SHUTDOWN_DELAY, NODE_ADDRESSES, newHosts } from '../support/cluster.ts';
import { figure, speedFigure } from '../support/figures.ts';
import { allReady } from '../support/first-boot.ts';
import { etcdMembers, kubectl, kubeJson, staticPods } from '../support/kube.ts';
import { CLUSTER, RIG } from '../support/places.ts';
import { admin, inHost } from '../support/rig.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'first boot';

describe('three new hosts become a control plane', { timeout: 10 * 60_000 }, () => {
  beforeAll(async () => {
    await newHosts();
    edit(NO_SHUTDOWN_DELAY);
  });

  test('`apply` starts twelve static pods, and all become Ready', { tags: ['speed'] }, async () => {
    const { seconds } = must(await bootstrap('apply', '--yes'));
    figure(SCENARIO, '`apply`', seconds, 's');
    const lastReady = (await allReady()) / 1000;
    const pods = await staticPods();
    const began = Math.min(...(await Promise.all(NAMES.map(kubeletStart))));
    figure(SCENARIO, 'first kubelet start until 12 of 12 pods are Ready', lastReady - began, 's');
    figure(
      SCENARIO,
      'container restarts',
      pods.reduce((sum, { restarts }) => sum + restarts, 0),
    );
    expect(lastReady - began).toBeLessThan(180);
  });

  test('etcd has three healthy members and a leader', async () => {
    expect(await etcdMembers()).toMatchObject({ healthy: 3, leader: expect.stringMatching(/^cp[123]$/) });
  });

  test('the nodes are control-plane nodes, tainted, and Ready', async () => {
    await until('all nodes are Ready', async () => /^(\S+ True\n?){3}$/.test(await readyNodes()) || undefined);
    const { items } = await kubeJson('get', 'nodes');
    const role = 'node-role.kubernetes.io/control-plane';
    for (const { metadata, spec } of items) {
      expect(metadata.labels).toHaveProperty([role]);
      expect(spec.taints).toContainEqual(expect.objectContaining({ key: role, effect: 'NoSchedule' }));
    }
    expect(items.map(({ metadata }: { metadata: { name: string } }) => metadata.name)).toEqual([...NAMES]);
  });

  test('`status` reports no problems', { tags: ['speed'] }, async () => {
    const { status, stdout, seconds } = await bootstrap('status');
    expect(stdout).toContain('No problems found');
    expect(status).toBe(0);
    speedFigure('`status`', seconds);
  });

  test('a second `apply` changes nothing, and `plan` finds no changes', { tags: ['speed'] }, async () => {
    const again = must(await bootstrap('apply', '--yes'));
    expect(again.stdout).toContain('nothing to do');
    speedFigure('`apply` with nothing to do', again.seconds);
    expect(await bootstrap('plan')).toMatchObject({ status: 0 });
    const ssh = `ssh -F ${CLUSTER}/ssh_config -i ${RIG}/id_ed25519`;
    const logins = Object.values(NODE_ADDRESSES).map((address) => `${ssh} root@${address} echo in &`);
    const began = performance.now();
    expect(await admin('sh', '-c', `${process.execPath} -e 0; ${logins.join(' ')} wait`)).toBe('in\nin\nin\n');
    speedFigure('`node -e 0`, then an SSH login to all nodes', (performance.now() - began) / 1000);
  });
});

const readyNodes = (): Promise<string> =>
  kubectl(
    'get',
    'nodes',
    '-o',
    'jsonpath={range .items[*]}{.metadata.name} {.status.conditions[?(@.type=="Ready")].status}{"\\n"}{end}',
  );

/** Returns the start time in seconds since 1970. */
async function kubeletStart(node: string): Promise<number> {
  // calculated from the uptime, which is the same for all hosts of the rig
  const [micros, uptime] = (
    await inHost(node, 'systemctl show -P ActiveEnterTimestampMonotonic kubelet; cut -d" " -f1 /proc/uptime')
  ).split('\n');
  return Date.now() / 1000 - (Number(uptime) - Number(micros) / 1e6);
}

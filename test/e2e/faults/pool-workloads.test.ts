import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must } from '../support/cluster.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { VERSION } from '../support/places.ts';
import {
  bootWorkers,
  changeMachines,
  clusterForPool,
  expectNoFailedRequests,
  generateTemplate,
  listWorkers,
  machineProgram,
  POOL,
  podReachesDns,
  programCalls,
  startShop,
} from '../support/pool.ts';
import { createObjects } from '../support/probe.ts';
import { inHost } from '../support/rig.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'what the workers of a pool carry';
const SAME_NAME = 'delete $1; create $1';
const ROLE = 'node-role.kubernetes.io/worker';

async function replace(program: string, ...more: readonly string[]) {
  const ran = await bootstrap('nodes', 'replace', '--group', POOL, '--with', machineProgram(program), '--yes', ...more);
  return { ...ran, text: ran.stderr.replace(/\s+/g, ' ') };
}

async function setMaxPods(maxPods: number) {
  edit({ [`spec.nodeGroups.${POOL}`]: { kubelet: { config: { maxPods } } } });
  await generateTemplate();
}

function workload(kind: string, name: string, replicas: number, container: object, spec: object) {
  const labels = { app: name };
  const containers = [{ name, image: 'busybox:1.37.0', command: ['sleep', '9999'], ...container }];
  const template = { metadata: { labels }, spec: { containers, terminationGracePeriodSeconds: 1, ...spec } };
  return {
    apiVersion: 'apps/v1',
    kind,
    metadata: { name },
    spec: { replicas, selector: { matchLabels: labels }, template },
  };
}

const readyPods = async (name: string) => (await kubeJson('get', 'deployment', name)).status.readyReplicas ?? 0;
const causes = async () =>
  JSON.parse((await bootstrap('status', '-o', 'json')).stdout).problems.map(({ cause }: { cause: string }) => cause);

describe(SCENARIO, { timeout: 30 * 60_000 }, () => {
  let shop = '';

  beforeAll(async () => {
    const stop = await clusterForPool(VERSION);
    await generateTemplate();
    await bootWorkers(['w1', 'w2', 'w3']);
    shop = await startShop();
    return stop;
  }, 20 * 60_000);

  const withoutFailedRequests = (what: string, action: () => Promise<unknown>) =>
    expectNoFailedRequests(SCENARIO, shop, what, action);

  test.for([
    ['fails at once', 'exit 3', 'exited with status 3'],
    ['fails after a minute', 'sleep 70; exit 3', 'exited with status 3'],
    ['does nothing', 'exit 0', 'w1 was not replaced'],
  ] as const)('a worker returns to service if the program %s', ([what, program, error]) =>
    withoutFailedRequests(`the program ${what}`, async () => {
      const { podCIDR } = (await kubeJson('get', 'node', 'w1')).spec;
      const { status, text } = await replace(program, 'w1', '--timeout', what === 'does nothing' ? '40s' : '3m');
      expect([status, text]).toEqual([1, expect.stringContaining(error)]);

      await until('w1 accepts pods', async () => !(await kubeJson('get', 'node', 'w1')).spec.taints || undefined);
      expect((await kubeJson('get', 'node', 'w1')).spec).toMatchObject({ podCIDR });
      expect(await podReachesDns('w1')).toBe(true);
      await until('`status` finds no problems', async () => !(await causes()).length || undefined);
    }),
  );

  test('a local volume survives, until its loss is accepted', async () => {
    const size = { storage: '1Gi' };
    const common = { accessModes: ['ReadWriteOnce'] };
    const onW1 = { matchExpressions: [{ key: 'kubernetes.io/hostname', operator: 'In', values: ['w1'] }] };
    const volume = {
      ...common,
      capacity: size,
      hostPath: { path: '/opt/db', type: 'DirectoryOrCreate' },
      nodeAffinity: { required: { nodeSelectorTerms: [onW1] } },
    };
    const metadata = { name: 'data' };
    await createObjects(
      { apiVersion: 'v1', kind: 'PersistentVolume', metadata, spec: volume },
      { apiVersion: 'v1', kind: 'PersistentVolumeClaim', metadata, spec: { ...common, resources: { requests: size } } },
      workload(
        'StatefulSet',
        'db',
        1,
        { volumeMounts: [{ name: 'data', mountPath: '/data' }] },
        { volumes: [{ name: 'data', persistentVolumeClaim: { claimName: 'data' } }] },
      ),
    );
    await kubectl('rollout', 'status', 'statefulset/db', '--timeout=300s');
    await kubectl('exec', 'db-0', '--', 'sh', '-c', 'echo orders >/data/table');

    const refused = await replace(SAME_NAME, 'w1', '--force');
    expect([refused.status, refused.text, programCalls()]).toEqual([76, expect.stringContaining('default/data'), []]);
    expect(await kubectl('exec', 'db-0', '--', 'cat', '/data/table')).toBe('orders\n');

    await withoutFailedRequests('accepted loss', async () => must(await replace(SAME_NAME, 'w1', '--accept-losses')));
    expect(await kubectl('exec', 'db-0', '--', 'ls', '/data')).toBe('');
    await kubectl('delete', 'statefulset/db', 'pvc/data', 'pv/data');
  });

  test('it stops after one machine if an application needs a label that was set with kubectl', async () => {
    await kubectl('label', 'node', 'w1', 'w2', 'w3', `${ROLE}=`);
    const ports = [{ containerPort: 8099, hostPort: 8099 }];
    await createObjects(workload('Deployment', 'picky', 3, { ports }, { nodeSelector: { [ROLE]: '' } }));
    await kubectl('rollout', 'status', 'deployment/picky', '--timeout=300s');
    await setMaxPods(42);

    const { status, text } = await replace(SAME_NAME, '--timeout', '90s');
    expect([status, programCalls(), await readyPods('picky')], text).toEqual([1, ['w1'], 2]);
    expect(text).toMatch(/default\/picky-\S+ 0\/4 nodes are available.*node-role.kubernetes.io\/worker/);
    expect(await causes()).toEqual(['replacement-stopped']);

    await kubectl('label', 'node', 'w1', `${ROLE}=`);
    await kubectl(
      'patch',
      'deployment',
      'picky',
      '-p',
      JSON.stringify({ spec: { template: { spec: { nodeSelector: null } } } }),
    );
    await kubectl('rollout', 'status', 'deployment/picky', '--timeout=300s');
  });

  test('batches of two keep the applications running, also with new names', async () => {
    await withoutFailedRequests('batches', async () => {
      must(await replace('delete $1; case $1 in w2) create w4;; w3) create w5;; esac', '--max-unavailable', '2'));
    });
    expect([...programCalls()].sort()).toEqual(['w2', 'w3']);
    expect([await readyPods('shop'), await readyPods('picky')]).toEqual([3, 3]);
    expect((await listWorkers()).map(({ metadata }) => metadata?.name)).toEqual(['w1', 'w4', 'w5']);
    expect(await kubectl('get', 'leases', '-n', 'kube-node-lease', '-o', 'name')).not.toMatch(/w2|w3/);
    must(await bootstrap('status'));
  });

  test('`status` reports two machines with the same host name, until one is turned off', async () => {
    changeMachines('create w2 ubuntu; create w3 ubuntu');
    const isRegistered = (host: string) =>
      inHost(host, 'test -e /var/lib/kubelet/pki/kubelet-client-current.pem && echo yes || :');
    await until(
      'both have joined',
      async () => ((await isRegistered('w2')) && (await isRegistered('w3'))) || undefined,
      400,
    );
    await until('it is reported', async () => (await causes()).includes('node-shared') || undefined, 120);

    for (let i = 0; i < 5; i++) expect(await causes()).toContain('node-shared');
    const { status, stdout } = await bootstrap('status');
    expect([status, stdout.replace(/\s+/g, ' ')]).toEqual([2, expect.stringContaining('10.99.0.102 and 10.99.0.103')]);

    changeMachines('delete w3');
    await until('it is no longer reported', async () => !(await causes()).includes('node-shared') || undefined, 120);
  });
});

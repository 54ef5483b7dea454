import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { must, NAMES } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { allReady } from '../support/first-boot.ts';
import { kubectl } from '../support/kube.ts';
import { createWithKubeadm, initFromKubeadm, newKubeadmHosts } from '../support/kubeadm.ts';
import { HOME } from '../support/places.ts';
import { inHost } from '../support/rig.ts';

const SCENARIO = 'kubeadm';
const MANIFESTS = '/etc/kubernetes/manifests';
const ROOT_DIR = '/var/lib/other-kubelet';

/** A pod with a file in an emptyDir, which is below the kubelet's root directory. */
const KEEPER = {
  spec: {
    ...{ nodeName: 'cp2', hostNetwork: true, tolerations: [{ operator: 'Exists' }] },
    volumes: [{ name: 'data', emptyDir: {} }],
    containers: [
      {
        ...{ name: 'keeper', image: 'nginx', imagePullPolicy: 'IfNotPresent' },
        volumeMounts: [{ name: 'data', mountPath: '/data' }],
      },
    ],
  },
};
const VOLUME = `${ROOT_DIR}/pods/*/volumes/kubernetes.io~empty-dir/data`;
const keeperState = () =>
  kubectl('get', 'pod', 'keeper', '-o', 'jsonpath={.status.containerStatuses[0].containerID} {.status.phase}');

/** Returns the SHA-256 of each configuration file of the control plane, by host. */
const sums = (): Promise<readonly string[]> =>
  Promise.all(
    NAMES.map((name) =>
      inHost(name, 'find /etc/kubernetes /var/lib/kubelet/config.yaml -type f | sort | xargs sha256sum'),
    ),
  );

describe('a cluster of kubeadm', { timeout: 20 * 60_000 }, () => {
  beforeAll(async () => {
    await newKubeadmHosts(`--root-dir=${ROOT_DIR}`);
    await createWithKubeadm();
    await allReady();
  });

  test('is converted with its manual changes, without a change on the nodes', async () => {
    await kubectl('create', 'configmap', 'before', '--from-literal=a=b');
    await inHost('cp2', `sed -i 's/^    - --leader-elect=true/&\\n    - --v=3/' ${MANIFESTS}/kube-scheduler.yaml`);
    const before = await sums();
    const read = await initFromKubeadm();
    figure(SCENARIO, '`init --from-cluster`', read.seconds, 's');
    expect(await sums()).toEqual(before);
  });

  test('is adopted one node at a time, without loss of data', async () => {
    await kubectl('run', 'keeper', '--image=nginx', `--overrides=${JSON.stringify(KEEPER)}`);
    await kubectl('wait', 'pod/keeper', '--for=condition=Ready', '--timeout=120s');
    await inHost('cp2', `cd ${VOLUME} && echo kept >file`);
    const keeper = await keeperState();
    const plan = (await bootstrap('plan')).stdout.replaceAll(/\s+/g, ' ');
    expect(plan).toMatch(new RegExp(`old command line: .*?=${ROOT_DIR} new command line: .*?--root-dir=${ROOT_DIR}`));
    const { stderr, seconds } = must(await bootstrap('apply', '--yes'));
    for (const name of NAMES) expect(await inHost(name, 'pgrep -ax kubelet')).toContain(`--root-dir=${ROOT_DIR}`);
    expect([await keeperState(), await inHost('cp2', `cat ${VOLUME}/file`)]).toEqual([keeper, 'kept\n']);
    await kubectl('delete', 'pod', 'keeper');
    figure(SCENARIO, '`apply`, which adopts the cluster', seconds, 's');
    expect(stderr).toContain('One at a time: ');
    expect(stderr).not.toContain('fieldRef');
    expect(await kubectl('get', 'configmap', 'before', '-o', 'jsonpath={.data.a}')).toBe('b');
    expect(await inHost('cp2', `grep -c -- --v=3 ${MANIFESTS}/kube-scheduler.yaml`)).toBe('1\n');
    expect(await bootstrap('plan')).toMatchObject({ status: 0 });
    expect((await bootstrap('status')).stdout).toContain('No problems found');
    const newest = async (app: string): Promise<number> => {
      const output = '--output=jsonpath={.items[*].metadata.creationTimestamp}';
      const times = await kubectl('get', 'pods', '-n', 'kube-system', '-l', `k8s-app=${app}`, output);
      return Math.max(...times.split(' ').map(Date.parse));
    };
    // a node whose kube-proxy restarts would still send queries to the old CoreDNS pods
    expect(await newest('kube-dns')).toBeGreaterThan(await newest('kube-proxy'));
  });

  test("does not blame a failure of cluster DNS on kubeadm's settings of kube-proxy", async () => {
    const rule = 'OUTPUT -t raw -d 10.32.0.10 -j DROP';
    await inHost('cp1', `iptables -I ${rule}`);
    const { stdout } = await bootstrap('status');
    await inHost('cp1', `iptables -D ${rule}`);
    expect(stdout).toContain('cluster DNS does not work');
    expect(stdout).not.toContain('another client has changed');
  });

  test('is restored from a snapshot, although its etcd image has no etcdutl', async () => {
    expect(await inHost('cp1', 'ls /proc/$(pgrep -xo etcd)/root/usr/local/bin')).toBe('etcd\netcdctl\n');
    const snapshot = join(HOME, 'kubeadm.db');
    expect(must(await bootstrap('etcd', 'snapshot', '--out', snapshot)).stdout).toContain(
      'verified: it can be restored',
    );
    await kubectl('delete', 'configmap', 'before');
    must(await bootstrap('etcd', 'restore', snapshot, '--yes'));
    expect(await kubectl('get', 'configmap', 'before', '-o', 'jsonpath={.data.a}')).toBe('b');
  });
});

import { afterAll, describe, expect, test } from 'vitest';
import { useApplication } from '../support/application.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { edit } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { inHost } from '../support/rig.ts';
import {
  ALL_NODES,
  APPLY,
  discardCluster,
  probeAllNodes,
  replaceInTemplate,
  revertChange,
  useRolloutCluster,
} from '../support/rollout-cluster.ts';

interface BadChange {
  readonly title: string;
  readonly change: () => unknown;
  /** Brings forward what would happen some minutes later. */
  readonly later?: () => Promise<unknown>;
  /** Default: 1, after a rollback. */
  readonly exits?: number;
  /** What the output of `apply` must contain. */
  readonly evidence: RegExp;
  /** It is found before a second node has changed. */
  readonly isFoundEarly?: boolean;
  /** The number of nodes that a kubelet setting must reach. */
  readonly restartedKubelets?: number;
  /** On how many nodes the application may lose its pod. Default: none. */
  readonly lostPods?: number;
}

const flags = (component: string, extraArgs: object) => () => edit({ [`spec.${component}.extraArgs`]: extraArgs });
const kubelet = (config: object) => () => edit({ 'spec.kubelet.config': { failCgroupV1: false, ...config } });

const readKubeletInstances = () =>
  Promise.all(ALL_NODES.map((node) => inHost(node, 'systemctl show -P InvocationID kubelet')));

/** Settings that pass validation, and break a cluster if they are installed without further steps. */
const CHANGES: readonly BadChange[] = [
  {
    title: 'the kubelet gets a different CPU manager policy',
    change: kubelet({ cpuManagerPolicy: 'static', kubeReserved: { cpu: '100m' } }),
    exits: 0,
    evidence: /drain/,
    lostPods: ALL_NODES.length,
  },
  {
    title: 'the kubelet evicts pods at a threshold that is always met',
    change: kubelet({ evictionHard: { 'nodefs.available': '99%' } }),
    evidence: /short of disk space|has stopped running pods/,
    lostPods: 1,
    isFoundEarly: true,
  },
  {
    title: 'the kubelet gives pods a DNS server that does not exist',
    change: kubelet({ clusterDNS: ['10.32.0.99'] }),
    evidence: /cluster DNS does not work at 10\.32\.0\.99/,
    isFoundEarly: true,
  },
  {
    title: 'the kubelet gets a podPidsLimit with which no pod starts',
    change: kubelet({ podPidsLimit: 2 }),
    evidence: /sandbox|not start/i,
    restartedKubelets: 1,
  },
  {
    title: 'the controller manager has its Lease in a namespace that does not exist',
    change: flags('controllerManager', { 'leader-elect-resource-namespace': 'absent' }),
    evidence: /cannot become the leader.*absent/,
    isFoundEarly: true,
  },
  {
    title: 'the controllers run without their service accounts',
    change: flags('controllerManager', { 'use-service-account-credentials': false }),
    evidence: /system:kube-controller-manager may not/,
    isFoundEarly: true,
  },
  {
    title: 'the ReplicaSet controller has no workers',
    change: flags('controllerManager', { 'concurrent-replicaset-syncs': 0 }),
    evidence: /replicaset/,
  },
  {
    title: 'the controller manager exits as soon as it leads',
    change: flags('controllerManager', { 'pv-recycler-pod-template-filepath-nfs': '/etc/kubernetes/pki/ca.crt' }),
    evidence: /recycler/i,
  },
  {
    title: 'the scheduler uses a Lease for which it has no rights',
    change: flags('scheduler', {
      'leader-elect-resource-namespace': 'kube-public',
      'leader-elect-resource-name': 'other',
    }),
    evidence: /cannot become the leader.*kube-public/,
    isFoundEarly: true,
  },
  {
    title: 'the API server does not serve the group apps',
    change: flags('apiServer', { 'runtime-config': 'apps/v1=false' }),
    evidence: /apps\/v1/,
    isFoundEarly: true,
  },
  {
    title: 'the API server connects to kubelets at an ExternalIP that they lack',
    change: flags('apiServer', { 'kubelet-preferred-address-types': 'ExternalIP' }),
    evidence: /no preferred addresses/,
  },
  {
    title: 'the quota of etcd is below the size of its database',
    change: flags('etcd.local', { 'quota-backend-bytes': 200_000 }),
    exits: 76,
    evidence: /quota/,
    isFoundEarly: true,
  },
  {
    title: 'kube-proxy gets a kernel setting that it may not write',
    change: () => edit({ 'spec.proxy.config': { conntrack: { maxPerCore: 4_000_000 } } }),
    evidence: /kube-proxy.*(permission denied|read-only)/,
    isFoundEarly: true,
  },
  {
    title: 'CoreDNS serves a different domain',
    change: () => replaceInTemplate('cluster/Corefile.hbs', 'kubernetes {{word dnsDomain}}', 'kubernetes example.org'),
    // instead of waiting until they reload their Corefile
    later: () => kubectl('delete', 'pod', '--namespace', 'kube-system', '-l', 'k8s-app=kube-dns'),
    evidence: /cluster DNS does not work/,
  },
  {
    title: 'flannel moves to a port that the firewall blocks',
    change: async () => {
      await Promise.all(ALL_NODES.map((node) => inHost(node, 'iptables -I INPUT -p udp --dport 4789 -j DROP')));
      edit({ 'spec.networking.vxlanPort': 4789 });
    },
    later: () =>
      kubectl('rollout', 'status', '--namespace', 'kube-flannel', 'daemonset/kube-flannel-ds', '--timeout=120s'),
    evidence: /packets between nodes are lost/,
  },
];

describe('a valid setting that breaks a cluster', () => {
  let tried = 0;
  let passed = 0;
  useRolloutCluster();
  const listDisturbedNodes = useApplication();
  afterAll(() => figure('bad changes', 'the probe passes afterwards', `${passed} of ${tried}`));

  test.each(CHANGES.map((each) => [each.title, each] as const))(
    'leaves it working if %s',
    async (_, { title, change, later, exits = 1, evidence, isFoundEarly, restartedKubelets, lostPods = 0 }) => {
      tried++;
      const kubelets = await readKubeletInstances();
      await change();
      // a reused cluster may have rolled this change back before
      const applied = await bootstrap(...APPLY, '--retry');
      const restarted = (await readKubeletInstances()).filter((instance) => !kubelets.includes(instance));
      await later?.();
      const error = await probeAllNodes();
      const disturbed = await listDisturbedNodes();
      figure(
        'bad changes',
        title,
        `exit status ${applied.status} after ${Math.round(applied.seconds)} s; probe: ${error || 'passed'}; lost pods: ${disturbed.length}`,
      );
      if (error) discardCluster();
      expect(error, applied.stderr).toBe('');
      passed++;
      expect.soft(applied.status, applied.stderr).toBe(exits);
      expect.soft(applied.stdout + applied.stderr).toMatch(evidence);
      expect.soft(disturbed.length, applied.stderr).toBeLessThanOrEqual(lostPods);
      if (isFoundEarly) expect.soft(applied.stderr).not.toMatch(/revision \d+ is healthy/);
      if (restartedKubelets) expect.soft(restarted, applied.stderr).toHaveLength(restartedKubelets);
      await revertChange();
    },
  );
});

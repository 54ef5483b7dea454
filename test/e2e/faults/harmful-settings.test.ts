import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, describe, expect, test } from 'vitest';
import { withoutDefaultProfile } from '../../support/scheduler-profile.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { CLUSTER } from '../support/places.ts';
import {
  APPLY,
  discardCluster,
  probeAllNodes,
  replaceInTemplate,
  revertChange,
  useRolloutCluster,
} from '../support/rollout-cluster.ts';

const SCENARIO = 'harmful settings';

interface HarmfulSetting {
  readonly title: string;
  readonly change: () => void;
  /** Brings forward what would happen later. */
  readonly later?: () => Promise<unknown>;
}

function renameSchedulerProfile(): void {
  const { files, scheduler } = withoutDefaultProfile();
  edit({ 'spec.files': files, 'spec.scheduler': scheduler });
}

function moveCniPlugins(): void {
  const config = `version = 3\n[plugins.'io.containerd.cri.v1.runtime'.cni]\n  bin_dirs = ['/usr/libexec/cni']\n`;
  writeFileSync(join(CLUSTER, 'containerd.toml'), config);
  edit({ 'spec.containerd.config': 'containerd.toml' });
}

function removeDefaultRoute(): void {
  const plugins = [{ type: 'flannel', delegate: { hairpinMode: true, isDefaultGateway: false } }];
  const config = JSON.stringify({ name: 'cbr0', cniVersion: '0.3.1', plugins });
  replaceInTemplate('cluster/flannel.yaml.hbs', 'cni-conf.json: {{yaml cniConfig}}', `cni-conf.json: '${config}'`);
}

async function replacePods(namespace: string, app: string, workload: string): Promise<void> {
  await kubectl('delete', 'pod', '-n', namespace, '-l', `k8s-app=${app}`, '--timeout=60s');
  await kubectl('rollout', 'status', '-n', namespace, workload, '--timeout=60s');
}

/** Mistakes that leave all processes running. */
const SETTINGS: readonly HarmfulSetting[] = [
  {
    title: 'the API server gives pods no token',
    change: () => edit({ 'spec.apiServer.extraArgs.disable-admission-plugins': 'ServiceAccount' }),
  },
  {
    title: 'the API server verifies kubelets with the wrong CA',
    change: () =>
      edit({ 'spec.apiServer.extraArgs.kubelet-certificate-authority': '/etc/kubernetes/pki/front-proxy-ca.crt' }),
  },
  {
    title: 'the controller manager publishes the wrong CA to pods',
    change: () => edit({ 'spec.controllerManager.extraArgs.root-ca-file': '/etc/kubernetes/pki/front-proxy-ca.crt' }),
  },
  { title: 'the scheduler has no default profile', change: renameSchedulerProfile },
  {
    title: 'the kubelet gives pods the wrong search domain',
    change: () => edit({ 'spec.kubelet.config.clusterDomain': 'cluster.lan' }),
  },
  {
    title: 'the workers can run only the pods of their DaemonSets',
    change: () => edit({ 'spec.nodeGroups.workers.kubelet.config.maxPods': 2 }),
  },
  { title: 'containerd uses the CNI directory of a different distribution', change: moveCniPlugins },
  {
    title: 'kube-proxy updates its rules only once per hour',
    change: () => edit({ 'spec.proxy.config.iptables': { minSyncPeriod: '1h', syncPeriod: '2h' } }),
  },
  {
    title: 'flannel gives pods no default route',
    change: removeDefaultRoute,
    later: () => replacePods('kube-flannel', 'flannel', 'daemonset/kube-flannel-ds'),
  },
  {
    title: 'CoreDNS serves only one namespace',
    change: () =>
      replaceInTemplate('cluster/Corefile.hbs', 'pods insecure', 'pods insecure\n       namespaces kube-system'),
    later: () => replacePods('kube-system', 'kube-dns', 'deployment/coredns'),
  },
];

describe('a harmful setting leaves the cluster working', () => {
  let tried = 0;
  let passed = 0;
  useRolloutCluster();
  afterAll(() => figure(SCENARIO, 'the probe passes afterwards', `${passed} of ${tried}`));

  test.each(SETTINGS.map((each, i) => [`setting ${i + 1}: ${each.title}`, each] as const))(
    '%s',
    async (title, { change, later }) => {
      tried++;
      change();
      must(await bootstrap('render', '--dry-run'));
      // a reused cluster may have rolled this change back before
      const { status, seconds, stderr } = await bootstrap(...APPLY, '--retry');
      await later?.();
      const error = await probeAllNodes();
      figure(SCENARIO, title, `exit status ${status} after ${Math.round(seconds)} s; probe: ${error || 'passed'}`);
      if (error) discardCluster();
      expect(error, stderr).toBe('');
      expect(status, 'the setting is harmless, or was not installed').not.toBe(0);
      passed++;
      await revertChange();
    },
  );
});

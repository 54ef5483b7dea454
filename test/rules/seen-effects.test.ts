import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { FIELD_CHANGES } from '../../src/config/field-changes.ts';
import { FIELD_ENTRIES, type FIELDS } from '../../src/config/fields.ts';

type Field = keyof typeof FIELDS;

/** Tests with a table of fields. Each changes them on a running cluster, and sees their effect or their rejection. */
const TABLES = ['scenarios/changes/effects', 'scenarios/changes/running-cluster', 'integration/changes'];

/** Other tests that do so, with words of their title. */
const TESTS: readonly (readonly [file: string, title: string, ...fields: readonly Field[]])[] = [
  ['scenarios/rollout/endpoint', 'the old endpoint stays valid for a worker', 'spec.controlPlaneEndpoint'],
  [
    'scenarios/rollout/hardened',
    'can be added and removed',
    'spec.profiles',
    'spec.apiServer.extraArgs.admission-control-config-file',
  ],
  ['scenarios/rollout/kubelet-certificates', 'are verified by all API servers', 'spec.kubelet.serverCertificates'],
  ['scenarios/rollout/load-balancer', 'installs a local load balancer', 'spec.loadBalancer'],
  ['scenarios/rollout/machine-changes', 'get the rules that firewalld lacks', 'spec.packages.openFirewalld'],
  ['scenarios/rollout/members', 'grows from one node to three', 'spec.nodes[]'],
  ['e2e/changes/profile-templates', 'restarts only its component when a value changes', 'spec.values'],
  ['scenarios/rollout/members', 'with a new peer URL', 'spec.etcd.local.extraArgs.initial-advertise-peer-urls'],
  ['scenarios/rollout/one-node', 'from the machine itself and over ssh', 'spec.transport'],
  ['scenarios/rollout/one-node', 'a new name without a restart', 'spec.apiServer.certSANs'],
  ['scenarios/rollout/one-node', 'a file that no process reads', 'spec.files'],
  ['scenarios/rollout/upgrade', 'can be finished', 'spec.kubernetesVersion', 'spec.upgrade'],
  ['scenarios/rollout/versions', 'in the two suggested steps', 'spec.etcd.local.imageTag'],
  ['e2e/faults/work', 'gets a larger quota', 'spec.etcd.local.extraArgs.quota-backend-bytes'],
  ['scenarios/rotation/encryption', 'are not encrypted by `apply`', 'spec.encryption'],
  ['scenarios/rotation/there-and-back', 'the service-account key is replaced', 'spec.pki.serviceAccountAlgorithm'],
  ['scenarios/rotation/there-and-back', 'CAs are replaced on workers too', 'spec.pki.caValidity'],
  ['scenarios/rotation/extension', 'gets the keys of the CAs', 'spec.pki.extendOnNodes'],
  ['scenarios/workers/standalone', 'gets its pods by URL', 'spec.staticPods', 'spec.serve'],
  ['e2e/changes/rolling-change', 'a changed API server flag', 'spec.apiServer'],
  ['e2e/changes/rolling-change', 'behind a cloud-style load balancer', 'spec.loadBalancer.shutdownDelay'],
  ['e2e/changes/rolling-change', 'restarts for a changed flag', 'spec.etcd.local'],
  ['e2e/changes/rolling-change', 'a changed kubelet setting', 'spec.kubelet'],
  ['e2e/delivery/offline', 'is upgraded from a second file', 'spec.bundle'],
  ['e2e/delivery/pinned', 'although a pin is missing', 'spec.images'],
  ['e2e/etcd/backup', 'stops the timer', 'spec.etcd.backup'],
  ['e2e/faults/bad-changes', 'a different CPU manager policy', 'spec.kubelet.config.cpuManagerPolicy'],
  ['e2e/faults/pod-starts', 'after a new --root-dir', 'spec.kubelet.extraArgs.root-dir'],
  ['e2e/network/charts', 'gives a Service an address', 'spec.loadBalancer.services'],
  ['e2e/network/company', 'roll back a wrong password', 'spec.registries'],
  ['e2e/network/company', 'get a second runtime', 'spec.containerd', 'spec.nodeGroups', 'spec.nodes[].group'],
  ['e2e/network/firewalls', 'once the field is set', 'spec.networking.firewallSources'],
  ['e2e/network/monitoring', 'deletes the objects and closes the ports', 'spec.monitoring'],
  ['e2e/security/hardened', 'to the defaults and back', 'spec.leastPrivilege'],
  ['e2e/upgrade/packages', 'are upgraded with one command', 'spec.packages'],
  ['integration/access', 'a second issuer works without a restart', 'spec.access.oidc'],
  ['integration/access', 'until its name is removed', 'spec.access.admins'],
  [
    'scenarios/rotation/trust-settings',
    'apply rejects settings that would lock out running clients',
    'spec.apiServer.extraArgs.api-audiences',
    'spec.apiServer.extraArgs.tls-sni-cert-key',
  ],
  ['integration/charts', 'does not become ready is rolled back', 'spec.charts'],
  ['integration/node-marks', 'a worker that has joined gets them', 'spec.nodes[].labels', 'spec.nodes[].taints'],
  ['integration/published-charts', 'upgraded with the same CA', 'spec.networking.cilium'],
];

/** Why no test sees the effect of these fields on a running cluster. */
const UNSEEN: Readonly<Record<string, readonly Field[]>> = {
  'there is only one valid value': ['apiVersion', 'kind'],
  'a change does not affect nodes that are running or registered': [
    'spec.pki.encryption',
    'spec.cloudProvider',
    'spec.userData',
    'spec.networking.blockMetadata',
    'spec.packages.permissiveSelinux',
    'spec.kubelet.extraArgs.node-labels',
    'spec.kubelet.config.registerWithTaints',
  ],
  'they need real pulls or imports, and the rig only uses them for new clusters': [
    'spec.httpProxy',
    'spec.extraImages',
    'spec.thirdPartyImages',
  ],
  'it takes the same steps as the CPU manager policy': [
    'spec.kubelet.config.memoryManagerPolicy',
    'spec.kubelet.config.cgroupRoot',
    'spec.kubelet.config.cgroupDriver',
    'spec.kubelet.config.cgroupsPerQOS',
    'spec.kubelet.config.podLogsDir',
    'spec.kubelet.config.userNamespaces',
    'spec.kubelet.config.enableControllerAttachDetach',
  ],
  'the machines of test clusters cannot change their addresses': ['spec.nodes[].addresses'],
  'no running test cluster has an external etcd or its own EncryptionConfiguration': [
    'spec.etcd.external',
    'spec.apiServer.extraArgs.encryption-provider-config',
  ],
};

const source = (file: string) => readFileSync(new URL(`../${file}.test.ts`, import.meta.url), 'utf8');

test('each documented effect of a change is assigned to a test on a running cluster, or to a reason why none exists', () => {
  expect(TESTS.filter(([file, title]) => !source(file).includes(title))).toEqual([]);
  const tables = TABLES.map(source).join();
  const assigned: readonly string[] = [...TESTS.flatMap(([, , ...fields]) => fields), ...Object.values(UNSEEN).flat()];
  // scenarios/review/fields applies each sample to a running cluster
  const sampled = FIELD_ENTRIES.filter(([, { sample }]) => sample !== undefined).map(([field]) => field);
  const isAssigned = (field: string) => [...assigned, ...sampled].includes(field) || tables.includes(`'${field}'`);
  expect(Object.keys(FIELD_CHANGES).filter((field) => !isAssigned(field))).toEqual([]);
});

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { kubectl } from './kube.ts';
import { HOME, VERSION } from './places.ts';
import { inHost } from './rig.ts';
import { ALL_NODES } from './rollout-cluster.ts';
import { until } from './until.ts';

/** Something that other users or machines do to a cluster. It resolves when its effect is visible. */
export type ClusterEvent = () => Promise<unknown>;

export const DEAD_NODE = 'dead-1';
const SPOT_NODES = ['spot-1', 'spot-2'];
const LABEL = 'e2e-event';

/** Retries, because API servers restart during the events. */
const retryKubectl = (...args: readonly string[]) =>
  until(`kubectl ${args.join(' ')}`, () => kubectl(...args, '--request-timeout=10s'), 90);

const buildObject = (apiVersion: string, kind: string, name: string, fields: object, namespace = 'default') => ({
  apiVersion,
  kind,
  metadata: { name, namespace, labels: { [LABEL]: name } },
  ...fields,
});

function buildPod(name: string, container: object, spec: object = {}) {
  const containers = [{ name, image: 'busybox:1.37.0', ...container }];
  const tolerations = [{ key: 'node.kubernetes.io/unschedulable' }];
  return buildObject('v1', 'Pod', name, {
    spec: { containers, tolerations, terminationGracePeriodSeconds: 1, ...spec },
  });
}

let files = 0;

async function applyObjects(...items: readonly object[]): Promise<void> {
  const file = join(HOME, `event-${files++}.json`);
  writeFileSync(file, JSON.stringify({ apiVersion: 'v1', kind: 'List', items }));
  await retryKubectl('apply', '-f', file, '--validate=false');
}

async function waitForDenial(reason: string): Promise<void> {
  const args = ['run', 'denied', '-n', 'kube-system', '--image=nginx', '--dry-run=server', '--request-timeout=10s'];
  const isDenied = async () => (await kubectl(...args).catch(String)).includes(reason) || undefined;
  await until(`pods are denied with "${reason}"`, isDenied, 90);
}

/** Registers a Node without a machine, at an unused address of the rig's network. */
function registerNode(name: string, address: string, ready: 'True' | 'Unknown'): Promise<void> {
  const now = new Date().toISOString();
  const reason = ready === 'True' ? 'KubeletReady' : 'NodeStatusUnknown';
  return applyObjects({
    apiVersion: 'v1',
    kind: 'Node',
    metadata: { name, labels: { [LABEL]: name, 'kubernetes.io/os': 'linux', 'kubernetes.io/hostname': name } },
    spec: { taints: [{ key: 'example.com/spot', effect: 'NoSchedule' }] },
    status: {
      addresses: [{ type: 'InternalIP', address }],
      capacity: { cpu: '2', memory: '4Gi', pods: '110' },
      nodeInfo: { kubeletVersion: VERSION },
      conditions: [{ type: 'Ready', status: ready, reason, lastHeartbeatTime: now, lastTransitionTime: now }],
    },
  });
}

export async function addPendingVolume(): Promise<void> {
  const name = 'pending';
  const claim = { storageClassName: name, accessModes: ['ReadWriteOnce'], resources: { requests: { storage: '1Gi' } } };
  await applyObjects(
    buildObject('storage.k8s.io/v1', 'StorageClass', name, {
      provisioner: 'example.com/slow',
      volumeBindingMode: 'WaitForFirstConsumer',
    }),
    buildObject('v1', 'PersistentVolumeClaim', name, { spec: claim }),
    buildPod(name, {}, { volumes: [{ name, persistentVolumeClaim: { claimName: name } }] }),
  );
  await retryKubectl(
    'wait',
    `pvc/${name}`,
    '--for=jsonpath={.metadata.annotations.volume\\.kubernetes\\.io/selected-node}',
  );
}

export async function addFailingPods(): Promise<void> {
  await applyObjects(
    buildPod('crashes', { command: ['false'] }),
    buildPod('no-image', { image: 'absent:1', imagePullPolicy: 'Never' }),
    buildPod('too-large', { resources: { requests: { cpu: '1000' } } }),
    // the kernel rejects this value. The node is one that most rollouts change
    buildPod(
      'no-sandbox',
      {},
      { nodeName: 'cp1', securityContext: { sysctls: [{ name: 'net.ipv4.ip_local_port_range', value: '2 1' }] } },
    ),
  );
  await retryKubectl(
    'wait',
    'pod/crashes',
    '--for=jsonpath={.status.containerStatuses[0].lastState.terminated.exitCode}=1',
  );
}

/** What each pod does as soon as the configuration of its kubelet is replaced. */
const ENDINGS = {
  crash: 'exit 1',
  finish: 'exit 0',
  memory: 'exec tail /dev/zero',
  disk: 'dd if=/dev/zero of=/scratch/file bs=1M count=3; sleep 1000',
};
const ENDING_NODES = ['cp1', 'w1', 'w2'];

/** Pods that are ready until their node is changed, and then stop for reasons of their own. */
export async function addEndingPods(): Promise<void> {
  const volumes = [
    { name: 'kubelet', hostPath: { path: '/var/lib/kubelet' } },
    { name: 'scratch', emptyDir: { sizeLimit: '1Mi' } },
  ];
  const volumeMounts = [
    { name: 'kubelet', mountPath: '/kubelet', readOnly: true },
    { name: 'scratch', mountPath: '/scratch' },
  ];
  const awaitChange =
    'cp /kubelet/config.yaml /scratch/old; while cmp -s /kubelet/config.yaml /scratch/old; do sleep 1; done';
  const objects = ENDING_NODES.flatMap((nodeName) => {
    const pods = Object.entries(ENDINGS).map(([name, ending]) =>
      buildPod(
        `${name}-${nodeName}`,
        { command: ['sh', '-c', `${awaitChange}; ${ending}`], volumeMounts, resources: { limits: { memory: '32Mi' } } },
        { nodeName, volumes, restartPolicy: 'OnFailure' },
      ),
    );
    const name = `scaled-${nodeName}`;
    const template = buildPod(name, { command: ['sleep', '1000'] }, { nodeName });
    return [
      ...pods,
      buildObject('apps/v1', 'ReplicaSet', name, {
        spec: { selector: { matchLabels: template.metadata.labels }, template },
      }),
    ];
  });
  await applyObjects(...objects);
  await retryKubectl('wait', 'pods', '-l', LABEL, '--for=condition=Ready');
}

/** Scales a ReplicaSet of `addEndingPods` down when its node gets new files. */
export async function scaleDownDuringChange(): Promise<void> {
  const scaleDown = async (node: string) => {
    const isChanging = () => inHost(node, 'test -e /var/lib/bootstrap/transaction/state-placed').then(() => true);
    await until(`${node} is being changed`, isChanging, 600);
    await retryKubectl('scale', `replicaset/scaled-${node}`, '--replicas=0');
  };
  await Promise.all(ENDING_NODES.map(scaleDown));
}

export async function useUpQuotas(): Promise<void> {
  const spec = { hard: { pods: '0', services: '0' } };
  await applyObjects(
    ...['default', 'kube-system'].map((namespace) =>
      buildObject('v1', 'ResourceQuota', 'used-up', { spec }, namespace),
    ),
  );
  await waitForDenial('exceeded quota');
}

export async function denyPods(): Promise<void> {
  const name = 'cost-center';
  const version = 'admissionregistration.k8s.io/v1';
  const resourceRules = [{ apiGroups: [''], apiVersions: ['v1'], operations: ['CREATE'], resources: ['pods'] }];
  const validations = [{ expression: `has(object.metadata.labels) && '${name}' in object.metadata.labels` }];
  await applyObjects(
    buildObject(version, 'ValidatingAdmissionPolicy', name, {
      spec: { matchConstraints: { resourceRules }, validations },
    }),
    buildObject(version, 'ValidatingAdmissionPolicyBinding', name, {
      spec: { policyName: name, validationActions: ['Deny'] },
    }),
  );
  await waitForDenial(name);
}

export async function cycleSpotNodes(): Promise<void> {
  for (const [i, name] of SPOT_NODES.entries()) {
    await registerNode(name, `10.99.0.${201 + i}`, 'True');
    await sleep(6000);
    await retryKubectl('delete', 'node', name, '--ignore-not-found');
  }
}

/** Its kube-proxy pod never terminates, which stalls a rolling update. */
export async function addDeadNode(): Promise<void> {
  await registerNode(DEAD_NODE, '10.99.0.200', 'Unknown');
  const args = ['get', 'pods', '-A', '-l', 'k8s-app=kube-proxy', `--field-selector=spec.nodeName=${DEAD_NODE}`];
  await until(`${DEAD_NODE} has a kube-proxy pod`, async () => (await kubectl(...args)) || undefined, 90);
}

export const cordonAllNodes: ClusterEvent = () => retryKubectl('cordon', ...ALL_NODES);

/** Undoes all events, and deletes no object of `bootstrap`. */
export async function undoEvents(): Promise<void> {
  const kinds =
    'validatingadmissionpolicybindings,validatingadmissionpolicies,quota,nodes,replicasets,pods,pvc,storageclasses';
  await retryKubectl('delete', kinds, '-A', '-l', LABEL, '--timeout=60s');
  await retryKubectl('uncordon', ...ALL_NODES);
  // the garbage collector would take a minute
  for (const node of [DEAD_NODE, ...SPOT_NODES])
    await retryKubectl(
      'delete',
      'pods',
      '-A',
      '-l',
      'k8s-app in (kube-proxy,flannel)',
      `--field-selector=spec.nodeName=${node}`,
      '--force',
    );
}

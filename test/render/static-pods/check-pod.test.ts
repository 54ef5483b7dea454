import { describe, expect, it } from 'vitest';
import { container, manifest, podOf, told } from '../../support/static-pod-fixtures.ts';

type Case = readonly [title: string, object: object, wanted: string | readonly string[]];

/** One container with `more`. */
const one = (more: object, spec: object = {}) => manifest({ containers: [container(more)], ...spec });
/** One volume of that source, mounted. */
const volume = (source: object, spec: object = {}) =>
  manifest({
    containers: [container({ volumeMounts: [{ name: 'v', mountPath: '/v', readOnly: true }] })],
    volumes: [{ name: 'v', ...source }],
    ...spec,
  });

function expectTold(object: object, wanted: string | readonly string[], where = {}): void {
  const parts = typeof wanted === 'string' ? [wanted] : wanted;
  expect(told(object, where)).toEqual(parts.map((part) => expect.stringContaining(part)));
}

describe('names', () => {
  it.each<Case>([
    ['may contain dots', manifest({}, { name: 'a.b-c' }), []],
    ['are lower case', manifest({}, { name: 'Web_1' }), 'error metadata.name: "Web_1" is not a valid pod name'],
    ['are suggested', manifest({}, { name: 'my_web' }), 'write "my-web"'],
    [
      'have at most 253 characters',
      manifest({}, { name: 'a'.repeat(254) }),
      'is not a valid pod name: use at most 253',
    ],
    ['fit into a log directory', manifest({}, { name: 'a'.repeat(208) }), 'shorten it to 207 characters or fewer'],
    ['of 207 characters fit', manifest({}, { name: 'a'.repeat(207) }), []],
    ['do not contain the node', manifest({}, { name: 'web-node01' }), 'would be called web-node01-node01; write "web"'],
    [
      'of namespaces are labels',
      manifest({}, { namespace: '../b' }),
      'error metadata.namespace: "../b" is not a valid',
    ],
    ['of new namespaces', manifest({}, { namespace: 'x' }), 'warning metadata.namespace: the API server rejects'],
    ['of default namespaces', manifest({}, { namespace: 'kube-system' }), []],
  ])('%s', (_, object, wanted) => expectTold(object, wanted));

  it('are in the namespace default if the manifest has none', () => {
    expect(podOf(manifest()).namespace).toBe('default');
  });
});

describe('metadata', () => {
  const annotations = { 'kubernetes.io/config.mirror': 'x' };
  it.each<Case>([
    ['has labels and annotations', manifest({}, { labels: { 'a.b/c': 'D_1' }, annotations: { 'A.b/c': 'any' } }), []],
    ['has no UID', manifest({}, { uid: 'x' }), 'error metadata.uid: the kubelet does not notice changes'],
    [
      'has no version',
      manifest({}, { resourceVersion: '1' }),
      'error metadata.resourceVersion: the API server rejects',
    ],
    [
      'is not that of a deleted pod',
      manifest({}, { deletionTimestamp: '2026-01-31T12:00:00Z' }),
      'error metadata.deletionTimestamp: the kubelet never starts',
    ],
    [
      'has no finalizers',
      manifest({}, { finalizers: ['a/b'] }),
      'error metadata.finalizers: the kubelet cannot replace',
    ],
    [
      'is not that of a mirror pod',
      manifest({}, { annotations }),
      'error metadata.annotations: the kubelet never starts',
    ],
  ])('%s', (_, object, wanted) => expectTold(object, wanted));
});

describe('references to API objects', () => {
  const rejected = 'the kubelet of 1.36 rejects the pod';
  const downwardApi = { items: [{ path: 'x', fieldRef: { fieldPath: 'metadata.labels' } }] };
  const secretKeyRef = { name: 'x', key: 'y' };
  it.each<Case>([
    [
      'to a ServiceAccount',
      manifest({ serviceAccountName: 'x' }),
      `error spec.serviceAccountName: a static pod cannot use a ServiceAccount: ${rejected}`,
    ],
    ['to a ServiceAccount by the old name', manifest({ serviceAccount: 'x' }), 'error spec.serviceAccount: '],
    [
      'to registry credentials',
      manifest({ imagePullSecrets: [{ name: 'x' }] }),
      'error spec.imagePullSecrets: a static pod cannot use a Secret',
    ],
    [
      'to devices',
      manifest({ resourceClaims: [{ name: 'x', resourceClaimName: 'y' }] }),
      'error spec.resourceClaims: a static pod cannot use a ResourceClaim',
    ],
    [
      'in a variable',
      one({ env: [{ name: 'A', valueFrom: { secretKeyRef } }] }),
      'env[0].valueFrom.secretKeyRef: a static pod cannot use a Secret',
    ],
    [
      'in all variables',
      one({ envFrom: [{ configMapRef: { name: 'x' } }] }),
      'envFrom[0].configMapRef: a static pod cannot use a ConfigMap',
    ],
    [
      'but not to fields of the pod',
      one({ env: [{ name: 'A', valueFrom: { fieldRef: { fieldPath: 'status.hostIP' } } }] }),
      [],
    ],
    [
      'in a volume',
      volume({ configMap: { name: 'x' } }),
      'spec.volumes[0].configMap: a static pod cannot use a ConfigMap',
    ],
    ['to a secret in a volume', volume({ secret: { secretName: 'x' } }), 'error spec.volumes[0].secret: '],
    ['to a claim', volume({ persistentVolumeClaim: { claimName: 'x' } }), 'cannot use a PersistentVolumeClaim'],
    ['to a claim for this pod', volume({ ephemeral: {} }), 'cannot use a PersistentVolumeClaim'],
    ['to a CSI driver', volume({ csi: { driver: 'x' } }), 'cannot use a CSI driver'],
    [
      'to the secret of a volume driver',
      volume({ iscsi: { targetPortal: 'a', iqn: 'b', lun: 0, secretRef: { name: 'x' } } }),
      'error spec.volumes[0].iscsi.secretRef: ',
    ],
    [
      'to a token',
      volume({ projected: { sources: [{ serviceAccountToken: { path: 'x' } }] } }),
      'projected.sources[0].serviceAccountToken: a static pod cannot use a ServiceAccount',
    ],
    ['but not to labels of the pod', volume({ projected: { sources: [{ downwardAPI: downwardApi }] } }), []],
  ])('%s', (_, object, wanted) => expectTold(object, wanted));

  it('are rejected by the API server before 1.34', () => {
    expectTold(manifest({ serviceAccountName: 'x' }), 'the API server rejects the mirror pod', { minor: 33 });
  });
});

describe('the toleration of pods from a URL', () => {
  it.each([
    ['none', undefined, true],
    ['with a limited time', [{ operator: 'Exists', effect: 'NoExecute', tolerationSeconds: 300 }], true],
    ['for a different effect', [{ operator: 'Exists', effect: 'NoSchedule' }], true],
    ['for NoExecute', [{ operator: 'Exists', effect: 'NoExecute' }], false],
    ['for everything', [{ operator: 'Exists' }], false],
  ])('is not added by the kubelet: %s', (_, tolerations, isMissing) => {
    const object = manifest({ tolerations });
    expectTold(object, isMissing ? 'warning spec.tolerations: the kubelet adds no toleration' : [], { via: 'http' });
    expectTold(object, []);
  });
});

describe('the host', () => {
  const path = (path: string, type?: string) => volume({ hostPath: { path, type } });
  const ports = (...ports: readonly object[]) => one({ ports });
  it.each<Case>([
    ['provides a directory', path('/var/lib/x', 'DirectoryOrCreate'), []],
    [
      'gets no file in its manifests directory',
      path('/etc/kubernetes/manifests/x', 'FileOrCreate'),
      'error spec.volumes[0].hostPath.path: the kubelet would create this in /etc/kubernetes/manifests',
    ],
    [
      'gets no directory in its manifests directory',
      path('/etc/kubernetes//manifests/x/', 'DirectoryOrCreate'),
      'the kubelet would create this in /etc/kubernetes/manifests',
    ],
    ['provides its manifests for reading', path('/etc/kubernetes/manifests', 'Directory'), []],
    [
      'should not provide its manifests for writing',
      manifest({
        containers: [container({ volumeMounts: [{ name: 'v', mountPath: '/v' }] })],
        volumes: [{ name: 'v', hostPath: { path: '/etc/kubernetes/manifests' } }],
      }),
      'warning spec.volumes[0].hostPath.path: the kubelet runs every file that the pod writes',
    ],
    [
      'has each port once',
      ports({ containerPort: 80, hostPort: 80 }, { containerPort: 81, hostPort: 80 }),
      'error spec.containers[0].ports[1].hostPort: the pod uses host port 80/TCP twice',
    ],
    [
      'has each port once for each protocol',
      ports({ containerPort: 53, hostPort: 53 }, { containerPort: 53, hostPort: 53, protocol: 'UDP' }),
      [],
    ],
  ])('%s', (_, object, wanted) => expectTold(object, wanted));
});

describe('a pod that apply waits for', () => {
  it.each<Case>([
    ['always restarts', manifest({ restartPolicy: 'Always', terminationGracePeriodSeconds: 0 }), []],
    ['does not exit', manifest({ restartPolicy: 'Never' }), 'error spec.restartPolicy: apply waits'],
    ['does not exit successfully', manifest({ restartPolicy: 'OnFailure' }), 'error spec.restartPolicy: '],
    ['has no time limit', manifest({ activeDeadlineSeconds: 60 }), 'error spec.activeDeadlineSeconds: apply waits'],
    ['has no runtime class', manifest({ runtimeClassName: 'gvisor' }), 'error spec.runtimeClassName: '],
    [
      'has no readiness gates',
      manifest({ readinessGates: [{ conditionType: 'a' }] }),
      'warning spec.readinessGates: no controller sets these conditions',
    ],
    ['may be critical', manifest({ priorityClassName: 'system-node-critical', priority: 2000001000 }), []],
    [
      'has no priority class of the cluster',
      manifest({ priorityClassName: 'mine' }),
      'warning spec.priorityClassName: a new cluster has no PriorityClass "mine"',
    ],
    [
      'has no other priority',
      manifest({ priority: 5 }),
      'warning spec.priority: the API server rejects the mirror pod',
    ],
  ])('%s', (_, object, wanted) => expectTold(object, wanted));
});

describe('containers and volumes', () => {
  const mount = { name: 'v', mountPath: '/v' };
  it.each<Case>([
    [
      'have different names',
      manifest({ containers: [container(), container()] }),
      'error spec.containers[1].name: two containers of this pod are called "c"',
    ],
    ['include init containers', manifest({ initContainers: [container()] }), 'are called "c"'],
    ['exist', manifest({ containers: [] }), 'error spec.containers: a pod needs a container'],
    ['have an image', one({ image: '' }), 'error spec.containers[0].image: a container needs an image'],
    [
      'are mounted if the pod has them',
      one({ volumeMounts: [{ name: 'dta', mountPath: '/d' }] }, { volumes: [{ name: 'data' }] }),
      'the pod has no volume "dta"; did you mean "data"?',
    ],
    [
      'are mounted at different paths',
      one({ volumeMounts: [mount, mount] }, { volumes: [{ name: 'v' }] }),
      'two volumes are mounted at "/v"',
    ],
    [
      'have different names, volumes too',
      one({ volumeMounts: [mount] }, { volumes: [{ name: 'v' }, { name: 'v' }] }),
      'two volumes are called "v"',
    ],
  ])('%s', (_, object, wanted) => expectTold(object, wanted));
});

it('fields that the kubelet of an older version ignores are errors', () => {
  const object = manifest({ hostnameOverride: 'a' });
  const message = 'error spec.hostnameOverride: exists since 1.34; the kubelet of 1.33 ignores it';
  expectTold(object, message, { minor: 33 });
  expectTold(object, [], { minor: 34 });
});

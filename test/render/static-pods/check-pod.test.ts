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

function expectReported(object: object, wanted: string | readonly string[], where = {}): void {
  const parts = typeof wanted === 'string' ? [wanted] : wanted;
  expect(told(object, where)).toEqual(parts.map((part) => expect.stringContaining(part)));
}

describe('pod names', () => {
  it.each<Case>([
    ['may contain dots', manifest({}, { name: 'a.b-c' }), []],
    ['are lower case', manifest({}, { name: 'Web_1' }), 'error metadata.name: "Web_1" is not a valid pod name'],
    ['a valid name is suggested for an invalid name', manifest({}, { name: 'my_web' }), 'write "my-web"'],
    [
      'have at most 253 characters',
      manifest({}, { name: 'a'.repeat(254) }),
      'is not a valid pod name: use at most 253',
    ],
    [
      'must fit into the name of a log directory',
      manifest({}, { name: 'a'.repeat(208) }),
      'shorten it to 207 characters or fewer',
    ],
    ['may have 207 characters', manifest({}, { name: 'a'.repeat(207) }), []],
    [
      'must not end with the node name',
      manifest({}, { name: 'web-node01' }),
      'would be called web-node01-node01; write "web"',
    ],
    [
      'a namespace must be a DNS label',
      manifest({}, { namespace: '../b' }),
      'error metadata.namespace: "../b" is not a valid',
    ],
    [
      'a namespace that a new cluster lacks causes a warning',
      manifest({}, { namespace: 'x' }),
      'warning metadata.namespace: the API server rejects',
    ],
    ['a built-in namespace is accepted', manifest({}, { namespace: 'kube-system' }), []],
  ])('%s', (_, object, wanted) => expectReported(object, wanted));

  it('a pod is in the namespace default if its manifest sets none', () => {
    expect(podOf(manifest()).namespace).toBe('default');
  });
});

describe('metadata', () => {
  const annotations = { 'kubernetes.io/config.mirror': 'x' };
  it.each<Case>([
    [
      'may have labels and annotations',
      manifest({}, { labels: { 'a.b/c': 'D_1' }, annotations: { 'A.b/c': 'any' } }),
      [],
    ],
    ['must not have a UID', manifest({}, { uid: 'x' }), 'error metadata.uid: the kubelet does not notice changes'],
    [
      'must not have a resourceVersion',
      manifest({}, { resourceVersion: '1' }),
      'error metadata.resourceVersion: the API server rejects',
    ],
    [
      'must not have a deletionTimestamp',
      manifest({}, { deletionTimestamp: '2026-01-31T12:00:00Z' }),
      'error metadata.deletionTimestamp: the kubelet never starts',
    ],
    [
      'must not have finalizers',
      manifest({}, { finalizers: ['a/b'] }),
      'error metadata.finalizers: the kubelet cannot replace',
    ],
    [
      'must not have the mirror pod annotation',
      manifest({}, { annotations }),
      'error metadata.annotations: the kubelet never starts',
    ],
  ])('%s', (_, object, wanted) => expectReported(object, wanted));
});

describe('references to API objects', () => {
  const rejected = 'the kubelet of 1.36 rejects the pod';
  const downwardApi = { items: [{ path: 'x', fieldRef: { fieldPath: 'metadata.labels' } }] };
  const secretKeyRef = { name: 'x', key: 'y' };
  it.each<Case>([
    [
      'serviceAccountName is rejected',
      manifest({ serviceAccountName: 'x' }),
      `error spec.serviceAccountName: a static pod cannot use a ServiceAccount: ${rejected}`,
    ],
    ['the old field serviceAccount is rejected', manifest({ serviceAccount: 'x' }), 'error spec.serviceAccount: '],
    [
      'imagePullSecrets are rejected',
      manifest({ imagePullSecrets: [{ name: 'x' }] }),
      'error spec.imagePullSecrets: a static pod cannot use a Secret',
    ],
    [
      'resourceClaims are rejected',
      manifest({ resourceClaims: [{ name: 'x', resourceClaimName: 'y' }] }),
      'error spec.resourceClaims: a static pod cannot use a ResourceClaim',
    ],
    [
      'a Secret in env is rejected',
      one({ env: [{ name: 'A', valueFrom: { secretKeyRef } }] }),
      'env[0].valueFrom.secretKeyRef: a static pod cannot use a Secret',
    ],
    [
      'a ConfigMap in envFrom is rejected',
      one({ envFrom: [{ configMapRef: { name: 'x' } }] }),
      'envFrom[0].configMapRef: a static pod cannot use a ConfigMap',
    ],
    [
      'a fieldRef in env is accepted',
      one({ env: [{ name: 'A', valueFrom: { fieldRef: { fieldPath: 'status.hostIP' } } }] }),
      [],
    ],
    [
      'a ConfigMap volume is rejected',
      volume({ configMap: { name: 'x' } }),
      'spec.volumes[0].configMap: a static pod cannot use a ConfigMap',
    ],
    ['a Secret volume is rejected', volume({ secret: { secretName: 'x' } }), 'error spec.volumes[0].secret: '],
    [
      'a PersistentVolumeClaim is rejected',
      volume({ persistentVolumeClaim: { claimName: 'x' } }),
      'cannot use a PersistentVolumeClaim',
    ],
    ['an ephemeral volume is rejected', volume({ ephemeral: {} }), 'cannot use a PersistentVolumeClaim'],
    ['a CSI volume is rejected', volume({ csi: { driver: 'x' } }), 'cannot use a CSI driver'],
    [
      'the secretRef of a volume driver is rejected',
      volume({ iscsi: { targetPortal: 'a', iqn: 'b', lun: 0, secretRef: { name: 'x' } } }),
      'error spec.volumes[0].iscsi.secretRef: ',
    ],
    [
      'a projected service account token is rejected',
      volume({ projected: { sources: [{ serviceAccountToken: { path: 'x' } }] } }),
      'projected.sources[0].serviceAccountToken: a static pod cannot use a ServiceAccount',
    ],
    ['a downward API volume is accepted', volume({ projected: { sources: [{ downwardAPI: downwardApi }] } }), []],
  ])('%s', (_, object, wanted) => expectReported(object, wanted));

  it('are rejected by the API server before 1.34', () => {
    expectReported(manifest({ serviceAccountName: 'x' }), 'the API server rejects the mirror pod', { minor: 33 });
  });
});

describe('a pod from a URL', () => {
  it.each([
    ['none', undefined, true],
    ['with a limited time', [{ operator: 'Exists', effect: 'NoExecute', tolerationSeconds: 300 }], true],
    ['for a different effect', [{ operator: 'Exists', effect: 'NoSchedule' }], true],
    ['for NoExecute', [{ operator: 'Exists', effect: 'NoExecute' }], false],
    ['for everything', [{ operator: 'Exists' }], false],
  ])('gets a warning unless it tolerates NoExecute permanently (toleration: %s)', (_, tolerations, isMissing) => {
    const object = manifest({ tolerations });
    expectReported(object, isMissing ? 'warning spec.tolerations: the kubelet adds no toleration' : [], {
      via: 'http',
    });
    expectReported(object, []);
  });
});

describe('host paths and host ports', () => {
  const path = (path: string, type?: string) => volume({ hostPath: { path, type } });
  const ports = (...ports: readonly object[]) => one({ ports });
  it.each<Case>([
    ['a pod may mount a host directory', path('/var/lib/x', 'DirectoryOrCreate'), []],
    [
      'a volume must not create a file in the manifests directory',
      path('/etc/kubernetes/manifests/x', 'FileOrCreate'),
      'error spec.volumes[0].hostPath.path: the kubelet would create this in /etc/kubernetes/manifests',
    ],
    [
      'a volume must not create a directory in the manifests directory',
      path('/etc/kubernetes//manifests/x/', 'DirectoryOrCreate'),
      'the kubelet would create this in /etc/kubernetes/manifests',
    ],
    ['a pod may read the manifests directory', path('/etc/kubernetes/manifests', 'Directory'), []],
    [
      'a writable mount of the manifests directory causes a warning',
      manifest({
        containers: [container({ volumeMounts: [{ name: 'v', mountPath: '/v' }] })],
        volumes: [{ name: 'v', hostPath: { path: '/etc/kubernetes/manifests' } }],
      }),
      'warning spec.volumes[0].hostPath.path: the kubelet runs every file that the pod writes',
    ],
    [
      'a pod cannot use a host port twice',
      ports({ containerPort: 80, hostPort: 80 }, { containerPort: 81, hostPort: 80 }),
      'error spec.containers[0].ports[1].hostPort: the pod uses host port 80/TCP twice',
    ],
    [
      'a pod may use the same host port for TCP and UDP',
      ports({ containerPort: 53, hostPort: 53 }, { containerPort: 53, hostPort: 53, protocol: 'UDP' }),
      [],
    ],
  ])('%s', (_, object, wanted) => expectReported(object, wanted));
});

describe('a pod that apply waits for', () => {
  it.each<Case>([
    ['may have restartPolicy Always', manifest({ restartPolicy: 'Always', terminationGracePeriodSeconds: 0 }), []],
    [
      'must not have restartPolicy Never',
      manifest({ restartPolicy: 'Never' }),
      'error spec.restartPolicy: apply waits',
    ],
    ['must not have restartPolicy OnFailure', manifest({ restartPolicy: 'OnFailure' }), 'error spec.restartPolicy: '],
    [
      'must not have a deadline',
      manifest({ activeDeadlineSeconds: 60 }),
      'error spec.activeDeadlineSeconds: apply waits',
    ],
    ['must not have a RuntimeClass', manifest({ runtimeClassName: 'gvisor' }), 'error spec.runtimeClassName: '],
    [
      'gets a warning for readiness gates',
      manifest({ readinessGates: [{ conditionType: 'a' }] }),
      'warning spec.readinessGates: no controller sets these conditions',
    ],
    ['may be critical', manifest({ priorityClassName: 'system-node-critical', priority: 2000001000 }), []],
    [
      'gets a warning for a custom PriorityClass',
      manifest({ priorityClassName: 'mine' }),
      'warning spec.priorityClassName: a new cluster has no PriorityClass "mine"',
    ],
    [
      'gets a warning for a custom priority',
      manifest({ priority: 5 }),
      'warning spec.priority: the API server rejects the mirror pod',
    ],
  ])('%s', (_, object, wanted) => expectReported(object, wanted));
});

describe('containers and volumes', () => {
  const mount = { name: 'v', mountPath: '/v' };
  it.each<Case>([
    [
      'containers must have unique names',
      manifest({ containers: [container(), container()] }),
      'error spec.containers[1].name: two containers of this pod are called "c"',
    ],
    [
      'an init container cannot have the name of another container',
      manifest({ initContainers: [container()] }),
      'are called "c"',
    ],
    ['a pod needs a container', manifest({ containers: [] }), 'error spec.containers: a pod needs a container'],
    ['a container needs an image', one({ image: '' }), 'error spec.containers[0].image: a container needs an image'],
    [
      'a mount must refer to a volume of the pod',
      one({ volumeMounts: [{ name: 'dta', mountPath: '/d' }] }, { volumes: [{ name: 'data' }] }),
      'the pod has no volume "dta"; did you mean "data"?',
    ],
    [
      'volumes must be mounted at different paths',
      one({ volumeMounts: [mount, mount] }, { volumes: [{ name: 'v' }] }),
      'two volumes are mounted at "/v"',
    ],
    [
      'volumes must have unique names',
      one({ volumeMounts: [mount] }, { volumes: [{ name: 'v' }, { name: 'v' }] }),
      'two volumes are called "v"',
    ],
  ])('%s', (_, object, wanted) => expectReported(object, wanted));
});

it('fields that the kubelet of an older version ignores are errors', () => {
  const object = manifest({ hostnameOverride: 'a' });
  const message = 'error spec.hostnameOverride: exists since 1.34; the kubelet of 1.33 ignores it';
  expectReported(object, message, { minor: 33 });
  expectReported(object, [], { minor: 34 });
});

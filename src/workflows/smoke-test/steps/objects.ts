/** Builds and deletes the API objects that the smoke test creates. */

import type { ApiClient } from '../../../clients/api-client.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { type Node, type NodeTaint, PATHS, type Pod } from '../../../kubernetes/api/objects.ts';
import type { HostPort } from '../../../kubernetes/values/addresses.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import type { JsonMap } from '../../../util/json.ts';

/** The test uses an existing namespace: a new one could not be deleted while any aggregated API is down. */
export const NAMESPACE = 'kube-system';
export const TEST_APP_NAME = 'bootstrap-smoke-test';
export const POD_PORT = 1053;
export const SERVICE_PORT = 80;
/** The test pod runs CoreDNS, and answers for this domain with data from the API. So an answer shows that its token works. */
export const TEST_DNS_DOMAIN = 'smoke.test';

const APP_LABEL = 'app.kubernetes.io/name';
const INSTANCE_LABEL = 'app.kubernetes.io/instance';
const PRIORITY_CLASSES_PATH = '/apis/scheduling.k8s.io/v1/priorityclasses';

export const buildInstanceSelector = (name: string) => ({ labelSelector: `${INSTANCE_LABEL}=${name}` });

/** What the test pod runs. CoreDNS is a server and a client of both the API and DNS. `pause` can only show that a pod starts. */
export interface TestPodImage extends Pick<NonNullable<Pod['spec']>, 'serviceAccountName' | 'imagePullSecrets'> {
  readonly kind: 'coredns' | 'pause';
  readonly image: string;
}

export interface TestWorkload {
  readonly name: string;
  readonly node: Node;
  readonly program: TestPodImage;
  /** The API server of the node, which has issued the pod's token. */
  readonly apiServer: HostPort | undefined;
  /** For a node without SSH: the pod becomes ready only if it reaches the API, and gets a response to this DNS query. */
  readonly readinessQuery?: Buffer | undefined;
}

const CORDON_TAINT_KEY = 'node.kubernetes.io/unschedulable';

/** The taints that Kubernetes sets for a condition of the node. The kubelet would reject or evict a pod that tolerates them. */
const isConditionTaint = ({ key = '' }: NodeTaint): boolean =>
  key.startsWith('node.kubernetes.io/') && key !== CORDON_TAINT_KEY;

/** The port of CoreDNS's plugin `ready`, which responds with 200 once it has read the Services from the API. */
const READY_PORT = 8181;
/** DNS over HTTP (RFC 8484), with which a probe of the kubelet makes the pod query cluster DNS. */
const QUERY_PORT = 8053;

/**
 * CoreDNS responds with 200 even if forwarding fails. But with `max_fails 0`, it keeps trying for five seconds
 * (plugin/forward/forward.go), so the probe times out first.
 */
const buildProbes = (query: Buffer): JsonMap => ({
  startupProbe: { httpGet: { path: '/ready', port: READY_PORT }, periodSeconds: 1, failureThreshold: 3600 },
  readinessProbe: {
    httpGet: { path: `/dns-query?dns=${query.toString('base64url')}`, port: QUERY_PORT },
    periodSeconds: 2,
    timeoutSeconds: 2,
  },
});

const QUERY_SERVER = `https://.:${QUERY_PORT} {
  forward . /etc/resolv.conf {
    max_fails 0
    prefer_udp
  }
}
`;

function buildContainer({ program: testImage, apiServer, readinessQuery }: TestWorkload): JsonMap {
  const env = apiServer && [
    { name: 'KUBERNETES_SERVICE_HOST', value: apiServer.host },
    { name: 'KUBERNETES_SERVICE_PORT', value: String(apiServer.port) },
  ];
  return {
    name: 'test',
    image: testImage.image,
    imagePullPolicy: 'IfNotPresent',
    args: testImage.kind === 'coredns' ? ['-conf', '/etc/coredns/Corefile'] : [],
    env: env ?? [],
    ...(readinessQuery && buildProbes(readinessQuery)),
    resources: { requests: { cpu: '10m', memory: '32Mi' }, limits: { cpu: '1', memory: '170Mi' } },
    volumeMounts: [{ name: 'config', mountPath: '/etc/coredns', readOnly: true }],
    securityContext: {
      allowPrivilegeEscalation: false,
      readOnlyRootFilesystem: true,
      // the program in the image of CoreDNS has this file capability, and cannot be started without it
      capabilities: { drop: ['ALL'], add: ['NET_BIND_SERVICE'] },
    },
  };
}

/** The test pod, pinned to its node. It meets the Pod Security Standard `restricted`. */
export function buildPodTemplate(workload: TestWorkload) {
  const { name, node, program: testImage } = workload;
  const taints = (node.spec?.taints ?? []).filter((taint) => !isConditionTaint(taint));
  const tolerated = new Set([CORDON_TAINT_KEY, ...taints.map(({ key = '' }) => key)]);
  const nodeSelectorTerms = [{ matchFields: [{ key: 'metadata.name', operator: 'In', values: [nameOf(node)] }] }];

  const spec = {
    containers: [buildContainer(workload)],
    volumes: [{ name: 'config', configMap: { name } }],
    serviceAccountName: testImage.serviceAccountName ?? 'default',
    automountServiceAccountToken: true,
    imagePullSecrets: testImage.imagePullSecrets ?? [],
    affinity: { nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms } } },
    tolerations: [...tolerated].map((key) => ({ key, operator: 'Exists' })),
    securityContext: { runAsNonRoot: true, runAsUser: 65532, seccompProfile: { type: 'RuntimeDefault' } },
    // its object disappears at once, even if the kubelet is broken
    terminationGracePeriodSeconds: 0,
  };
  return { metadata: { labels: { [APP_LABEL]: TEST_APP_NAME, [INSTANCE_LABEL]: name } }, spec };
}

const buildCorefile = ({ name, readinessQuery }: TestWorkload): string => `.:${POD_PORT} {
  errors${readinessQuery ? `\n  ready :${READY_PORT}` : ''}
  kubernetes ${TEST_DNS_DOMAIN} {
    labels ${INSTANCE_LABEL}=${name}
    noendpoints
  }
  forward . /etc/resolv.conf
}
${readinessQuery ? QUERY_SERVER : ''}`;

/** The objects of one test with their collections, in the order of their creation. */
export function buildSmokeTestObjects(workload: TestWorkload): readonly (readonly [path: string, object: JsonMap])[] {
  const { name } = workload;
  const pod = buildPodTemplate(workload);
  const { labels } = pod.metadata;
  const build = (apiVersion: string, kind: string, fields: JsonMap) => ({
    apiVersion,
    kind,
    metadata: { name, labels },
    ...fields,
  });

  const service = { selector: labels, ports: [{ port: SERVICE_PORT, targetPort: POD_PORT }] };
  const template = { ...pod, spec: { ...pod.spec, priorityClassName: name } };
  return [
    // only a PriorityClass can keep a pod from evicting others
    [PRIORITY_CLASSES_PATH, build('scheduling.k8s.io/v1', 'PriorityClass', { value: 0, preemptionPolicy: 'Never' })],
    [PATHS.configMaps.in(NAMESPACE), build('v1', 'ConfigMap', { data: { Corefile: buildCorefile(workload) } })],
    [PATHS.services.in(NAMESPACE), build('v1', 'Service', { spec: service })],
    [
      PATHS.deployments.in(NAMESPACE),
      build('apps/v1', 'Deployment', { spec: { replicas: 1, selector: { matchLabels: labels }, template } }),
    ],
  ];
}

/**
 * Everything is deleted explicitly, because the change may have broken the garbage collector. The rows are deleted in parallel.
 * Within a row, owners come first, or they would create their objects again.
 */
const DELETION_ORDER = [
  [PATHS.deployments, PATHS.replicaSets, PATHS.pods].map((paths) => paths.in(NAMESPACE)),
  [PATHS.services, PATHS.endpointSlices].map((paths) => paths.in(NAMESPACE)),
  [PATHS.configMaps.in(NAMESPACE), PRIORITY_CLASSES_PATH],
];

/**
 * Deletes the objects of one test, or of all.
 * @throws ProbeError
 */
export async function deleteTestObjects(api: ApiClient, name?: string): Promise<void> {
  const query = name ? buildInstanceSelector(name) : { labelSelector: `${APP_LABEL}=${TEST_APP_NAME}` };
  await mapConcurrent(DELETION_ORDER, async (paths: readonly string[]) => {
    for (const path of paths) {
      const objects = await api.list(path, { query, metadataOnly: true });
      await mapConcurrent(objects, (object) => api.delete(`${path}/${nameOf(object)}`));
    }
  });
}

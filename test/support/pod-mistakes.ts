import { container, manifest } from './static-pod-fixtures.ts';

const inContainer = (fields: object, spec: object = {}) => manifest({ containers: [container(fields)], ...spec });
const mounted = (mount: object, volume: object = {}) =>
  inContainer({ volumeMounts: [{ name: 'v', mountPath: '/v', ...mount }] }, { volumes: [{ name: 'v', ...volume }] });
const variable = (valueFrom: object, more = {}) => inContainer({ env: [{ name: 'A', ...more, valueFrom }] });
const resources = (requests: object, limits: object = {}) => inContainer({ resources: { requests, limits } });
const tcp = { tcpSocket: { port: 80 } };
const somaxconn = { sysctls: [{ name: 'net.core.somaxconn', value: '1024' }] };

/** Pods that every version rejects, each with a part of our error. */
export const INVALID_PODS: readonly (readonly [error: string, pod: object])[] = [
  ['write "node-exporter"', inContainer({ name: 'node_exporter' })],
  ['needs a container', manifest({ containers: [], initContainers: [container()] })],
  ['white space', inContainer({ image: 'nginx ' })],
  ['not a valid label value', manifest({}, { labels: { app: 'my app' } })],
  ['not a valid key', manifest({}, { annotations: { 'a/b/c': 'd' } })],
  ['not a valid port name', inContainer({ ports: [{ name: 'metrics-for-prometheus', containerPort: 1 }] })],
  ['listed twice', inContainer({ ports: [1, 2].map((containerPort) => ({ name: 'web', containerPort })) })],
  ['0 is not a port', inContainer({ ports: [{ containerPort: 0 }] })],
  ['must equal containerPort', inContainer({ ports: [{ hostPort: 8080, containerPort: 80 }] }, { hostNetwork: true })],
  ['variables are not expanded', inContainer({ livenessProbe: { httpGet: { port: '$(PORT)' } } })],
  ['without quotes', inContainer({ livenessProbe: { tcpSocket: { port: '8080' } } })],
  ['needs one of exec', inContainer({ readinessProbe: { periodSeconds: 5 } })],
  ['cannot be set together with tcpSocket', inContainer({ readinessProbe: { ...tcp, grpc: { port: 1 } } })],
  ['must be 1 in this probe', inContainer({ livenessProbe: { ...tcp, successThreshold: 2 } })],
  ['only with restartPolicy: Always', manifest({ initContainers: [container({ name: 'i', startupProbe: tcp })] })],
  ['which is 30', inContainer({ lifecycle: { preStop: { sleep: { seconds: 31 } } } })],
  ['more than the limit of 1G', resources({ memory: '1Gi' }, { memory: '1G' })],
  ['did you mean "memory"', resources({ memroy: '1Gi' })],
  ['needs a limit', resources({ 'nvidia.com/gpu': 1 })],
  ['not a multiple of the page size', resources({}, { 'hugepages-2Mi': '3Mi', cpu: 1 })],
  ['cannot be set together with emptyDir', mounted({}, { emptyDir: {}, hostPath: { path: '/a' } })],
  ['must not contain ".."', mounted({}, { hostPath: { path: '/a/../b' } })],
  ['must be a relative path', mounted({ subPath: '/a' })],
  ['needs securityContext.privileged', mounted({ mountPropagation: 'Bidirectional' })],
  ['not a file mode', mounted({}, { downwardAPI: { defaultMode: 644 } })],
  ['not a valid variable name', inContainer({ env: [{ name: 'A=1' }] })],
  ['did you mean "status.podIP"', variable({ fieldRef: { fieldPath: 'status.podIp' } })],
  ['cannot be set together with value', variable({ fieldRef: { fieldPath: 'spec.nodeName' } }, { value: 'a' })],
  ['must be 1 or 1m', variable({ resourceFieldRef: { resource: 'limits.cpu', divisor: '1Mi' } })],
  ['cannot be false', inContainer({ securityContext: { privileged: true, allowPrivilegeEscalation: false } })],
  ['needs localhostProfile', manifest({ securityContext: { seccompProfile: { type: 'Localhost' } } })],
  ['not between 0', manifest({ securityContext: { runAsUser: -1 } })],
  ['cannot set this sysctl', manifest({ hostNetwork: true, securityContext: somaxconn })],
  ['cannot be true with hostPID', manifest({ hostPID: true, shareProcessNamespace: true })],
  ['needs a key', manifest({ tolerations: [{ effect: 'NoSchedule' }] })],
  ['None needs an address', manifest({ dnsPolicy: 'None' })],
  ['not an IP address', manifest({ hostAliases: [{ ip: 'db', hostnames: ['db'] }] })],
];

/** Pods that look wrong, but are valid in every version, most of them because of a default. */
export const VALID_PODS: readonly (readonly [what: string, pod: object])[] = [
  ['a volume without a source', mounted({ subPath: 'a..b' })],
  ['the host port 0', inContainer({ ports: [{ hostPort: 0, containerPort: 80, name: '' }] }, { hostNetwork: true })],
  ['thresholds of 0', inContainer({ livenessProbe: { ...tcp, successThreshold: 0, periodSeconds: 0 } })],
  [
    'a header without a value',
    inContainer({ livenessProbe: { httpGet: { port: 'a', httpHeaders: [{ name: 'A' }] } } }),
  ],
  [
    'a sidecar with a probe',
    manifest({ initContainers: [container({ name: 'i', restartPolicy: 'Always', startupProbe: tcp })] }),
  ],
  ['only the limit of a device', resources({}, { 'nvidia.com/gpu': 1 })],
  ['equal amounts in different units', resources({ cpu: '1000m', memory: '1024Mi' }, { cpu: 1, memory: '1Gi ' })],
  ['an empty value with a source', variable({ fieldRef: { fieldPath: "metadata.labels['a/b']" } }, { value: '' })],
  [
    'SYS_ADMIN',
    inContainer({ securityContext: { allowPrivilegeEscalation: false, capabilities: { add: ['SYS_ADMIN'] } } }),
  ],
  ['a sysctl of its own network', manifest({ securityContext: somaxconn })],
  ['capitals in the prefix of an annotation', manifest({}, { annotations: { 'Example.com/a': 'any text' } })],
];

/** Pods that kubelets accept only since 1.35. */
export const NEWER_PODS: readonly (readonly [what: string, pod: object])[] = [
  ['a variable that begins with a digit', inContainer({ env: [{ name: '2FA' }] })],
  ['a sleep of 0 seconds', inContainer({ lifecycle: { preStop: { sleep: { seconds: 0 } } } })],
  ['an underscore in a search domain', manifest({ dnsConfig: { searches: ['_a.example.com'] } })],
  ['a restart policy of a container', inContainer({ restartPolicy: 'Always' })],
];

const probed = (httpGet: object, spec: object = {}) =>
  inContainer({ livenessProbe: { httpGet: { port: 80, ...httpGet } } }, spec);
const secured = (securityContext: object, more: object = {}) => inContainer({ securityContext, ...more });
const oci = { type: 'OCI', oci: { ref: `example.com/profile@sha256:${'a'.repeat(64)}` } };
const writable = { cgroupOptions: { mountMode: 'ReadWrite' } };

/** Pods with the fields of recent versions, each with its first minor version. With all feature gates, they are valid since then. */
export const RECENT_PODS: readonly (readonly [what: string, minor: number, pod: object])[] = [
  ['a probe with HTTP/2', 37, probed({ protocol: 'HTTP2' })],
  ['a gRPC probe with TLS', 37, inContainer({ livenessProbe: { grpc: { port: 1, mode: 'TLS' } } })],
  ['options of a mount', 37, mounted({ bindMountOptions: ['noexec', 'nodev'] })],
  ['the mode of an emptyDir', 37, mounted({}, { emptyDir: { mode: 0o1777 } })],
  ['the owner of files', 37, mounted({}, { downwardAPI: { defaultUser: 1000 } })],
  ['an eviction responder', 37, manifest({ evictionResponders: [{ name: 'example.com/a', priority: 1 }] })],
  ['an isolated network', 38, manifest({ podNetwork: 'Isolated' })],
  ["the host's cgroup namespace", 38, inContainer({ hostCgroupNamespace: true })],
  ['writable cgroups', 38, secured(writable)],
  ['a seccomp profile from a registry', 38, secured({ seccompProfile: oci })],
  ['a limit of swap', 38, resources({}, { swap: '1Gi', memory: '1Gi' })],
  ['a limit of processes', 38, manifest({ resources: { limits: { pids: 1024 } } })],
];

/** Mistakes in these fields, each with a part of our error. */
export const INVALID_RECENT_PODS: readonly (readonly [error: string, pod: object])[] = [
  ['HTTP2 needs scheme: HTTP', probed({ protocol: 'HTTP2', scheme: 'HTTPS' })],
  ['cannot be set with protocol: HTTP2', probed({ protocol: 'HTTP2', host: 'a' })],
  ['noexec', mounted({ bindMountOptions: ['noexce'] })],
  ['has an option twice', mounted({ bindMountOptions: ['nodev', 'nodev'] })],
  ['for an image volume', mounted({ bindMountOptions: ['nodev'] }, { image: { reference: 'a' } })],
  ['is not a mode', mounted({}, { emptyDir: { mode: 1777 } })],
  ['not between 0', mounted({}, { downwardAPI: { defaultUser: -1 } })],
  ['example.com/name', manifest({ evictionResponders: [{ name: 'a', priority: 1 }] })],
  ['together with hostNetwork', manifest({ podNetwork: 'Default', hostNetwork: true })],
  ['with podNetwork: Isolated', probed({}, { podNetwork: 'Isolated' })],
  ['with hostUsers: false', inContainer({ hostCgroupNamespace: true }, { hostUsers: false })],
  ['needs privileged', secured(writable, { hostCgroupNamespace: true })],
  ['cannot be ReadOnly', secured({ privileged: true, cgroupOptions: { mountMode: 'ReadOnly' } })],
  ['OCI needs oci.ref', secured({ seccompProfile: { type: 'OCI' } })],
  ['needs type: OCI', secured({ seccompProfile: { ...oci, type: 'RuntimeDefault' } })],
  ['seccomp profile of type OCI', secured({ privileged: true, seccompProfile: oci })],
  ['can only be a limit', resources({ swap: '1Gi' })],
  ['not between 128 and 16384', manifest({ resources: { limits: { pids: 100 } } })],
];

import { dirname } from 'node:path/posix';
import type { Cluster, ClusterNode, ComponentSettings } from '../../config/cluster.ts';
import { formatHostPort } from '../../kubernetes/values/addresses.ts';
import { parseDuration } from '../../kubernetes/values/duration.ts';
import { etcdMinorFor, FLEX_VOLUME, minorFacts } from '../../kubernetes/versions/facts.ts';
import { socketDirs } from '../api-server/encryption.ts';
import { podSecurityConfig, policyTemplates } from '../api-server/policies.ts';
import { ETCD_USER, hasLowPort, isRootless } from '../etcd/etcd-user.ts';
import {
  ENCRYPTION_CONFIG,
  ETCD_PART,
  ETCD_PKI,
  PKI,
  PKI_PARTS,
  POLICIES,
  PORTS,
  type PodComponent,
  SSL_CERTS,
} from '../layout.ts';
import { argValue, portArg } from '../manifests/flag-use.ts';
import { imageOf } from '../own-images.ts';
import type { TemplateName } from '../template/template.ts';
import {
  ADDRESS,
  advertiseAddress,
  bindAddress,
  COMPONENT_IMAGE,
  caCertDirs,
  clientURL,
  etcdCertDirs,
  etcdClientURL,
  etcdProbe,
  type FieldSource,
  type HostDir,
  isWithin,
  LEAST_PRIVILEGE,
  localEndpoint,
  loopback,
  normalPath,
  type PodView,
  probeView,
  type SpecPath,
  securePort,
  TIMEOUT,
  VERSION,
  type ViewInput,
  type ViewSources,
} from './common.ts';
import { KUBELET_DROP_IN_SOURCES } from './kubelet.ts';

/**
 * The variables ("views") for the templates in `templates/manifests`, one for each control-plane component. Each view is
 * followed by its `…_SOURCES`: for each variable, the fields of the cluster file that `explain` and errors name as the origin
 * of a flag. `[]` names none.
 */

function apiServerView({ cluster, node }: ViewInput) {
  const { extraArgs } = node.apiServer;
  const port = securePort(node);
  const hostDirs = [...certDirs(cluster, node.apiServer), ...etcdCertDirs(cluster), ...policyDirs(cluster, node)];

  return {
    ...probeView(cluster, bindAddress(extraArgs, null) ?? advertiseAddress(node), port),
    image: imageOf(cluster, 'kube-apiserver'),
    advertiseAddress: advertiseAddress(node),
    checksKubelets: cluster.checksKubelets,
    ...etcdOf(cluster, node),
    // null if the audit log needs no volume, or the user has mounted one
    auditLogDir: auditLogDir(cluster, node),
    encryptionConfig: cluster.encryption.length ? ENCRYPTION_CONFIG : '',
    hostDirs: [...hostDirs, ...socketDirs(cluster, [PKI, SSL_CERTS, ...hostDirs.map(({ path }) => path)])],
    localEndpoint: localEndpoint(node),
    pkiDir: pkiDir(cluster, 'kube-apiserver'),
    podSecurityConfig: podSecurityConfig(cluster, node),
    securePort: port,
    serviceAccountIssuer: `https://kubernetes.default.svc.${cluster.networking.dnsDomain}`,
    serviceSubnets: cluster.networking.serviceSubnets,
    // --authorization-mode cannot be combined with --authorization-config (as in kubeadm)
    setsAuthorizationMode: !argValue(extraArgs, 'authorization-config'),
    ...shutdownView(cluster, node),
    // always true, and kept only because users' copies of earlier templates add NET_BIND_SERVICE only if this is set, but the image always needs it
    isPortLow: true,
  };
}

const DEFAULT_GRACE_PERIOD_SECONDS = 30;

/** The pod's grace period is extended by the shutdown delay, so that open requests still have the default time to finish. */
function shutdownView({ loadBalancer }: Cluster, { apiServer: { extraArgs } }: ClusterNode) {
  const userDelay = argValue(extraArgs, SHUTDOWN_DELAY);
  // null means that the user has removed the flag
  const delay = userDelay === undefined ? loadBalancer.shutdownDelay : userDelay;
  const delayMs = parseDuration(delay ?? '') ?? 0;
  const seconds = Math.ceil(delayMs / 1000);

  return {
    shutdownDelay: parseDuration(loadBalancer.shutdownDelay) ? loadBalancer.shutdownDelay : null,
    // with a delay, including one from the user's own flag, the pod needs more than the default 30 seconds
    isShutdownDelayed: seconds > 0,
    terminationGracePeriodSeconds: seconds + DEFAULT_GRACE_PERIOD_SECONDS,
  };
}

/**
 * The host directory with a component's certificates. With `spec.leastPrivilege`, each component has its own, except that
 * kube-apiserver gets all of `PKI` if the files for an external etcd are in it.
 */
function pkiDir({ leastPrivilege, etcd }: Cluster, component: PodComponent): string {
  if (!leastPrivilege) return PKI;

  const hasExternalEtcdFiles =
    etcd.kind === 'external' && [etcd.caFile, etcd.certFile, etcd.keyFile].some((file) => isWithin(file, PKI));
  return hasExternalEtcdFiles && component === 'kube-apiserver' ? PKI : `${PKI_PARTS}/${component}`;
}

/** Whether the user has mounted a volume there. */
const isMounted = ({ extraVolumes }: Pick<ComponentSettings, 'extraVolumes'>, path: string) =>
  extraVolumes.some(({ mountPath }) => isWithin(path, normalPath(mountPath)));

const certDirs = (cluster: Cluster, settings: ComponentSettings) =>
  caCertDirs(cluster).filter(({ path }) => !isMounted(settings, path));

function policyDirs(cluster: Cluster, node: ClusterNode): readonly HostDir[] {
  const isNeeded = policyTemplates(cluster, node).size > 0 || podSecurityConfig(cluster, node) !== '';
  return isNeeded && !isMounted(node.apiServer, POLICIES) ? [{ name: 'policy', path: POLICIES }] : [];
}

/** The directory to mount for the audit log. Only spec.leastPrivilege needs one, because it makes the root file system read-only. */
function auditLogDir({ leastPrivilege }: Cluster, node: ClusterNode): string | null {
  const file = argValue(node.apiServer.extraArgs, 'audit-log-path') ?? '';
  if (!leastPrivilege || !file.startsWith('/')) return null;

  const path = dirname(normalPath(file));
  return path === '/' || isMounted(node.apiServer, path) ? null : path;
}

/**
 * Unless etcd is external, an API server uses only its local member, as with kubeadm. etcd's client uses all listed members in
 * turn, and each of its connections notices a dead one separately. So one failed machine would make writes fail on all others
 * (kubernetes/kubernetes#128812).
 */
function etcdOf({ etcd }: ViewInput['cluster'], node: ClusterNode) {
  if (etcd.kind === 'external') {
    return {
      etcdCAFile: etcd.caFile || null,
      etcdCertFile: etcd.certFile || null,
      etcdKeyFile: etcd.keyFile || null,
      etcdServers: etcd.endpoints,
    };
  }
  return {
    etcdCAFile: `${ETCD_PKI}/ca-bundle.crt`,
    etcdCertFile: `${PKI}/apiserver-etcd-client.crt`,
    etcdKeyFile: `${PKI}/apiserver-etcd-client.key`,
    etcdServers: [etcdClientURL(node, node)],
  };
}

const SHUTDOWN_DELAY = 'shutdown-delay-duration';

const PORT: FieldSource = {
  firstOf: [
    ['block', 'apiServer', 'extraArgs', 'secure-port'],
    ['block', 'apiServer', 'bindPort'],
  ],
};

/** What all manifests have in common. */
const podSources = (host: FieldSource, port: FieldSource): Omit<ViewSources<PodView>, 'image'> => ({
  probeHost: [host],
  probePort: [port, VERSION],
  portNumber: [port],
  isPortNamed: [VERSION],
  startupFailures: [TIMEOUT],
  leastPrivilege: [LEAST_PRIVILEGE],
  isPortLow: [],
});

const EXTERNAL_ETCD: SpecPath = ['spec', 'etcd', 'external', 'endpoints'];

const API_SERVER_SOURCES: ViewSources<ReturnType<typeof apiServerView>> = {
  image: COMPONENT_IMAGE,
  advertiseAddress: [ADDRESS],
  checksKubelets: [['spec', 'kubelet', 'serverCertificates']],
  auditLogDir: [LEAST_PRIVILEGE, ['block', 'apiServer', 'extraArgs', 'audit-log-path']],
  etcdCAFile: [['spec', 'etcd', 'external', 'caFile']],
  etcdCertFile: [['spec', 'etcd', 'external', 'certFile']],
  etcdKeyFile: [['spec', 'etcd', 'external', 'keyFile']],
  etcdServers: [{ firstOf: [EXTERNAL_ETCD, ['block', 'etcd', 'extraArgs', 'advertise-client-urls'], ADDRESS] }],
  encryptionConfig: [['spec', 'encryption']],
  podSecurityConfig: [['spec', 'podSecurity']],
  hostDirs: [
    ['spec', 'hostCACertDirs'],
    ['spec', 'etcd', 'external'],
    ['spec', 'encryption', 'kms'],
  ],
  localEndpoint: [ADDRESS, PORT],
  pkiDir: [LEAST_PRIVILEGE],
  securePort: [PORT],
  serviceAccountIssuer: [['spec', 'networking', 'dnsDomain']],
  serviceSubnets: [['spec', 'networking', 'serviceSubnet']],
  setsAuthorizationMode: [['block', 'apiServer', 'extraArgs', 'authorization-config']],
  shutdownDelay: [['spec', 'loadBalancer']],
  isShutdownDelayed: [],
  terminationGracePeriodSeconds: [],
  ...podSources({ firstOf: [['block', 'apiServer', 'extraArgs', 'bind-address'], ADDRESS] }, PORT),
};

/** With monitoring, kube-controller-manager and kube-scheduler listen on the node's address: they authorize requests without a proxy. */
const listenAddress = ({ monitoring }: Cluster, node: ClusterNode) =>
  monitoring ? advertiseAddress(node) : '127.0.0.1';

const MONITORING: SpecPath = ['spec', 'monitoring'];

function controllerManagerView({ cluster, node, signs }: ViewInput) {
  const { extraArgs } = node.controllerManager;
  const port = portArg(extraArgs, 'secure-port', PORTS.controllerManager);
  const flexVolumeDir = argValue(extraArgs, FLEX_VOLUME.flag) ?? FLEX_VOLUME.path;

  return {
    ...probeView(cluster, bindAddress(extraArgs, listenAddress(cluster, node)), port),
    bindAddress: listenAddress(cluster, node),
    image: imageOf(cluster, 'kube-controller-manager'),
    clusterName: cluster.name,
    // removed in 1.36 (kubernetes/kubernetes#136423)
    flexVolumeDir: minorFacts(cluster.version.minor).flexVolumeDir ? flexVolumeDir : null,
    hostDirs: certDirs(cluster, node.controllerManager),
    pkiDir: pkiDir(cluster, 'kube-controller-manager'),
    podSubnets: cluster.networking.podSubnets,
    serviceSubnets: cluster.networking.serviceSubnets,
    // both empty with an external CA: the signing controller is then disabled, as in kubeadm
    signingCertFile: signs ? `${PKI}/ca.crt` : '',
    signingKeyFile: signs ? `${PKI}/ca.key` : '',
  };
}

const CONTROLLER_MANAGER_SOURCES: ViewSources<ReturnType<typeof controllerManagerView>> = {
  image: COMPONENT_IMAGE,
  bindAddress: [MONITORING],
  clusterName: [['metadata', 'name']],
  flexVolumeDir: [VERSION, ['block', 'controllerManager', 'extraArgs', FLEX_VOLUME.flag]],
  hostDirs: [['spec', 'hostCACertDirs']],
  pkiDir: [LEAST_PRIVILEGE],
  podSubnets: [['spec', 'networking', 'podSubnet']],
  serviceSubnets: [['spec', 'networking', 'serviceSubnet']],
  signingCertFile: [],
  signingKeyFile: [],
  ...podSources({ firstOf: [['block', 'controllerManager', 'extraArgs', 'bind-address'], MONITORING] }, [
    'block',
    'controllerManager',
    'extraArgs',
    'secure-port',
  ]),
};

function schedulerView({ cluster, node }: ViewInput) {
  const { extraArgs } = node.scheduler;
  const port = portArg(extraArgs, 'secure-port', PORTS.scheduler);
  return {
    ...probeView(cluster, bindAddress(extraArgs, listenAddress(cluster, node)), port),
    bindAddress: listenAddress(cluster, node),
    image: imageOf(cluster, 'kube-scheduler'),
  };
}

const SCHEDULER_SOURCES: ViewSources<ReturnType<typeof schedulerView>> = {
  image: COMPONENT_IMAGE,
  bindAddress: [MONITORING],
  ...podSources({ firstOf: [['block', 'scheduler', 'extraArgs', 'bind-address'], MONITORING] }, [
    'block',
    'scheduler',
    'extraArgs',
    'secure-port',
  ]),
};

function etcdView({ cluster, node }: ViewInput) {
  const probe = etcdProbe(node);
  return {
    ...probeView(cluster, probe.host, probe.port),
    isPortLow: hasLowPort(node),
    isRootless: isRootless(cluster, node),
    image: imageOf(cluster, 'etcd', node),
    clientURL: clientURL(advertiseAddress(node)),
    dataDir: node.etcd.dataDir,
    initialCluster: cluster.controlPlaneNodes.flatMap(memberURLs).join(','),
    // two settings have different names in etcd 3.5
    isEtcd35: etcdMinorFor(node.etcd.imageTag, cluster.version.minor) === '3.5',
    listenClientURLs: [clientURL(loopback(node)), clientURL(advertiseAddress(node))],
    memberName: node.name,
    metricsURL: `http://${formatHostPort({ host: loopback(node), port: PORTS.etcdMetrics })}`,
    peerURL: peerURL(node),
    pkiDir: isRootless(cluster, node) ? ETCD_PART : ETCD_PKI,
    probeScheme: probe.scheme,
    user: ETCD_USER,
  };
}

function peerURL(node: ClusterNode): string {
  return `https://${formatHostPort({ host: advertiseAddress(node), port: PORTS.etcdPeer })}`;
}

/** A member with its peer URLs. etcd does not start if they differ from the member's own flags. */
function memberURLs(node: ClusterNode): readonly string[] {
  const { extraArgs } = node.etcd;
  const name = argValue(extraArgs, 'name') ?? node.name;
  const urls = argValue(extraArgs, 'initial-advertise-peer-urls') ?? peerURL(node);
  return urls.split(',').map((url) => `${name}=${url.trim()}`);
}

const PROBE: FieldSource = { firstOf: [['block', 'etcd', 'extraArgs', 'listen-metrics-urls'], ADDRESS] };

const ETCD_SOURCES: ViewSources<ReturnType<typeof etcdView>> = {
  image: [
    ['block', 'etcd', 'imageRepository'],
    ['block', 'etcd', 'imageTag'],
  ],
  clientURL: [ADDRESS],
  dataDir: [['block', 'etcd', 'dataDir']],
  initialCluster: [['spec', 'nodes']],
  isEtcd35: [['block', 'etcd', 'imageTag']],
  isRootless: [LEAST_PRIVILEGE],
  listenClientURLs: [ADDRESS],
  memberName: [['node', 'name']],
  metricsURL: [ADDRESS],
  peerURL: [ADDRESS],
  pkiDir: [LEAST_PRIVILEGE],
  probeScheme: [PROBE],
  user: [],
  ...podSources(PROBE, PROBE),
};

type Sources = Readonly<Record<string, readonly FieldSource[]>>;

/** The view for the template of each component's manifest. */
export const VIEWS: Readonly<Record<PodComponent, (input: ViewInput) => object>> = {
  etcd: etcdView,
  'kube-apiserver': apiServerView,
  'kube-controller-manager': controllerManagerView,
  'kube-scheduler': schedulerView,
};

const SOURCES: Readonly<Record<PodComponent | 'kubelet', Sources>> = {
  etcd: ETCD_SOURCES,
  'kube-apiserver': API_SERVER_SOURCES,
  'kube-controller-manager': CONTROLLER_MANAGER_SOURCES,
  'kube-scheduler': SCHEDULER_SOURCES,
  kubelet: KUBELET_DROP_IN_SOURCES,
};

/** The source of a component's default flags: its template, and the fields for each name in it. */
export function flagSources(component: PodComponent | 'kubelet') {
  const template: TemplateName = component === 'kubelet' ? 'kubelet/20-bootstrap.conf' : `manifests/${component}.yaml`;
  return { template, sources: SOURCES[component] };
}

import kubeletFields from '../../generated/kubelet-fields.json' with { type: 'json' };
import { KUBE_PROXY_FIELDS, KUBE_PROXY_ZERO_COUNTS } from '../../kubernetes/kube-proxy-fields.ts';
import { cidrsIn, nthAddress } from '../../kubernetes/values/addresses.ts';
import { parseDuration } from '../../kubernetes/values/duration.ts';
import { availableIn } from '../../kubernetes/versions/history.ts';
import { KNOWN_MINORS } from '../../kubernetes/versions/version.ts';
import { entryOf, type Json, sameJson } from '../../util/json.ts';
import { didYouMean } from '../../util/text.ts';
import { wordAsText } from '../read/read-yaml.ts';
import { childPath, isNull, type MapTree, namesBelow, type Tree, toJson } from '../tree.ts';
import { type Conversion, placeOfField } from './sort-fields.ts';

/** Converts the KubeletConfiguration and the KubeProxyConfiguration of a kubeadm configuration to settings of the cluster file. */

/** Values in the rest of the configuration that kubeadm copies into the configurations of the kubelet and kube-proxy. */
interface KubeadmValues {
  readonly serviceSubnet: string;
  readonly podSubnet: string;
  readonly dnsDomain: string;
  readonly certificatesDir: string;
}

/** kubeadm's value on machines with systemd-resolved (componentconfigs/kubelet_unix.go); bootstrap detects the file on each node. */
export const KUBEADM_RESOLV_CONF = '/run/systemd/resolve/resolv.conf';

/**
 * The fields of a KubeletConfiguration that the cluster file must state: those that differ from what bootstrap renders by
 * default.
 */
export function kubeletConfig(document: MapTree, values: KubeadmValues, outcome: Conversion): MapTree {
  const [first] = cidrsIn(values.serviceSubnet);
  // bootstrap renders the same values as kubeadm's defaults (componentconfigs/kubelet.go, Default)
  const rendered: Readonly<Record<string, Json>> = {
    staticPodPath: '/etc/kubernetes/manifests',
    clusterDNS: first ? [nthAddress(first, 10)] : [],
    clusterDomain: values.dnsDomain,
    'authentication.x509.clientCAFile': `${values.certificatesDir.replace(/\/+$/, '')}/ca.crt`,
    'authentication.anonymous.enabled': false,
    'authentication.webhook.enabled': true,
    'authorization.mode': 'Webhook',
    healthzBindAddress: '127.0.0.1',
    healthzPort: 10248,
    rotateCertificates: true,
    cgroupDriver: 'systemd',
    resolvConf: KUBEADM_RESOLV_CONF,
  };

  const fields = { kind: 'KubeletConfiguration', types: KUBELET_FIELDS, zeroCounts: KUBELET_POINTER_FIELDS, rendered };
  return changedFields(document, fields, outcome);
}

/** The fields of a KubeProxyConfiguration that differ from what bootstrap renders by default. */
export function proxyConfig(document: MapTree, { podSubnet }: KubeadmValues, outcome: Conversion): MapTree {
  const kubeconfig = '/var/lib/kube-proxy/kubeconfig.conf';
  const rendered = { 'clientConnection.kubeconfig': kubeconfig, mode: 'iptables', clusterCIDR: podSubnet };
  const types = KUBE_PROXY_FIELDS;
  const fields = { kind: 'KubeProxyConfiguration', types, zeroCounts: KUBE_PROXY_ZERO_COUNTS, rendered };
  return changedFields(document, fields, outcome);
}

/** Settings for which bootstrap supports only one value, with the message that reports any other value. */
const FIXED_FIELD_MESSAGES: ReadonlyMap<string, string> = new Map([
  ['rotateCertificates', 'kubeadm always sets it to true'],
  ['staticPodPath', 'the static pods are always in /etc/kubernetes/manifests'],
]);

interface ConfigFields {
  readonly kind: string;
  /** The type of each known field, by its path. */
  readonly types: ReadonlyMap<string, string>;
  /** Fields that are pointers in Go: for these, a zero, false or empty value is a setting. */
  readonly zeroCounts: ReadonlySet<string>;
  /** Values that bootstrap renders anyway. */
  readonly rendered: Readonly<Record<string, Json>>;
}

/**
 * Leaves out fields that are unset or have the rendered value. Unknown fields are recorded in `outcome`; types are checked in the
 * finished cluster file.
 */
function changedFields(map: MapTree, fields: ConfigFields, outcome: Conversion, parent = ''): MapTree {
  const entries = new Map<string, Tree>();
  for (const [key, value] of map.entries) {
    const path = childPath(parent, key);
    if (path === 'apiVersion' || path === 'kind' || sameJson(toJson(value), entryOf(fields.rendered, path))) continue;

    // only an unknown field or a fixed setting has a message; all other fields can go into the cluster file
    const message = fields.types.has(path) ? FIXED_FIELD_MESSAGES.get(path) : unknownField(key, parent, fields);
    if (message !== undefined) {
      outcome.notCarried.push({ at: placeOfField(map, key, value), message });
      continue;
    }

    const changed = changedValue(value, path, fields, outcome);
    if (changed) entries.set(key, changed);
  }
  return { ...map, entries };
}

function unknownField(key: string, parent: string, { kind, types }: ConfigFields): string {
  const hint = didYouMean(key, namesBelow(types.keys(), parent));
  return `is not a known field of ${kind}${hint ? `; ${hint}` : ''}`;
}

/** The value of a known field; undefined if it sets nothing. */
function changedValue(value: Tree, path: string, fields: ConfigFields, outcome: Conversion): Tree | undefined {
  const type = fields.types.get(path);
  const isPointer = fields.zeroCounts.has(path);
  if (type === 'object' && value.kind === 'map' && !isPointer) {
    const changed = changedFields(value, fields, outcome, path);
    return changed.entries.size ? changed : undefined;
  }

  if (isNull(value) || (!isPointer && isZero(value))) return undefined;
  return type === 'string' ? wordAsText(value) : value;
}

/** Go's zero value, which means the same as no value in a field without a pointer. `kubeadm config print` writes it for unset fields. */
function isZero(value: Tree): boolean {
  if (value.kind !== 'scalar') return false;
  return !value.value || parseDuration(value.source) === 0;
}

/** The fields of KubeletConfiguration in the newest supported minor version. */
const KUBELET_FIELDS: ReadonlyMap<string, string> = availableIn(
  { name: 'kubelet', major: 1, minor: Math.max(...KNOWN_MINORS) },
  kubeletFields,
);

/** The fields that are pointers in Go. Source: k8s.io/kubelet/config/v1beta1 of 1.38. */
const KUBELET_POINTER_FIELDS: ReadonlySet<string> = new Set(
  `authentication.anonymous.enabled authentication.webhook.enabled cgroupsPerQOS clientCertificateKeyAlgorithm
  containerLogMaxFiles containerLogMaxWorkers containerLogMonitorInterval cpuCFSQuota cpuCFSQuotaPeriod crashLoopBackOff.maxContainerRestartPeriod
  enableControllerAttachDetach enableDebugFlagsHandler enableDebuggingHandlers enableProfilingHandler enableServer
  enableSystemLogHandler enableSystemLogQuery eventRecordQPS failCgroupV1 failSwapOn healthzPort
  imageGCHighThresholdPercent imageGCLowThresholdPercent iptablesDropBit iptablesMasqueradeBit kubeAPIQPS
  localStorageCapacityIsolation makeIPTablesUtilChains maxParallelImagePulls memoryThrottlingFactor
  mergeDefaultEvictionSettings nodeStatusMaxImages oomScoreAdj podPidsLimit registerNode registryPullQPS resolvConf
  seccompDefault serializeImagePulls serverCertificateKeyAlgorithm singleProcessOOMKill tracing userNamespaces`.split(
    /\s+/,
  ),
);

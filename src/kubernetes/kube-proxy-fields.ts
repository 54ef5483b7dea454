import { error, warning } from '../util/errors.ts';
import { below, type JsonMap, listAt } from '../util/json.ts';
import { oneOf, quote } from '../util/text.ts';
import { checkKubeletFields, type FieldDiagnostic, fieldTree } from './kubelet/kubelet-config.ts';
import { isAddress } from './values/addresses.ts';

/** Validates a KubeProxyConfiguration. */

/** Field paths by type, with the type names of `data/1.36.json` (k8s.io/kube-proxy/config/v1alpha1/types.go and component-base of 1.36). */
const FIELDS: Readonly<Record<string, string>> = {
  object: `clientConnection logging logging.options logging.options.json logging.options.text iptables ipvs nftables conntrack
    winkernel detectLocal`,
  string: `hostnameOverride bindAddress healthzBindAddress metricsBindAddress showHiddenMetricsForVersion mode
    clientConnection.kubeconfig clientConnection.acceptContentTypes clientConnection.contentType logging.format
    ipvs.scheduler winkernel.networkName winkernel.sourceVip winkernel.rootHnsEndpointName detectLocalMode
    detectLocal.bridgeInterface detectLocal.interfaceNamePrefix clusterCIDR portRange`,
  boolean: `bindAddressHardFail enableProfiling iptables.masqueradeAll iptables.localhostNodePorts ipvs.strictARP
    nftables.masqueradeAll conntrack.tcpBeLiberal winkernel.enableDSR winkernel.forwardHealthCheckVip windowsRunAsService
    logging.options.json.splitStream logging.options.text.splitStream`,
  integer: `clientConnection.burst iptables.masqueradeBit nftables.masqueradeBit conntrack.maxPerCore conntrack.min
    oomScoreAdj logging.verbosity`,
  number: 'clientConnection.qps',
  'duration-string': `iptables.syncPeriod iptables.minSyncPeriod ipvs.syncPeriod ipvs.minSyncPeriod ipvs.tcpTimeout
    ipvs.tcpFinTimeout ipvs.udpTimeout nftables.syncPeriod nftables.minSyncPeriod conntrack.tcpEstablishedTimeout
    conntrack.tcpCloseWaitTimeout conntrack.udpTimeout conntrack.udpStreamTimeout configSyncPeriod`,
  'array<string>': 'ipvs.excludeCIDRs nodePortAddresses',
  any: `apiVersion kind featureGates logging.flushFrequency logging.vmodule logging.options.json.infoBufferSize
    logging.options.text.infoBufferSize`,
};

/** The fields of KubeProxyConfiguration and their types. */
export const KUBE_PROXY_FIELDS: ReadonlyMap<string, string> = new Map(
  Object.entries(FIELDS).flatMap(([type, paths]) => paths.split(/\s+/).map((path) => [path, type] as const)),
);

/** The values with which kube-proxy starts on Linux, written as in `data/takes.json` (pkg/proxy/apis/config/validation). */
const LIMITS: Readonly<Record<string, string>> = {
  mode: '=|iptables|ipvs|nftables',
  detectLocalMode: '=|ClusterCIDR|NodeCIDR|BridgeInterface|InterfaceNamePrefix',
  bindAddress: 'ip',
  oomScoreAdj: '-1000..1000',
  'clientConnection.burst': '0..',
  'conntrack.maxPerCore': '0..',
  'conntrack.min': '0..',
  'iptables.masqueradeBit': '0..31',
};

/**
 * Checks the names, types and values of all fields.
 * @param minor of the cluster's Kubernetes version
 */
export function checkKubeProxyConfig(config: JsonMap, minor: number): readonly FieldDiagnostic[] {
  const versionOfFields = { major: 1, minor: 36 };
  const limits = { ...LIMITS, ...(config['mode'] === 'nftables' && { 'nftables.masqueradeBit': '0..31' }) };
  const fields = fieldTree(versionOfFields, Object.fromEntries(KUBE_PROXY_FIELDS), limits, 'KubeProxyConfiguration');
  // despite its name, this checks any document that has a field tree
  const found = checkKubeletFields(fields, versionOfFields.minor, [], config);

  return [...found, ...checkMode(config, minor), ...checkNodePortAddresses(config, minor)];
}

function checkMode(config: JsonMap, minor: number): readonly FieldDiagnostic[] {
  if (config['mode'] !== 'ipvs' || minor < 35) return [];

  const found =
    below(config, 'featureGates', 'KubeProxyIPVS') === false
      ? error('"ipvs" needs the feature gate KubeProxyIPVS', 'use nftables, or remove the gate from featureGates')
      : warning('"ipvs" is deprecated since Kubernetes 1.35', 'use nftables');
  return [{ ...found, path: ['mode'] }];
}

/** pkg/proxy/apis/config/validation/validation.go, validateKubeProxyNodePortAddress. */
function checkNodePortAddresses(config: JsonMap, minor: number): readonly FieldDiagnostic[] {
  const keywords = minor >= 37 ? ['primary', 'localhost', 'all'] : ['primary'];
  return listAt(config, 'nodePortAddresses').flatMap((item, i, items) => {
    if (typeof item !== 'string') return [];

    const report = (message: string, hint: string) => ({ ...error(message, hint), path: ['nodePortAddresses', i] });
    if (isSubnet(item)) return [];
    if (!keywords.includes(item))
      return report(`${quote(item)} is not a subnet`, `write it like 10.0.0.0/24, or use ${oneOf(keywords)}`);
    if (items.indexOf(item) < i) return report(`${quote(item)} is listed twice`, 'remove one');
    const mustBeAlone = minor < 37 && items.length > 1;
    return mustBeAlone ? report('"primary" cannot be combined with subnets before 1.37', 'remove one of them') : [];
  });
}

/** Unlike `parseCidr`, Go accepts an address with host bits. */
function isSubnet(text: string): boolean {
  const [, address = '', bits] = /^(.*)\/(\d+)$/.exec(text) ?? [];
  return isAddress(address) && Number(bits) <= (address.includes(':') ? 128 : 32);
}

/**
 * The fields for which zero or false counts as a setting, because they are pointers in Go. For all other fields, it means the
 * same as no value.
 */
export const KUBE_PROXY_ZERO_COUNTS: ReadonlySet<string> = new Set(
  `iptables.masqueradeBit iptables.localhostNodePorts nftables.masqueradeBit conntrack.maxPerCore conntrack.min
  conntrack.tcpEstablishedTimeout conntrack.tcpCloseWaitTimeout oomScoreAdj`.split(/\s+/),
);

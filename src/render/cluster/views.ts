import type { Cluster, ComponentSettings, ExtraArg, ExtraEnv, ExtraVolume } from '../../config/cluster.ts';
import { argsWithProtections } from '../../config/merge/protected-flags.ts';
import { familyOf, formatHostPort } from '../../kubernetes/values/addresses.ts';
import { canonicalDuration } from '../../kubernetes/values/duration.ts';
import { etcdImageTag, minorFacts } from '../../kubernetes/versions/facts.ts';
import type { Pki } from '../../pki/pki.ts';
import { below, type Json, type JsonMap, withEntries } from '../../util/json.ts';
import { authorityOf } from '../credentials/kubeconfig.ts';
import { PORTS } from '../layout.ts';
import { imageOf } from '../own-images.ts';
import { apiServerUrl, machinesPlace } from '../view/common.ts';
import { clusterDNS } from '../view/kubelet.ts';

/** A "view" is the set of variables with which a template is filled. These are the views of the API objects in `templates/cluster`. */

export function corefileView({ networking: { dnsDomain } }: Cluster) {
  return { dnsDomain };
}

export function coreDnsView(cluster: Cluster, corefile: string) {
  return {
    clusterIP: clusterDNS(cluster),
    corefile,
    // with one control-plane node and tainted workers, the second pod would never start on another node
    hasSeveralNodes: cluster.controlPlaneNodes.length > 1,
    image: imageOf(cluster, 'coredns'),
  };
}

/** The wildcard address has the family of the advertised API address (kubeProxyDefaultBindAddress of kubeadm). */
export function kubeProxyView(cluster: Cluster) {
  return {
    bindAddress: cluster.controlPlaneNodes[0]?.addresses[0].includes(':') ? '::' : '0.0.0.0',
    image: imageOf(cluster, 'kube-proxy'),
    // null if pods get their addresses from a different source
    podSubnet: cluster.networking.podSubnets.join(',') || null,
    server: `https://${formatHostPort(machinesPlace(cluster))}`,
  };
}

const CNI_CONFIG = {
  name: 'cbr0',
  cniVersion: '0.3.1',
  plugins: [
    { type: 'flannel', delegate: { hairpinMode: true, isDefaultGateway: true } },
    { type: 'portmap', capabilities: { portMappings: true } },
  ],
};

export function flannelView(cluster: Cluster) {
  const { networking, proxy } = cluster;
  const { podSubnets } = networking;
  const { host, port } = machinesPlace(cluster);

  const ipv4 = podSubnets.find((range) => familyOf(range) === 4);
  const ipv6 = podSubnets.find((range) => familyOf(range) === 6);
  const network = {
    ...(ipv4 !== undefined && { Network: ipv4 }),
    ...(ipv4 === undefined && { EnableIPv4: false }),
    ...(ipv6 !== undefined && { EnableIPv6: true, IPv6Network: ipv6 }),
    EnableNFTables: below(proxy.config, 'mode') === 'nftables',
    Backend: { Type: 'vxlan', ...(networking.vxlanPort !== undefined && { Port: networking.vxlanPort }) },
  };

  return {
    // without the API endpoint, flannel would have to wait for kube-proxy
    apiHost: host,
    apiPort: String(port),
    cniConfig: `${JSON.stringify(CNI_CONFIG, null, 2)}\n`,
    image: imageOf(cluster, 'flannel'),
    // flanneld detects the network interface by its IPv4 address; with IPv6 first, it needs a flag (pkg/ipmatch/match.go)
    isIPv6First: cluster.controlPlaneNodes[0]?.addresses[0].includes(':') === true,
    networkConfig: `${JSON.stringify(network, null, 2)}\n`,
    pluginImage: imageOf(cluster, 'flannel-cni-plugin'),
  };
}

export function kubeRouterView(cluster: Cluster) {
  const { podSubnets, serviceSubnets } = cluster.networking;
  const { host, port } = machinesPlace(cluster);
  const hasIPv4 = podSubnets.some((range) => familyOf(range) === 4);
  const hasIPv6 = podSubnets.some((range) => familyOf(range) === 6);

  return {
    apiHost: host,
    apiPort: String(port),
    hasIPv4,
    hasIPv6,
    healthPort: PORTS.kubeRouterHealth,
    image: imageOf(cluster, 'kube-router'),
    // kube-router does not start with a range of a disabled address family (pkg/svcip/validator.go)
    serviceSubnet: serviceSubnets.filter((range) => (familyOf(range) === 6 ? hasIPv6 : hasIPv4)).join(','),
  };
}

export function workerKubeletView(cluster: Cluster) {
  return {
    clusterDNS: clusterDNS(cluster),
    clusterDomain: cluster.networking.dnsDomain,
    // whether the kubelet requests a serving certificate from the cluster; `apply` approves it
    serverCertificates: cluster.common.kubelet.serverCertificates,
  };
}

export function clusterInfoView(cluster: Cluster, pki: Pick<Pki, 'authorities'>) {
  return {
    // all trusted CA certificates of the cluster
    authority: Buffer.from(authorityOf(pki, 'kubernetes').bundle).toString('base64'),
    server: apiServerUrl(cluster),
  };
}

/**
 * The content of the ConfigMap kubeadm-config: this cluster in the format kubeadm.k8s.io/v1beta4. Leaves out what the format does
 * not support: settings of single nodes, `resources`, and removed defaults. Tags and repositories of images are only included if
 * they differ from the default, because `kubeadm upgrade` would keep them.
 * @param published gets the settings of each component
 */
export function kubeadmConfigView(cluster: Cluster, published: (settings: JsonMap) => JsonMap) {
  const { common, endpoint, networking, pki, version } = cluster;
  return {
    algorithm: pki.algorithm,
    apiServer: published(
      withoutUndefined({
        ...componentFields(common.apiServer),
        extraArgs: args(argsWithProtections(cluster, 'apiServer', common.apiServer)),
        certSANs: unlessEmpty(common.apiServer.certSANs),
      }),
    ),
    caValidity: hours(pki.caValidityHours),
    certValidity: hours(pki.certValidityHours),
    clusterName: cluster.name,
    controllerManager: published(withoutUndefined(componentFields(common.controllerManager))),
    dns: dnsFields(cluster),
    endpoint: endpoint ? formatHostPort(endpoint) : null,
    etcd: published(etcdFields(cluster)),
    imageRepository: cluster.imageRepository,
    networking: withoutUndefined({
      dnsDomain: networking.dnsDomain,
      podSubnet: networking.podSubnets.join(',') || undefined,
      serviceSubnet: networking.serviceSubnets.join(','),
    }),
    proxy: withoutUndefined({ disabled: cluster.proxy.disabled || undefined }),
    scheduler: published(withoutUndefined(componentFields(common.scheduler))),
    version: version.text,
  };
}

function dnsFields({
  dns: { disabled, imageRepository, imageTag },
  imageRepository: usual,
  version,
}: Cluster): JsonMap {
  return withoutUndefined({
    disabled: disabled || undefined,
    imageRepository: unlessDefault(usual, imageRepository),
    imageTag: unlessDefault(minorFacts(version.minor).coreDnsTag, imageTag),
  });
}

function etcdFields(cluster: Cluster): JsonMap {
  const { common, etcd: topology, imageRepository, version } = cluster;
  if (topology.kind === 'external') {
    const { endpoints, caFile, certFile, keyFile } = topology;
    return { external: { caFile, certFile, endpoints, keyFile } };
  }

  const { dataDir, serverCertSANs, peerCertSANs, ...own } = common.etcd;
  return {
    local: withoutUndefined({
      dataDir,
      extraArgs: args(argsWithProtections(cluster, 'etcd', own)),
      extraEnvs: envs(own.extraEnvs),
      imageRepository: unlessDefault(imageRepository, own.imageRepository),
      imageTag: unlessDefault(etcdImageTag(version.minor), own.imageTag),
      peerCertSANs: unlessEmpty(peerCertSANs),
      serverCertSANs: unlessEmpty(serverCertSANs),
    }),
  };
}

type OptionalFields = Readonly<Record<string, Json | undefined>>;

function componentFields({ extraArgs, extraEnvs, extraVolumes }: ComponentSettings): OptionalFields {
  return {
    extraArgs: args(extraArgs),
    extraEnvs: envs(extraEnvs),
    extraVolumes: unlessEmpty(extraVolumes.map(volume)),
  };
}

function args(extraArgs: readonly ExtraArg[]): Json | undefined {
  return unlessEmpty(extraArgs.flatMap(({ name, values }) => (values ?? []).map((value) => ({ name, value }))));
}

function envs(extraEnvs: readonly ExtraEnv[]): Json | undefined {
  return unlessEmpty(
    extraEnvs.map(({ name, value, valueFrom }) => withoutUndefined({ name, value: value || undefined, valueFrom })),
  );
}

function volume({ name, hostPath, mountPath, readOnly, pathType }: ExtraVolume): Json {
  return withoutUndefined({
    hostPath,
    mountPath,
    name,
    pathType: pathType || undefined,
    readOnly: readOnly || undefined,
  });
}

function withoutUndefined(entries: OptionalFields): JsonMap {
  return withEntries({}, entries);
}

function unlessEmpty(list: readonly Json[]): Json | undefined {
  return list.length ? list : undefined;
}

function unlessDefault(usual: string, text: string): string | undefined {
  return text === usual ? undefined : text;
}

/** `87600h0m0s`, in Go's format. */
function hours(count: number): string {
  return canonicalDuration(`${count}h`) ?? `${count}h`;
}

import { allNodes, type Cluster } from '../../config/cluster.ts';
import { asStrings, asText, at, entriesOf, locate } from '../../config/tree.ts';
import { lastFlag, valuesByName } from '../../kubernetes/flags/command-line.ts';
import { type Problem, warningFrom, withHint } from '../../kubernetes/problem.ts';
import {
  type Cidr,
  canonicalHost,
  cidrsIn,
  contains,
  parseEndpoint,
  sameAddress,
} from '../../kubernetes/values/addresses.ts';
import { parseDuration } from '../../kubernetes/values/duration.ts';
import { parseGoBool } from '../../kubernetes/values/go-values.ts';
import type { Diagnostic } from '../../util/errors.ts';
import { warningAt } from '../../util/errors.ts';
import { below, type JsonMap, jsonText, listAt, numberAt, textAt } from '../../util/json.ts';
import { asUnsafe } from '../../util/unsafe-setting.ts';
import type { DraftPod, NodeInput } from '../context.ts';
import type { NodeDraft } from '../draft-node.ts';
import { PORTS, type PodComponent } from '../layout.ts';
import type { FlagUse } from '../manifests/flag-use.ts';
import { securePort } from '../view/common.ts';
import { clusterDNS } from '../view/kubelet.ts';
import { hasHost } from './other-nodes.ts';
import { placedAtField } from './place.ts';

/** Checks across components and nodes. `draftCluster` runs them once, after each node was checked separately. */

interface Kubelet {
  /** The kubelet's configuration, with the values of its flags merged in. */
  readonly config: JsonMap;
  /** A warning at the flag, patch or setting that sets this field. */
  readonly warn: (field: string, problem: Problem) => Diagnostic;
}

/**
 * Reports settings of one component that contradict those of another. They are warnings, because every process still starts,
 * and something outside of the cluster file may resolve most of them.
 */
export function* checkContradictions(cluster: Cluster, drafts: readonly NodeDraft[]): Generator<Diagnostic> {
  const pods = drafts.flatMap((draft) => draft.pods);
  if (!pods.length) return;

  const flagsOf = (name: PodComponent) => pods.filter(({ component }) => component === name).map(({ flags }) => flags);
  const managers = flagsOf('kube-controller-manager');
  const apiServers = flagsOf('kube-apiserver');
  for (const kubelet of distinctKubelets(drafts)) {
    yield* checkDns(cluster, kubelet);
    for (const flags of apiServers) yield* checkKubeletAccess(flags, kubelet);
    for (const flags of managers) {
      yield* checkHeartbeat(flags, kubelet);
      yield* checkPodRanges(cluster, flags, kubelet);
    }
  }

  for (const draft of drafts) {
    for (const pod of draft.pods) yield* checkNodePortRange(draft.input, pod);
  }
  yield* checkKubeProxy(cluster);
}

/** The kubelets to check. Repeated settings are skipped, because thousands of workers can have the same. */
function* distinctKubelets(drafts: readonly NodeDraft[]): Generator<Kubelet> {
  const seen = new Map<JsonMap, string>();
  for (const { input, kubelet } of drafts) {
    if (!kubelet) continue;

    const ownFlags = jsonText(kubelet.flags.filter(({ by }) => by === 'user').map(({ name, value }) => [name, value]));
    if (seen.get(kubelet.config) === ownFlags) continue;
    seen.set(kubelet.config, ownFlags);

    yield {
      config: input.catalogue.withKubeletFlags(kubelet.config, valuesByName(kubelet.flags)),
      warn: (field, problem) => placedAtField(input, kubelet, { ...problem, severity: 'warning', path: [field] }),
    };
  }
}

const secondsOf = (duration: string): number => (parseDuration(duration) ?? 0) / 1000;

const DEFAULT_SECONDS = { lease: 40, statusUpdate: 10, statusReport: 300 } as const;
const DEFAULT_GRACE_PERIOD_MS = 50_000;
const DEFAULT_NODE_MASK = 24;
const DEFAULT_MAX_PODS = 110;

/**
 * A kubelet renews its Lease after a quarter of its duration (pkg/kubelet/kubelet.go, nodeLeaseRenewIntervalFraction). A status
 * report also counts as a heartbeat (defaults: pkg/kubelet/apis/config/v1beta1/defaults.go).
 */
function* checkHeartbeat(managerFlags: readonly FlagUse[], { config, warn }: Kubelet): Generator<Diagnostic> {
  const renewal = (numberAt(config, 'nodeLeaseDurationSeconds') || DEFAULT_SECONDS.lease) / 4;
  const update = secondsOf(textAt(config, 'nodeStatusUpdateFrequency'));
  const report = secondsOf(textAt(config, 'nodeStatusReportFrequency')) || update || DEFAULT_SECONDS.statusReport;
  // the status is sent at the slower of its two frequencies. The faster of status and Lease determines the heartbeat
  const heartbeat = Math.min(renewal, Math.max(update || DEFAULT_SECONDS.statusUpdate, report));

  const flag = lastFlag(managerFlags, 'node-monitor-grace-period');
  const grace = (parseDuration(flag?.value ?? '') ?? DEFAULT_GRACE_PERIOD_MS) / 1000;
  if (grace > heartbeat) return;

  const problem = withHint(
    `kubelets send a heartbeat only every ${heartbeat}s, but --node-monitor-grace-period is ${grace}s, so healthy Nodes and their pods become NotReady`,
    `raise the grace period to ${heartbeat * 4}s, or lower spec.kubelet.config.nodeLeaseDurationSeconds`,
  );
  yield flag?.at ? warningFrom(flag.at, problem) : warn('nodeLeaseDurationSeconds', problem);
}

function* checkDns(cluster: Cluster, { config, warn }: Kubelet): Generator<Diagnostic> {
  // if both fields are missing, the user's copy of the kubelet template lacks them, which a separate warning reports
  if (cluster.dns.disabled || !('clusterDNS' in config || 'clusterDomain' in config)) return;

  const address = clusterDNS(cluster);
  const servers = listAt(config, 'clusterDNS').filter((server) => typeof server === 'string');
  // caches such as NodeLocal DNSCache forward to CoreDNS
  const isCache = (server: string) =>
    /^(?:169\.254\.|fe80:)/i.test(server) || allNodes(cluster).some((node) => hasHost(node, canonicalHost(server)));
  if (!servers.some((server) => sameAddress(server, address) || isCache(server)))
    yield warn(
      'clusterDNS',
      withHint(
        `lacks ${address}, the address of CoreDNS in spec.networking.serviceSubnet, so pods may not resolve Services`,
        'remove it, or set spec.dns.disabled if you run your own DNS',
      ),
    );

  const { dnsDomain } = cluster.networking;
  if (textAt(config, 'clusterDomain').toLowerCase().replace(/\.$/, '') !== dnsDomain)
    yield warn(
      'clusterDomain',
      withHint(
        `CoreDNS serves the domain ${dnsDomain}, so pods cannot resolve the short names of Services`,
        'remove it, and set spec.networking.dnsDomain',
      ),
    );
}

function* checkKubeletAccess(apiServer: readonly FlagUse[], { config }: Kubelet): Generator<Diagnostic> {
  const flag = lastFlag(apiServer, 'kubelet-certificate-authority');
  const hasSignedCertificate = below(config, 'tlsCertFile') || below(config, 'serverTLSBootstrap');
  if (!flag?.at || !flag.value || hasSignedCertificate) return;

  const problem = withHint(
    `--${flag.name}: kubelets serve self-signed certificates, so \`kubectl logs\` and \`kubectl exec\` fail`,
    'remove the flag, and set spec.kubelet.serverCertificates: true',
  );
  yield warningFrom(flag.at, problem);
}

/** flannel uses the range that the controller-manager assigns to each Node. Other pod networks may assign their own. */
function* checkPodRanges(cluster: Cluster, managerFlags: readonly FlagUse[], kubelet: Kubelet): Generator<Diagnostic> {
  if (cluster.networking.plugin !== 'flannel') return;

  const allocates = lastFlag(managerFlags, 'allocate-node-cidrs');
  if (allocates?.at && parseGoBool(allocates.value ?? '') === false) {
    const problem = withHint(
      `--${allocates.name}: flannel does not start on a Node without a pod range`,
      'remove the flag, or change spec.networking.plugin',
    );
    yield asUnsafe(
      'pod-ranges',
      'kube-controller-manager --allocate-node-cidrs=false',
      warningFrom(allocates.at, problem),
    );
    return;
  }

  const subnet = cluster.networking.podSubnets.flatMap(cidrsIn).find(({ family }) => family === 4);
  const flag = lastFlag(managerFlags, 'node-cidr-mask-size-ipv4') ?? lastFlag(managerFlags, 'node-cidr-mask-size');
  const mask = Number(flag?.value) || DEFAULT_NODE_MASK;
  if (!subnet || mask < subnet.bits || mask > 30) return;

  const rangeCount = 2 ** (mask - subnet.bits);
  const nodeCount = cluster.controlPlaneNodes.length + cluster.workers.length;
  if (rangeCount < nodeCount)
    yield asUnsafe(
      'pod-ranges',
      'spec.networking.podSubnet',
      warningAt(
        flag?.at ?? locate(cluster.spec, ['networking', 'podSubnet']),
        `${subnet.text} has a /${mask} range for only ${rangeCount} nodes, so the others cannot run pods`,
        'use a larger spec.networking.podSubnet, or raise node-cidr-mask-size in spec.controllerManager.extraArgs',
      ),
    );

  // three addresses of a range are reserved, but are not subtracted: pods on the host network count as pods and need no address
  const addresses = 2 ** (32 - mask);
  const maxPods = numberAt(kubelet.config, 'maxPods') || DEFAULT_MAX_PODS;
  if (maxPods <= addresses) return;

  const problem = withHint(
    `a node accepts ${maxPods} pods, but its /${mask} range has only ${addresses} addresses, so further pods do not start`,
    'lower spec.kubelet.config.maxPods',
  );
  yield flag?.at ? warningFrom(flag.at, problem) : kubelet.warn('maxPods', problem);
}

function* checkNodePortRange({ cluster, node }: NodeInput, { flags }: DraftPod): Generator<Diagnostic> {
  const flag = lastFlag(flags, 'service-node-port-range');
  const [, first, last] = /^(\d+)-(\d+)$/.exec(flag?.value ?? '') ?? [];
  const ports = [securePort(node), PORTS.kubelet];
  if (cluster.etcd.kind === 'local') ports.unshift(PORTS.etcdClient, PORTS.etcdPeer);
  const included = ports.filter((port) => port >= Number(first) && port <= Number(last));
  if (!flag?.at || !included.length) return;

  yield warningAt(
    flag.at,
    `--${flag.name} includes ports of the cluster's components (${included.join(', ')}), so a Service can take their traffic`,
    `start the range above ${Math.max(...included)}`,
  );
}

const covers = (outer: Cidr, inner: Cidr): boolean =>
  outer.family === inner.family && outer.first <= inner.first && outer.last >= inner.last;

function* checkKubeProxy(cluster: Cluster): Generator<Diagnostic> {
  const config = at(cluster.spec, ['proxy', 'config']);
  if (!config) return;

  const warn = (field: string, problem: Problem) => warningFrom(locate(config, [field]), problem);
  const text = (field: string) => asText(at(config, [field])) ?? '';

  if (cluster.proxy.disabled) {
    // `mode` still has an effect, because flannel's configuration depends on it
    if (entriesOf(config).some(([field]) => field !== 'mode'))
      yield warningAt(config, 'has no effect with spec.proxy.disabled', 'remove it');
    return;
  }

  const nodes = allNodes(cluster);
  const ranges = asStrings(at(config, ['nodePortAddresses'])).flatMap(cidrsIn);
  const isServed = (address: string) => ranges.some((range) => contains(range, address));
  if (ranges.length && !nodes.some(({ addresses }) => addresses.some(isServed)))
    yield warn(
      'nodePortAddresses',
      withHint(
        'matches no address in spec.nodes, so NodePorts do not respond at these addresses',
        'add the network of the nodes, or write [primary]',
      ),
    );

  const clusterCidrs = cidrsIn(text('clusterCIDR'));
  const outside = cluster.networking.podSubnets
    .flatMap(cidrsIn)
    .find((pods) => !clusterCidrs.some((each) => covers(each, pods)));
  if (clusterCidrs.length && outside)
    yield warn(
      'clusterCIDR',
      withHint(
        `does not contain ${outside.text}, so kube-proxy treats the traffic of pods as external`,
        'remove it, and set spec.networking.podSubnet',
      ),
    );

  if (text('hostnameOverride'))
    yield warn(
      'hostnameOverride',
      withHint('has no effect, because each kube-proxy uses spec.nodes[].name', 'remove it'),
    );

  for (const field of ['bindAddress', 'healthzBindAddress', 'metricsBindAddress']) {
    const endpoint = parseEndpoint(text(field), PORTS.proxyHealth);
    const host = canonicalHost('error' in endpoint ? text(field) : endpoint.host);
    const owner = nodes.length > 1 && nodes.find((node) => hasHost(node, host));
    if (owner)
      yield warn(
        field,
        withHint(`${host} belongs to the node ${owner.name}, but all nodes get this setting`, 'use 0.0.0.0'),
      );
  }
}

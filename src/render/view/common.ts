import { dirname, normalize } from 'node:path/posix';
import type { Cluster, ClusterNode, ExtraArg } from '../../config/cluster.ts';
import { at, locate, type Segment, type Tree } from '../../config/tree.ts';
import {
  canonicalAddress,
  formatHostPort,
  type HostPort,
  isWildcard,
  localAddress,
  parseEtcdUrl,
} from '../../kubernetes/values/addresses.ts';
import { isDnsLabel } from '../../kubernetes/values/names.ts';
import { minorFacts } from '../../kubernetes/versions/facts.ts';
import type { Located } from '../../util/errors.ts';
import { sha256 } from '../../util/sha256.ts';
import { PKI, PORTS, SSL_CERTS } from '../layout.ts';
import { argValue, portArg } from '../manifests/flag-use.ts';

/**
 * A "view" is the set of variables with which a template is filled. This file computes the values that several views share, such as the
 * addresses of the API.
 */

/** The input of all views. */
export interface ViewInput {
  readonly cluster: Cluster;
  readonly node: ClusterNode;
  /** Whether the key of the cluster CA is available, so that the controller-manager can sign certificates. */
  readonly signs: boolean;
}

/** Values that all control-plane manifests use. */
export interface PodView {
  readonly image: string;
  /** Null = the kubelet uses the pod's own address, which is that of the host. */
  readonly probeHost: string | null;
  /** The port's name; up to 1.33 its number. */
  readonly probePort: string | number;
  readonly portNumber: number;
  readonly isPortNamed: boolean;
  readonly startupFailures: number;
  readonly leastPrivilege: boolean;
  /** A port below 1024, which needs a capability. */
  readonly isPortLow: boolean;
}

/** The address of the node's API server and etcd, in Go's notation (as in kubeadm). */
export function advertiseAddress(node: ClusterNode): string {
  const [first] = node.addresses;
  return canonicalAddress(first) ?? first;
}

export function loopback(node: ClusterNode): string {
  return node.addresses[0].includes(':') ? '::1' : '127.0.0.1';
}

/** The port of the API server: the user's flag `secure-port` takes precedence over `bindPort`. */
export function securePort(node: ClusterNode): number {
  return portArg(node.apiServer.extraArgs, 'secure-port', node.apiServer.bindPort, PORTS.apiServer);
}

/** `host:port` of the node's own API server. */
export function localEndpoint(node: ClusterNode): string {
  return formatHostPort({ host: advertiseAddress(node), port: securePort(node) });
}

/** Whether there is an API server; otherwise all kubelets run standalone. */
export function hasApi({ controlPlaneNodes: nodes }: Pick<Cluster, 'controlPlaneNodes'>): boolean {
  return nodes.length > 0;
}

/** The API endpoint for clients: the load balancer, or the only control-plane node. */
export function apiPlace({ endpoint, controlPlaneNodes: [node] }: Cluster): HostPort {
  if (endpoint) return endpoint;
  if (!node) throw new Error('a cluster without control-plane nodes has no API');
  return { host: advertiseAddress(node), port: securePort(node) };
}

/** The API endpoint for processes on the nodes: the local load balancer if there is one. */
export function machinesPlace(cluster: Cluster): HostPort {
  const [node] = cluster.controlPlaneNodes;
  if (cluster.loadBalancer.type !== 'local' || !node) return apiPlace(cluster);
  return { host: loopback(node), port: PORTS.ownBalancer };
}

/** The API endpoint as `host:port`. */
export function apiEndpoint(cluster: Cluster): string {
  return formatHostPort(apiPlace(cluster));
}

export function apiServerUrl(cluster: Cluster): string {
  return `https://${apiEndpoint(cluster)}`;
}

export function clientURL(host: string): string {
  return `https://${formatHostPort({ host, port: PORTS.etcdClient })}`;
}

/** The URL at which an API server on the node `from` connects to this etcd member. */
export function etcdClientURL(member: ClusterNode, from: ClusterNode): string {
  const host = member === from ? loopback(member) : advertiseAddress(member);
  return argValue(member.etcd.extraArgs, 'advertise-client-urls') ?? clientURL(host);
}

/**
 * The address of etcd's metrics for probes (kubeadm: GetEtcdProbeEndpoint): its first URL, with loopback instead of a wildcard.
 */
export function etcdProbe(node: ClusterNode) {
  const [first = ''] = argValue(node.etcd.extraArgs, 'listen-metrics-urls')?.split(',') ?? [];
  const url = parseEtcdUrl(first);
  if (!url) return { host: loopback(node), port: PORTS.etcdMetrics, scheme: 'HTTP' };
  const scheme = url.scheme === 'https' ? 'HTTPS' : 'HTTP';
  return { host: localAddress(url.host), port: url.port ?? PORTS.etcdMetrics, scheme };
}

/** The address on which a component listens: null = all addresses. */
export function bindAddress(args: readonly ExtraArg[], fallback: string | null): string | null {
  const value = argValue(args, 'bind-address');
  if (value === undefined) return fallback;
  // null means that the user has removed the flag, and the component then listens on all addresses
  return value === null || isWildcard(value) ? null : value;
}

/** `periodSeconds` of the startup probes: short, because a rollout waits for the pod to become ready. */
const STARTUP_PERIOD_SECONDS = 2;

/**
 * The values that all control-plane manifests share, mostly for their probes. Probes use the name of the container port since
 * 1.34 (kubernetes/kubernetes#132776).
 */
export function probeView(cluster: Cluster, host: string | null, port: number): Omit<PodView, 'image'> {
  const isPortNamed = minorFacts(cluster.version.minor).probePort === 'named';
  return {
    probeHost: host,
    probePort: isPortNamed ? 'probe-port' : port,
    portNumber: port,
    isPortNamed,
    startupFailures: Math.ceil(cluster.healthCheckSeconds / STARTUP_PERIOD_SECONDS),
    leastPrivilege: cluster.leastPrivilege,
    isPortLow: port < 1024,
  };
}

// fields of the cluster file that the `ViewSources` of several views refer to
export const VERSION: SpecPath = ['spec', 'kubernetesVersion'];
export const ADDRESS: SpecPath = ['node', 'addresses', 0];
export const LEAST_PRIVILEGE: SpecPath = ['spec', 'leastPrivilege'];
export const TIMEOUT: SpecPath = ['spec', 'timeouts', 'controlPlaneComponentHealthCheck'];
export const COMPONENT_IMAGE: readonly SpecPath[] = [['spec', 'imageRepository'], VERSION];

/** A directory of the host that is mounted read-only at the same path. */
export interface HostDir {
  readonly name: string;
  readonly path: string;
}

/** Names of volumes in the templates. */
const TEMPLATE_VOLUME_NAMES = ['ca-certs', 'k8s-certs', 'kubeconfig', 'flexvolume-dir', 'policy', 'audit-log'];

/** Directories with CA certificates without duplicates, named by path as in kubeadm: `/etc/pki/tls` → `etc-pki-tls`. */
export function caCertDirs(cluster: Cluster): readonly HostDir[] {
  const paths = [...new Set(cluster.hostCACertDirs.map(normalPath))].filter(
    (path) => path !== SSL_CERTS && path !== PKI,
  );

  const names = new Set(TEMPLATE_VOLUME_NAMES);
  return paths.map((path) => {
    const plain = path.slice(1).replaceAll('/', '-');
    const isValidAndUnused = isDnsLabel(plain) && !names.has(plain);
    const name = isValidAndUnused ? plain : `dir-${sha256(path).slice(0, 12)}`;
    names.add(name);
    return { name, path };
  });
}

/**
 * The directories with certificates for an external etcd that need an additional mount, without nested ones (kubeadm:
 * getEtcdCertVolumes).
 */
export function etcdCertDirs(cluster: Cluster): readonly HostDir[] {
  if (cluster.etcd.kind === 'local') return [];

  const { caFile, certFile, keyFile } = cluster.etcd;
  const mounted = [SSL_CERTS, PKI, ...cluster.hostCACertDirs.map(normalPath)];
  const dirs = [...new Set([caFile, certFile, keyFile].filter(Boolean).map((file) => dirname(normalPath(file))))]
    .filter((dir) => !mounted.some((outer) => isWithin(dir, outer)))
    .sort();
  const outermost = dirs.filter((dir) => !dirs.some((outer) => outer !== dir && isWithin(dir, outer)));
  return outermost.map((path, i) => ({ name: `etcd-certs-${i}`, path }));
}

/** Whether `path` is `dir` or is below it. */
export function isWithin(path: string, dir: string): boolean {
  return path.startsWith(dir) && (dir === '/' || path.length === dir.length || path[dir.length] === '/');
}

/** Removes `..`, duplicate slashes and a trailing slash from a path. */
export function normalPath(path: string): string {
  // a shortcut for paths that are normal already, because this runs for every path and mount
  if (/^(?:\/[^/.][^/]*)+$/.test(path)) return path;
  return normalize(path).replace(/(?<=.)\/$/, '');
}

/**
 * The path of a field from which a value is computed. Its first item says where it starts: `metadata` or `spec` of the cluster
 * file, `node` for the node's entry in `spec.nodes`, or `block` for the node's merged component settings.
 */
export type SpecPath = readonly ['metadata' | 'spec' | 'node' | 'block', ...Segment[]];

/** A field, or several of which the first one that is set applies. */
export type FieldSource = SpecPath | { readonly firstOf: readonly SpecPath[] };

/** The fields from which each name in a view is computed, for `explain`. */
export type ViewSources<View> = { readonly [Name in keyof View]: readonly FieldSource[] };

/** The places of the fields that determine a value on this node. Fields that are not set are ignored. */
export function locateSources(
  cluster: Cluster,
  node: ClusterNode,
  sources: readonly FieldSource[],
): readonly Located[] {
  const locateIfSet = (path: SpecPath): readonly Located[] => {
    const [root, full] = fieldOf(cluster, node, path);
    return at(root, full) ? [locate(root, full)] : [];
  };

  const places = sources.flatMap((source) =>
    'firstOf' in source ? source.firstOf.flatMap(locateIfSet).slice(0, 1) : locateIfSet(source),
  );
  return [...new Map(places.map((located) => [located.path, located])).values()];
}

/** The place where the first of these fields could be set. */
export function locateUnset(
  cluster: Cluster,
  node: ClusterNode,
  [source]: readonly FieldSource[],
): Located | undefined {
  if (!source) return undefined;

  const path = 'firstOf' in source ? source.firstOf[0] : source;
  return path && locate(...fieldOf(cluster, node, path));
}

function fieldOf(cluster: Cluster, node: ClusterNode, [where, ...path]: SpecPath): [Tree, readonly Segment[]] {
  if (where === 'metadata') return [cluster.metadata, path];
  if (where === 'block') return [node.blocks, path];
  return [cluster.spec, where === 'node' ? ['nodes', node.index, ...path] : path];
}

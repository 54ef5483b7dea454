import { checkKubeProxyConfig } from '../../kubernetes/kube-proxy-fields.ts';
import {
  familyOf,
  formatHostPort,
  type HostPort,
  isAddress,
  parseEndpoint,
  unusableAddress,
} from '../../kubernetes/values/addresses.ts';
import { parseDuration } from '../../kubernetes/values/duration.ts';
import { packageVersionProblem, parseVersion, releaseOf } from '../../kubernetes/versions/version.ts';
import { manualPage, suggest } from '../../util/advice.ts';
import { type Diagnostic, describeOrigin, errorAt, warningAt } from '../../util/errors.ts';
import { didYouMean } from '../../util/text.ts';
import { DAY_MS, HOUR_MS } from '../../util/time-units.ts';
import { controlPlaneTrees, isWorker } from '../node-entries.ts';
import { checkAccess } from '../sections/access.ts';
import { checkUserData } from '../sections/user-data.ts';
import {
  asBoolean,
  asList,
  asNumber,
  asObject,
  asStrings,
  asText,
  at,
  locate,
  type MapTree,
  type Tree,
} from '../tree.ts';
import { checkSchedule } from './schedule.ts';

/** Checks of the merged `spec` that involve several fields, except those of nodes and networks. `load.ts` runs them. */

const MAX_CA_DAYS = 36_525;
const MAX_SHUTDOWN_DELAY_MS = 600_000;

/** Combinations of settings that the schema cannot check. */
export function* checkSettings(spec: MapTree): Generator<Diagnostic> {
  yield* checkVersion(spec);
  yield* checkUpgrade(spec);
  yield* checkEndpoint(spec);
  yield* checkLoadBalancer(spec);
  yield* checkVirtualAddress(spec);
  yield* checkEtcd(spec);
  yield* checkSchedule(spec);
  yield* checkValidity(spec);
  yield* checkNodeLists(spec);
  yield* checkFiles(spec);
  yield* checkCaDirectories(spec);
  yield* checkRoles(spec);
  yield* checkServe(spec);
  yield* checkPackages(spec);
  yield* checkEncryption(spec);
  yield* checkPodSecurity(spec);
  yield* checkProxy(spec);
  yield* checkAccess(spec);
  yield* checkUserData(spec);
}

/**
 * Reports a `kubernetesVersion` that looks like the version of a package. Only a warning, because the user's registry may have such tags.
 */
function* checkVersion(spec: MapTree): Generator<Diagnostic> {
  const tree = at(spec, ['kubernetesVersion']);
  const problem = packageVersionProblem(asText(tree) ?? '');
  if (problem) yield warningAt(tree, problem.error, problem.hint);
}

/** Components can emulate an older minor version. Kubernetes supports and tests this only for the previous one. */
function* checkUpgrade(spec: MapTree): Generator<Diagnostic> {
  const [fromTree, soak, since] = ['from', 'soak', 'since'].map((name) => at(spec, ['upgrade', name]));
  if (!fromTree) return;
  // If an option sets `from`, bootstrap has added it for an upgrade that only the nodes know about. The file is not to blame
  // then, so this error and the warning about `finished` are skipped.
  if (soak && !since && fromTree.origin.kind !== 'option')
    yield errorAt(soak, 'has no effect: spec.upgrade.since is missing', 'set it to the start time of the upgrade');

  const from = parseVersion(asText(fromTree) ?? '');
  const to = parseVersion(asText(at(spec, ['kubernetesVersion'])) ?? '');
  if ('error' in from || 'error' in to) return;

  const finished = at(spec, ['upgrade', 'finished']);
  if (releaseOf(asText(finished) ?? '')?.minor === to.minor && fromTree.origin.kind !== 'option') {
    const hint = `to finish the upgrade, remove that field at ${describeOrigin(fromTree.origin)}`;
    yield warningAt(finished, 'has no effect while spec.upgrade.from is set', hint);
  }
  if (from.minor === to.minor - 1) return;

  const message = `the minor version of ${from.text} is not the one before ${to.text}, the kubernetesVersion`;
  const hint =
    from.minor === to.minor
      ? 'to undo the upgrade, remove this field too'
      : `restore kubernetesVersion, then run ${suggest('bootstrap upgrade --finish')} or ${suggest('bootstrap upgrade --undo')} first`;
  yield errorAt(fromTree, message, hint);
}

function* checkEndpoint(spec: MapTree): Generator<Diagnostic> {
  const nodes = controlPlaneTrees(spec);
  const tree = at(spec, ['controlPlaneEndpoint']);
  if (!tree) {
    if (nodes.length < 2 || asText(at(spec, ['loadBalancer', 'type'])) === 'local') return;
    const message = `spec.controlPlaneEndpoint is missing: ${nodes.length} nodes need one shared address`;
    const place = { path: '', origin: locate(spec, ['nodes']).origin };
    yield errorAt(place, message, 'set it to the name or address of your load balancer, host[:port]');
    return;
  }

  const endpoint = parseEndpoint(asText(tree) ?? '', 6443);
  if ('error' in endpoint) return;

  const unusable = isAddress(endpoint.host) ? unusableAddress(endpoint.host) : undefined;
  // a loopback address is correct if every node has its own load balancer
  const report = unusable?.includes('loopback') ? warningAt : errorAt;
  if (unusable) yield report(tree, `${JSON.stringify(asText(tree))} is ${unusable}: other machines cannot use it`);

  const owner = ownerOf(nodes, endpoint.host);
  if (!owner || nodes.length < 2) return;

  const message = `is the address of ${owner.path}: when that node is down, the API is unavailable`;
  yield warningAt(tree, message, 'use a load balancer or a DNS name');
}

function ownerOf(nodes: readonly Tree[], address: string): Tree | undefined {
  return nodes.find((node) => asStrings(at(node, ['addresses'])).includes(address));
}

function* checkLoadBalancer(spec: MapTree): Generator<Diagnostic> {
  const [type, bgp, delay] = ['type', 'bgp', 'shutdownDelay'].map((name) => at(spec, ['loadBalancer', name]));
  const kind = asText(type);
  if ((parseDuration(asText(delay) ?? '') ?? 0) > MAX_SHUTDOWN_DELAY_MS)
    yield errorAt(delay, 'is longer than the maximum of 10 minutes', 'shorten the interval of the health check');
  if (bgp && kind !== 'kube-vip')
    yield errorAt(bgp, 'has no effect: only kube-vip supports BGP', 'add `type: kube-vip`');

  const services = at(spec, ['loadBalancer', 'services']);
  if (asBoolean(services) && kind !== 'kube-vip')
    yield errorAt(
      services,
      'needs `type: kube-vip`',
      `with other types, install MetalLB as a chart (${manualPage('docs/guides/addons.md')})`,
    );
}

/**
 * kube-vip and keepalived assign an address to a machine. kube-vip does not translate ports, so the port must be that of the API
 * server. keepalived is combined with HAProxy, which needs its own port.
 */
function* checkVirtualAddress(spec: MapTree): Generator<Diagnostic> {
  const type = at(spec, ['loadBalancer', 'type']);
  const kind = asText(type);
  if (kind !== 'kube-vip' && kind !== 'haproxy-keepalived') return;

  const holder = kind === 'kube-vip' ? kind : 'keepalived';
  const tree = at(spec, ['controlPlaneEndpoint']);
  if (!tree) {
    yield errorAt(type, `${holder} needs an address: spec.controlPlaneEndpoint is missing`);
    return;
  }

  const bindPort = asNumber(at(spec, ['apiServer', 'bindPort'])) ?? 6443;
  const endpoint = parseEndpoint(asText(tree) ?? '', bindPort);
  if ('error' in endpoint) return;
  const { host, port } = endpoint;
  if (!isAddress(host)) {
    const hint = 'use the address that the name should resolve to';
    yield errorAt(tree, `${holder} needs an IP address, not a name`, hint);
    return;
  }

  const owner = ownerOf(asList(at(spec, ['nodes'])), host);
  if (owner) yield errorAt(tree, `is the address of ${owner.path}: ${holder} needs an unused one`);

  const bgp = at(spec, ['loadBalancer', 'bgp']);
  if (bgp) yield* checkBgp(spec, bgp, host);
  if (kind === 'haproxy-keepalived') yield* checkHaproxy(spec, tree, endpoint, bindPort);
  else if (port !== bindPort)
    yield errorAt(tree, `port ${port} must be that of the API servers (${bindPort}) with kube-vip`);
}

function* checkBgp(spec: MapTree, bgp: Tree, host: string): Generator<Diagnostic> {
  // RFC 6286: router IDs have 32 bits; the IPv4 address of each node is used
  yield* nodesWithout(spec, 4, 'has no IPv4 address, which BGP needs as the router ID');

  // kube-vip announces to a router only addresses of the family of their connection (pkg/bgp/peers.go)
  const routers = asList(at(bgp, ['peers'])).flatMap((peer) => at(peer, ['address']) ?? []);
  const ofOtherFamily = routers.filter((router) => familyOf(asText(router) ?? '') !== familyOf(host));

  const family = `IPv${familyOf(host)}`;
  const message = `is not an ${family} address: kube-vip would not announce ${host} to this router`;
  const report = ofOtherFamily.length === routers.length ? errorAt : warningAt;
  for (const router of ofOtherFamily) yield report(router, message, `use the router's ${family} address`);
}

/** Reports each control-plane node that has no address of this IP family. */
function* nodesWithout(spec: MapTree, family: 4 | 6, message: string): Generator<Diagnostic> {
  for (const node of controlPlaneTrees(spec)) {
    const hasAddress = asStrings(at(node, ['addresses'])).some((address) => familyOf(address) === family);
    if (!hasAddress) yield errorAt({ path: `${node.path}.addresses`, origin: node.origin }, message);
  }
}

function* checkHaproxy(spec: MapTree, tree: Tree, { host, port }: HostPort, bindPort: number): Generator<Diagnostic> {
  const hint = `use ${formatHostPort({ host, port: bindPort === 8443 ? 6443 : 8443 })}`;
  const inUse = `port ${port} is in use: the API servers on the same machines listen on it, so HAProxy cannot`;
  const privileged = `port ${port} is privileged: HAProxy does not run as root and cannot listen on it`;
  if (port === bindPort) yield errorAt(tree, inUse, hint);
  if (port < 1024) yield errorAt(tree, privileged, hint);

  const family = familyOf(host);
  const message = `has no IPv${family} address, but the address that keepalived assigns is IPv${family}`;
  yield* nodesWithout(spec, family, message);
}

function* checkEtcd(spec: MapTree): Generator<Diagnostic> {
  const recipients = at(spec, ['etcd', 'backup', 'recipients']);
  if (recipients && !at(spec, ['etcd', 'backup', 's3']))
    yield errorAt(recipients, 'has no effect: only uploaded snapshots are encrypted', 'add spec.etcd.backup.s3');

  const external = at(spec, ['etcd', 'external']);
  if (!external) return;

  const commonLocal = at(spec, ['etcd', 'local']);
  const backup = at(spec, ['etcd', 'backup']);
  if (commonLocal)
    yield errorAt(commonLocal, 'conflicts with spec.etcd.external', 'etcd is either local or external: remove one');
  if (backup) {
    const why = 'control-plane nodes take snapshots only of their own etcd members';
    const hint = 'remove it, and take snapshots on the machines of the external etcd';
    yield errorAt(backup, `conflicts with spec.etcd.external: ${why}`, hint);
  }

  for (const node of controlPlaneTrees(spec)) {
    const local = at(node, ['etcd', 'local']);
    if (local) yield errorAt(local, 'has no effect: etcd is external');
  }

  yield* checkExternalEtcdTls(external);
}

function* checkExternalEtcdTls(external: Tree): Generator<Diagnostic> {
  const [ca, cert, key] = ['caFile', 'certFile', 'keyFile'].map((name) => at(external, [name]));
  if (Boolean(cert) !== Boolean(key))
    yield errorAt(external, `"${cert ? 'keyFile' : 'certFile'}" is missing: a client certificate needs its key`);

  const endpoints = asList(at(external, ['endpoints']));
  for (const tree of endpoints) {
    if (asText(tree)?.startsWith('http://') && (ca || cert || key))
      yield errorAt(tree, 'uses http, but certificates are configured', 'use https://');
  }
  if (endpoints.some((tree) => asText(tree)?.startsWith('https://')) && !ca)
    yield errorAt(external, '"caFile" is missing: the API server needs the CA of an https endpoint');
}

function* checkPackages(spec: MapTree): Generator<Diagnostic> {
  const field = (...path: readonly string[]) => at(spec, ['packages', ...path]);
  const repository = field('repository');
  const key = field('key');
  const kubelet = field('kubelet');
  const containerd = field('containerd');

  if (!key && asText(repository)?.startsWith('http:'))
    yield errorAt(repository, 'uses http: an attacker in the network could replace its key', 'set `key`, or use https');
  if (repository && kubelet) {
    const hint = 'the kubelet is installed from only one of them: remove the other';
    yield errorAt(kubelet, 'conflicts with spec.packages.repository', hint);
  }
  if (key && !repository) yield errorAt(key, 'has no effect without spec.packages.repository');

  const apt = field('containerd', 'aptRepository');
  if (/\/(?:debian|ubuntu)\/*$/.test(asText(apt) ?? ''))
    yield errorAt(apt, 'ends with a distribution', 'remove that part: each machine adds its own');
  if (asText(apt)?.startsWith('http:'))
    yield warningAt(apt, 'uses http: an attacker in the network could replace its key', 'use https');

  const source = field('containerd', 'source');
  const sum = field('containerd', 'sha256');
  if (Boolean(source) !== Boolean(sum))
    yield errorAt(containerd, `"${source ? 'sha256' : 'source'}" is missing: one needs the other`);
}

function* checkEncryption(spec: MapTree): Generator<Diagnostic> {
  const encryption = at(spec, ['encryption']);
  const provider = asText(at(encryption, ['provider']));
  const kms = at(encryption, ['kms']);
  if (encryption?.kind === 'map' && !at(encryption, ['provider'])) yield errorAt(encryption, '"provider" is missing');
  if (!encryption || provider === undefined) return;

  if (provider === 'kms' && !kms)
    yield errorAt(encryption, '"kms" is missing: set the name and endpoint of the plugin');
  if (provider !== 'kms' && kms) yield errorAt(kms, `has no effect with provider ${provider}`);

  for (const tree of [spec, ...controlPlaneTrees(spec)]) {
    const userConfig = at(tree, ['apiServer', 'extraArgs', 'encryption-provider-config']);
    const hint =
      'remove spec.encryption from the cluster file and its profiles: migrating from your own encryption configuration is not supported yet';
    if (userConfig) yield errorAt(userConfig, 'conflicts with spec.encryption, which generates this file', hint);
  }
}

function* checkPodSecurity(spec: MapTree): Generator<Diagnostic> {
  const level = at(spec, ['podSecurity']);
  const file = at(spec, ['apiServer', 'extraArgs', 'admission-control-config-file']);
  if (!level || !file || !asText(file)) return;
  yield warningAt(
    level,
    `has no effect: the admission configuration at ${describeOrigin(file.origin)} decides`,
    'remove it',
  );
}

function* checkValidity(spec: MapTree): Generator<Diagnostic> {
  const caTree = at(spec, ['pki', 'caValidity']);
  const certTree = at(spec, ['pki', 'certValidity']);
  const caMs = parseDuration(asText(caTree) ?? '');
  const certMs = parseDuration(asText(certTree) ?? '');
  if (caMs === undefined || certMs === undefined) return;

  const caText = asText(caTree);
  const certText = asText(certTree);
  const longer = `certificates would be valid for ${certText}, longer than the CA that signs them (${caText})`;
  const days = Math.round(caMs / DAY_MS);
  // if certValidity is only the default, the error points to the field that the user has set
  if (certMs > caMs) yield errorAt(certTree?.origin.kind === 'default' ? caTree : certTree, longer);
  else if (days > MAX_CA_DAYS) yield errorAt(caTree, `is ${days} days, longer than the maximum of 100 years`);
  else if (certMs < HOUR_MS)
    yield errorAt(certTree, `${certText} is too short to renew certificates in time; use 1h or more`);
}

const nodeNames = (spec: MapTree): readonly string[] =>
  asList(at(spec, ['nodes'])).flatMap((node) => asText(at(node, ['name'])) ?? []);

/** Checks the node names in `patches`, `files` and `staticPods`. */
function* checkNodeLists(spec: MapTree): Generator<Diagnostic> {
  const names = nodeNames(spec);
  const entries = ['patches', 'files', 'staticPods'].flatMap((key) => asList(at(spec, [key])));
  for (const tree of entries.flatMap((entry) => [at(entry, ['nodes']), at(entry, ['stopped'])]).flatMap(asList)) {
    const name = asText(tree) ?? '';
    const hint = didYouMean(name, names) ?? `nodes: ${names.join(', ')}`;
    if (!names.includes(name)) yield errorAt(tree, `node ${JSON.stringify(name)} does not exist`, hint);
  }
}

function reportUsedPath(place: Tree, { path, origin }: Tree): Diagnostic {
  const message = `${asText(place) ?? ''} is already used by ${path}`;
  if (origin.kind !== 'profile') return errorAt(place, message);
  const hint = 'use a different path, or write `files: {replace: […]}` with all files that you need';
  return errorAt(place, `${message} of profile "${origin.profile}" (${describeOrigin(origin)})`, hint);
}

/** Reports paths that are used twice on the same node. */
function* checkFiles(spec: MapTree): Generator<Diagnostic> {
  const names = nodeNames(spec);
  const seen = new Map<string, Tree>();
  for (const file of asList(at(spec, ['files']))) {
    const path = asText(at(file, ['path'])) ?? '';
    const list = at(file, ['nodes']);
    const keys = (list ? asStrings(list) : names).map((node) => `${node}:${path}`);
    const earlier = keys.map((key) => seen.get(key)).find(Boolean);
    if (earlier) yield reportUsedPath(at(file, ['path']) ?? file, earlier);
    for (const key of keys) if (!seen.has(key)) seen.set(key, file);
  }
}

/** Rejects /, /etc and everything in /etc/kubernetes, which contain other files than CA certificates. */
function* checkCaDirectories(spec: MapTree): Generator<Diagnostic> {
  for (const tree of asList(at(spec, ['hostCACertDirs']))) {
    const path = asText(tree) ?? '';
    if (/^\/(?:etc(?:\/kubernetes(?:\/.*)?)?)?$/.test(path))
      yield errorAt(tree, `${path} is not a directory of CA certificates`);
  }
}

/** `spec.proxy.config`: names, types and values. An unknown name is only a warning: a newer kube-proxy may have the field. */
function* checkProxy(spec: MapTree): Generator<Diagnostic> {
  const config = ['proxy', 'config'];
  const reserved = ['apiVersion', 'kind'].flatMap((key) => at(spec, [...config, key]) ?? []);
  for (const tree of reserved) yield errorAt(tree, 'is set by bootstrap', 'remove it');

  const minor = releaseOf(asText(at(spec, ['kubernetesVersion'])) ?? '')?.minor ?? 0;
  for (const { path, severity, isUnknown, message, hint } of checkKubeProxyConfig(asObject(at(spec, config)), minor)) {
    const report = isUnknown || severity === 'warning' ? warningAt : errorAt;
    yield report(locate(spec, [...config, ...path]), message, hint);
  }
}

/** Settings that have no effect on workers, or in a cluster without control-plane nodes. */
function* checkRoles(spec: MapTree): Generator<Diagnostic> {
  const workers = asList(at(spec, ['nodes'])).filter(isWorker);
  for (const block of ['apiServer', 'controllerManager', 'scheduler', 'etcd']) {
    const message = 'has no effect: a node with "role: worker" runs no control plane components';
    for (const tree of workers.flatMap((node) => at(node, [block]) ?? [])) yield errorAt(tree, message, 'remove it');
  }

  const endpoint = at(spec, ['controlPlaneEndpoint']);
  if (!endpoint || !workers.length || controlPlaneTrees(spec).length) return;
  const message = 'has no effect: all nodes have "role: worker", so the cluster has no API server';
  yield errorAt(endpoint, message, 'remove it, or add control-plane nodes');
}

/** Static pods by URL need a server, and a reasonable polling interval. */
function* checkServe(spec: MapTree): Generator<Diagnostic> {
  const serve = at(spec, ['serve']);
  for (const entry of asList(at(spec, ['staticPods']))) {
    const via = at(entry, ['via']);
    const hint = 'add `serve: {endpoint: pods.example.com:8443}`';
    if (!serve && asText(via) === 'http')
      yield errorAt(via, `needs spec.serve, the address of ${suggest('bootstrap serve')}`, hint);
  }

  const frequency = at(serve, ['httpCheckFrequency']);
  // the kubelet treats 0 as the default; polling more than once a second would overload it
  if ((parseDuration(asText(frequency) ?? '') ?? 1000) < 1000)
    yield errorAt(frequency, `${asText(frequency)} is too frequent`, 'use 1s or more; the default is 20s');
}

import { posix } from 'node:path';
import { containerOf, parseManifest } from '../../kubernetes/api/manifest.ts';
import { type Flag, flagsIn, lastFlag, wordsOf } from '../../kubernetes/flags/command-line.ts';
import { isLoopback, isWildcard, localAddress, parseEtcdUrl } from '../../kubernetes/values/addresses.ts';
import { parseDuration } from '../../kubernetes/values/duration.ts';
import { listAt, textAt } from '../../util/json.ts';
import { type Mount, mountsOf, onHost } from '../check/mounts.ts';
import { PORTS, type PodComponent } from '../layout.ts';

/**
 * Reads facts about a control-plane process from its manifest, such as flags, addresses and directories. It also works for manifests
 * that bootstrap has not rendered.
 */

/** A static pod manifest: a rendered one, or one from a node, from any source. */
export interface ManifestText {
  readonly path: string;
  readonly text: string;
}

export function fileTexts(paths: readonly string[], found: ReadonlyMap<string, Buffer>): readonly ManifestText[] {
  return paths.flatMap((path) => {
    const content = found.get(path);
    return content ? [{ path, text: content.toString() }] : [];
  });
}

export interface Process {
  /** With tag or digest; '' if the manifest has none. */
  readonly image: string;
  readonly flags: readonly Flag[];
  readonly env: ReadonlyMap<string, string>;
  readonly mounts: readonly Mount[];
}

export function manifestFor(manifests: readonly ManifestText[], component: PodComponent): ManifestText | undefined {
  return manifests.find(({ path }) => posix.basename(path).replace(/\.(ya?ml|json)$/, '') === component);
}

/** The process that a manifest defines, or why it is unknown. */
export function processOf(text: string, component: PodComponent): Process | string {
  const pod = parseManifest(text);
  if (typeof pod === 'string') return `the manifest ${pod}`;
  const container = containerOf(pod, component);
  if (!container) return 'the manifest has no container';

  const words = wordsOf(container);
  const namesComponent = words.some((word) => typeof word === 'string' && posix.basename(word) === component);
  // without `command`, the container runs the image's entry point, which is assumed to be the component
  if (listAt(container, 'command').length && !namesComponent) return `its command does not start ${component}`;

  const env = listAt(container, 'env').map((entry) => [textAt(entry, 'name'), textAt(entry, 'value')] as const);
  return {
    image: textAt(container, 'image'),
    flags: flagsIn(words),
    // etcd ignores empty variables
    env: new Map(env.filter(([, value]) => value)),
    mounts: mountsOf({ data: pod, component }),
  };
}

/**
 * Seconds for which the API server with this manifest still serves requests after the signal to stop, so that load
 * balancers stop using it first; 0 without an API server.
 */
export function shutdownDelay(manifests: readonly ManifestText[]): number {
  const manifest = manifestFor(manifests, 'kube-apiserver');
  if (!manifest) return 0;
  const process = processOf(manifest.text, 'kube-apiserver');
  if (typeof process === 'string') return 0;

  const flag = lastFlag(process.flags, 'shutdown-delay-duration');
  return Math.max(0, parseDuration(flag?.value ?? '') ?? 0) / 1000;
}

/** etcd also reads flags from the environment (`ETCD_NAME`); command-line flags take precedence. */
export function etcdSetting({ flags, env }: Process, name: string): string | undefined {
  const flag = lastFlag(flags, name);
  return flag ? (flag.value ?? 'true') : env.get(`ETCD_${name.replaceAll('-', '_').toUpperCase()}`);
}

/** The data directory of an etcd member on the host (etcd, embed/config.go: `<name>.etcd` by default). */
export function etcdDataDir(process: Process): string {
  const dir = etcdSetting(process, 'data-dir') ?? `/${etcdSetting(process, 'name') ?? 'default'}.etcd`;
  return onHost(process.mounts, dir);
}

/** An address and port that the node itself can connect to. */
export interface Endpoint {
  /** IP address, or `localhost`. */
  readonly address: string;
  readonly port: number;
}

interface ServerEndpoint extends Endpoint {
  /** The name or address that its certificate must be valid for. */
  readonly identity: string;
}

interface EtcdEndpoint extends ServerEndpoint {
  readonly scheme: 'https' | 'http';
  /** The name of the member (--name). */
  readonly member: string;
}

/**
 * The addresses of a node's processes. An address is undefined if the process has no manifest or does not listen, or if its
 * manifest cannot be interpreted. Only the last case has an entry in `reasons`.
 */
export interface NodeEndpoints {
  readonly apiServer: ServerEndpoint | undefined;
  readonly etcd: EtcdEndpoint | undefined;
  /** The address for other members, over TLS. */
  readonly etcdPeer: Endpoint | undefined;
  readonly controllerManager: Endpoint | undefined;
  readonly scheduler: Endpoint | undefined;
  /** Why an address is unknown although there is a manifest. */
  readonly reasons: ReadonlyMap<PodComponent, string>;
}

/** `undefined` = it does not serve; a string = why the address is unknown. */
type Found<T> = T | string | undefined;

/**
 * Reads the addresses of processes from the static pod manifests of a node: rendered ones, or those on the node, from any
 * source. Manifests are identified by file name.
 */
export function nodeEndpoints(manifests: readonly ManifestText[]): NodeEndpoints {
  const reasons = new Map<PodComponent, string>();
  const endpointOf = <T extends Endpoint>(
    component: PodComponent,
    find: (process: Process) => Found<T>,
  ): T | undefined => {
    const manifest = manifestFor(manifests, component);
    if (!manifest) return undefined;

    const process = processOf(manifest.text, component);
    const found = typeof process === 'string' ? process : find(process);
    if (typeof found !== 'string') return found;
    reasons.set(component, found);
    return undefined;
  };

  return {
    apiServer: endpointOf('kube-apiserver', apiServerEndpoint),
    etcd: endpointOf('etcd', etcdEndpoint),
    etcdPeer: endpointOf('etcd', peerEndpoint),
    controllerManager: endpointOf('kube-controller-manager', (process) =>
      secureEndpoint(process, PORTS.controllerManager),
    ),
    scheduler: endpointOf('kube-scheduler', (process) => secureEndpoint(process, PORTS.scheduler)),
    reasons,
  };
}

function secureEndpoint({ flags }: Process, fallback: number): Endpoint | undefined {
  const port = Number(lastFlag(flags, 'secure-port')?.value ?? fallback);
  // 0 = the controller-manager and the scheduler do not serve at all
  return port ? { address: localAddress(lastFlag(flags, 'bind-address')?.value ?? ''), port } : undefined;
}

function apiServerEndpoint(process: Process): ServerEndpoint | undefined {
  const endpoint = secureEndpoint(process, PORTS.apiServer);
  if (!endpoint) return undefined;

  const bound = lastFlag(process.flags, 'bind-address')?.value ?? '';
  const advertised = lastFlag(process.flags, 'advertise-address')?.value ?? '';
  const known = [advertised, bound].find((address) => !isWildcard(address));
  // kubeadm puts this name into each apiserver certificate (cmd/kubeadm/app/util/pkiutil, GetAPIServerAltNames)
  return { ...endpoint, identity: known ?? 'kubernetes' };
}

function etcdEndpoint(process: Process): Found<EtcdEndpoint> {
  const setting = (name: string) => etcdSetting(process, name);
  if (setting('config-file')) return 'its settings are in a file (--config-file)';
  if (setting('enable-grpc-gateway') === 'false')
    return 'its JSON gateway is switched off (--enable-grpc-gateway=false)';

  // with separate URLs for HTTP, the others only support gRPC (etcd 3.5.10 and later)
  const name = setting('listen-client-http-urls') ? 'listen-client-http-urls' : 'listen-client-urls';
  const text = setting(name) ?? 'http://localhost:2379';
  const urls = text.split(',').flatMap((one) => {
    const url = parseEtcdUrl(one);
    return url?.port === undefined ? [] : [{ scheme: url.scheme, host: url.host, port: url.port }];
  });
  const url =
    urls.find(({ host }) => isLoopback(host)) ??
    urls.find(({ host }) => isWildcard(host)) ??
    urls.find(({ host }) => host);
  if (!url) return `--${name}=${text} contains no URL with an address and a port`;

  const address = localAddress(url.host);
  return {
    address,
    port: url.port,
    scheme: url.scheme === 'http' ? 'http' : 'https',
    identity: address,
    member: setting('name') ?? 'default',
  };
}

function peerEndpoint(process: Process): Endpoint | undefined {
  const urls = (etcdSetting(process, 'listen-peer-urls') ?? '').split(',').map(parseEtcdUrl);
  const url = urls.find((each) => each?.scheme === 'https' && each.port !== undefined);
  return url?.port === undefined ? undefined : { address: localAddress(url.host), port: url.port };
}

/** The text after `waiting for` in the progress line during the shutdown delay. */
export const shutdownDelayText = (seconds: number): string =>
  `kube-apiserver: it serves for ${seconds} s more, until load balancers have stopped using it`;

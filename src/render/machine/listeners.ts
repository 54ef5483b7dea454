import { at, locate } from '../../config/tree.ts';
import { type Flag, lastFlag } from '../../kubernetes/flags/command-line.ts';
import { isWildcard, parseEtcdUrl } from '../../kubernetes/values/addresses.ts';
import { parseGoBool } from '../../kubernetes/values/go-values.ts';
import type { Located } from '../../util/errors.ts';
import { below, type JsonMap } from '../../util/json.ts';
import { placeOfFlag } from '../check/place.ts';
import type { DraftPod, NodeInput } from '../context.ts';
import { PORTS } from '../layout.ts';
import type { FlagUse } from '../manifests/flag-use.ts';
import type { StaticPod } from '../static-pods/static-pod.ts';

/**
 * Derives from flags and configurations on which addresses and ports a node's processes listen, for the checks of conflicts and probes.
 */

/** A port on which a process of the node listens. */
export interface Listener {
  /** `etcd (--listen-peer-urls)`. */
  readonly who: string;
  /** Only for a kubelet: the field of its configuration that sets the port. */
  readonly field?: string;
  readonly component: DraftPod['component'] | 'kubelet' | 'kube-proxy' | 'haproxy' | 'static pod';
  /** '' = all addresses. */
  readonly address: string;
  readonly port: number;
  /** Default: TCP. */
  readonly protocol?: StaticPod['ports'][number]['protocol'];
  readonly scheme: 'HTTP' | 'HTTPS';
  readonly at: Located | undefined;
  /** True if the user has set the port, false for a default. */
  readonly isChosen: boolean;
}

const DEFAULT_PORT = {
  'kube-apiserver': PORTS.apiServer,
  'kube-controller-manager': PORTS.controllerManager,
  'kube-scheduler': PORTS.scheduler,
} as const;

const ETCD_URLS = ['listen-client-urls', 'listen-client-http-urls', 'listen-peer-urls', 'listen-metrics-urls'];

/** The ports of a pod's process according to its flags. */
export function podListeners(input: NodeInput, { component, flags }: DraftPod): readonly Listener[] {
  if (component === 'etcd') return ETCD_URLS.flatMap((name) => etcdListeners(input, lastFlag(flags, name)));

  const use = lastFlag(flags, 'secure-port');
  const port = use?.value === undefined ? DEFAULT_PORT[component] : Number(use.value);
  // port 0 disables the server of the controller-manager and the scheduler
  if (!Number.isInteger(port) || port < 1 || port > 65535) return [];

  const address = lastFlag(flags, 'bind-address')?.value ?? '';
  const isChosen =
    use?.by === 'user' ||
    use?.by === 'patch' ||
    (component === 'kube-apiserver' && isSet(input, ['apiServer', 'bindPort']));
  return [
    {
      who: `${component} (--secure-port)`,
      component,
      address: normalizeWildcard(address),
      port,
      scheme: 'HTTPS',
      at: placeOfFlag(input, component, use, 'secure-port'),
      isChosen,
    },
  ];
}

function etcdListeners(input: NodeInput, use: FlagUse | undefined): readonly Listener[] {
  if (!use?.value) return [];
  const place = placeOfFlag(input, 'etcd', use);
  return [...new Set(use.value.split(','))].flatMap((text) => {
    const url = parseEtcdUrl(text);
    if (url?.port === undefined) return [];

    return [
      {
        who: `etcd (--${use.name})`,
        component: 'etcd',
        address: normalizeWildcard(url.host),
        port: url.port,
        scheme: url.scheme === 'https' ? 'HTTPS' : 'HTTP',
        at: place,
        isChosen: use.by !== 'template',
      } as const,
    ];
  });
}

/** `0.0.0.0` is every IPv4 address; `::` and '' are every address of both families. */
function normalizeWildcard(address: string): string {
  if (!isWildcard(address)) return address;
  return address.includes('.') ? '0.0.0.0' : '';
}

/** Whether the kubelet's server is enabled, apart from its health endpoint; flags take precedence over the configuration. */
export function kubeletServes(config: JsonMap, flags: readonly Flag[]): boolean {
  const use = lastFlag(flags, 'enable-server');
  return use ? parseGoBool(use.value ?? 'true') !== false : config['enableServer'] !== false;
}

/** The fields and flags that set the kubelet's ports and addresses. Port 0 disables a server. */
const KUBELET_PORTS = [
  { field: 'port', flag: 'port', defaultPort: PORTS.kubelet, addressField: 'address', defaultAddress: '0.0.0.0' },
  {
    field: 'healthzPort',
    flag: 'healthz-port',
    defaultPort: PORTS.kubeletHealth,
    addressField: 'healthzBindAddress',
    defaultAddress: '127.0.0.1',
  },
  { field: 'readOnlyPort', flag: 'read-only-port', defaultPort: 0, addressField: 'address', defaultAddress: '0.0.0.0' },
] as const;

/** The ports of the kubelet; flags take precedence over the configuration. */
export function kubeletListeners(input: NodeInput, config: JsonMap, flags: readonly FlagUse[]): readonly Listener[] {
  return KUBELET_PORTS.flatMap(({ field, flag, defaultPort, addressField, defaultAddress }) => {
    const use = lastFlag(flags, flag);
    const port = use?.value === undefined ? (below(config, field) ?? defaultPort) : Number(use.value);
    const address = below(config, addressField) ?? defaultAddress;
    if (typeof port !== 'number' || typeof address !== 'string' || !Number.isInteger(port) || port < 1) return [];
    if (field === 'port' && !kubeletServes(config, flags)) return [];

    return {
      who: `kubelet (${field})`,
      field,
      component: 'kubelet',
      address: normalizeWildcard(address),
      port,
      scheme: 'HTTPS',
      at: use?.at ?? locate(input.node.blocks, ['kubelet', 'config', field]),
      isChosen: use !== undefined || isSet(input, ['kubelet', 'config', field]),
    } as const;
  });
}

/** A kube-proxy with default settings, which will run on every node. */
export const PROXY_LISTENERS: readonly Listener[] = [
  { what: 'metrics', port: PORTS.proxyMetrics, address: '127.0.0.1' },
  { what: 'health', port: PORTS.proxyHealth, address: '' },
].map(({ what, port, address }) => ({
  who: `kube-proxy (${what})`,
  component: 'kube-proxy',
  address,
  port,
  scheme: 'HTTP',
  at: undefined,
  isChosen: false,
}));

function isSet({ node }: NodeInput, path: readonly string[]): boolean {
  const found = at(node.blocks, path);
  return found !== undefined && found.origin.kind !== 'default';
}

/** Whether both listen on a common address: the same one, or all addresses of that family. */
export function overlapping(a: string, b: string): boolean {
  if (a === b || a === '' || b === '') return true;
  return (a === '0.0.0.0' && !b.includes(':')) || (b === '0.0.0.0' && !a.includes(':'));
}

/** Whether a connection to this address reaches the listener. */
export function accepts(
  { address, port, scheme }: Listener,
  to: { readonly host: string; readonly port: number | undefined; readonly scheme: string | undefined },
): boolean {
  if (port !== to.port) return false;
  if (to.scheme !== undefined && to.scheme.toUpperCase() !== scheme) return false;

  const isLocal = [address, to.host].every((host) => /^(?:localhost|127\.0\.0\.1|::1)$/.test(host));
  return isLocal || overlapping(address, to.host);
}

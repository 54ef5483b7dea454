import { allNodes, type Cluster, type ClusterNode, hasKubeVip, type KeyAlgorithm } from '../config/cluster.ts';
import { canonicalAddress, isAddress, serviceAddress } from '../kubernetes/values/addresses.ts';
import { kubeletClientOrganization, minorFacts } from '../kubernetes/versions/facts.ts';
import { suggest } from '../util/advice.ts';
import { BootstrapError, type Diagnostic, error } from '../util/errors.ts';
import { didYouMean } from '../util/text.ts';
import { HOUR_MS } from '../util/time-units.ts';
import type { AuthorityName, NodeLeaf } from './pki.ts';
import { type Endpoints, keptEndpoints } from './records/endpoints.ts';

/**
 * Derives from the cluster file which CAs and certificates must exist. It reads and issues nothing: `ensure.ts` does. A "leaf" is a
 * certificate that is not a CA.
 */

export interface DistinguishedName {
  readonly commonName: string;
  readonly organization?: string;
}

export type ExtendedUsage = 'serverAuth' | 'clientAuth';

export interface KeyUsage {
  /** The certificate gets keyEncipherment only if its key is an RSA key (RFC 8813). Existing certificates are kept either way. */
  readonly onlyRsaEnciphers?: true;
}

/** A required CA. Its files are `pki/<path>.crt`, `.key` and, if more CAs are trusted, `<path>-bundle.crt`. */
export interface AuthorityEntry extends KeyUsage {
  readonly name: AuthorityName;
  readonly path: string;
  readonly subject: DistinguishedName;
}

/** What the certificate is used for. */
type LeafUse =
  | { readonly kind: 'admin' }
  | { readonly kind: 'super-admin' }
  | { readonly kind: 'serve' }
  | { readonly kind: 'node'; readonly node: string; readonly leaf: NodeLeaf };

/** A required certificate. Its files are `pki/<path>.crt` and `.key`. */
export interface LeafEntry extends KeyUsage {
  readonly use: LeafUse;
  readonly path: string;
  readonly authority: AuthorityName;
  readonly subject: DistinguishedName;
  readonly usages: readonly ExtendedUsage[];
  /** Sorted, without duplicates. */
  readonly dnsNames: readonly string[];
  /** Canonical, without duplicates. */
  readonly addresses: readonly string[];
  /** A timer on its node prolongs it before it expires, with the key of the CA (spec.pki.extendOnNodes). */
  readonly isExtendable?: true;
}

/** A token with which a node authenticates to `bootstrap serve`. Its file is `pki/<path>`. */
export interface TokenEntry {
  readonly node: string;
  readonly path: string;
}

/** All required files under `pki/`. */
export interface PkiInventory {
  readonly authorities: readonly AuthorityEntry[];
  readonly leaves: readonly LeafEntry[];
  /** One for each node if static pods are served by URL, even for nodes that get none. */
  readonly tokens: readonly TokenEntry[];
  readonly algorithm: KeyAlgorithm;
  readonly serviceAccountAlgorithm: KeyAlgorithm;
  /** Milliseconds. */
  readonly caValidity: number;
  /** Milliseconds. */
  readonly certValidity: number;
}

type LeafSpec = Pick<LeafEntry, 'authority' | 'subject' | 'usages' | 'isExtendable'> & {
  readonly names?: readonly string[];
};

/** The paths of the CAs under `pki/`, without extension. */
export const AUTHORITY_PATHS: Readonly<Record<AuthorityName, string>> = {
  kubernetes: 'ca',
  etcd: 'etcd/ca',
  'front-proxy': 'front-proxy-ca',
};

const authority = (name: AuthorityName, commonName: string): AuthorityEntry => ({
  name,
  path: AUTHORITY_PATHS[name],
  subject: { commonName },
});

/**
 * The CAs, keys and certificates that a cluster needs, with their content. Subjects, usages and names are those of kubeadm
 * (cmd/kubeadm/app/phases/certs, certlist.go and pkiutil). So, like with kubeadm, certificates contain only the first address of a node
 * and the first service subnet of a dual-stack cluster. Without control-plane nodes there is only one CA, which kubelets need to fetch
 * static pods from `bootstrap serve`. It becomes the cluster CA if control-plane nodes are added.
 * @param endpoints endpoints that clients still use; undefined if the endpoint has never changed
 */
export function pkiInventory(cluster: Cluster, endpoints?: Endpoints): PkiInventory {
  const { serve } = cluster;
  const nodes = allNodes(cluster);
  const formerHosts = endpoints ? keptEndpoints(endpoints).map(({ host }) => host) : [];
  const leaves = nodes.flatMap((node) =>
    leavesOfNode(cluster, node, formerHosts).map(([leaf, spec]) =>
      leafEntry({ kind: 'node', node: node.name, leaf }, `nodes/${node.name}/${leaf}`, spec),
    ),
  );

  const usage: KeyUsage = minorFacts(cluster.version.minor).onlyRsaEnciphers ? { onlyRsaEnciphers: true } : {};

  return {
    authorities: authoritiesOf(cluster).map((entry) => ({ ...entry, ...usage })),
    leaves: [
      leafEntry({ kind: 'admin' }, 'admin', ADMIN),
      leafEntry(
        { kind: 'super-admin' },
        'super-admin',
        client('kubernetes', 'kubernetes-super-admin', 'system:masters'),
      ),
      ...(serve ? [leafEntry({ kind: 'serve' }, 'serve', server(serve.endpoint.host))] : []),
      ...leaves,
    ].map((entry) => ({ ...entry, ...usage })),
    tokens: serve ? nodes.map(({ name }) => ({ node: name, path: `nodes/${name}/static-pod-url.token` })) : [],
    algorithm: cluster.pki.algorithm,
    serviceAccountAlgorithm: cluster.pki.serviceAccountAlgorithm,
    caValidity: cluster.pki.caValidityHours * HOUR_MS,
    certValidity: cluster.pki.certValidityHours * HOUR_MS,
  };
}

function authoritiesOf({ controlPlaneNodes: nodes, etcd }: Cluster): readonly AuthorityEntry[] {
  const authorities = [authority('kubernetes', 'kubernetes')];
  if (!nodes.length) return authorities;

  if (etcd.kind === 'local') authorities.push(authority('etcd', 'etcd-ca'));
  authorities.push(authority('front-proxy', 'front-proxy-ca'));
  return authorities;
}

function client(authority: AuthorityName, commonName: string, organization?: string): LeafSpec {
  return { authority, subject: { commonName, ...(organization && { organization }) }, usages: ['clientAuth'] };
}

/** The certificate of `bootstrap serve`, for its address and for localhost. */
function server(host: string): LeafSpec {
  return {
    authority: 'kubernetes',
    subject: { commonName: 'bootstrap-serve' },
    usages: ['serverAuth'],
    names: [host, 'localhost', '127.0.0.1', '::1'],
  };
}

export const ADMIN = client('kubernetes', 'kubernetes-admin', 'kubeadm:cluster-admins');

/** The certificates of a node, with their names. */
export function leavesOfNode(
  cluster: Cluster,
  node: ClusterNode,
  formerHosts: readonly string[] = [],
): readonly (readonly [NodeLeaf, LeafSpec])[] {
  const isExtendable = node.role === 'control-plane' && cluster.pki.extendOnNodes !== undefined;
  return Object.entries(nodeLeaves(cluster, node, formerHosts)).map(([leaf, spec]) => [
    leaf as NodeLeaf,
    isExtendable ? { ...spec, isExtendable } : spec,
  ]);
}

/**
 * Call it for a CA whose key is not in the cluster directory. Returns an error if nodes need that key to extend their
 * certificates.
 */
export function checkExternalCa({ leaves }: PkiInventory, name: AuthorityName, file: string): readonly Diagnostic[] {
  if (!leaves.some(({ authority, isExtendable }) => authority === name && isExtendable)) return [];

  const message = `${file}: spec.pki.extendOnNodes needs the key of the ${name} CA, with which the nodes sign`;
  return [
    error(
      message,
      `keep that key in pki/. Otherwise, first set the field to false, and run ${suggest('bootstrap apply')}; without SSH or nodes, ${suggest('bootstrap render')}`,
    ),
  ];
}

function nodeLeaves(
  cluster: Cluster,
  node: ClusterNode,
  formerHosts: readonly string[],
): Partial<Readonly<Record<NodeLeaf, LeafSpec>>> {
  const kubelet = {
    kubelet: client('kubernetes', `system:node:${node.name}`, 'system:nodes'),
    ...(node.kubelet.serverCertificates && { 'kubelet-server': kubeletServer(node) }),
  };
  // without an API server, no client verifies the kubelet
  if (node.role === 'worker') return cluster.controlPlaneNodes.length ? kubelet : {};

  const { dnsDomain, serviceSubnets } = cluster.networking;
  const [advertise] = node.addresses;
  const etcdNames = ['localhost', node.name, advertise, '127.0.0.1', '::1'];
  const etcdMember: LeafSpec = {
    authority: 'etcd',
    subject: { commonName: node.name },
    usages: ['serverAuth', 'clientAuth'],
  };

  return {
    apiserver: {
      authority: 'kubernetes',
      subject: { commonName: 'kube-apiserver' },
      usages: ['serverAuth'],
      names: [
        'kubernetes',
        'kubernetes.default',
        'kubernetes.default.svc',
        `kubernetes.default.svc.${dnsDomain}`,
        node.name,
        // the address of the Service `kubernetes`
        serviceAddress(serviceSubnets, 1),
        advertise,
        ...customAdvertiseAddress(node),
        ...(cluster.endpoint ? [cluster.endpoint.host] : []),
        ...localBalancerAddresses(cluster),
        ...node.apiServer.certSANs,
        ...formerHosts,
      ],
    },
    'apiserver-kubelet-client': client(
      'kubernetes',
      'kube-apiserver-kubelet-client',
      kubeletClientOrganization(cluster.version),
    ),
    'front-proxy-client': client('front-proxy', 'front-proxy-client'),
    ...(cluster.etcd.kind === 'local' && {
      'apiserver-etcd-client': client('etcd', 'kube-apiserver-etcd-client'),
      'etcd/server': { ...etcdMember, names: [...etcdNames, ...node.etcd.serverCertSANs] },
      'etcd/peer': { ...etcdMember, names: [...etcdNames, ...node.etcd.peerCertSANs] },
      'etcd/healthcheck-client': client('etcd', 'kube-etcd-healthcheck-client'),
    }),
    admin: ADMIN,
    'controller-manager': client('kubernetes', 'system:kube-controller-manager'),
    scheduler: client('kubernetes', 'system:kube-scheduler'),
    ...(hasKubeVip(cluster) && { 'kube-vip': client('kubernetes', kubeVipUser(node)) }),
    ...kubelet,
  };
}

/** The certificate that a kubelet would request from the cluster (pkg/kubelet/certificate/kubelet.go: newGetTemplateFn). */
function kubeletServer({ name, hostname, addresses }: ClusterNode): LeafSpec {
  return {
    authority: 'kubernetes',
    subject: { commonName: `system:node:${name}`, organization: 'system:nodes' },
    usages: ['serverAuth'],
    names: [name, ...(hostname === undefined ? [] : [hostname]), ...addresses],
  };
}

/** Prefix of the kube-vip users; templates/cluster/kube-vip.yaml defines their rights. */
export const KUBE_VIP_USERS = 'bootstrap:kube-vip:';

/**
 * Each machine has its own user. A control-plane node that was removed while it was off still has its files when it starts again, and
 * must not be able to take over the address of the API.
 */
export const kubeVipUser = ({ name, addresses: [address] }: Pick<ClusterNode, 'name' | 'addresses'>): string =>
  `${KUBE_VIP_USERS}${name}@${address}`;

/** With a load balancer on each machine, local clients connect to localhost, and all others to the first node. */
function localBalancerAddresses({ loadBalancer, controlPlaneNodes: [first] }: Cluster): readonly string[] {
  return loadBalancer.type === 'local' && first ? ['127.0.0.1', '::1', first.addresses[0]] : [];
}

/** The address of the user's own `--advertise-address`, which pods then use instead of the first address of the node. */
function customAdvertiseAddress({ apiServer }: ClusterNode): readonly string[] {
  const values = apiServer.extraArgs.find(({ name }) => name === 'advertise-address')?.values ?? [];
  return values.slice(-1).filter(isAddress);
}

function leafEntry(use: LeafUse, path: string, { names = [], ...spec }: LeafSpec): LeafEntry {
  const addresses = new Set<string>();
  const dnsNames = new Set<string>();
  for (const name of names) {
    const address = canonicalAddress(name);
    if (address === undefined) dnsNames.add(name);
    else addresses.add(address);
  }
  return { use, path, ...spec, dnsNames: [...dnsNames].sort(), addresses: [...addresses] };
}

/**
 * The name of a certificate. It is the same on every node: `apiserver` or `etcd/server`; others are `admin`, `super-admin` and
 * `serve`.
 */
export function leafName({ use }: LeafEntry): string {
  return use.kind === 'node' ? use.leaf : use.kind;
}

/** The node of the certificate; undefined for certificates of the cluster directory itself. */
export function leafNode({ use }: LeafEntry): string | undefined {
  return use.kind === 'node' ? use.node : undefined;
}

/**
 * Selects certificates, in the order of the inventory.
 * @param names names as in `certs list`, for all nodes, or of one certificate: `cp1/apiserver`, `pki/nodes/cp1/apiserver.crt`.
 * Empty selects all
 * @param nodes only certificates of these nodes; undefined selects all nodes and the cluster directory itself
 * @throws BootstrapError `usage` for an unknown name, with the most similar one
 */
export function selectLeaves(
  inventory: PkiInventory,
  names: readonly string[],
  nodes?: ReadonlySet<string>,
): readonly LeafEntry[] {
  const { leaves } = inventory;
  const inNodes = (entry: LeafEntry) => nodes === undefined || nodes.has(leafNode(entry) ?? '');
  const named = names.flatMap((given) => {
    const name = given.replace(/^(\.\/)?pki\//, '').replace(/\.(crt|key)$/, '');
    const withName = leaves.filter((entry) => namesOf(entry).includes(name));
    if (!withName.length) {
      const hint = hintForUnknown(name, inventory);
      throw new BootstrapError('usage', `unknown certificate ${JSON.stringify(given)}`, { hint });
    }

    const onSelectedNodes = withName.filter(inNodes);
    if (onSelectedNodes.length) return onSelectedNodes;

    const owners = withName.flatMap((entry) => leafNode(entry) ?? []);
    throw new BootstrapError('usage', `${[...(nodes ?? [])].join(', ')} has no certificate ${given}`, {
      hint: `it belongs to ${owners.join(', ') || 'the cluster directory: leave --node out'}`,
    });
  });

  const selected = new Set(names.length ? named : leaves.filter(inNodes));
  return leaves.filter((entry) => selected.has(entry));
}

function namesOf(entry: LeafEntry): readonly string[] {
  return [leafName(entry), entry.path, entry.path.replace(/^nodes\//, '')];
}

function hintForUnknown(name: string, { leaves, authorities }: PkiInventory): string {
  if (name === 'sa' || name === 'service-account')
    return `this is a key: ${suggest('bootstrap certs rotate-sa-key')} replaces it`;

  const ca = authorities.find((entry) => entry.name === name || entry.path === name);
  if (ca) return `this is a CA: ${suggest(`bootstrap certs rotate-ca ${ca.name}`)} replaces it`;

  const all = [...new Set(leaves.map(leafName))];
  return didYouMean(name, [...new Set(leaves.flatMap(namesOf))]) ?? `certificates: ${all.join(', ')}`;
}

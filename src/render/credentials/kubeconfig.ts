import { type Cluster, type ClusterNode, hasKubeVip } from '../../config/cluster.ts';
import { defaultScope, type Issuer } from '../../config/sections/access.ts';
import { readManifest } from '../../kubernetes/api/manifest.ts';
import { formatHostPort, type HostPort, parseEndpoint } from '../../kubernetes/values/addresses.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { kubeVipUser } from '../../pki/inventory.ts';
import type { Authority, KeyPair, NodeLeaf, Pki } from '../../pki/pki.ts';
import { serverTrustOf } from '../../pki/trust/chain.ts';
import type { JsonMap } from '../../util/json.ts';
import { below, listAt, textAt } from '../../util/json.ts';
import type { SecretText } from '../../util/secret.ts';
import { emitYaml } from '../../util/yaml-emit.ts';
import type { RenderContext } from '../context.ts';
import { KUBELET_CLIENT_CERTIFICATE, KUBELET_CLIENT_KEY, KUBELET_KUBECONFIG, KUBERNETES, PKI } from '../layout.ts';
import { KUBE_VIP_KUBECONFIG } from '../load-balancer/kube-vip.ts';
import { argValue } from '../manifests/flag-use.ts';
import { fillAndParse } from '../template/parse.ts';
import { apiPlace, hasApi, localEndpoint, machinesPlace } from '../view/common.ts';

/** Renders the kubeconfigs of a node's processes and of users. */

/** The data of a kubeconfig; authority, certificate and key are paths, or contents in base64. */
interface KubeconfigView {
  readonly authority: string;
  readonly certificate: string;
  readonly clusterName: string;
  readonly context: string;
  readonly embedded: boolean;
  readonly key: string;
  readonly server: string;
  readonly user: string;
}

/** A kubeconfig of a process. It contains file paths, so a renewed certificate restarts nothing. */
export interface ProcessKubeconfig {
  readonly path: string;
  readonly data: JsonMap;
}

/**
 * The kubeconfigs of a node's own processes. On control-plane nodes they use the local API server, like those of kubeadm; on
 * workers, the API endpoint.
 */
export function processKubeconfigs(
  context: RenderContext,
  cluster: Cluster,
  node: ClusterNode,
): readonly ProcessKubeconfig[] {
  const isControlPlaneNode = node.role === 'control-plane';
  if (!isControlPlaneNode && !hasApi(cluster)) return [];

  const server = `https://${isControlPlaneNode ? localEndpoint(node) : formatHostPort(machinesPlace(cluster))}`;
  const make = (path: string, user: string, files: Pick<KubeconfigView, 'authority' | 'certificate' | 'key'>) => ({
    path,
    data: fill(context, cluster, { ...entryNames(cluster, user), ...files, embedded: false, server }),
  });
  const filesOf = (component: string) => ({
    authority: `${PKI}/${component}/ca-bundle.crt`,
    certificate: `${PKI}/${component}/client.crt`,
    key: `${PKI}/${component}/client.key`,
  });

  const kubelet = make(KUBELET_KUBECONFIG, `system:node:${node.name}`, {
    authority: `${PKI}/ca-bundle.crt`,
    certificate: KUBELET_CLIENT_CERTIFICATE,
    key: KUBELET_CLIENT_KEY,
  });
  if (!isControlPlaneNode) return [kubelet];

  return [
    make(`${KUBERNETES}/controller-manager.conf`, 'system:kube-controller-manager', filesOf('controller-manager')),
    kubelet,
    make(`${KUBERNETES}/scheduler.conf`, 'system:kube-scheduler', filesOf('scheduler')),
    // uses the local API server, because the address that kube-vip will hold does not work yet
    ...(hasKubeVip(cluster) ? [make(KUBE_VIP_KUBECONFIG, kubeVipUser(node), filesOf('kube-vip'))] : []),
  ];
}

/**
 * The kubeconfig of a user, without references to files.
 * @param place address of the API
 * @param isOnNode the user entry is named `USER`, as by kubeadm. Otherwise it is `USER@CLUSTER`, to differ from those of other clusters
 * @param ask if set, the certificate and key are not embedded: kubectl gets them by running `bootstrap` with these arguments
 */
export function personKubeconfig(
  context: RenderContext,
  cluster: Cluster,
  user: string,
  authority: Authority,
  pair: KeyPair,
  { place = apiPlace(cluster), ask, isOnNode }: PersonOptions = {},
): string {
  const names = entryNames(cluster, user);
  const entry = isOnNode ? user : names.context;
  const data = fill(context, cluster, {
    ...names,
    user: entry,
    authority: base64(serverTrustOf(authority)),
    certificate: base64(pair.certificate),
    key: base64(pair.key.reveal()),
    embedded: true,
    server: `https://${formatHostPort(place)}`,
  });

  if (!ask) return emitYaml(data);
  return emitYaml({ ...data, users: [{ name: entry, user: { exec: credentialPlugin(ask) } }] });
}

interface PersonOptions {
  readonly place?: HostPort;
  readonly ask?: readonly string[] | undefined;
  readonly isOnNode?: boolean;
}

type Login = Pick<Issuer, 'url' | 'clientId' | 'scopes' | 'ca' | 'prefix'>;

/** The issuers of `spec.access.oidc`, or otherwise those in the user's own AuthenticationConfiguration. */
export function oidcLogins(cluster: Cluster, fileSets: readonly NodeFiles[]): readonly Login[] {
  const [node] = cluster.controlPlaneNodes;
  if (cluster.access.oidc.length || !node) return cluster.access.oidc;

  const path = argValue(node.apiServer.extraArgs, 'authentication-config');
  const file = fileSets.find((each) => each.node === node.name)?.files.find((each) => each.path === path);
  const taken = new Set<string>();
  return listAt(file && readManifest(file.content), 'jwt').map((entry, i) => {
    const username = below(entry, 'claimMappings', 'username');
    const claim = textAt(username, 'claim') || /claims\.(\w+)/.exec(textAt(username, 'expression'))?.[1];
    // the prefix of user names becomes the name of the context. In the user's own file, it may be missing or the same for
    // several issuers, so it gets a default, and a number if needed
    const name = /\w[\w.-]*(?=\W*$)/.exec(textAt(username, 'prefix'))?.[0] ?? 'oidc';
    const prefix = taken.has(name) ? `${name}-${i + 1}:` : `${name}:`;
    taken.add(name);

    return {
      url: textAt(entry, 'issuer', 'url'),
      clientId: textAt(entry, 'issuer', 'audiences', 0),
      scopes: [defaultScope(claim ?? '')],
      ca: textAt(entry, 'issuer', 'certificateAuthority') || undefined,
      prefix,
    };
  });
}

/** A kubeconfig without secrets that logs in with kubelogin. It has a context for each issuer: `oidc@prod`. */
export function oidcKubeconfig(cluster: Cluster, authority: Authority, issuers: readonly Login[]): string {
  const logins = issuers.map(({ url, clientId, scopes, ca, prefix }) => {
    const args = [
      ...['oidc-login', 'get-token', `--oidc-issuer-url=${url}`, `--oidc-client-id=${clientId}`],
      ...scopes.map((scope) => `--oidc-extra-scope=${scope}`),
      ...(ca ? [`--certificate-authority-data=${base64(ca)}`] : []),
    ];
    const installHint = 'Install kubelogin: https://github.com/int128/kubelogin';
    const exec = { ...credentialPlugin(args), command: 'kubectl', installHint };
    // the prefix without its final colon
    return { name: `${prefix.slice(0, -1)}@${cluster.name}`, user: { exec } };
  });

  const server = `https://${formatHostPort(apiPlace(cluster))}`;
  return emitYaml({
    apiVersion: 'v1',
    clusters: [
      { name: cluster.name, cluster: { 'certificate-authority-data': base64(serverTrustOf(authority)), server } },
    ],
    contexts: logins.map(({ name }) => ({ name, context: { cluster: cluster.name, user: name } })),
    'current-context': logins[0]?.name ?? '',
    kind: 'Config',
    users: logins,
  });
}

/** https://kubernetes.io/docs/reference/access-authn-authz/authentication/#client-go-credential-plugins */
function credentialPlugin(args: readonly string[]): JsonMap {
  return {
    apiVersion: 'client.authentication.k8s.io/v1',
    args,
    command: 'bootstrap',
    installHint: 'The keys of this cluster are encrypted: bootstrap, which opens them, must be on your PATH.',
    interactiveMode: 'IfAvailable',
  };
}

/** The server in a kubeconfig. */
export function serverIn(kubeconfig: string): HostPort | undefined {
  const text = /^\s*server: "?https:\/\/([^\s"/]+)/m.exec(kubeconfig)?.[1];
  if (text === undefined) return undefined;

  const endpoint = parseEndpoint(text.toLowerCase(), 443);
  return 'error' in endpoint ? undefined : endpoint;
}

/** A CA that must exist. */
export function authorityOf(pki: Pick<Pki, 'authorities'>, name: 'kubernetes' | 'etcd' | 'front-proxy'): Authority {
  const authority = pki.authorities.get(name);
  if (!authority) throw new Error(`the PKI has no authority "${name}"`);
  return authority;
}

/** A certificate that must exist. */
export function keyPairOf(pki: Pki, node: string, leaf: NodeLeaf): KeyPair {
  const pair = pki.nodes.get(node)?.get(leaf);
  if (!pair) throw new Error(`the PKI has no certificate "${leaf}" for the node "${node}"`);
  return pair;
}

/** The token with which a node authenticates to the static pod server; must exist if there is one. */
export function tokenOf({ serve }: Pick<Pki, 'serve'>, node: string): SecretText {
  const token = serve?.tokens.get(node);
  if (!token) throw new Error(`the PKI has no token for the node "${node}"`);
  return token;
}

/** Uses the same names as kubeadm. */
function entryNames({ name }: Cluster, user: string): Pick<KubeconfigView, 'clusterName' | 'context' | 'user'> {
  return { clusterName: name, context: `${user}@${name}`, user };
}

function fill({ templates }: RenderContext, cluster: Cluster, view: KubeconfigView): JsonMap {
  return fillAndParse({ templates, cluster }, 'kubeconfig.yaml', view);
}

function base64(text: string): string {
  return Buffer.from(text).toString('base64');
}

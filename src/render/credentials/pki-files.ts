import { type Cluster, type ClusterNode, hasKubeVip, runsHaproxy } from '../../config/cluster.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import type { NodeLeaf } from '../../pki/pki.ts';
import { endpointsText } from '../../pki/records/endpoints.ts';
import { providersText } from '../../pki/secrets/encryption.ts';
import { CHAIN, serverTrustOf, withTrustAnchors } from '../../pki/trust/chain.ts';
import { encryptionConfig } from '../api-server/encryption.ts';
import {
  ENCRYPTION_CONFIG,
  ENCRYPTION_PROVIDERS,
  ENDPOINTS_FILE,
  ETCD_PKI,
  HAPROXY_DIR,
  PKI,
  POD_SERVER_BUNDLE,
} from '../layout.ts';
import { ADMIN_KUBECONFIG, type DraftFile, draftFile } from '../node-files.ts';
import { hasApi } from '../view/common.ts';
import { podUrl } from '../view/kubelet.ts';
import { authorityOf, keyPairOf } from './kubeconfig.ts';

/** Which certificates and keys of the `Pki` a node gets, and at which paths. */

/** The trusted cluster CAs and their issuers. It exists only for an intermediate CA. */
export const SERVER_TRUST_FILE = `${PKI}/${CHAIN}`;

/**
 * Sets --root-ca-file, so that pods get the issuers of the cluster CA in kube-root-ca.crt. It is added to `extraArgs` instead of the
 * template, so that it also applies if the user has copied the template.
 */
export function withChainForPods(cluster: Cluster): Cluster {
  const flag = { name: 'root-ca-file', values: [SERVER_TRUST_FILE], at: cluster.spec };
  const controlPlaneNodes = cluster.controlPlaneNodes.map((node) => {
    const { extraArgs } = node.controllerManager;
    if (extraArgs.some(({ name }) => name === flag.name)) return node;
    return { ...node, controllerManager: { ...node.controllerManager, extraArgs: [...extraArgs, flag] } };
  });
  return { ...cluster, controlPlaneNodes };
}

/**
 * The certificates and keys of one node. The key of the cluster CA is on control-plane nodes, because the controller-manager signs with
 * it. They get the keys of the other CAs only to extend their own certificates. A worker only has the certificates of its kubelet.
 */
export function pkiFiles(cluster: Cluster, node: ClusterNode): readonly DraftFile[] {
  const pair = (leaf: NodeLeaf): readonly DraftFile[] => [
    publicFile(`${leafPath(leaf)}.crt`, (pki) => keyPairOf(pki, node.name, leaf).certificate),
    secretFile(`${leafPath(leaf)}.key`, (pki) => keyPairOf(pki, node.name, leaf).key.reveal()),
  ];
  const bundle = (path: string) => publicFile(path, (pki) => authorityOf(pki, 'kubernetes').bundle);
  const client = (component: 'controller-manager' | 'scheduler' | 'kube-vip'): readonly DraftFile[] => [
    ...pair(component),
    bundle(`${PKI}/${component}/ca-bundle.crt`),
  ];

  const keyOfCa = (name: 'etcd' | 'front-proxy'): readonly DraftFile[] =>
    cluster.pki.extendOnNodes
      ? [secretFile(`${PKI}/${AUTHORITY_PATHS[name]}.key`, (pki) => authorityOf(pki, name).key?.reveal())]
      : [];

  const kubelet = [...pair('kubelet'), ...(node.kubelet.serverCertificates ? pair('kubelet-server') : [])];
  const serverCaBundles: DraftFile[] = [];
  if (podUrl(cluster, node)) serverCaBundles.push(bundle(POD_SERVER_BUNDLE));
  if (runsHaproxy(cluster, node))
    serverCaBundles.push(
      publicFile(`${HAPROXY_DIR}/ca-bundle.crt`, (pki) => withTrustAnchors(authorityOf(pki, 'kubernetes').bundle)),
    );

  if (node.role === 'worker')
    return hasApi(cluster) ? [bundle(`${PKI}/ca-bundle.crt`), ...kubelet, ...serverCaBundles] : serverCaBundles;

  return [
    ...authority(`${PKI}/ca`, 'kubernetes'),
    publicFile(SERVER_TRUST_FILE, (pki) => {
      const ca = authorityOf(pki, 'kubernetes');
      return ca.chain && serverTrustOf(ca);
    }),
    secretFile(`${PKI}/ca.key`, (pki) => authorityOf(pki, 'kubernetes').key?.reveal()),
    ...authority(`${PKI}/front-proxy-ca`, 'front-proxy'),
    ...keyOfCa('front-proxy'),
    secretFile(`${PKI}/sa.key`, (pki) => pki.serviceAccount.key.reveal()),
    publicFile(`${PKI}/sa.pub`, (pki) => pki.serviceAccount.publicKeys),
    ...pair('apiserver'),
    // so that `apply` with an older copy of the cluster directory removes no endpoint from the certificates
    publicFile(ENDPOINTS_FILE, ({ endpoints }) => endpoints && endpointsText(endpoints)),
    ...(cluster.encryption.length ? encryptionFiles() : []),
    ...pair('apiserver-kubelet-client'),
    ...pair('front-proxy-client'),
    ...client('controller-manager'),
    ...client('scheduler'),
    ...(hasKubeVip(cluster) ? client('kube-vip') : []),
    ...kubelet,
    ...serverCaBundles,
    ...(cluster.etcd.kind === 'local'
      ? [
          ...authority(`${ETCD_PKI}/ca`, 'etcd'),
          ...keyOfCa('etcd'),
          ...pair('apiserver-etcd-client'),
          ...pair('etcd/server'),
          ...pair('etcd/peer'),
          ...pair('etcd/healthcheck-client'),
        ]
      : []),
  ];
}

const encryptionFiles = (): readonly DraftFile[] => [
  secretFile(ENCRYPTION_CONFIG, ({ encryption }) => encryption && encryptionConfig(encryption)),
  publicFile(ENCRYPTION_PROVIDERS, ({ encryption }) => encryption && providersText(encryption.providers)),
];

/** The path of a certificate and its key on the node, without extension. `admin` is only in a kubeconfig. */
export function leafPath(leaf: NodeLeaf): string {
  if (leaf === 'kubelet-server') return `${PKI}/kubelet/server`;
  return /^(?:controller-manager|scheduler|kube-vip|kubelet)$/.test(leaf) ? `${PKI}/${leaf}/client` : `${PKI}/${leaf}`;
}

/** The file on a node that contains this certificate. */
export const certificatePath = (leaf: NodeLeaf): string =>
  leaf === 'admin' ? ADMIN_KUBECONFIG : `${leafPath(leaf)}.crt`;

/** The certificate that signs, and the bundle of all trusted ones. */
function authority(path: string, name: 'kubernetes' | 'etcd' | 'front-proxy'): readonly DraftFile[] {
  return [
    publicFile(`${path}.crt`, (pki) => authorityOf(pki, name).certificate),
    publicFile(`${path}-bundle.crt`, (pki) => authorityOf(pki, name).bundle),
  ];
}

/** If `content` returns undefined, as for the key of an external CA, the node does not get the file. */
const publicFile = (path: string, content: DraftFile['content']) => draftFile(path, 0o644, content);
const secretFile = (path: string, content: DraftFile['content']) => draftFile(path, 0o600, content, true);

/**
 * Checks that nodes and the API have ("hold") only certificates of the CAs that `pki/` trusts. It does not compare them with the
 * certificates in the directory, so a node may have a newer one, and it does not check whether they have expired.
 */

import type { ReadingApi } from '../../clients/api-client.ts';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import { readManifest } from '../../kubernetes/api/manifest.ts';
import { type ConfigMap, decodeBase64, PATHS } from '../../kubernetes/api/objects.ts';
import { type AuthorityName, NODE_LEAVES } from '../../pki/pki.ts';
import { type ClusterTrust, isRemoved, type Origin, originOf } from '../../pki/trust/retired.ts';
import { certificatesOf } from '../../pki/trust/trust-bundles.ts';
import { type Certificate, isIssuedBy, shareAuthority } from '../../pki/x509/certificate.ts';
import { externalEtcdPaths } from '../../render/credentials/external-etcd.ts';
import { certificatePath } from '../../render/credentials/pki-files.ts';
import { BUNDLES } from '../../render/credentials/trust-paths.ts';
import { ETCD_PKI } from '../../render/layout.ts';
import { argValue } from '../../render/manifests/flag-use.ts';
import { listAt, textAt } from '../../util/json.ts';
import type { NodeState } from '../state/node-state.ts';
import { KUBELET_OWN } from './inventory.ts';

/** A certificate that a node or the API presents or trusts. */
export interface Held {
  /** The path of its file, or the field of its ConfigMap. */
  readonly place: string;
  readonly authority: AuthorityName;
  readonly certificate: Certificate;
}

export type Untrusted = Held & { readonly origin: Exclude<Origin, 'trusted'> };

function authorityOfLeaf(leaf: string): AuthorityName {
  if (leaf.includes('etcd')) return 'etcd';
  return leaf.includes('front-proxy') ? 'front-proxy' : 'kubernetes';
}

/** The CAs and certificates in the files of a node. */
export function heldInFiles(certificatesAt: (path: string) => readonly Certificate[]): readonly Held[] {
  const leaves = [...NODE_LEAVES.map(certificatePath), KUBELET_OWN].map(
    (path) => [authorityOfLeaf(path), path] as const,
  );
  const held = ([authority, place]: (typeof leaves)[number]) =>
    certificatesAt(place).map((certificate) => ({ place, authority, certificate }));
  // a certificate may be followed by its issuers
  return [...BUNDLES.flatMap(held), ...leaves.flatMap((leaf) => held(leaf).slice(0, 1))];
}

/** The certificates that come from no CA that `pki/` trusts. */
export function findUntrusted(held: readonly Held[], trust: ClusterTrust): readonly Untrusted[] {
  return held.flatMap((each) => {
    const { place, authority, certificate } = each;
    const own = trust.get(authority);
    const origin = own ? originOf(certificate, own) : 'trusted';
    if (!own || origin === 'trusted') return [];

    // A kubelet may get its client certificate from the user's own signer, whose CA is in the user's `client-ca-file`. That is
    // assumed if the CA is not a former one of the cluster, does not have the name of a trusted one, and is not among `held`.
    const hasOtherSigner =
      place === KUBELET_OWN &&
      origin === 'foreign' &&
      !own.trusted.some(({ subject }) => subject.equals(certificate.issuer)) &&
      !held.some((ca) => isIssuedBy(certificate, ca.certificate));
    return hasOtherSigner ? [] : [{ ...each, origin }];
  });
}

/** Checks those files of a node that were read. */
export function findUntrustedOnNode(
  { contents, kubeletIdentity }: Pick<NodeState, 'contents' | 'kubeletIdentity'>,
  trust: ClusterTrust,
): readonly Untrusted[] {
  const pemAt = (path: string) => (path === KUBELET_OWN ? kubeletIdentity : String(contents.get(path) ?? ''));
  const held = heldInFiles((path) => certificatesOf(pemAt(path)));
  return findUntrusted(held, trust);
}

/** Like `findUntrustedOnNode`, without the user's files. These may have kubeadm's paths, and `apply` would not repair them. */
export function findUntrustedInRendered(
  state: Pick<NodeState, 'node' | 'contents' | 'kubeletIdentity'>,
  cluster: Cluster,
  trust: ClusterTrust,
): readonly Untrusted[] {
  const files = allNodes(cluster).find(({ name }) => name === state.node)?.files ?? [];
  const ofUser = [...files.map(({ path }) => path), ...externalEtcdPaths(cluster)];
  return findUntrustedOnNode(state, trust).filter(({ place }) => !ofUser.includes(place));
}

export const PEER_CERTIFICATE = `${ETCD_PKI}/peer.crt`;

/**
 * Whether the node's etcd member has a certificate of a CA that a rotation has removed. It can then connect only to members with
 * equally old certificates, and `bootstrap` cannot connect to it.
 */
export const hasOldMember = (untrusted: readonly Untrusted[]): boolean =>
  untrusted.some(({ place, origin }) => place === PEER_CERTIFICATE && isRemoved(origin));

export const AUTHENTICATION = 'extension-apiserver-authentication';
export const AUTHENTICATION_PATH = PATHS.configMaps.named('kube-system', AUTHENTICATION);
export const CLUSTER_INFO_PATH = PATHS.configMaps.named('kube-public', 'cluster-info');

/** The CAs with which aggregated API servers verify clients. Each field has the name of the API servers' flag. */
export const AUTHENTICATION_FIELDS = [
  ['client-ca-file', 'kubernetes'],
  ['requestheader-client-ca-file', 'front-proxy'],
] as const;

export function bundlesInClusterInfo(configMap: ConfigMap | undefined): readonly string[] {
  const clusters = listAt(readManifest(configMap?.data?.['kubeconfig'] ?? ''), 'clusters');
  return clusters.map((each) => decodeBase64(textAt(each, 'cluster', 'certificate-authority-data')));
}

/** Whether a rotation has removed a CA, or may have done so without a record. */
export const hasRotated = (trust: ClusterTrust): boolean =>
  [...trust.values()].some(({ retired, unrecordedUntil }) => retired.length > 0 || unrecordedUntil > 0);

export interface RemovedInApi extends Untrusted {
  /** The name of its ConfigMap. */
  readonly object: typeof AUTHENTICATION | 'cluster-info';
}

/**
 * The removed CAs in those API objects that Kubernetes does not correct. Other CAs in them are the user's.
 * @throws ProbeError
 */
export async function findRemovedInApi(
  api: Pick<ReadingApi, 'get'>,
  cluster: Cluster,
  trust: ClusterTrust,
): Promise<readonly RemovedInApi[]> {
  if (!hasRotated(trust)) return [];

  const [authentication, clusterInfo] = await Promise.all([api.get(AUTHENTICATION_PATH), api.get(CLUSTER_INFO_PATH)]);
  const removedIn = (object: RemovedInApi['object'], place: string, authority: AuthorityName, text = '') => {
    const held = certificatesOf(text).map((certificate) => ({ place, authority, certificate }));
    return findUntrusted(held, trust).flatMap((each) => (isRemoved(each.origin) ? [{ ...each, object }] : []));
  };

  const forAggregation = AUTHENTICATION_FIELDS.flatMap(([field, authority]) =>
    removedIn(AUTHENTICATION, field, authority, authentication?.data?.[field]),
  );
  return [
    ...forAggregation.filter((each) => !isInUserFile(cluster, each)),
    ...removedIn('cluster-info', 'kubeconfig', 'kubernetes', bundlesInClusterInfo(clusterInfo).join('')),
  ];
}

/** Whether the user has set the flag for this field to a file that contains the CA, or may contain it. */
function isInUserFile({ controlPlaneNodes }: Cluster, { place: flag, certificate }: Held): boolean {
  return controlPlaneNodes.some(({ apiServer, files }) => {
    const path = argValue(apiServer.extraArgs, flag);
    if (!path || BUNDLES.some(([, own]) => own === path)) return false;

    const file = files.find((each) => each.path === path);
    return !file || shareAuthority([certificate], certificatesOf(String(file.content)));
  });
}

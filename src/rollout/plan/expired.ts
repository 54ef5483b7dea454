import { certificateName } from '../../health/certificates/inventory.ts';
import { isOnNode } from '../../health/checks/drift.ts';
import type { NodeFacts } from '../../machines/node-facts.ts';
import type { NodeFile, NodeFiles } from '../../node-files/node-files.ts';
import { lifeState } from '../../pki/checks/life.ts';
import { type Certificate, certificatesIn, isIssuedBy } from '../../pki/x509/certificate.ts';
import { ETCD_PKI, KUBELET_CLIENT_CERTIFICATE, PKI } from '../../render/layout.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import type { NodePlan } from './types.ts';

/**
 * Finds the expired certificates on a node, and builds the errors about them. They affect the mode of the rollout
 * (`mode.ts`).
 */

/**
 * Expired certificates on a node, by the node's own clock. Only certificates of the cluster's own CAs count, and only if the CA
 * is still valid.
 */
export type Expired = ReturnType<typeof expiredOn>;

export const NONE_EXPIRED: Expired = { certificates: [], etcd: false, kubelet: undefined, wanted: [] };

export interface ExpiredInput {
  readonly fileSet: NodeFiles;
  readonly facts: Pick<NodeFacts, 'files' | 'clock' | 'extended'>;
  /** Must include the certificate files that differ from the desired ones, as `pathsToRead` does. */
  readonly contents: ReadonlyMap<string, Buffer>;
  /** The client certificate that the kubelet has obtained by renewing its own, as PEM; '' if it has none. */
  readonly kubeletIdentity: string;
}

const ETCD_MEMBER_CERTIFICATES = [`${ETCD_PKI}/server.crt`, `${ETCD_PKI}/peer.crt`];

const TRUST_BUNDLES = { kubernetes: `${PKI}/ca-bundle.crt`, etcd: `${ETCD_PKI}/ca-bundle.crt` };

const certificateFiles = ({ files }: NodeFiles): readonly NodeFile[] =>
  files.filter(({ path, sensitive }) => path.endsWith('.crt') && !sensitive);

const authoritiesIn = (files: readonly NodeFile[]): readonly Certificate[] =>
  files.flatMap(({ content }) => certificatesIn(content.toString())).filter(({ x509 }) => x509.ca);

export function expiredOn({ fileSet, facts, contents, kubeletIdentity }: ExpiredInput) {
  // A node can extend the lifetime of its certificates itself. It then keeps the extended certificate instead of the desired
  // one, so it does not matter if the desired one has expired.
  const isExtended = (file: NodeFile) => facts.extended?.includes(file.path) && isOnNode(file, facts);
  const files = certificateFiles(fileSet).filter((file) => !isExtended(file));
  const expiredAt = expiryReader(files, facts.clock);
  const wanted = files.filter(({ content }) => expiredAt(content) !== undefined).map(({ path }) => path);
  const certificates = files.flatMap(({ path, content }) => {
    if (facts.files.get(path)?.type !== 'file') return [];
    // a file that was not read has the desired content
    const notAfter = expiredAt(contents.get(path) ?? content);
    return notAfter === undefined ? [] : [{ path, notAfter }];
  });

  const authorities = (['kubernetes', 'etcd'] as const).filter((name) => {
    const found = certificatesIn(contents.get(TRUST_BUNDLES[name])?.toString() ?? '');
    return found.length > 0 && found.every((each) => lifeState(each, facts.clock) === 'expired');
  });

  const isDeliveredExpired = certificates.some(({ path }) => path === KUBELET_CLIENT_CERTIFICATE);
  const isKubeletExpired = kubeletIdentity ? expiredAt(kubeletIdentity) !== undefined : isDeliveredExpired;
  const kubeletCertificateSource = kubeletIdentity ? ('own' as const) : ('delivered' as const);

  return {
    /** Files on the node with the expiry time of their certificate (milliseconds since 1970), in ascending order. */
    certificates: certificates.sort((a, b) => a.notAfter - b.notAfter),
    /**
     * The etcd server or peer certificate has expired. Then the member can neither open nor accept new peer connections, so these
     * certificates are renewed on all control-plane nodes together.
     */
    etcd: certificates.some(({ path }) => ETCD_MEMBER_CERTIFICATES.includes(path)),
    /** The expired client certificate of the kubelet. `own`: renewed by the kubelet, which prefers it; `delivered`: from a revision. */
    kubelet: isKubeletExpired ? kubeletCertificateSource : undefined,
    /** Files that are expired in the desired file set too, so that applying it would not help. */
    wanted,
    /** These CAs have expired on the node, and the desired files renew them. Processes read them only at startup. */
    ...(authorities.length > 0 && { authorities }),
    /** The kubelet's own client certificate is from a different CA than the desired one. In a CA rotation it is replaced. */
    ...(isFromOtherCa(fileSet, kubeletIdentity, contents.get(TRUST_BUNDLES.kubernetes)) && { isOfOtherCa: true }),
  };
}

/**
 * Whether a kubelet client certificate was issued by a different CA of the cluster than the desired one. An old and a new CA may
 * have the same name. Certificates of external signers do not count.
 * @param text PEM
 * @param installed the trust bundle on the node, which may have a removed CA with another name
 */
export function isFromOtherCa(fileSet: NodeFiles, text: Buffer | string | undefined, installed?: Buffer): boolean {
  const desired = fileSet.files.find(({ path }) => path === KUBELET_CLIENT_CERTIFICATE);
  const [current] = certificatesIn(text?.toString() ?? '');
  const [delivered] = certificatesIn(desired?.content.toString() ?? '');
  if (!current || !delivered) return false;

  const authorities = authoritiesIn(certificateFiles(fileSet));
  const issuer = authorities.find((ca) => isIssuedBy(delivered, ca));
  if (!issuer || isIssuedBy(current, issuer)) return false;
  // a CA of this cluster: it has the name of the desired issuer, or is in the desired files or the installed bundle
  const known = [...authorities, ...certificatesIn(installed?.toString() ?? '')];
  return current.issuer.equals(issuer.subject) || known.some((ca) => isIssuedBy(current, ca));
}

/**
 * Returns a function that reads when the first certificate in a text expired. It returns undefined if the certificate is valid,
 * or was not signed by a valid CA in these files. Damaged certificates are handled as drift.
 */
function expiryReader(files: readonly NodeFile[], now: number): (text: Buffer | string) => number | undefined {
  let authorities: readonly Certificate[] | undefined;
  return (text) => {
    const [leaf] = certificatesIn(text.toString());
    if (!leaf || lifeState(leaf, now) !== 'expired' || leaf.x509.ca) return undefined;

    // parsed on first use, because OpenSSL is slow
    authorities ??= authoritiesIn(files).filter((each) => ['ok', 'ending'].includes(lifeState(each, now)));
    return authorities.some((ca) => isIssuedBy(leaf, ca)) ? leaf.notAfter : undefined;
  };
}

interface ExpiredNode {
  readonly node: string;
  readonly expired: Expired;
}

/** What a plan changes other than files that are reloaded automatically. Each entry starts with the node's name. */
export function changesOtherThanRenewal({ node, changes, pods, kubelet }: NodePlan): readonly string[] {
  const needingRestart = changes.filter(({ rewritten, effect }) => rewritten && effect.kind !== 'none');
  const files = needingRestart.map(({ path }) => path);
  const manifests = new Set(needingRestart.flatMap(({ effect }) => (effect.kind === 'manifest' ? [effect.pod] : [])));
  const restarts = pods.filter(({ pod }) => !manifests.has(pod)).map(({ pod }) => pod);
  const units = kubelet === 'reload' && !files.length ? ['the unit of the kubelet'] : [];
  return [...files, ...restarts, ...units].map((what) => `${node}: ${what}`);
}

/** With expired certificates, an etcd pod that restarts cannot connect to the other members, so the quorum may be lost. */
export function renewFirstError(nodes: readonly ExpiredNode[], otherChanges: readonly string[]): BootstrapError {
  return new BootstrapError(
    'refused',
    `${expiredText(nodes)}, but other files would change too: ${listed(otherChanges, 4)}`,
    {
      hint: `renew them first: ${suggest('bootstrap certs renew --apply')} changes nothing else and restarts no pod; then run this command again`,
    },
  );
}

export function stillExpiredError(nodes: readonly ExpiredNode[]): BootstrapError {
  const lines = nodes
    .filter(({ expired }) => expired.wanted.length)
    .map(({ node, expired }) => `${node} (${listed(expired.wanted.map(certificateName), 4)})`);
  const message = `${expiredText(nodes)}, and so have those in the cluster directory: ${listed(lines, 4)}`;
  const hint = `${suggest('bootstrap certs renew')} renews them; with an external CA, ${suggest('bootstrap certs csr')} and \`certs import\``;
  return new BootstrapError('refused', message, { hint });
}

function expiredText(nodes: readonly ExpiredNode[]): string {
  const paths = nodes.flatMap(({ expired }) => expired.certificates.map(({ path }) => certificateName(path)));
  // etcd certificates first: they are the reason for this error
  const names = [...new Set(paths)].sort((a, b) => Number(b.startsWith('etcd/')) - Number(a.startsWith('etcd/')));
  return `certificates of ${nodes.map(({ node }) => node).join(', ')} have expired (${listed(names, 4)})`;
}

/**
 * A "survey" searches the API for clients that the next phase of a CA rotation would lock out, and returns them as
 * findings (findings.ts). This file checks kubelets and signed requests; trust-findings.ts checks other objects, and
 * pod-findings.ts pods.
 */

import { askKubelet, type KubeletObservation, REFUSED } from '../../clients/kubelet-client.ts';
import { AUTHENTICATION } from '../../health/certificates/held.ts';
import { fullName, nameOf } from '../../kubernetes/api/manifest.ts';
import { type CertificateSigningRequest, decodeBase64, PATHS } from '../../kubernetes/api/objects.ts';
import { day } from '../../pki/checks/life.ts';
import { type CaPair, certificatesOf, comesFrom } from '../../pki/trust/trust-bundles.ts';
import { commonNameOf } from '../../pki/x509/certificate.ts';
import { suggest } from '../../util/advice.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { isoSeconds } from '../../util/text.ts';
import {
  type ApiReader,
  listForRotation,
  listNodesForRotation,
  type RotationDiagnostic,
  sortFindings,
} from './findings.ts';
import { issuerOfKubelet, type SigningTime } from './kubelet-issuer.ts';
import { listApiClients, podFindings } from './pod-findings.ts';
import { surveyAuthentication, surveyClusterCa } from './trust-findings.ts';

export interface SurveyInput extends ApiReader {
  /** The CAs that are rotated. The API does not use the etcd CA. */
  readonly kubernetes: CaPair | undefined;
  readonly frontProxy: CaPair | undefined;
  /** Since when all control-plane nodes trust both CAs, in milliseconds since 1970. */
  readonly trustedSince: number;
  /** Containers that started earlier may trust only the old CA. */
  readonly podsUpdated: number;
  /** Names of the control-plane nodes, and of workers that were updated in the current phase. */
  readonly updatedNodes: readonly string[];
  /** Workers in the cluster file that were not updated yet. */
  readonly workersBehind: readonly string[];
  /** Milliseconds since 1970. */
  readonly now: number;
}

/**
 * Clients that would reject the servers once these use certificates from the new CA.
 * @returns sorted findings, with only the names of Secrets
 * @throws ProbeError if the API does not return everything
 */
export async function surveyBeforeIssue(input: SurveyInput): Promise<readonly RotationDiagnostic[]> {
  return sortFindings((await surveyTrust(input)).findings);
}

/**
 * Like `surveyBeforeIssue`, plus clients whose certificates would be rejected once the old CA is no longer trusted.
 * @param input.kubeletIdentities control-plane node → the client certificates of its kubelet, as PEM
 * @throws ProbeError if the API does not return everything
 */
export async function surveyBeforeDistrust(
  input: SurveyInput & { readonly signing: SigningTime; readonly kubeletIdentities: ReadonlyMap<string, string> },
): Promise<readonly RotationDiagnostic[]> {
  const { kubernetes, signing, kubeletIdentities, now } = input;
  const { findings, foreign } = await surveyTrust(input);
  if (!kubernetes) return sortFindings(findings);

  const issued = lastIssued(await listForRotation(input, PATHS.csrs.all, 200), kubernetes, now);
  return sortFindings([
    ...findings,
    ...kubeletCertificateFindings(foreign, byKubelet(issued), { pair: kubernetes, signing, now }),
    ...requestFindings(issued),
    ...controlPlaneKubeletFindings(kubeletIdentities, kubernetes),
  ]);
}

/** @returns in `findings` the clients that may trust only the old CA, in `foreign` the kubelets that are not in the cluster file */
async function surveyTrust(input: SurveyInput) {
  const { api, signal, kubernetes, frontProxy, trustedSince, updatedNodes, workersBehind, now } = input;
  const aggregationFindings = await surveyAuthentication(input, kubernetes, frontProxy);
  if (!kubernetes) return { findings: aggregationFindings, foreign: [] };

  const [nodes, clients] = await Promise.all([listNodesForRotation(input), listApiClients(input)]);
  const { tokenSecrets, pods, replicaSets } = clients;

  const notUpdated = nodes.map(nameOf).filter((name) => !updatedNodes.includes(name));
  const unlisted = notUpdated.filter((name) => !workersBehind.includes(name));
  const foreign = await mapConcurrent(unlisted, (node) => askKubelet(api, node, now, { signal }));

  const findings = [
    ...aggregationFindings,
    ...(await surveyClusterCa(input, kubernetes, tokenSecrets)),
    ...kubeletTrustFindings(foreign, trustedSince),
    ...notUpdated.filter((name) => workersBehind.includes(name)).map(workerBehindFinding),
    ...podFindings(pods, replicaSets, new Set(tokenSecrets.map(fullName)), input.podsUpdated),
  ];
  return { findings, foreign };
}

const KUBELET_SIGNER = 'kubernetes.io/kube-apiserver-client-kubelet';

/** How findings of the code `kubelet` refer to a node. */
export const nodeObject = (node: string): string => `Node ${node}`;

/** A kubelet that would lose its connection. */
export const kubeletFinding = (node: string, message: string, hint: string): RotationDiagnostic => ({
  code: 'kubelet',
  object: nodeObject(node),
  message,
  hint,
  severity: 'error',
});

/** A certificate that the old or the new CA has issued for a request. */
interface Issued {
  readonly request: string;
  readonly signer: string | undefined;
  readonly user: string;
  readonly isClient: boolean;
  readonly isOld: boolean;
  readonly notAfter: number;
}

/** The last certificate that each signer has issued to each user. The API lists requests only for a limited time. */
function lastIssued(requests: readonly CertificateSigningRequest[], pair: CaPair, now: number): readonly Issued[] {
  const issued = requests.flatMap((request) => {
    const [leaf] = certificatesOf(decodeBase64(request.status?.certificate));
    if (!leaf || leaf.notAfter <= now) return [];

    const isOld = comesFrom(leaf, pair.old);
    if (!isOld && !comesFrom(leaf, pair.fresh)) return [];

    return {
      request: nameOf(request),
      signer: request.spec?.signerName,
      user: commonNameOf(leaf),
      isClient: request.spec?.usages?.includes('client auth') === true,
      isOld,
      notAfter: leaf.notAfter,
      created: request.metadata?.creationTimestamp ?? '',
    };
  });

  // of two from the same second, the one from the new CA is the last
  issued.sort((a, b) => a.created.localeCompare(b.created) || Number(b.isOld) - Number(a.isOld));
  const lastOfEach = new Map(issued.map((each) => [`${each.signer} ${each.user}`, each]));
  return [...lastOfEach.values()];
}

/** The last client certificate that the cluster has signed for each kubelet, by node. */
export async function lastKubeletCertificates(reader: ApiReader, pair: CaPair): Promise<ReadonlyMap<string, Issued>> {
  return byKubelet(lastIssued(await listForRotation(reader, PATHS.csrs.all, 200), pair, Date.now()));
}

function byKubelet(issued: readonly Issued[]): ReadonlyMap<string, Issued> {
  const ofKubelets = issued.filter(({ signer }) => signer === KUBELET_SIGNER);
  return new Map(ofKubelets.map((each) => [each.user.replace(/^system:node:/, ''), each]));
}

/**
 * Certificates that the cluster has signed with the old CA, if their requests are still listed (they are deleted an hour after
 * their approval). Kubelet certificates are checked separately.
 */
function requestFindings(issued: readonly Issued[]): readonly RotationDiagnostic[] {
  const old = issued.filter(({ isOld, signer }) => isOld && signer !== KUBELET_SIGNER);
  return old.map(({ request, user, isClient, notAfter }): RotationDiagnostic => {
    const end = day(notAfter);
    const base = { code: 'certificate-request', object: `CertificateSigningRequest ${request}` } as const;
    if (isClient) {
      const message = `the old CA has signed its client certificate for ${user}, valid until ${end}: it would be rejected`;
      const hint = `request a new one, then \`kubectl delete csr ${request}\``;
      return { ...base, message, hint, severity: 'error' };
    }

    const message = `the old CA has signed its server certificate for ${user}, valid until ${end}; clients that trust only the new CA reject it`;
    const hint = `let ${user} request a new one, then \`kubectl delete csr ${request}\``;
    return { ...base, message, hint, severity: 'warning' };
  });
}

/** @param identities node → the client certificates of its kubelet as PEM; '' if it has none yet */
function controlPlaneKubeletFindings(
  identities: ReadonlyMap<string, string>,
  pair: CaPair,
): readonly RotationDiagnostic[] {
  return [...identities].flatMap(([node, pem]) => {
    const [leaf] = certificatesOf(pem);
    if (!leaf || !comesFrom(leaf, pair.old)) return [];

    const hint = `on ${node}: \`rm /var/lib/kubelet/pki/kubelet-client-current.pem && systemctl restart kubelet\``;
    return kubeletFinding(node, 'the client certificate of its kubelet was issued by the old CA', hint);
  });
}

/** Kubelets that bootstrap does not manage. Their trusted CAs cannot be read directly, and are loaded only at startup. */
function kubeletTrustFindings(
  kubelets: readonly KubeletObservation[],
  trustedSince: number,
): readonly RotationDiagnostic[] {
  return kubelets.flatMap(({ node, problem, startedAt }) => {
    if (startedAt !== undefined && startedAt >= trustedSince) return [];

    if (problem === REFUSED) {
      const message = 'its kubelet rejects the client certificate of the apiserver: it does not trust the new CA';
      return kubeletFinding(node, message, addBothCasCommand(node));
    }

    if (startedAt === undefined) {
      const message = `its kubelet does not report when it was started (${problem ?? 'its metrics lack it'}), so it may trust only the old CA`;
      const hint = `start it, or \`kubectl delete node ${node}\` if it is permanently lost`;
      return { ...kubeletFinding(node, message, hint), isUnchecked: true };
    }

    const message = `its kubelet has been running since ${isoSeconds(startedAt)}, before both CAs were trusted; it reads trusted CAs only at startup`;
    return kubeletFinding(node, message, addBothCasCommand(node));
  });
}

/** A worker in the cluster file that was unreachable so far. */
function workerBehindFinding(node: string): RotationDiagnostic {
  const hint = `run the same command again once it is reachable; if it is permanently lost, \`kubectl delete node ${node}\`, and remove it from the cluster file`;
  return kubeletFinding(node, 'is unreachable over SSH, and was not updated yet', hint);
}

/**
 * The end of a hint, for a Node that has not joined with kubeadm after all. User-data of earlier releases sets no labels,
 * so its Nodes cannot be told from those.
 */
const replacementAdvice = (node: string): string =>
  `. If it has booted from user-data of an earlier release instead, give new machines the output of ${suggest('bootstrap user-data --workers POOL')}, and run ${suggest(`bootstrap nodes replace ${node} --group POOL --with PROGRAM`)}`;

/** Commands that add both CAs on a node that has joined with kubeadm: for client authentication, and in the kubelet's kubeconfig. */
function addBothCasCommand(node: string): string {
  const installOnNode = [
    'cat > /etc/kubernetes/pki/ca.crt',
    'sed -i "s|certificate-authority-data: .*|certificate-authority-data: $(base64 -w0 /etc/kubernetes/pki/ca.crt)|" /etc/kubernetes/kubelet.conf',
    'systemctl restart kubelet',
  ].join(' && ');
  // the CAs are not taken from kube-root-ca.crt, which can also contain a root that the kubelet must not trust
  return `\`kubectl get configmap ${AUTHENTICATION} -n kube-system -o jsonpath='{.data.client-ca-file}' | ssh root@${node} '${installOnNode}'\`${replacementAdvice(node)}`;
}

/** Nodes whose kubelet has, or may have, a client certificate of the old CA. */
function kubeletCertificateFindings(
  kubelets: readonly KubeletObservation[],
  requests: ReadonlyMap<string, Issued>,
  rotation: Parameters<typeof issuerOfKubelet>[2],
): readonly RotationDiagnostic[] {
  // unreachable kubelets are reported separately
  const running = kubelets.filter(({ startedAt }) => startedAt !== undefined);
  return running.flatMap((kubelet) => {
    const { node } = kubelet;
    const requested = requests.get(node);
    const issuer = issuerOfKubelet(kubelet, requested, rotation);
    if (issuer === 'new') return [];

    const leave = `\`kubectl drain ${node} --ignore-daemonsets\`, \`kubeadm reset\` on the node, \`kubectl delete node ${node}\``;
    const hint = `let it join again: ${leave}, then on the node the output of ${suggest('bootstrap token create')}${replacementAdvice(node)}`;
    return kubeletFinding(node, describeOldCertificate(kubelet, issuer, requested), hint);
  });
}

function describeOldCertificate(
  { certificateEnds: ends }: KubeletObservation,
  issuer: 'old' | 'unknown',
  requested: Issued | undefined,
): string {
  if (requested)
    return `the client certificate of its kubelet was issued by the old CA (CertificateSigningRequest ${requested.request})`;
  if (ends === undefined)
    return 'its kubelet does not report when its client certificate expires, so it may be from the old CA';

  const verdict =
    issuer === 'old' ? 'was issued by the old CA' : 'may be from the old CA: the API no longer lists its request';
  return `the client certificate of its kubelet, which expires on ${isoSeconds(ends)}, ${verdict}`;
}

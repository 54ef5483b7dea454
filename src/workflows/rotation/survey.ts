import type { ApiClient } from '../../clients/api-client.ts';
import { askKubelet, type KubeletLook, REFUSED } from '../../clients/kubelet-client.ts';
import { decodedAt, fullName, nameOf } from '../../kubernetes/manifest.ts';
import { commonNameOf } from '../../pki/certificate.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { type JsonMap, listAt, textAt } from '../../util/json.ts';
import { isoSeconds } from '../../util/text.ts';
import { type RotationFinding, sortFindings } from './findings.ts';
import { POD_UPDATE_MS, podFindings } from './pod-findings.ts';
import { type CaPair, certificatesOf, comesFrom, isActiveNamespace, ROOT_CA, trustFindings } from './trust-findings.ts';

export interface SurveyInput {
  readonly api: ApiClient;
  /** The CAs that are rotated. The API does not use the etcd CA. */
  readonly kubernetes: CaPair | undefined;
  readonly frontProxy: CaPair | undefined;
  /** Since when all control-plane nodes trust both CAs, in milliseconds since 1970. */
  readonly trustedSince: number;
  /** Names of the control-plane nodes, and of workers that were updated in the current phase. */
  readonly takenAlong: readonly string[];
  /** Workers in the cluster file that were not updated yet. */
  readonly leftBehind: readonly string[];
  /** Milliseconds since 1970. */
  readonly now: number;
  readonly signal?: AbortSignal | undefined;
}

/**
 * Clients that would reject the servers once these use certificates from the new CA.
 * @returns sorted findings, with only the names of Secrets
 * @throws ProbeError if the API does not return everything
 */
export async function surveyBeforeIssue(input: SurveyInput): Promise<readonly RotationFinding[]> {
  const found = await look(input);
  return sortFindings(whoTrusts(input, found, await othersOf(input, found)));
}

/**
 * Like `surveyBeforeIssue`, plus clients whose certificates would be rejected once the old CA is no longer trusted.
 * @param input.kubeletIdentities control-plane node → `agent.kubeletIdentity()`
 * @throws ProbeError if the API does not return everything
 */
export async function surveyBeforeDistrust(
  input: SurveyInput & { readonly signing: SigningTime; readonly kubeletIdentities: ReadonlyMap<string, string> },
): Promise<readonly RotationFinding[]> {
  const { kubernetes, signing, kubeletIdentities, now } = input;
  const found = await look(input);
  const kubelets = await othersOf(input, found);
  const trust = whoTrusts(input, found, kubelets);
  if (!kubernetes) return sortFindings(trust);
  const requests = await list(input, '/apis/certificates.k8s.io/v1/certificatesigningrequests', 200);
  const issued = lastIssued(requests, kubernetes, now);
  return sortFindings([
    ...trust,
    ...kubeletCertificateFindings(foreign(input, kubelets), signing, renewedNodes(issued), now),
    ...requestFindings(issued),
    ...controlPlaneKubeletFindings(kubeletIdentities, kubernetes),
  ]);
}

type Objects = readonly JsonMap[];

const ADMISSION = '/apis/admissionregistration.k8s.io/v1';

/** What is read: path, page size and field selector. */
const LISTS = {
  namespaces: ['/api/v1/namespaces', 500],
  rootCas: ['/api/v1/configmaps', 500, `metadata.name=${ROOT_CA}`],
  tokenSecrets: ['/api/v1/secrets', 200, 'type=kubernetes.io/service-account-token'],
  validating: [`${ADMISSION}/validatingwebhookconfigurations`, 50],
  mutating: [`${ADMISSION}/mutatingwebhookconfigurations`, 50],
  apiServices: ['/apis/apiregistration.k8s.io/v1/apiservices', 200],
  // a single one may have a megabyte: keep the pages small
  crds: ['/apis/apiextensions.k8s.io/v1/customresourcedefinitions', 5],
  nodes: ['/api/v1/nodes', 100],
  pods: ['/api/v1/pods', 100],
  replicaSets: ['/apis/apps/v1/replicasets', 200],
} as const satisfies Readonly<Record<string, readonly [path: string, limit: number, fieldSelector?: string]>>;

/** The objects that were read. Those that depend on the Kubernetes CA are read only if it is rotated. */
export type Found = { readonly [name in keyof typeof LISTS | 'authentication' | 'clusterInfo']?: Objects };

async function look(input: SurveyInput): Promise<Found> {
  const get = async (namespace: string, name: string): Promise<Objects> => {
    const path = `/api/v1/namespaces/${namespace}/configmaps/${name}`;
    const object = await input.api.get(path, { signal: input.signal });
    return object ? [object] : [];
  };
  const authentication = await get('kube-system', 'extension-apiserver-authentication');
  if (!input.kubernetes) return { authentication };
  const lists = Object.entries<readonly [path: string, limit: number, fieldSelector?: string]>(LISTS);
  const found = await Promise.all([
    get('kube-public', 'cluster-info').then((objects) => ['clusterInfo', objects] as const),
    ...lists.map(async ([name, args]) => [name, await list(input, ...args)] as const),
  ]);
  return { authentication, ...Object.fromEntries(found) };
}

/** @param limit page size */
export function list(
  { api, signal }: Pick<SurveyInput, 'api' | 'signal'>,
  path: string,
  limit: number,
  fieldSelector?: string,
): Promise<Objects> {
  return api.list(path, { query: { limit, fieldSelector }, seconds: 30, signal });
}

/** Queries kubelets that may not trust both CAs. */
function othersOf({ api, takenAlong, now, signal }: SurveyInput, { nodes = [] }: Found) {
  const others = nodes.map(nameOf).filter((name) => !takenAlong.includes(name));
  return mapConcurrent(others, (node) => askKubelet(api, node, now, { signal }));
}

/** Kubelets of nodes that are not in the cluster file. */
const foreign = ({ leftBehind }: SurveyInput, kubelets: readonly KubeletLook[]) =>
  kubelets.filter(({ node }) => !leftBehind.includes(node));

function whoTrusts(input: SurveyInput, found: Found, kubelets: readonly KubeletLook[]): readonly RotationFinding[] {
  const { kubernetes, frontProxy, trustedSince, leftBehind } = input;
  const { namespaces = [], rootCas = [], tokenSecrets = [], pods = [], replicaSets = [] } = found;
  const staying = namespaces.filter(isActiveNamespace).map(nameOf);
  const namespaceOf = (object: JsonMap) => textAt(object, 'metadata', 'namespace');
  const ofStaying = rootCas.filter((one) => staying.includes(namespaceOf(one)));
  const have = new Set(ofStaying.map(namespaceOf));
  return [
    ...trustFindings({ ...found, rootCas: ofStaying }, { kubernetes, frontProxy }),
    ...staying
      .filter((namespace) => !have.has(namespace))
      .map((namespace) => ({
        kind: 'kube-root-ca.crt' as const,
        object: `ConfigMap ${namespace}/${ROOT_CA}`,
        what: 'does not exist',
        remedy: 'kube-controller-manager creates it: `bootstrap status` shows whether it is healthy',
        severity: 'blocks' as const,
      })),
    ...kubeletTrustFindings(foreign(input, kubelets), trustedSince),
    ...kubelets.flatMap(({ node }) => (leftBehind.includes(node) ? [leftBehindFinding(node)] : [])),
    ...podFindings(pods, replicaSets, new Set(tokenSecrets.map(fullName)), trustedSince + POD_UPDATE_MS),
  ];
}

const KUBELET_SIGNER = 'kubernetes.io/kube-apiserver-client-kubelet';

/** How findings of the kind `kubelet` refer to a node. */
export const nodeObject = (node: string): string => `Node ${node}`;

/** A kubelet that would lose its connection. */
export const kubeletFinding = (node: string, what: string, remedy: string): RotationFinding => ({
  kind: 'kubelet',
  object: nodeObject(node),
  what,
  remedy,
  severity: 'blocks',
});

/** The last certificate that each signer has issued to each user. The API lists requests only for a limited time. */
function lastIssued(requests: readonly JsonMap[], pair: CaPair, now: number) {
  const issued = requests.flatMap((request) => {
    const [leaf] = certificatesOf(decodedAt(request, 'status', 'certificate'));
    if (!leaf || leaf.notAfter <= now) return [];
    const isOld = comesFrom(leaf, pair.old);
    if (!isOld && !comesFrom(leaf, pair.fresh)) return [];
    return {
      request: nameOf(request),
      signer: textAt(request, 'spec', 'signerName'),
      user: commonNameOf(leaf),
      isClient: listAt(request, 'spec', 'usages').includes('client auth'),
      isOld,
      notAfter: leaf.notAfter,
      created: textAt(request, 'metadata', 'creationTimestamp'),
    };
  });
  // of two from the same second, the one from the new CA is the last
  issued.sort((a, b) => a.created.localeCompare(b.created) || Number(b.isOld) - Number(a.isOld));
  return [...new Map(issued.map((each) => [`${each.signer} ${each.user}`, each])).values()];
}

type Issued = ReturnType<typeof lastIssued>;

/** The nodes whose kubelet has received a client certificate from the new CA. */
function renewedNodes(issued: Issued): ReadonlySet<string> {
  const renewed = issued.filter(({ signer, isOld }) => signer === KUBELET_SIGNER && !isOld);
  return new Set(renewed.map(({ user }) => user.replace(/^system:node:/, '')));
}

/**
 * Certificates that the cluster has signed with the old CA, if their requests are still listed (they are deleted an hour after
 * their approval). Kubelet certificates are checked separately.
 */
function requestFindings(issued: Issued): readonly RotationFinding[] {
  return issued.flatMap(({ request, signer, user, isClient, isOld, notAfter }): readonly RotationFinding[] => {
    if (!isOld || signer === KUBELET_SIGNER) return [];
    const end = new Date(notAfter).toISOString().slice(0, 10);
    const base = { kind: 'certificate-request', object: `CertificateSigningRequest ${request}` } as const;
    if (isClient) {
      const what = `the old CA has signed its client certificate for ${user}, valid until ${end}: it would be rejected`;
      const remedy = `request a new one, then \`kubectl delete csr ${request}\``;
      return [{ ...base, what, remedy, severity: 'blocks' }];
    }
    const what = `the old CA has signed its server certificate for ${user}, valid until ${end}; clients that trust only the new CA reject it`;
    const remedy = `let ${user} request a new one, then \`kubectl delete csr ${request}\``;
    return [{ ...base, what, remedy, severity: 'tells' }];
  });
}

/** @param identities node → the client certificates of its kubelet as PEM; '' if it has none yet */
function controlPlaneKubeletFindings(
  identities: ReadonlyMap<string, string>,
  pair: CaPair,
): readonly RotationFinding[] {
  return [...identities].flatMap(([node, pem]) => {
    const [leaf] = certificatesOf(pem);
    if (!leaf || !comesFrom(leaf, pair.old)) return [];
    const remedy = `on ${node}: \`rm /var/lib/kubelet/pki/kubelet-client-current.pem && systemctl restart kubelet\``;
    return kubeletFinding(node, 'the client certificate of its kubelet was issued by the old CA', remedy);
  });
}

/** Kubelets that bootstrap does not manage. Their trusted CAs cannot be read directly, and are loaded only at startup. */
function kubeletTrustFindings(looks: readonly KubeletLook[], trustedSince: number): readonly RotationFinding[] {
  return looks.flatMap(({ node, problem, startedAt }) => {
    if (startedAt !== undefined && startedAt >= trustedSince) return [];
    if (problem === REFUSED) {
      const what = 'its kubelet rejects the client certificate of the apiserver: it does not trust the new CA';
      return kubeletFinding(node, what, giveBoth(node));
    }
    if (startedAt === undefined) {
      const what = `its kubelet does not report when it was started (${problem ?? 'its metrics lack it'}), so it may trust only the old CA`;
      return kubeletFinding(node, what, `start it, or \`kubectl delete node ${node}\` if it is permanently lost`);
    }
    const what = `its kubelet has been running since ${isoSeconds(startedAt)}, before both CAs were trusted; it reads trusted CAs only at startup`;
    return kubeletFinding(node, what, giveBoth(node));
  });
}

/** A worker in the cluster file that was unreachable so far. */
function leftBehindFinding(node: string): RotationFinding {
  const remedy = `run the same command again once it is reachable; if it is permanently lost, \`kubectl delete node ${node}\`, and remove it from the cluster file`;
  return kubeletFinding(node, 'is unreachable over SSH, and was not updated yet', remedy);
}

/** Commands that add both CAs on a node that has joined with kubeadm: for client authentication, and in the kubelet's kubeconfig. */
function giveBoth(node: string): string {
  const place = [
    'cat > /etc/kubernetes/pki/ca.crt',
    'sed -i "s|certificate-authority-data: .*|certificate-authority-data: $(base64 -w0 /etc/kubernetes/pki/ca.crt)|" /etc/kubernetes/kubelet.conf',
    'systemctl restart kubelet',
  ].join(' && ');
  return `\`kubectl get configmap kube-root-ca.crt -n kube-public -o jsonpath='{.data.ca\\.crt}' | ssh root@${node} '${place}'\``;
}

export interface SigningTime {
  /** Since when kube-controller-manager signs with the new CA, in milliseconds since 1970. */
  readonly since: number;
  /** Milliseconds for which issued certificates are valid (--cluster-signing-duration). */
  readonly duration: number;
}

/** How far kube-controller-manager backdates certificates (measured with 1.36.2: start and end, by 5 minutes). */
const BACKDATED_MS = 5 * 60_000;
/** Tolerated difference between the clocks of two machines. */
const CLOCK_TOLERANCE_MS = 60_000;

/**
 * Nodes whose kubelet still has a client certificate of the old CA, judged by its expiry: certificates of the new CA are valid
 * for the complete duration after the new CA began to sign.
 * @param renewed nodes that are known to have a certificate of the new CA
 */
function kubeletCertificateFindings(
  looks: readonly KubeletLook[],
  { since, duration }: SigningTime,
  renewed: ReadonlySet<string>,
  now: number,
): readonly RotationFinding[] {
  return looks.flatMap(({ node, certificateEnds: ends, startedAt }) => {
    // unreachable kubelets are reported separately
    if (renewed.has(node) || startedAt === undefined) return [];
    const isOfNew =
      ends &&
      ends >= since + duration - BACKDATED_MS - CLOCK_TOLERANCE_MS &&
      ends <= now + duration + CLOCK_TOLERANCE_MS;
    if (isOfNew) return [];
    const what =
      ends === undefined
        ? 'its kubelet does not report when its client certificate expires, so it may be from the old CA'
        : `the client certificate of its kubelet, which expires on ${isoSeconds(ends)}, was issued by the old CA`;
    const leave = `\`kubectl drain ${node} --ignore-daemonsets\`, \`kubeadm reset\` on the node, \`kubectl delete node ${node}\``;
    return kubeletFinding(
      node,
      what,
      `let it join again: ${leave}, then on the node the output of \`bootstrap token create\``,
    );
  });
}

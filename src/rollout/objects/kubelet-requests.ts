import { type ApiClient, type CallOptions, isMissing, isSuccess } from '../../clients/api-client.ts';
import { rejection } from '../../clients/api-retry.ts';
import { listNodes } from '../../health/state/node-objects.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import { type CertificateSigningRequest, decodeBase64, type Node, PATHS } from '../../kubernetes/api/objects.ts';
import { canonicalAddress } from '../../kubernetes/values/addresses.ts';
import { compareNames, isNamed } from '../../pki/checks/fit.ts';
import { leafNode, type PkiInventory } from '../../pki/inventory.ts';
import { PemError } from '../../pki/x509/pem-blocks.ts';
import { readSigningRequest } from '../../pki/x509/signing-request.ts';
import { withEntries } from '../../util/json.ts';

/** Checks and approves the CertificateSigningRequests with which kubelets request their serving certificates. */

const SIGNER = 'kubernetes.io/kubelet-serving';

/** A pending request for a kubelet serving certificate. Kubernetes never approves them itself (pkg/controller/certificates/approver). */
export interface KubeletRequest {
  /** The requesting user: `system:node:w7`. */
  readonly user: string;
  /** `w7`; '' if the user is not a node. */
  readonly node: string;
  readonly object: CertificateSigningRequest;
  /** Why the request must not be approved, as text that follows its name; undefined if it may be approved. */
  readonly problem: string | undefined;
}

/**
 * The latest pending request of each kubelet. A certificate may contain only the names and addresses of the kubelet's own Node.
 * With other names it could be used to impersonate another server, even a kube-apiserver.
 */
export async function kubeletRequests(
  api: Pick<ApiClient, 'list'>,
  inventory: Pick<PkiInventory, 'leaves'>,
): Promise<readonly KubeletRequest[]> {
  const query = { fieldSelector: `spec.signerName=${SIGNER}`, limit: 200 };
  const pending = (await api.list(PATHS.csrs.all, { query })).filter(isPending);
  if (!pending.length) return [];

  const nodes = await listNodes(api);
  // a kubelet that has waited too long creates a new request with another key
  const oldestFirst = pending.toSorted((a, b) => createdAt(a).localeCompare(createdAt(b)));
  const latestByUser = new Map(oldestFirst.map((object) => [object.spec?.username ?? '', object]));
  return [...latestByUser]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([user, object]) => ({ user, node: nodeIn(user), object, problem: problemOf(object, nodes, inventory) }));
}

const nodeIn = (user: string): string => /^system:node:(.+)$/.exec(user)?.[1] ?? '';
const createdAt = (object: CertificateSigningRequest): string => object.metadata?.creationTimestamp ?? '';

const isPending = ({ spec, status }: CertificateSigningRequest): boolean =>
  spec?.signerName === SIGNER && !status?.certificate && !status?.conditions?.length;

/** Usages that the signer accepts (pkg/apis/certificates/helpers.go: ValidateKubeletServingCSR). */
const USAGES = ['digital signature,server auth', 'digital signature,key encipherment,server auth'];

function problemOf(object: CertificateSigningRequest, nodes: readonly Node[], inventory: Pick<PkiInventory, 'leaves'>) {
  const user = object.spec?.username ?? '';
  const name = nodeIn(user);
  const node = nodes.find((each) => nameOf(each) === name);
  if (!node || !object.spec?.groups?.includes('system:nodes')) return `${user} is not a node of this cluster`;

  const usages = (object.spec.usages ?? []).toSorted().join();
  if (!USAGES.includes(usages)) return 'it requests other usages than a serving certificate';

  const allowed = exclusiveNamesOf(node, nodes, inventory);
  try {
    const { subject, names } = readSigningRequest(decodeBase64(object.spec?.request));
    if (!isNamed(subject, { commonName: user, organization: 'system:nodes' })) return 'it requests a different name';

    const { extra } = compareNames(names, allowed);
    return extra.length ? `it requests ${extra.join(', ')}, which does not belong to ${name} only` : undefined;
  } catch (error) {
    if (!(error instanceof PemError)) throw error;
    return `it ${error.message}`;
  }
}

/** The names and addresses of a Node that belong to no other node, certificate or Service. */
function exclusiveNamesOf(node: Node, nodes: readonly Node[], { leaves }: Pick<PkiInventory, 'leaves'>) {
  const ofOtherNodes = nodes.filter((each) => each !== node).flatMap(namesOf);
  const ofOtherCertificates = leaves
    .filter((leaf) => leafNode(leaf) !== nameOf(node))
    .flatMap((leaf) => [...leaf.dnsNames, ...leaf.addresses]);
  // clients ignore the case of names; they also accept wildcards, which is why `HOST_NAME` excludes those below
  const taken = [...ofOtherNodes, ...ofOtherCertificates].map((name) => name.toLowerCase());
  const isOwn = (name: string) => !taken.includes(name) && !SERVICE.test(name);
  const own = namesOf(node).filter((name) => isOwn(name.toLowerCase()));

  const isAddress = (name: string) => canonicalAddress(name) !== undefined;
  return {
    dnsNames: own.filter((name) => !isAddress(name) && HOST_NAME.test(name)),
    addresses: own.filter(isAddress),
  };
}

/** Names of Services, which never belong to a node, even if its status lists them. */
const SERVICE = /\.svc(\.|$)/;

/** A name without wildcards. */
const HOST_NAME = /^[a-z0-9-]+(\.[a-z0-9-]+)*$/i;

/** The names and addresses in the status of a Node. The kubelet writes them itself, so they must be verified. */
function namesOf(node: Node): readonly string[] {
  return (node.status?.addresses ?? []).map(({ address = '' }) => canonicalAddress(address) ?? address);
}

/** The name of a request in messages. Its real name is random. */
export const requestName = ({ user }: KubeletRequest): string => `CertificateSigningRequest of ${user}`;

/**
 * Approves the request, so that kube-controller-manager signs it.
 * @throws BootstrapError if the kube-apiserver rejects it; ProbeError
 */
export async function approve(
  api: Pick<ApiClient, 'request'>,
  { object, user }: KubeletRequest,
  options: CallOptions = {},
): Promise<void> {
  const message = 'It contains only names and addresses of the requesting kubelet.';
  const condition = { type: 'Approved', status: 'True', reason: 'ApprovedByBootstrap', message };
  // includes the resourceVersion, so that exactly the checked request is approved
  const body = withEntries(object, {
    apiVersion: 'certificates.k8s.io/v1',
    kind: 'CertificateSigningRequest',
    status: { conditions: [condition] },
  });

  const path = `${PATHS.csrs.named(nameOf(object))}/approval`;
  const response = await api.request('PUT', path, { ...options, body });
  // 409 and 404 are harmless: the request was changed or deleted in the meantime
  if (isSuccess(response) || response.status === 409 || isMissing(response)) return;
  throw rejection(response, `accept the approval of the certificate request of ${user}`);
}

/**
 * Lists the certificates of a cluster directory as rows: each with its validity, its paths on the nodes, and the processes that read it.
 */

import { dirname } from 'node:path/posix';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import type { NodeFile } from '../../node-files/node-files.ts';
import { lifeState } from '../../pki/checks/life.ts';
import type { PkiInventory } from '../../pki/inventory.ts';
import type { ListedCertificate, ListedPki, PkiListOptions } from '../../pki/list.ts';
import { type Authority, type KeyPair, makePki, type Pki } from '../../pki/pki.ts';
import { factsOf } from '../../pki/x509/facts.ts';
import type { RenderContext } from '../../render/context.ts';
import {
  certificatesOf,
  desiredExternalCertificates,
  type ExternalEtcdCertificate,
} from '../../render/credentials/external-etcd.ts';
import { draftCluster, type NodeDraft, selfRotatingKubelets } from '../../render/draft-node.ts';
import { ETCD_PART, PKI, PKI_PARTS } from '../../render/layout.ts';
import { renderCluster } from '../../render/render.ts';
import { suggest } from '../../util/advice.ts';
import { type Pem, SecretPem, SecretText } from '../../util/secret.ts';
import type { ExternalEtcd } from '../etcd/external.ts';
import type { NodeState } from '../state/node-state.ts';
import { type FileUse, fileUses, type OnChange, onChange } from './uses.ts';

/** A user of a certificate: a process (by a flag, a kubeconfig or a field), or a person (by a kubeconfig). */
interface CertificateUse {
  readonly component: FileUse['component'] | 'bootstrap' | 'person';
  readonly by: string;
}

/** A certificate of the cluster directory, with its paths and users on the nodes. */
export interface CertificateRow extends ListedCertificate {
  readonly uses: readonly CertificateUse[];
  /** Files on its node with the certificate or its key; for a CA on all nodes. */
  readonly places: readonly PlacedFile[];
  /** The effect of renewing it, or of changing the bundle of a CA; undefined if it is on no node. */
  readonly change: OnChange | undefined;
  /** It is in `spec.files`, and `path` is its path on the nodes. */
  readonly isOfExternalEtcd?: true;
}

/** Every certificate of a cluster: its state in the cluster directory, and its paths and users on the nodes. */
export interface CertificateInventory extends Pick<ListedPki, 'issuerOf'> {
  readonly rows: readonly CertificateRow[];
  readonly keys: ListedPki['serviceAccount'] & { readonly change: OnChange };
  /** The manifests and settings of each node, rendered without keys. */
  readonly drafts: readonly NodeDraft[];
  readonly placement: Placement;
  /** The files that processes read, by node. */
  readonly uses: ReadonlyMap<string, readonly FileUse[]>;
}

/**
 * @param listed the certificates in the cluster directory that the cluster file requires
 * @param hasCaKey whether the key of the cluster CA is in the cluster directory
 * @throws BootstrapError `cluster-file` if the cluster cannot be rendered
 */
export function certificateInventory(
  cluster: Cluster,
  context: RenderContext,
  inventory: PkiInventory,
  listed: ListedPki,
  hasCaKey: boolean,
): CertificateInventory {
  const drafts = draftCluster(cluster, context, hasCaKey);
  const placement = placementOf(cluster, inventory, context, hasCaKey);
  const uses = new Map(drafts.map((draft) => [nameOf(draft), fileUses(draft)]));

  // the service-account key is the same on all control-plane nodes; workers do not have it
  const anyControlPlaneNode = cluster.controlPlaneNodes[0]?.name ?? '';
  const keyFiles = placement.get(anyControlPlaneNode)?.get(SERVICE_ACCOUNT_PLACE) ?? [];
  const keys = { ...listed.serviceAccount, change: onChange(keyFiles, uses.get(anyControlPlaneNode) ?? []) };

  const selfRotating = selfRotatingKubelets(drafts);
  const rows = listed.certificates.map((certificate): CertificateRow => {
    const { kind, name, node } = certificate;
    if (kind === 'leaf' && node === undefined)
      return { ...certificate, ...usesOutsideNodes(name, cluster), places: [] };

    const nodes = node === undefined ? drafts.map(nameOf) : [node];
    const files = nodes.flatMap((each) => placesOf(certificate, placement.get(each)));
    const places = [...new Map(files.map((file) => [file.path, file])).values()];

    const usesOnNodes = nodes.flatMap((each) => uses.get(each) ?? []);
    const rotatesItself = kind === 'leaf' && name === 'kubelet' && selfRotating.has(node ?? '');
    const change = files.length ? onChange(files, usesOnNodes, rotatesItself) : undefined;
    return { ...certificate, uses: usesOf(certificate, places, usesOnNodes), places, change };
  });
  return { rows, keys, drafts, placement, uses, issuerOf: listed.issuerOf };
}

/** The certificates that `spec.files` installs on these nodes for an external etcd, each one once. */
export function externalEtcdRows(
  cluster: Cluster,
  nodes: ReadonlySet<string>,
  { now, within }: PkiListOptions,
): readonly CertificateRow[] {
  const desired = desiredExternalCertificates(cluster, now.getTime()).filter(({ node }) => nodes.has(node));
  const unique = new Map(desired.map((each) => [each.certificate.fingerprint, each]));

  return [...unique.values()].map(({ role, name, path, certificate }) => {
    const time = lifeState(certificate, now.getTime(), within);
    const isCa = role === 'ca';
    return {
      name,
      kind: isCa ? 'authority' : 'leaf',
      node: undefined,
      authority: 'etcd',
      age: undefined,
      roles: isCa ? ['trusted'] : [],
      path,
      hasKey: false,
      state: time,
      time,
      problems: [],
      rejections: [],
      facts: factsOf(certificate),
      uses: [{ component: 'kube-apiserver', by: isCa ? '--etcd-cafile' : '--etcd-certfile' }],
      places: [],
      change: undefined,
      isOfExternalEtcd: true,
    };
  });
}

/** The files of one node that contain this certificate or its key. */
export function placesOf(
  { kind, name, roles }: Pick<ListedCertificate, 'kind' | 'name' | 'roles'>,
  filesByPlace: ReadonlyMap<string, readonly PlacedFile[]> | undefined,
): readonly PlacedFile[] {
  const filesOf = (place: string) => filesByPlace?.get(place) ?? [];
  if (kind === 'leaf') return filesOf(leafPlace(name));
  return [
    ...(roles.includes('signs') ? filesOf(authorityPlace(name, 'signer')) : []),
    ...(roles.includes('trusted') ? filesOf(authorityPlace(name, 'bundle')) : []),
  ];
}

/** Users of certificates that are on no node: the static pod server, and users with a kubeconfig. */
function usesOutsideNodes(
  name: string,
  { controlPlaneNodes: nodes }: Cluster,
): Pick<CertificateRow, 'uses' | 'change'> {
  if (name === 'serve') {
    const text = `reload when ${suggest('bootstrap apply')} has updated the server`;
    const change: OnChange = { kind: 'reload', restarts: [], seconds: undefined, text };
    return { uses: [{ component: 'bootstrap', by: 'serve' }], change };
  }
  // without control-plane nodes there is no API, so no kubeconfigs
  return { uses: nodes.length ? [{ component: 'person', by: `${name}.conf` }] : [], change: undefined };
}

function usesOf(
  { kind, name }: ListedCertificate,
  places: readonly PlacedFile[],
  all: readonly FileUse[],
): readonly CertificateUse[] {
  // Key files are skipped: a process that reads a key also reads its certificate.
  const certificatePaths = new Set(places.filter(({ sensitive }) => !sensitive).map(({ path }) => path));
  const found = all.filter(({ path }) => certificatePaths.has(path)).map(({ component, by }) => ({ component, by }));
  const people = places
    .filter(({ path }) => path.endsWith('.conf'))
    .map(({ path }) => ({ component: 'person', by: path }) as const);
  if (found.length || people.length || kind === 'authority') {
    const unique = new Map([...found, ...people].map((use) => [`${use.component} ${use.by}`, use]));
    return [...unique.values()];
  }

  return name === 'etcd/healthcheck-client' ? [{ component: 'bootstrap', by: 'etcd health checks' }] : [];
}

const nameOf = ({ input }: NodeDraft): string => input.node.name;

/** The client certificate that the kubelet has requested itself (client-go, certificate_store.go). */
export const KUBELET_OWN = '/var/lib/kubelet/pki/kubelet-client-current.pem';

/** The name of a certificate file in `certs renew`: `etcd/server`, `scheduler`; for a CA `etcd/ca`. */
export function certificateName(path: string): string {
  return path
    .replace(new RegExp(`^${PKI_PARTS}/[^/]+/`), '')
    .replace(`${PKI}/`, '')
    .replace(ETCD_PART, 'etcd')
    .replace(`${dirname(KUBELET_OWN)}/`, '')
    .replace(/(\/client)?\.(crt|pem)$/, '');
}

/** A file of a node that contains a certificate or key. */
export type PlacedFile = Pick<NodeFile, 'path' | 'effect' | 'sensitive'>;

/** The files that contain each certificate and key: by node, then by "place", a label such as `leaf apiserver` (see below). */
type Placement = ReadonlyMap<string, ReadonlyMap<string, readonly PlacedFile[]>>;

const leafPlace = (name: string): string => `leaf ${name}`;
/** @param part the files with the signing key, or with the trusted certificates */
const authorityPlace = (name: string, part: 'signer' | 'bundle'): string => `${part} ${name}`;
const SERVICE_ACCOUNT_PLACE = 'service-account';

/**
 * Finds the files of each certificate and key by rendering the file sets with a marker instead of each of them. So the
 * certificates do not have to exist.
 */
function placementOf(cluster: Cluster, inventory: PkiInventory, context: RenderContext, hasCaKey: boolean): Placement {
  const placement = new Map(allNodes(cluster).map(({ name }) => [name, new Map<string, PlacedFile[]>()]));
  const placeByMarker = new Map<string, string>();
  const mark = (place: string, part: string): string => {
    // Kubeconfigs contain markers in base64, which must have no padding: so the length is a multiple of 3.
    // The braces keep one marker from being a prefix of another.
    const unpadded = `{${place} ${part}}`;
    const text = unpadded.padEnd(Math.ceil(unpadded.length / 3) * 3, '}');
    placeByMarker.set(text, place);
    placeByMarker.set(Buffer.from(text).toString('base64'), place);
    return text;
  };

  const { fileSets } = renderCluster(cluster, markedPki(inventory, mark, hasCaKey), context);
  for (const { node, files } of fileSets) {
    const placesOnNode = placement.get(node);
    for (const { path, effect, sensitive, content } of files) {
      const text = content.toString('latin1');
      const placesInFile = new Set(
        [...placeByMarker].filter(([each]) => text.includes(each)).map(([, place]) => place),
      );
      for (const place of placesInFile)
        placesOnNode?.set(place, [...(placesOnNode.get(place) ?? []), { path, effect, sensitive }]);
    }
  }
  return placement;
}

/** A PKI with markers instead of PEM text. The marker of a leaf needs no node name, because each node has its own file set. */
function markedPki(inventory: PkiInventory, mark: (place: string, part: string) => string, hasCaKey: boolean): Pki {
  const pair = (place: string): KeyPair => ({
    certificate: mark(place, 'certificate') as Pem,
    key: new SecretPem(mark(place, 'key')),
  });

  const leaves = inventory.leaves.map((entry) => {
    const { use } = entry;
    return { entry, pair: pair(use.kind === 'node' ? leafPlace(use.leaf) : `${use.kind} of the directory`) };
  });

  const authorities = inventory.authorities.map(({ name }): readonly [typeof name, Authority] => {
    const own = pair(authorityPlace(name, 'signer'));
    // `kubernetes` is the cluster CA. If its key is missing, no file of a node can contain it.
    const key = hasCaKey || name !== 'kubernetes' ? own.key : undefined;
    const bundle = mark(authorityPlace(name, 'bundle'), 'certificates') as Pem;
    return [name, { certificate: own.certificate, key, bundle }];
  });

  const { key, certificate } = pair(SERVICE_ACCOUNT_PLACE);
  const serviceAccount = { key, publicKeys: certificate };
  const tokens = new Map(inventory.tokens.map(({ node }) => [node, new SecretText('token')]));
  return makePki({ authorities: new Map(authorities), serviceAccount, leaves, tokens });
}

/**
 * The certificates of an external etcd: those that its members serve, and those in the files of the control-plane nodes. For a
 * file that was not read from its node, the content in `spec.files` is used.
 */
export function seenExternalCertificates(
  { files, endpoints }: ExternalEtcd,
  nodes: readonly NodeState[],
  now: number,
): readonly ExternalEtcdCertificate[] {
  const controlPlane = nodes.filter(({ isWorker }) => !isWorker);
  const members = endpoints.flatMap(({ served }) => [...served.values()]);
  const found = controlPlane.flatMap(({ node, contents }) => certificatesOf(node, files, contents, { members, now }));
  for (const { url, served } of endpoints) {
    for (const [node, certificate] of served)
      found.push({ node, role: 'server', name: 'external-etcd/server', path: url, certificate, renewal: 'member' });
  }
  return found;
}

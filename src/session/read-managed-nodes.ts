/**
 * Reads certificates and keys back from the nodes of a cluster that bootstrap manages.
 *
 * A "leaf" is a certificate that is not a CA. A "generation" is an entry in the cluster's history of CAs, keys and control-plane
 * nodes (`pki/generations`); the nodes and the API keep copies of that history.
 */

import type { Cluster } from '../config/cluster.ts';
import { type ManagedNode, readReachable } from '../health/connect/managed-node.ts';
import { findOutdatedDirectory, rejectOutdatedDirectory } from '../health/state/generations.ts';
import { parseManifest } from '../kubernetes/api/manifest.ts';
import type { NodeAgent } from '../machines/agent.ts';
import type { PkiSource } from '../pki/import.ts';
import { AUTHORITY_PATHS, type PkiInventory, pkiInventory } from '../pki/inventory.ts';
import type { AuthorityName, NodeLeaf } from '../pki/pki.ts';
import { type Endpoints, parseEndpoints } from '../pki/records/endpoints.ts';
import {
  compareGenerations,
  GENERATIONS,
  type Generation,
  generationsText,
  readGenerations,
} from '../pki/records/generation.ts';
import { BUCKET_LOGIN } from '../pki/secrets/bucket-keys.ts';
import { encryptionFiles, readProviders } from '../pki/secrets/encryption.ts';
import { loginFile } from '../pki/secrets/logins.ts';
import type { PkiFile, PkiStore } from '../pki/store.ts';
import { CHAIN } from '../pki/trust/chain.ts';
import { readCertificate } from '../pki/x509/certificate.ts';
import { unlessDamaged } from '../pki/x509/pem-blocks.ts';
import { leafPath } from '../render/credentials/pki-files.ts';
import {
  BUCKET_LOGIN_FILE,
  CONTAINERD_LOGINS,
  ENCRYPTION_CONFIG,
  ENCRYPTION_PROVIDERS,
  ENDPOINTS_FILE,
  KUBELET_CONFIG,
  NODE_STATE,
  PKI,
} from '../render/layout.ts';
import { loginsIn } from '../render/machine/containerd.ts';
import { ADMIN_KUBECONFIG } from '../render/node-files.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../util/concurrency.ts';
import { listAt, textAt } from '../util/json.ts';
import { SecretPem, SecretText } from '../util/secret.ts';

/** The parts of the cluster's `pki/` that were found on its nodes. */
export interface PkiOnNodes {
  readonly pki: PkiSource;
  readonly endpoints: Endpoints | undefined;
  /** CAs whose key is on no node. */
  readonly lostKeys: readonly AuthorityName[];
}

type Files = ReadonlyMap<string, string>;

export const CURRENT_REVISION_FILE = `${NODE_STATE}/current`;
const GENERATIONS_FILE = `${NODE_STATE}/${GENERATIONS}`;
const CA_FILES = Object.values(AUTHORITY_PATHS).flatMap((ca) => [`${ca}.crt`, `${ca}-bundle.crt`, `${ca}.key`]);
const CONTROL_PLANE_FILES = [
  ...[...CA_FILES, CHAIN, 'sa.key', 'sa.pub'].map((file) => `${PKI}/${file}`),
  ...[GENERATIONS_FILE, ENDPOINTS_FILE, ENCRYPTION_CONFIG, ENCRYPTION_PROVIDERS, CONTAINERD_LOGINS, BUCKET_LOGIN_FILE],
];

/**
 * Reads the certificates and keys of a cluster from its nodes.
 * @param inApi the PKI generations recorded in the API. They may be newer than the nodes' records, which changes
 * without SSH do not update.
 * @returns undefined if no control-plane node is managed by bootstrap
 * @throws BootstrapError if a node cannot be read, or belongs to a different cluster
 */
export async function readPkiOnNodes(
  cluster: Cluster,
  agents: readonly Pick<NodeAgent, 'node' | 'read'>[],
  inApi: readonly Generation[] = [],
): Promise<PkiOnNodes | undefined> {
  const inventory = pkiInventory(cluster);
  const read = async (agent: (typeof agents)[number]) => {
    const { node } = agent;
    const isControlPlane = cluster.controlPlaneNodes.some(({ name }) => name === node);
    const otherPaths = [CURRENT_REVISION_FILE, KUBELET_CONFIG, ...(isControlPlane ? CONTROL_PLANE_FILES : [])];
    return [node, await readWithLeaves(agent, leavesOf(inventory, node), otherPaths)] as const;
  };

  const filesByNode: ReadonlyMap<string, Files> = new Map(await mapConcurrent(agents, read, MACHINES_AT_ONCE));
  const managedNames = cluster.controlPlaneNodes
    .map(({ name }) => name)
    .filter((name) => filesByNode.get(name)?.has(CURRENT_REVISION_FILE));
  if (!managedNames.length) return undefined;

  // a change of CAs or nodes may not have reached every node, so the node with the longest history is the source
  const records = managedNames.map((name) => {
    const generations = readGenerations(filesByNode.get(name)?.get(GENERATIONS_FILE) ?? '');
    return { name, generations, trust: new Set<string>() };
  });
  const [newest] = records.toSorted((a, b) => b.generations.length - a.generations.length);
  const sourceNode = newest?.name ?? '';
  // check that node's history against the others, as if it were the history of a cluster directory
  if (newest?.generations.length) rejectOutdatedDirectory(findOutdatedDirectory(newest, records));

  const onNodes = newest?.generations ?? [];
  const isApiNewer = !onNodes.length || compareGenerations(inApi, onNodes).kind === 'ahead';
  const generations = isApiNewer ? inApi : onNodes;

  const sourceFiles: Files = filesByNode.get(sourceNode) ?? new Map();
  const others = otherPkiFiles(cluster, sourceFiles, generations);
  // a node's token for `staticPodURL` is in an HTTP header in its kubelet configuration
  const tokens = inventory.tokens.flatMap(({ node, path }) => {
    const token = /Bearer ([\w-]+)/.exec(filesByNode.get(node)?.get(KUBELET_CONFIG) ?? '')?.[1];
    return token === undefined ? [] : [secretFile(path, token)];
  });
  const pairs = [...filesByNode].flatMap(([node, files]) =>
    leavesOf(inventory, node).flatMap((each) => pairIn(each, files)),
  );

  return {
    endpoints: parseEndpoints(sourceFiles.get(ENDPOINTS_FILE) ?? ''),
    lostKeys: inventory.authorities
      .filter(({ path }) => !sourceFiles.has(`${PKI}/${path}.key`))
      .map(({ name }) => name),
    pki: {
      name: 'the PKI of the cluster',
      shown: (file) => `${sourceNode}:${PKI}/${file}`,
      read: (file) => sourceFiles.get(`${PKI}/${file}`),
      leaves: [...others, ...tokens, ...pairs],
    },
  };
}

/**
 * The files of `pki/` that are not certificates: logins, generations and encryption keys.
 * @param shared the files of a control-plane node
 */
function otherPkiFiles(cluster: Cluster, shared: Files, generations: readonly Generation[]): readonly PkiFile[] {
  const files: PkiFile[] = [];
  const bucketLogin = /"(.+)"/.exec(shared.get(BUCKET_LOGIN_FILE) ?? '')?.[1];
  if (bucketLogin) files.push(secretFile(BUCKET_LOGIN, bucketLogin));
  if (generations.length) files.push({ path: GENERATIONS, content: generationsText(generations) });

  const providers = readProviders(shared.get(ENCRYPTION_PROVIDERS) ?? '');
  files.push(...encryptionFiles(providers, encryptionKeys(shared)));

  const logins = loginsIn(shared.get(CONTAINERD_LOGINS) ?? '', cluster.registries);
  for (const [name, login] of logins) files.push(secretFile(loginFile(name), login));
  return files;
}

const secretFile = (path: string, line: string): PkiFile => ({ path, content: new SecretText(`${line}\n`) });

/**
 * The certificates that nodes got from `apply --frozen`, which does not write them to the cluster directory.
 * @returns those that were issued later than the ones in `pki/`, with their keys
 */
export async function newerCertificates(
  cluster: Cluster,
  nodes: readonly Pick<ManagedNode, 'agent'>[],
  store: Pick<PkiStore, 'read'>,
): Promise<readonly PkiFile[]> {
  const inventory = pkiInventory(cluster);
  const { found } = await readReachable(nodes, async ({ agent }) => {
    const leaves = leavesOf(inventory, agent.node);
    const files = await readWithLeaves(agent, leaves);
    return leaves.flatMap((each) => {
      const pair = pairIn(each, files);
      const own = store.read(`${each.path}.crt`)?.text;
      return issuedAt(pair.at(-1)?.content) > issuedAt(own) ? pair : [];
    });
  });
  return found.flat();
}

const issuedAt = (certificate: PkiFile['content'] = ''): number =>
  unlessDamaged(() => readCertificate(String(certificate)).notBefore) ?? 0;

interface LeafOnNode {
  readonly leaf: NodeLeaf;
  /** In `pki/`, without extension. */
  readonly path: string;
}

const leavesOf = ({ leaves }: PkiInventory, node: string): readonly LeafOnNode[] =>
  leaves.flatMap(({ use, path }) => (use.kind === 'node' && use.node === node ? [{ leaf: use.leaf, path }] : []));

async function readWithLeaves(
  { read }: Pick<NodeAgent, 'read'>,
  leaves: readonly LeafOnNode[],
  otherPaths: readonly string[] = [],
): Promise<Files> {
  const pairs = leaves.flatMap(({ leaf }) => [`${leafPath(leaf)}.crt`, `${leafPath(leaf)}.key`]);
  const found = await read([ADMIN_KUBECONFIG, ...pairs, ...otherPaths]);
  return new Map([...found].map(([path, content]) => [path, content.toString()]));
}

/** A certificate or key in the files of a node. The admin pair is embedded in the admin kubeconfig. */
export function leafFileIn(files: Files, leaf: NodeLeaf, extension: 'crt' | 'key'): string | undefined {
  if (leaf !== 'admin') return files.get(`${leafPath(leaf)}.${extension}`);

  const field = extension === 'crt' ? 'certificate' : 'key';
  const data = new RegExp(`client-${field}-data: "?([\\w+/=]+)`).exec(files.get(ADMIN_KUBECONFIG) ?? '')?.[1];
  return data && Buffer.from(data, 'base64').toString();
}

/** A node's key and certificate, in this order, with their paths in `pki/`. */
function pairIn({ leaf, path }: LeafOnNode, files: Files): readonly PkiFile[] {
  const certificate = leafFileIn(files, leaf, 'crt');
  const key = leafFileIn(files, leaf, 'key');
  if (!certificate || !key) return [];

  return [
    { path: `${path}.key`, content: new SecretPem(key) },
    { path: `${path}.crt`, content: certificate },
  ];
}

/** The keys in an EncryptionConfiguration, by name. */
function encryptionKeys(files: Files): ReadonlyMap<string, string> {
  const config = parseManifest(files.get(ENCRYPTION_CONFIG) ?? '');
  if (typeof config === 'string') return new Map();

  const providers = listAt(config, 'resources').flatMap((group) => listAt(group, 'providers'));
  const keys = providers.flatMap((each) => [...listAt(each, 'secretbox', 'keys'), ...listAt(each, 'aescbc', 'keys')]);
  return new Map(keys.map((key) => [textAt(key, 'name'), textAt(key, 'secret')]));
}

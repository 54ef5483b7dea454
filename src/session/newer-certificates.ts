/** Finds certificates that are newer on the nodes than in the cluster directory, for example after another copy of it has renewed them. */

import type { RenderDirectoryOptions } from '../directory/cluster-directory.ts';
import { type ManagedNode, readReachable } from '../health/connect/managed-node.ts';
import { REVISIONS } from '../machines/revisions.ts';
import { keyMismatch } from '../pki/checks/fit.ts';
import { expiresWithCa, lifeState } from '../pki/checks/life.ts';
import { findRenewed, isCutShort, isExtensionOf, judgeInstalled } from '../pki/checks/newer.ts';
import { AUTHORITY_PATHS, type LeafEntry, pkiInventory } from '../pki/inventory.ts';
import type { Authority, AuthorityName, KeyPair, NodeLeaf, Pki } from '../pki/pki.ts';
import { type Certificate, certificatesIn, hasSameKey, joinPem } from '../pki/x509/certificate.ts';
import { leafPath, SERVER_TRUST_FILE } from '../render/credentials/pki-files.ts';
import { PKI } from '../render/layout.ts';
import { ADMIN_KUBECONFIG } from '../render/node-files.ts';
import { SecretPem } from '../util/secret.ts';
import { CURRENT_REVISION_FILE, leafFileIn } from './read-managed-nodes.ts';
import type { ConnectedCluster } from './session.ts';

/** Node name → path → the content of each installed file with a certificate. */
export type InstalledCertificates = ReadonlyMap<string, ReadonlyMap<string, string>>;

/** A certificate on a node that is newer than the one in the cluster directory. */
export interface NewerLeaf {
  readonly node: string;
  readonly leaf: NodeLeaf;
  readonly entry: LeafEntry;
  /** Undefined if the node cannot keep it: it does not match the cluster file or its key, or must be renewed. */
  readonly pair: KeyPair | undefined;
  /** The key of its CA is available. */
  readonly canBeIssued: boolean;
  /**
   * The node's certificate may be the older one, but it is valid for longer: the directory's ends early, with an outdated CA
   * certificate.
   */
  readonly lastsLonger?: boolean;
  /** It is the directory's own certificate, which the node has extended. */
  readonly isExtended?: boolean;
}

/** A certificate of a CA or its issuers on a node that was renewed for the same key. */
export interface NewerAuthority {
  readonly node: string;
  readonly name: AuthorityName;
  readonly certificate: Certificate;
}

interface Search extends Pick<RenderDirectoryOptions, 'renewal' | 'renewBefore'> {
  readonly installed: InstalledCertificates;
  /** The certificates that this run has issued, as PEM. They count as the newest, whatever clock the others are from. */
  readonly issued: ReadonlySet<string>;
  readonly authorities: readonly NewerAuthority[];
}

/** Reads the certificates of the reachable nodes. Call it in parallel with another read, so that both share one request. */
export async function readInstalledCertificates(
  nodes: readonly ManagedNode[],
  pki: Pki,
): Promise<InstalledCertificates> {
  const leavesOf = ({ name }: ManagedNode) => [...(pki.nodes.get(name)?.keys() ?? [])];
  const read = async (node: ManagedNode) => [node.name, await certificatesOn(node, leavesOf(node))] as const;
  const withLeaves = nodes.filter((node) => leavesOf(node).length);
  const { found } = await readReachable(withLeaves, read);
  return new Map(found);
}

/** A missing or damaged file is taken from the current revision, so that its repair does not install an older certificate. */
async function certificatesOn(
  { agent }: ManagedNode,
  leaves: readonly NodeLeaf[],
): Promise<ReadonlyMap<string, string>> {
  const paths = leaves.map((leaf) => pathOf(leaf, 'crt'));
  const files = asTexts(
    await agent.read([
      ...paths,
      ...Object.values(AUTHORITY_PATHS).map(bundleOf),
      SERVER_TRUST_FILE,
      CURRENT_REVISION_FILE,
    ]),
  );

  const isLost = (leaf: NodeLeaf) => !certificatesIn(leafFileIn(files, leaf, 'crt') ?? '').length;
  const lost = leaves.filter(isLost).map((leaf) => pathOf(leaf, 'crt'));
  const current = Number(files.get(CURRENT_REVISION_FILE));
  if (!lost.length || !Number.isInteger(current)) return files;

  const inRevision = (path: string) => `${REVISIONS}/${current}/files${path}`;
  const stored = await agent.read(lost.map(inRevision));
  for (const path of lost) files.set(path, stored.get(inRevision(path))?.toString() ?? '');
  return files;
}

const pathOf = (leaf: NodeLeaf, extension: 'crt' | 'key'): string =>
  leaf === 'admin' ? ADMIN_KUBECONFIG : `${leafPath(leaf)}.${extension}`;

const bundleOf = (authorityPath: string): string => `${PKI}/${authorityPath}-bundle.crt`;

const asTexts = (files: ReadonlyMap<string, Buffer>) => new Map([...files].map(([path, file]) => [path, String(file)]));

/** Compares the certificates of the nodes with `pki`. Keys are only read for those that are newer. */
export async function findNewerLeaves(
  { cluster, connections }: Pick<ConnectedCluster, 'cluster' | 'connections'>,
  pki: Pki,
  search: Search,
): Promise<readonly NewerLeaf[]> {
  const { leaves } = pkiInventory(cluster);
  const { found } = await readReachable([...connections.controlPlane, ...connections.workers], async (node) => {
    const newer = leaves.flatMap((entry) => compareLeaf(node.name, entry, pki, search) ?? []);
    if (!newer.length) return [];

    const keys = asTexts(await node.agent.read(newer.map(({ leaf }) => pathOf(leaf, 'key'))));
    return newer.map(({ certificate, isKept, ...each }): NewerLeaf => {
      const key = new SecretPem(leafFileIn(keys, each.leaf, 'key') ?? '');
      const isUsable = isKept && !keyMismatch(certificate, key);
      return { ...each, pair: isUsable ? { certificate: certificate.pem, key } : undefined };
    });
  });
  return found.flat();
}

/** Undefined unless the node has a newer certificate for this entry. */
function compareLeaf(node: string, entry: LeafEntry, pki: Pki, search: Search) {
  const { use } = entry;
  if (use.kind !== 'node' || use.node !== node) return undefined;

  const { leaf } = use;
  const ownText = pki.nodes.get(node)?.get(leaf)?.certificate;
  const installedText = leafFileIn(search.installed.get(node) ?? new Map(), leaf, 'crt');
  if (!ownText || !installedText || installedText === ownText) return undefined;

  const authority = pki.authorities.get(entry.authority);
  const [issuer] = certificatesIn(authority?.certificate ?? '');
  const [installed] = certificatesIn(installedText);
  const [own] = certificatesIn(ownText);
  if (!issuer || !installed || !own) return undefined;

  const now = Date.now();
  const comparison = { installed, own, issuer, now };
  const canBeIssued = authority?.key !== undefined;
  const newer = { node, leaf, entry, canBeIssued, certificate: installed };
  if (keepsLongerLife(entry, search) && isCutShort(comparison)) return { ...newer, lastsLonger: true, isKept: true };

  const verdict = judgeInstalled(comparison);
  if (verdict === 'replace' || search.issued.has(ownText)) return undefined;

  // the newer certificate can be due for renewal before the one in the directory, if it was issued with a shorter validity
  const within = search.renewal?.paths.has(entry.path) ? search.renewal.within : search.renewBefore;
  const isDue = canBeIssued && lifeState(installed, now, within) !== 'ok' && !expiresWithCa(installed, issuer);
  return { ...newer, isExtended: isExtensionOf(installed, own), isKept: verdict === 'keep' && !isDue };
}

/**
 * Whether the node keeps a certificate that lasts longer than the directory's. That is the case if the directory lacks a renewal
 * of the CA, and therefore issues certificates that end early, unless the user has requested this renewal unconditionally.
 */
function keepsLongerLife({ path, authority }: LeafEntry, { renewal, authorities }: Search): boolean {
  const isRequested = renewal?.paths.has(path) && renewal.within === undefined;
  return !isRequested && authorities.some(({ name }) => name === authority);
}

/** For each CA and its issuers, the latest certificate that a node has for its key, if that is newer than the one in `pki`. */
export function findNewerAuthorities(pki: Pki, installed: InstalledCertificates): readonly NewerAuthority[] {
  const now = Date.now();
  return [...pki.authorities].flatMap(([name, { bundle, chain = '' }]) => {
    const own = [bundle, chain].flatMap(certificatesIn);
    const renewed = [...installed].flatMap(([node, files]) => {
      const onNode = [bundleOf(AUTHORITY_PATHS[name]), SERVER_TRUST_FILE].flatMap((path) =>
        certificatesIn(files.get(path) ?? ''),
      );
      return findRenewed(onNode, own, now).map((certificate) => ({ node, name, certificate }));
    });

    const latestFirst = renewed.sort((a, b) => b.certificate.notBefore - a.certificate.notBefore);
    return latestFirst.filter(
      (each) => latestFirst.find(({ certificate }) => hasSameKey(certificate, each.certificate)) === each,
    );
  });
}

/** `pki` with the certificates that the nodes keep. */
export function withKept(pki: Pki, leaves: readonly NewerLeaf[], newer: readonly NewerAuthority[]): Pki {
  const nodes = new Map([...pki.nodes].map(([node, pairs]) => [node, new Map(pairs)]));
  for (const { node, leaf, pair } of leaves) if (pair) nodes.get(node)?.set(leaf, pair);

  const authorities = new Map(pki.authorities);
  for (const { name, certificate } of newer) {
    const own = authorities.get(name);
    if (own) authorities.set(name, withCertificate(own, certificate));
  }
  return { ...pki, nodes, authorities };
}

function withCertificate(own: Authority, renewed: Certificate): Authority {
  const replacedIn = (pem: string) =>
    joinPem(certificatesIn(pem).map((each) => (hasSameKey(each, renewed) ? renewed : each)));
  const { certificate, bundle, chain } = own;
  return {
    ...own,
    certificate: replacedIn(certificate),
    bundle: replacedIn(bundle),
    ...(chain && { chain: replacedIn(chain) }),
  };
}

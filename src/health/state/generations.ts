/**
 * Detects a cluster directory that is out of date. A generation is one set of a cluster's CAs, keys and control-plane nodes. The nodes
 * and the API record the generations that they were given, and this file compares those records with the directory.
 */

import { type ApiClient, bodyOf, isSuccess } from '../../clients/api-client.ts';
import type { Cluster } from '../../config/cluster.ts';
import type { ConfigMap } from '../../kubernetes/api/objects.ts';
import type { NodeAgent } from '../../machines/agent.ts';
import { REVISIONS } from '../../machines/revisions.ts';
import {
  authoritiesIn,
  compareGenerations,
  type Generation,
  generationsText,
  providersIn,
  readGenerations,
  type Trust,
  tokenKeysIn,
} from '../../pki/records/generation.ts';
import type { Rotated } from '../../pki/rotation/phases.ts';
import { type ProviderLists, readProviders } from '../../pki/secrets/encryption.ts';
import { type Certificate, certificatesIn } from '../../pki/x509/certificate.ts';
import { PemError, unlessDamaged } from '../../pki/x509/pem-blocks.ts';
import { BACKDATED_MS } from '../../pki/x509/x509.ts';
import type { ClusterObject } from '../../render/cluster/object.ts';
import {
  BUNDLES,
  NODE_GENERATIONS_FILE,
  RECORD_PATHS,
  TOKEN_KEYS,
  TRUST_PATHS,
} from '../../render/credentials/trust-paths.ts';
import { ENCRYPTION_PROVIDERS, EXTENSION_TIMER, PKI } from '../../render/layout.ts';
import { suggest } from '../../util/advice.ts';
import { nothingChanged } from '../../util/changed.ts';
import { BootstrapError, ignoreBootstrapError } from '../../util/errors.ts';
import { HOUR_MS } from '../../util/time-units.ts';
import { readReachable } from '../connect/managed-node.ts';
import { CONFIG_MAP, CONFIG_MAP_PATH, KEYS } from './bootstrap-config-map.ts';
import { findNewerTrust, newerTrustText, type TrustedKey, type TrustedKeys } from './newer-trust.ts';

/** The trusted CAs and keys according to the cluster directory. */
export interface DirectoryTrust {
  readonly generations: readonly Generation[];
  readonly trust: Trust;
  /** Also the CAs that its rotations have removed. */
  readonly known?: Trust;
}

/** Why this cluster directory is out of date and must not change the cluster. */
export type OutdatedDirectory =
  /** `by`: the generations that it lacks, oldest first. */
  | { readonly kind: 'behind'; readonly who: readonly string[]; readonly by: readonly Generation[] }
  /** `evidence`: what the files of nodes show, if no generation records it. */
  | { readonly kind: 'behind'; readonly who: readonly string[]; readonly evidence: readonly string[] }
  /** It belongs to a different cluster, or to a copy that was changed independently. */
  | { readonly kind: 'unrelated'; readonly who: readonly string[]; readonly last: Generation | undefined };

/** The generations recorded on a node or in the API. */
export interface GenerationRecord {
  /** For messages: a node name, or `the API`. */
  readonly name: string;
  /** Empty if none are recorded. */
  readonly generations: readonly Generation[];
  /** The trusted CAs and keys according to its files, if available. */
  readonly trust: Trust;
  /** Undefined for the API, and for nodes whose files are not from bootstrap. */
  readonly keys?: TrustedKeys;
}

export type GenerationRecords = ReadonlyMap<NodeAgent, GenerationRecord>;

/**
 * The record of a node.
 * @param files must contain all {@link RECORD_PATHS} that exist on it
 */
export function recordInFiles(name: string, files: ReadonlyMap<string, Buffer>): GenerationRecord {
  const generations = readGenerations(files.get(NODE_GENERATIONS_FILE)?.toString() ?? '');
  const record = { name, generations, trust: trustIn((path) => files.get(path)) };
  return files.has(`${PKI}/ca-bundle.crt`) ? { ...record, keys: trustedKeysIn(files) } : record;
}

/**
 * Reads the records of all nodes, and lists unreachable ones.
 * @throws BootstrapError if a node cannot be read
 */
export async function readGenerationRecords(nodes: readonly { readonly agent: NodeAgent }[]) {
  const { found, unreachable } = await readReachable(nodes, async ({ agent }) => {
    const files = await agent.read(RECORD_PATHS);
    return [agent, recordInFiles(agent.node, files)] as const;
  });
  return { records: new Map(found), unreachable };
}

/** The record for the API, for commands without access to the nodes. */
export function generationsObject(
  { generations }: DirectoryTrust,
  cluster: Pick<Cluster, 'addedProtections'>,
): ClusterObject {
  const { apiVersion, kind, ...names } = CONFIG_MAP;
  // written together with the object, so that no new cluster is ever without it
  const annotations = { 'bootstrap/protections': 'profile' };
  const metadata = cluster.addedProtections().length ? { ...names, annotations } : names;
  return {
    ...CONFIG_MAP,
    data: { apiVersion, kind, metadata, data: { [KEYS.generations]: generationsText(generations) } },
  };
}

/** @throws ProbeError if the API does not respond */
export async function readApiRecord(api: Pick<ApiClient, 'get'>): Promise<GenerationRecord> {
  return recordIn(await api.get(CONFIG_MAP_PATH));
}

/** Seconds for an API server to respond from its cache. */
const CACHE_SECONDS = 2;

/** The records of the API servers that respond. They are read from their caches, which need no quorum. */
export async function readCachedApiRecords(
  servers: readonly { api(): Promise<Pick<ApiClient, 'request'>> }[],
): Promise<readonly GenerationRecord[]> {
  const request = { query: { resourceVersion: '0' }, seconds: CACHE_SECONDS };
  const answers = await Promise.all(
    servers.map((server) =>
      server
        .api()
        .then((api) => api.request('GET', CONFIG_MAP_PATH, request))
        .catch(ignoreBootstrapError),
    ),
  );
  return answers.flatMap((answer) => (answer && isSuccess(answer) ? recordIn(bodyOf<ConfigMap>(answer)) : []));
}

function recordIn(object: ConfigMap | undefined): GenerationRecord {
  const generations = readGenerations(object?.data?.[KEYS.generations] ?? '');
  return { name: 'the API', generations, trust: new Set() };
}

/** Checks whether a record is newer than this directory, or unrelated to it. */
export function findOutdatedDirectory(
  own: DirectoryTrust,
  records: readonly GenerationRecord[],
): OutdatedDirectory | undefined {
  const seen = records.map((record) => ({ ...record, comparison: compareRecord(own, record) }));
  const unrelated = seen.filter(({ comparison: { kind } }) => kind === 'unrelated');
  const [first] = unrelated;
  if (first) return { kind: 'unrelated', who: namesOf(unrelated), last: first.generations.at(-1) };

  const behind = seen.flatMap(({ name, comparison: each }) => (each.kind === 'behind' ? [{ name, by: each.by }] : []));
  const [furthestAhead] = [...behind].sort((a, b) => b.by.length - a.by.length);
  return furthestAhead
    ? { kind: 'behind', who: namesOf(behind), by: furthestAhead.by }
    : findOutdatedByFiles(own, records);
}

/** Checks whether the CAs and keys in the files of a node are from a newer copy of this directory. */
function findOutdatedByFiles(own: DirectoryTrust, records: readonly GenerationRecord[]): OutdatedDirectory | undefined {
  const found = records.flatMap((record) => findNewerTrust(own, record).map((newer) => ({ name: record.name, newer })));
  if (!found.length) return undefined;

  const evidence = new Set(found.map(({ name, newer }) => `${name} ${newerTrustText(newer)}`));
  return { kind: 'behind', who: namesOf(found), evidence: [...evidence] };
}

/** Compares the directory with the API's records. Commands that use SSH need this too: changes without SSH are only recorded there. */
export function findOutdatedByApi(
  own: DirectoryTrust,
  ofApi: readonly GenerationRecord[],
  ofNodes: Iterable<GenerationRecord>,
): OutdatedDirectory | undefined {
  const histories = [...ofNodes].filter(({ generations }) => generations.length);
  // An API record that contradicts the nodes comes from a restored etcd snapshot. It is ignored, because no directory could
  // match both.
  const current = ofApi.filter((record) => findOutdatedDirectory(record, histories)?.kind !== 'unrelated');
  return findOutdatedDirectory(own, current);
}

const namesOf = (records: readonly { readonly name: string }[]) => [...new Set(records.map(({ name }) => name))];

/** How the directory relates to a record. `ahead` means that the directory is not out of date; see also `compareGenerations`. */
function compareRecord({ generations, trust, known = new Set() }: DirectoryTrust, record: GenerationRecord) {
  if (record.generations.length) return compareGenerations(generations, record.generations);
  // Workers and machines from user-data record no generations, so their CAs are compared. If one still trusts a CA that this
  // directory has removed, for example after a revert to a disk snapshot, it belongs to this cluster and is only behind.
  const hasRemovedCa = [...record.trust].some((line) => known.has(line) && !trust.has(line));
  if (hasRemovedCa) return { kind: 'ahead' } as const;

  // Without recorded generations, the directory must know at least one trusted CA for each purpose.
  // A `Trust` has lines such as `etcd trusts …`, whose first word is the purpose.
  const purposes = new Set([...record.trust].map((line) => line.slice(0, line.indexOf(' '))));
  const isKnown = (purpose: string) => {
    const own = [...trust].filter((line) => line.startsWith(`${purpose} trusts `));
    return !own.length || own.some((line) => record.trust.has(line));
  };
  return { kind: [...purposes].every(isKnown) ? 'ahead' : 'unrelated' } as const;
}

/** Whether a record matches the generations of this directory. */
export function isUpToDate({ generations }: DirectoryTrust, record: GenerationRecord): boolean {
  return generationsText(record.generations) === generationsText(generations);
}

/** The reason as lines of text; the first one is a complete sentence. */
export function outdatedDirectoryLines(outdated: OutdatedDirectory): readonly string[] {
  const who = outdated.who.join(', ');
  const isOne = outdated.who.length === 1;
  if ('evidence' in outdated)
    return [
      `this cluster directory is out of date: ${who} ${isOne ? 'has' : 'have'} newer CAs or keys`,
      ...outdated.evidence,
    ];
  if (outdated.kind === 'behind')
    return [
      `this cluster directory is out of date: ${who} ${isOne ? 'has' : 'have'} newer records`,
      ...outdated.by.map(generationText),
    ];

  const { last } = outdated;
  if (!last) return [`this cluster directory does not belong to ${who}: it has none of the CAs there`];
  return [
    `${who} ${isOne ? 'belongs' : 'belong'} to a different cluster, or ${isOne ? 'was' : 'were'} changed with a different copy of this cluster directory`,
    generationText(last),
  ];
}

/** `2026-12-17 08:40 UTC by ann@desk: rotation of the CA etcd: trust`. */
export function generationText({ since, by, what }: Generation): string {
  return `${since.slice(0, 16).replace('T', ' ')} UTC by ${by}: ${what}`;
}

export function outdatedDirectoryHint(outdated: OutdatedDirectory): string {
  if ('evidence' in outdated)
    return `copy cluster.yaml and pki/ from the directory that has rotated them, run ${suggest('bootstrap render')}, and run the command again. If that directory was lost, ${suggest('bootstrap init --from-cluster')} restores it in an empty directory. If a CA or key was added on the node manually, remove it from ${PKI} there, or add it to the same file in pki/`;
  return outdated.kind === 'behind'
    ? `copy cluster.yaml and pki/ from the directory in which these changes were made (an older cluster.yaml would undo them), and run the command again. If that directory was lost during a rotation, run ${suggest('bootstrap certs rotate-ca --from-nodes')}; otherwise, ${suggest('bootstrap init --from-cluster')} restores it in an empty directory`
    : `check that this is the right directory, and that its nodes have the right addresses. If so, copy cluster.yaml and pki/ from the copy that was used last. To reset a machine that a different cluster no longer uses, run ${suggest('bootstrap reset --node NAME --force')}`;
}

/** @throws BootstrapError `refused` if the directory is out of date */
export function rejectOutdatedDirectory(outdated: OutdatedDirectory | undefined, outcome = nothingChanged()): void {
  if (!outdated) return;
  const [first = '', ...more] = outdatedDirectoryLines(outdated);
  throw new BootstrapError('refused', [first, ...more.map((line) => `  ${line}`), outcome].join('\n'), {
    hint: outdatedDirectoryHint(outdated),
  });
}

const SIGNING = { certificate: `${PKI}/ca.crt`, key: `${PKI}/ca.key` } as const;

/** The trusted CAs and keys in these files. Damaged files are ignored. */
function trustIn(contentOf: (path: string) => Buffer | undefined): Trust {
  const read = (path: string, lines: (text: string) => readonly string[]): readonly string[] => {
    const content = contentOf(path);
    try {
      return content ? lines(content.toString()) : [];
    } catch (error) {
      if (error instanceof PemError) return [];
      throw error;
    }
  };

  return new Set([
    ...BUNDLES.flatMap(([name, path]) => read(path, (text) => authoritiesIn(text, name))),
    ...read(TOKEN_KEYS, tokenKeysIn),
    ...read(ENCRYPTION_PROVIDERS, (text) => providersIn(readProviders(text))),
  ]);
}

/** The keys in the trust bundles of a node. Damaged files are ignored. */
function trustedKeysIn(files: ReadonlyMap<string, Buffer>): TrustedKeys {
  const textOf = (path: string) => files.get(path)?.toString() ?? '';
  const tokenKeys = unlessDamaged(() => tokenKeysIn(textOf(TOKEN_KEYS))) ?? [];
  const keys = new Map<Rotated, readonly TrustedKey[]>([['service-account', tokenKeys.map((line) => ({ line }))]]);

  for (const [name, path] of BUNDLES.filter(([, each]) => each.endsWith('-bundle.crt'))) {
    const [issuer] = certificatesIn(textOf(path.replace('-bundle.crt', '.crt')));
    const keysOf = (ca: Certificate) =>
      authoritiesIn(ca.pem, name).map((line) => ({
        line,
        createdAt: createdAt(ca),
        issues: ca.fingerprint === issuer?.fingerprint,
      }));
    keys.set(name, certificatesIn(textOf(path)).flatMap(keysOf));
  }
  return keys;
}

/**
 * When a CA was created. bootstrap backdates `notBefore` of its own CAs by `BACKDATED_MS`. They are recognized by their
 * validity, which is a whole number of hours plus that time.
 */
function createdAt({ notBefore, notAfter }: Certificate): number {
  return (notAfter - notBefore) % HOUR_MS === BACKDATED_MS ? notBefore + BACKDATED_MS : notBefore;
}

/** The CA bundles of a control-plane node and its public service-account keys, as PEM. */
export async function trustBundlesOn(agent: Pick<NodeAgent, 'read'>): Promise<ReadonlyMap<Rotated, string>> {
  const files = await agent.read(TRUST_PATHS);
  const paths = [
    ...BUNDLES.filter(([, path]) => path.endsWith('-bundle.crt')),
    ['service-account', TOKEN_KEYS] as const,
  ];
  const existing = paths.filter(([, path]) => files.has(path));
  return new Map(existing.map(([name, path]) => [name, String(files.get(path))]));
}

const revisionPath = (revision: number, path: string): string => `${REVISIONS}/${revision}/${path}`;

/**
 * The encryption providers of API servers in a revision.
 * @param files see `revisionTrustPaths`
 */
export const revisionProviders = (files: ReadonlyMap<string, Buffer>, revision: number): ProviderLists =>
  readProviders(files.get(revisionPath(revision, `files${ENCRYPTION_PROVIDERS}`))?.toString() ?? '');

/** Files in the stored revisions of a node that contain trusted CAs and keys. */
export function revisionTrustPaths(revisions: readonly number[]): readonly string[] {
  return revisions.flatMap((revision) => [
    revisionPath(revision, 'index'),
    ...TRUST_PATHS.map((path) => revisionPath(revision, `files${path}`)),
  ]);
}

/**
 * The `Trust` of a set of node files. If they include the key of the cluster CA (`hasKey`), it also has a `signs` line for that
 * CA.
 */
export function trustOfFiles(
  read: (path: string) => Buffer | undefined,
  hasKey = read(SIGNING.key) !== undefined,
): Trust {
  const signers = trustIn((path) => (hasKey && path === SIGNING.certificate ? read(path) : undefined));
  return new Set([...trustIn(read), ...[...signers].map((line) => line.replace(' trusts ', ' signs '))]);
}

/**
 * Stored revisions that trust a CA or key that the cluster no longer trusts, or contain the key of a CA that no longer signs.
 * Nodes must never return to them.
 * @param files see `revisionTrustPaths`
 * @param trust the currently trusted CAs and keys
 */
export function revisionsWithRemovedTrust(
  files: ReadonlyMap<string, Buffer>,
  revisions: readonly number[],
  trust: Trust,
): readonly number[] {
  return revisions.filter((revision) => {
    const stored = (path: string) => files.get(revisionPath(revision, `files${path}`));
    const index = files.get(revisionPath(revision, 'index'))?.toString() ?? '';
    const trusted = trustOfFiles(stored, index.includes(`\t${SIGNING.key}\n`));
    return [...trusted].some((line) => !trust.has(line));
  });
}

/**
 * Stored revisions with the files of spec.pki.extendOnNodes, and so with the keys of all CAs.
 * @param files see `revisionTrustPaths`
 */
export const revisionsWithExtension = (files: ReadonlyMap<string, Buffer>, revisions: readonly number[]) =>
  revisions.filter((revision) => files.get(revisionPath(revision, 'index'))?.includes(`\t${EXTENSION_TIMER}\n`));

/** The invariants that must hold after each change of a node. Part of the model test: see README.md. */

import { createPrivateKey, createPublicKey, type KeyObject, X509Certificate } from 'node:crypto';
import { blocksIn } from './api.ts';
import { type Cluster, type Machine, PKI, timeOn } from './machines.ts';

// Judges the files of the nodes with node:crypto only, so that a fault in src/pki cannot hide itself.

type Invariant =
  | 'no node goes back'
  | 'all nodes trust each other'
  | 'removed trust stays removed'
  | 'a finished rotation has removed the trust'
  | 'new certificates are valid on their node'
  | 'a node that extends its certificates never expires'
  | 'an extension only moves the end'
  | 'a removed CA is reported'
  | 'the CAs of users stay'
  | 'the advice repairs a reverted machine'
  | 'git stages no plain key'
  | 'a clone has all keys'
  | 'no internal error'
  | 'the advice leads to a finished rotation';

export class Violation extends Error {
  readonly invariant: Invariant;

  constructor(invariant: Invariant, evidence: string) {
    super(`violated: ${invariant}: ${evidence}`);
    this.invariant = invariant;
  }
}

export type Purpose = 'kubernetes' | 'etcd' | 'front-proxy' | 'service-account';

function purposeOf(path: string): Purpose {
  if (path.includes('etcd')) return 'etcd';
  if (path.includes('front-proxy')) return 'front-proxy';
  return /\/sa\.\w+$/.test(path) ? 'service-account' : 'kubernetes';
}

/** A CA or a service-account key. */
interface Signer {
  /** Such as `etcd #2`. */
  readonly name: string;
  /** The order in which the signers of a purpose first reached a node. */
  readonly rank: number;
  readonly key: KeyObject;
  readonly purpose: Purpose;
}

/** A certificate that a node presents, or a key with which it signs. */
interface Credential {
  readonly signer: Signer | undefined;
  readonly issued: number;
}

/** By path. */
interface Observation {
  readonly trusted: Map<string, readonly Signer[]>;
  readonly credentials: Map<string, Credential>;
}

/** What the nodes have had so far. */
export interface History {
  readonly signers: Signer[];
  readonly last: Map<string, Observation>;
  /** `NODE PATH SIGNER` */
  readonly removed: Set<string>;
  /** The results for files that were seen before, because parsing them is slow. */
  readonly parsed: Map<string, unknown>;
}

export const newHistory = (): History => ({ signers: [], last: new Map(), removed: new Set(), parsed: new Map() });

function once<T>({ parsed }: History, key: string, parse: () => T): T {
  if (!parsed.has(key)) parsed.set(key, parse());
  return parsed.get(key) as T;
}

/** The files of a machine, and those that its admin.conf embeds. */
export function pemFilesOf(machine: Machine): ReadonlyMap<string, string> {
  const files = new Map([...machine].filter(([path]) => path.startsWith(PKI)));
  const fields = {
    'certificate-authority': 'ca-bundle.crt',
    'client-certificate': 'client.crt',
    'client-key': 'client.key',
  };
  for (const [field, name] of Object.entries(fields)) {
    const data = new RegExp(`${field}-data: "?([\\w+/=]+)`).exec(machine.get('/etc/kubernetes/admin.conf') ?? '')?.[1];
    if (data) files.set(`/etc/kubernetes/admin.conf/${name}`, atob(data));
  }
  return files;
}

function trustedIn(history: History, purpose: Purpose, text: string): readonly Signer[] {
  const blocks = text.match(/-----BEGIN[^-]+-----[^-]+-----END[^-]+-----/g) ?? [];
  return blocks.map((block) => {
    const key = createPublicKey(block);
    const known = history.signers.filter((each) => each.purpose === purpose);
    const found = known.find((each) => each.key.equals(key));
    if (found) return found;

    const signer = { name: `${purpose} #${known.length + 1}`, rank: known.length, key, purpose };
    history.signers.push(signer);
    return signer;
  });
}

function credentialIn({ signers }: History, place: string, text: string, keyText: string | undefined): Credential {
  const known = signers.filter(({ purpose }) => purpose === purposeOf(place));
  if (place.endsWith('/sa.key')) {
    const key = createPublicKey(text);
    return { signer: known.find((each) => each.key.equals(key)), issued: 0 };
  }

  const certificate = new X509Certificate(text);
  const hasKey = keyText === undefined ? certificate.ca : certificate.checkPrivateKey(createPrivateKey(keyText));
  if (!hasKey) throw new Violation('all nodes trust each other', `${place} lacks its key`);
  const signer = known.find(({ key }) => certificate.verify(key));
  return { signer, issued: certificate.ca ? 0 : Date.parse(certificate.validFrom) };
}

function observe(history: History, node: string, machine: Machine): Observation {
  const files = pemFilesOf(machine);
  const isBundle = (path: string) => /-bundle\.crt$|\/sa\.pub$/.test(path);
  const seen: Observation = { trusted: new Map(), credentials: new Map() };
  const read = <T>(path: string, texts: readonly unknown[], parse: () => T): T => {
    try {
      return once(history, [purposeOf(path), isBundle(path), ...texts].join(), parse);
    } catch (error) {
      if (error instanceof Violation) throw error;
      throw new Violation('all nodes trust each other', `${node}:${path} is damaged`);
    }
  };

  for (const [path, text] of files)
    if (isBundle(path))
      seen.trusted.set(
        path,
        read(path, [text], () => trustedIn(history, purposeOf(path), text)),
      );
  for (const [path, text] of files) {
    if (isBundle(path) || !/\.crt$|\/sa\.key$/.test(path)) continue;
    const key = files.get(path.replace(/crt$/, 'key'));
    seen.credentials.set(
      path,
      read(path, [text, key], () => credentialIn(history, `${node}:${path}`, text, key)),
    );
  }
  return seen;
}

/** @throws Violation if a certificate that the node has just got is not valid by its clock */
export function judgeValidity(history: History, node: string, before: Machine, after: Machine, now: number): void {
  const earlier = pemFilesOf(before);
  for (const [path, text] of pemFilesOf(after)) {
    if (!/(?<!-bundle)\.crt$/.test(path) || text === earlier.get(path) || !blocksIn(text).length) continue;

    const { validFrom, validTo } = once(history, `certificate ${text}`, () => new X509Certificate(text));
    if (Date.parse(validFrom) <= now && now < Date.parse(validTo)) continue;
    const evidence = `${node}:${path} is valid from ${validFrom} to ${validTo}, but its clock shows ${new Date(now).toUTCString()}`;
    throw new Violation('new certificates are valid on their node', evidence);
  }
}

/** The CAs in this text that the nodes have trusted, and that none trusts any longer. */
export function removedCasIn({ signers, last }: History, text: string): readonly string[] {
  const trusted = [...last.values()].flatMap((seen) => [...seen.trusted.values()].flat());
  const keys = blocksIn(text).map((block) => createPublicKey(block));
  return signers
    .filter((each) => !trusted.includes(each) && keys.some((key) => key.equals(each.key)))
    .map(({ name }) => name);
}

/** Why a node may have older files than before. */
export interface Excuse {
  /** The user has asked for a rollback. */
  readonly isRollback?: boolean;
  /** A new machine has no certificates to compare with. It must still have the signers and the trust of the old one. */
  readonly isNewMachine?: boolean;
}

/** @throws Violation */
export function judgeNodes(history: History, cluster: Cluster, excuse: Excuse): void {
  const { machines } = cluster;
  const now = new Map([...machines].map(([node, machine]) => [node, observe(history, node, machine)]));
  for (const [node, seen] of now) {
    const before = history.last.get(node);
    if (before) judgeCredentials(node, before, seen, { ...excuse, now: timeOn(cluster, node) });
    if (before) judgeTrust(history, node, before, seen, excuse);
    history.last.set(node, seen);
  }
  judgeMutualTrust(now);
}

function judgeCredentials(
  node: string,
  before: Observation,
  seen: Observation,
  excuse: Excuse & { now: number },
): void {
  if (excuse.isRollback) return;

  const time = (milliseconds: number) => new Date(milliseconds).toISOString().slice(0, 16);
  for (const [path, { signer, issued }] of seen.credentials) {
    const old = before.credentials.get(path);
    if (!old?.signer || !signer) continue;

    const wentBack = (from: string, to: string) =>
      new Violation('no node goes back', `${node}:${path} was ${from}, and is now ${to}`);
    if (signer.rank < old.signer.rank) throw wentBack(`of ${old.signer.name}`, `of ${signer.name}`);
    // a certificate from a clock that was ahead is not valid yet, so an earlier one may replace it
    if (signer === old.signer && issued < old.issued && old.issued <= excuse.now && !excuse.isNewMachine)
      throw wentBack(`issued at ${time(old.issued)}`, `issued at ${time(issued)}`);
  }
}

function judgeTrust({ removed }: History, node: string, before: Observation, seen: Observation, excuse: Excuse): void {
  for (const [path, signers] of seen.trusted) {
    const back = signers.find(({ name }) => removed.has(`${node} ${path} ${name}`));
    if (back) throw new Violation('removed trust stays removed', `${node}:${path} has ${back.name} again`);

    for (const { name, rank } of before.trusted.get(path)?.filter((each) => !signers.includes(each)) ?? []) {
      if (!excuse.isRollback && signers.every((kept) => kept.rank < rank))
        throw new Violation('no node goes back', `${node}:${path} has lost the new ${name}`);
      removed.add(`${node} ${path} ${name}`);
    }
  }
}

function judgeMutualTrust(nodes: ReadonlyMap<string, Observation>): void {
  const bundles = [...nodes].flatMap(([node, { trusted }]) => [...trusted].map(([path, all]) => ({ node, path, all })));
  for (const [node, { credentials }] of nodes)
    for (const [path, { signer }] of credentials) {
      const lacking = bundles.find(
        (each) => purposeOf(each.path) === purposeOf(path) && !(signer && each.all.includes(signer)),
      );
      if (!lacking) continue;

      const evidence = `${lacking.node}:${lacking.path} lacks ${signer?.name ?? 'the signer'} of ${node}:${path}`;
      throw new Violation('all nodes trust each other', evidence);
    }
}

/** After a rotation, the nodes trust only the newest signer; after a rollback, only an earlier one. */
export function judgeFinished({ last, signers }: History, purposes: readonly Purpose[], isRollback: boolean): void {
  for (const [node, { trusted }] of last)
    for (const [path, all] of trusted) {
      if (!purposes.includes(purposeOf(path))) continue;

      const newest = signers.findLast(({ purpose }) => purpose === purposeOf(path));
      const isRight = all.length === 1 && (isRollback || (all[0] === newest && newest?.rank !== 0));
      const evidence = `${node}:${path} has ${all.map(({ name }) => name).join(' and ')}`;
      if (!isRight) throw new Violation('a finished rotation has removed the trust', evidence);
    }
}

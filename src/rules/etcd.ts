import { lastFlag, valuesByName } from '../kubernetes/flags/command-line.ts';
import { isLoopback, parseEtcdUrl } from '../kubernetes/values/addresses.ts';
import { etcdNeededBefore, etcdStopsBetween } from '../kubernetes/versions/etcd-releases.ts';
import { isOlder, minorsBetween, minorText, type Release } from '../kubernetes/versions/version.ts';
import { IDENTITY, type ProviderLists } from '../pki/secrets/encryption.ts';
import { onHost } from '../render/check/mounts.ts';
import { ENCRYPTION_CONFIG, MANIFESTS } from '../render/layout.ts';
import { etcdDataDir, etcdSetting, type Process } from '../render/manifests/process.ts';
import { suggest } from '../util/advice.ts';
import { bytesInWords } from '../util/text.ts';
import {
  type AskingRule,
  type DataChange,
  isTaken,
  type LiveChange,
  type ProcessChange,
  type Rejection,
  type Rule,
} from './rejection.ts';
import {
  apiServerFlag,
  behaviourOf,
  type MinorStep,
  minorSteps,
  nodesNotAbove,
  releasesOf,
  releaseText,
  runsApiServer,
  sameSteps,
} from './releases.ts';
import type { Running } from './running.ts';

const FIELD = 'spec.etcd.local.imageTag';

/**
 * etcd's own rules (etcd.io, upgrade_3_7.md and downgrade_3_7.md): upgrade one minor version at a time, from a patch release that
 * supports the next minor; downgrade only after enabling it. Patch releases can be mixed: members compare only the minor version.
 */
export const etcdVersions: Rule<ProcessChange> = (change) => {
  const steps = minorSteps(change, 'etcd');
  return [...unsupportedUpgrades(change, steps), ...unsupportedDowngrades(change, steps)];
};

function unsupportedUpgrades(change: ProcessChange, steps: readonly MinorStep[]): readonly Rejection[] {
  return sameSteps(steps.filter(({ minors }) => minors > 0)).flatMap(({ nodes, step: { from, to, minors } }) => {
    const requiredPatch = etcdNeededBefore(to);
    const lacksRequiredPatch = (release: Release) =>
      requiredPatch !== undefined && minorsBetween(release, requiredPatch) === 0 && isOlder(release, requiredPatch);
    const outdated = [...releasesOf(change, 'etcd').values()].filter(lacksRequiredPatch);
    if (minors === 1 && !outdated.length) return [];

    const [oldest = from] = outdated.sort((a, b) => a.patch - b.patch);
    const intermediateFlags = etcdStopsBetween(minors > 1 ? from : oldest, to).map(
      (tag) => `\`--set ${FIELD}=${tag}\``,
    );
    const rule =
      minors > 1 || !requiredPatch
        ? 'it must be upgraded one minor version at a time'
        : `all members must run ${releaseText(requiredPatch)} or newer before the first one runs ${minorText(to)}`;
    const message = `${nodes}: etcd would be upgraded from ${releaseText(from)} to ${releaseText(to)}, but ${rule}`;
    const hint = intermediateFlags.length
      ? `first run this command with ${intermediateFlags.join(', then with ')} for all control-plane nodes, then again without`
      : 'upgrade it one minor version at a time';
    return [{ field: FIELD, message, hint }];
  });
}

/** A member older than the cluster version panics at startup (etcd, server/etcdserver/version/downgrade.go). */
function unsupportedDowngrades(change: ProcessChange, steps: readonly MinorStep[]): readonly Rejection[] {
  const unsupported = steps.filter((step) => step.minors < 0 && !mayDowngrade(change, step));
  return sameSteps(unsupported).map(({ nodes, step: { from, to } }) => {
    const earlier = minorText({ ...from, minor: from.minor - 1 });
    const message = `${nodes}: etcd would be downgraded from ${releaseText(from)} to ${releaseText(to)}, and would not start, because all members already run ${minorText(from)}`;
    const enable = `\`etcdctl downgrade validate ${earlier}\` and \`etcdctl downgrade enable ${earlier}\``;
    const hint = `stay at ${minorText(from)}; or run ${enable}, and this command again once \`etcdctl endpoint status -w table\` shows the storage version ${earlier} for every member`;
    return { field: FIELD, message, hint };
  });
}

/** Whether a member may be downgraded to this minor version. */
function mayDowngrade(change: ProcessChange, { to, isRollback }: MinorStep): boolean {
  if (mayStart(change.etcd, releasesOf(change, 'etcd'), to)) return true;
  // if no member responds, the manifests on the nodes decide; a downgrade cannot make such a cluster worse
  return !change.etcd.answering.size && (isRollback || nodesNotAbove(change, 'etcd', to).length > 0);
}

/**
 * Whether a member of this release would start next to the running members: it must not be older than the cluster version
 * (`worksAs`), which is the lowest minor version of all members.
 * @param releases the etcd version that each node runs
 */
export function mayStart(
  { worksAs, healthy }: Pick<ProcessChange['etcd'], 'worksAs' | 'healthy'>,
  releases: ReadonlyMap<string, Release>,
  release: Release,
): boolean {
  if (worksAs && minorsBetween(worksAs, release) >= 0) return true;
  return [...releases].some(([node, other]) => healthy.has(node) && minorsBetween(other, release) >= 0);
}

/** Rejects turning a node with an etcd member into a worker: its static pods would keep running. */
export const etcdMembership: Rule<LiveChange> = ({ etcd, workers }) =>
  etcd.members
    .filter(({ name }) => workers.includes(name))
    .map(({ name, id }) => ({
      field: 'spec.nodes[].role',
      // etcdctl prints and reads member IDs in this format
      message: `${name} is a control-plane node with an etcd member (ID ${BigInt(id).toString(16)})`,
    }));

/** Like `etcdMembership`, but from the manifests alone, if the etcd members cannot be listed. */
export const demotedNodes: Rule<ProcessChange> = ({ controlPlane }) =>
  controlPlane
    .filter(({ now, wanted }) => now.processes.has('etcd') && !wanted.processes.size)
    .map(({ node }) => ({
      field: 'spec.nodes[].role',
      message: `${node} would keep its control plane and its etcd member`,
    }));

/** Rejects a rollback after the members have changed: the previous revisions contain the addresses of the old control-plane nodes. */
export const earlierMembers: Rule<DataChange> = ({ rollback }) => {
  if (!rollback?.hasNewMembers) return [];
  const message = 'the members of etcd have changed since the previous revisions';
  return [
    {
      field: 'spec.nodes',
      message,
      hint: `keep the nodes, and make your other changes with ${suggest('bootstrap apply')}`,
    },
  ];
};

/** Where a kube-apiserver stores its data, and whether it can decrypt it. */
type Store = NonNullable<ReturnType<typeof storeOf>>;

/** A kube-apiserver with a different etcd or prefix finds an empty cluster and reports that it is healthy. */
export const storedData: Rule<ProcessChange & Pick<DataChange, 'rollback'>> = (change) =>
  change.controlPlane.flatMap(({ node, now, wanted }): readonly Rejection[] => {
    const from = storeOf(now);
    const to = storeOf(wanted);
    if (!from || !to) return [];

    // a setting that any node already runs with belongs to an interrupted change, which may be resumed or reverted
    const isNewToCluster = (hasDesiredSetting: (store: Store) => boolean) =>
      !hasDesiredSetting(from) && !isTaken(change, (running) => hasDesiredSetting(storeOf(running) ?? from));
    const rejections: Rejection[] = [];

    if (isNewToCluster((store) => sameServers(store, to)))
      rejections.push({
        field: 'spec.etcd.external.endpoints',
        message: `${node}: the data of the API is stored in ${placeOf(from)}, not in ${placeOf(to)}`,
      });

    if (isNewToCluster(({ prefix }) => prefix === to.prefix))
      rejections.push({
        field: 'spec.apiServer.extraArgs.etcd-prefix',
        message: `${node}: the data of the API is stored below ${from.prefix}, not below ${to.prefix}`,
      });

    // a rollback may remove an EncryptionConfiguration that only decrypts; the rule `ownKeys` checks whether stored data needs it
    const isRemovable = change.rollback && onlyDecrypts(now);
    if (from.isEncrypted && !isRemovable && isNewToCluster(({ isEncrypted }) => isEncrypted === to.isEncrypted))
      rejections.push({
        field: 'spec.apiServer.extraArgs.encryption-provider-config',
        message: `${node}: encrypted data could not be read without it`,
      });

    return rejections;
  });

const onlyDecrypts = ({ ownKeys }: Running): boolean =>
  ownKeys !== undefined && [...ownKeys.values()].every(([first]) => first?.provider === IDENTITY);

/**
 * Whether the stored data will be read or written differently: by another minor version of etcd or kube-apiserver, with another
 * emulated version, or with other encryption keys.
 */
export function rewritesData(
  change: ProcessChange,
  plans: readonly { readonly changes: readonly { readonly path: string }[] }[],
): boolean {
  const changesMinor = minorSteps(change, 'etcd').length + minorSteps(change, 'kube-apiserver').length > 0;
  const changesEmulation = change.controlPlane.some(({ now, wanted }) => behaviourOf(now) !== behaviourOf(wanted));
  const keyFiles = change.controlPlane.flatMap(({ wanted }) => ownEncryption(wanted) ?? []);
  const changesKeys = plans.some(({ changes }) => changes.some(({ path }) => keyFiles.includes(path)));
  return changesMinor || changesEmulation || changesKeys;
}

/** The path of the user's own EncryptionConfiguration. The one generated from spec.encryption is checked in more detail. */
export function ownEncryption(running: Pick<Running, 'processes'>): string | undefined {
  const file = encryptionFile(running);
  return file === ENCRYPTION_CONFIG ? undefined : file;
}

const encryptionFile = (running: Pick<Running, 'processes'>): string | undefined =>
  apiServerFlag(running, 'encryption-provider-config') || undefined;

/** Detects from the flag alone that spec.encryption is being added or removed, when the encryption keys cannot be read. */
export const encryptionFlag: Rule<ProcessChange> = ({ controlPlane }) =>
  controlPlane.flatMap(({ node, now, wanted }): readonly Rejection[] => {
    const encryptsNow = encryptionFile(now) === ENCRYPTION_CONFIG;
    const willEncrypt = encryptionFile(wanted) === ENCRYPTION_CONFIG;
    if (encryptsNow === willEncrypt || !runsApiServer(now)) return [];

    const what = willEncrypt ? 'does not encrypt its data yet' : 'could no longer read its encrypted data';
    return [{ field: 'spec.encryption', message: `${node}: kube-apiserver ${what}` }];
  });

function storeOf({ processes }: Running) {
  const api = processes.get('kube-apiserver');
  if (!api) return undefined;

  const etcd = processes.get('etcd');
  const memberUrls = ['listen-client-urls', 'advertise-client-urls'].flatMap(
    (name) => (etcd && etcdSetting(etcd, name)?.split(',')) ?? [],
  );
  const ports = new Set(memberUrls.map((url) => parseEtcdUrl(url)?.port));
  const isOwnLoopback = (server: string) => {
    const url = parseEtcdUrl(server);
    return url !== undefined && isLoopback(url.host) && ports.has(url.port);
  };

  const servers = (valuesByName(api.flags).get('etcd-servers') ?? []).flatMap((value) => value.split(','));
  return {
    servers,
    /** The API server uses the etcd member on its own node. */
    isOwn: servers.some((server) => memberUrls.includes(server) || isOwnLoopback(server)),
    prefix: lastFlag(api.flags, 'etcd-prefix')?.value ?? '/registry',
    isEncrypted: ownEncryption({ processes }) !== undefined,
  };
}

/** One common URL is enough, because all URLs must belong to members of one cluster. Without a flag, the stores count as equal. */
function sameServers(a: Store, b: Store): boolean {
  if (!a.servers.length || !b.servers.length) return true;
  return (a.isOwn && b.isOwn) || a.servers.some((server) => b.servers.includes(server));
}

const placeOf = ({ isOwn, servers }: Store): string =>
  isOwn ? 'the etcd on the control-plane nodes' : `etcd at ${servers.join(', ')}`;

/** A member that starts with an empty data directory does not know its cluster. If all members do, all data is lost. */
export const dataDirectory: Rule<ProcessChange> = ({ controlPlane, etcd }) =>
  controlPlane.flatMap(({ node, now, wanted, etcdData }): readonly Rejection[] => {
    const before = now.processes.get('etcd');
    const after = wanted.processes.get('etcd');
    if (!after) return [];

    const to = etcdDataDir(after);
    const from = before ? etcdDataDir(before) : dataDirWithoutManifest(etcdData, to);
    if (from === undefined) return [];

    // allowed: no member writes to the wrong directory, and the data is in the desired one
    const correctsWrongDirectory = etcdData.includes(to) && etcd.dead?.has(node);
    if (correctsWrongDirectory) return [];

    if (from !== to) return [movedData(node, from, to, etcdData)];
    return before ? movedLog(node, before, after) : [];
  });

const dataDirWithoutManifest = (etcdData: readonly string[], desired: string): string | undefined =>
  etcdData.includes(desired) ? desired : etcdData[0];

function movedData(node: string, from: string, to: string, etcdData: readonly string[]): Rejection {
  const field = 'spec.etcd.local.dataDir';
  const start = `${node}: etcd stores its data in ${from}`;
  if (etcdData.includes(to)) {
    const hint = `to use that data, move ${MANIFESTS}/etcd.yaml away on all control-plane nodes, then apply`;
    return { field, message: `${start}; the data in ${to} is older, or from another cluster`, hint };
  }

  const hint = `keep ${from}; to use another disk, copy the data there, mount it at ${from} and apply`;
  return { field, message: `${start}; ${to} is empty`, hint };
}

function movedLog(node: string, before: Process, after: Process): readonly Rejection[] {
  const from = logDir(before);
  const to = logDir(after);
  if (from === to) return [];

  const dataDir = etcdDataDir(before);
  const message = `${node}: etcd stores its write-ahead log in ${from || dataDir}, not in ${to || dataDir}`;
  return [{ field: 'spec.etcd.local.extraArgs.wal-dir', message }];
}

/** On the host; '' if the write-ahead log is in the data directory. */
function logDir(process: Process): string {
  const dir = etcdSetting(process, 'wal-dir');
  return dir ? onHost(process.mounts, dir) : '';
}

type EncryptionChange = Pick<DataChange, 'encryption' | 'running' | 'retired' | 'isStored'>;

/**
 * During a rollout some kube-apiservers have the new files and some the old ones. Each must be able to decrypt what the others
 * write and everything stored in etcd. The phases of a key rotation ensure this (src/pki/secrets/encryption.ts: writingsIn). The stored
 * data is checked in etcd itself, because an etcd restore or a node rollback may have brought back old encryption keys.
 */
export const encryption: AskingRule<EncryptionChange> = async (change) => {
  const apiServers = [...change.running].filter(([, each]) => runsApiServer(each));

  const problems: string[] = [];
  for (const [node, desiredLists] of change.encryption) {
    for (const [other, { encryption: currentLists }] of apiServers) {
      for (const resource of new Set([...desiredLists.keys(), ...currentLists.keys()])) {
        const desired = providersOf(desiredLists, resource);
        const current = providersOf(currentLists, resource);
        const pair = { resource, node, desired, other, current };
        problems.push(...unreadableByOther(change, pair), ...(await unreadableByUpdated(change, pair)));
      }
    }
  }

  return [...new Set(problems)].map((message) => ({ field: 'spec.encryption', message }));
};

/** The providers of a resource during a rollout: `node` has the desired ones, `other` still its current ones. The first one writes. */
interface ProviderPair {
  readonly resource: string;
  readonly node: string;
  readonly desired: readonly string[];
  readonly other: string;
  readonly current: readonly string[];
}

/** An API server with the old files must be able to read what the updated one writes. */
function unreadableByOther(
  { running, retired }: EncryptionChange,
  { resource, node, desired, other, current }: ProviderPair,
): readonly string[] {
  const [newWriter = IDENTITY] = desired;
  const [oldWriter = IDENTITY] = current;
  if (current.includes(newWriter)) return [];

  // if some API server already writes with this provider, `other` has lost its files, and this change makes nothing worse
  const isWrittenAlready = [...running.values()]
    .filter(runsApiServer)
    .some((each) => providersOf(each.encryption, resource)[0] === newWriter);
  // if `other` writes with a retired key, it was restored from an old machine image, and the desired files fix it
  const hasOutdatedFiles = retired.has(oldWriter);
  if (isWrittenAlready || hasOutdatedFiles) return [];

  return [`${other} could not read ${resource} that ${node} writes (${newWriter})`];
}

/** The updated API server must be able to read the stored data, and what the other one still writes. */
async function unreadableByUpdated(
  { retired, isStored }: EncryptionChange,
  { resource, node, desired, other, current }: ProviderPair,
): Promise<readonly string[]> {
  const [oldWriter = IDENTITY] = current;
  const dropped = current.filter((provider) => !desired.includes(provider));

  const problems: string[] = [];
  const droppedWithData: string[] = [];
  for (const provider of dropped) {
    // if etcd cannot tell, every provider that is not retired is assumed to have data
    const hasData = (await isStored(resource, provider)) ?? !retired.has(provider);
    const mayStillWrite = provider === oldWriter && !retired.has(provider);
    if (hasData) droppedWithData.push(provider);
    else if (mayStillWrite) problems.push(`${node} could not read ${resource} that ${other} writes (${provider})`);
  }

  if (droppedWithData.length)
    problems.push(`${node} could not read ${resource} that are stored already (${droppedWithData.join(', ')})`);
  return problems;
}

const providersOf = (lists: ProviderLists, resource: string) => lists.get(resource) ?? [IDENTITY];

/** The default size limit of the database in bytes (etcd, server/storage/quota.go). */
export const DEFAULT_QUOTA = 2 * 1024 ** 3;

/** The quota of etcd in bytes. A negative setting disables the quota (etcd, server/storage/quota.go). */
export function quotaOf({ processes }: Running): number {
  const etcd = processes.get('etcd');
  const setting = etcd && etcdSetting(etcd, 'quota-backend-bytes');
  const quota = Number(setting) || DEFAULT_QUOTA;
  return quota < 0 ? Number.POSITIVE_INFINITY : quota;
}

/** One member that exceeds its quota stops the writes of all. */
export const etcdQuota: Rule<LiveChange> = ({ controlPlane, etcd }) =>
  controlPlane.flatMap(({ node, now, wanted }) => {
    if (quotaOf(wanted) === quotaOf(now)) return [];

    const member = etcd.members.find(({ endpointNode }) => endpointNode === node);
    return quotaRejections(node, wanted, member?.dbSize ?? 0);
  });

/** @param dbSize of the node's member, in bytes */
export function quotaRejections(node: string, wanted: Running, dbSize: number): readonly Rejection[] {
  const quota = quotaOf(wanted);
  if (quota > dbSize) return [];
  const message = `the database of ${node} has ${bytesInWords(dbSize)}, so with a quota of ${bytesInWords(quota)} the cluster would accept no writes`;
  return [{ field: 'spec.etcd.local.extraArgs.quota-backend-bytes', message }];
}

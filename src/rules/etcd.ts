import { lastFlag, valuesByName } from '../kubernetes/flags/command-line.ts';
import { isLoopback, parseEtcdUrl } from '../kubernetes/values/addresses.ts';
import { IDENTITY } from '../pki/secrets/encryption.ts';
import { onHost } from '../render/check/mounts.ts';
import { MANIFESTS } from '../render/layout.ts';
import { etcdDataDir, etcdSetting, type Process } from '../render/manifests/process.ts';
import { suggest } from '../util/advice.ts';
import { bytesInWords } from '../util/text.ts';
import { ownEncryption } from './encryption.ts';
import {
  type DataChange,
  isAlreadyInUse,
  type LiveChange,
  type ProcessChange,
  type Rejection,
  type Rule,
} from './rejection.ts';
import { effectiveMinorOf, minorSteps } from './releases.ts';
import type { Running } from './running.ts';

/**
 * Rules against changes that would lose the data in etcd or make it read-only: of its members, servers, directories and
 * quota.
 */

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

    // A change is only rejected if neither this node nor any other already runs with the desired setting. If one does, an
    // earlier change was interrupted, and it may be resumed or reverted.
    const isNewToCluster = (hasDesiredSetting: (store: Store) => boolean) =>
      !hasDesiredSetting(from) && !isAlreadyInUse(change, (running) => hasDesiredSetting(storeOf(running) ?? from));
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
  const changesEmulation = change.controlPlane.some(
    ({ now, wanted }) => effectiveMinorOf(now) !== effectiveMinorOf(wanted),
  );
  const keyFiles = change.controlPlane.flatMap(({ wanted }) => ownEncryption(wanted) ?? []);
  const changesKeys = plans.some(({ changes }) => changes.some(({ path }) => keyFiles.includes(path)));
  return changesMinor || changesEmulation || changesKeys;
}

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
export function quotaRejections(node: string, desired: Running, dbSize: number): readonly Rejection[] {
  const quota = quotaOf(desired);
  if (quota > dbSize) return [];
  const message = `the database of ${node} has ${bytesInWords(dbSize)}, so with a quota of ${bytesInWords(quota)} the cluster would accept no writes`;
  return [{ field: 'spec.etcd.local.extraArgs.quota-backend-bytes', message }];
}

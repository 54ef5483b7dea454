import { basename } from 'node:path';
import type { Cluster } from '../config/cluster.ts';
import { ETCD_MANIFEST, factsRequest } from '../health/managed-node.ts';
import { type EtcdMemberView, quorumOf } from '../health/quorum.ts';
import { begunRestore, hasRestored, type NodeFacts, type RestoreFacts } from '../machines/node-facts.ts';
import { type Connections, refreshAll } from '../operation/connections.ts';
import type { Workspace } from '../operation/load-cluster.ts';
import { withChange } from '../operation/open-cluster.ts';
import type { Run } from '../operation/run.ts';
import { type ResourceEncryption, readAlso } from '../pki/encryption.ts';
import { openPkiStore } from '../pki/store.ts';
import { desiredMembers, isAt } from '../rollout/control-plane/members.ts';
import { type SurveyedNode, survey } from '../rollout/survey.ts';
import { BootstrapError } from '../util/errors.ts';
import { isoSeconds, listed } from '../util/text.ts';
import { scaled } from '../util/timeouts.ts';
import { checkResult, waitFor } from '../util/wait.ts';
import { APPLY, type ApplyClusterRequest, applyCluster } from './apply/apply.ts';
import { controlPlaneNodes, controlPlaneTask, generation } from './apply/node-tasks.ts';
import { missingPackages, newPackages, upgradedPackages } from './apply/packages.ts';
import { podNetwork } from './apply/pod-network.ts';
import type { Applied } from './apply/run-tasks.ts';
import { always, replaceTasks, type Task, type TasksFor } from './apply/task.ts';
import { bucketTest, planBucketTest } from './backup/tasks.ts';
import { unreadable } from './encryption-status.ts';
import { findUnfinishedRestore, type RestorePoint, readSnapshotFile, restore } from './etcd/restore.ts';
import { readNote, saveSnapshot, snapshotFile, snapshotsIn, takenAt, timeInName } from './etcd/snapshot.ts';
import { preflightChecks, preflightTask } from './preflight.ts';

/** The state of the etcd data, read from the machines without the API. */
export type EtcdDataState =
  /** There is a quorum, or enough members have their data to form one: `apply` can repair the rest. */
  | { readonly kind: 'none' }
  /** Together with the unreachable nodes there would be a quorum. */
  | { readonly kind: 'away'; readonly nodes: readonly string[] }
  /** Too few members have their data for a quorum. */
  | {
      readonly kind: 'quorum';
      readonly holders: readonly string[];
      readonly lost: readonly string[];
      /** etcd members at addresses that are not in the cluster file: `cp2 (https://10.0.0.12:2380)`. */
      readonly elsewhere: readonly string[];
    }
  /** No member has its data. */
  | {
      readonly kind: 'all';
      /** Snapshots that nodes have taken automatically: `cp1 (2026-12-21T00:04:12Z)`. */
      readonly backups: readonly string[];
    }
  /** An earlier run has started to restore a snapshot on these nodes, but was interrupted. */
  | {
      readonly kind: 'unfinished';
      readonly begun: ReadonlyMap<string, RestoreFacts>;
      readonly restore: RestoreFacts;
      /** Nodes with etcd data. */
      readonly holders: readonly string[];
      /** The restored nodes are too few for a quorum: resuming the restore would not help. */
      readonly isShort: boolean;
    };

export interface RecoverRequest extends ApplyClusterRequest {
  /** The snapshot to restore; undefined for the newest one in the cluster directory. */
  readonly from: string | undefined;
  /** Called with the state of the data and the snapshot that will be restored. */
  readonly tell: (damage: EtcdDataState, snapshot: string | undefined) => void;
  /** Shows what would be lost and asks the user. @throws if the answer is no */
  readonly confirmLoss: (loss: RestorePoint) => Promise<void>;
}

/**
 * Recovers a cluster that has lost its quorum: from the most up-to-date member, or from a snapshot if no member has its data. The
 * other members then join as new ones. If it is interrupted, the same call resumes it. The caller must hold the lock of the
 * cluster directory.
 * @throws BootstrapError `refused` if unreachable machines may have the missing data
 */
export async function recover(run: Run, request: RecoverRequest): Promise<Applied> {
  const { space, loaded, tell, confirmLoss: confirm } = request;
  const { cluster } = loaded;
  if (cluster.etcd.kind === 'external') return applyCluster(run, request);
  const { damage, file, rendered } = await withChange(run, { space, loaded }, async (opened) => {
    const { connections } = opened;
    await refreshAll(connections);
    await startLateMembers(run, connections);
    const found = await run.step('checking the etcd data', () => damageOf(cluster, connections));
    if (found.kind === 'away') throw mayLive(found.nodes);
    const snapshot = request.from ?? snapshotFor(space, found);
    tell(found, snapshot);
    if (found.kind !== 'quorum') return { ...opened, damage: found, file: snapshot };
    const target = snapshotFile(opened);
    await saveSnapshot(run, opened, target);
    return { ...opened, damage: found, file: target };
  });
  if (damage.kind === 'none') return applyCluster(run, request);
  if (file === undefined) throw noSnapshot(damage);
  const restored = { space, loaded, file, acceptsUnknown: false, confirm };
  // before an empty cluster is created for it
  const snapshot = await readSnapshotFile(file, space.show(file));
  const { sha256 } = snapshot;
  const isAwaited = damage.kind === 'unfinished' && damage.restore.state === 'awaited';
  if (damage.kind !== 'all' && !isAwaited) {
    const begun = damage.kind === 'unfinished' ? damage.begun : new Map<string, RestoreFacts>();
    const isAnew = damage.kind === 'quorum' || damage.isShort || !findUnfinishedRestore([...begun.values()], sha256);
    // restoring only some of the members would create a second cluster
    const nodes = new Set([...begun.keys(), ...(isAnew ? damage.holders : [])]);
    await restore(run, { ...restored, nodes, isAnew });
    return applyCluster(run, request);
  }
  const lists = rendered.identities.encryption?.providers ?? new Map();
  const unread = await run.step('finding encrypted objects in the snapshot', () =>
    unreadable(cluster, rendered, snapshot, [lists]),
  );
  const applied = await createEmptyCluster(run, request, sha256, unread);
  if (unread.length)
    run.warn(
      'the snapshot contains objects that are encrypted differently than the cluster file requires',
      '`bootstrap encryption rotate --apply` rewrites them',
    );
  await restore(run, restored);
  // the objects in the snapshot can name other addresses and CAs
  await applyCluster(run, request);
  return applied;
}

/** Like `apply`, for a new etcd cluster that will get the data of a snapshot. @param sha256 of the snapshot */
function emptyClusterTasks(sha256: string): TasksFor {
  // recorded on the nodes until the snapshot is restored
  const awaitRestore: Task = ({ connections }) => ({
    when: always,
    run: () =>
      Promise.all(connections.controlPlane.map(({ agent }) => agent.awaitRestore(sha256, timeInName(Date.now())))),
  });
  return replaceTasks(
    APPLY,
    [preflightChecks, (input) => preflightTask(input, true)],
    [bucketTest, (input) => planBucketTest(input, true)],
    [newPackages, missingPackages],
    [generation, awaitRestore, generation],
    [controlPlaneNodes, controlPlaneTask({ createsNewEtcd: true })],
    [upgradedPackages],
    // the data is restored first
    [podNetwork],
  );
}

/** Creates an empty cluster that can decrypt the content of the snapshot. */
async function createEmptyCluster(
  run: Run,
  request: RecoverRequest,
  sha256: string,
  unread: readonly ResourceEncryption[],
) {
  const forget = await readAlso(openPkiStore(request.space.dir), unread);
  let isDecided = false;
  const onConfirmed = async () => {
    isDecided = true;
    await request.onConfirmed?.();
  };
  try {
    return await applyCluster(run, { ...request, tasks: emptyClusterTasks(sha256), onConfirmed });
  } catch (error) {
    // old keys are copied to the nodes only for this purpose
    if (!isDecided) await forget();
    throw error;
  }
}

/** Timeout in seconds for members to connect to each other. */
const WAKE_SECONDS = scaled(30);

/**
 * Starts members that did not start at boot because their disk was not mounted yet (templates/node/parts/boot.sh). If another
 * member's data is permanently lost, `apply` would wait for a quorum and never start them.
 */
async function startLateMembers(run: Run, connections: Connections): Promise<void> {
  const { controlPlane, nodeClients } = connections;
  const looked = await Promise.all(
    controlPlane.map(async (node) => ({ node, facts: await node.agent.facts(factsRequest(node)) })),
  );
  const isLate = (facts: NodeFacts) =>
    facts.current !== undefined &&
    facts.transaction === undefined &&
    !begunRestore(facts) &&
    facts.etcdData.length > 0 &&
    !facts.manifests.includes(basename(ETCD_MANIFEST));
  const late = looked.flatMap(({ node, facts }) => (isLate(facts) ? [node] : []));
  if (!late.length) return;
  const names = late.map(({ name }) => name);
  await run.step(`starting etcd on ${listed(names)}, whose disk was not mounted at boot`, async () => {
    await Promise.all(late.map(({ agent }) => agent.moveManifests('show', [ETCD_MANIFEST])));
    const look = async () => {
      await refreshAll(connections);
      const seen = await Promise.all(names.map((name) => nodeClients.get(name)?.etcd('answers')));
      return checkResult(seen.some((each) => each?.serves) ? [] : ['etcd has no quorum yet']);
    };
    // if there is no quorum, the next check finds out why
    await waitFor(look, { seconds: WAKE_SECONDS, pauseMs: 500, signal: run.signal });
  });
}

/** @throws BootstrapError `refused` if a restore would create a second cluster, or might lose the data of an unreachable member */
export async function damageOf(
  cluster: Pick<Cluster, 'controlPlaneNodes'>,
  { controlPlane, observer, unreachable }: Pick<Connections, 'controlPlane' | 'observer' | 'unreachable'>,
): Promise<EtcdDataState> {
  const nodes = cluster.controlPlaneNodes.map(({ name }) => name);
  const found = await survey({ controlPlane, nodes, hasOwnEtcd: true }, observer);
  const { members, leader, answering } = found.view.etcd;
  // a member that serves linearizable reads has a quorum, even if the other members are unreachable from here
  const readers = members.filter(({ voter, healthy }) => voter && healthy).map(memberName);
  const isAlive = leader !== undefined || readers.length > 0;
  const voters = members.length ? members.filter(({ voter }) => voter).length : nodes.length;
  const hasData = ({ facts }: SurveyedNode) => facts.etcdData.length > 0;
  const holders = [...found.nodes].filter(([, node]) => hasData(node)).map(([name]) => name);
  const away = nodes.filter((name) => unreachable.has(name));
  const restores = [...found.nodes].flatMap(([name, node]) => {
    const { restore } = node.facts;
    return restore ? [{ name, restore, hasData: hasData(node) }] : [];
  });
  // once a restored member is active, nodes without data join it as new members
  const isPlaced = restores.some(hasRestored);
  // includes nodes that were only prepared: all must get the same data
  const begun = restores.filter(
    ({ restore: { state }, hasData: has }) => has || state === 'stopped' || (state === 'awaited' && !isPlaced),
  );
  // while there is a quorum, its data was not replaced, and `apply` restarts stopped members
  const first = begun.find(({ restore: { state } }) => state !== 'prepared' && (state !== 'stopped' || !isAlive));
  if (first && away.length) return { kind: 'away', nodes: away };
  if (first) {
    const each = new Map(begun.map(({ name, restore }) => [name, restore]));
    const isShort = !isAlive && first.restore.state === 'placed' && holders.length < quorumOf(nodes.length);
    return { kind: 'unfinished', begun: each, restore: first.restore, holders, isShort };
  }
  if (leader !== undefined || holders.length >= quorumOf(voters)) return { kind: 'none' };
  if (away.length) return { kind: 'away', nodes: away };
  const places = controlPlane.flatMap((node) => desiredMembers(node).map(({ peerUrls }) => peerUrls));
  const elsewhere = members.filter(
    (member) => !holders.includes(member.name) && !places.some((urls) => isAt(member, urls)),
  );
  const shown = elsewhere.map((member) => `${memberName(member)} (${member.peerUrls.join(', ')})`);
  if (isAlive) throw livesOn(readers, shown);
  if (!holders.length) {
    const backups = [...found.nodes].flatMap(([name, { facts }]) => {
      const taken = facts.backup?.taken;
      return taken === undefined ? [] : [`${name} (${isoSeconds(taken)})`];
    });
    return { kind: 'all', backups };
  }
  const silent = holders.filter((name) => !answering.has(name));
  // if all are unreachable, the error is reported later
  if (silent.length && silent.length < holders.length) throw mayKnowMore(silent);
  const names = members.filter((member) => !elsewhere.includes(member)).map(memberName);
  const lost = (members.length ? names : nodes).filter((name) => !holders.includes(name));
  return { kind: 'quorum', holders, lost, elsewhere: shown };
}

const memberName = ({ name, id }: EtcdMemberView): string => name || id;

function livesOn(readers: readonly string[], elsewhere: readonly string[]): BootstrapError {
  const but = elsewhere.length
    ? `these members are not in the cluster file: ${listed(elsewhere)}`
    : 'too few of its members respond';
  const message = `etcd has a quorum, because ${listed(readers)} can read from it, but ${but}`;
  const hint =
    'a restore would create a second cluster. Set the previous addresses of moved nodes in the cluster file again, then replace one machine at a time, each with its own `bootstrap apply`';
  return new BootstrapError('refused', message, { hint });
}

function mayKnowMore(silent: readonly string[]): BootstrapError {
  const [has, does, its] = silent.length === 1 ? ['has', 'does', 'its'] : ['have', 'do', 'their'];
  const resets = silent.map((name) => `\`bootstrap reset --node ${name} --force\``);
  const message = `${listed(silent)} ${has} etcd data that may be newer than that of the other nodes, but ${does} not respond`;
  const hint = `\`bootstrap status\` shows why. If ${its} data is permanently lost, delete it with ${listed(resets)}; then run this command again`;
  return new BootstrapError('refused', message, { hint });
}

function mayLive(nodes: readonly string[]): BootstrapError {
  const [it, is, machine] =
    nodes.length === 1 ? ['it', 'it is', 'a new machine'] : ['them', 'they are', 'new machines'];
  return new BootstrapError('refused', `${listed(nodes)} cannot be reached, and may have the missing data`, {
    hint: `start ${it}: then etcd recovers automatically. If ${is} permanently lost, set up ${machine} with the same address, or change the cluster file; then run this command again`,
  });
}

function noSnapshot(damage: EtcdDataState): BootstrapError {
  if (damage.kind === 'unfinished') {
    const { sha256, time } = damage.restore;
    const message = `the snapshot that was being restored (${time}) is not in the cluster directory`;
    const hint = `specify it with \`bootstrap recover --from FILE\`. ${listed([...damage.begun.keys()])} may have it as /var/lib/bootstrap/snapshots/${sha256}/db`;
    return new BootstrapError('refused', message, { hint });
  }
  const backups = damage.kind === 'all' ? damage.backups : [];
  const where = backups.length ? `on ${listed(backups)}, in spec.etcd.backup.directory` : 'elsewhere';
  const message = 'no control-plane node has etcd data, and the cluster directory has no snapshot';
  const hint = `if there is one ${where}, copy it here and run \`bootstrap recover --from FILE\``;
  return new BootstrapError('refused', message, { hint });
}

/** Sorted by the time in their metadata or names: copied files have new timestamps. */
function snapshotFor({ dir }: Workspace, damage: EtcdDataState): string | undefined {
  if (damage.kind !== 'all' && damage.kind !== 'unfinished') return undefined;
  const files = snapshotsIn(dir);
  if (damage.kind === 'unfinished') return files.find((file) => readNote(file)?.sha256 === damage.restore.sha256);
  const timeOf = (file: string) => readNote(file)?.time ?? takenAt(file);
  return files.toSorted((a, b) => timeOf(b).localeCompare(timeOf(a)))[0];
}

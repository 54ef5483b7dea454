import { compact, defragment as defragmentMember, disarm, endpointStatus } from '../../clients/etcd-client.ts';
import { healthFailure } from '../../health/component-health.ts';
import { etcdReports } from '../../health/etcd-report.ts';
import { type EtcdMemberView, type EtcdView, etcdView, reasonsNotToStop } from '../../health/quorum.ts';
import { withNodeLocks } from '../../machines/node-locks.ts';
import type { ClusterDirectory } from '../../operation/cluster-directory.ts';
import { clientOf, refreshAll } from '../../operation/connections.ts';
import { type ConnectedCluster, NO_LOCKS, withChange, withCluster } from '../../operation/open-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { GATE_SECONDS, quorumChecks, unsafe } from '../../rollout/control-plane/gates.ts';
import { BootstrapError } from '../../util/errors.ts';
import { anyTimedOut } from '../../util/failed-check.ts';
import { bytesInWords } from '../../util/text.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { noMember } from './snapshot.ts';

/** The size of a member's database before and after, in bytes. */
export type DefragResult = {
  readonly member: string;
  readonly before: number;
  readonly after: number;
};

/** Enough for a database of 8 GiB, the maximum that etcd recommends, on a slow disk. */
const DEFRAGMENT_SECONDS = 900;
const START_SECONDS = 300;

/**
 * Bytes in use from which the API server of a node leaves service while its member is defragmented. With less, its requests wait for about
 * a second (docs/figures.md), which disturbs clients less than a restart.
 */
const LARGE_DATABASE_BYTES = 64 * 2 ** 20;

/**
 * Defragments the databases of these nodes' members, one at a time and the leader last. A member does not respond in the
 * meantime.
 * @throws BootstrapError `refused` if the other members would have no quorum
 */
export async function defragment(
  run: Run,
  etcd: OpenedEtcd,
  chosen: ReadonlySet<string>,
): Promise<readonly DefragResult[]> {
  const { connections, look } = etcd;
  const { signal } = run;
  const all = (await look()).members;
  const members = all.filter(({ endpointNode = '' }) => chosen.has(endpointNode));
  // with fewer members all API servers wait anyway, and with an alarm all writes fail
  const canSpare = all.filter(({ voter }) => voter).length > 2 && all.every(({ alarms }) => !alarms.length);
  const gains: DefragResult[] = [];
  const asked = all.find(({ healthy }) => healthy)?.endpointNode;
  // API servers compact the history with a write, which the alarm rejects
  if (asked !== undefined && all.some(({ alarms }) => alarms.includes(NO_SPACE)))
    await run.step('compacting the history', async () =>
      compact(await clientOf(connections, asked).etcdClient(), { signal, seconds: DEFRAGMENT_SECONDS }),
    );
  for (const member of members.toSorted((a, b) => Number(a.leader) - Number(b.leader))) {
    const { name, endpointNode: node = name, dbSizeInUse = 0 } = member;
    const work = async () => {
      await passGate(run, look, node);
      const leader = await connections.observer.moveLeader(node);
      if (leader !== undefined) run.note(`${leader} leads etcd now`, node);
      const client = await clientOf(connections, node).etcdClient();
      const { dbSize: before } = await endpointStatus(client, { signal });
      await defragmentMember(client, { signal, seconds: DEFRAGMENT_SECONDS });
      const { dbSize: after } = await endpointStatus(client, { signal });
      run.note(`${bytesInWords(before)} before, ${bytesInWords(after)} now`, node);
      gains.push({ member: name, before, after });
    };
    const isLong = canSpare && dbSizeInUse >= LARGE_DATABASE_BYTES;
    await run.step(`defragmenting ${name}`, isLong ? () => withoutApiServer(run, etcd, node, work) : work);
  }
  return gains;
}

/** Takes the API server of a node out of service during `work`, if another one is ready. Also starts one that an earlier run has stopped. */
async function withoutApiServer(run: Run, { connections, look }: OpenedEtcd, name: string, work: () => Promise<void>) {
  const { controlPlane, observer } = connections;
  const node = controlPlane.find((each) => each.name === name);
  const { readyApis } = await observer.cluster();
  if (!node || ![...readyApis].some((other) => other !== name)) return work();
  await withNodeLocks(controlPlane, run.who, async () => {
    await passGate(run, look, name);
    try {
      run.note('its API server leaves service', name);
      await node.agent.apiServer('stop');
      await work();
    } finally {
      await node.agent.apiServer('start');
    }
    await observer.refresh(node);
    const isReady = async () => {
      const failure = healthFailure(await clientOf(connections, name).health('kube-apiserver'));
      return checkResult(failure ? [failure] : []);
    };
    const onPending = ([first = '']: readonly string[]) => run.waiting(`${name}: waiting for kube-apiserver: ${first}`);
    const [problem] = await waitFor(isReady, { seconds: START_SECONDS, signal: run.signal, onPending });
    if (problem === undefined) return;
    const message = `the API server of ${name} is not ready after the defragmentation: ${problem.text}`;
    throw new BootstrapError('failed', message, {
      hint: '`bootstrap status` shows more',
      timedOut: anyTimedOut([problem]),
    });
  });
}

/** Runs the usual checks before a step, but ignores the NOSPACE alarm, which defragmenting can resolve. */
async function passGate(run: Run, look: () => Promise<EtcdView>, node: string): Promise<void> {
  const safe = async () => {
    const view = await look();
    const members = view.members.map((each) => ({ ...each, alarms: each.alarms.filter((one) => one !== NO_SPACE) }));
    return checkResult(
      quorumChecks(reasonsNotToStop({ ...view, members }, node, { acceptOutage: true }), view.slowNodes),
    );
  };
  const onPending = ([first = '']: readonly string[]) => run.waiting(`${node}: not yet safe: ${first}`);
  const pending = await waitFor(safe, { seconds: GATE_SECONDS, signal: run.signal, onPending });
  if (pending.length) throw unsafe(node, pending);
}

const NO_SPACE = 'NOSPACE';

export type Alarm = {
  readonly member: string;
  readonly alarm: string;
  /** Undefined if the cause is resolved. */
  readonly cause: string | undefined;
  readonly disarmed: boolean;
};

/** The active alarms and their causes. @param isDisarmed clears alarms whose cause is resolved */
export async function alarms(
  run: Run,
  { connections, look }: OpenedEtcd,
  isDisarmed: boolean,
): Promise<readonly Alarm[]> {
  const view = await look();
  const found = [
    ...view.members.flatMap((member) =>
      member.alarms.map((alarm) => ({
        member: member.name,
        memberId: member.id,
        alarm,
        cause: causeOf(member, alarm),
      })),
    ),
    ...(view.orphanedAlarms ?? []).map((each) => ({ ...each, member: 'a removed member', cause: undefined })),
  ];
  const asked = view.members.find(({ healthy }) => healthy)?.endpointNode;
  return Promise.all(
    found.map(async ({ member, memberId, alarm, cause }): Promise<Alarm> => {
      const disarmed = isDisarmed && cause === undefined && asked !== undefined;
      if (disarmed) {
        const client = await clientOf(connections, asked).etcdClient();
        await disarm(client, { memberId, alarm }, { signal: run.signal });
      }
      return { member, alarm, cause, disarmed };
    }),
  );
}

/** Before 3.6 etcd does not report its quota. If the database is still full, it raises the alarm again at the next write. */
function causeOf({ dbSize = 0, dbSizeInUse = 0, dbSizeQuota }: EtcdMemberView, alarm: string): string | undefined {
  if (alarm !== NO_SPACE) return 'its data differs from the other members; `bootstrap status` shows the repair';
  if (dbSizeQuota === undefined || dbSize < dbSizeQuota) return undefined;
  const free = Math.max(0, dbSize - dbSizeInUse);
  return `its database has reached its quota of ${bytesInWords(dbSizeQuota)}, ${bytesInWords(free)} of it are free space`;
}

/** The reachable etcd members of a cluster. */
export interface OpenedEtcd extends ConnectedCluster {
  /** Queries the status of all members. @throws BootstrapError `unreachable` if none responds */
  readonly look: () => Promise<EtcdView>;
}

/** Provides the etcd members. @param isChange see `withChange`. @throws BootstrapError with an external etcd */
export function withEtcd<T>(
  run: Run,
  directory: ClusterDirectory,
  isChange: boolean,
  work: (etcd: OpenedEtcd) => Promise<T>,
) {
  const { cluster } = directory.loaded;
  if (cluster.etcd.kind === 'external' || !cluster.controlPlaneNodes.length)
    throw new BootstrapError('usage', 'no etcd runs on the nodes of this cluster', {
      hint: 'manage an external etcd with `etcdctl --endpoints=…`',
    });
  const names = cluster.controlPlaneNodes.map(({ name }) => name);
  const open = async (opened: ConnectedCluster): Promise<OpenedEtcd> => {
    const { connections } = opened;
    await refreshAll(connections);
    const look = async () => {
      const reports = await etcdReports(names, connections.nodeClients, 'certain');
      const view = etcdView(reports);
      if (view.members.length) return view;
      throw noMember(reports);
    };
    return { ...opened, look };
  };
  if (!isChange) return withCluster(run, directory, async (opened) => work(await open(opened)));
  return withChange(run, { ...directory, locks: NO_LOCKS }, async (opened, { record }) => {
    const etcd = await open(opened);
    return record(() => work(etcd));
  });
}

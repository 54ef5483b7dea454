/**
 * Maintenance of etcd: defragments the databases of its members without losing the quorum, and checks and clears its
 * alarms.
 */

import { compact, defragment as defragmentMember, disarm, endpointStatus } from '../../clients/etcd-client.ts';
import { healthFailure } from '../../health/components/component-health.ts';
import {
  type EtcdMemberView,
  type EtcdView,
  NO_SPACE,
  reasonsNotToStop,
  withoutNoSpace,
} from '../../health/etcd/quorum.ts';
import { lockNodes } from '../../machines/node-locks.ts';
import type { Permit } from '../../machines/permit.ts';
import { GATE_SECONDS, quorumChecks, unsafe, waitAtGate } from '../../rollout/control-plane/gates.ts';
import type { ApplyContext } from '../../rollout/control-plane/observer.ts';
import { type Action, disruptNode, NotReady } from '../../rollout/disrupt-node.ts';
import { clientOf } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { anyTimedOut, prefixed } from '../../util/failed-check.ts';
import { bytesInWords } from '../../util/text.ts';
import { checkResult } from '../../util/wait.ts';
import type { OpenedEtcd } from './open-etcd.ts';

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
 * If a database has at least this many bytes in use, the node's API server is stopped during the defragmentation. With a smaller
 * one, requests wait only for about a second (docs/reference/figures.md), which disturbs clients less than a restart.
 */
const LARGE_DATABASE_BYTES = 64 * 2 ** 20;

/**
 * Defragments the databases of these nodes' members, one at a time and the leader last. A member does not respond in the
 * meantime.
 * @throws BootstrapError `refused` if the other members would have no quorum
 */
export async function defragmentMembers(
  run: Run,
  etcd: OpenedEtcd,
  chosen: ReadonlySet<string>,
): Promise<readonly DefragResult[]> {
  const { signal } = run;
  const members = (await etcd.readView()).members;

  const healthyNode = members.find(({ healthy }) => healthy)?.endpointNode;
  // API servers normally compact the history, but they need a write for that, which the NOSPACE alarm rejects
  if (healthyNode !== undefined && members.some(({ alarms }) => alarms.includes(NO_SPACE)))
    await run.step('compacting the history', async () =>
      compact(await etcd.client(healthyNode), { signal, seconds: DEFRAGMENT_SECONDS }),
    );

  // Stopping a node's API server helps only if clients can use the others meanwhile. With fewer than three members, all API
  // servers wait during a defragmentation. With an alarm, all writes fail anyway.
  const otherApiServersKeepWorking =
    members.filter(({ voter }) => voter).length > 2 && members.every(({ alarms }) => !alarms.length);
  const leaderLast = members
    .filter(({ endpointNode = '' }) => chosen.has(endpointNode))
    .toSorted((a, b) => Number(a.leader) - Number(b.leader));

  const results: DefragResult[] = [];
  for (const member of leaderLast) {
    const { name, endpointNode: node = name, dbSizeInUse = 0 } = member;
    const work = async () => {
      const client = await etcd.client(node);
      const { dbSize: before } = await endpointStatus(client, { signal });
      await defragmentMember(client, { signal, seconds: DEFRAGMENT_SECONDS });
      const { dbSize: after } = await endpointStatus(client, { signal });
      run.note(`${bytesInWords(before)} before, ${bytesInWords(after)} now`, node);
      results.push({ member: name, before, after });
    };

    const shouldStopApiServer = otherApiServersKeepWorking && dbSizeInUse >= LARGE_DATABASE_BYTES;
    await run.step(`defragmenting ${name}`, () => pauseMember(run, etcd, node, shouldStopApiServer, work));
  }
  return results;
}

/**
 * Runs `work`, during which the member of a node does not respond.
 * @param shouldStopApiServer stops the node's API server in the meantime, if another one is ready. It is started afterwards,
 *   even if it was an earlier run that stopped it
 */
async function pauseMember(
  { signal, onEvent, note, who }: Run,
  { connections, readView }: OpenedEtcd,
  node: string,
  shouldStopApiServer: boolean,
  work: () => Promise<void>,
): Promise<unknown> {
  const { controlPlane, observer } = connections;
  const times = { gateSeconds: GATE_SECONDS, readySeconds: START_SECONDS, confirmSeconds: 0 };
  const context: ApplyContext = { observer, signal, onEvent, ...times };
  const passGate = () => passDefragGate(context, readView, node);

  const disrupt = (run: (permit: Permit) => Promise<void>, isReady: Action['isReady']) =>
    disruptNode(context, {
      node,
      controlPlane: { context, stopsEtcd: true, passGate },
      begin: async (permit) => ({
        actions: [{ run: () => run(permit), isReady, seconds: START_SECONDS }],
        commit: async () => ({ kind: 'done' }),
        recover: (error) => Promise.reject(error instanceof NotReady ? apiServerNotReady(node, error) : error),
      }),
    });

  const hasOtherReadyApi = async () => {
    const { readyApis } = await observer.cluster();
    return [...readyApis].some((other) => other !== node);
  };
  const managed = controlPlane.find(({ name }) => name === node);
  const stopsApiServer = shouldStopApiServer && managed && (await hasOtherReadyApi());
  if (!stopsApiServer) return disrupt(work, async () => checkResult([]));

  const withoutApiServer = async (permit: Permit) => {
    try {
      note('its API server leaves service', node);
      await permit.use(managed.agent).apiServer('stop');
      // checked again, because stopping the API server can take long
      await passGate();
      await work();
    } finally {
      await managed.agent.apiServer('start');
    }
    await observer.refresh(managed);
  };

  const isReady = async () => {
    const failure = healthFailure(await clientOf(connections, node).health('kube-apiserver'));
    return checkResult(failure ? [prefixed('kube-apiserver', failure)] : []);
  };

  await using _locks = await lockNodes(controlPlane, who);
  return await disrupt(withoutApiServer, isReady);
}

function apiServerNotReady(node: string, { message, pending }: NotReady): BootstrapError {
  return new BootstrapError('failed', `${node} is not ready after the defragmentation: ${message}`, {
    hint: `${suggest('bootstrap status')} shows more`,
    timedOut: anyTimedOut(pending),
  });
}

/** Runs the usual checks before a step, but ignores the NOSPACE alarm, which defragmenting can resolve. */
async function passDefragGate(context: ApplyContext, readView: () => Promise<EtcdView>, node: string): Promise<void> {
  const safe = async () => {
    const view = await readView();
    const reasons = reasonsNotToStop(withoutNoSpace(view), node, { acceptOutage: true });
    return checkResult(quorumChecks(reasons, view.slowNodes));
  };

  const pending = await waitAtGate(context, node, safe);
  if (pending.length) throw unsafe(node, pending);
}

export type Alarm = {
  readonly member: string;
  readonly alarm: string;
  /** Undefined if the cause is resolved. */
  readonly cause: string | undefined;
  readonly disarmed: boolean;
};

/**
 * The active alarms and their causes.
 * @param shouldDisarm clears alarms whose cause is resolved
 */
export async function checkAlarms(
  run: Run,
  { readView, client }: OpenedEtcd,
  shouldDisarm: boolean,
): Promise<readonly Alarm[]> {
  const view = await readView();
  const ofMembers = view.members.flatMap((member) =>
    member.alarms.map((alarm) => ({ member: member.name, memberId: member.id, alarm, cause: causeOf(member, alarm) })),
  );
  const orphaned = (view.orphanedAlarms ?? []).map((each) => ({
    ...each,
    member: 'a removed member',
    cause: undefined,
  }));
  const found = [...ofMembers, ...orphaned];

  const healthyNode = view.members.find(({ healthy }) => healthy)?.endpointNode;
  return Promise.all(
    found.map(async ({ member, memberId, alarm, cause }): Promise<Alarm> => {
      const disarmed = shouldDisarm && cause === undefined && healthyNode !== undefined;
      if (disarmed) await disarm(await client(healthyNode), { memberId, alarm }, { signal: run.signal });
      return { member, alarm, cause, disarmed };
    }),
  );
}

/**
 * Why an alarm is still justified; undefined if it is resolved. Before 3.6 etcd does not report its quota, so NOSPACE counts as
 * resolved: if the database is still full, the next write raises it again.
 */
function causeOf({ dbSize = 0, dbSizeInUse = 0, dbSizeQuota }: EtcdMemberView, alarm: string): string | undefined {
  if (alarm !== NO_SPACE)
    return `its data differs from the other members; ${suggest('bootstrap status')} shows the repair`;
  if (dbSizeQuota === undefined || dbSize < dbSizeQuota) return undefined;
  const free = Math.max(0, dbSize - dbSizeInUse);
  return `its database has reached its quota of ${bytesInWords(dbSizeQuota)}, ${bytesInWords(free)} of it are free space`;
}

/**
 * Replaces damaged etcd members while the others still have the data. No snapshot is needed: the new members copy the
 * data from those.
 */

import { disarmWhere, type EtcdAlarm } from '../../clients/etcd-client.ts';
import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import { unhealthyComponents } from '../../health/components/failing-processes.ts';
import type { NodeClient } from '../../health/connect/node-client.ts';
import { CORRUPT, type Damage, type DamagedMembers } from '../../health/etcd/data/damage.ts';
import { hasRestored } from '../../machines/node-facts.ts';
import type { Permit } from '../../machines/permit.ts';
import { outsiders } from '../../rollout/control-plane/members.ts';
import { disruptNode, only, runGateProgram } from '../../rollout/disrupt-node.ts';
import { rejectIfRestoring } from '../../rollout/plan/mode.ts';
import type { Connections } from '../../session/connections.ts';
import type { RolloutTimes, Run } from '../../session/run.ts';
import { type ConnectedCluster, NO_LOCKS, openChange } from '../../session/session.ts';
import { nothingChanged } from '../../util/changed.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { scaled } from '../../util/timeouts.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { timeInName } from '../backup/snapshot.ts';
import { membersToDiscard } from './data-state.ts';
import { awaitQuorum, findOldMembers, judgeData, observeMembers } from './observe-data.ts';

export interface RebuildRequest extends ClusterDirectory {
  /** Default: all control-plane nodes. */
  readonly only?: string;
  /** Nodes that must be reachable. */
  readonly needed: ReadonlySet<string>;
  readonly dryRun?: boolean | undefined;
  readonly times: Pick<RolloutTimes, 'gate'>;
  /**
   * Shows the damage and the members that start afterwards, and asks the user.
   * @throws if the answer is no
   */
  readonly confirmDiscard: (damaged: DamagedMembers, waiting: readonly string[]) => Promise<void>;
}

const REMOVED: Damage = { kind: 'removed', evidence: 'the quorum does not list it' };
const REVERTED: Damage = { kind: 'outdated', evidence: 'its certificates are from before a rotation of the etcd CA' };

/**
 * Stops damaged etcd members and moves their data aside, so that `apply` adds new members on the same machines. Then starts the intact
 * members that could not start while their peers had wrong data. The caller must hold the lock of the cluster directory.
 * @returns by node: where its data was moved
 * @throws BootstrapError `refused` if the other members have no quorum, or it is unknown which members are wrong
 */
export async function discardDamaged(run: Run, request: RebuildRequest): Promise<ReadonlyMap<string, string>> {
  const { workspace, config, needed, dryRun, times } = request;
  const opening = { workspace, config, needed, ...(dryRun && { locks: NO_LOCKS }) };
  await using session = await openChange(run, opening);
  const { record } = session.change;
  const planned = await run.step('checking the etcd data', () => planRebuild(session, request.only));
  if (!planned.damaged.size && !planned.waiting.length && !planned.isCompared) return new Map();

  await request.confirmDiscard(planned.damaged, planned.waiting);
  if (dryRun) return new Map();
  for (const name of [...planned.damaged.keys(), ...planned.waiting])
    await runGateProgram({ gate: times.gate, signal: run.signal }, name);

  // the prompt and the gate may have waited for hours
  const current = await planRebuild(session, request.only);
  const other = [...current.damaged.keys()].find((name) => !planned.damaged.has(name));
  if (other !== undefined)
    throw new BootstrapError('refused', `the etcd data of ${other} is damaged too; ${nothingChanged()}`, {
      hint: 'run the same command again',
    });

  return await record(() => rebuild(run, session, current), { lacksQuorum: current.lacksQuorum });
}

interface RebuildPlan {
  /** The members whose data is moved aside. */
  readonly damaged: DamagedMembers;
  /** Stopped members that can start afterwards. */
  readonly waiting: readonly string[];
  /** A comparison has confirmed the data of suspected members, and no damage is left, so the alarm CORRUPT can be cleared. */
  readonly isCompared: boolean;
  readonly lacksQuorum: boolean;
}

/** @param onlyNode the only node whose data may be discarded; undefined for all */
async function planRebuild(
  { workspace, cluster, connections, rendered }: ConnectedCluster,
  onlyNode: string | undefined,
): Promise<RebuildPlan> {
  const observed = await observeMembers(cluster, connections);
  const restored = [...observed.facts].filter(([, facts]) => hasRestored(facts)).map(([name]) => name);
  if (onlyNode !== undefined) rejectIfRestoring(restored);

  const judged = await judgeData(connections, observed);
  const replaced = rendered.identities.replacement?.node;
  // nodes that still have the data of a member that etcd no longer lists
  const removed = outsiders(connections.controlPlane, observed.found, replaced).map((name) => [name, REMOVED] as const);
  // while the others have a leader, a member with certificates from before a CA rotation counts as damaged too. It cannot
  // connect to the leader, so it has not noticed yet that it lacks acknowledged writes
  const withData = connections.controlPlane.filter(({ name }) => observed.facts.get(name)?.etcdData.length);
  const old = observed.leader === undefined ? [] : await findOldMembers(withData, workspace);
  const reverted = old.map((name) => [name, REVERTED] as const);
  const verdict = { ...judged, damaged: new Map([...reverted, ...judged.damaged, ...removed]) };
  const damaged = membersToDiscard(verdict, observed.members, observed.nodes.length, onlyNode);

  const lacksQuorum = observed.leader === undefined;
  const isDamageLeft = damaged.size !== verdict.damaged.size;
  if (isDamageLeft) return { damaged, waiting: [], isCompared: false, lacksQuorum };

  const { answering } = observed.found.view.etcd;
  const waiting = [...new Set([...verdict.blocked, ...verdict.confirmed])].filter((name) => !answering.has(name));
  return { damaged, waiting, isCompared: verdict.confirmed.length > 0, lacksQuorum };
}

/** @returns by node: where its data was moved */
async function rebuild(
  run: Run,
  { connections, rendered }: ConnectedCluster,
  { damaged, waiting, isCompared }: RebuildPlan,
): Promise<ReadonlyMap<string, string>> {
  const { controlPlane, observer } = connections;
  const { members } = (await observer.cluster()).etcd;
  for (const name of damaged.keys()) await observer.moveLeader(name);

  const kept = new Map<string, string>();
  for (const [node, damage] of damaged) {
    const discard = async (permit: Permit) => {
      const moved = await discardMembers(run, connections, new Map([[node, damage]]), permit);
      for (const [name, place] of moved) kept.set(name, place);

      // `nodes replace` has deleted its Node, and a kubelet registers only at startup. The empty list restarts only the kubelet
      const agent = controlPlane.find(({ name }) => name === node)?.agent;
      if (agent && node === rendered.identities.replacement?.node) await permit.use(agent).restartProcesses([]);
    };
    // no gates here, because `planRebuild` has checked the quorum
    await disruptNode(run, { node, begin: only(discard) });
  }
  await startMembers(run, connections, waiting);

  // clear obsolete alarms now, so that the other members accept writes again before the new ones have joined
  const discarded = members.filter(({ name }) => damaged.has(name));
  const isObsolete = ({ memberId, alarm }: EtcdAlarm) =>
    discarded.some(({ id }) => id === memberId) || (isCompared && alarm === CORRUPT);
  if (isCompared || discarded.some(({ alarms }) => alarms.length))
    await observer.changeMembers((etcd) => disarmWhere(etcd, isObsolete));

  await awaitApiServers(run, connections, waiting);
  return kept;
}

/** Starts these etcd members by restarting their kubelets, which ends the back-off, and waits until they have a quorum. */
async function startMembers(run: Run, connections: Connections, names: readonly string[]): Promise<void> {
  if (!names.length) return;
  await run.step(`starting etcd on ${listed(names)}`, async () => {
    // 'kube-apiserver:etcd' also terminates the API server if etcd is down: it would keep the new kubelet from starting pods
    for (const { name, agent } of connections.controlPlane.filter((each) => names.includes(each.name)))
      await disruptNode(run, {
        node: name,
        begin: only((permit) => permit.use(agent).restartProcesses(['kube-apiserver:etcd'])),
      });
    await awaitQuorum(run, connections, names);
  });
}

/** Waits for the API servers of these nodes, because the next plan would report starting ones as problems. */
async function awaitApiServers({ signal }: Run, { nodeClients }: Connections, names: readonly string[]): Promise<void> {
  const clients = names.flatMap((name) => nodeClients.get(name) ?? []);
  const check = async () => checkResult(await unhealthyComponents(clients, ['kube-apiserver']));
  await waitFor(check, { seconds: WAIT_SECONDS, pauseMs: 500, signal });
}

/**
 * Stops these members and moves their data aside, without any check.
 * @returns by node: where its data was moved
 */
export function discardMembers(
  run: Run,
  { controlPlane, nodeClients }: Pick<Connections, 'controlPlane' | 'nodeClients'>,
  damaged: DamagedMembers,
  permit: Permit,
): Promise<ReadonlyMap<string, string>> {
  if (!damaged.size) return Promise.resolve(new Map());

  const time = timeInName(Date.now());
  const discard = async ({ name, node, agent }: (typeof controlPlane)[number]) => {
    const damage = damaged.get(name);
    if (!damage) return [];

    const place = await permit.use(agent).discardMember(node.etcd.dataDir, time, damage.kind);
    if (place === undefined) return [];

    await awaitStop(run, nodeClients.get(name));
    run.note(`its etcd data was moved to ${place}`, name);
    return [[name, place] as const];
  };

  return run.step(
    'moving the damaged data aside',
    async () => new Map((await Promise.all(controlPlane.map(discard))).flat()),
  );
}

/** Timeout for a member to stop, and for an API server to start. */
const WAIT_SECONDS = scaled(60);

/**
 * Waits until a discarded member no longer responds, because it would otherwise be taken for a working one. The script on the node
 * waits too, but only for pods whose cgroups it finds.
 */
async function awaitStop({ signal }: Run, client: NodeClient | undefined): Promise<void> {
  if (!client) return;

  const check = async () => checkResult((await client.etcd('answers')).status ? ['etcd still runs'] : []);
  const [pending] = await waitFor(check, { seconds: WAIT_SECONDS, pauseMs: 200, signal });

  const hint = 'check that the kubelet is running there, then run the same command again';
  if (pending) throw new BootstrapError('failed', pending, { node: client.node, hint });
}

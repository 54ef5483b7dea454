import { basename } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { type DamagedMembers, findDamage, haveQuorumWithout } from '../../health/etcd-damage.ts';
import { ETCD_MANIFEST, factsRequest, type ManagedNode } from '../../health/managed-node.ts';
import { type EtcdMemberView, quorumOf } from '../../health/quorum.ts';
import { begunRestore, hasRestored, type NodeFacts, type RestoreFacts } from '../../machines/node-facts.ts';
import { type Connections, refreshAll } from '../../operation/connections.ts';
import type { Run } from '../../operation/run.ts';
import { desiredMembers, isAt } from '../../rollout/control-plane/members.ts';
import { type Survey, type SurveyedNode, survey } from '../../rollout/survey.ts';
import { pause } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { scaled } from '../../util/timeouts.ts';
import { checkResult, waitFor } from '../../util/wait.ts';

/** The state of the etcd data, read from the machines without the API. */
export type EtcdDataState =
  /** There is a quorum, or enough members have undamaged data to form one. */
  | { readonly kind: 'none'; readonly damaged: DamagedMembers; readonly hasQuorum: boolean }
  /** Too few members have undamaged data for a quorum. */
  | {
      readonly kind: 'quorum';
      readonly damaged: DamagedMembers;
      /** Nodes with undamaged data. */
      readonly holders: readonly string[];
      readonly lost: readonly string[];
      /** etcd members at addresses that are not in the cluster file: `cp2 (https://10.0.0.12:2380)`. */
      readonly elsewhere: readonly string[];
    }
  /** No member has undamaged data. */
  | { readonly kind: 'all'; readonly damaged: DamagedMembers }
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

/** Timeout in seconds for members to connect to each other. */
const WAKE_SECONDS = scaled(30);

/**
 * Starts members that did not start at boot because their disk was not mounted yet (templates/node/parts/boot.sh). If another
 * member's data is permanently lost, `apply` would wait for a quorum and never start them.
 * @param confirm asks the user first, and throws if the answer is no
 */
export async function startLateMembers(
  run: Run,
  connections: Connections,
  confirm: (nodes: readonly string[]) => Promise<void>,
): Promise<void> {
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
  await confirm(names);
  await run.step(`starting etcd on ${listed(names)}, whose disk was not mounted at boot`, async () => {
    await Promise.all(late.map(({ agent }) => agent.moveManifests('show', [ETCD_MANIFEST])));
    const look = async () => {
      await refreshAll(connections);
      const seen = await Promise.all(names.map((name) => nodeClients.get(name)?.etcd('answers')));
      return checkResult(seen.some((each) => each?.serves) ? [] : ['etcd has no quorum yet']);
    };
    // without a quorum, the next check finds out why
    await waitFor(look, { seconds: WAKE_SECONDS, pauseMs: 500, signal: run.signal });
  });
}

/** @throws BootstrapError `refused` if a restore would create a second cluster, or might lose the data of an unreachable member */
export async function etcdDataState(
  cluster: Pick<Cluster, 'controlPlaneNodes'>,
  connections: Pick<Connections, 'controlPlane' | 'observer' | 'unreachable' | 'signal'>,
): Promise<EtcdDataState> {
  const { controlPlane, observer, unreachable } = connections;
  const nodes = cluster.controlPlaneNodes.map(({ name }) => name);
  const found = await survey({ controlPlane, nodes, hasOwnEtcd: true }, observer);
  const { members, leader } = found.view.etcd;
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
  if (first && away.length) throw mayLive(away);
  if (first) {
    const each = new Map(begun.map(({ name, restore }) => [name, restore]));
    const isShort = !isAlive && first.restore.state === 'placed' && holders.length < quorumOf(nodes.length);
    return { kind: 'unfinished', begun: each, restore: first.restore, holders, isShort };
  }
  const damaged = await damagedMembers(connections, found);
  const sound = holders.filter((name) => !damaged.has(name));
  const hasQuorum = damaged.size ? haveQuorumWithout(damaged, members) : leader !== undefined;
  if (hasQuorum || sound.length >= quorumOf(voters)) return { kind: 'none', damaged, hasQuorum };
  if (away.length) throw mayLive(away);
  const places = controlPlane.flatMap((node) => desiredMembers(node).map(({ peerUrls }) => peerUrls));
  const elsewhere = members.filter(
    (member) => !holders.includes(member.name) && !places.some((urls) => isAt(member, urls)),
  );
  const shown = elsewhere.map((member) => `${memberName(member)} (${member.peerUrls.join(', ')})`);
  // with the alarm CORRUPT, damaged members still vote
  const isHeldByDamaged = !elsewhere.length && members.some(({ healthy, name }) => healthy && damaged.has(name));
  if (isAlive && !isHeldByDamaged) throw livesOn(readers, shown);
  if (!sound.length) return { kind: 'all', damaged };
  const names = members.filter((member) => !elsewhere.includes(member)).map(memberName);
  const lost = (members.length ? names : nodes).filter((name) => !holders.includes(name));
  return { kind: 'quorum', damaged, holders: sound, lost, elsewhere: shown };
}

/** Milliseconds in which a member that has just been started fails because of its data. */
const CRASH_MS = 3000;

/** Like `findDamage`, for decisions. The kubelet may just be restarting a member, so one without evidence is checked again. */
export async function damagedMembers(
  { controlPlane, signal }: Pick<Connections, 'controlPlane' | 'signal'>,
  { nodes, view: { etcd } }: Pick<Survey, 'nodes' | 'view'>,
): Promise<DamagedMembers> {
  const damaged = await findDamage(controlPlane, etcd.members);
  const isUnexplained = ({ name }: ManagedNode) =>
    nodes.get(name)?.facts.etcdData.length && !etcd.answering.has(name) && !damaged.has(name);
  const silent = controlPlane.filter(isUnexplained);
  if (!silent.length) return damaged;
  await pause(CRASH_MS, signal);
  return new Map([...damaged, ...(await findDamage(silent, etcd.members))]);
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

function mayLive(nodes: readonly string[]): BootstrapError {
  const [it, is, machine] =
    nodes.length === 1 ? ['it', 'it is', 'a new machine'] : ['them', 'they are', 'new machines'];
  return new BootstrapError('refused', `${listed(nodes)} cannot be reached, and may have the missing data`, {
    hint: `start ${it}: then etcd recovers automatically. If ${is} permanently lost, set up ${machine} with the same address, or change the cluster file; then run this command again`,
  });
}

import { factsRequest, type ManagedNode } from '../../health/connect/managed-node.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import {
  anyTimedOut,
  errorCheck,
  type FailedCheck,
  type Pending,
  pendingLine,
  prefixed,
} from '../../util/failed-check.ts';
import { scaled } from '../../util/timeouts.ts';
import { type CheckResult, checkResult, waitFor } from '../../util/wait.ts';
import { unconfirmedIn } from '../plan/has-changes.ts';
import type { PendingMember } from './members.ts';
import type { ApplyContext, ClusterView } from './observer.ts';
import { checkReadiness } from './readiness.ts';

/**
 * The "gates": the checks that must pass before a control-plane node is stopped or restarted. `../disrupt-node.ts` runs
 * them.
 */

/** Seconds to wait for the rest of the cluster to become healthy before a node is changed. */
export const GATE_SECONDS = scaled(60);
/** Milliseconds after an automatic rollback during which a node's pods may still be restarting. */
const RECENTLY_MS = 120_000;
/**
 * Milliseconds without a leader after which etcd is not just electing one. An election takes one or two seconds, and several
 * times as long between sites, which have a longer --election-timeout.
 */
const ELECTION_MS = 10_000;

/** What the gates must know about the cluster, and about the change of the node. */
export interface Gates {
  /** All reachable control-plane nodes, including those that are not updated. */
  readonly controlPlane: readonly ManagedNode[];
  /** All control-plane nodes in the cluster file. */
  readonly nodes: readonly string[];
  /** The change cannot wait until more etcd members have joined, because none can join before it is done. */
  readonly keepsMembers?: boolean | undefined;
  /**
   * Nodes that an earlier run has started together with this one. They all have unconfirmed revisions, which must not block this
   * node: otherwise each would wait for the others.
   */
  readonly startedTogether?: ReadonlySet<string>;
  /** The node's etcd member accepts no connection until it is restarted, so waiting for a safer moment cannot help. */
  readonly isStuck?: boolean | undefined;
  /** The change raises the quota, so it need not wait for the end of the alarm NOSPACE. */
  readonly raisesQuota?: boolean | undefined;
  /** Another API server must be ready, even if the node's own is not: that one may only be slow, and still serve clients. */
  readonly needsOtherApi?: boolean | undefined;
  /** Set if the node's member has not joined etcd yet. */
  readonly joining?: PendingMember | undefined;
}

/**
 * Waits until the node can be updated safely: etcd keeps its quorum, another kube-apiserver is ready, other nodes are settled.
 * @throws BootstrapError `refused` with the reasons if that takes longer than `gateSeconds`
 */
export async function passGates(context: ApplyContext, node: string, gates: Gates): Promise<void> {
  const { observer } = context;
  const { controlPlane, startedTogether } = gates;
  const others = controlPlane.filter(({ name }) => name !== node);
  let leaderlessSince: number | undefined;

  const check = async () => {
    const [{ readyApis, etcd }, unfinishedChanges] = await Promise.all([
      observer.cluster(),
      Promise.all(
        others.map((other) => unfinishedChangesOn(context, other, startedTogether?.has(other.name) === true)),
      ),
    ]);

    // during an election, healthy members seem to have no quorum
    const isLeaderless = etcd.members.length > 0 && etcd.leader === undefined;
    if (isLeaderless) leaderlessSince ??= performance.now();
    else leaderlessSince = undefined;
    const mayElect = leaderlessSince !== undefined && performance.now() - leaderlessSince < ELECTION_MS;

    return checkResult<Pending>([
      ...(mayElect ? ['etcd has no leader, and may be about to elect one'] : []),
      ...quorumChecks(risksToQuorum(etcd, node, gates), etcd.slow),
      ...risksToApi(readyApis, node, gates),
      ...unfinishedChanges.flat(),
    ]);
  };

  const pending = await waitAtGate(context, node, check);
  if (pending.length) throw unsafe(node, pending);
}

/** Why etcd cannot lose this node's member now, or cannot add it if it joins. Empty if that is safe. */
export function risksToQuorum(etcd: ClusterView['etcd'], node: string, gates: Gates): readonly string[] {
  const { joining, isStuck, keepsMembers, raisesQuota } = gates;
  if (joining) return etcd.mayNotAdd(joining.peerUrls);
  if (isStuck && !etcd.answering.has(node)) return [];
  return etcd.mayNotLose(node, keepsMembers, raisesQuota);
}

/** Why the cluster cannot lose this node's API server now. Empty if that is safe. */
export function risksToApi(
  readyApis: ReadonlySet<string>,
  node: string,
  { nodes, needsOtherApi }: Gates,
): readonly string[] {
  const isReadyElsewhere = [...readyApis].some((name) => name !== node);
  if (nodes.length <= 1 || isReadyElsewhere) return [];
  if (readyApis.has(node)) return [`the apiserver of ${node} is the only one that is ready`];

  // if its own kube-apiserver is down too, there is nothing to lose, and this step may fix it
  return needsOtherApi ? ['no apiserver is ready'] : [];
}

/**
 * Converts reasons against a change of etcd into failed checks.
 * @param slow nodes on which a request to etcd timed out
 */
export const quorumChecks = (reasons: readonly string[], slow: readonly string[] = []): readonly FailedCheck[] =>
  reasons.map((message) => ({ code: 'unsafe', message, timedOut: slow.length > 0 }));

/**
 * Repeats a check for up to `gateSeconds`, and reports what delays the node.
 * @returns what is still pending
 */
export const waitAtGate = <T extends Pending = string>(
  { onEvent, signal, gateSeconds }: ApplyContext,
  node: string,
  check: () => Promise<CheckResult<T>>,
) => waitFor(check, { seconds: gateSeconds, signal, onPending: (pending) => onEvent({ kind: 'gate', node, pending }) });

/** The error for a node that cannot be updated safely now. */
export function unsafe(node: string, pending: readonly Pending[]): BootstrapError {
  const message = `${node} was not changed, because that would endanger the cluster now: ${pendingLine(pending)}`;
  const hint = `${suggest('bootstrap status')} shows the problem; once it is fixed, run the same command again`;
  return new BootstrapError('refused', message, { hint, timedOut: anyTimedOut(pending) });
}

/**
 * Unfinished changes on another node: a revision that is not confirmed yet, or a recent rollback.
 * @param isOurs the node is in `Gates.startedTogether`, so its unconfirmed revision is expected
 */
async function unfinishedChangesOn(
  { observer }: ApplyContext,
  node: ManagedNode,
  isOurs: boolean,
): Promise<readonly Pending[]> {
  try {
    const facts = await node.agent.facts(factsRequest(node));
    const { reverted, clock } = facts;
    const transaction = unconfirmedIn(facts);
    if (transaction && !isOurs) return [`revision ${transaction.to} on ${node.name} is not confirmed yet`];

    // shortly after a rollback, the pods that it replaces may still run and look healthy, so the node gets a full readiness check
    if (!reverted || clock - Date.parse(reverted.at) > RECENTLY_MS) return [];

    const readiness = checkReadiness(await observer.readiness(await observer.asFound(node)));
    if (readiness.kind === 'good') return [];
    const message = `${node.name} has just rolled back revision ${reverted.revision}: ${pendingLine(readiness.pending)}`;
    return [{ code: 'unsafe', message, timedOut: anyTimedOut(readiness.pending) }];
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return [prefixed(`${node.name} cannot be checked`, errorCheck(node.name, error))];
  }
}

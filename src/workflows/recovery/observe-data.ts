/**
 * Reads the state of the etcd members for `recover`, over SSH and without the API. data-state.ts draws the conclusions.
 */

import { basename } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { findUntrustedOnNode, hasOldMember, hasRotated, PEER_CERTIFICATE } from '../../health/certificates/held.ts';
import { ETCD_MANIFEST, factsRequest, type ManagedNode } from '../../health/connect/managed-node.ts';
import { findDamage, reportOf } from '../../health/etcd/data/members.ts';
import type { DataVerdict } from '../../health/etcd/data/verdict.ts';
import { readMembership } from '../../health/etcd/data/voters.ts';
import { begunRestore, type NodeFacts } from '../../machines/node-facts.ts';
import { openPlainStore } from '../../pki/store.ts';
import { readClusterTrust } from '../../pki/trust/retired.ts';
import { surveyMove } from '../../rollout/evidence/addresses.ts';
import { type Survey, survey } from '../../rollout/survey.ts';
import { desiredMembers } from '../../rules/desired-members.ts';
import { type Connections, refreshAll } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import { markChanged } from '../../util/changed.ts';
import { pause } from '../../util/concurrency.ts';
import { listed } from '../../util/text.ts';
import { scaled } from '../../util/timeouts.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { holdersIn, type ObservedEtcd, unreachableIn } from './data-state.ts';

/**
 * Reads the state of etcd from the machines.
 * @throws BootstrapError if a connected node cannot be read
 */
export async function observeMembers(
  { controlPlaneNodes }: Pick<Cluster, 'controlPlaneNodes'>,
  { controlPlane, observer }: Pick<Connections, 'controlPlane' | 'observer'>,
): Promise<ObservedEtcd & { readonly found: Survey }> {
  const nodes = controlPlaneNodes.map(({ name }) => name);
  const found = await survey({ controlPlane, nodes, hasOwnEtcd: true }, observer);

  const { members, leader } = found.view.etcd;
  const facts = new Map([...found.nodes].map(([name, node]) => [name, node.facts]));
  const peerUrls = controlPlane.flatMap((node) => desiredMembers(node).map((member) => member.peerUrls));
  const move = await surveyMove({ controlPlane, nodes }, found);
  const membership = await readMembership(controlPlane, nodes, members);
  return { ...membership, facts, peerUrls, leader, move, now: Date.now(), found };
}

/** Milliseconds in which a member that has just been started fails because of its data. */
const CRASH_MS = 3000;

/** Finds damaged members. One that neither responds nor has reported an error is checked twice: the kubelet may just be restarting it. */
export async function judgeData(
  connections: Pick<Connections, 'controlPlane' | 'nodeClients' | 'signal'>,
  observed: Awaited<ReturnType<typeof observeMembers>>,
): Promise<DataVerdict> {
  const { controlPlane, signal } = connections;
  const holders = holdersIn(observed);
  const reportsOf = async (nodes: readonly ManagedNode[]) =>
    (await Promise.all(nodes.map((node) => reportOf(node, observed.members)))).flat();

  const firstReports = new Map(await reportsOf(controlPlane));
  const silent = controlPlane.filter(
    ({ name }) => holders.includes(name) && !observed.found.view.etcd.answering.has(name) && !firstReports.has(name),
  );
  if (silent.length) await pause(CRASH_MS, signal);

  const reports = new Map([...firstReports, ...(await reportsOf(silent))]);
  return findDamage(connections, [...holders, ...unreachableIn(observed)], reports);
}

/** Timeout in seconds for members to connect to each other. */
const WAKE_SECONDS = scaled(30);

/** Waits until one of these members serves reads. Without a quorum, the next check finds out why. */
export async function awaitQuorum({ signal }: Run, connections: Connections, names: readonly string[]): Promise<void> {
  const checkQuorum = async () => {
    await refreshAll(connections);
    const seen = await Promise.all(names.map((name) => connections.nodeClients.get(name)?.etcd('answers')));
    return checkResult(seen.some((each) => each?.serves) ? [] : ['etcd has no quorum yet']);
  };
  await waitFor(checkQuorum, { seconds: WAKE_SECONDS, pauseMs: 500, signal });
}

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
  const nodesWithFacts = await Promise.all(
    connections.controlPlane.map(async (node) => ({ node, facts: await node.agent.facts(factsRequest(node)) })),
  );

  // the node has a confirmed revision and etcd data, and neither a change nor a restore is in progress, but its etcd
  // manifest is not in place
  const isLate = (facts: NodeFacts) =>
    facts.current !== undefined &&
    facts.transaction === undefined &&
    !begunRestore(facts) &&
    facts.etcdData.length > 0 &&
    !facts.manifests.includes(basename(ETCD_MANIFEST));
  const late = nodesWithFacts.filter(({ facts }) => isLate(facts)).map(({ node }) => node);
  if (!late.length) return;

  const names = late.map(({ name }) => name);
  await confirm(names);
  markChanged();
  await run.step(`starting etcd on ${listed(names)}, whose disk was not mounted at boot`, async () => {
    await Promise.all(late.map(({ agent }) => agent.moveManifests('show', [ETCD_MANIFEST])));
    await awaitQuorum(run, connections, names);
  });
}

/** The nodes whose etcd certificates are from before a rotation. */
export async function findOldMembers(nodes: readonly ManagedNode[], { dir }: Workspace): Promise<readonly string[]> {
  const trust = readClusterTrust(openPlainStore(dir));
  const nameIfOld = async ({ name, agent }: ManagedNode) => {
    const contents = await agent.read([PEER_CERTIFICATE]);
    return hasOldMember(findUntrustedOnNode({ contents, kubeletIdentity: '' }, trust)) ? [name] : [];
  };
  return hasRotated(trust) ? (await Promise.all(nodes.map(nameIfOld))).flat() : [];
}

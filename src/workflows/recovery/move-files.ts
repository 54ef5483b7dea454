/**
 * Installs the files for a "move", which gives the control-plane nodes new addresses. It is a restore that also
 * replaces their files, and installs them after the data: with the old data, members could connect to the old
 * addresses, or accept writes that the restore then discards.
 *
 * A "revision" is a set of files on a node. It is staged, activated, and stays unconfirmed (a `transaction`) until it is
 * committed. `moveManifests` stops static pods by hiding their manifests from the kubelet, and starts them by showing these
 * again.
 */

import { ETCD_MANIFEST, factsRequest, type ManagedNode } from '../../health/connect/managed-node.ts';
import { findBegunMove, type Move, readAddresses } from '../../health/etcd/data/addresses.ts';
import { formerRevisions, hasRestored, type NodeFacts } from '../../machines/node-facts.ts';
import type { Permit } from '../../machines/permit.ts';
import { COMPONENT_MANIFESTS, HAPROXY_MANIFEST, KEEPALIVED_MANIFEST } from '../../render/layout.ts';
import { KUBE_VIP_MANIFEST } from '../../render/load-balancer/kube-vip.ts';
import { rollBackUnwanted } from '../../rollout/end-transaction.ts';
import { unconfirmedIn } from '../../rollout/plan/has-changes.ts';
import type { Survey } from '../../rollout/survey.ts';
import { thisUser } from '../../util/lock.ts';

const factsOf = (node: ManagedNode): Promise<NodeFacts> => node.agent.facts(factsRequest(node));

/** Rolls back an unconfirmed revision of a failed run, or commits it if the rollback is rejected. It would block the restore. */
export async function settleRevision(node: ManagedNode, permit: Permit): Promise<void> {
  const { agent } = node;
  const transaction = unconfirmedIn(await factsOf(node));
  if (!transaction) return;

  // stop the pods first: a kubelet that has not reached the API terminates no pod, so the rollback would wait for minutes
  await permit.use(agent).moveManifests('hide-everywhere', COMPONENT_MANIFESTS);
  const { rejection } = await rollBackUnwanted(node, permit);
  if (rejection !== undefined) {
    await permit.use(agent).activate(transaction.to, { kubelet: 'none', confirmSeconds: 0 });
    await agent.commit(transaction.to, 'unproven');
  }

  // the restore takes its programs from the image in this manifest
  await agent.moveManifests('show', [ETCD_MANIFEST]);
}

/** Installs the desired files, which starts the control plane. There is no automatic rollback, because the previous files cannot work. */
export async function installMovedFiles(node: ManagedNode, permit: Permit): Promise<void> {
  const { agent, fileSet, digest } = node;
  const facts = await factsOf(node);
  const transaction = unconfirmedIn(facts);
  const activate = async (revision: number) => {
    await permit.use(agent).activate(revision, { kubelet: 'start', confirmSeconds: 0 });
  };
  const isCommitted = facts.revisions.some((each) => each.number === facts.current && each.digest === digest);

  // an interrupted run may have activated or committed the desired files already. Any other unconfirmed revision is ended
  // first
  if (transaction?.digest === digest) return activate(transaction.to);
  if (transaction) await settleRevision(node, permit);
  else if (isCommitted) return;

  const isDesired = (manifest: string) => fileSet.files.some(({ path }) => path === manifest);
  // stop these pods first: otherwise, they would keep their ports until the kubelet has reached the API
  const manifests = [...COMPONENT_MANIFESTS, HAPROXY_MANIFEST, KEEPALIVED_MANIFEST].filter(isDesired);
  await permit.use(agent).moveManifests('hide-everywhere', manifests);
  // kube-vip is no longer desired, and its manifest must be visible for the new revision to remove it
  if (!isDesired(KUBE_VIP_MANIFEST) && facts.index.some(({ path }) => path === KUBE_VIP_MANIFEST))
    await agent.moveManifests('show', [KUBE_VIP_MANIFEST]);

  await activate(await agent.stage(fileSet, digest, thisUser()));
}

/** Commits the files of `installMovedFiles`. Earlier revisions are deleted, so that no rollback returns to the old addresses. */
export async function commitMovedFiles(node: ManagedNode): Promise<void> {
  const transaction = unconfirmedIn(await factsOf(node));
  if (transaction) await node.agent.commit(transaction.to);

  const former = formerRevisions(await factsOf(node));
  if (former.length) await node.agent.forget(former);
}

/**
 * Finds an interrupted move: one that has replaced the data, but has not committed its files. Its `members` are empty if
 * the only unfinished nodes are those that keep their addresses.
 */
export async function readBegunMove(
  controlPlane: readonly ManagedNode[],
  { nodes }: Survey,
): Promise<Move | undefined> {
  const restored = controlPlane.flatMap((node) => {
    const facts = nodes.get(node.name)?.facts;
    return facts && hasRestored(facts) ? [{ node, facts }] : [];
  });

  const addresses = await Promise.all(restored.map(({ node, facts }) => readAddresses(node, facts)));
  const move = findBegunMove(addresses.flat());
  if (move) return move;

  if (!restored.some(({ facts }) => unconfirmedIn(facts))) return undefined;
  return { members: [], voters: controlPlane.length, clientUrls: [] };
}

import { isHalfMoved, readAddresses } from '../../health/etcd-data/addresses.ts';
import { ETCD_MANIFEST, factsRequest, type ManagedNode } from '../../health/managed-node.ts';
import { formerRevisions, type NodeFacts } from '../../machines/node-facts.ts';
import type { Permit } from '../../machines/permit.ts';
import { KUBE_VIP_MANIFEST } from '../../render/kube-vip.ts';
import { rollBackUnwanted } from '../../rollout/end-transaction.ts';
import { unconfirmedIn } from '../../rollout/plan/has-changes.ts';
import { thisUser } from '../../util/lock.ts';

/*
 * A move is a restore that also replaces the files of the nodes. It installs them after the data: with the old data, members could connect
 * to the old addresses, or accept writes that the restore then discards.
 */

const factsOf = (node: ManagedNode): Promise<NodeFacts> => node.agent.facts(factsRequest(node));

/** Ends a revision that a failed run has left: a node prepares no restore while it has one. */
export async function settleRevision(node: ManagedNode, permit: Permit): Promise<void> {
  const { agent } = node;
  const transaction = unconfirmedIn(await factsOf(node));
  if (!transaction) return;
  const { rejection } = await rollBackUnwanted(node, permit);
  // it is missing if the revision was installed while it was hidden
  if (rejection === undefined) return agent.moveManifests('show', [ETCD_MANIFEST]);
  await permit.use(agent).activate(transaction.to, { kubelet: 'none', confirmSeconds: 0 });
  await agent.commit(transaction.to, 'unproven');
}

/** Installs the desired files, which starts the control plane. There is no automatic rollback, because the previous files cannot work. */
export async function installMovedFiles(node: ManagedNode, permit: Permit): Promise<void> {
  const { agent, fileSet, digest } = node;
  const facts = await factsOf(node);
  const transaction = unconfirmedIn(facts);
  const begun = transaction?.digest === digest ? transaction.to : undefined;
  if (transaction && begun === undefined) await settleRevision(node, permit);
  const isKubeVip = ({ path }: { readonly path: string }) => path === KUBE_VIP_MANIFEST;
  // a revision does not remove a hidden manifest
  if (begun === undefined && facts.index.some(isKubeVip) && !fileSet.files.some(isKubeVip))
    await agent.moveManifests('show', [KUBE_VIP_MANIFEST]);
  const revision = begun ?? (await agent.stage(fileSet, digest, thisUser()));
  await permit.use(agent).activate(revision, { kubelet: 'start', confirmSeconds: 0 });
}

/** Commits these files. Earlier revisions are deleted, so that no rollback returns to the old addresses. */
export async function commitMovedFiles(node: ManagedNode): Promise<void> {
  const transaction = unconfirmedIn(await factsOf(node));
  if (transaction) await node.agent.commit(transaction.to);
  const former = formerRevisions(await factsOf(node));
  if (former.length) await node.agent.forget(former);
}

/** Whether an interrupted move has replaced the data of the node, but has not committed its files. */
export async function awaitsMovedFiles(node: ManagedNode, facts: NodeFacts | undefined): Promise<boolean> {
  if (facts?.restore?.state !== 'placed') return false;
  return unconfirmedIn(facts) !== undefined || (await readAddresses(node, facts)).some(isHalfMoved);
}

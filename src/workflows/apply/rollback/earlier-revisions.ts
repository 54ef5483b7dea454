import type { RenderedDirectory } from '../../../directory/cluster-directory.ts';
import { factsRequest, type ManagedNode } from '../../../health/connect/managed-node.ts';
import {
  type DirectoryTrust,
  generationText,
  revisionProviders,
  revisionsWithRemovedTrust,
  revisionTrustPaths,
} from '../../../health/state/generations.ts';
import type { NodeFacts } from '../../../machines/node-facts.ts';
import { newestRevision } from '../../../machines/node-facts.ts';
import { revisionFiles } from '../../../machines/revisions.ts';
import type { NodeFile } from '../../../node-files/node-files.ts';
import { storedUnencrypted } from '../../../pki/secrets/encryption.ts';
import type { RolloutRequest } from '../../../rollout/control-plane/plan.ts';
import { loadOwnKeys } from '../../../rollout/evidence/cluster-change.ts';
import { findRenewedPaths, isOnlyRenewal } from '../../../rollout/renewals.ts';
import { planNodeChanges, type SurveyedNode, surveyNode } from '../../../rollout/survey.ts';
import type { SkipNode } from '../../../rollout/take-steps.ts';
import { findKeyFile, findKeyFileToKeep } from '../../../rules/own-keys.ts';
import { runningWith } from '../../../rules/running.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { listed } from '../../../util/text.ts';
import { rejectMovedContainerdDirs } from '../check/runtime-places.ts';
import { createControlPlaneTask, FILES_ONLY_ROLLOUT_OPTIONS } from '../control-plane/update.ts';
import { prePullStaticPodImages } from '../prepare/images.ts';
import type { NodeUpdateTask, Phase, Task } from '../task.ts';
import { definePhase } from '../task.ts';
import { drainForKubeletPolicyChange } from '../workers/drains.ts';
import { createWorkerUpdateTask } from '../workers/update.ts';

/**
 * Returns nodes to revisions that are stored on them, for `bootstrap rollback` and for a failed `apply`. The stored
 * files become the node's desired files, so that the rollback is an ordinary rollout, with its checks.
 */

/** Saved while a rollback runs. Without it, the same command would roll finished nodes back a second time. */
export interface RollbackTarget {
  readonly revision: number;
  /** The newest revision of the node. After a later `apply`, the target no longer applies. */
  readonly newest: number;
}

/**
 * The node with a stored revision as its desired files. Certificates that were only renewed since that revision are kept.
 * @param to the number of that revision, or a function that chooses it
 * @throws BootstrapError `refused` if it does not exist, or would undo a rotation or the encryption
 */
export async function earlierNode<T extends ManagedNode>(
  node: T,
  { trust, identities }: Pick<RenderedDirectory, 'trust' | 'identities'>,
  to: number | ((facts: NodeFacts) => number | undefined),
): Promise<{ readonly node: T; readonly target: RollbackTarget }> {
  const facts = await node.agent.facts(factsRequest(node));
  const revision = typeof to === 'number' ? to : to(facts);
  const requested = typeof to === 'number' ? to : undefined;
  const stored = facts.revisions.find(({ number }) => number === revision);
  const fileSet = stored && revision !== undefined ? await revisionFiles(node.agent, revision) : undefined;
  if (!stored || !fileSet || revision === undefined) throw noRevisionError(node.name, requested, facts, trust);

  const files = await node.agent.read(revisionTrustPaths([revision]));
  if (revisionsWithRemovedTrust(files, [revision], trust.trust).length)
    throw removedTrustError(node.name, revision, trust);
  const unencryptedResources = storedUnencrypted(
    revisionProviders(files, revision),
    identities.encryption?.providers ?? new Map(),
  );
  if (unencryptedResources.length) throw notEncryptedError(node.name, revision, unencryptedResources);

  const earlier = await keepRenewedCertificates({ ...node, fileSet, digest: stored.digest }, revision);
  return { node: earlier, target: { revision, newest: newestRevision(facts) } };
}

/**
 * Makes the rollback keep the certificates that were renewed since that revision. There are two exceptions, in which the
 * revision's own certificates return: if the renewal is all that the rollback would undo, and if the installed certificates may
 * lack their keys. Neither applies if an interrupted rollback to this revision is resumed.
 */
async function keepRenewedCertificates<T extends ManagedNode>(node: T, revision: number): Promise<T> {
  const surveyed = await surveyNode(node);
  const { changes, currentRevision, unfinished } = planNodeChanges(node, surveyed, Date.now());
  const renewed = findRenewedPaths(changes, 'before');
  const isResumed = revision === (unfinished?.revision ?? currentRevision);

  const undoesRenewal = isOnlyRenewal(changes, renewed);
  // an interrupted installation may have placed a certificate without its key, so the installed certificates are not safe to keep
  const mayLackKeys = unfinished?.state === 'placing';
  if (!isResumed && (undoesRenewal || mayLackKeys)) return node;
  return keepFiles(node, surveyed, renewed);
}

/** Makes the rollback of a node from `earlierNode` keep the user's EncryptionConfiguration, if that encrypts with a new key. */
export async function keepNewKeys<T extends ManagedNode>(node: T): Promise<T> {
  const earlier = runningWith(node.fileSet);
  if (!findKeyFile(earlier)) return node;

  const surveyed = await surveyNode(node);
  const earlierWithKeys = await loadOwnKeys(earlier, { ...node, revisions: surveyed.facts.revisions });
  const path = findKeyFileToKeep(surveyed.running, earlierWithKeys);
  return path ? keepFiles(node, surveyed, [path]) : node;
}

function keepFiles<T extends ManagedNode>(node: T, { facts, contents }: SurveyedNode, paths: readonly string[]): T {
  const files = node.fileSet.files.map((file): NodeFile => {
    const installed = facts.files.get(file.path);
    if (!installed || !paths.includes(file.path)) return file;
    const { mode, owner, sha256 } = installed;
    return { ...file, mode, owner, sha256, content: contents.get(file.path) ?? Buffer.alloc(0) };
  });
  return { ...node, fileSet: { ...node.fileSet, files }, keptPaths: [...(node.keptPaths ?? []), ...paths] };
}

/**
 * What a rollback does, in this order. It may be urgent, so blockers such as a wrong clock do not prevent it.
 * @param before tasks that run just before the first node
 * @param skip called for each worker that fails; without it, the rollback stops there
 */
export function rollbackTasks(
  revisionOf: (node: string) => number,
  before: readonly Task[],
  rollback: RolloutRequest['rollback'] = {},
  skip?: SkipNode,
): readonly Phase[] {
  const deliver = async ({ name }: ManagedNode) => revisionOf(name);
  // a change of the audiences that has locked out the pods must be reversible
  const overrides = { ...FILES_ONLY_ROLLOUT_OPTIONS, deliver, rollback, acceptsNewTokens: true };
  const nodePhases = [
    definePhase('control-plane', [createControlPlaneTask(overrides)]),
    definePhase('workers', [createWorkerUpdateTask({ deliver, ...(skip && { skip }) })]),
  ];

  const phases = [
    definePhase('check', [rejectExpiredCertificates, rejectMovedContainerdDirs]),
    definePhase('prepare', [prePullStaticPodImages]),
    definePhase('record', before),
    // only the rollback of a failed `apply` sets an order. It undoes that rollout backwards, so the workers come first
    ...(rollback.order ? nodePhases.toReversed() : nodePhases),
    definePhase('finish', [drainForKubeletPolicyChange]),
  ];
  return phases.map((phase) => ({ ...phase, tasks: phase.tasks.map((task) => withoutBlockers(task)) }));
}

function withoutBlockers(task: Task | NodeUpdateTask): Task | NodeUpdateTask {
  const clear = <T>(planned: T | undefined) => planned && { ...planned, blockers: [] };
  return typeof task === 'function'
    ? async (input) => clear(await task(input))
    : { planNodes: async (input) => clear(await task.planNodes(input)) };
}

/** The certificates in an old revision may have expired since it was applied. */
const rejectExpiredCertificates: Task = ({ surveyed, chosen }) => {
  for (const [node, { expired }] of surveyed) {
    const [path] = expired.wanted;
    if (path === undefined || !chosen.has(node)) continue;

    const message = `${node} cannot be rolled back: certificates of that revision have expired, such as ${path}`;
    const hint = `restore the previous cluster file and run ${suggest('bootstrap apply')}, which installs valid certificates`;
    throw new BootstrapError('refused', message, { hint });
  }
  return undefined;
};

function removedTrustError(node: string, revision: number, { generations }: DirectoryTrust): BootstrapError {
  const last = generations.at(-1);
  const when = last ? ` (${generationText(last)})` : '';
  const message = `${node} cannot be rolled back to revision ${revision}: it trusts a CA or key that was removed later${when}`;
  const hint = `restore the previous cluster file and run ${suggest('bootstrap apply')}, which installs the same with current certificates`;
  return new BootstrapError('refused', message, { hint });
}

function notEncryptedError(node: string, revision: number, resources: readonly string[]): BootstrapError {
  const message = `${node} cannot be rolled back to revision ${revision}: its API server would store ${listed(resources)} unencrypted`;
  const hint = `restore the other settings of the cluster file and run ${suggest('bootstrap apply')}; use ${suggest('bootstrap encryption rotate')} to end the encryption`;
  return new BootstrapError('refused', message, { hint });
}

function noRevisionError(
  node: string,
  to: number | undefined,
  { revisions, current }: NodeFacts,
  { generations }: DirectoryTrust,
): BootstrapError {
  if (current === undefined) {
    const hint = `run ${suggest('bootstrap apply')} to create the first one`;
    return new BootstrapError('refused', `${node} has no revision: nothing was ever applied to it`, { hint });
  }

  const last = generations.length > 1 ? generations.at(-1) : undefined;
  const kept = revisions.map(({ number }) => (number === current ? `${number} (current)` : number)).join(', ');
  const deleted = last ? `; revisions with removed CAs or keys were deleted (${generationText(last)})` : '';
  const what = to === undefined ? `no other revision before ${current}` : `no revision ${to}`;
  return new BootstrapError('refused', `${node} has ${what}`, { hint: `revisions on ${node}: ${kept}${deleted}` });
}

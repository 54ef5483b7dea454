/**
 * The workers of a pool boot from shared user-data and have no SSH, so a rotation of the cluster CA cannot update them.
 * This file finds those that the user must replace with `nodes replace --group`, and says when.
 */

import type { ApiClient } from '../../clients/api-client.ts';
import { retryFor } from '../../clients/api-retry.ts';
import { type Cluster, nodeNames } from '../../config/cluster.ts';
import type { RenderedCluster } from '../../directory/cluster-directory.ts';
import { desiredPools, unlistedGroups } from '../../directory/pools.ts';
import { annotateRecord, annotationIn, CONFIG_MAP_PATH } from '../../health/state/bootstrap-config-map.ts';
import { isUpToDate, readApiRecord } from '../../health/state/generations.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import { type Node, uidOf } from '../../kubernetes/api/objects.ts';
import { readSources } from '../../output/user-data/workflow/outdated.ts';
import {
  changesSigner,
  currentRecord,
  isOnlyPrepared,
  isRollback,
  type Journal,
  nextPhase,
  resumeOption,
} from '../../pki/rotation/journal.ts';
import { readJournal } from '../../pki/rotation/overlay.ts';
import { commandOf } from '../../pki/rotation/phases.ts';
import { openPlainStore } from '../../pki/store.ts';
import { type DesiredPool, type OutdatedReason, poolOf, replaceAdvice, workerState } from '../../rules/pools.ts';
import type { Run } from '../../session/run.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, ignoreBootstrapError } from '../../util/errors.ts';
import { listAt, parseJson, textAt } from '../../util/json.ts';
import { count, groupByKey, listed } from '../../util/text.ts';
import { apiOf, type ContextWithApi, type PhaseContext } from './context.ts';
import { listNodesForRotation, type RotationDiagnostic, sortFindings } from './findings.ts';
import { nodeObject } from './survey.ts';

interface Pool {
  readonly desired: DesiredPool;
  readonly workers: readonly Node[];
}

/** The Nodes that `nodes replace --group` may replace, by pool. */
export function groupByPool(nodes: readonly Node[], cluster: Cluster): ReadonlyMap<string, readonly Node[]> {
  const listedNodes = new Set(nodeNames(cluster).map((name) => name.toLowerCase()));
  return groupByKey(
    nodes.flatMap((node) => {
      const pool = poolOf(node);
      return pool === undefined || listedNodes.has(nameOf(node)) ? [] : [[pool, node] as const];
    }),
  );
}

/** Empty unless the cluster CA is rotated. */
async function readPools(context: ContextWithApi): Promise<readonly Pool[]> {
  const { run, journal, rendered } = context;
  if (!journal.subjects.includes('kubernetes')) return [];

  const nodes = await listNodesForRotation({ api: await apiOf(context), signal: run.signal });
  const pools = groupByPool(nodes, run.config.cluster);
  const desired = await desiredPools(run, rendered.identities, pools.keys());
  return [...desired.values()].map((each) => ({ desired: each, workers: pools.get(each.name) ?? [] }));
}

/**
 * The workers whose labels do not show the CAs of this phase: the trusted ones (`trust`), or the one that signs (`signer`).
 * Workers with inconclusive labels are included.
 */
function workersWithout({ desired, workers }: Pool, reason: OutdatedReason): readonly Node[] {
  return workers.filter((worker) => {
    const state = workerState(worker, desired);
    return state.kind === 'unknown' || (state.kind === 'outdated' && state.reasons.includes(reason));
  });
}

const NAMES_SHOWN = 10;

const uncheckedAdvice = (node: string, pool: string): string =>
  `let the API servers connect to its kubelet, which may need ${suggest('bootstrap apply --objects')} to approve its certificate. If its machine is broken, run ${suggest(`bootstrap nodes replace ${node} --group ${pool} --with PROGRAM`)}; if it no longer exists, \`kubectl delete node ${node}\``;

/**
 * Turns the findings about the kubelets of each pool into one, and adds the workers whose user-data lacks the new CA. The
 * labels of a worker can add a finding, but never remove one, because a kubelet can claim any labels. Pure.
 * @param checksTrust false in a rollback, because all user-data contains the CA that it keeps
 * @returns also the UIDs of the workers in these findings
 */
export function mergePoolFindings(
  findings: readonly RotationDiagnostic[],
  pools: readonly Pool[],
  checksTrust: boolean,
) {
  const ofKubelets = groupByKey(findings.filter(({ code }) => code === 'kubelet').map((each) => [each.object, each]));
  const merged = new Set(findings);
  const awaited: string[] = [];

  for (const pool of pools) {
    const distrusting = new Set(checksTrust ? workersWithout(pool, 'trust') : []);
    const outdated = new Set([...distrusting, ...workersWithout(pool, 'signer')]);
    const blocking = pool.workers.flatMap((worker) => {
      const name = nameOf(worker);
      const found = ofKubelets.get(nodeObject(name)) ?? [];
      for (const finding of found) merged.delete(finding);

      // a current worker whose kubelet cannot be checked keeps its own finding. Replacing it may not help: a new machine
      // would be behind the same firewall
      const unchecked = found.find(({ isUnchecked }) => isUnchecked && !outdated.has(worker));
      if (unchecked) merged.add({ ...unchecked, hint: uncheckedAdvice(name, pool.desired.name) });

      const why = distrusting.has(worker) ? 'its labels do not show that it trusts the new CA' : found[0]?.message;
      return why === undefined || unchecked ? [] : { name, uid: uidOf(worker), why };
    });

    const [first] = blocking;
    if (!first) continue;
    const names = blocking.map(({ name }) => name);
    const message = `${listed(names, NAMES_SHOWN)} must be replaced (${first.name}: ${first.why})`;
    const hint = replaceAdvice(pool.desired);
    merged.add({ code: 'kubelet', object: `Pool ${pool.desired.name}`, message, hint, severity: 'error' });
    awaited.push(...blocking.map(({ uid }) => uid));
  }
  return { findings: sortFindings([...merged]), awaited };
}

/**
 * Like `mergePoolFindings`, and records the workers in the API, so that the advised command replaces them. Labels are not enough for
 * that: a machine from new user-data can have joined before the control plane had the files of the phase.
 */
export async function adviseOnPools(context: ContextWithApi, found: readonly RotationDiagnostic[]) {
  const { run, journal } = context;
  const pools = await readPools(context);
  if (!pools.length) return found;

  const { findings, awaited } = mergePoolFindings(found, pools, !isRollback(journal));
  const value = awaited.length ? JSON.stringify({ phase: currentRecord(journal).begun, uids: awaited }) : undefined;
  await annotateRecord(await apiOf(context), 'awaited-workers', value, retryFor(30, run.signal));
  return findings;
}

type OpenedCluster = RenderedCluster & { readonly run: Pick<Run, 'signal'>; readonly api: ApiClient };

function readCaRotation({ workspace }: RenderedCluster): Journal | undefined {
  const journal = readJournal(openPlainStore(workspace.dir));
  return journal?.subjects.includes('kubernetes') && !isOnlyPrepared(journal) ? journal : undefined;
}

/** The UIDs of the workers that must be replaced before the rotation can leave its current phase. */
export async function readAwaitedWorkers(opened: OpenedCluster): Promise<ReadonlySet<string>> {
  const journal = readCaRotation(opened);
  if (!journal) return new Set();

  const object = await opened.api.get(CONFIG_MAP_PATH, { signal: opened.run.signal });
  const recorded = parseJson(annotationIn(object, 'awaited-workers') ?? '');
  const isOfThisPhase = textAt(recorded, 'phase') === currentRecord(journal).begun;
  return new Set(isOfThisPhase ? listAt(recorded, 'uids').map(String) : []);
}

/** @throws BootstrapError `refused` if the control plane lacks the current phase: new workers would have to be replaced again */
export async function rejectUndeliveredPhase(opened: OpenedCluster): Promise<void> {
  const journal = readCaRotation(opened);
  if (!journal) return;

  const { phase, placed, printed } = currentRecord(journal);
  if (placed || (printed && isUpToDate(opened.rendered.trust, await readApiRecord(opened.api)))) return;

  const command = commandOf(journal.subjects);
  const resume = `${command}${isRollback(journal) ? ' --rollback' : ''} ${resumeOption(journal)}`;
  throw new BootstrapError('refused', `the control plane does not have the phase "${phase}" of the rotation yet`, {
    hint: printed ? `first follow the steps of ${suggest(`${command} --status`)}` : `first run ${suggest(resume)}`,
  });
}

/** What a rotation needs of a pool, as text that follows its name. */
export const REPLACED_TWICE = 'its workers must be replaced twice, after the phases `trust` and `issue`';

/** The pools that the cluster directory shows: its node groups without nodes, and those with user-data. Empty for other CAs. */
export function knownPools({ run: { workspace, config }, journal }: PhaseContext): readonly string[] {
  if (!journal.subjects.includes('kubernetes')) return [];

  const withUserData = [...readSources(workspace.dir).values()]
    .filter(({ isGroup }) => isGroup)
    .map(({ name }) => name);
  return [...new Set([...unlistedGroups(config.cluster), ...withUserData])];
}

/** At the start of a rotation. */
export function announcePools({ warn }: Pick<Run, 'warn'>, pools: Iterable<string>): void {
  for (const name of pools) warn(`pool ${name}: ${REPLACED_TWICE}`, `each time, ${replaceAdvice({ name })}`);
}

/** Without SSH, before the steps of the next phase are printed. */
export async function announceNextReplacement(context: ContextWithApi): Promise<void> {
  const { run, journal } = context;
  const pools = await readPools(context);
  if (isOnlyPrepared(journal))
    return announcePools(
      run,
      pools.map(({ desired }) => desired.name),
    );
  if (nextPhase(journal) !== 'issue') return;

  for (const { desired } of pools)
    run.warn(`pool ${desired.name}: replace its workers again after the steps of \`issue\``, replaceAdvice(desired));
}

/** At a pause, names the pools that must be replaced before the next phase. At the end, those that still trust the removed CA. */
export async function warnOfOutdatedPools(context: ContextWithApi): Promise<void> {
  const { run, journal } = context;
  if (isOnlyPrepared(journal)) return;

  const next = nextPhase(journal);
  const removed = isRollback(journal) ? 'new' : 'old';
  for (const pool of (await readPools(context).catch(ignoreBootstrapError)) ?? []) {
    const { length } = workersWithout(pool, changesSigner(journal) ? 'signer' : 'trust');
    const what = next
      ? `${count(length, 'worker')} must be replaced before the phase "${next}"`
      : `${count(length, 'worker still trusts', 'workers still trust')} the ${removed} CA, so certificates of that CA can still access their kubelets`;
    if (length) run.warn(`pool ${pool.desired.name}: ${what}`, replaceAdvice(pool.desired));
  }
}

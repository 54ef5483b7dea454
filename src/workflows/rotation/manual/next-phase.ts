/**
 * A rotation without SSH, one phase per run. Each run checks that the user has "delivered" the current phase (installed
 * its files from `nodes/`), enters the next one, and renders its files. The journal in `pki/` records the progress.
 * ../rotate.ts is the variant with SSH.
 *
 * For each phase, the journal stores when its steps were `printed`, when the control plane had its files (`placed`), and
 * when it was verified (`proven`). A rotation is "only prepared" while its new keys exist, but no node has them.
 */

import { renderClusterDirectory, renderIfPossible } from '../../../directory/cluster-directory.ts';
import { inventoryOf } from '../../../directory/write/certificates.ts';
import { renewServedCertificate } from '../../../directory/write/served-pods.ts';
import { stillMissing } from '../../../pki/external/requests.ts';
import {
  changesSigner,
  currentRecord,
  enterPhase,
  isOnlyPrepared,
  isRollback,
  type Journal,
  markNotPrinted,
  markTime,
  markWorkersDone,
  nextPhase,
  removesTrust,
  writeJournal,
} from '../../../pki/rotation/journal.ts';
import { readJournal, withRotation } from '../../../pki/rotation/overlay.ts';
import { commandOf, hasReached } from '../../../pki/rotation/phases.ts';
import type { PkiStore } from '../../../pki/store.ts';
import { manifestPath } from '../../../render/draft-node.ts';
import { missingPins } from '../../../render/own-images.ts';
import { openOptionalApi } from '../../../session/session.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { pendingText } from '../../../util/failed-check.ts';
import { count, listed } from '../../../util/text.ts';
import { scaled } from '../../../util/timeouts.ts';
import { checkClientsDirectly, unpublishOldCas } from '../cas.ts';
import { type DirectContext, type PhaseContext, type RotationRun, workersBehind, workersOf } from '../context.ts';
import { reportFindings } from '../findings.ts';
import { settingsDigest } from '../phase-files.ts';
import { announceNextReplacement, announcePools, knownPools, warnOfOutdatedPools } from '../pools.ts';
import { recordRollback } from '../rotate.ts';
import { checkOldTokens, pauseForOldTokens } from '../service-account.ts';
import { checkServingCertificates } from '../serving-certificates.ts';
import { findOutdatedStaticPods } from '../static-pods.ts';
import { checkThroughApi, readPodCasUpdate } from './check-api.ts';
import {
  checkApiCertificates,
  checkServedPods,
  checkTrustedCas,
  readApiCertificates,
  rejectUnknownApi,
} from './check-servers.ts';
import {
  checkKeys,
  mustRewrite,
  needsEvidence,
  omitsCurrentKey,
  rejectSilentVersion,
  rewriteAndRetire,
} from './encryption.ts';
import type { Evidence } from './evidence.ts';

/** The result of one run without SSH. After printing it, the caller records a delivery, or finishes the rotation. */
export type ManualOutcome = { readonly journal: Journal; readonly unverified: readonly string[] } & (
  | ({ readonly kind: 'deliver' } & PhaseContext)
  | { readonly kind: 'paused'; readonly why: string }
  | { readonly kind: 'finished' }
);

/**
 * Asks the user whether the current phase was delivered.
 * @throws if not
 */
type Confirm = (journal: Journal, unverified: readonly string[]) => Promise<void>;

/**
 * Enters the next phase for a user who delivers the files, or completes the last one. It never leaves a phase whose
 * steps were not printed, so the same call resumes an interrupted run, also one with SSH.
 * @throws BootstrapError `refused` if the cluster shows that the current phase was not delivered, or a client would
 *   lose access
 */
export async function advanceOnePhase(run: RotationRun, from: Journal, confirm: Confirm): Promise<ManualOutcome> {
  const checksKeys = from.encryption && (!isRollback(from) || needsEvidence(from));
  if (checksKeys) rejectSilentVersion(run.config.cluster);

  const { printed, proven } = currentRecord(from);
  const isComplete = proven !== undefined && !workersBehind(run.config.cluster, from).length;
  const next = nextPhase(from);
  const mustPause = isPauseRequested(run, from);
  // print the steps of the unfinished phase: for the first time, or again because --pause-before prevents leaving it
  if (!isComplete && (!printed || mustPause)) return renderPhase(run, from, []);
  if (mustPause) {
    const why = `paused before ${next ?? 'the last step'}, as requested`;
    return { kind: 'paused', journal: from, unverified: [], why };
  }

  const rendered = await renderClusterDirectory(run.workspace, run.config, { dryRun: true });
  const context = { run, journal: from, rendered };
  rejectOutdatedFiles(context);
  const { journal, unverified } = await checkDelivery(context);
  if (!isOnlyPrepared(from)) await confirm(from, unverified);
  if (run.signal.aborted) throw new BootstrapError('failed', 'interrupted');

  const why = pauseBeforeNext({ ...context, journal });
  if (why !== undefined) return { kind: 'paused', journal: await writeJournal(run.store, journal), unverified, why };
  if (!next) return { kind: 'finished', journal: await writeJournal(run.store, journal), unverified };

  if (mustRewrite(journal)) await rewriteObjects({ ...context, journal });

  const settings = settingsDigest(run.config.cluster, journal.subjects);
  const entered = await writeJournal(run.store, enterPhase({ ...journal, settings }, next, new Date()));
  return renderPhase(run, entered, unverified);
}

/**
 * Rewrites all objects with the key that stays. Call it after the confirmation: no prompt may come between this and the
 * next phase, which removes the other key.
 */
async function rewriteObjects(context: PhaseContext): Promise<void> {
  const { run, rendered } = context;
  await using session = await openOptionalApi(run, { ...run, rendered });
  const { api } = session;
  const problems = typeof api === 'string' ? [api] : await rewriteAndRetire({ ...context, api });
  if (problems.length) throw notDelivered(context, problems);
}

/** Whether `--pause-before` prevents the next step. */
export function isPauseRequested({ settings: { pauseBefore } }: RotationRun, journal: Journal): boolean {
  if (pauseBefore === undefined || isRollback(journal)) return false;

  const next = nextPhase(journal);
  return !next || hasReached(next, pauseBefore);
}

/** Returns to the previous phase. That is safe after a partial delivery too, so the cluster need not be healthy. */
export async function reverseOnePhase(run: RotationRun, from: Journal): Promise<ManualOutcome> {
  if (isOnlyPrepared(from)) return { kind: 'finished', journal: await recordRollback(run, from), unverified: [] };

  if (!run.settings.force) rejectUnknownApi(run, from, await readApiCertificates(run));
  const rendered = await renderIfPossible(run, { dryRun: true });
  if (rendered) {
    const context = { run, journal: from, rendered };
    if (currentRecord(from).printed) rejectOutdatedFiles(context);
    // connecting to the API rejects an outdated cluster directory
    await using _session = await openOptionalApi(run, { ...run, rendered });
  }

  const settings = settingsDigest(run.config.cluster, from.subjects);
  return renderPhase(run, await recordRollback(run, { ...from, settings }), []);
}

async function renderPhase(run: RotationRun, journal: Journal, unverified: readonly string[]): Promise<ManualOutcome> {
  const { workspace, config, store } = run;
  const missing = stillMissing(inventoryOf(workspace, config.cluster), withRotation(store), new Date());
  if (missing.length) {
    const why = `An external CA must sign ${count(missing.length, 'certificate')}: run ${suggest('bootstrap certs csr')}, import the results with ${suggest('bootstrap certs import')}, and run the same command again.`;
    return { kind: 'paused', journal, unverified, why };
  }

  const rendered = await renderClusterDirectory(workspace, config, {});
  const served = await renewServedCertificate({ workspace, config, rendered });
  run.onEvent({ kind: 'diagnostics', diagnostics: [...rendered.warnings, ...served.warnings] });
  return { kind: 'deliver', run, rendered, journal, unverified };
}

/** Records that the user has got the steps of the current phase. */
export async function recordPrinted({ run, journal }: PhaseContext): Promise<void> {
  if (!currentRecord(journal).printed) await writeJournal(run.store, markTime(journal, 'printed', new Date()));
}

/** The user may have missed the steps of a killed run. So they are printed again, and no new phase is entered. */
export async function forgetPrinted(store: PkiStore): Promise<void> {
  const journal = readJournal(store);
  if (journal && currentRecord(journal).printed) await writeJournal(store, markNotPrinted(journal));
}

/**
 * Rejects the run if `render` would change `nodes/`, because delivering the next phase would then install those changes
 * too.
 */
function rejectOutdatedFiles({ run, journal, rendered: { nodes } }: PhaseContext): void {
  // `render` may have written the edit of spec.encryption that this rotation is about to make
  const isOfKeys = (path: string) => path.includes('/encryption/');
  const hasRenderedEdit =
    journal.encryption && isOnlyPrepared(journal) && nodes.changes.some(({ path }) => isOfKeys(path));
  const isOfEdit = (path: string) => isOfKeys(path) || path.endsWith(manifestPath('kube-apiserver'));
  const paths = nodes.changes.map(({ path }) => path).filter((path) => !hasRenderedEdit || !isOfEdit(path));
  if (!paths.length) return;

  const message = `nodes/ is not up to date, and a rotation does not deliver other changes: ${listed(paths)}`;
  const pin = missingPins(run.config.cluster).length ? `${suggest('bootstrap images pin')} and ` : '';
  // a setting that needs an entry in `spec.exceptions` stops `render`, but never a renewal, which renders the same files
  const render = run.config.warnings.some(({ unsafe }) => unsafe) ? 'certs renew' : 'render';
  throw new BootstrapError('refused', message, {
    hint: `run ${pin}${suggest(`bootstrap ${render}`)}, deliver the files that the nodes lack, and run the same command again`,
  });
}

function pauseBeforeNext(context: PhaseContext): string | undefined {
  const { journal } = context;
  return journal.subjects.includes('service-account') && changesSigner(journal)
    ? pauseForOldTokens(context)
    : undefined;
}

/** @returns the journal with the current phase completed, and what could not be checked */
async function checkDelivery(context: PhaseContext) {
  const { run, rendered } = context;
  const evidence: Evidence = { problems: [], findings: [], unverified: [] };
  const served = await run.step('looking for an API', () => readApiCertificates(run));
  rejectUnknownApi(run, context.journal, served);
  checkApiCertificates(context, served, evidence);
  if (!served.length) {
    if (needsEvidence(context.journal) || omitsCurrentKey(run.store, context.journal))
      throw new BootstrapError('refused', 'no API server responds, so it is unknown which keys the API servers use', {
        hint: 'run this command on a machine that can connect to the API. No option skips this check, because a mistake makes Secrets unreadable',
      });
    if (context.journal.hasSeenApi && !run.settings.force)
      throw new BootstrapError('refused', 'no API server responds, although one did earlier in this rotation', {
        hint: 'wait until the cluster is healthy again. If it is, and only this machine cannot connect to it, add --force',
      });

    if (isOnlyPrepared(context.journal)) announcePools(run, knownPools(context));
    const what = isOnlyPrepared(context.journal)
      ? 'that the cluster is healthy and has the files in nodes/'
      : `any step of the phase "${currentRecord(context.journal).phase}"`;
    return {
      journal: markDelivered(context, undefined),
      unverified: [`${what}, because no API server responds to this machine`],
    };
  }

  await using session = await openOptionalApi(run, { ...run, rendered });
  const { api } = session;
  // a string is the reason why the API cannot be used
  if (typeof api === 'string') throw notDelivered(context, [...evidence.problems, api]);
  const journal = await run.step('checking the cluster', () => checkCluster({ ...context, api }, evidence));
  return {
    journal: { ...journal, hasSeenApi: true } as const,
    unverified: [...evidence.unverified, ...listInvisible(context)],
  };
}

/**
 * Records when the control plane was first seen with the CA that signs in this phase, even if clients then stop the
 * run. Certificates that they request afterwards are from that CA.
 */
async function recordSeen({ run, journal }: PhaseContext): Promise<Journal> {
  const isDue = journal.subjects.includes('kubernetes') && changesSigner(journal) && !currentRecord(journal).seen;
  return isDue ? writeJournal(run.store, markTime(journal, 'seen', new Date())) : journal;
}

async function checkCluster(opened: DirectContext, evidence: Evidence): Promise<Journal> {
  await checkThroughApi(opened, evidence);
  if (opened.journal.encryption) {
    evidence.problems.push(...(await checkKeys(opened)));
    if (evidence.problems.length) throw notDelivered(opened, evidence.problems);
    return markDelivered(opened, undefined);
  }

  await checkTrustedCas(opened, evidence);
  await checkServedPods(opened, evidence);
  if (evidence.problems.length) throw notDelivered(opened, evidence.problems);
  await removeOldCas(opened);

  const context = { ...opened, journal: await recordSeen(opened) };
  if (changesSigner(context.journal)) await checkServingCertificates(context, evidence);
  if (!isOnlyPrepared(context.journal)) evidence.findings.push(...(await findOutdatedStaticPods(context)));
  reportFindings(context, evidence.findings);

  const journal = markDelivered(context, await readPodCasUpdate(context));
  const delivered = { ...context, journal };
  const next = nextPhase(journal);
  if (!next) await warnOfOutdatedPools(delivered);
  if (isOnlyPrepared(journal)) await announceNextReplacement(delivered);
  if (!next || isOnlyPrepared(journal) || pauseBeforeNext(delivered)) return journal;

  // the phase is delivered; now check that no client would lose access in the next one
  if (!journal.subjects.includes('service-account')) await checkClientsDirectly(delivered, evidence.signing);
  else if (removesTrust(journal, next)) await checkOldTokens(delivered);
  await announceNextReplacement(delivered);
  return journal;
}

/** Call it when all API servers have the files of the phase: otherwise they add the old CAs again. */
async function removeOldCas(context: DirectContext): Promise<void> {
  const { run, journal, api } = context;
  if (isOnlyPrepared(journal) || !removesTrust(journal, currentRecord(journal).phase)) return;

  const pending = await unpublishOldCas(context, api, { seconds: scaled(10), signal: run.signal });
  if (pending.length) throw notDelivered(context, pending.map(pendingText));
}

/** @param podsUpdated when pods got both CAs, if that is known */
function markDelivered({ run, journal }: PhaseContext, podsUpdated: Date | undefined): Journal {
  if (isOnlyPrepared(journal)) return journal;

  const { phase, begun, proven } = currentRecord(journal);
  const withWorkers = markWorkersDone(journal, workersOf(run.config.cluster, journal));
  if (proven !== undefined) return withWorkers;

  const now = new Date();
  const delivered = markTime(markTime(withWorkers, 'placed', now), 'proven', now);
  const isForPods = phase === 'trust' && journal.subjects.includes('kubernetes');
  return isForPods ? markTime(delivered, 'podsUpdated', podsUpdated ?? new Date(begun)) : delivered;
}

/** The parts of a delivery that cannot be checked without SSH. */
function listInvisible({ run, journal }: PhaseContext): readonly string[] {
  if (journal.encryption) {
    const isStorageHidden = mustRewrite(journal) && run.config.cluster.etcd.kind === 'external';
    return isStorageHidden ? ['the values in the external etcd; only the API confirms each rewrite'] : [];
  }
  if (journal.subjects.includes('service-account'))
    return ['the files on the nodes, and tokens outside of the cluster'];
  if (isOnlyPrepared(journal)) return ['the files on the nodes'];

  const certificates = changesSigner(journal) ? ', including the client and peer certificates of the components' : '';
  const hasServingCertificates =
    run.config.cluster.checksKubelets && journal.subjects.includes('kubernetes') && changesSigner(journal);

  const invisible = [`the files on the nodes${certificates}`];
  if (hasServingCertificates)
    invisible.push('the serving certificates of kubelets that the cluster file does not list');
  invisible.push("clients outside of the cluster, such as users' kubeconfigs");
  return invisible;
}

function notDelivered({ journal }: PhaseContext, problems: readonly string[]): BootstrapError {
  const reject = (title: string, hint: string) =>
    new BootstrapError('refused', [title, ...problems].join('\n  '), { hint });

  if (isOnlyPrepared(journal))
    return reject(
      'a rotation can only start in a healthy cluster that has the files in nodes/:',
      'fix this, and run the same command again',
    );
  return reject(
    `the phase "${currentRecord(journal).phase}" is not complete:`,
    `${suggest(`${commandOf(journal.subjects)} --status`)} prints its steps. If you have just finished them, try again in a minute`,
  );
}

import { randomBytes } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import {
  findStaleDirectory,
  readGenerationRecords,
  rejectStaleDirectory,
  trustBundlesOn,
} from '../../health/generations.ts';
import { NO_LOCKS, withChange } from '../../operation/change.ts';
import {
  type RenderDirectoryOptions,
  type RenderedDirectory,
  renderClusterDirectory,
  rosterOf,
} from '../../operation/cluster-directory.ts';
import { type Connections, withConnections } from '../../operation/connections.ts';
import type { RolloutTimes, Run } from '../../operation/run.ts';
import { settingsOf, takeUp, turnWriting } from '../../pki/encryption.ts';
import { GENERATIONS, generationsText } from '../../pki/generation.ts';
import { pkiInventory } from '../../pki/inventory.ts';
import { generateKey } from '../../pki/keys.ts';
import type { Pki } from '../../pki/pki.ts';
import {
  begun,
  canRollBack,
  current,
  enterPhase,
  following,
  isNotDeployed,
  type Journal,
  markPlaced,
  markResumed,
  markVerified,
  markWorkersDone,
  nextAction,
  type Phase,
  rolledBack,
  type Subject,
} from '../../pki/rotation/journal.ts';
import { readJournal } from '../../pki/rotation/overlay.ts';
import { commandOf, phaseText, subjectsText } from '../../pki/rotation/phases.ts';
import { finishRotation, type GivenAuthority, prepareNew, writeJournal } from '../../pki/rotation/prepare.ts';
import { restoredJournal } from '../../pki/rotation/restore.ts';
import type { PkiStore } from '../../pki/store.ts';
import { podUrl } from '../../render/view/kubelet.ts';
import { BootstrapError, type Diagnostic, describeFault, type ErrorCode, uniqueFaults } from '../../util/errors.ts';
import { withoutNodeName } from '../../util/wait.ts';
import { type ApplyRequest, applyRendered, ROTATE } from '../apply/apply.ts';
import { takeSnapshot } from '../etcd/snapshot.ts';
import { actAfter } from './after-phase.ts';
import { checkBeforePhase, rejectOtherChanges } from './before-phase.ts';
import { otherEncryption, rejectUnreadable } from './encryption.ts';
import { requirePhaseFiles, settingsDigest, withPhaseFiles } from './phase-files.ts';
import { workersBehind, workersOf } from './workers.ts';

export interface Outcome {
  readonly journal: Journal;
  /** Why it has paused, as text for the user; undefined if it is finished. */
  readonly pause: string | undefined;
}

/**
 * Starts a rotation, or returns the current one. With `rollback`, checks that it can be reversed. Changes no machine.
 * @throws BootstrapError `refused` if another rotation is in progress, or a client would lose access
 */
export async function beginRotation(
  run: RotationRun,
  { rollback = false }: { readonly rollback?: boolean },
): Promise<Journal> {
  const { store, loaded, settings } = run;
  const there = readJournal(store);
  rejectOtherRotation(there, settings.subjects, rollback);
  rejectUnsupportedRotation(loaded.cluster, settings.subjects, there !== undefined);
  if (rollback) return reversible(there);
  return there && !isOverhauled(there, loaded.cluster) ? there : prepareJournal(run);
}

/** Whether the cluster file has changed before any file of this rotation was applied. */
function isOverhauled(journal: Journal, { encryption: [wanted] }: Cluster): boolean {
  const { to } = journal.encryption ?? {};
  const isSame = isDeepStrictEqual(to && settingsOf(to), wanted && { kms: undefined, ...wanted });
  return journal.encryption !== undefined && isNotDeployed(journal) && !isSame;
}

/** Only one rotation at a time, because each changes what the components trust. */
function rejectOtherRotation(there: Journal | undefined, subjects: readonly Subject[], isTurned: boolean): void {
  if (!there) return;
  const same =
    there.subjects.length === subjects.length && subjects.every((subject) => there.subjects.includes(subject));
  if (!same) {
    const message = `a rotation of ${subjectsText(there.subjects)} is in progress (phase ${current(there).phase})`;
    const hint = `finish it first: ${commandOf(there.subjects)} --apply`;
    throw new BootstrapError('refused', message, { hint });
  }
  if (there.direction === 'back' && !isTurned)
    throw new BootstrapError('refused', `the rotation of ${subjectsText(subjects)} is being rolled back`, {
      hint: `finish that first: ${commandOf(subjects)} --rollback --apply`,
    });
}

/** Generates the new keys and certificates, then the journal, which marks the rotation as in progress. */
async function prepareJournal(run: RotationRun): Promise<Journal> {
  const { loaded, store, settings } = run;
  const inventory = pkiInventory(loaded.cluster);
  if (!store.read('ca.crt')) {
    const message = `${store.directory} does not contain a PKI yet`;
    throw new BootstrapError('usage', message, { hint: '`bootstrap init` creates it' });
  }
  const { subjects, given, isKeyLost } = settings;
  const sources = { now: new Date(), randomBytes, generateKey };
  const encryption = subjects.includes('encryption') ? await otherEncryption(run) : undefined;
  for (const path of await prepareNew(subjects, inventory, store, sources, given, isKeyLost))
    run.note(`created ${store.shown(path)}`);
  return saveJournal(run, {
    ...begun(subjects, new Date(), encryption),
    settings: settingsDigest(loaded.cluster, subjects),
  });
}

/** @throws BootstrapError if no rotation can be rolled back */
function reversible(there: Journal | undefined): Journal {
  if (!there) throw new BootstrapError('usage', 'no rotation is in progress: there is nothing to roll back');
  if (!canRollBack(there)) {
    const message = 'control-plane nodes may no longer trust the old one: a rollback is impossible';
    const hint = `continue: ${commandOf(there.subjects)} --apply; to replace the new one, start another rotation afterwards`;
    throw new BootstrapError('refused', message, { hint });
  }
  return there;
}

/** Errors with which a command is rejected before it changes a node. */
const REJECTIONS: readonly ErrorCode[] = ['refused', 'unreachable', 'locked'];

/**
 * Reverses a rotation, or resumes its rollback. If that is rejected before a node is changed, the rotation keeps its direction.
 * @throws BootstrapError like `rotate`
 */
export async function rollBackRotation(run: RotationRun, from: Journal): Promise<Outcome> {
  const isTurning = from.direction === 'forward' && !isNotDeployed(from);
  if (isTurning) await checkBeforeRollback(run, from);
  const settings = settingsDigest(run.loaded.cluster, from.subjects);
  const back = await turnBack(run, isTurning ? { ...from, settings } : from);
  let hasChangedNodes = false;
  const onEvent: Run['onEvent'] = (event) => {
    hasChangedNodes ||= event.kind === 'activated';
    run.onEvent(event);
  };
  try {
    return await rotate({ ...run, onEvent }, back);
  } catch (error) {
    const isRejected = error instanceof BootstrapError && REJECTIONS.includes(error.code);
    if (isTurning && isRejected && !hasChangedNodes) await turnForward(run, from);
    throw error;
  }
}

/** Records in the cluster directory that the rotation is being rolled back. */
export async function turnBack(run: Pick<RotationRun, 'store'>, journal: Journal): Promise<Journal> {
  const back = await saveJournal(run, rolledBack(journal, new Date()));
  // after the journal, so that the same call can repeat it
  await turnWriting(run.store, back);
  return back;
}

/** Rejects a rollback before it changes the cluster directory, for the reasons that need no plan. */
async function checkBeforeRollback(run: RotationRun, journal: Journal): Promise<void> {
  const { space, loaded } = run;
  const { cluster } = loaded;
  const rendered = await renderedIfPossible(run, { dryRun: true });
  if (!rendered) return;
  const needed = new Set(cluster.controlPlaneNodes.map(({ name }) => name));
  await withChange(run, { space, cluster, rendered, needed, locks: NO_LOCKS }, async (connections) => {
    await rejectOtherChanges({ run, connections, journal }, rendered);
  });
}

/** Restores the state of the cluster directory from before a rollback that has changed no node. */
async function turnForward(run: RotationRun, journal: Journal): Promise<void> {
  // before the journal, which needs it
  if (journal.encryption?.to) await takeUp(run.store, journal.encryption.to);
  await saveJournal(run, journal);
  await renderedIfPossible(run, {});
}

/** Undefined if the phase cannot be rendered: it may be waiting for the certificates of an external CA. */
const renderedIfPossible = ({ space, loaded }: RotationRun, options: RenderDirectoryOptions) =>
  renderClusterDirectory(space, loaded, options).catch((error: unknown) => {
    if (error instanceof BootstrapError) return undefined;
    throw error;
  });

/**
 * Kubelets that get pods by URL verify that server with the cluster CA. Rotations do not update the server yet, so these kubelets
 * would no longer get any pods.
 * @param isUnderWay the cluster file has enabled this since the rotation began
 * @throws BootstrapError `refused`
 */
function rejectUnsupportedRotation(cluster: Cluster, subjects: readonly Subject[], isUnderWay: boolean): void {
  if (!cluster.controlPlaneNodes.length) {
    const message = 'this cluster has no control-plane nodes, so there is nothing to rotate';
    const hint = 'for a new CA, remove pki/ and nodes/, then run `bootstrap init` and `bootstrap apply`';
    throw new BootstrapError('refused', message, { hint });
  }
  if (!subjects.includes('kubernetes')) return;
  const byUrl = allNodes(cluster)
    .filter((node) => podUrl(cluster, node))
    .map(({ name }) => name);
  if (!byUrl.length) return;
  const message = `the CA kubernetes cannot be replaced in this cluster yet:
  ${byUrl.join(', ')}: the kubelet gets static pods from a URL, whose server uses this CA`;
  const hint = isUnderWay
    ? 'remove that from the cluster file until the rotation is finished'
    : 'the CAs etcd and front-proxy and the service-account key can be replaced';
  throw new BootstrapError('refused', message, { hint });
}

/**
 * Continues a rotation until it is finished or has to pause. Each action is recorded in the journal first, so that the same call
 * can resume it after a SIGKILL at any time.
 * @throws BootstrapError `refused` if continuing would endanger the cluster; `failed` if a phase fails
 */
export async function rotate(run: RotationRun, from: Journal): Promise<Outcome> {
  const warn = warnOnce(run.onEvent);
  let journal = markResumed(from, new Date());
  // rendering depends on the phase in the journal on disk
  if (current(journal).phase !== current(from).phase) await saveJournal(run, journal);
  // an interrupted run may have skipped workers in the last phase
  let isDue = workersBehind(run.loaded.cluster, journal).length > 0;
  // otherwise the control-plane nodes are still being updated
  let isInPlace = !isNotDeployed(from) && current(from).placed !== undefined;
  while (isDue || nextAction(journal) !== 'end') {
    const outcome = await runPhase(run, journal, isInPlace, warn);
    if (outcome.pause !== undefined) return outcome;
    journal = outcome.journal;
    isDue = false;
    isInPlace = false;
  }
  await finishRotation(run.store, journal);
  return { journal, pause: undefined };
}

/**
 * Applies and verifies the current phase, if that is not done yet, and enters the next one.
 * @param isInPlace an earlier run has updated all control-plane nodes for this phase
 */
async function runPhase(
  run: RotationRun,
  from: Journal,
  isInPlace: boolean,
  warn: ReturnType<typeof warnOnce>,
): Promise<Outcome> {
  const { space, loaded, signal } = run;
  const { cluster } = loaded;
  // rendering uses the phase in the journal on disk
  const rendered = await renderClusterDirectory(space, loaded, {});
  warn(rendered.warnings);
  const needed = new Set(cluster.controlPlaneNodes.map(({ name }) => name));
  const behind = workersBehind(cluster, from);
  // check all machines before the first one is changed
  const machines = new Set([...needed, ...(isNotDeployed(from) ? workersOf(cluster, from) : behind)]);
  return withChange(run, { space, cluster, rendered, needed, machines, locks: NO_LOCKS }, async (connections) => {
    if (isNotDeployed(from)) await takeSnapshot(run, { space, cluster, rendered, connections });
    const { identities } = rendered;
    // workers are checked when they are updated
    const pki = { ...identities, nodes: new Map([...identities.nodes].filter(([name]) => needed.has(name))) };
    if (from.encryption) {
      const { providers = new Map() } = identities.encryption ?? {};
      await run.step('looking for data that cannot be decrypted', () => rejectUnreadable(run, connections, providers));
    }
    if (!isNotDeployed(from)) await rejectOtherChanges({ run, connections, journal: from }, rendered);
    if (isInPlace) await requirePhaseFiles(connections, from);
    let journal = from;
    const { phase } = current(journal);
    const { subjects, direction } = journal;
    if (nextAction(journal) === 'place') {
      const isEnd = direction === 'back' && phase === 'prepare';
      const text = isEnd ? 'only the old one is trusted again' : phaseText(phase, subjects);
      run.onEvent({ kind: 'phase', phase, text, isProven: false });
      await place(run, rendered, connections, needed);
      journal = await saveJournal(run, markPlaced(journal, new Date()));
    } else await Promise.all(connections.controlPlane.map((node) => connections.observer.refresh(node)));
    const context = { run, connections, journal, pki, signal };
    const isDue = nextAction(journal) === 'prove';
    if (isDue) {
      await actAfter(context, phase);
      journal = await saveJournal(run, markVerified(journal, new Date()));
    }
    journal = await updateWorkers(run, rendered, connections, journal, behind);
    if (isDue) run.onEvent({ kind: 'phase', phase, text: phaseText(phase, subjects), isProven: true });
    const next = following(journal);
    if (!next) return { journal, pause: undefined };
    const isAsked = direction === 'forward' && run.settings.pauseBefore === next;
    const pause = isAsked
      ? `paused before ${next}, as requested`
      : await checkBeforePhase({ ...context, journal }, next, rendered);
    if (pause !== undefined) return { journal, pause };
    const settings = settingsDigest(cluster, subjects);
    return { journal: await saveJournal(run, enterPhase({ ...journal, settings }, next, new Date())), pause };
  });
}

/** @returns nodes that became unreachable, with the reason */
async function place(
  run: RotationRun,
  rendered: RenderedDirectory,
  connections: Connections,
  chosen: ReadonlySet<string>,
): Promise<ReadonlyMap<string, BootstrapError>> {
  const { space, loaded, settings, show } = run;
  const { unreached } = await applyRendered(
    run,
    {
      space,
      loaded,
      chosen,
      times: settings.times,
      show,
      tasks: ROTATE,
      onlyFiles: true,
      publishesTrust: true,
      // the user has confirmed all phases at the beginning
      confirm: async () => undefined,
      check: ({ mode }) => {
        if (mode === 'rolling') return;
        throw new BootstrapError('refused', 'the control plane is down: a rotation needs a healthy one', {
          hint: '`bootstrap status` shows the problem; `bootstrap apply` starts it with the files of this phase',
        });
      },
    },
    connections,
    async () => ({
      rendered,
      connections: await withPhaseFiles(connections, chosen, settings.subjects),
      endpoints: undefined,
    }),
  );
  return unreached;
}

/** A run that carries out a rotation. The caller must hold the lock of the cluster directory. */
export interface RotationRun extends Run, Pick<ApplyRequest, 'space' | 'loaded' | 'show'> {
  /** Without the rotation's overlay. */
  readonly store: PkiStore;
  readonly settings: RotationSettings;
}

/** Prints each warning only once, even if it occurs in several phases. */
function warnOnce(onEvent: Run['onEvent']) {
  const told = new Set<string>();
  return (faults: readonly Diagnostic[]) => {
    const fresh = uniqueFaults(faults).filter((fault) => !told.has(describeFault(fault)));
    for (const fault of fresh) told.add(describeFault(fault));
    onEvent({ kind: 'faults', faults: fresh });
  };
}

/** Writes the progress to disk before the next action. */
async function saveJournal(run: Pick<RotationRun, 'store'>, journal: Journal): Promise<Journal> {
  await writeJournal(run.store, journal);
  return journal;
}

/** What the actions and checks of a phase use: connections to all control-plane nodes, with the certificates of this phase. */
export interface RotationContext {
  readonly run: RotationRun;
  readonly connections: Connections;
  readonly journal: Journal;
  readonly pki: Pki;
  readonly signal: AbortSignal;
}

export interface RotationSettings {
  readonly subjects: readonly Subject[];
  readonly pauseBefore: Phase | undefined;
  /** Milliseconds for processes to reload changed files. */
  readonly settle: number;
  /** Milliseconds for which tokens signed with the old key must remain valid. */
  readonly tokensLast: number;
  readonly acceptLosses: boolean;
  readonly restartWorkloads: boolean;
  readonly given: readonly GivenAuthority[];
  /** Create new CAs although the keys of the old ones are not in the cluster directory. */
  readonly isKeyLost: boolean;
  readonly times: RolloutTimes;
}

/**
 * Restores the journal of a rotation from the control-plane nodes, if the cluster directory that had it is lost and this is an older copy.
 * No node is changed.
 * @throws BootstrapError `refused` if that is not possible
 */
export async function restoreRotation(
  run: Run,
  { space, loaded, store }: Pick<RotationRun, 'space' | 'loaded' | 'store'>,
): Promise<Journal> {
  const { cluster } = loaded;
  const rendered = await renderClusterDirectory(space, loaded, { dryRun: true });
  const needed = new Set(cluster.controlPlaneNodes.map(({ name }) => name));
  return withConnections(run, { space, cluster, rendered, needed }, async ({ controlPlane }) => {
    const { witnesses } = await readGenerationRecords(controlPlane);
    const outdated = findStaleDirectory(rendered.trust, [...witnesses.values()]);
    if (outdated?.kind !== 'behind') {
      rejectStaleDirectory(outdated);
      throw new BootstrapError('usage', 'this cluster directory is up to date: no rotation has to be restored');
    }
    const [newest] = [...witnesses].sort(([, a], [, b]) => b.generations.length - a.generations.length);
    const generations = newest?.[1].generations ?? [];
    const bundles = newest ? await trustBundlesOn(newest[0]) : new Map();
    const own = new Set([...rendered.trust.trust, ...rosterOf(cluster)]);
    const restored = restoredJournal(store, own, { generations, bundles }, new Date());
    if (typeof restored === 'string')
      throw new BootstrapError('refused', `the rotation cannot be restored from the nodes: ${restored}`, {
        hint: 'look for a newer copy of cluster.yaml and pki/',
      });
    await store.write(restored.files);
    await writeJournal(store, restored.journal);
    // last: until then, this copy counts as stale and must not change anything
    await store.write([{ path: GENERATIONS, content: generationsText(generations) }]);
    return restored.journal;
  });
}

/**
 * Applies the current phase to workers, several in parallel, and checks each. Unreachable ones are reported, and must be updated
 * before the next phase that would disconnect them.
 */
async function updateWorkers(
  run: RotationRun,
  rendered: RenderedDirectory,
  connections: Connections,
  journal: Journal,
  names: readonly string[],
): Promise<Journal> {
  const there = new Set(connections.workers.map(({ name }) => name).filter((name) => names.includes(name)));
  const away = new Map([...connections.unreachable].filter(([name]) => names.includes(name)));
  if (there.size) for (const [name, error] of await place(run, rendered, connections, there)) away.set(name, error);
  const next = following(journal) ? 'the same command' : '`bootstrap apply`';
  for (const [name, error] of away)
    run.warn(`${name} was not updated: ${withoutNodeName(name, error)}`, `${next} updates it once it is reachable`);
  const taken = names.filter((name) => !away.has(name));
  return taken.length ? saveJournal(run, markWorkersDone(journal, taken)) : journal;
}

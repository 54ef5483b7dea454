/**
 * The user's static pods may mount a certificate or key that a rotation replaces, and read it only at startup. This
 * file restarts them, or reports them as findings (findings.ts).
 */

import { poll } from '../../clients/api-retry.ts';
import { ignoreProbeError } from '../../clients/probe-error.ts';
import { allNodes } from '../../config/cluster.ts';
import { renderIfPossible } from '../../directory/cluster-directory.ts';
import { findPhaseChanges, findRotationChanges } from '../../directory/phase-changes.ts';
import { factsRequest, type ManagedNode } from '../../health/connect/managed-node.ts';
import { fullName, imagesIn, readManifest } from '../../kubernetes/api/manifest.ts';
import { isServing, type List, PATHS, type Pod } from '../../kubernetes/api/objects.ts';
import { currentRecord, isOnlyPrepared, type Journal, nextPhase } from '../../pki/rotation/journal.ts';
import {
  findMountingPods,
  type MountingPod,
  restartCommandOf,
  runtimeNameOf,
} from '../../render/static-pods/mounting-pods.ts';
import { findStartProblem } from '../../rollout/runtime.ts';
import { fileAt } from '../../rules/renewal.ts';
import { suggest } from '../../util/advice.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import {
  apiOf,
  type ContextWithApi,
  type DirectContext,
  type PhaseContext,
  type RotationContext,
  type RotationRun,
  workersBehind,
} from './context.ts';
import { type RotationDiagnostic, reportFindings } from './findings.ts';
import { restartOnNode } from './restart-on-node.ts';
import { awaitPhaseChecks } from './wait.ts';

/** Whether the cluster file has static pods that this rotation may have to restart. */
export const mayRestartStaticPods = ({ run, journal }: Pick<PhaseContext, 'run' | 'journal'>): boolean =>
  !journal.encryption && allNodes(run.config.cluster).some(({ staticPods }) => staticPods.length > 0);

/** The static pods of the cluster file that mount a changed file; by default, a file that the current phase changes. */
export function listAffectedPods(context: PhaseContext, findChanges = findPhaseChanges): readonly MountingPod[] {
  if (!mayRestartStaticPods(context)) return [];

  const changes = new Map(findChanges(context).map(({ fileSet, changed }) => [fileSet.node, changed]));
  return allNodes(context.run.config.cluster).flatMap((node) => {
    const certificates = changes.get(node.name)?.filter(({ effect }) => effect.kind !== 'manifest') ?? [];
    const paths = certificates.map(({ path }) => path);
    return findMountingPods(node, paths);
  });
}

const staticPodLabel = ({ name, node }: MountingPod): string => `static pod ${name} on ${node}`;

/**
 * Restarts the static pods that are older than the files of the current phase, one at a time.
 * @param isPausing the rotation pauses next, so pods that cannot be restarted only cause warnings
 * @throws BootstrapError `refused` if they would lose access in the next phase; `failed` if a restarted pod does not
 *   become ready again
 */
export async function updateStaticPods(context: RotationContext, isPausing: boolean): Promise<void> {
  const { run, journal } = context;
  if (isOnlyPrepared(journal)) return;

  const behind = workersBehind(run.config.cluster, journal);
  const pods = listAffectedPods(context).filter(({ node }) => !behind.includes(node));

  const findings: RotationDiagnostic[] = [];
  const unready: MountingPod[] = [];
  for (const pod of pods) {
    const finding = await updatePod(context, pod, unready, isPausing);
    if (finding) findings.push(finding);
  }
  reportFindings(context, findings);
}

/**
 * Restarts a pod if it is outdated.
 * @param unready collects the pods that need no restart, but are not ready
 * @returns a finding if the pod does not run, or cannot be restarted
 */
async function updatePod(
  context: RotationContext,
  pod: MountingPod,
  unready: MountingPod[],
  isPausing: boolean,
): Promise<RotationDiagnostic | undefined> {
  const { controlPlane, workers } = context.connections;
  const node = [...controlPlane, ...workers].find(({ name }) => name === pod.node);
  const running = await readRunning(context, pod);
  const changedAt = node ? await filesChangedAt(context, node) : phaseBegunAt(context);

  const isOutdated = running !== undefined && running.since < changedAt;
  if (!isOutdated) {
    if (!running?.isReady && !pod.mayFinish) unready.push(pod);
    return running ? undefined : notRunningFinding(pod);
  }

  const finding = outdatedFinding(context, pod, isPausing);
  if (!node) return finding;

  // not restarted while the same pod is unready on another node: if restarts break it, each run would stop it on one
  // more node
  const failing = unready.find(({ name }) => name === pod.name);
  if (failing) return unreadyElsewhereFinding(finding, failing);

  const blocker = await findBlocker(node, pod, finding);
  if (blocker) return blocker;

  await restartPod(context, node, pod, running);
  return undefined;
}

const unreadyElsewhereFinding = (finding: RotationDiagnostic, other: MountingPod): RotationDiagnostic => ({
  ...finding,
  message: `was not restarted, because the same pod is not ready on ${other.node}`,
  hint: `${suggest('bootstrap pods list')} shows its problem`,
});

/** The finding with the reason why the node cannot restart the pod; undefined if it can. */
async function findBlocker(
  node: ManagedNode,
  { manifest }: MountingPod,
  finding: RotationDiagnostic,
): Promise<RotationDiagnostic | undefined> {
  // a pod that the kubelet gets by URL has no manifest file, so it can only be restarted by stopping its containers
  // with crictl
  if (manifest === undefined) {
    if ((await node.agent.runtimePods()).source === 'crictl') return undefined;
    return { ...finding, severity: 'warning', hint: `install crictl, and run this ${finding.hint}` };
  }

  const file = fileAt(node.fileSet, manifest);
  const problem = await findStartProblem(node, file ? imagesIn(readManifest(file.content)) : []);
  if (!problem || problem.isUnknown) return undefined;
  return {
    ...finding,
    message: `was not restarted, because it would stay down: ${problem.message}`,
    hint: `after you have fixed that, ${finding.hint}`,
  };
}

/** Lists the static pods that a rotation over SSH will restart, before the user confirms it. */
export async function announceStaticPods(run: RotationRun, journal: Journal): Promise<void> {
  if (!mayRestartStaticPods({ run, journal })) return;

  const rendered = await renderIfPossible(run, { dryRun: true });
  const pods = rendered ? listAffectedPods({ run, journal, rendered }, findRotationChanges) : [];
  if (!pods.length) return;

  const title = 'These are restarted after each phase that changes a file that they mount:';
  run.note([title, ...pods.map(staticPodLabel)].join('\n  '));
}

/** Without SSH: the static pods that the user has not restarted in the current phase. */
export async function findOutdatedStaticPods(context: DirectContext): Promise<readonly RotationDiagnostic[]> {
  const findings = await mapConcurrent(listAffectedPods(context), async (pod) => {
    const running = await readRunning(context, pod);
    if (!running) return [notRunningFinding(pod)];
    return running.since < phaseBegunAt(context) ? [outdatedFinding(context, pod, false)] : [];
  });
  return findings.flat();
}

const notRunningFinding = (pod: MountingPod): RotationDiagnostic => ({
  code: 'static-pod',
  severity: 'warning',
  object: staticPodLabel(pod),
  message: 'mounts files that this phase has changed, but the API does not report it as running',
  hint: `if it runs, restart it on ${pod.node}: \`${restartCommandOf(pod)}\``,
});

/**
 * The finding for a pod that needs a restart. It blocks only a rotation of the cluster CA: most pods that mount the
 * other CAs and keys do not use them, but mount their whole directory.
 */
function outdatedFinding({ journal }: PhaseContext, pod: MountingPod, isPausing: boolean): RotationDiagnostic {
  const wouldLoseAccess = journal.subjects.includes('kubernetes') && !pod.isIncidental;
  const entersNextPhase = nextPhase(journal) !== undefined && !isPausing;
  return {
    code: 'static-pod',
    severity: wouldLoseAccess && entersNextPhase ? 'error' : 'warning',
    object: staticPodLabel(pod),
    message: `has not restarted since the phase "${currentRecord(journal).phase}" changed files that it mounts`,
    hint: `on ${pod.node}: \`${restartCommandOf(pod)}\``,
  };
}

const phaseBegunAt = ({ journal }: PhaseContext): number => Date.parse(currentRecord(journal).begun);

/**
 * When a node got the files of the phase: in milliseconds since 1970, by the clock of the node, like the start of its
 * containers. The time of its revision counts if it is later, because a worker may have got the phase long after the
 * control plane.
 */
async function filesChangedAt(context: PhaseContext, node: ManagedNode): Promise<number> {
  const { clock, revisions, current } = await node.agent.facts(factsRequest(node));
  const clockOffset = clock - Date.now();

  const { begun, printed, placed = begun } = currentRecord(context.journal);
  // The revision's time alone is not enough: it is copied to all control-plane nodes before the first one installs it.
  // So `placed` is used too, or `begun` for a phase that the user delivered (`printed`), because that user restarts
  // pods before confirming it.
  const installed = Date.parse(printed ? begun : placed) + clockOffset;
  const revision = revisions.find(({ number }) => number === current);
  return revision ? Math.max(installed, Date.parse(revision.at)) : installed;
}

interface RunningPod {
  /** The start of its oldest running container, in milliseconds since 1970. */
  readonly since: number;
  readonly isReady: boolean;
}

/** Prefers the kubelet's own list, because a mirror pod is updated late, and admission can reject it. */
async function readRunning(context: ContextWithApi, pod: MountingPod): Promise<RunningPod | undefined> {
  const api = await apiOf(context);
  const options = { signal: context.run.signal };
  const { namespace, name } = runtimeNameOf(pod);
  const list = await api
    .get<List<Pod>>(`${PATHS.nodes.named(pod.node.toLowerCase())}/proxy/pods`, options)
    .catch(ignoreProbeError);
  const listed = list?.items?.find(
    (each) => fullName(each) === `${namespace}/${name}` && each.status?.containerStatuses,
  );
  const found = listed ?? (await api.get(PATHS.pods.named(namespace, name), options));

  const containers = [...(found?.status?.containerStatuses ?? []), ...(found?.status?.initContainerStatuses ?? [])];
  const starts = containers.flatMap(({ state }) => state?.running?.startedAt ?? []).map(Date.parse);
  return found && starts.length ? { since: Math.min(...starts), isReady: isServing(found) } : undefined;
}

async function restartPod(
  context: RotationContext,
  node: ManagedNode,
  pod: MountingPod,
  before: RunningPod,
): Promise<void> {
  const { run } = context;
  // a pod that was not ready before its restart need not be ready afterwards
  const isBack = (current: RunningPod | undefined) => {
    if (!current) return pod.mayFinish || !before.isReady;
    return current.since > before.since && (current.isReady || !before.isReady);
  };
  const listPending = async () =>
    isBack(await readRunning(context, pod)) ? [] : [`${staticPodLabel(pod)}: is not ready after its restart`];

  run.note(`restarting the ${staticPodLabel(pod)}`);
  await restartOnNode(context, node, async (permit) => {
    await permit.use(node.agent).restartPod(runtimeNameOf(pod), pod.manifest);
    await awaitPhaseChecks(run, (options) => poll(options, listPending));
  });
}

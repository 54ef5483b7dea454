import { deleteObject } from '../../../../clients/api-retry.ts';
import { listRevisions } from '../../../../clients/helm.ts';
import { ignoreProbeError } from '../../../../clients/probe-error.ts';
import { configuredAt, listAgents } from '../../../../health/checks/network/cilium.ts';
import { CILIUM } from '../../../../health/checks/network/pods.ts';
import { listReadyNodes, readRollout, targetOf } from '../../../../health/checks/work/rollout.ts';
import { nameOf } from '../../../../kubernetes/api/manifest.ts';
import { isServing, isTerminating, PATHS, type Pod } from '../../../../kubernetes/api/objects.ts';
import type { LoadedChart } from '../../../../render/cluster/charts.ts';
import type { AddonsRun } from '../../../../rollout/addons/addon-run.ts';
import { suggest } from '../../../../util/advice.ts';
import { BootstrapError } from '../../../../util/errors.ts';
import { textAt } from '../../../../util/json.ts';
import { listed } from '../../../../util/text.ts';
import { scaled } from '../../../../util/timeouts.ts';
import { checkResult, waitFor } from '../../../../util/wait.ts';

/**
 * Restarts the Cilium agents (the pods of its DaemonSet) that have read a configuration which was not tested, or was
 * rolled back.
 */

export const RESUME_HINT = `${suggest('bootstrap status')} shows why. Once that is fixed, ${suggest('bootstrap apply')} restarts the others`;

const MIN_START_SECONDS = scaled(90);

async function deleteAgents({ api, retry, onObject }: AddonsRun, agents: readonly Pod[]): Promise<void> {
  for (const pod of agents) {
    const name = `Pod ${CILIUM.namespace}/${nameOf(pod)}`;
    await deleteObject(api, PATHS.pods.named(CILIUM.namespace, nameOf(pod)), name, retry);
    onObject(name, 'deleted');
  }
}

/** @throws BootstrapError `failed` unless each of these deleted agents gets a ready successor */
async function awaitSuccessors({ api, seconds, signal }: AddonsRun, deleted: readonly Pod[]): Promise<void> {
  const check = async () => {
    const agents = (await listAgents(api, signal).catch(ignoreProbeError)) ?? [];
    const served = new Set(agents.filter(isServing).map(targetOf));
    return checkResult(deleted.map(targetOf).filter((node) => !served.has(node)));
  };

  const nodes = await waitFor(check, { seconds: Math.max(MIN_START_SECONDS, seconds), signal });
  if (!nodes.length) return;
  throw new BootstrapError('failed', `Cilium's agent on ${listed(nodes, 5)} is not ready after its restart`, {
    hint: RESUME_HINT,
  });
}

/**
 * Restarts the agents that have read their configuration since this rollout began, and that their DaemonSet would not replace.
 *
 * For example, a node reboots during the rollout, and its old pod reads the new ConfigMap. After a rollback, that pod matches
 * the template again, so it would keep running with the untested settings.
 *
 * Failing agents restart together, and working ones one at a time.
 * @throws BootstrapError `failed`
 */
export async function replaceUntestedAgents(run: AddonsRun, chart: LoadedChart): Promise<void> {
  const target = run.pausedCilium?.fallback?.revision;
  if (!target) return;

  // the rollout began with the first Helm revision after the rollback target; the list has the newest first
  const revisions = await listRevisions(run.api, chart);
  const began = revisions.findLast(({ number }) => number > target)?.createdAt;
  if (!began) return;

  const rollout = await readRollout(run.api, CILIUM);
  if (!rollout) return;

  const isOld = (pod: Pod) => textAt(pod, 'metadata', 'creationTimestamp') < began;
  const isManual = rollout.live.spec?.updateStrategy?.type === 'OnDelete';
  const kept = [...rollout.current, ...rollout.outdated].filter((pod) => isManual || isOld(pod));
  const untested = kept.filter((pod) => began <= configuredAt(pod) && !isTerminating(pod));

  const ready = listReadyNodes(rollout);
  const failing = untested.filter((pod) => !isServing(pod));
  const batches = [failing, ...untested.filter(isServing).map((pod) => [pod])];
  for (const batch of batches) {
    await deleteAgents(run, batch);
    const onReadyNodes = batch.filter((pod) => ready.has(targetOf(pod)));
    await awaitSuccessors(run, onReadyNodes);
  }
}

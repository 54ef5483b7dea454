/**
 * Some clients read a CA or token only at startup, and must be restarted in the middle of a rotation. This file finds
 * them before it begins, so that it does not stop there unexpectedly.
 */

import { ignoreProbeError } from '../../clients/probe-error.ts';
import { allNodes } from '../../config/cluster.ts';
import { fullName, nameOf } from '../../kubernetes/api/manifest.ts';
import { controllerOf } from '../../kubernetes/api/objects.ts';
import { isOnlyPrepared, isRollback, type Journal } from '../../pki/rotation/journal.ts';
import { workloadLabel } from '../../rollout/objects/restart-workloads.ts';
import { replaceCommand } from '../../rules/pools.ts';
import { anyApi, refreshAll } from '../../session/connections.ts';
import { suggest } from '../../util/advice.ts';
import { nothingChanged } from '../../util/changed.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { openControlPlane } from './apply-phase.ts';
import type { RotationRun } from './context.ts';
import { type ApiReader, listNodesForRotation, sortFindings, workloadsOf } from './findings.ts';
import { listApiClients, podFindings } from './pod-findings.ts';
import { announcePools, groupByPool, REPLACED_TWICE } from './pools.ts';
import { removedTokenKey } from './service-account.ts';
import { nodeObject } from './survey.ts';
import { surveyTokens } from './tokens.ts';

/** Clients that read the cluster CA only at startup, so they must be restarted between the phases `trust` and `issue`. */
interface Restarts {
  /** `Deployment kube-system/coredns`. */
  readonly workloads: readonly string[];
  /** Pods and kubelets that only the user can restart, each with the reason. */
  readonly manual: readonly string[];
}

/** Asks the user whether these workloads may be restarted at that point; false without a prompt. */
type Ask = (workloads: readonly string[], when: string) => Promise<boolean>;

/**
 * Before a rotation changes its first node, decides whether bootstrap or the user restarts the clients of the old CA or key.
 * @returns the run, with the user's answer
 * @throws BootstrapError `refused` if a CA rotation would have to stop for them later
 */
export async function decideOnRestarts(run: RotationRun, journal: Journal, ask: Ask): Promise<RotationRun> {
  const { acceptLosses, pauseBefore, tokensLastMs } = run.settings;
  if (!isOnlyPrepared(journal) || isRollback(journal)) return run;

  if (journal.subjects.includes('kubernetes')) {
    const pausesBeforeIssue = pauseBefore === 'trust' || pauseBefore === 'issue';
    if (!pausesBeforeIssue && !acceptLosses) return decideOnCaClients(run, ask);
    const nodes = await readApi(run, listNodesForRotation);
    announcePools(run, groupByPool(nodes ?? [], run.config.cluster).keys());
  }
  if (acceptLosses) return run;

  // only with `--tokens-last 0`: otherwise the rotation pauses before `distrust`, and the kubelets replace the tokens in
  // that time
  if (journal.subjects.includes('service-account') && !pauseBefore && !tokensLastMs)
    return decideOnOldTokens(run, journal, ask);
  return run;
}

const withRestarts = (run: RotationRun): RotationRun => ({
  ...run,
  settings: { ...run.settings, restartWorkloads: true },
});

/** Undefined if no API server responds. That is no error here, because the later health check rejects the rotation. */
async function readApi<T>(run: RotationRun, read: (reader: ApiReader) => Promise<T>) {
  await using session = await openControlPlane(run, {});
  const { connections } = session;
  await refreshAll(connections);
  const api = await anyApi(connections);
  if (!api) return undefined;
  return await read({ api, signal: run.signal }).catch(ignoreProbeError);
}

async function decideOnCaClients(run: RotationRun, ask: Ask): Promise<RotationRun> {
  const found = await readApi(run, (reader) => findRestarts(run, reader));
  if (!found) return run;

  const { manual } = found;
  const workloads = run.settings.restartWorkloads ? [] : found.workloads;
  if (manual.length) throw restartsNeededError({ workloads, manual });
  if (!workloads.length) return run;

  const mayRestart = await ask(workloads, 'once both CAs are trusted');
  if (!mayRestart) throw restartsNeededError({ workloads, manual });
  return withRestarts(run);
}

/** Asks or warns, but never rejects: the user may prefer to wait for new tokens, and Secrets can get one only after `sign`. */
async function decideOnOldTokens(run: RotationRun, journal: Journal, ask: Ask): Promise<RotationRun> {
  const findings = await findOldTokens(run, journal);
  const workloads = workloadsOf(findings).map(workloadLabel);

  let mayRestart = run.settings.restartWorkloads;
  if (!mayRestart && workloads.length) mayRestart = await ask(workloads, 'once the new key signs tokens');

  const left = mayRestart ? findings.filter(({ workload }) => !workload) : findings;
  if (left.length) {
    const objects = listed(left.map(({ object }) => object));
    const option = workloads.length && !mayRestart ? '; --restart-workloads restarts the pods without a stop' : '';
    run.warn(
      `the rotation will stop before \`distrust\`, because these have tokens of the old key: ${objects}`,
      `it then lists the steps${option}`,
    );
  }
  return mayRestart ? withRestarts(run) : run;
}

async function findOldTokens(run: RotationRun, journal: Journal) {
  const key = removedTokenKey(run, journal);
  if (!key) return [];

  const now = Date.now();
  const findings = await readApi(run, (reader) => surveyTokens({ ...reader, now }, key, now));
  return findings ?? [];
}

async function findRestarts(run: RotationRun, reader: ApiReader): Promise<Restarts> {
  const [nodes, clients] = await Promise.all([listNodesForRotation(reader), listApiClients(reader)]);
  // Jobs are ignored, because they may finish before the restarts are due
  const pods = clients.pods.filter((pod) => controllerOf(pod)?.kind !== 'Job');
  const secrets = new Set(clients.tokenSecrets.map(fullName));
  // the rotation has not begun, so every running pod counts as too old, whenever it started
  const findings = sortFindings(podFindings(pods, clients.replicaSets, secrets, Number.POSITIVE_INFINITY));

  const listedNodes = new Set(allNodes(run.config.cluster).map(({ name }) => name.toLowerCase()));
  const pools = groupByPool(nodes, run.config.cluster);
  const inPools = new Set([...pools.values()].flat().map(nameOf));
  const unlistedNodes = nodes.map(nameOf).filter((name) => !listedNodes.has(name) && !inPools.has(name));
  const withoutWorkload = findings.filter(({ workload }) => !workload);
  return {
    workloads: workloadsOf(findings).map(workloadLabel),
    manual: [
      ...withoutWorkload.map(({ object }) => `${object}: is not a Deployment, DaemonSet or StatefulSet`),
      ...unlistedNodes.map((name) => `${nodeObject(name)}: is not in the cluster file; later, it must also join again`),
      ...[...pools.keys()].map((name) => `Pool ${name}: ${REPLACED_TWICE}, with ${suggest(replaceCommand(name))}`),
    ],
  };
}

function restartsNeededError({ workloads, manual }: Restarts): BootstrapError {
  const message = [
    `${nothingChanged('no node')}, because these must be restarted once both CAs are trusted:`,
    ...workloads,
    ...manual,
  ].join('\n  ');

  const yourself =
    'add `--pause-before issue`; the same command without it then lists the steps, and continues after them';
  const which = workloads.length ? 'all of them' : 'them';
  const hint = manual.length
    ? `--restart-workloads cannot restart ${which}: ${yourself}`
    : `add --restart-workloads. To restart them yourself, ${yourself}`;
  return new BootstrapError('refused', message, { hint });
}

import { ignoreProbeError } from '../../clients/probe-error.ts';
import { allNodes } from '../../config/cluster.ts';
import { fullName, nameOf } from '../../kubernetes/manifest.ts';
import { controllerOf, PATHS } from '../../kubernetes/objects.ts';
import { anyApi, refreshAll } from '../../operation/connections.ts';
import { isNotDeployed, isRollback, type Journal } from '../../pki/rotation/journal.ts';
import { BootstrapError } from '../../util/errors.ts';
import { withControlPlane } from './apply-phase.ts';
import type { RotationRun } from './context.ts';
import { type ApiReader, listForRotation, sortFindings } from './findings.ts';
import { listApiClients, podFindings } from './pod-findings.ts';
import { nodeObject } from './survey.ts';

/** Clients that read the cluster CA only at startup, so they must be restarted between the phases `trust` and `issue`. */
interface Restarts {
  /** `Deployment kube-system/coredns`. */
  readonly workloads: readonly string[];
  /** Pods and kubelets that only the user can restart, each with the reason. */
  readonly manual: readonly string[];
}

/**
 * Settles who restarts the clients of the cluster CA, before a rotation changes its first node.
 * @param ask asks the user whether these workloads may be restarted; false without a prompt
 * @returns the run, with the user's answer
 * @throws BootstrapError `refused` if the rotation would have to stop for them later
 */
export async function decideOnRestarts(
  run: RotationRun,
  journal: Journal,
  ask: (workloads: readonly string[]) => Promise<boolean>,
): Promise<RotationRun> {
  const { settings } = run;
  const isStarting = isNotDeployed(journal) && !isRollback(journal) && journal.subjects.includes('kubernetes');
  const pauses = settings.pauseBefore === 'trust' || settings.pauseBefore === 'issue';
  if (!isStarting || pauses || settings.acceptLosses) return run;
  // without an API, the check of the cluster's health rejects the rotation
  const found = await withControlPlane(run, {}, async ({ connections }) => {
    await refreshAll(connections);
    const api = await anyApi(connections);
    return api && findRestarts(run, { api, signal: run.signal }).catch(ignoreProbeError);
  });
  if (!found) return run;
  const restarts = { ...found, workloads: settings.restartWorkloads ? [] : found.workloads };
  if (restarts.manual.length || (restarts.workloads.length && !(await ask(restarts.workloads))))
    throw undecided(restarts);
  return restarts.workloads.length ? { ...run, settings: { ...settings, restartWorkloads: true } } : run;
}

async function findRestarts({ loaded }: RotationRun, reader: ApiReader): Promise<Restarts> {
  const [nodes, clients] = await Promise.all([listForRotation(reader, PATHS.nodes.all, 100), listApiClients(reader)]);
  // Jobs may have finished by then
  const pods = clients.pods.filter((pod) => controllerOf(pod)?.kind !== 'Job');
  const secrets = new Set(clients.tokenSecrets.map(fullName));
  const findings = sortFindings(podFindings(pods, clients.replicaSets, secrets, Number.POSITIVE_INFINITY));
  const own = new Set(allNodes(loaded.cluster).map(({ name }) => name.toLowerCase()));
  const others = nodes.map(nameOf).filter((name) => !own.has(name));
  return {
    workloads: findings.flatMap(({ workload, object }) => (workload ? object : [])),
    manual: [
      ...findings.flatMap(({ workload, object }) =>
        workload ? [] : `${object}: is not a Deployment, DaemonSet or StatefulSet`,
      ),
      ...others.map((name) => `${nodeObject(name)}: is not in the cluster file; later, it must also join again`),
    ],
  };
}

function undecided({ workloads, manual }: Restarts): BootstrapError {
  const message = [
    'no node was changed, because these must be restarted once both CAs are trusted:',
    ...workloads,
    ...manual,
  ].join('\n  ');
  const yourself =
    'add `--pause-before issue`; the same command without it then lists the steps, and continues after them';
  const hint = manual.length
    ? `--restart-workloads cannot restart ${workloads.length ? 'all of them' : 'them'}: ${yourself}`
    : `add --restart-workloads. To restart them yourself, ${yourself}`;
  return new BootstrapError('refused', message, { hint });
}

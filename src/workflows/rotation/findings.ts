/**
 * A "finding" is a client that the next phase of a rotation may lock out. This file defines findings, and turns them
 * into restarts, warnings or an error. survey.ts and tokens.ts, among others, produce them.
 */

import type { ApiClient } from '../../clients/api-client.ts';
import type { ClusterProblem } from '../../health/causes/problem.ts';
import type { Workload } from '../../health/pods/workload-rollout.ts';
import { listNodes } from '../../health/state/node-objects.ts';
import type { ApiPath } from '../../kubernetes/api/objects.ts';
import { nextPhase } from '../../pki/rotation/journal.ts';
import { restartWorkloads, workloadLabel } from '../../rollout/objects/restart-workloads.ts';
import { BootstrapError } from '../../util/errors.ts';
import type { JsonMap } from '../../util/json.ts';
import { count } from '../../util/text.ts';
import { apiOf, type ContextWithApi, type PhaseContext } from './context.ts';
import { waitUntil } from './wait.ts';

/** In the order of the output. */
const CODES = [
  'kube-root-ca.crt',
  'cluster-info',
  'extension-apiserver-authentication',
  'token-secret',
  'webhook',
  'api-service',
  'crd',
  'kubelet',
  'pod-server',
  'certificate-request',
  'static-pod',
  'pods',
] as const;

/**
 * Something that a rotation cannot update itself and that would (`error`) or might (`warning`) lose its connection. The message
 * follows the name of the object: `trusts only the old CA`.
 */
export interface RotationDiagnostic extends ClusterProblem {
  readonly code: (typeof CODES)[number];
  /** `ConfigMap default/kube-root-ca.crt`, `Node worker1`. */
  readonly object: string;
  /** The workload whose restart resolves it. */
  readonly workload?: Workload;
  /** The kubelet does not respond, so it may be up to date. */
  readonly isUnchecked?: boolean;
}

export interface ApiReader {
  readonly api: ApiClient;
  readonly signal?: AbortSignal | undefined;
}

/** @param limit page size */
export function listForRotation<T extends JsonMap>(
  { api, signal }: ApiReader,
  path: ApiPath<T>,
  limit: number,
  fieldSelector?: string,
) {
  return api.list(path, { query: { limit, fieldSelector }, seconds: 30, signal });
}

export const listNodesForRotation = ({ api, signal }: ApiReader) => listNodes(api, { seconds: 30, signal });

export const isBlocking = ({ severity }: RotationDiagnostic): boolean => severity === 'error';

export const findingText = ({ object, message }: RotationDiagnostic): string => `${object}: ${message}`;

/** Sorts by code, then by object. */
export function sortFindings(findings: readonly RotationDiagnostic[]): readonly RotationDiagnostic[] {
  const rank = ({ code }: RotationDiagnostic) => CODES.indexOf(code);
  const text = ({ object, message }: RotationDiagnostic) => `${object} ${message}`;
  return findings.toSorted((a, b) => {
    if (rank(a) !== rank(b)) return rank(a) - rank(b);
    if (text(a) === text(b)) return 0;
    return text(a) < text(b) ? -1 : 1;
  });
}

/** Without duplicates. */
export function workloadsOf(findings: readonly RotationDiagnostic[]): readonly Workload[] {
  const all = findings.flatMap(({ workload }) => workload ?? []);
  return [...new Map(all.map((each) => [workloadLabel(each), each])).values()];
}

/**
 * Restarts workloads if the user has requested that, reports the remaining findings, and rejects those that block.
 * @param since pods that start after this time are up to date (milliseconds since 1970): restarting them earlier does not help
 * @returns blocking findings that the user has accepted
 */
export async function restartWorkloadsOrReject(
  context: ContextWithApi,
  findProblems: () => Promise<readonly RotationDiagnostic[]>,
  since: number,
) {
  const { run } = context;
  const { settings, signal } = run;

  let findings = await findProblems();
  if (since > Date.now() && findings.some(({ code }) => code === 'pods')) {
    await waitUntil(run, since, 'the kubelets add the new CA to the volumes of their pods');
    findings = await findProblems();
  }

  const workloads = workloadsOf(findings.filter(isBlocking));
  if (workloads.length && settings.restartWorkloads) {
    const names = workloads.map(({ namespace, name }) => `${namespace}/${name}`);
    run.note(`restarting ${count(workloads.length, 'workload')}: ${names.join(', ')}`);
    const { unready } = await restartWorkloads(await apiOf(context), workloads, {
      seconds: settings.times.readySeconds,
      signal,
      since,
      onPending: ([first = '']) => run.waiting(first),
    });
    run.waiting('');
    for (const line of unready) run.warn(line);
    findings = await findProblems();
  }

  reportFindings(context, findings);
  return findings.filter(isBlocking);
}

/** Rejects the findings that block, and warns about the others. */
export function reportFindings(context: PhaseContext, findings: readonly RotationDiagnostic[]): void {
  const { run } = context;
  for (const finding of findings)
    if (run.settings.acceptLosses || !isBlocking(finding)) run.warn(findingText(finding), finding.hint);
  rejectBlocking(context, findings);
}

export function rejectBlocking({ run, journal }: PhaseContext, findings: readonly RotationDiagnostic[]): void {
  const blocking = findings.filter(isBlocking);
  if (!blocking.length || run.settings.acceptLosses) return;

  const lines = blocking.flatMap((finding) => [`  ${findingText(finding)}`, `    ${finding.hint}`]);
  const canRestart = blocking.some(({ workload }) => workload);
  const restart = canRestart ? '; --restart-workloads restarts the pods' : '';
  const next = nextPhase(journal);
  const title = next
    ? `phase "${next}" was not started, because these would lose access:`
    : 'the rotation was not finished, because these lack its last phase:';
  const message = [title, ...lines].join('\n');
  const hint = `fix this and run the same command again${restart}; --accept-losses continues anyway`;
  throw new BootstrapError('refused', message, { hint });
}

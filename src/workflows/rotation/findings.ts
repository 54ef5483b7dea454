import type { Workload } from '../../health/workload-rollout.ts';
import { readyApi } from '../../operation/connections.ts';
import type { Phase } from '../../pki/rotation/phases.ts';
import { BootstrapError } from '../../util/errors.ts';
import { count } from '../../util/text.ts';
import type { RotationContext } from './context.ts';
import { restartWorkloads } from './restart-workloads.ts';
import { waitUntil } from './wait.ts';

/** In the order of the output. */
const KINDS = [
  'kube-root-ca.crt',
  'cluster-info',
  'extension-apiserver-authentication',
  'token-secret',
  'webhook',
  'api-service',
  'crd',
  'kubelet',
  'certificate-request',
  'pods',
] as const;

/** Something that a rotation cannot update itself and that would or might lose its connection. */
export interface RotationFinding {
  readonly kind: (typeof KINDS)[number];
  /** `ConfigMap default/kube-root-ca.crt`, `Node worker1`. */
  readonly object: string;
  /** Follows the name of the object: `trusts only the old CA`. */
  readonly what: string;
  /** What to do about it. Commands are in backquotes. */
  readonly remedy: string;
  /** `blocks`: it would stop working if the rotation continued. `tells`: information for the user. */
  readonly severity: 'blocks' | 'tells';
  /** The workload whose restart resolves it. */
  readonly workload?: Workload;
}

/** Sorts by kind, then by object. */
export function sortFindings(findings: readonly RotationFinding[]): readonly RotationFinding[] {
  const rank = ({ kind }: RotationFinding) => KINDS.indexOf(kind);
  const text = ({ object, what }: RotationFinding) => `${object} ${what}`;
  return [...findings].sort((a, b) => rank(a) - rank(b) || (text(a) < text(b) ? -1 : text(a) > text(b) ? 1 : 0));
}

export function workloadsOf(findings: readonly RotationFinding[]): readonly Workload[] {
  const all = findings.flatMap(({ workload }) => workload ?? []);
  return [...new Map(all.map((each) => [`${each.kind} ${each.namespace}/${each.name}`, each])).values()];
}

/**
 * Restarts workloads if the user has requested that, reports the remaining findings, and rejects those that block.
 * @param since pods that start after this time are up to date (milliseconds since 1970): restarting them earlier does not help
 * @returns blocking findings that the user has accepted
 */
export async function resolveFindings(
  context: RotationContext,
  next: Phase,
  look: () => Promise<readonly RotationFinding[]>,
  since: number,
) {
  const { run, connections } = context;
  const { settings, signal } = run;
  let findings = await look();
  if (since > Date.now() && findings.some(({ kind }) => kind === 'pods')) {
    await waitUntil(run, since, 'pods that start later get both CAs');
    findings = await look();
  }
  const workloads = workloadsOf(findings.filter(({ severity }) => severity === 'blocks'));
  if (workloads.length && settings.restartWorkloads) {
    const names = workloads.map(({ namespace, name }) => `${namespace}/${name}`);
    run.note(`restarting ${count(workloads.length, 'workload')}: ${names.join(', ')}`);
    const { unready } = await restartWorkloads(await readyApi(connections), workloads, {
      seconds: settings.times.proofSeconds,
      signal,
      since,
      onPending: ([first = '']) => run.waiting(first),
    });
    run.waiting('');
    for (const line of unready) run.warn(line);
    findings = await look();
  }
  const told = settings.acceptLosses ? findings : findings.filter(({ severity }) => severity === 'tells');
  for (const { object, what, remedy } of told) run.warn(`${object}: ${what}`, remedy);
  rejectBlocking(context, next, findings);
  return findings.filter(({ severity }) => severity === 'blocks');
}

export function rejectBlocking({ run }: RotationContext, next: Phase, findings: readonly RotationFinding[]): void {
  const blocking = findings.filter(({ severity }) => severity === 'blocks');
  if (!blocking.length || run.settings.acceptLosses) return;
  const lines = blocking.flatMap(({ object, what, remedy }) => [`  ${object}: ${what}`, `    ${remedy}`]);
  const restart = workloadsOf(blocking).length ? '; --restart-workloads restarts the pods' : '';
  const message = [`phase ${next} was not started, because these would lose access:`, ...lines].join('\n');
  const hint = `fix this and run the same command again${restart}; --accept-losses continues anyway`;
  throw new BootstrapError('refused', message, { hint });
}

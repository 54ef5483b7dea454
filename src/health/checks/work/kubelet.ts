/** Checks that a kubelet does its work: it keeps running, and reports a ready Node to the API. */

import { conditionOf, isReady, type Node } from '../../../kubernetes/api/objects.ts';
import type { KubeletProcess } from '../../../machines/node-facts.ts';
import { count, oneLine } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { errorBeforeExit } from '../../pods/problems.ts';
import type { KubeletVerdict } from '../../readiness/kubelet.ts';
import { withoutPodNetwork } from '../network/probe.ts';

/** Seconds for which a kubelet that systemd has restarted must run before it no longer counts as exiting. */
const STABLE_SECONDS = 20;

/** Whether it has exited, and systemd has not restarted it yet, or only just. */
export const hasJustExited = ({ isWaiting, restarts, seconds }: KubeletProcess): boolean =>
  isWaiting || (restarts > 0 && seconds < STABLE_SECONDS);

/** Whether it is in a crash loop. This is read from systemd, because between two exits a kubelet may respond and even renew its Lease. */
export const keepsExiting = (process: KubeletProcess | undefined): boolean =>
  process !== undefined && hasJustExited(process) && (process.isWaiting || process.restarts > 1);

/** `it keeps exiting (3 restarts): "the last error"`. */
export function exitText({ restarts }: KubeletProcess, log: string): string {
  const error = errorBeforeExit(log);
  const state = restarts ? `it keeps exiting (${count(restarts, 'restart')})` : 'it has exited';
  return error ? `${state}: "${error}"` : state;
}

const PRESSURES = { DiskPressure: 'disk space', MemoryPressure: 'memory', PIDPressure: 'process IDs' } as const;

/** What a kubelet reports about its node. */
export interface KubeletReport {
  readonly object: Node;
  readonly heartbeat: KubeletVerdict | undefined;
  /** The last error in its log; '' if there is none, or the log was not read. */
  readonly error: string;
}

/** Findings if a kubelet does not report to the API, or its Node is not ready or is short of a resource. */
export function reportFindings(report: KubeletReport): readonly Finding[] {
  const pressures = Object.entries(PRESSURES)
    .filter(([type]) => conditionOf(report.object, type)?.status === 'True')
    .map(([, resource]) => finding('warning', 'node-pressure', { resource }));
  return [...readinessFindings(report), ...pressures];
}

function readinessFindings({ object, heartbeat, error }: KubeletReport): readonly Finding[] {
  // a missing pod network is reported separately
  const isUp = isReady(object) || withoutPodNetwork([object]).length > 0;
  // The Node of a silent kubelet stays ready if the controller manager does not work, so the heartbeat is checked too.
  if (isUp && heartbeat?.kind === 'silent')
    return [finding('error', 'kubelet-silent', { ageMs: heartbeat.ageMs, error })];
  if (isUp) return [];

  const ready = conditionOf(object, 'Ready');
  if (ready?.status === 'Unknown')
    return [finding('error', 'node-silent', { error, isRenewing: heartbeat?.kind === 'reporting' })];

  const message = oneLine(ready?.message || 'the kubelet has not reported its state');
  return [finding('error', 'node-not-ready', { message })];
}

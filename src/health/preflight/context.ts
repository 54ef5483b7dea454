/** What all preflight checks get: the report of a machine, and functions to report problems. */

import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import type { MachineReport } from '../../machines/preflight.ts';
import type { PreflightProblem } from './checks.ts';

export type Report = (message: string, hint: string, fix?: PreflightProblem['fix']) => void;
export type ReportWithSeverity = (severity: PreflightProblem['severity'], ...finding: Parameters<Report>) => void;

/** A machine with its report, which templates/node/preflight.sh prints as lines of a keyword and values. */
export interface Machine extends Omit<MachineReport, 'node'>, ReturnType<typeof reportReader> {
  readonly cluster: Cluster;
  readonly node: ClusterNode;
  /** It is a node of a running cluster. */
  readonly isRunning?: boolean;
}

/** What a check reads, and where it reports its findings. */
export interface CheckContext extends Machine {
  /** Addresses of the machines whose firewall will be opened. */
  readonly opening: ReadonlySet<string>;
  /** Reports a problem with the given severity. `error` and `warn` do so with a fixed one. */
  readonly say: ReportWithSeverity;
  readonly error: Report;
  readonly warn: Report;
}

export type VersionContext = Machine & Pick<CheckContext, 'say'>;

/** Reads a machine's report by keyword. `all` returns each line with it, and `value` one column of the first line ('' if missing). */
export function reportReader({ lines }: MachineReport) {
  const all = (keyword: string) => lines.get(keyword) ?? [];
  return {
    has: (keyword: string) => lines.has(keyword),
    all,
    value: (keyword: string, column = 0): string => all(keyword)[0]?.[column] ?? '',
  };
}

/** Whether spec.packages will still install the kubelet or containerd, so that missing parts are not a problem. */
export function willInstallPackages({ cluster: { packages }, node, value, isRunning }: Machine): boolean {
  if (!packages || isRunning) return false;

  // The third value of `kubelet` and the first of `runtime` are the installed versions; '' if the program is missing.
  const lacksKubelet = value('kubelet', 2) === '';
  const lacksContainerd = node.kubelet.criSocket.includes('containerd') && value('runtime') === '';
  return lacksKubelet || lacksContainerd;
}

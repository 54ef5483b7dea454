/** Collects the preflight reports of several machines, and passes them to `checks.ts`. */

import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import type { PreflightQuestions } from '../../machines/preflight.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError, errorTextOn } from '../../util/errors.ts';
import { inOrderOf } from '../../util/order.ts';
import { withSlowHint } from '../../util/timeouts.ts';
import type { ManagedNode } from '../connect/managed-node.ts';
import { type PreflightProblem, preflightFindings } from './checks.ts';
import { questionsFor } from './probes.ts';

/**
 * Runs the preflight checks on these machines.
 * @param among the nodes that they must be able to connect to
 */
export async function runPreflight(
  cluster: Cluster,
  machines: readonly Pick<ManagedNode, 'node' | 'inspect'>[],
  signal: AbortSignal,
  among?: readonly ClusterNode[],
): Promise<readonly PreflightProblem[]> {
  const { failed, reports } = await inspectAll(machines, (node) => questionsFor(cluster, node, among), signal);
  return [...failed, ...preflightFindings(cluster, reports)];
}

/** @returns the reports of the machines, and an error for each machine that cannot be checked */
export async function inspectAll(
  machines: readonly Pick<ManagedNode, 'node' | 'inspect'>[],
  questions: (node: ClusterNode) => PreflightQuestions,
  signal: AbortSignal,
) {
  const failed: PreflightProblem[] = [];
  const tryInspect = async ({ node, inspect }: (typeof machines)[number]) => {
    try {
      return [await inspect(questions(node))];
    } catch (error) {
      if (signal.aborted || !(error instanceof BootstrapError)) throw error;
      const message = `it cannot be checked: ${errorTextOn(node.name, error)}`;
      const hint = withSlowHint(error.timedOut, error.hint ?? 'run the command again');
      failed.push({ node: node.name, severity: 'error', message, hint, fix: undefined });
      return [];
    }
  };

  const seen = await mapConcurrent(machines, tryInspect, MACHINES_AT_ONCE);
  const names = machines.map(({ node }) => node.name);
  return { failed: inOrderOf(names, failed, ({ node }) => node), reports: seen.flat() };
}

import { join } from 'node:path';
import { problemsData } from '../../health/causes/diagnose.ts';
import { podNetworkHint } from '../../health/causes/network.ts';
import { allPlans } from '../../rollout/plan/has-changes.ts';
import { poolsData } from '../../rollout/plan/plan-data.ts';
import { suggestLine } from '../../util/advice.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { count, groupByKey, listed } from '../../util/text.ts';
import { describeRepairResults, serializeRepair } from '../../workflows/apply/repair/results.ts';
import type { ApplyResult } from '../../workflows/apply/run-tasks.ts';
import type { Data } from '../io.ts';
import type { OpenedCluster } from '../workspace.ts';
import { expiryLines } from './expiry-text.ts';
import { machinesIn } from './format.ts';
import { leftBehindLines } from './pool-text.ts';
import { remainingProblems } from './problem-text.ts';

/** Formats the result of `apply`, as text and for `-o json`. */

/** The result of `apply` and of repairs, and the next steps for a new cluster. */
export function appliedText(applied: ApplyResult, opened: OpenedCluster): string {
  return [
    `${changesText(applied, opened)}${remainingProblems(applied.problems)}`,
    ...keptLines(applied.kept ?? new Map()),
    ...leftBehindLines(applied.plan.pools, opened.io),
  ].join('\n');
}

function changesText(applied: ApplyResult, opened: OpenedCluster): string {
  const { plan, revisions, objects, restored, repairs } = applied;
  const { io, workspace, cluster } = opened;

  const parts: string[] = [];
  if (revisions.size) parts.push(revisionsText([...revisions]));
  if (restored) parts.push(`restored ${workspace.show(restored)}`);
  parts.push(...describeRepairResults(repairs), ...plan.parts.flatMap(({ done = [] }) => done));
  if (objects.length) parts.push(`${count(objects.length, 'API object')} applied`);

  if (!parts.length) {
    const machines = machinesIn(plan.nodes.length, plan.workers.length, ' and ');
    return `nothing to do: ${machines} ${allPlans(plan).length === 1 ? 'matches' : 'match'} the cluster file`;
  }

  const done = parts.join('; ');
  if (io.quiet || plan.mode !== 'first-boot') return done;
  const headline = `The control plane of ${cluster.name} is running: ${done}`;
  return [
    headline,
    ...expiryLines(workspace, cluster, io.clusterFlags),
    '',
    'Next',
    ...stepsForNewCluster(applied, opened),
  ].join('\n');
}

function stepsForNewCluster(
  { lacksPodNetwork }: ApplyResult,
  { io: { clusterFlags }, workspace, cluster }: OpenedCluster,
): readonly string[] {
  const steps: string[] = [];
  if (lacksPodNetwork)
    steps.push(
      '  Install a pod network: without it, the nodes are NotReady and only static pods start:',
      `    ${podNetworkHint(cluster.networking)}`,
    );
  steps.push(
    `  List the nodes:    kubectl --kubeconfig ${shellQuoted(workspace.show(join(workspace.dir, 'admin.conf')))} get nodes`,
    `  Check its health:  ${suggestLine(`bootstrap status${clusterFlags}`)}`,
    `  Add a worker:      ${suggestLine(`bootstrap nodes add w1=ADDRESS --role worker${clusterFlags}`)}`,
  );
  return steps;
}

/** `cp1, cp2 and cp3 are at revision 2, w1 is at revision 7`. */
export function revisionsText(revisions: readonly (readonly [node: string, revision: number])[]): string {
  return [...groupByKey(revisions.map(([node, revision]) => [revision, node]))]
    .map(([revision, nodes]) => `${listed(nodes)} ${nodes.length === 1 ? 'is' : 'are'} at revision ${revision}`)
    .join(', ');
}

export function appliedData(applied: ApplyResult): { readonly [key: string]: Data } {
  const { plan, revisions, objects, unreached, restored, kept, repairs, problems = [] } = applied;
  return {
    mode: plan.mode,
    nodes: allPlans(plan).map(({ node, currentRevision }) => ({
      node,
      revision: revisions.get(node) ?? currentRevision,
      changed: revisions.has(node),
    })),
    objects,
    unreached: [...unreached.keys()],
    problems: problemsData(problems),
    ...poolsData(plan.pools),
    ...(repairs && { repairs: repairs.map(({ repair, outcome }) => ({ ...serializeRepair(repair), outcome })) }),
    ...(restored && { restored }),
    ...(kept && { kept: Object.fromEntries(kept) }),
  };
}

/** @param kept node name → the path of its previous etcd data */
export function keptLines(kept: ReadonlyMap<string, string>): readonly string[] {
  if (!kept.size) return [];
  const places = [...kept].map(([node, place]) => `  ${node}  ${place}`);
  return ['The previous data is kept; delete it when you no longer need it:', ...places];
}

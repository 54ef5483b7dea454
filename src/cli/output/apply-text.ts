import { join } from 'node:path';
import { problemsData } from '../../health/causes/diagnose.ts';
import { podNetworkHint } from '../../health/causes/network.ts';
import { allPlans } from '../../rollout/plan/has-changes.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { count, groupByKey, listed } from '../../util/text.ts';
import { describeRepairResults, serializeRepair } from '../../workflows/apply/repair/results.ts';
import type { ApplyResult } from '../../workflows/apply/run-tasks.ts';
import type { Data } from '../io.ts';
import type { OpenedCluster } from '../workspace.ts';
import { machinesIn } from './format.ts';
import { remainingProblems } from './problem-text.ts';

/** The result of `apply` and of repairs, and the next steps for a new cluster. */
export function appliedText(applied: ApplyResult, opened: OpenedCluster): string {
  return [
    `${changesText(applied, opened)}${remainingProblems(applied.problems)}`,
    ...keptLines(applied.kept ?? new Map()),
  ].join('\n');
}

function changesText(
  { plan, revisions, objects, lacksPodNetwork, restored, repairs }: ApplyResult,
  { io: { quiet, clusterFlags }, space, cluster }: OpenedCluster,
): string {
  const nodes = [...revisions];
  const others = [
    ...(restored ? [`restored ${space.show(restored)}`] : []),
    ...describeRepairResults(repairs),
    ...plan.parts.flatMap(({ done = [] }) => done),
  ];
  if (!nodes.length && !objects.length && !others.length) {
    const machines = machinesIn(plan.nodes.length, plan.workers.length, ' and ');
    return `nothing to do: ${machines} ${allPlans(plan).length === 1 ? 'matches' : 'match'} the cluster file`;
  }

  const done = [
    ...(nodes.length ? [revisionsText(nodes)] : []),
    ...others,
    ...(objects.length ? [`${count(objects.length, 'API object')} applied`] : []),
  ].join('; ');
  if (quiet || plan.mode !== 'first-boot') return done;

  return [
    `The control plane of ${cluster.name} is running: ${done}`,
    '',
    'Next',
    ...(lacksPodNetwork
      ? [
          '  Install a pod network: without it, the nodes are NotReady and only static pods start:',
          `    ${podNetworkHint(cluster.networking)}`,
        ]
      : []),
    `  List the nodes:    kubectl --kubeconfig ${shellQuoted(space.show(join(space.dir, 'admin.conf')))} get nodes`,
    `  Check its health:  bootstrap status${clusterFlags}`,
    `  Add a worker:      bootstrap nodes add w1=ADDRESS --role worker${clusterFlags}`,
  ].join('\n');
}

/** `cp1, cp2 and cp3 are at revision 2, w1 is at revision 7`. */
export function revisionsText(revisions: readonly (readonly [node: string, revision: number])[]): string {
  return [...groupByKey(revisions.map(([node, revision]) => [revision, node]))]
    .map(([revision, nodes]) => `${listed(nodes)} ${nodes.length === 1 ? 'is' : 'are'} at revision ${revision}`)
    .join(', ');
}

export function appliedData({
  plan,
  revisions,
  objects,
  unreached,
  restored,
  kept,
  repairs,
  problems = [],
}: ApplyResult): {
  readonly [key: string]: Data;
} {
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
    ...(repairs && { repairs: repairs.map(({ repair, outcome }) => ({ ...serializeRepair(repair), outcome })) }),
    ...(restored && { restored }),
    ...(kept && { kept: Object.fromEntries(kept) }),
  };
}

/** @param kept node name → the path of its previous etcd data */
export const keptLines = (kept: ReadonlyMap<string, string>): readonly string[] => [
  ...(kept.size ? ['The previous data is kept; delete it when you no longer need it:'] : []),
  ...[...kept].map(([node, place]) => `  ${node}  ${place}`),
];

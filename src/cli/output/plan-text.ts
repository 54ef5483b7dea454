import { certificateName } from '../../health/certificates/inventory.ts';
import { outdatedDirectoryHint, outdatedDirectoryLines } from '../../health/state/generations.ts';
import { nodeChanges, planChanges, plansInFileOrder, processChanges } from '../../rollout/plan/has-changes.ts';
import type { NodePlan, ObjectChange, Plan } from '../../rollout/plan/types.ts';
import { count, groupByKey, listed, oneLine } from '../../util/text.ts';
import type { TextOptions } from '../io.ts';
import { endpointLines } from './endpoint-text.ts';
import { wrap } from './format.ts';
import { nodeSections, PODS_DO } from './plan-nodes-text.ts';
import { leftBehindLines, outdatedPoolsText, workersWithOldEndpoint } from './pool-text.ts';
import { problemLines, remainingProblems } from './problem-text.ts';

/** Formats a plan for `plan`, and for the confirmation before a change. plan-nodes-text.ts has the sections of the nodes. */

export interface PlanTextOptions extends TextOptions {
  /** The command goes on to apply the plan. For a new cluster, it prints the number of API objects instead of their names. */
  readonly isApplying?: boolean;
}

/** A plan as text: changes and restarts on each node, their order, and the effect on the etcd quorum. */
export function planText(plan: Plan, io: PlanTextOptions, clusterFile = 'cluster.yaml'): string {
  const { columns, quiet } = io;
  const summaryLine = wrap(lastLine(plan, clusterFile), columns).join('\n');
  if (quiet) return summaryLine;

  // without changes, list only the nodes with unmanaged or manually changed files
  const nodes = planChanges(plan)
    ? plansInFileOrder(plan)
    : plansInFileOrder(plan).filter(({ strays, drift }) => strays.length || drift.length);
  // `unchecked` is set only in a plan that was made through the API, without access to the machines
  const sections = [...nodeSections(nodes, plan.unchecked !== undefined, io)];

  const rows = clusterRows(plan, io);
  if (rows.length) sections.push(rows.join('\n'));
  if (plan.problems.length) sections.push(problemLines(plan.problems, io).join('\n'));
  return [...sections, summaryLine].join('\n\n');
}

/** The labelled rows about the whole cluster. */
function clusterRows(plan: Plan, io: PlanTextOptions): readonly string[] {
  const rows: string[] = [];
  const add = (label: string, texts: readonly string[]) => {
    for (const text of texts) rows.push(...wrap(text, io.columns, label.padEnd(9)));
  };

  if (planChanges(plan)) {
    add('expired', expiredLines(plan));
    add('order', [...orderText(plan), ...workerOrderText(plan)]);
    add('etcd', [...memberLines(plan), ...quorumText(plan)]);
    for (const part of plan.parts) add(part.label, part.rows);
    add('unknown', plan.unknown);
    add('warning', [...plan.warnings, ...noDowngradeWarnings(plan)]);

    // if no API server responds and no control-plane node changes, the objects are not applied
    if (plan.objects) rows.push(...objectLines(plan.objects, io));
    else if (plan.nodes.some(nodeChanges)) rows.push('objects  all are applied when the API server responds');
  }

  const managed = [...plan.workers.map(({ node }) => node), ...workersWithOldEndpoint(plan.pools)];
  rows.push(...endpointLines(endpointsAfter(plan), managed, io));
  rows.push(...leftBehindLines(plan.pools, io, 'pool     '));
  add('note', [...leaderRestarts(plan), ...(plan.notes ?? [])]);
  add('unknown', plan.unchecked ?? []);
  return rows;
}

/**
 * A note if the controller-manager or the scheduler may restart although the plan does not change them. They use only the API
 * server of their node, and the leader exits if it cannot renew its Lease for 10 s while that server restarts.
 */
function leaderRestarts({ nodes }: Plan): readonly string[] {
  const restarts = ({ pods }: NodePlan, name: string) =>
    pods.some(({ pod, kind }) => pod === name && kind === 'restart');
  const affected = ['kube-controller-manager', 'kube-scheduler'].filter((name) =>
    nodes.some((node) => restarts(node, 'kube-apiserver') && !restarts(node, name)),
  );
  return affected.length ? [`a leading ${affected.join(' or ')} may restart with the API server of its node`] : [];
}

/** The summary at the end. If the cluster directory is out of date, it reports that instead of the changes. */
function lastLine(plan: Plan, clusterFile: string): string {
  if (plan.outdated)
    return `${outdatedDirectoryLines(plan.outdated).join('; ')}. This directory cannot change the cluster: ${outdatedDirectoryHint(plan.outdated)}`;

  const text = planChanges(plan) ? planSummary(plan) : nothingToDoText(plan, clusterFile);
  return `${text}${outdatedPoolsText(plan.pools)}${remainingProblems(plan.problems)}`;
}

/** The users of old API endpoints after this plan: without the objects that the plan itself switches to the new endpoint. */
function endpointsAfter({ endpoints, objects }: Plan): Plan['endpoints'] {
  if (!endpoints) return undefined;
  const changed = new Set(objects?.map(({ object }) => object));
  const former = endpoints.former.map((each) => ({
    ...each,
    objects: each.objects.filter((one) => !changed.has(one)),
  }));
  return { ...endpoints, former };
}

function nothingToDoText(plan: Plan, clusterFile: string): string {
  const nodes = plansInFileOrder(plan);
  if (plan.unchecked) return `nothing to do according to the API: the control plane matches ${clusterFile}`;

  const byRevision = [...groupByKey(nodes.map(({ node, currentRevision }) => [currentRevision, node]))];
  const verb = nodes.length === 1 ? 'is' : 'are';
  const revisions =
    byRevision.length > 1
      ? byRevision.map(([revision, names]) => `${names.join(', ')} at revision ${revision}`).join('; ')
      : `${count(nodes.length, 'node')} ${verb} at revision ${nodes[0]?.currentRevision}`;
  return `nothing to do: ${revisions}, which matches ${clusterFile}`;
}

/** Expired certificates, with nodes that have the same ones in one line. */
function expiredLines({ expired }: Plan): readonly string[] {
  const texts = [...expired].map(([node, { certificates, kubelet }]) => {
    const names = certificates.map(({ path }) => certificateName(path));
    const own = kubelet === 'own' ? ['the client certificate that the kubelet requested'] : [];
    return [[...names, ...own].sort().join(', '), node] as const;
  });
  return [...groupByKey(texts)].map(([text, nodes]) => `certificates of ${nodes.join(', ')}: ${text}`);
}

function orderText({ mode, nodes, leader, unhealthy, unchecked }: Plan): readonly string[] {
  const changed = nodes.filter(nodeChanges).map(({ node }) => node);
  // the order depends on the etcd leader, which is not visible through the API
  if (!changed.length || unchecked) return [];

  if (mode === 'first-boot') return changed.length > 1 ? [`in parallel: ${changed.join(', ')} (new cluster)`] : [];
  if (mode === 'cold-start') {
    return [`in parallel: ${changed.join(', ')} (no component responds, so there is no quorum to protect)`];
  }
  if (mode === 'renewal') {
    const why = 'etcd members with new certificates cannot connect to members with expired ones';
    return changed.length > 1 ? [`in parallel: ${changed.join(', ')} (${why})`] : [];
  }

  const names = changed.map((node) => {
    const reason = unhealthy.get(node);
    return reason === undefined ? node : `${node} (${reason})`;
  });
  // a single node has no order, so it is only named to show why it is unhealthy
  if (changed.length === 1) return changed.some((node) => unhealthy.has(node)) ? names : [];
  const leaderNote = changed.at(-1) === leader ? ' (etcd leader last)' : '';
  return [`one at a time: ${names.join(', ')}${leaderNote}`];
}

/** Workers are updated after the control-plane nodes: first one as a test, then a few at a time. */
function workerOrderText({ nodes, workers, unchecked }: Plan): readonly string[] {
  const [first, ...others] = workers.filter(nodeChanges).map(({ node }) => node);
  if (first === undefined || unchecked) return [];
  const after = nodes.some(nodeChanges) ? 'after the control-plane nodes ' : '';
  if (!others.length) return after ? [`${after}${first}`] : [];
  return [`${after}${first}, then a few at a time: ${others.join(', ')}`];
}

/** `cp4 joins (not an etcd member yet): 4 members, 3 needed, 4 up`. */
export function memberLines({ members }: Plan): readonly string[] {
  return members.map(
    ({ kind, name, why, voters, needed, up }) =>
      `${name} ${kind} (${why}): ${count(voters, 'member')}, ${needed} needed, ${up} up`,
  );
}

/** A warning if the plan finishes an upgrade: it ends the emulation of the previous version, which `upgrade --undo` needs. */
export function noDowngradeWarnings({ emulationEnd }: Plan): readonly string[] {
  return emulationEnd === undefined
    ? []
    : [`afterwards, only restoring an etcd snapshot can undo the upgrade from ${emulationEnd.from}`];
}

function quorumText(plan: Plan): readonly string[] {
  const { mode, nodes, quorum, members: memberChanges } = plan;
  const { members, needed, before: healthyNow, during: healthyDuringRestart } = quorum;
  if (!members) return [];
  const etcdPods = nodes.flatMap(({ pods }) => pods.filter(({ pod }) => pod === 'etcd'));
  // the lines about joining and leaving members already show these numbers, unless other members restart
  if (memberChanges.length && !etcdPods.some(({ kind }) => kind === 'restart')) return [];

  const numbers = `${count(members, 'member')}, ${needed} needed`;
  if (mode === 'first-boot') return [members > 1 ? `${numbers}; they start in parallel` : 'one member starts'];
  if (mode === 'cold-start') return [`${numbers}, none healthy now`];
  if (mode === 'renewal') return [`${numbers}, ${healthyNow || 'none'} healthy now; none restarts`];

  const isRepaired = plan.parts.some(({ restarts }) => restarts?.includes('etcd'));
  if (!etcdPods.length) return [`${numbers}, ${healthyNow} healthy${isRepaired ? '' : ', none restarts'}`];
  if (members === 1) return ['one member: the API is unavailable while it restarts'];
  if (healthyDuringRestart >= needed) return [`${numbers}, always at least ${healthyDuringRestart} healthy`];
  return [
    `${numbers}, ${healthyNow} healthy now; with only ${healthyDuringRestart} during a restart, etcd would lose its quorum`,
  ];
}

/** `3 nodes change; restarts: kube-apiserver on each; nothing else stops`. */
export function planSummary(plan: Plan): string {
  const { objects, members, parts: taskParts } = plan;
  const changed = plansInFileOrder(plan).filter(nodeChanges);
  const hasOtherRestarts = taskParts.some(({ restarts }) => restarts?.length) || (objects ?? []).some(replacesPods);

  const parts = [
    nodesSummary(changed, plan),
    ...restartSummaries(changed, hasOtherRestarts),
    ...members.map(({ kind, name }) =>
      kind === 'moves' ? `${name} gets a new etcd peer URL` : `${name} ${kind} etcd`,
    ),
    ...taskParts.flatMap((part) => part.summary),
    ...objectSummaries(objects ?? []),
  ];
  return parts.join('; ');
}

function nodesSummary(changed: readonly NodePlan[], { unchecked }: Plan): string {
  if (!changed.length) return unchecked ? 'no changes on nodes according to the API' : 'no node changes';

  const nodes = `${count(changed.length, 'node')} ${changed.length === 1 ? 'changes' : 'change'}`;
  const files = changed.reduce((sum, { changes }) => sum + changes.length, 0);
  return files ? `${nodes} (${count(files, 'file')})` : nodes;
}

const replacesPods = ({ fields }: ObjectChange): boolean => fields.some((field) => field.startsWith('spec.template.'));

/** `3 API objects to apply`, `2 API objects to delete`, `1 chart to downgrade`, and the workloads that restart. */
export function objectSummaries(objects: readonly ObjectChange[]): readonly string[] {
  const counted = (noun: string, verb: string, is: (change: ObjectChange) => unknown) => {
    const { length } = objects.filter(is);
    return length ? [`${count(length, noun)} to ${verb}`] : [];
  };
  const workloads = objects.filter(replacesPods).map(({ object }) => object);
  return [
    ...counted('API object', 'apply', ({ kind }) => kind !== 'delete'),
    ...counted('API object', 'delete', ({ kind }) => kind === 'delete'),
    ...counted('chart', 'downgrade', ({ isDowngrade }) => isDowngrade),
    ...(workloads.length ? [`pods are replaced: ${listed(workloads, 6)}`] : []),
  ];
}

/** @param hasOtherRestarts other tasks restart processes too */
function restartSummaries(nodes: readonly NodePlan[], hasOtherRestarts: boolean): readonly string[] {
  const found = nodes.flatMap((plan) => processChanges(plan).map((change) => ({ ...change, node: plan.node })));
  const where = (names: readonly string[]) =>
    nodes.length > 1 && names.length === nodes.length ? 'on each' : `on ${names.join(', ')}`;

  const texts: string[] = [];
  for (const kind of ['start', 'restart', 'stop'] as const) {
    const changes = found.filter((each) => each.kind === kind);
    const nodesByProcess = groupByKey(changes.map(({ what, node }) => [what, node]));
    const processesByPlace = groupByKey([...nodesByProcess].map(([what, names]) => [where(names), what]));
    const list = [...processesByPlace].map(([place, processes]) => `${processes.join(', ')} ${place}`).join('; ');
    if (list) texts.push(`${PODS_DO[kind]}: ${list}`);
  }

  // nodes that must be drained, or whose pods must be restarted, because the kubelet's saved state no longer fits its settings
  const emptied = nodes.filter(({ staleState }) => staleState?.drains || staleState?.podDirs).map(({ node }) => node);
  if (emptied.length) return [...texts, `pods are evicted or restarted ${where(emptied)}`];
  if (!nodes.length || hasOtherRestarts) return texts;
  if (found.some(({ kind }) => kind !== 'start')) return [...texts, 'nothing else stops'];
  return [...texts, texts.length ? 'nothing stops' : 'nothing restarts'];
}

/** Every running cluster has these objects, including kubeadm's. A plan that creates both is for a new cluster. */
const FIRST_OBJECTS = ['ConfigMap kube-public/cluster-info', 'ConfigMap kube-system/kubeadm-config'];

/** Leaves out the objects that a new cluster gets, and the first labels and taints of its nodes. */
function withoutInitialObjects(changes: readonly ObjectChange[]): readonly ObjectChange[] {
  const created = changes.filter(({ kind }) => kind === 'create').map(({ object }) => object);
  if (!FIRST_OBJECTS.every((object) => created.includes(object))) return changes;

  return changes.filter(({ kind, ref }) => kind === 'delete' || (kind === 'change' && ref?.kind !== 'Node'));
}

/** API objects to create, change or delete, with the changed fields, and the subjects, labels and taints below them. */
export function objectLines(
  changes: readonly ObjectChange[],
  { color, isApplying, verbose }: PlanTextOptions,
): readonly string[] {
  const objects = isApplying && !verbose ? withoutInitialObjects(changes) : changes;
  if (!objects.length) return [];
  return [
    'objects',
    ...objects.flatMap((change) => {
      const { kind, object, fields, added = [], removed = [] } = change;
      const mark = { create: color.green('+'), change: color.yellow('~'), delete: color.red('-') }[kind];
      const what = kind === 'change' && fields.length ? `: ${fields.join(', ')}` : '';
      return [
        `  ${mark} ${object}${what}${replacesPods(change) ? '; its pods are replaced in a rolling update' : ''}`,
        ...removed.map((name) => `      ${color.red('-')} ${oneLine(name, 500)}`),
        ...added.map((name) => `      ${color.green('+')} ${oneLine(name, 500)}`),
      ];
    }),
  ];
}

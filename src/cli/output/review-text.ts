import { nodeChanges, planChanges, plansInFileOrder, processChanges } from '../../rollout/plan/has-changes.ts';
import { emptyPlan } from '../../rollout/plan/make-plan.ts';
import { objectData, planData } from '../../rollout/plan/plan-data.ts';
import type { MemberChange } from '../../rollout/plan/types.ts';
import { suggest } from '../../util/advice.ts';
import { count, groupByKey, listed } from '../../util/text.ts';
import type { Reissued } from '../../workflows/review/certificates.ts';
import type { Comparison } from '../../workflows/review/compare.ts';
import type { ReviewedObject } from '../../workflows/review/objects.ts';
import type { Review } from '../../workflows/review/review.ts';
import type { Revision } from '../../workflows/review/revision.ts';
import type { TextOptions } from '../io.ts';
import { machinesIn, paintedDiff, wrap } from './format.ts';
import { nodeSections } from './plan-nodes-text.ts';
import { memberLines, noDowngradeWarnings, objectLines, planSummary } from './plan-text.ts';

/** Formats the result of `plan --base`, which compares a cluster directory with a git revision. */

interface ReviewOptions extends TextOptions {
  readonly prunes: boolean;
}

/** A cluster that is new, deleted, or has errors in the base revision cannot be compared, and counts as changed. */
export function hasChanges(review: Review): boolean {
  if (review.state !== 'compared') return review.state !== 'unchanged';
  return planChanges(review.plan) || review.reissued.length > 0;
}

/** The result for `-o json`: the same keys as for `plan`, and further ones for the comparison. */
export function reviewData(review: Review, { name, commit }: Revision) {
  const compared = review.state === 'compared' ? review : undefined;
  const plan = compared?.plan ?? { ...emptyPlan(review.state === 'deleted' ? '' : review.cluster.name), objects: [] };
  const changes = hasChanges(review);
  const stateIfCompared = changes ? 'changed' : 'unchanged';
  return {
    removed: compared?.removed ?? [],
    outdatedPools: [],
    needsApply: [],
    ...planData({ ...plan, unchecked: review.unchecked }),
    changes,
    objects: plan.objects.map((object) => ({ ...objectData(object), diff: object.diff ?? null })),
    unreached: [],
    base: { revision: name, commit, errors: review.state === 'invalid-base' ? review.errors : [] },
    prerequisites: review.prerequisites.map(({ reason, command }) => ({ reason, command })),
    state: compared ? stateIfCompared : review.state,
    certificates: (compared?.reissued ?? []).map(({ name, node, path, reasons }) => ({ name, node, path, reasons })),
  };
}

/**
 * The result in one line, which begins with the most dangerous effect.
 * @param isBrief for a row of a table
 */
export function reviewSummary(
  review: Review,
  revision: string,
  options: { readonly prunes: boolean; readonly isBrief: boolean },
): string {
  const isCompared = review.state === 'compared' && hasChanges(review);
  const parts = isCompared
    ? [...dangersOf(review, options.prunes), ...(options.isBrief ? briefChanges(review) : otherChanges(review))]
    : [stateText(review, revision)];

  const commands = new Set(review.prerequisites.map(({ commandWithoutOptions }) => suggest(commandWithoutOptions)));
  if (commands.size) parts.push(`first needs ${listed([...commands])}`);
  return parts.join('; ');
}

function stateText(review: Review, revision: string): string {
  if (review.state === 'deleted') return `deleted since ${revision}; its machines keep running`;
  if (review.state === 'invalid-base') return `cannot be compared, because it has errors in ${revision}`;
  if (review.state !== 'new') return `no changes since ${revision}`;

  const { controlPlaneNodes, workers } = review.cluster;
  return `new since ${revision}: ${machinesIn(controlPlaneNodes.length, workers.length)}`;
}

/** The effects that go beyond a restart, the most dangerous one first. */
function dangersOf({ plan, removed, packages }: Comparison, prunes: boolean): readonly string[] {
  const members = (kind: MemberChange['kind']) =>
    plan.members.filter((each) => each.kind === kind).map(({ name }) => name);
  const drained = new Set([
    ...plansInFileOrder(plan)
      .filter(({ staleState }) => staleState?.drains)
      .map(({ node }) => node),
    ...packages.filter(({ drains }) => drains).map(({ node }) => node),
    ...removed,
  ]);
  const deleted = plan.objects.filter(({ kind, needsPrune }) => kind === 'delete' && (prunes || !needsPrune));
  const tainted = plan.objects.filter(({ added }) => added?.some((each) => /^taint .*:NoExecute$/.test(each)));
  const upgrades = packages.flatMap(({ programs }) => programs.filter(({ from }) => from));

  const effects: readonly (readonly [verb: string, objects: readonly string[]])[] = [
    ['cannot be undone: finishes the upgrade from', plan.emulationEnd ? [plan.emulationEnd.from] : []],
    ['removes the etcd member of', members('leaves')],
    ['removes', removed],
    ['deletes', deleted.map(({ object }) => object)],
    ['drains', [...drained]],
    ['evicts pods from', tainted.map(({ object }) => object)],
    ['moves the etcd member of', members('moves')],
    ['adds an etcd member on', members('joins')],
    ['installs', [...new Set(upgrades.map(({ program, to }) => `${program} ${to}`.trim()))]],
  ];
  return effects.filter(([, objects]) => objects.length).map(([verb, objects]) => `${verb} ${listed(objects, 5)}`);
}

/** Restarts of these processes disturb more than those of others. */
const CRITICAL = ['etcd', 'kube-apiserver', 'containerd', 'kubelet'];

function briefChanges(comparison: Comparison): readonly string[] {
  const { plan } = comparison;
  const changed = plansInFileOrder(plan).filter(nodeChanges);
  if (!changed.length) return otherChanges(comparison);

  const processes = changed.flatMap(processChanges);
  const texts = (['stop', 'restart'] as const).flatMap((kind) => {
    const names = processes.filter((each) => each.kind === kind).map(({ what }) => what);
    const ordered = new Set([...CRITICAL.filter((name) => names.includes(name)), ...names]);
    return ordered.size ? [`${kind}s ${listed([...ordered], 9)}`] : [];
  });
  const objects = plan.objects.length ? [count(plan.objects.length, 'API object')] : [];
  return [...texts, `changes on ${listed(changed.map(({ node }) => node))}`, ...objects];
}

/** The summary of `plan`, without the members and nodes that `dangersOf` names. */
function otherChanges({ plan, reissued }: Comparison): readonly string[] {
  // the part with `departs` lists the removed nodes
  const parts = plan.parts.map((part) => ('departs' in part.data ? { ...part, summary: [] } : part));
  const certificates = reissued.length ? [`${count(reissued.length, 'certificate')} to reissue`] : [];
  return [planSummary({ ...plan, members: [], parts }), ...certificates];
}

/**
 * All paragraphs before the summary.
 * @param shownDiffs where each diff was first printed, for several clusters
 */
export function reviewSections(
  review: Review,
  io: ReviewOptions,
  shownDiffs = new Map<string, string>(),
): readonly string[] {
  const labelled = (label: string, texts: readonly string[]) =>
    texts.flatMap((text) => wrap(text, io.columns, label.padEnd(9)));

  const rows: string[] = [];
  const sections: string[] = [];
  if (review.state === 'invalid-base') rows.push(...labelled('base', review.errors));
  if (review.state === 'compared') {
    const { plan, reissued } = review;
    sections.push(...nodeSections(plansInFileOrder(plan).filter(nodeChanges), true, io, shownDiffs));
    rows.push(...labelled('etcd', memberLines(plan)));
    rows.push(...labelled('reissued', certificateRows(reissued)));
    for (const part of plan.parts) rows.push(...labelled(part.label, part.rows));
    rows.push(...labelled('warning', [...plan.warnings, ...noDowngradeWarnings(plan)]));
    rows.push(...objectRows(plan.objects, io, shownDiffs));
    rows.push(...labelled('note', notesOf(review, io.prunes)));
  }
  rows.push(...labelled('unknown', review.unchecked));
  rows.push(...labelled('first', prerequisiteRows(review)));
  return rows.length ? [...sections, rows.join('\n')] : sections;
}

function prerequisiteRows({ prerequisites }: Review): readonly string[] {
  const reasonsByCommand = groupByKey(prerequisites.map(({ command, reason }) => [command, reason]));
  return [...reasonsByCommand].map(
    ([command, reasons]) =>
      `${reasons.join('; ')}: someone with the keys must run ${suggest(command)}, and commit the result`,
  );
}

/** One row for the certificates that are reissued on the same nodes for the same reasons: `apiserver of cp1, cp2: REASONS`. */
function certificateRows(reissued: readonly Reissued[]): readonly string[] {
  const nodesByChange = groupByKey(reissued.map(({ name, node, reasons }) => [`${name}\n${reasons.join('; ')}`, node]));
  const namesByRest = groupByKey(
    [...nodesByChange].map(([change, nodes]) => {
      const [name = '', reasons] = change.split('\n');
      const where = nodes.map((node) => node ?? 'the cluster directory').join(', ');
      return [`of ${where}: ${reasons}`, name];
    }),
  );
  return [...namesByRest].map(([rest, names]) => `${names.join(', ')} ${rest}`);
}

function notesOf({ plan }: Comparison, prunes: boolean): readonly string[] {
  const notes = [
    ...(plan.notes ?? []),
    ...(plan.needsApply ?? []).map((text) => `copying files cannot change ${text}`),
  ];
  const needsPrune = plan.objects.some(({ needsPrune }) => needsPrune);
  return needsPrune && !prunes ? [...notes, 'removed addons and charts are only deleted by apply --prune'] : notes;
}

/** These ConfigMaps repeat the settings of the nodes, so their diffs are shown only with `--verbose`. */
const REPEATS_SETTINGS = /^ConfigMap kube-system\/kube(?:adm|let)-config$/;

function objectRows(
  objects: readonly ReviewedObject[],
  io: TextOptions,
  shownDiffs: Map<string, string>,
): readonly string[] {
  const rows = objects.flatMap((change) => {
    // if the object's lines already list what is added or removed, it needs no diff
    const showsDiff =
      change.diff && !change.added && !change.removed && (io.verbose || !REPEATS_SETTINGS.test(change.object));
    const [_heading, ...lines] = objectLines([change], io);
    if (!showsDiff) return lines;

    const diffLines = (change.diff ?? '').trimEnd().split('\n');
    const key = JSON.stringify([change.object, diffLines.filter((line) => /^[+-]/.test(line))]);
    const earlier = shownDiffs.get(key);
    const diff = earlier ? [`as in ${earlier}`] : paintedDiff(diffLines, io.color);
    if (!earlier) shownDiffs.set(key, change.object);
    return [...lines, ...diff.map((line) => `      ${line}`)];
  });
  return rows.length ? ['objects', ...rows] : [];
}

import { nodeChanges, planChanges, plansInFileOrder } from '../../rollout/plan/has-changes.ts';
import { emptyPlan } from '../../rollout/plan/make-plan.ts';
import { objectData, planData } from '../../rollout/plan/plan-data.ts';
import { count, groupByKey } from '../../util/text.ts';
import type { Reissued } from '../../workflows/review/certificates.ts';
import type { Comparison } from '../../workflows/review/compare.ts';
import type { ReviewedObject } from '../../workflows/review/objects.ts';
import type { Review } from '../../workflows/review/review.ts';
import type { Revision } from '../../workflows/review/revision.ts';
import type { TextOptions } from '../io.ts';
import { machinesIn, paintedDiff, wrap } from './format.ts';
import { nodeSections } from './plan-nodes-text.ts';
import { objectLines, planSummary } from './plan-text.ts';

/** A cluster that cannot be compared counts as changed. */
export function hasChanges(review: Review): boolean {
  if (review.state !== 'compared') return review.state !== 'unchanged';
  return planChanges(review.plan) || review.reissued.length > 0;
}

/** The keys of `plan`, and those of the comparison. */
export function reviewData(review: Review, { name, commit }: Revision) {
  const compared = review.state === 'compared' ? review : undefined;
  const plan = compared?.plan ?? { ...emptyPlan(review.state === 'deleted' ? '' : review.cluster.name), objects: [] };
  const changes = hasChanges(review);
  const stateIfCompared = changes ? 'changed' : 'unchanged';
  return {
    removed: [],
    outdatedPools: [],
    needsApply: [],
    ...planData({ ...plan, unchecked: review.unchecked }),
    changes,
    objects: plan.objects.map((object) => ({ ...objectData(object), diff: object.diff ?? null })),
    unreached: [],
    base: { revision: name, commit, errors: review.state === 'invalid-base' ? review.errors : [] },
    state: compared ? stateIfCompared : review.state,
    certificates: (compared?.reissued ?? []).map(({ name, node, path, reasons }) => ({ name, node, path, reasons })),
  };
}

/** The result in one line. */
export function reviewSummary(review: Review, revision: string): string {
  if (!hasChanges(review)) return `no changes since ${revision}`;
  if (review.state === 'deleted') return `deleted since ${revision}; its machines keep running`;
  if (review.state === 'invalid-base') return `cannot be compared, because it has errors in ${revision}`;
  if (review.state !== 'compared') {
    const { controlPlaneNodes, workers } = review.cluster;
    return `new since ${revision}: ${machinesIn(controlPlaneNodes.length, workers.length)}`;
  }

  const { plan, reissued } = review;
  return `${planSummary(plan)}${reissued.length ? `; ${count(reissued.length, 'certificate')} to reissue` : ''}`;
}

/** All paragraphs before the summary. */
export function reviewSections(review: Review, io: TextOptions & { readonly prunes: boolean }): readonly string[] {
  const labelled = (label: string, texts: readonly string[]) =>
    texts.flatMap((text) => wrap(text, io.columns, label.padEnd(9)));

  const rows: string[] = [];
  const sections: string[] = [];
  if (review.state === 'invalid-base') rows.push(...labelled('base', review.errors));
  if (review.state === 'compared') {
    const { plan, reissued } = review;
    sections.push(...nodeSections(plansInFileOrder(plan).filter(nodeChanges), true, io));
    rows.push(...labelled('reissued', certificateRows(reissued)));
    for (const part of plan.parts) rows.push(...labelled(part.label, part.rows));
    rows.push(...labelled('warning', warningsOf(review)));
    rows.push(...objectRows(plan.objects, io));
    rows.push(...labelled('note', notesOf(review, io.prunes)));
  }
  rows.push(...labelled('unknown', review.unchecked));
  return rows.length ? [...sections, rows.join('\n')] : sections;
}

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

function warningsOf({ plan }: Comparison): readonly string[] {
  const { warnings, emulationEnd } = plan;
  if (!emulationEnd) return warnings;
  return [...warnings, `afterwards, only restoring an etcd snapshot can undo the upgrade from ${emulationEnd.from}`];
}

function notesOf({ plan }: Comparison, prunes: boolean): readonly string[] {
  const notes = [
    ...(plan.notes ?? []),
    ...(plan.needsApply ?? []).map((text) => `copying files cannot change ${text}`),
  ];
  const needsPrune = plan.objects.some(({ needsPrune }) => needsPrune);
  return needsPrune && !prunes ? [...notes, 'removed addons and charts are only deleted by apply --prune'] : notes;
}

/** These objects repeat the settings of the nodes. */
const REPEATS_SETTINGS = /^ConfigMap kube-system\/kube(?:adm|let)-config$/;

function objectRows(objects: readonly ReviewedObject[], io: TextOptions): readonly string[] {
  const rows = objects.flatMap((change) => {
    const isShown =
      change.diff && !change.added && !change.removed && (io.verbose || !REPEATS_SETTINGS.test(change.object));
    const diff = isShown ? paintedDiff(change.diff?.trimEnd().split('\n') ?? [], io.color) : [];
    const [_heading, ...lines] = objectLines([change], io);
    return [...lines, ...diff.map((line) => `      ${line}`)];
  });
  return rows.length ? ['objects', ...rows] : [];
}

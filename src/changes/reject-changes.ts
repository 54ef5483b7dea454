import { FIELDS, insteadLines } from '../config/fields.ts';
import { nothingChanged } from '../util/changed.ts';
import { BootstrapError } from '../util/errors.ts';
import {
  type AskingRule,
  type ControlPlaneNodeChange,
  leavesUnusedRevision,
  type ProcessChange,
  type Rejection,
  type Rule,
} from './rejection.ts';

/** Applies a rule only to some of the nodes that change. */
function forNodes(isProtected: (node: ControlPlaneNodeChange) => boolean) {
  return function restrict<Change extends ProcessChange>(rule: Rule<Change> | AskingRule<Change>) {
    return (change: Change) => rule({ ...change, controlPlane: change.controlPlane.filter(isProtected) });
  };
}

/** For settings that clients and other nodes rely on only after the revision was confirmed. */
export const onceConfirmed = forNodes(({ isRollback }) => !isRollback);

/** For settings that stored data and tokens depend on as soon as the API server has served. */
export const onceServed = forNodes((node) => !leavesUnusedRevision(node));

/** The error of `rejectAll`. */
export class RejectedChange extends BootstrapError {
  /** Indented lines with each consequence, and what to do instead. */
  readonly reasons: readonly string[];

  constructor(reasons: readonly string[]) {
    const message = [`these changes would break the running cluster, so ${nothingChanged()}:`, ...reasons].join('\n');
    super('refused', message, { hint: '`bootstrap explain FIELD` describes the effect of a change' });
    this.reasons = reasons;
  }
}

const insteadOf = ({ field, way }: Rejection): readonly string[] =>
  way === undefined ? FIELDS[field].refused.instead : [way];

/** One text for each kind of rejection, for warnings: the field, the consequence on the first node, and what to do instead. */
export function summarizeRejections(rejections: readonly Rejection[]): readonly string[] {
  const texts = new Map<string, string>();
  for (const rejection of rejections) {
    const { field, what } = rejection;
    const instead = insteadLines(insteadOf(rejection)).join('; ');
    if (!texts.has(field + instead)) texts.set(field + instead, `${field}: ${what}. Instead: ${instead}`);
  }
  return [...texts.values()];
}

/** Warnings of a preview about changes that only `apply` can judge. */
export const describeUndecided = (rejections: readonly Rejection[]): readonly string[] =>
  [...Map.groupBy(rejections, ({ unless }) => unless)].flatMap(([unless, group]) =>
    summarizeRejections(group).map((text) => `unless ${unless}, apply rejects ${text}`),
  );

/** @throws BootstrapError `refused` with each change, its consequence and what to do instead */
export function rejectAll(rejections: readonly Rejection[]): void {
  if (!rejections.length) return;

  const lines: string[] = [];
  for (const field of new Set(rejections.map(({ field }) => field))) {
    const ofField = rejections.filter((rejection) => rejection.field === field);
    for (const { what } of ofField) lines.push(`  ${field.replace(/\[\]$/, '')}: ${what}`);

    const alternatives = new Set(ofField.map((rejection) => insteadLines(insteadOf(rejection)).join('\n    ')));
    for (const text of alternatives) lines.push(`    ${text}`);
  }
  throw new RejectedChange(lines);
}

import { insteadLines } from '../config/field-changes.ts';
import { FIELDS } from '../config/fields.ts';
import { suggest } from '../util/advice.ts';
import { nothingChanged } from '../util/changed.ts';
import { BootstrapError } from '../util/errors.ts';
import {
  type AsyncRule,
  type ControlPlaneNodeChange,
  leavesUnusedRevision,
  type ProcessChange,
  type Rejection,
  type Rule,
} from './rejection.ts';

/**
 * Turns the rejections that rules have found into errors and warnings. Also has the wrappers with which `rules.ts`
 * exempts the rollback of an unconfirmed revision from a rule.
 */

/** Applies a rule only to some of the nodes that change. */
function forNodes(isChecked: (node: ControlPlaneNodeChange) => boolean) {
  return function restrict<Change extends ProcessChange>(rule: Rule<Change> | AsyncRule<Change>) {
    return (change: Change) => rule({ ...change, controlPlane: change.controlPlane.filter(isChecked) });
  };
}

/** Skips nodes that roll back an unconfirmed revision. For settings that nothing relies on before they are confirmed. */
export const onceConfirmed = forNodes(({ isRollback }) => !isRollback);

/**
 * Skips nodes that roll back an unconfirmed revision, but only if their API server has never served with it. For settings that
 * stored data and tokens depend on.
 */
export const onceServed = forNodes((node) => !leavesUnusedRevision(node));

/** An error that keeps its rejections, for `-o json`. */
export class RuleError extends BootstrapError {
  readonly rejections: readonly Rejection[];

  constructor(rejections: readonly Rejection[], ...error: ConstructorParameters<typeof BootstrapError>) {
    super(...error);
    this.rejections = rejections;
  }
}

/** The error of `rejectAll`. */
export class RejectedChange extends RuleError {
  /** Indented lines with each consequence, and what to do instead. */
  readonly reasons: readonly string[];

  constructor(reasons: readonly string[], rejections: readonly Rejection[] = []) {
    const message = [`these changes would break the running cluster, so ${nothingChanged()}:`, ...reasons].join('\n');
    super(rejections, 'refused', message, {
      hint: `${suggest('bootstrap explain FIELD')} describes the effect of a change`,
    });
    this.reasons = reasons;
  }
}

/** The consequence, with the code of its rule. */
export const messageWithCode = ({ message, code }: Rejection): string => (code ? `${message} [${code}]` : message);

const insteadOf = ({ field, hint }: Rejection): readonly string[] =>
  hint === undefined ? FIELDS[field].refused.instead : [hint];

/** The first rejection of each kind, with a text for warnings: the field, the consequence, and what to do instead. */
export function summarizeByKind(rejections: readonly Rejection[]) {
  const kinds = new Map<string, { readonly rejection: Rejection; readonly text: string }>();
  for (const rejection of rejections) {
    const { field } = rejection;
    const instead = insteadLines(insteadOf(rejection)).join('; ');
    kinds.getOrInsert(field + instead, {
      rejection,
      text: `${field}: ${messageWithCode(rejection)}. Instead: ${instead}`,
    });
  }
  return [...kinds.values()];
}

/** The texts of {@link summarizeByKind}. */
export const summarizeRejections = (rejections: readonly Rejection[]): readonly string[] =>
  summarizeByKind(rejections).map(({ text }) => text);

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
    for (const message of ofField.map(messageWithCode)) lines.push(`  ${field.replace(/\[\]$/, '')}: ${message}`);

    const alternatives = new Set(ofField.map((rejection) => insteadLines(insteadOf(rejection)).join('\n    ')));
    for (const text of alternatives) lines.push(`    ${text}`);
  }
  throw new RejectedChange(lines, rejections);
}

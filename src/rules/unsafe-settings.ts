import { OLD_API_VERSION } from '../config/api-version.ts';
import type { Cluster } from '../config/cluster.ts';
import { manualPage, suggest } from '../util/advice.ts';
import { type Diagnostic, warningAt } from '../util/errors.ts';
import { didYouMean, quote } from '../util/text.ts';
import type { UnsafeCode, UnsafeSetting } from '../util/unsafe-setting.ts';
import { SETTING_RULES, type SettingRule } from './setting-rules.ts';

/** Applies `spec.exceptions`, with which the user accepts a setting that a rule in `setting-rules.ts` would reject. */

type Accepting = Pick<Cluster, 'apiVersion' | 'exceptions'>;

type Entry = Record<keyof UnsafeSetting, string>;

const isSame = (one: Entry, other: Entry) => one.code === other.code && one.setting === other.setting;

export const isAccepted = ({ exceptions }: Accepting, finding: Entry): boolean =>
  exceptions.some((each) => isSame(each, finding));

/**
 * Applies the exceptions to the diagnostics about settings that cannot work (`unsafe`). An accepted one is removed, and each
 * other one gets a hint on how to accept it. All other diagnostics are kept unchanged.
 * @param severity for the findings that are not accepted: `warning` for a command that keeps a running cluster alive
 */
export function judgeSettings(
  cluster: Accepting,
  diagnostics: readonly Diagnostic[],
  severity: Diagnostic['severity'],
): readonly Diagnostic[] {
  return diagnostics.flatMap((diagnostic) => {
    const { unsafe, hint } = diagnostic;
    if (!unsafe) return diagnostic;
    if (isAccepted(cluster, unsafe)) return [];

    const migrationHint =
      cluster.apiVersion === OLD_API_VERSION
        ? `, or run ${suggest('bootstrap config migrate')} for an existing cluster`
        : '';
    const accept = `to accept this, add \`- {code: ${unsafe.code}, setting: ${JSON.stringify(unsafe.setting)}}\` to spec.exceptions${migrationHint}`;
    return { ...diagnostic, severity, hint: hint ? `${hint}; ${accept}` : accept };
  });
}

/** Turns findings into errors, for a command that had `judgeSettings` report them as warnings, and rejects them later. */
export const asErrors = (findings: readonly Diagnostic[]): readonly Diagnostic[] =>
  findings.map((finding) => ({ ...finding, severity: 'error' }));

/** The entries for `spec.exceptions` that accept these findings. */
export function exceptionsFor(diagnostics: readonly Diagnostic[]): readonly UnsafeSetting[] {
  const all = diagnostics.flatMap(({ unsafe }) => unsafe ?? []);
  return all.filter((each, i) => all.findIndex((other) => isSame(each, other)) === i);
}

/** Warns about exceptions that match none of these findings of the cluster file. They would accept a later mistake. */
export function unusedExceptions({ exceptions }: Accepting, diagnostics: readonly Diagnostic[]): readonly Diagnostic[] {
  const needed = exceptionsFor(diagnostics);
  return exceptions.flatMap((exception) => {
    const { code, at } = exception;
    if (!Object.hasOwn(SETTING_RULES, code)) {
      const hint =
        didYouMean(code, Object.keys(SETTING_RULES)) ??
        `${manualPage('docs/reference/rules.md')} lists the rules that allow one`;
      return warningAt(at, `has no effect: no rule with the code ${quote(code)} has exceptions`, hint);
    }

    const { blocks, onlyForNewCluster }: SettingRule = SETTING_RULES[code as UnsafeCode];
    // Rules that only block user-data need its options, and those for a new cluster need the keys. Their findings are never
    // among these diagnostics, so their exceptions are not reported.
    const isUnused = blocks.includes('apply') && !onlyForNewCluster && !needed.some((each) => isSame(each, exception));
    return isUnused
      ? warningAt(at, 'matches no finding on the nodes of the cluster file', 'remove it, unless a pool needs it')
      : [];
  });
}

import type { Diagnostic } from '../../util/errors.ts';
import { below, isMap, type Json, type JsonMap, listAt } from '../../util/json.ts';
import { quote } from '../../util/text.ts';
import type { UnsafeCode } from '../../util/unsafe-setting.ts';
import { asProblem, type Problem, prefixed, type ValueProblem, withHint } from '../problem.ts';
import type { Settings } from './settings.ts';

/**
 * The types and building blocks of the rule tables in this folder. A rule repeats a check that a component makes when it starts, so that
 * a wrong setting is found before a node gets it. `render/check/rules.ts` applies the tables of `index.ts` to each node.
 */

/**
 * Rules that a program checks at startup, beyond the types of single values. The outer key only documents the source of a rule: a file and
 * function of the program. The inner key is a flag name, or several names separated by spaces.
 */
export type FlagRules = Readonly<Record<string, Readonly<Record<string, FlagCheck | readonly FlagCheck[]>>>>;

/** Like `FlagRules`, for the fields of KubeletConfiguration, which also contains the values of flags. */
export type FieldRules = Readonly<Record<string, FieldChecks>>;

/** A problem with details. A check can return a plain `ValueProblem` if it reports an error at the checked value. */
export interface Violation extends Problem, Pick<Diagnostic, 'dependsOnNode'> {
  /** Below the checked value: `['rules', 0, 'level']`. */
  readonly at: Path;
  /** The program starts anyway. */
  readonly isHarmless?: boolean;
  /** It starts, but loses or leaks data, or the cluster cannot work. */
  readonly unsafeCode?: UnsafeCode;
  /** The flag where it is reported, if it is not the checked one. */
  readonly flag?: string;
  /** The message begins with a flag. See `namingFlag`. */
  readonly namesFlag?: boolean;
  /** The file that it is about, by its path in the container. */
  readonly file?: string;
  /** The field of that file. */
  readonly inFile?: Path;
}

export type Path = readonly (string | number)[];

export type Problems = readonly (ValueProblem | Violation)[];

type Check<Value, Place> = (value: Value, settings: Settings, place: Place) => ValueProblem | Violation | Problems;

/** Gets the last value of the flag, which takes effect, or '' if it is not set; and the name of the flag. */
export type FlagCheck = Check<string, string>;

/** Gets the value of the field, and the document. */
export type FieldCheck = Check<Json | undefined, JsonMap>;

/** By path: `jwt[].issuer.url`, '' for the document. Missing values are checked too, if their parent exists. */
export type FieldChecks = Readonly<Record<string, FieldCheck | readonly FieldCheck[]>>;

/** What is wrong, reported where the flag or the field is set. */
export interface RuleDiagnostic extends Diagnostic, Pick<Violation, 'unsafeCode'> {
  readonly flag: string;
  /** For the kubelet: the field of KubeletConfiguration, if the value comes from there. */
  readonly field?: Path;
  readonly file?: string;
  /** The field of that file. */
  readonly inFile?: Path;
}

/**
 * Two kinds of violations are only warnings here, because later code decides on them: unsafe settings, which the cluster file
 * can accept, and references to something that may exist on the node (`dependsOnNode`).
 */
const diagnosticOf = ({ at, isHarmless, namesFlag, ...violation }: Violation): Diagnostic => ({
  ...violation,
  severity: isHarmless || violation.unsafeCode || violation.dependsOnNode ? 'warning' : 'error',
});

/** Applies tables to the flags of a process. */
export function checkFlagRules(tables: readonly FlagRules[], settings: Settings): readonly RuleDiagnostic[] {
  const rules = tables.flatMap((table) => Object.values(table)).flatMap((checks) => Object.entries(checks));
  return rules.flatMap(([names, checks]) =>
    names.split(/\s+/).flatMap((name) => checkFlag(name, [checks].flat(), settings)),
  );
}

function checkFlag(name: string, checks: readonly FlagCheck[], settings: Settings): readonly RuleDiagnostic[] {
  const problems = checks.flatMap((check) => check(settings.text(name), settings, name));
  return violationsOf(problems).map((violation) => {
    const { flag = name, message, namesFlag } = violation;
    return {
      ...diagnosticOf(violation),
      flag,
      message: namesFlag ? message : `--${flag}: ${message}`,
    };
  });
}

/** Applies tables to the configuration of a kubelet. */
export const checkFieldRules = (tables: readonly FieldRules[], settings: Settings): readonly RuleDiagnostic[] =>
  tables
    .flatMap((table) => Object.values(table).flatMap((checks) => checkFields(checks, settings.config, settings)))
    .map((violation) => ({ ...diagnosticOf(violation), flag: '', field: violation.at }));

/** A rule that does not exist in older minor versions. */
export const since =
  <Value, Place>(minor: number, check: Check<Value, Place>): Check<Value, Place> =>
  (value, settings, place) =>
    settings.minor >= minor && check(value, settings, place);

/** A rule for mistakes with which the program starts anyway. */
export const warns =
  <Value, Place>(check: Check<Value, Place>): Check<Value, Place> =>
  (value, settings, place) =>
    violationsOf([check(value, settings, place)].flat()).map((violation) => ({ ...violation, isHarmless: true }));

/** A rule for settings with which the program starts, but the cluster cannot work. */
export const breaksCluster =
  <Value, Place>(unsafeCode: UnsafeCode, check: Check<Value, Place>): Check<Value, Place> =>
  (value, settings, place) =>
    violationsOf([check(value, settings, place)].flat()).map((violation) => ({ ...violation, unsafeCode }));

export function checkFields(checks: FieldChecks, root: JsonMap, settings: Settings): readonly Violation[] {
  return Object.entries(checks).flatMap(([path, checksOfPath]) =>
    valuesAt(root, path).flatMap(([at, value]) => {
      const problems = [checksOfPath].flat().flatMap((check) => check(value, settings, root));
      return nested(at, problems);
    }),
  );
}

const violationsOf = (found: Problems): readonly Violation[] =>
  found.flatMap((problem) => {
    if (!problem) return [];
    // a Violation keeps its own path
    return { at: [], ...asProblem(problem) };
  });

export const violation = (at: Path, problem: Problem | string): Violation => ({ at, ...asProblem(problem) });

/** A problem that is reported at this flag instead of the checked one. */
export const atFlag = (flag: string, problem: Problem | string): Violation => ({ ...violation([], problem), flag });

/** A problem whose message begins with a flag. All other messages get the prefix `--name: `. */
export const namingFlag = (problem: Problem | string): Violation => ({ ...violation([], problem), namesFlag: true });

/** Puts `at` in front of the path of each problem. */
export const nested = (at: Path, problems: Problems): readonly Violation[] =>
  violationsOf(problems).map((inner) => ({ ...inner, at: [...at, ...inner.at] }));

/** All values at a path such as `jwt[].issuer.url`, also missing ones if their parent exists. */
export function valuesAt(
  value: Json | undefined,
  path: string,
  at: Path = [],
): readonly (readonly [Path, Json | undefined])[] {
  if (path === '') return [[at, value]];
  if (!isMap(value)) return [];

  const [, name = '', isList, rest = ''] = /^([^.[]+)(\[\])?\.?(.*)$/.exec(path) ?? [];
  if (!isList) return valuesAt(below(value, name), rest, [...at, name]);
  return listAt(value, name).flatMap((item, i) => valuesAt(item, rest, [...at, name, i]));
}

/** Checks each item of a list flag. `problem` returns the words that follow the quoted item in the message. */
export const eachItem =
  (problem: (item: string, settings: Settings, items: readonly string[]) => ValueProblem): FlagCheck =>
  (_, settings, flag) => {
    const items = settings.list(flag);
    return items.map((item) => {
      const found = problem(item, settings, items);
      return found && prefixed(quote(item), found);
    });
  };

/** Numbers and durations that cannot be negative. */
export const notNegative: FlagCheck = (value) =>
  /^-.*[1-9]/.test(value) && withHint(`${value} is negative`, 'use 0 or more');

/** A range for a number that is set. */
export const within =
  (low: number, high = Infinity): FlagCheck =>
  (value, settings, flag) => {
    const number = settings.number(flag, low);
    const limit = high === Infinity ? `at least ${low}` : `from ${low} to ${high}`;
    return (number < low || number > high) && withHint(`${value} is not allowed`, `use a number ${limit}`);
  };

/** Reports a missing flag without which the program does not start, or does not work. */
export const required =
  (consequence: string, isNeeded: (settings: Settings) => boolean = () => true): FlagCheck =>
  (_, settings, flag) =>
    !settings.all(flag).some(Boolean) && isNeeded(settings) && namingFlag(`--${flag} is missing: ${consequence}`);

/** The source of the `required` rules, as a key of `FlagRules`: they were found by experiment. */
export const REQUIRED = 'started without the flag: Kubernetes 1.36.2, etcd 3.6.8';

/** Flags without which this one is rejected. */
export const needs =
  (...others: readonly string[]): FlagCheck =>
  (value, settings) =>
    others.map((other) => value !== '' && !settings.text(other) && `needs --${other} too`);

/** Flags with which this one is rejected. */
export const excludes =
  (...others: readonly string[]): FlagCheck =>
  (value, settings, flag) =>
    others.map(
      (other) =>
        value !== '' &&
        settings.has(other) &&
        namingFlag(withHint(`--${flag} and --${other} cannot be combined`, `remove one of them: ${other}: null`)),
    );

/** The feature gate without which the flag is rejected, unless its value is the default. */
export const needsGate =
  (gate: string): FlagCheck =>
  (value, settings) =>
    !['', '0', 'false'].includes(value) && !settings.gate(gate) && withoutGate(gate);

export const withoutGate = (gate: string) =>
  withHint(`needs the feature gate ${gate}`, `set feature-gates: ${gate}=true, or remove it`);

import { type Diagnostic, error, warning } from '../../util/errors.ts';
import { quote } from '../../util/text.ts';
import type { Component } from '../component.ts';
import { asProblem, prefixed, type ValueProblem } from '../problem.ts';
import { parseCsvRecord, parseGoInt } from '../values/go-values.ts';
import { absence, type Histories, type Program, programText } from '../versions/history.ts';
import type { FlagFacts, FlagTable } from './flag-table.ts';
import { checkType, REPEATABLE, type TypeProblem } from './flag-types.ts';

/** Checks that a component has a flag, and that its value has the right type. Rules that involve several flags are in `rules/`. */

/** Deprecated flags without an alternative: without --config, kube-scheduler has no other way to configure its API server. */
const STILL_NEEDED: ReadonlySet<string> = new Set(['kube-scheduler kubeconfig']);

const SECRET = /password/;

/** Checks the values of a flag; no values mean that a default is removed. */
export function checkFlagValues(table: FlagTable, name: string, values: readonly string[]): readonly Diagnostic[] {
  const facts = table.flags.get(name);
  if (!facts) return [];

  const { name: program } = table.program;
  const findings: Diagnostic[] = [];
  const deprecation =
    values.length > 0 && !STILL_NEEDED.has(`${program} ${name}`) ? deprecated(table, facts) : undefined;
  if (deprecation) findings.push(deprecation);

  if (values.length > 1 && !REPEATABLE.has(facts.type)) {
    const hint = facts.type.endsWith('(comma)') ? 'join them with commas' : 'use one value';
    findings.push(warning(`--${name} is set ${values.length} times, but only the last value takes effect`, hint));
  }

  const items = name === 'feature-gates' ? values.flatMap(gatesOf) : values;
  return [...findings, ...items.flatMap((value) => checkValue(program, facts, value) ?? [])];
}

function checkValue(program: Component, facts: FlagFacts, value: string): Diagnostic | undefined {
  const found = checkType(facts.takes, value) || portProblem(program, facts, value);
  if (!found) return undefined;

  const { item = value, isHarmless, ...problem }: TypeProblem = asProblem(found);
  const shown = SECRET.test(facts.name) ? 'the value' : quote(item);
  const { message, hint } = prefixed(shown, problem);
  const report = isHarmless ? warning : error;
  return report(`--${facts.name}: ${message}`, hint);
}

/** Splits the list, so that all invalid gates are reported together. */
function gatesOf(text: string): readonly string[] {
  const gates = text.split(',').filter((gate) => gate.trim());
  return gates.length ? gates : [text];
}

function deprecated(table: FlagTable, facts: FlagFacts): Diagnostic | undefined {
  if (facts.deprecated === undefined) return undefined;

  const text = facts.deprecated.replace(/\.$/, '');
  const instead = table.instead(facts.name);
  return warning(
    `${programText(table.program)}: --${facts.name} is deprecated${text ? `: ${text}` : ''}`,
    instead && `${instead} instead`,
  );
}

/** What replaces a removed flag in another program. */
const REPLACED: ReadonlyMap<string, string> = new Map([
  ['pod-infra-container-image', 'set the sandbox image in the configuration of the container runtime'],
  ['pod-eviction-timeout', 'use --default-unreachable-toleration-seconds of kube-apiserver'],
]);

/** Reports a flag that the program does not have. `all` returns the tables of other programs that may have it. */
export function checkFlagName(table: FlagTable, name: string, all: () => readonly FlagTable[]): Diagnostic | undefined {
  const diagnostic = table.absence(name);
  if (!diagnostic) return undefined;

  // users may write the name as in a shell or in Go code: with dashes in front, with `=value`, or with underscores
  const normalized = name.replace(/^-+/, '').replace(/=.*$/s, '').replaceAll('_', '-').trim();
  const owner = all().find((other) => other !== table && other.flags.has(name));
  if (normalized !== name && table.flags.has(normalized))
    return error(diagnostic.message, spellingHint(name, normalized));
  if (owner) return error(diagnostic.message, `it is a flag of ${owner.program.name}`);

  const hint = table.instead(name) ?? REPLACED.get(name);
  return hint ? { ...diagnostic, hint } : diagnostic;
}

function spellingHint(name: string, normalized: string): string {
  if (name.includes('=')) return `separate name and value: ${normalized}: ${quote(name.replace(/^[^=]*=/s, ''))}`;
  return name.startsWith('-') ? `write ${normalized}, without leading dashes` : `write ${normalized}`;
}

/**
 * Port flags are recognized by their names, because their type is the same as for other numbers. kube-apiserver does not check the
 * deprecated ports of kubelets.
 */
function portProblem(component: Component, { name, type }: FlagFacts, value: string): ValueProblem {
  const isPort = /^u?int/.test(type) && /^(?!kubelet-)(.*-)?port$/.test(name);
  if (!isPort) return false;

  const number = parseGoInt(value);
  // kube-apiserver needs a secure port; for others, 0 disables it
  const low = component === 'kube-apiserver' && name === 'secure-port' ? 1n : 0n;
  return number !== undefined && (number < low || number > 65535n) && `is not a port (${low} to 65535)`;
}

/**
 * Reports unknown admission plugins and controllers. With one of these, the program exits immediately (messages of
 * 1.36.2: `enable-admission-plugins plugin "Nope" is unknown`, `"nope" is not in the list of known controllers`).
 * @param data the names of all admission plugins and controllers, including the short names of controllers
 */
export function checkNames(
  data: { readonly admissionPlugins: Histories; readonly controllers: Histories },
  program: Program,
  flag: string,
  values: readonly string[],
): readonly Diagnostic[] {
  const kind = kindOf(program.name, flag);
  if (!kind) return [];

  const isController = kind === 'controller';
  const given = values.flatMap((value) => parseCsvRecord(value) ?? []);
  return given.flatMap((text) => {
    if (isController && text === '*') return [];

    const name = isController ? text.replace(/^-/, '') : text;
    const histories = isController ? data.controllers : data.admissionPlugins;
    const found = absence(program, histories, name, `${kind} ${quote(name)}`);
    return found ? { ...found, message: `--${flag}: ${found.message}` } : [];
  });
}

function kindOf(component: Component, flag: string): 'admission plugin' | 'controller' | undefined {
  if (component === 'kube-apiserver' && /^((en|dis)able-admission-plugins|admission-control)$/.test(flag))
    return 'admission plugin';
  return component === 'kube-controller-manager' && flag === 'controllers' ? 'controller' : undefined;
}

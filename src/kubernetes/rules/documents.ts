import { DOCUMENTS } from '../../generated/documents.ts';
import { newCache } from '../../util/cache.ts';
import { below, isMap, type Json, type JsonMap, textAt } from '../../util/json.ts';
import { quote } from '../../util/text.ts';
import { checkKubeletFields as checkTypes, fieldTree, type KubeletField } from '../kubelet/kubelet-config.ts';
import type { ValueProblem } from '../problem.ts';
import { withHint } from '../problem.ts';
import { availabilityIn, type Histories, type Program } from '../versions/history.ts';
import { firstDocument, type Parsed } from '../yaml/data.ts';
import { checkFields, type FieldCheck, type FieldChecks, type Violation, valuesAt, violation } from './rule.ts';
import type { KnownFile, Settings } from './settings.ts';

/**
 * Checks a "document": a configuration file that a flag names, such as an audit policy. Also has the building blocks for the rules of
 * its fields.
 */

/** How a program reads a document: which kinds it accepts, how strictly it parses them, and which rules it applies. */
export interface Reading {
  /** Kinds that it accepts, as in data/documents.json. Equal names in different groups are written with the group. */
  readonly kinds: readonly string[];
  /** Checks in addition to those for the types of its fields. */
  readonly checks: FieldChecks;
  /** Unknown fields and duplicate keys are ignored. */
  readonly isLenient?: boolean;
  /** `apiVersion` and `kind` can be missing. */
  readonly isUntyped?: boolean;
}

interface DocumentKind {
  /** Values that the program accepts, by field (see `KubeletField.limits`). */
  readonly takes: Histories;
  /** By `apiVersion`: the types of all fields. */
  readonly versions: Readonly<Record<string, Histories>>;
}

let kinds: Readonly<Record<string, DocumentKind>> | undefined;
const trees = newCache<KubeletField>();

/** The data is parsed only if a flag refers to a document. */
function kindOf(name: string): DocumentKind | undefined {
  kinds ??= JSON.parse(DOCUMENTS) as Readonly<Record<string, DocumentKind>>;
  return kinds[name];
}

/** The versions of a kind in this minor version, the newest first. */
function versionsOf(kind: string, program: Program): readonly string[] {
  return Object.entries(kindOf(kind)?.versions ?? {})
    .filter(([, fields]) =>
      Object.keys(fields).some((field) => availabilityIn(program, fields, field).kind === 'there'),
    )
    .map(([version]) => version);
}

/** Checks a parsed document: version, fields, and the rules of its kind. */
export function checkData(reading: Reading, data: Json | undefined, settings: Settings): readonly Violation[] {
  if (!isMap(data)) return [violation([], 'is not a map')];

  const program: Program = { name: 'kube-apiserver', major: 1, minor: settings.minor };
  const kindByShortName = new Map(reading.kinds.map((kind) => [kind.split(' ').at(-1) ?? '', kind]));
  const [defaultKind = ''] = kindByShortName.keys();
  const given = textAt(data, 'kind') || (reading.isUntyped ? defaultKind : '');
  const kind = kindByShortName.get(given);
  if (kind === undefined) {
    const message = given ? `${quote(given)} is not allowed` : 'is missing';
    return [violation(['kind'], withHint(message, `write kind: ${defaultKind}`))];
  }

  const versions = versionsOf(kind, program);
  const defaultVersion = reading.isUntyped ? (versions[0] ?? '') : '';
  const version = textAt(data, 'apiVersion') || defaultVersion;
  if (!versions.includes(version)) {
    const message = version ? `${quote(version)} is not supported in 1.${settings.minor}` : 'is missing';
    return [violation(['apiVersion'], withHint(message, `write apiVersion: ${versions[0]}`))];
  }

  const key = `${kind} ${version} ${settings.minor}`;
  const { takes = {}, versions: fields = {} } = kindOf(kind) ?? {};
  const tree = trees(key, () => fieldTree(program, fields[version] ?? {}, takes, defaultKind));
  const found = checkTypes(tree, settings.minor, [], data).map(
    ({ path, severity: _, isUnknown = false, ...diagnostic }) => ({
      ...diagnostic,
      at: path,
      isHarmless: isUnknown && reading.isLenient === true,
    }),
  );
  return [...found, ...checkFields(reading.checks, data, settings)];
}

/** Cached, because thousands of nodes can have the same file. */
const parsed = newCache<Parsed>();

function parseOnce(text: string, isLenient: boolean): Parsed {
  return parsed(`${isLenient} ${text}`, () => firstDocument(text, isLenient));
}

/** Reads a document like Go; undefined if it is not valid YAML. */
export function readDocument(text: string): Json | undefined {
  const read = parseOnce(text, true);
  return 'data' in read ? read.data : undefined;
}

/** Checks a file as a document. It may be known as text, only as parsed `data`, or not at all; then nothing is reported. */
export function checkFile(reading: Reading, file: KnownFile, settings: Settings): readonly Violation[] {
  const { is, text } = file;
  // A certificate, key or directory cannot be a document.
  if (is !== 'other') return [violation([], withHint(`is a ${is}`, `use a file with kind: ${reading.kinds[0]}`))];
  if (text === undefined) return file.data === undefined ? [] : checkData(reading, file.data, settings);

  const read = parseOnce(text, reading.isLenient === true);
  return 'problem' in read ? [violation([], read.problem)] : checkData(reading, read.data, settings);
}

/**
 * Reports entries of a list with the same value at `path`.
 * @param key converts a value for the comparison; it returns '' for a value that may be repeated
 */
export const unique =
  (path = '', key = (value: string): string => value): FieldCheck =>
  (list) => {
    const seen = new Set<string>();
    return valuesAt({ list: list ?? null }, path ? `list[].${path}` : 'list[]').map(([at, value]) => {
      const compared = typeof value === 'string' ? key(value) : '';
      const isSecond = compared !== '' && seen.has(compared);
      seen.add(compared);
      return isSecond && violation(at.slice(1), `${quote(String(value))} is listed twice`);
    });
  };

/** A check that runs only for non-empty strings. Other checks report missing values and wrong types. */
export const text =
  (problem: (value: string, settings: Settings, root: JsonMap) => ValueProblem): FieldCheck =>
  (value, settings, root) =>
    typeof value === 'string' && value !== '' && problem(value, settings, root);

/**
 * Checks the form of a text.
 * @param expected follows "is not" in the message: `a version`
 */
export const form = (isValid: (value: string) => boolean, expected: string, hint?: string): FieldCheck =>
  text((value) => !isValid(value) && withHint(`${quote(value)} is not ${expected}`, hint));

/** A value that is only allowed with feature gates. */
export const gated =
  (...gates: readonly string[]): FieldCheck =>
  (value, settings) =>
    (value ?? '') !== '' && !gates.every(settings.gate) && `needs the feature gate ${gates.join(' and ')}`;

export const isSet = (map: Json | undefined, ...path: readonly string[]) => (below(map, ...path) ?? '') !== '';

import { runInNewContext } from 'node:vm';
import type { ErrorObject } from 'ajv';
import { type Diagnostic, errorAt, type Located, placedError } from '../../util/errors.ts';
import { didYouMean, listed, oneLine } from '../../util/text.ts';
import { showValue } from '../edit/masked.ts';
import { groupOf } from '../merge/node-groups.ts';
import { segmentsOf, TYPE_WORDS } from '../schema/validate-document.ts';
import {
  asList,
  asText,
  at,
  child,
  childPath,
  entriesOf,
  isNull,
  locate,
  mergeTrees,
  type Segment,
  type Tree,
} from '../tree.ts';
import { compileSchema, placeOfPattern } from './compile-schema.ts';
import { isSecretValue } from './secret-values.ts';
import {
  type Declaration,
  declarationIn,
  declarationOf,
  keywordOf,
  propertiesOf,
  sizeOf,
  type ValuesSchema,
} from './values-schema.ts';

/**
 * Validates `spec.values`, the user's variables for templates, against the `values.schema.json` of a profile, and rewords the errors of
 * ajv. The build loads this module only when it is used.
 */

/** The values of a cluster, and what its other profiles say about them. */
interface Checking {
  /** Merged, with the defaults of the schemas in `values`. */
  readonly spec: Tree;
  /** `spec` of the cluster file, where missing values are reported. */
  readonly own: Tree;
  readonly otherSchemas: readonly ValuesSchema[];
  /** `spec.values` of the other profiles that have no schema. */
  readonly otherValues: readonly Tree[];
}

interface ValueError {
  readonly diagnostic: Diagnostic;
  /** The schema requires the value, but it is not set. */
  readonly isMissing: boolean;
}

/** ajv keeps up to one error for each pair of a value and a keyword. With more pairs, it stops at the first error. */
const MOST_PAIRS = 500_000;
const MOST_ERRORS = 100;

/**
 * Checks `spec.values` against a schema, also with the overrides of each group and node.
 * @throws BootstrapError if the schema is invalid or too slow
 */
export function checkValues(schema: ValuesSchema, checking: Checking): readonly Diagnostic[] {
  const { spec } = checking;
  const groups = entriesOf(child(spec, 'nodeGroups')).map(([, group]) => group);
  // the groups and nodes that override values
  const owners = [...groups, ...asList(child(spec, 'nodes'))].filter((owner) => child(owner, 'values')?.kind === 'map');
  // the values that apply to a group or node, from general to specific
  const layersOf = (owner: Tree) => [spec, groupOf(spec, owner), owner].flatMap((each) => child(each, 'values') ?? []);

  const largest = owners.reduce((most, owner) => Math.max(most, sizeOf(child(owner, 'values'))), 0);
  // an upper estimate: a node's values are merged with those of its group, so the largest override counts twice
  const pairs = schema.size * (sizeOf(child(spec, 'values')) + 2 * largest);
  const { validate, running, warnings } = compileSchema(schema, pairs <= MOST_PAIRS);
  const others = { declarations: checking.otherSchemas.map(declarationOf), values: checking.otherValues };

  const check = (values: Tree | undefined): readonly ValueError[] => {
    if (values?.kind !== 'map' || validate(toData(values, declarationOf(schema), others))) return [];
    const errors = (validate.errors ?? []).filter(isReported).slice(0, MOST_ERRORS);
    return errors.map((error) => ({
      diagnostic: explain(error, values, schema, checking),
      isMissing: error.keyword === 'required',
    }));
  };

  const found = withTimeLimit(1000 + owners.length, () => {
    const all = check(child(spec, 'values')).map(({ diagnostic }) => diagnostic);
    for (const owner of owners) {
      if (all.length >= MOST_ERRORS) break;
      // the errors of spec.values would be repeated for each node
      const merged = layersOf(owner).reduce<Tree | undefined>(mergeTrees, undefined);
      const isNew = (diagnostic: Diagnostic) =>
        !all.some(({ message, at }) => message === diagnostic.message && nameOf(at) === nameOf(diagnostic.at));
      const ofOwner = check(merged).filter((error) => isNew(error.diagnostic) || isSetBy(owner, error));
      all.push(...ofOwner.map(({ diagnostic }) => diagnostic));
    }
    return all;
  });
  if (found) return [...warnings, ...found];

  if (running.pattern === undefined)
    throw placedError(schema.root, 'takes too long to check the values', 'simplify it');
  const hint = 'avoid a repetition inside a repetition, such as (a+)+';
  throw placedError(
    placeOfPattern(schema.root, running.pattern),
    'takes too long for the values of this cluster',
    hint,
  );
}

/** The path below `values`, which is the same for the spec, a group and a node. */
const nameOf = (place: Located | undefined) => place?.path.replace(/^.*?\.values\b/, '');

/** Whether the invalid value is written in this group or node, and not inherited. */
const isSetBy = (owner: Tree, { diagnostic, isMissing }: ValueError): boolean =>
  !isMissing && diagnostic.at?.path.startsWith(`${owner.path}.`) === true;

/** Returns undefined after the time limit. Only `vm` can interrupt a regular expression. */
function withTimeLimit<T>(timeout: number, work: () => T): T | undefined {
  for (;;) {
    const before = process.cpuUsage();
    try {
      return runInNewContext('work()', { work }, { timeout });
    } catch (error) {
      if ((error as { code?: string }).code !== 'ERR_SCRIPT_EXECUTION_TIMEOUT') throw error;
      // The limit is wall-clock time. If the work got at most 0.2 s of CPU time, the process was suspended or starved: try again.
      if (process.cpuUsage(before).user > 200_000) return undefined;
    }
  }
}

/** What the other profiles declare at one place in the values. */
interface Others {
  readonly declarations: readonly Declaration[];
  readonly values: readonly Tree[];
}

/**
 * Converts the values to the data that ajv checks. Nulls are left out, so they count as missing. If the schema forbids undeclared
 * keys in a map (the map is "closed"), keys that belong to other profiles are left out too, so that it does not reject them.
 */
function toData(tree: Tree, declaration: Declaration, others: Others): unknown {
  if (tree.kind === 'scalar') return tree.value;

  const below = (value: Tree, segment: Segment) =>
    toData(value, declarationIn(declaration, segment), {
      declarations: others.declarations.map((other) => declarationIn(other, segment)),
      values: others.values.flatMap((other) => child(other, segment) ?? []),
    });
  if (tree.kind === 'list') return tree.items.map(below);

  const isClosed = ['additionalProperties', 'unevaluatedProperties'].some(
    (keyword) => keywordOf(declaration, keyword)?.kind === 'scalar',
  );
  const foreign = new Set(isClosed ? namesOfOthers(others) : []);
  for (const name of propertiesOf(declaration)) foreign.delete(name);

  const entries = entriesOf(tree).filter(([name, value]) => !isNull(value) && !foreign.has(name));
  return Object.fromEntries(entries.map(([name, value]) => [name, below(value, name)]));
}

const namesOfOthers = ({ declarations, values }: Others): readonly string[] => [
  ...declarations.flatMap(propertiesOf),
  ...values.flatMap(entriesOf).map(([name]) => name),
];

/**
 * Leaves out errors that would confuse: those inside the alternatives of `anyOf` and `oneOf` contradict each other, and `if` and
 * the details of `propertyNames` repeat another error.
 */
const isReported = ({ keyword, schemaPath }: ErrorObject): boolean =>
  keyword !== 'if' && !/\/(?:anyOf|oneOf)\/\d+\/|\/propertyNames\//.test(schemaPath);

/** The place of an error in the values. */
interface Spot {
  readonly value: Tree;
  readonly segments: readonly Segment[];
  readonly schema: ValuesSchema;
}

const declarationAt = (schema: ValuesSchema, segments: readonly Segment[]) =>
  segments.reduce(declarationIn, declarationOf(schema));

function explain(error: ErrorObject, values: Tree, schema: ValuesSchema, checking: Checking): Diagnostic {
  const { keyword, params } = error;
  const segments = segmentsOf(error.instancePath, values);
  const value = at(values, segments) ?? values;
  if (keyword === 'required')
    return missingValueError(params['missingProperty'], { value, segments, schema }, checking);

  const extra = params['additionalProperty'] ?? params['unevaluatedProperty'];
  if (extra !== undefined) return unknownValueError(extra, { value, segments, schema }, checking);

  const [message, hint] = describe(error, value, isSecretValue(segments, value, [schema, ...checking.otherSchemas]));
  return errorAt(value, message, hint ?? `see ${schema.file}`);
}

function missingValueError(name: string, { value, segments, schema }: Spot, { own }: Checking): Diagnostic {
  const description = asText(keywordOf(declarationAt(schema, [...segments, name]), 'description'));
  const purpose = description ? ` (${oneLine(description).replace(/\.$/, '')})` : '';
  const path = childPath(value.path, name);

  const parent = value.origin.kind === 'profile' ? locate(own, ['values', ...segments]) : value;
  const { origin } = child(value, name) ?? parent;
  const hint = `set it in the cluster file, or with --set ${path}=…`;
  return errorAt({ path, origin }, `is missing; profile "${schema.profile}" requires it${purpose}`, hint);
}

function unknownValueError(name: string, { value, segments, schema }: Spot, { otherSchemas }: Checking): Diagnostic {
  const known = [
    ...new Set([schema, ...otherSchemas].flatMap((each) => propertiesOf(declarationAt(each, segments)))),
  ].sort();
  const hint =
    didYouMean(name, known) ?? `remove it, or declare it in a schema; declared: ${listed(known, 20) || 'none'}`;

  const { path, origin } = locate(value, [name]);
  const keyOrigin = value.kind === 'map' && origin.kind !== 'option' ? value.keys?.get(name) : undefined;
  return errorAt({ path, origin: keyOrigin ?? origin }, 'unknown value', hint);
}

function describe(
  { keyword, params, message }: ErrorObject,
  value: Tree,
  isSecret: boolean,
): readonly [string, (string | undefined)?] {
  const shown = showValue(value, isSecret);
  if (keyword === 'type') {
    const types = [params['type']].flat().map((type) => TYPE_WORDS[String(type)]);
    const needsQuotes = types.includes('a text') && value.kind === 'scalar';
    return [`must be ${types.join(' or ')}, not ${shown}`, needsQuotes ? 'write it in quotes' : undefined];
  }
  if (keyword === 'enum') {
    const allowed = (params['allowedValues'] as readonly unknown[]).map((each) => JSON.stringify(each));
    const texts = (params['allowedValues'] as readonly unknown[]).filter((each) => typeof each === 'string');
    return [`${shown} is not one of ${allowed.slice(0, 20).join(', ')}`, didYouMean(asText(value) ?? '', texts)];
  }
  if (keyword === 'const') return [`must be ${JSON.stringify(params['allowedValue'])}, not ${shown}`];
  if (keyword === 'anyOf' || keyword === 'oneOf') return [`${shown} does not match one of the forms in "${keyword}"`];
  if (keyword === 'propertyNames') return [`has the invalid key ${JSON.stringify(params['propertyName'])}`];

  const rule = (message ?? `must match "${keyword}"`).replace('NOT', 'not');
  return [value.kind === 'scalar' ? `${shown} ${rule}` : rule];
}

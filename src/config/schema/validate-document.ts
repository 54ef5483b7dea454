import { validateCluster, validateProfile } from '../../generated/validate-cluster.ts';
import { manualPage } from '../../util/advice.ts';
import { type Diagnostic, errorAt, type Located } from '../../util/errors.ts';
import { didYouMean } from '../../util/text.ts';
import { mayBeSecret, show, withoutLogin } from '../edit/masked.ts';
import { NO_SPACE, withSpace } from '../read/read-yaml.ts';
import { CLIENT_SECRET_HINT } from '../sections/access.ts';
import {
  at,
  child,
  entriesOf,
  isNull,
  itemsOf,
  locate,
  mapValues,
  pruneNulls,
  type Segment,
  type Tree,
  toJson,
} from '../tree.ts';
import { FORMATS } from './formats.ts';
import {
  CLUSTER_SCHEMA,
  definition,
  fieldPaths,
  formattedScalars,
  resolveReference,
  type SchemaNode,
  schemaAt,
  schemaChild,
} from './schema.ts';

/** Validates a cluster file or profile against the schema, and rewords the errors of ajv as diagnostics with a place and a hint. */

interface Validator {
  (data: unknown): boolean;
  errors?: readonly SchemaError[] | null;
}

const KINDS: Readonly<Record<'Cluster' | 'Profile', { readonly validate: Validator; readonly schema: SchemaNode }>> = {
  Cluster: { validate: validateCluster as unknown as Validator, schema: CLUSTER_SCHEMA as SchemaNode },
  Profile: { validate: validateProfile as unknown as Validator, schema: definition('profile') },
};

/**
 * Checks a document against its schema: structure, types, unknown fields and formats.
 * @returns all problems; empty if the document is valid
 */
export function validateDocument(tree: Tree, kind: 'Cluster' | 'Profile'): readonly Diagnostic[] {
  const { validate, schema } = KINDS[kind];
  if (tree.kind !== 'map') {
    const spaced = tree.kind === 'scalar' ? withSpace(tree.source) : undefined;
    if (spaced) return [errorAt(tree, NO_SPACE, `write ${spaced}`)];
    return [errorAt(tree, 'must be a map with apiVersion, kind and spec')];
  }

  const pruned = pruneNulls(tree);
  const errors = validate(toJson(pruned)) ? [] : (validate.errors ?? []);
  const structure = errors.map((error) => schemaProblem(error, pruned, schema));
  const formats = formatProblems(pruned, schema);

  // for `kubernetesVersion: 1.36`, the format error is more specific than "must be a text"
  const reported = new Set(formats.map((diagnostic) => diagnostic.at?.path));
  return [
    ...structure.filter((diagnostic) => !reported.has(diagnostic.at?.path)),
    ...formats,
    ...checkMissingSpaces(tree),
  ];
}

/** In `{name:cp1}`, YAML sees one key without a value, which would be ignored. */
function* checkMissingSpaces(tree: Tree): Generator<Diagnostic> {
  for (const item of itemsOf(tree)) yield* checkMissingSpaces(item);
  for (const [key, value] of entriesOf(tree)) {
    const hasNoValue = value.kind === 'scalar' && isNull(value) && !value.range;
    if (!hasNoValue) continue;

    const spaced = withSpace(key);
    if (spaced) yield errorAt({ path: tree.path, origin: value.origin }, NO_SPACE, `write ${spaced}`);
  }
}

/** An error of the standalone ajv validators. */
interface SchemaError {
  readonly instancePath: string;
  readonly keyword: string;
  readonly params: Readonly<Record<string, unknown>>;
}

/** Hints for unknown fields that users know from other programs. */
const HINTS: ReadonlyMap<string, string> = new Map([
  [
    'featureGates',
    'set `feature-gates: "Name=true"` in the extraArgs of each component, and spec.kubelet.config.featureGates',
  ],
  ['clientSecret', `only kubelogin needs it: ${CLIENT_SECRET_HINT}`],
]);

/** Checks every value that has a format in the schema; `node` is the schema of `tree`. */
function formatProblems(tree: Tree, node: SchemaNode): readonly Diagnostic[] {
  return [...formattedScalars(tree, node)].flatMap(({ tree: scalar, format }) => {
    const check = FORMATS[format];
    if (!check || typeof scalar.value === 'boolean') return [];

    const problem = check(scalar.source);
    if (!problem) return [];

    // the message quotes the value, so it is created again without the password
    return [errorAt(scalar, check(withoutLogin(scalar.source)) ?? problem)];
  });
}

function schemaProblem(error: SchemaError, tree: Tree, schema: SchemaNode): Diagnostic {
  const segments = segmentsOf(error.instancePath, tree);
  const where = locate(tree, segments);
  const value = at(tree, segments);

  switch (error.keyword) {
    case 'additionalProperties':
      return unknownField(error, tree, segments, value, schema);
    case 'required':
      return errorAt(where, `${JSON.stringify(error.params['missingProperty'])} is missing`);
    case 'type':
      return wrongType(where, error.params['type'], value, schemaAt(schema, segments));
    case 'enum': {
      const allowed = (error.params['allowedValues'] as readonly unknown[]).map(String);
      const isPlugin = where.path === 'spec.networking.plugin';
      const hint =
        didYouMean(value?.kind === 'scalar' ? value.source : '', allowed) ??
        (isPlugin
          ? `for Calico and others, set none and install them as charts (${manualPage('docs/guides/addons.md')})`
          : undefined);
      return errorAt(where, `${show(value)} is not one of ${allowed.map((each) => each || '""').join(', ')}`, hint);
    }
    case 'const':
      return errorAt(where, `must be ${JSON.stringify(error.params['allowedValue'])}, not ${show(value)}`);
    case 'minItems':
    case 'minLength':
      return errorAt(where, 'must not be empty');
    case 'maxItems':
    case 'maxProperties':
      return errorAt(where, `has more than ${error.params['limit']} entries`);
    case 'minimum':
    case 'maximum':
      return errorAt(where, `${show(value)} is not ${error.params['comparison']} ${error.params['limit']}`);
    default:
      return errorAt(where, `does not match the schema (${error.keyword})`);
  }
}

function unknownField(
  error: SchemaError,
  tree: Tree,
  segments: readonly Segment[],
  value: Tree | undefined,
  schema: SchemaNode,
): Diagnostic {
  const name = String(error.params['additionalProperty']);
  const keyOrigin = value?.kind === 'map' ? value.keys?.get(name) : undefined;
  const where = locate(tree, [...segments, name]);

  const hint = HINTS.get(name) ?? unknownFieldHint(name, segments, schema);
  return errorAt({ path: where.path, origin: keyOrigin ?? where.origin }, 'unknown field', hint);
}

/** Suggests a similar name, or the right place for the field; otherwise lists the allowed names. */
function unknownFieldHint(name: string, segments: readonly Segment[], schema: SchemaNode): string | undefined {
  const known = Object.keys(schemaAt(schema, segments)?.properties ?? {});
  const similar = didYouMean(name, known);
  if (similar) return similar;

  const otherPlaces = fieldPaths(name);
  if (otherPlaces.length) return `use ${otherPlaces.join(' or ')}`;

  return known.length ? `allowed: ${known.join(', ')}` : undefined;
}

export const TYPE_WORDS: Readonly<Record<string, string>> = {
  object: 'a map',
  array: 'a list',
  string: 'a text',
  integer: 'a whole number',
  number: 'a number',
  boolean: 'true or false',
  null: 'null',
};

function wrongType(where: Located, expected: unknown, value: Tree | undefined, schema: SchemaNode = {}): Diagnostic {
  const types = [expected].flat().map((type) => TYPE_WORDS[String(type)] ?? String(type));
  const message = `must be ${types.join(' or ')}, not ${show(value)}`;

  if (types.includes('a map') && value?.kind === 'scalar' && !mayBeSecret(where)) {
    const spaced = withSpace(value.source);
    if (spaced) return errorAt(where, NO_SPACE, `write ${spaced}`);
  }

  return errorAt(where, message, typeHint(where, expected, value) ?? shapeHint(schema));
}

/** How to write flags, environment variables and texts. */
function typeHint(where: Located, expected: unknown, value: Tree | undefined): string | undefined {
  if (where.path.endsWith('.extraArgs') && value?.kind === 'list')
    return 'write `name: value` pairs, as in kubeadm v1beta3';
  if (/\.extraArgs[.[]/.test(where.path)) return 'write it as on the command line: "key=value,key=value"';

  const needsText = [expected].flat().join() === 'string';
  if (!needsText || value?.kind !== 'scalar' || value.value === null) return undefined;
  return mayBeSecret(where) ? 'write it in quotes' : `write it in quotes: ${JSON.stringify(value.source)}`;
}

/** The fields of a map, or of the items of a list. */
function shapeHint({ properties, items }: SchemaNode): string | undefined {
  const fields = Object.keys((items ? resolveReference(items).properties : properties) ?? {});
  return fields.length ? `the fields of ${items ? 'each item' : 'this map'} are ${fields.join(', ')}` : undefined;
}

/** Splits ajv's JSON pointer; the tree decides whether `0` is an index or a key. */
export function segmentsOf(instancePath: string, tree: Tree): readonly Segment[] {
  const out: Segment[] = [];
  let here: Tree | undefined = tree;
  for (const raw of instancePath.split('/').slice(1)) {
    const name = raw.replace(/~1/g, '/').replace(/~0/g, '~');
    const segment: Segment = here?.kind === 'list' ? Number(name) : name;
    out.push(segment);
    here = at(here, [segment]);
  }
  return out;
}

/**
 * Removes the values that have an error from a cluster file, and then every map or list that lacks something that the schema requires.
 * The rest matches the schema, so the code that checks it further can rely on its types.
 */
export function withoutInvalid(document: Tree, diagnostics: readonly Diagnostic[]): Tree {
  const invalid = new Set(diagnostics.map((diagnostic) => diagnostic.at?.path));

  const prune = (tree: Tree, schema: SchemaNode): Tree =>
    mapValues(tree, (value, segment) => {
      if (invalid.has(value.path)) return undefined;

      const valueSchema = schemaChild(schema, segment) ?? {};
      const rest = prune(value, valueSchema);
      return isComplete(rest, valueSchema) ? rest : undefined;
    });
  return prune(document, CLUSTER_SCHEMA);
}

function isComplete(tree: Tree, { required = [], minItems = 0 }: SchemaNode): boolean {
  if (tree.kind === 'list') return tree.items.length >= minItems;
  return tree.kind === 'scalar' || required.every((name) => child(tree, name));
}

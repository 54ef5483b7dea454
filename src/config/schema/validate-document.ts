import { validateCluster, validateProfile } from '../../generated/validate-cluster.ts';
import { type Diagnostic, errorAt, type Located } from '../../util/errors.ts';
import { didYouMean, oneOf } from '../../util/text.ts';
import { mayBeSecret, show, withoutLogin } from '../edit/masked.ts';
import { KUBEADM_FIELDS } from '../from-kubeadm/fields.ts';
import { NO_SPACE, withSpace } from '../read/read-yaml.ts';
import { CLIENT_SECRET_HINT } from '../sections/access.ts';
import {
  asText,
  at,
  entriesOf,
  isNull,
  itemsOf,
  locate,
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
} from './schema.ts';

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
  const said = new Set(formats.map((diagnostic) => diagnostic.at?.path));
  return [...structure.filter((diagnostic) => !said.has(diagnostic.at?.path)), ...formats, ...joinedKeys(tree)];
}

/** In `{name:cp1}`, YAML sees one key without a value, which would be ignored. */
function* joinedKeys(tree: Tree): Generator<Diagnostic> {
  for (const item of itemsOf(tree)) yield* joinedKeys(item);
  for (const [key, value] of entriesOf(tree)) {
    const spaced = isNull(value) && value.kind === 'scalar' && !value.range && withSpace(key);
    if (spaced) yield errorAt({ path: tree.path, origin: value.origin }, NO_SPACE, `write ${spaced}`);
  }
}

/** An error of the standalone ajv validators. */
interface SchemaError {
  readonly instancePath: string;
  readonly keyword: string;
  readonly params: Readonly<Record<string, unknown>>;
}

/** For fields that other programs have. */
const HINTS: ReadonlyMap<string, string> = new Map([
  [
    'featureGates',
    'set `feature-gates: "Name=true"` in the extraArgs of each component, and spec.kubelet.config.featureGates',
  ],
  ['clientSecret', `only kubelogin needs it: ${CLIENT_SECRET_HINT}`],
]);

/** For a field of kubeadm that has a different name or place here, or none: all places of the fields in it, or the reason. */
function kubeadmHint(name: string): string | undefined {
  const fields = Object.values(KUBEADM_FIELDS)
    .flatMap((each) => [...each])
    .filter(([path]) => path.split('.').includes(name));
  const places = new Set(fields.flatMap(([, field]) => ('to' in field && field.to) || []));
  if (places.size) return `use ${oneOf([...places])}`;

  const [, field] = fields.find(([path]) => path === name || path.startsWith(`${name}.`)) ?? [];
  return field && 'why' in field ? field.why : undefined;
}

/** Checks every value that has a format in the schema; `node` is the schema of `tree`. */
function formatProblems(tree: Tree, node: SchemaNode): readonly Diagnostic[] {
  return [...formattedScalars(tree, node)].flatMap(({ tree: scalar, format }) => {
    const wrong = typeof scalar.value === 'boolean' ? undefined : FORMATS[format]?.(scalar.source);
    return wrong ? [errorAt(scalar, FORMATS[format]?.(withoutLogin(scalar.source)) ?? wrong)] : [];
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
        (isPlugin ? 'for Calico and others, set none and install them as charts (docs/guides/addons.md)' : undefined);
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

  const known = Object.keys(schemaAt(schema, segments)?.properties ?? {});
  const ending = known.find((each) => each.toLowerCase().endsWith(name.toLowerCase()));
  // `etcd.extraArgs` for `etcd.local.extraArgs`
  const below = known.filter((each) => schemaAt(schema, [...segments, each])?.properties?.[name]);
  const nested = segments.length > 1 && below.length === 1 && locate(tree, [...segments, ...below, name]).path;
  const others = nested || fieldPaths(name).join(' or ');

  const hint =
    HINTS.get(name) ??
    didYouMean(name, known) ??
    (ending && `did you mean "${ending}"?`) ??
    (others ? `use ${others}` : kubeadmHint(name)) ??
    (known.length ? `allowed: ${known.join(', ')}` : undefined);
  return errorAt({ path: where.path, origin: keyOrigin ?? where.origin }, 'unknown field', hint);
}

const TYPE_WORDS: Readonly<Record<string, string>> = {
  object: 'a map',
  array: 'a list',
  string: 'a text',
  integer: 'a whole number',
  number: 'a number',
  boolean: 'true or false',
  null: 'null',
};

function wrongType(where: Located, wanted: unknown, value: Tree | undefined, schema: SchemaNode = {}): Diagnostic {
  const types = (Array.isArray(wanted) ? wanted : [wanted]).map((t) => TYPE_WORDS[String(t)] ?? String(t));
  const message = `must be ${types.join(' or ')}, not ${show(value)}`;
  const isSecret = mayBeSecret(where);
  if (
    wanted === 'array' &&
    entriesOf(value).some(([key]) => /^\W*(?:app?end|replace|add|prepend|merge|extend)$/i.test(key))
  )
    return errorAt(
      where,
      message,
      'to combine it with the lists of profiles, write either {append: […]} or {replace: […]}',
    );
  const taint = /\.taints(?:\[\d+\])?$/.test(where.path) ? taintAsMap(asText(value) ?? '') : undefined;
  if (taint) return errorAt(where, message, `write ${wanted === 'array' ? `[${taint}]` : taint}`);
  const spaced = types.includes('a map') && value?.kind === 'scalar' && !isSecret && withSpace(value.source);
  if (spaced) return errorAt(where, NO_SPACE, `write ${spaced}`);
  if (/\.extraArgs$/.test(where.path) && value?.kind === 'list') {
    return errorAt(where, message, 'write `name: value` pairs, as in kubeadm v1beta3');
  }
  if (/\.extraArgs[.[]/.test(where.path) && value?.kind === 'map') {
    const gates = entriesOf(value).map(([key, each]) => `${key}=${each.kind === 'scalar' && each.source}`);
    const example = where.path.endsWith('.feature-gates') && gates.length ? gates.join() : 'key=value,key=value';
    return errorAt(where, 'must be a text, not a map', `write it as on the command line: "${example}"`);
  }
  if (/\.extraEnvs(?:\[\d+\])?$/.test(where.path))
    return errorAt(where, message, 'write a list of {name: NAME, value: VALUE}');
  const scalar = value?.kind === 'scalar' && [wanted].flat().join() === 'string' && value.value !== null;
  if (scalar && isSecret) return errorAt(where, message, 'write it in quotes');
  return errorAt(
    where,
    message,
    scalar ? `write it in quotes: ${JSON.stringify(value.source)}` : shapeHint(schema, value),
  );
}

/** Converts the notation of `kubectl taint`: `key=value:Effect`. */
function taintAsMap(text: string): string | undefined {
  const [, key, value, effect = 'NoSchedule'] = /^([\w./-]+)(?:=([\w.-]*))?(?::(\w+))?$/.exec(text) ?? [];
  return key && `{key: ${key}, ${value ? `value: ${JSON.stringify(value)}, ` : ''}effect: ${effect}}`;
}

/** How to write the map or list that a field needs. */
function shapeHint(schema: SchemaNode, value: Tree | undefined): string | undefined {
  const { type, properties, required = [], items } = schema;
  if (type === 'array') return `write a list: [${items ? exampleOf(resolveReference(items)) : '…'}]`;
  if (type !== 'object') return undefined;
  if (!properties) return 'write `name: value` pairs';
  if (value?.kind === 'scalar' && value.value === false)
    return properties['disabled'] ? 'write {disabled: true}' : 'remove the field';
  const fields = Object.keys(properties).join(', ');
  return required.length
    ? `write ${exampleOf(schema)}; its fields are ${fields}`
    : `write {} for the defaults, or set its fields: ${fields}`;
}

/** The required fields of a map, each with its first allowed value. */
function exampleOf({ properties = {}, required = [], enum: allowed }: SchemaNode): string {
  const fields = required.map((name) => `${name}: ${exampleOf(resolveReference(properties[name] ?? {}))}`);
  return fields.length ? `{${fields.join(', ')}}` : String(allowed?.[0] ?? '…');
}

/** Splits ajv's JSON pointer; the tree decides whether `0` is an index or a key. */
function segmentsOf(instancePath: string, tree: Tree): readonly Segment[] {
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

import { BootstrapError, type Origin, placedError } from '../../util/errors.ts';
import { bytesInWords, quote } from '../../util/text.ts';
import { readYaml } from '../read/read-yaml.ts';
import { segmentsOf } from '../schema/validate-document.ts';
import {
  asList,
  asStrings,
  asText,
  at,
  child,
  childPath,
  copyToPath,
  entriesOf,
  itemsOf,
  mapValues,
  mergeTrees,
  type Segment,
  type Tree,
} from '../tree.ts';
import type { ProfileText } from './find.ts';

/**
 * Reads the `values.schema.json` in which a profile declares its variables for `spec.values`, and looks up what it declares for one
 * value.
 */

/** `values.schema.json` of a profile. Its references are local, and not recursive. */
export interface ValuesSchema extends ProfileText {
  readonly profile: string;
  readonly root: Tree;
  /** The number of its JSON values, if each reference is replaced by its target. */
  readonly size: number;
}

/** The time for compiling grows with the size, and the time for checking with the expanded size. */
const LIMITS = { bytes: 256 * 1024, size: 5000, depth: 64, defaults: 200_000 } as const;

/**
 * Parses a schema.
 * @throws BootstrapError if it is not JSON, exceeds a limit, or refers to another document
 */
export function readValuesSchema(profile: string, source: ProfileText): ValuesSchema {
  const { file, text } = source;
  const start = { path: '', origin: { kind: 'profile', profile, place: { file, line: 1, column: 1 } } } as const;
  if (Buffer.byteLength(text) > LIMITS.bytes) throw placedError(start, `is larger than ${bytesInWords(LIMITS.bytes)}`);

  // JSON is YAML, whose parser reports lines
  const { documents, diagnostics } = readYaml({ file, text, origin: (place) => ({ ...start.origin, place }) });
  if (diagnostics.length) throw new BootstrapError('cluster-file', `${file} is invalid`, { diagnostics });

  const [root, second] = documents;
  if (root?.kind !== 'map' || second)
    throw placedError(start, 'is not a JSON Schema', 'write {"type": "object", "properties": {…}}');
  return { ...source, profile, root, size: expandedSize(root) };
}

/**
 * Counts the values of a schema as if each `$ref` were replaced by its target. Throws for recursion, and if a limit is exceeded.
 */
function expandedSize(root: Tree): number {
  let size = 0;
  const visit = (tree: Tree, ancestors: readonly Tree[]): void => {
    size++;
    if (size > LIMITS.size) {
      const message = `has more than ${LIMITS.size} values, counting the target of each $ref`;
      throw placedError({ path: '', origin: root.origin }, message, 'declare fewer details');
    }
    if (ancestors.length > LIMITS.depth)
      throw placedError(tree, `is nested more than ${LIMITS.depth} levels deep, counting each $ref`);

    const inner = [...ancestors, tree];
    const target = targetOf(root, tree);
    if (target && inner.includes(target))
      throw placedError(child(tree, '$ref'), 'is recursive', 'write {"type": "object"} for values of any depth');

    if (target) visit(target, inner);
    for (const item of itemsOf(tree)) visit(item, inner);
  };

  visit(root, []);
  return size;
}

const LOCAL_HINT = 'copy the definition to "$defs" in this file, and write "$ref": "#/$defs/NAME"';

/** What the `$ref` of a schema refers to; undefined if it has none. */
export function targetOf(root: Tree, schema: Tree): Tree | undefined {
  const dynamic = ['$dynamicRef', '$recursiveRef', '$async'].map((key) => child(schema, key)).find(Boolean);
  if (dynamic) throw placedError(dynamic, 'is not supported', 'remove it');

  const reference = child(schema, '$ref');
  const text = asText(reference);
  if (text === undefined) return undefined;
  // ajv decodes "%", and would then find a different target
  if (!/^#(?:\/[^%]*)?$/.test(text))
    throw placedError(
      reference,
      `${quote(text)} is not a place in this file; no other file or URL is read`,
      LOCAL_HINT,
    );

  const target = text === '#/' ? root : at(root, segmentsOf(text, root));
  if (!target) throw placedError(reference, `${quote(text)} does not exist`, LOCAL_HINT);
  return target;
}

/** A schema, and the schemas that always apply together with it. */
function partsOf(root: Tree, schema: Tree): readonly Tree[] {
  const others = [targetOf(root, schema) ?? [], asList(child(schema, 'allOf'))].flat();
  return [schema, ...others.flatMap((other) => partsOf(root, other))];
}

/** The schemas that apply to one value. */
export interface Declaration {
  readonly root: Tree;
  readonly parts: readonly Tree[];
}

export const declarationOf = ({ root }: ValuesSchema): Declaration => ({ root, parts: partsOf(root, root) });

export const keywordOf = ({ parts }: Declaration, keyword: string): Tree | undefined =>
  parts.map((part) => child(part, keyword)).find(Boolean);

export const propertiesOf = ({ parts }: Declaration): readonly string[] => [
  ...new Set(parts.flatMap((part) => entriesOf(child(part, 'properties')).map(([name]) => name))),
];

export const requiredOf = ({ parts }: Declaration): readonly string[] =>
  parts.flatMap((part) => asStrings(child(part, 'required')));

/** The declaration of a field or an item of a value. */
export function declarationIn({ root, parts }: Declaration, segment: Segment): Declaration {
  const schemaIn = (part: Tree) => {
    if (typeof segment === 'number') return child(part, 'items');
    return at(part, ['properties', segment]) ?? child(part, 'additionalProperties');
  };
  const schemas = parts.flatMap((part) => schemaIn(part) ?? []).filter(({ kind }) => kind === 'map');
  return { root, parts: schemas.flatMap((schema) => partsOf(root, schema)) };
}

/** The number of values in a tree. */
export const sizeOf = (tree: Tree | undefined): number =>
  tree ? itemsOf(tree).reduce((sum, item) => sum + sizeOf(item), 1) : 0;

/**
 * Adds the defaults of a schema to `spec.values`. A missing map is created for the defaults of its fields, unless a required field has none.
 * @throws BootstrapError if long lists would get too many defaults
 */
export function withValueDefaults(values: Tree, schema: ValuesSchema): Tree {
  let steps = 0;
  const count = (added: number) => {
    steps += added;
    if (steps > LIMITS.defaults)
      throw placedError(values, `is too large for ${schema.file}`, 'shorten its longest lists');
  };
  return complete(values, declarationOf(schema), values.path, count) ?? values;
}

/**
 * One value with its defaults, recursively.
 * @param given undefined if the value is not set; the result is then undefined too, unless defaults can create it
 * @param count is told the amount of work, and throws if the total is too large
 */
function complete(
  given: Tree | undefined,
  declaration: Declaration,
  path: string,
  count: (steps: number) => void,
): Tree | undefined {
  const [first] = declaration.parts;
  if (!first) return given;

  const fallback = keywordOf(declaration, 'default');
  const names = propertiesOf(declaration);
  count(declaration.parts.length + names.length + sizeOf(fallback));

  const value = mergeTrees(fallback && copyToPath(fallback, path), given);

  const below = (item: Tree | undefined, segment: Segment) =>
    complete(item, declarationIn(declaration, segment), childPath(path, segment), count);
  const completed = mapValues(value ?? emptyMap(path, first.origin), below);
  if (completed.kind !== 'map') return completed;

  const entries = new Map(completed.entries);
  for (const name of names.filter((each) => !entries.has(each))) {
    const added = below(undefined, name);
    if (added) entries.set(name, added);
  }
  const isComplete = entries.size > 0 && requiredOf(declaration).every((name) => entries.has(name));
  return value || isComplete ? { ...completed, entries } : undefined;
}

const emptyMap = (path: string, origin: Origin): Tree => ({ kind: 'map', path, origin, entries: new Map() });

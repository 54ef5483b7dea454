import { isSecret } from '../secrecy/secrecy.ts';
import { asBoolean, asList, at, child, entriesOf, type Segment, type Tree } from '../tree.ts';
import { targetOf, type ValuesSchema } from './values-schema.ts';

/**
 * Decides which of the user's variables in `spec.values` are secret. A profile can mark one with `writeOnly` in its JSON Schema.
 */

/**
 * Whether a template value is secret.
 * @param path below `values`
 */
export function isSecretValue(path: readonly Segment[], tree: Tree, schemas: readonly ValuesSchema[]): boolean {
  return isSecret({
    kind: 'value',
    names: path.filter((segment) => typeof segment === 'string'),
    value: tree.kind === 'scalar' ? String(tree.value) : '',
    isWriteOnly: schemas.some(({ root }) => isWriteOnly(root, root, path)),
  });
}

/**
 * Whether the value at `path`, or a map or list around it, is marked `writeOnly`. Conditions such as `if` and `oneOf` are not
 * evaluated: a mark in any branch counts.
 */
function isWriteOnly(root: Tree, schema: Tree, path: readonly Segment[]): boolean {
  if (asBoolean(child(schema, 'writeOnly'))) return true;
  if (alternativesOf(root, schema).some((other) => isWriteOnly(root, other, path))) return true;

  const [segment, ...rest] = path;
  return segment !== undefined && schemasIn(schema, segment).some((inner) => isWriteOnly(root, inner, rest));
}

const valuesIn = (map: Tree | undefined): readonly Tree[] => entriesOf(map).map(([, value]) => value);

/** The other schemas for the same value. */
const alternativesOf = (root: Tree, schema: Tree): readonly Tree[] => [
  ...[targetOf(root, schema), child(schema, 'then'), child(schema, 'else')].flatMap((each) => each ?? []),
  ...['allOf', 'anyOf', 'oneOf'].flatMap((keyword) => asList(child(schema, keyword))),
  ...['dependentSchemas', 'dependencies'].flatMap((keyword) => valuesIn(child(schema, keyword))),
];

/** The schemas for a field or an item. Patterns are not tested, because one can run for hours. */
function schemasIn(schema: Tree, segment: Segment): readonly Tree[] {
  const named = (...keywords: readonly string[]) => keywords.flatMap((keyword) => child(schema, keyword) ?? []);
  if (typeof segment === 'number') {
    const byPosition = at(schema, ['prefixItems', segment]) ?? at(schema, ['items', segment]);
    return byPosition ? [byPosition] : named('items', 'additionalItems', 'unevaluatedItems');
  }

  const declared = at(schema, ['properties', segment]);
  const others = declared ? [declared] : named('additionalProperties', 'unevaluatedProperties');
  return [...others, ...valuesIn(child(schema, 'patternProperties'))];
}

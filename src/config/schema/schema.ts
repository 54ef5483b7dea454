import { entryOf } from '../../util/json.ts';
import { groupByKey } from '../../util/text.ts';
import schema from '../cluster.schema.json' with { type: 'json' };
import { childPath, fromJson, type Segment, type Tree } from '../tree.ts';

/** Navigates `cluster.schema.json`, for code that needs to know which fields exist and what they accept. */

/** The parts of JSON Schema that this program reads directly. */
export interface SchemaNode {
  readonly $ref?: string;
  readonly type?: string | readonly string[];
  readonly format?: string;
  readonly description?: string;
  readonly properties?: Readonly<Record<string, SchemaNode>>;
  readonly required?: readonly string[];
  readonly additionalProperties?: boolean | SchemaNode;
  readonly propertyNames?: SchemaNode;
  readonly items?: SchemaNode;
  readonly minItems?: number;
  readonly enum?: readonly unknown[];
}

const root = schema as unknown as { readonly $defs: Readonly<Record<string, SchemaNode>> } & SchemaNode;

/** The JSON Schema for a cluster file whose null fields were removed. Its formats are defined in `formats.ts`. */
export const CLUSTER_SCHEMA: Readonly<Record<string, unknown>> = schema;

export function definition(name: string): SchemaNode {
  return root.$defs[name] ?? {};
}

/** Resolves a reference such as `#/$defs/node`; other keywords take precedence. */
export function resolveReference({ $ref, ...own }: SchemaNode): SchemaNode {
  return $ref === undefined ? own : { ...resolveReference(definition($ref.replace('#/$defs/', ''))), ...own };
}

/** The schema of the child `segment` of a value with schema `node`. */
export function schemaChild(node: SchemaNode, segment: Segment): SchemaNode | undefined {
  const here = resolveReference(node);
  if (typeof segment === 'number') return here.items && resolveReference(here.items);

  const otherFields = typeof here.additionalProperties === 'object' ? here.additionalProperties : undefined;
  const found = entryOf(here.properties, segment) ?? otherFields;
  return found && resolveReference(found);
}

/** The schema at a path below a value with schema `node`; undefined if the path is not allowed. */
export function schemaAt(node: SchemaNode, segments: readonly Segment[]): SchemaNode | undefined {
  return segments.reduce<SchemaNode | undefined>(
    (here, segment) => here && schemaChild(here, segment),
    resolveReference(node),
  );
}

/** Yields every scalar and key that has a format in the schema. */
export function* formattedScalars(
  tree: Tree,
  node: SchemaNode,
): Generator<{ readonly tree: Tree & { kind: 'scalar' }; readonly format: string }> {
  const here = resolveReference(node);
  if (tree.kind === 'scalar') {
    if (here.format && tree.value !== null) yield { tree, format: here.format };
    return;
  }

  const children: Iterable<readonly [Segment, Tree]> = tree.kind === 'map' ? tree.entries : tree.items.entries();
  for (const [segment, value] of children) {
    if (here.propertyNames && tree.kind === 'map') {
      const key = fromJson(segment, value.path, tree.keys?.get(String(segment)) ?? value.origin);
      yield* formattedScalars(key, here.propertyNames);
    }

    const below = schemaChild(here, segment);
    if (below) yield* formattedScalars(value, below);
  }
}

/**
 * The paths of the fields with this name, with `[]` for list items. Only the shortest ones: `spec.etcd.local.dataDir`, but not its
 * override for a single node.
 */
export function fieldPaths(name: string): readonly string[] {
  pathsByName ??= shortestPaths();
  return pathsByName.get(name) ?? [];
}

let pathsByName: ReadonlyMap<string, readonly string[]> | undefined;

const MAX_DEPTH = 8;

/** Searches the schema level by level, so the first paths found for a name are the shortest. */
function shortestPaths(): ReadonlyMap<string, readonly string[]> {
  const found = new Map<string, readonly string[]>();
  let level: readonly (readonly [path: string, node: SchemaNode])[] = [['', root]];
  for (let depth = 0; depth < MAX_DEPTH; depth++) {
    // top-level fields, such as `spec` and `kind`, are left out
    const nested = level.map(([path]) => path).filter((path) => path.includes('.'));
    const byName = groupByKey(nested.map((path) => [path.slice(path.lastIndexOf('.') + 1), path]));
    for (const [name, paths] of byName) if (!found.has(name)) found.set(name, paths);

    level = level.flatMap(([path, node]) => {
      const { properties = {}, items } = resolveReference(node);
      const fields = Object.entries(properties).map(([key, field]) => [childPath(path, key), field] as const);
      return items ? [[`${path}[]`, items] as const] : fields;
    });
  }
  return found;
}

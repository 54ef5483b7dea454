import type { Diagnostic } from '../../util/errors.ts';
import { child, mapValues, type Tree } from '../tree.ts';
import { CLUSTER_SCHEMA, type SchemaNode, schemaChild } from './schema.ts';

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

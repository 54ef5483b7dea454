import { LIST_FORMS } from '../tree.ts';
import { CLUSTER_SCHEMA, type SchemaNode } from './schema.ts';

/** Derives a schema for editors from `cluster.schema.json`, so that they can complete and check the user's cluster file. */

/** The name of the schema file, which is stored next to the cluster file. */
export const SCHEMA_FILE = 'cluster.schema.json';

/** Read by yaml-language-server (VS Code, Neovim, Helix, Zed) and by JetBrains' editors. */
export const SCHEMA_LINE = `yaml-language-server: $schema=${SCHEMA_FILE}`;

/** The comment at the beginning of a new cluster file. */
export const FILE_HEAD = [
  SCHEMA_LINE,
  'Cluster file of `bootstrap`. `bootstrap explain spec.FIELD` describes a field.',
];

const OCTET = '(25[0-5]|2[0-4]\\d|1\\d\\d|[1-9]?\\d)';

/** Patterns that replace our formats. All formats are removed: editors do not know them, or mistake them for those of JSON Schema. */
const PATTERNS: Readonly<Record<string, object>> = {
  ip: {
    pattern: `^${OCTET}(\\.${OCTET}){3}$|^[\\da-fA-F]*:[\\da-fA-F:.]+$`,
    patternErrorMessage: 'Not an IP address.',
  },
};

interface FullNode extends SchemaNode {
  readonly $defs?: Readonly<Record<string, SchemaNode>>;
  readonly propertyNames?: SchemaNode;
}

/** The JSON Schema of the cluster file as users write it: it accepts every valid file. */
export const editorSchemaText = (): string => JSON.stringify(forEditors(CLUSTER_SCHEMA), null, 2);

/**
 * Converts one node of the schema, recursively.
 * @param isOptional also allow null, because `field:` without a value means the default
 */
function forEditors({ format = '', ...node }: FullNode, isOptional = false): object {
  const { $defs, properties, additionalProperties, propertyNames, items, required = [], type } = node;
  const result: Record<string, unknown> = { ...node, ...PATTERNS[format] };

  if (isOptional && type) result['type'] = [...new Set([type, 'null'].flat())];
  if (isOptional && node.enum) result['enum'] = [...node.enum, null];

  if (properties) result['properties'] = fieldsForEditors(properties, required);
  if (typeof additionalProperties === 'object') result['additionalProperties'] = forEditors(additionalProperties, true);
  if (propertyNames) result['propertyNames'] = forEditors(propertyNames);
  if (items) Object.assign(result, listForEditors(type, items, isOptional));
  if ($defs) result['$defs'] = fieldsForEditors($defs, []);
  return result;
}

function fieldsForEditors(fields: Readonly<Record<string, SchemaNode>>, required: readonly string[]): object {
  return Object.fromEntries(
    Object.entries(fields).map(([key, field]) => [key, forEditors(field, !required.includes(key))]),
  );
}

/** A list can also be written as `{append: […]}` or `{replace: […]}`. */
function listForEditors(type: SchemaNode['type'], items: SchemaNode, isOptional: boolean): object {
  return {
    items: forEditors(items),
    type: [...new Set([type, 'object', isOptional ? 'null' : []].flat())],
    properties: Object.fromEntries(LIST_FORMS.map((form) => [form, { type: 'array', items: forEditors(items) }])),
    additionalProperties: false,
    minProperties: 1,
    maxProperties: 1,
  };
}

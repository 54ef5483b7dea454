import { stringify } from 'yaml';
import { FIELD_CHANGES } from '../../src/config/field-changes.ts';
import type { FieldChange } from '../../src/config/fields.ts';
import { withDefaults } from '../../src/config/merge/defaults.ts';
import { CLUSTER_SCHEMA, definition, resolveReference, type SchemaNode } from '../../src/config/schema/schema.ts';
import { at, fromJson, type MapTree, toJson } from '../../src/config/tree.ts';
import { plainText } from '../../src/util/advice.ts';

interface Field extends SchemaNode {
  readonly const?: string;
  readonly required?: readonly string[];
}

const HEAD = `# Fields of the cluster file

<!-- Generated from cluster.schema.json and fields.ts in src/config. Do not edit: see CONTRIBUTING.md. -->

The tables omit the prefix \`spec.\`. A "required" field must be set whenever its parent is. Paths of local files are relative to the
[cluster file](../guides/cluster-file.md).

The list below each table describes what a change does to a running cluster. Nothing restarts unless the list says so. A field without an entry
behaves like its parent, or like the cluster-wide field that it overrides.

\`bootstrap explain spec.FIELD\` shows a field's value in your cluster. If a change is rejected, it also shows why, and what to do instead.
`;

const SPEC = definition('spec').properties ?? {};
const DEFAULT_SENTENCE = /Default: (.*?)\.(?: |$)/;
const RELATIVE_SENTENCE = / (?:The|A) path is relative to the cluster file\./;

/** Sections that repeat fields of other sections, and so are described last. */
const NESTING = ['nodes', 'nodeGroups', 'networking'];

/** The first path with each schema. */
type Described = Map<string, string>;

/** With the optional blocks whose fields have defaults. */
const DEFAULTS = withDefaults(
  fromJson({ networking: { plugin: 'flannel' }, encryption: {}, etcd: { backup: {} } }, 'spec', {
    kind: 'default',
    rule: '',
  }) as MapTree,
);

/** The text of docs/reference/fields.md. */
export const fieldReference = (): string => plainText(describeFields());

function describeFields(): string {
  const { spec: _, ...others } = (CLUSTER_SCHEMA as Field).properties ?? {};
  const described: Described = new Map();
  const top = Object.entries(others).flatMap(([name, field]) => rows(name, field, name !== 'metadata', described));
  const tables = Object.entries(SPEC)
    .sort(([a], [b]) => Number(NESTING.includes(a)) - Number(NESTING.includes(b)))
    .map(([name, field]) => [name, rows(name, field, false, described)] as const);
  const tableOf = new Map(tables);
  const sections = Object.keys(SPEC).map((name) => section(`spec.${name}`, tableOf.get(name) ?? []));
  return [HEAD, section('metadata', top, Object.keys(others)), ...sections].join('\n');
}

function section(path: string, table: readonly string[], roots = [path]): string {
  const changes = Object.entries(FIELD_CHANGES).filter(([field]) =>
    roots.some((root) => `${field.replace('[]', '')}.`.startsWith(`${root}.`)),
  );

  // fields with the same effect share an entry
  const fieldsWith = new Map<string, readonly string[]>();
  for (const [field, change] of changes) {
    const text = effect(change);
    fieldsWith.set(text, [...(fieldsWith.get(text) ?? []), `\`${field.replace(/\[\]$/, '')}\``]);
  }
  const effects = changes.some(([, change]) => effect(change))
    ? [...fieldsWith].map(([text, fields]) => `- ${fields.join(', ')}: ${text || 'Nothing restarts.'}\n`)
    : [];

  const head = `## ${path}\n\n| Field | Type | Default | Description |\n|---|---|---|---|`;
  return [head, ...table, '', ...(effects.length ? [effects.join('')] : [])].join('\n');
}

/** A row for the field, and for each field below it. A field that repeats another one only refers to it. */
function rows(path: string, schema: SchemaNode, isRequired: boolean, described: Described): readonly string[] {
  const field: Field = resolveReference(schema);
  const row = (description: string) => {
    const cells = [`\`${path}\``, typeOf(field), isRequired ? 'required' : defaultOf(path, field), description];
    return `|${cells.map((cell) => ` ${cell}`.trimEnd().replace(/[|*]/g, '\\$&')).join(' |')} |`;
  };
  const [, name = ''] = /^(?:nodes\[\]|nodeGroups\.NAME)\.(\w+)$/.exec(path) ?? [];
  if (field.properties !== undefined && name in SPEC) {
    const owner = path.startsWith('nodes[]') ? 'this node' : 'the nodes of this group';
    return [row(`[${schema.description ?? `Overrides spec.${name} for ${owner}.`}](#spec${name.toLowerCase()})`)];
  }
  const first = described.get(JSON.stringify(field));
  if (first) return [row(`Like [\`${first}\`](#spec${first.replace(/\W.*/, '').toLowerCase()}).`)];
  described.set(JSON.stringify(field), path);
  const description = (field.description ?? '').replace(DEFAULT_SENTENCE, '').replace(RELATIVE_SENTENCE, '');
  return [row(description.trim()), ...rowsBelow(path, field, described)];
}

function rowsBelow(
  path: string,
  { items, additionalProperties, properties = {}, required = [] }: Field,
  described: Described,
): readonly string[] {
  if (items) return rowsBelow(`${path}[]`, resolveReference(items), described);
  if (typeof additionalProperties === 'object')
    return rowsBelow(`${path}.NAME`, resolveReference(additionalProperties), described);
  return Object.entries(properties).flatMap(([name, field]) =>
    rows(`${path}.${name}`, field, required.includes(name), described),
  );
}

function typeOf(field: Field): string {
  const values = field.const === undefined ? field.enum : [field.const];
  if (values) return values.map((value) => `\`${value || '""'}\``).join(', ');
  const list = field.items ? `list of ${typeOf(resolveReference(field.items))}s` : 'list';
  return [field.type]
    .flat()
    .map((type) => (type === 'array' ? list : type === 'object' ? 'map' : type))
    .join(' or ');
}

/** The value that the program fills in, and the description's words if they say more. */
function defaultOf(path: string, { description = '' }: Field): string {
  const [, words = ''] = DEFAULT_SENTENCE.exec(description) ?? [];
  const tree = at(DEFAULTS, path.split('.'));
  if (tree?.origin.kind !== 'default' || !tree.origin.rule || tree.kind === 'map') return words;
  const value = stringify(toJson(tree), { collectionStyle: 'flow', flowCollectionPadding: false }).trim();
  if (words.startsWith(value)) return `\`${value}\`${words.slice(value.length)}`;
  return words ? `\`${value}\` (${words})` : `\`${value}\``;
}

/** Empty if a change has no effect on a running cluster. */
function effect(change: FieldChange): string {
  const { refused } = change;
  if (!refused) return allowedEffect(change);
  if (refused.when === undefined) return `\`apply\` **rejects** every change. ${sentence(refused.message)}`;
  return `${allowedEffect(change)} A change is **rejected** if ${refused.when}.`.trim();
}

function allowedEffect({ restarts, only, note }: FieldChange): string {
  if (!restarts.length) return note ? sentence(note.replace(/^however, /i, '')) : '';
  const names = restarts.map((name) => (name === 'kubelet' || name === 'load balancer' ? `the ${name}` : name));
  const list = [names.slice(0, -1).join(', '), ...names.slice(-1)].filter(Boolean).join(' and ');
  const restarted = only?.startsWith('the components ')
    ? `A change restarts only ${only}.`
    : `A change restarts ${list}${only ? `${names.length > 1 ? ', but' : ''} only ${only}` : ''}.`;
  return note ? `${restarted} ${sentence(note)}` : restarted;
}

/** Adds a period and a capital letter. The names of programs stay in lower case. */
function sentence(text: string): string {
  const startsWithName = /^(?:bootstrap|etcd|containerd|kube-)/.test(text);
  return `${startsWithName ? text : text.replace(/^./, (letter) => letter.toUpperCase())}.`;
}

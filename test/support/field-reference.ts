import { stringify } from 'yaml';
import { withDefaults } from '../../src/config/defaults.ts';
import { FIELD_CHANGES, type FieldChange, insteadLines } from '../../src/config/field-changes.ts';
import { CLUSTER_SCHEMA, definition, resolveReference, type SchemaNode } from '../../src/config/schema.ts';
import { at, fromJson, type MapTree, toJson } from '../../src/config/tree.ts';

interface Field extends SchemaNode {
  readonly const?: string;
  readonly required?: readonly string[];
}

const HEAD = `# Fields of the cluster file

<!-- Generated from cluster.schema.json, defaults.ts and field-changes.ts in src/config. Do not edit: see CONTRIBUTING.md. -->

The page [Cluster file](../guides/cluster-file.md) explains how defaults, profiles and your own values are merged. To see the value that a field has in
your cluster, run \`bootstrap explain spec.FIELD\`.

The tables omit the \`spec.\` prefix of field names. If the Default column shows "required", you must set that field whenever you set its
parent. The "cluster directory" is the directory that contains the cluster file.

Each "Effect of a change" list describes what happens when you apply a change to a running cluster. If a nested field is not listed, see its
parent field. For a per-node field such as \`spec.nodes[].kubelet\`, see the cluster-wide field, \`spec.kubelet\`.
Components restart [one node at a time](../guides/apply.md#how-it-is-carried-out).
`;

const SPEC = definition('spec').properties ?? {};
const DEFAULT_SENTENCE = /Default: (.*?)\.(?: |$)/;

/** With the optional blocks whose fields have defaults. */
const DEFAULTS = withDefaults(
  fromJson({ networking: { plugin: 'flannel' }, encryption: {}, etcd: { backup: {} } }, 'spec', {
    kind: 'default',
    rule: '',
  }) as MapTree,
);

/** The text of docs/reference/fields.md. */
export function fieldReference(): string {
  const { spec: _, ...others } = (CLUSTER_SCHEMA as Field).properties ?? {};
  const sections = [
    ...Object.entries(others).map(([name, field]) => section(name, rows(name, field, name !== 'metadata'))),
    ...Object.entries(SPEC).map(([name, field]) => section(`spec.${name}`, rows(name, field, false))),
  ];
  return [HEAD, ...sections].join('\n');
}

function section(path: string, table: readonly string[]): string {
  const changes = Object.entries(FIELD_CHANGES).filter(([field]) =>
    `${field.replace('[]', '')}.`.startsWith(`${path}.`),
  );
  return [
    `## ${path}\n`,
    '| Field | Type | Default | Description |\n|---|---|---|---|',
    ...table,
    '\nEffect of a change:\n',
    ...changes.map(([field, change]) => `- \`${field.replace(/\[\]$/, '')}\`: ${effect(change)}`),
    '',
  ].join('\n');
}

/** A row for the field, and for each field below it. */
function rows(path: string, schema: SchemaNode, isRequired: boolean): readonly string[] {
  const field: Field = resolveReference(schema);
  const [, name = ''] = /^(?:nodes\[\]|nodeGroups\.NAME)\.(\w+)$/.exec(path) ?? [];
  const isOverride = field.properties !== undefined && name in SPEC;
  const owner = path.startsWith('nodes[]') ? 'this node' : 'the nodes of this group';
  const description = isOverride
    ? `[${schema.description ?? `Overrides spec.${name} for ${owner}.`}](#spec${name.toLowerCase()})`
    : (field.description ?? '').replace(DEFAULT_SENTENCE, '').trim();
  const cells = [`\`${path}\``, typeOf(field), isRequired ? 'required' : defaultOf(path, field), description];
  const row = `|${cells.map((cell) => ` ${cell}`.trimEnd().replace(/[|*]/g, '\\$&')).join(' |')} |`;
  return isOverride ? [row] : [row, ...rowsBelow(path, field)];
}

function rowsBelow(
  path: string,
  { items, additionalProperties, properties = {}, required = [] }: Field,
): readonly string[] {
  if (items) return rowsBelow(`${path}[]`, resolveReference(items));
  if (typeof additionalProperties === 'object')
    return rowsBelow(`${path}.NAME`, resolveReference(additionalProperties));
  return Object.entries(properties).flatMap(([name, field]) => rows(`${path}.${name}`, field, required.includes(name)));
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

/** The usual effect comes first. A rejection follows as a nested list: the condition, the reason and the alternative. */
function effect(change: FieldChange): string {
  const { refused } = change;
  if (!refused) return allowedEffect(change);
  const steps = insteadLines(refused.instead.map(sentence));
  return [
    ...(refused.when === undefined
      ? ['`bootstrap apply` **rejects** every change to this field.']
      : [allowedEffect(change), `The change is **rejected** if ${refused.when}.`]),
    `Reason: ${sentence(refused.why)}`,
    `What to do:${steps.length > 1 ? '\n    ' : ' '}${steps.join('\n    ')}`,
  ].join('\n  - ');
}

function allowedEffect({ restarts, only, note }: FieldChange): string {
  // `restarts` does not list network plugins, so the note reports their restart
  if (!restarts.length && note?.startsWith('a change restarts ')) return sentence(note);
  const names = restarts.map((name) => (name === 'kubelet' || name === 'load balancer' ? `the ${name}` : name));
  const list = [names.slice(0, -1).join(', '), ...names.slice(-1)].filter(Boolean).join(' and ');
  const restarted = only?.startsWith('the components ')
    ? `A change restarts only ${only}. The components that can restart are ${list}.`
    : `A change restarts ${list || 'no components'}${only ? `${names.length > 1 ? ', but' : ''} only ${only}` : ''}.`;
  return note ? `${restarted} ${sentence(note)}` : restarted;
}

/** Adds a period and a capital letter. The names of programs stay in lower case. */
function sentence(text: string): string {
  const startsWithName = /^(?:bootstrap|etcd|containerd|kube-)/.test(text);
  return `${startsWithName ? text : text.replace(/^./, (letter) => letter.toUpperCase())}.`;
}

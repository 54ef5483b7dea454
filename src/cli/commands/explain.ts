import { allNodes, type Cluster } from '../../config/cluster.ts';
import { lineWithoutSecrets } from '../../config/edit/hide-secrets.ts';
import { changeClass, fieldChange, insteadLines } from '../../config/field-changes.ts';
import type { FieldChange } from '../../config/fields.ts';
import { isTemplateValue, withCompleteLists } from '../../config/merge/layers.ts';
import { parsePath } from '../../config/merge/set-option.ts';
import { declarationIn, declarationOf, keywordOf } from '../../config/profiles/values-schema.ts';
import { CLUSTER_SCHEMA, type SchemaNode, schemaAt } from '../../config/schema/schema.ts';
import { isHidden } from '../../config/secrecy/secrecy.ts';
import { withHiddenSecrets } from '../../config/secrets.ts';
import { asText, at, itemsOf, type Segment, type Tree, toJson } from '../../config/tree.ts';
import { load } from '../../directory/load/load-cluster.ts';
import { prepareRendering } from '../../directory/load/templates.ts';
import { usersOfValue } from '../../directory/load/value-users.ts';
import { nodeNamed } from '../../directory/select-nodes.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { COMPONENTS } from '../../kubernetes/component.ts';
import { openPkiStore } from '../../pki/store.ts';
import {
  explainFlag,
  explainKubeletField,
  type FlagExplanation,
  type KubeletFieldExplanation,
} from '../../render/explain.ts';
import { KUBELET_CONFIG } from '../../render/layout.ts';
import { readAdvice, suggest } from '../../util/advice.ts';
import { BootstrapError, describeOrigin, type Located, type Origin } from '../../util/errors.ts';
import type { Json, JsonMap } from '../../util/json.ts';
import { HIDDEN } from '../../util/known-secrets.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { didYouMean } from '../../util/text.ts';
import type { CommonOptions } from '../command-parts.ts';
import { processIo } from '../io.ts';
import { wrap } from '../output/format.ts';
import { workspaceFor } from '../workspace.ts';
import { search } from './explain-search.ts';

interface Explanation {
  readonly data: JsonMap;
  readonly lines: readonly string[];
}

/** `explain spec.…` for a field, `explain WORD` to search, `explain NODE COMPONENT --FLAG` for a rendered flag. */
export async function explain(options: CommonOptions, ...args: readonly string[]): Promise<number> {
  const workspace = workspaceFor(options);
  const [first = ''] = args;
  const { data, lines } =
    args.length === 1 ? await explainOne(workspace, options, first) : await explainRendered(workspace, options, args);
  processIo(options).result(data, () => lines);
  return 0;
}

/** Where a value is set, as text: `cluster.yaml:12:5`, `profile small, profiles/small.yaml:9:5`, `default: kubeadm's default`. */
export function words(origin: Origin): string {
  if (origin.kind === 'profile') return `profile ${origin.profile}, ${describeOrigin(origin)}`;
  return origin.kind === 'default' ? `default: ${origin.rule}` : describeOrigin(origin);
}

/** For a line of a profile's template, the settings that it uses. */
const usesOf = (origin: Origin): readonly Located[] => (origin.kind === 'profile' ? (origin.uses ?? []) : []);

function sourceData({ path, origin }: Located): JsonMap {
  const uses = usesOf(origin).map(sourceData);
  return { path, source: words(origin), ...(uses.length > 0 && { uses }) };
}

const useLines = (origin: Origin): readonly string[] =>
  usesOf(origin).map((use) => `    uses ${use.path}: ${words(use.origin)}`);

const shown = (value: Json): string => (typeof value === 'string' ? value : JSON.stringify(value));

const schemaOf = (path: readonly Segment[]) => schemaAt(CLUSTER_SCHEMA as SchemaNode, path);

/** A single argument: searches for a plain word, and otherwise, or if nothing matches, explains it as the path of a field. */
async function explainOne(workspace: Workspace, options: CommonOptions, text: string): Promise<Explanation> {
  const isWord = /^[\w-]{2,}$/.test(text) && !schemaOf([text]);
  const matches = isWord ? await search(workspace, options, text) : [];
  const [first] = matches;
  if (!first) return explainField(workspace, options, text);

  const lines = matches.map(({ path, set }) => (set ? `${path}  (set)` : path));
  processIo(options).note(`to see one of them, run ${suggest(`bootstrap explain ${shellQuoted(first.path)}`)}`);
  return { data: { search: text, matches }, lines };
}

async function explainField(workspace: Workspace, options: CommonOptions, path: string): Promise<Explanation> {
  const segments = parsePath(path);
  checkKnown(segments, path);
  const { cluster } = load(workspace, options);
  const [top, ...specPath] = segments;
  if (top !== 'spec')
    throw new BootstrapError('usage', `${path}: only fields below "spec" can be explained`, {
      hint: 'for example spec.networking.serviceSubnet',
    });

  const { data, lines } = await explainValue(workspace, cluster, path, specPath);
  const change = fieldChange(segments)?.change;
  if (!change) return { data, lines };

  const ofValue = isTemplateValue(path) ? explainUsers(workspace, cluster, specPath) : undefined;
  const { columns } = processIo(options);
  const sentences = (ofValue?.effects ?? changeSentences(change)).flatMap((text) => {
    // `changeSentences` indents the steps of an alternative
    const isStep = text.startsWith(' ');
    const indent = isStep ? { first: 6, others: 9 } : { first: 4, others: 6 };
    return wrap(text.trimStart(), columns, ' '.repeat(indent.first), indent.others);
  });
  return {
    data: { ...data, ...ofValue?.data, change: { class: changeClass(change), ...change } },
    lines: [...lines, ...(ofValue?.lines ?? []), '  If you change it on a running cluster:', ...sentences],
  };
}

/**
 * For an entry of `spec.values`, which only templates read: the template lines that use it, the fields of the cluster file that
 * these lines set, and the effects of changing it.
 */
function explainUsers(workspace: Workspace, cluster: Cluster, specPath: readonly Segment[]) {
  const name = specPath.slice(specPath.indexOf('values')).join('.');
  const { lines, fields } = usersOfValue(workspace, cluster, name);

  const effects = fields.flatMap((field) => {
    const change = fieldChange(parsePath(field))?.change;
    return change ? `for ${field}, ${changeSentences(change)[0]}` : [];
  });
  // whether only the profiles' templates for the cluster file use it, so that `effects` is complete
  const isOnlyInFields = lines.every((line) =>
    cluster.layers.some(({ template }) => line.startsWith(`${template?.file}:`)),
  );
  if (!lines.length) effects.push('nothing restarts, because no template uses it');
  else if (!isOnlyInFields || !effects.length)
    effects.push(
      `only the programs that read the results of these templates restart; ${suggest('bootstrap plan')} lists them`,
    );

  return { data: { usedIn: lines, sets: fields }, lines: lines.map((line) => `  used in ${line}`), effects };
}

/**
 * The description of a field in the schema. For an entry of `spec.values`, that is the schema of the last profile that has one.
 */
function descriptionOf({ layers }: Cluster, specPath: readonly Segment[]): string {
  const isValue = specPath[0] === 'values' && specPath.length > 1;
  if (!isValue) return schemaOf(['spec', ...specPath])?.description ?? '';

  const declarations = layers.flatMap(({ schema }) =>
    schema ? specPath.slice(1).reduce(declarationIn, declarationOf(schema)) : [],
  );
  return declarations.map((each) => asText(keywordOf(each, 'description'))).findLast(Boolean) ?? '';
}

async function explainValue(workspace: Workspace, cluster: Cluster, path: string, specPath: readonly Segment[]) {
  const tree = at(withCompleteLists(withHiddenSecrets(cluster.spec, cluster)), specPath);
  const description = descriptionOf(cluster, specPath);
  const descriptionLines = description ? [`  ${readAdvice(description)}`] : [];

  if (!tree) {
    const isKubeletField = specPath[0] === 'kubelet' && specPath[1] === 'config' && specPath.length > 2;
    const unsetText = isKubeletField
      ? await kubeletDefault(workspace, cluster, path, specPath.slice(2))
      : 'is not set, and has no default';
    return { data: { path, set: false, description }, lines: [`${path} ${unsetText}`, ...descriptionLines] };
  }

  const leaves = leavesOf(tree);
  const value = toJson(tree);
  const data = { path, set: true, value, description, from: leaves.map(sourceData) };
  const linesOf = (name: string, leaf: Tree, { origin }: Tree) => [
    `${name} = ${shown(toJson(leaf))}`,
    `  ${words(origin)}`,
    ...useLines(origin),
  ];
  if (tree.kind !== 'scalar' && leaves.length > 1)
    return { data, lines: leaves.flatMap((leaf) => linesOf(leaf.path, leaf, leaf)) };
  return { data, lines: [...linesOf(path, tree, leaves[0] ?? tree), ...descriptionLines] };
}

/** The value of a KubeletConfiguration field that the cluster file does not set. */
async function kubeletDefault(workspace: Workspace, unfilled: Cluster, path: string, field: readonly Segment[]) {
  const { cluster, context } = await prepareRendering(workspace, unfilled);
  const [node] = allNodes(cluster);
  if (!node) return 'is not set';

  const { value, origin } = explainKubeletField(cluster, node, context, field);
  if (origin.kind === 'unknown') {
    throw new BootstrapError('usage', `${path}: ${origin.message}`, origin.hint ? { hint: origin.hint } : {});
  }
  if (value === undefined) return 'is not set; the kubelet uses its default';
  return `is not set; the kubelet gets ${shown(value)} from ${KUBELET_CONFIG_TEMPLATE}`;
}

function leavesOf(tree: Tree): readonly Tree[] {
  const children = itemsOf(tree);
  return children.length ? children.flatMap(leavesOf) : [tree];
}

/** Rejects fields that no cluster file can have. */
function checkKnown(segments: readonly Segment[], path: string): void {
  for (const [i, segment] of segments.entries()) {
    const parent = schemaOf(segments.slice(0, i));
    // fields such as `config` may contain anything
    if (!parent?.properties || schemaOf(segments.slice(0, i + 1))) continue;
    const known = Object.keys(parent.properties);
    throw new BootstrapError('usage', `${path}: unknown field ${JSON.stringify(segment)}`, {
      hint: didYouMean(String(segment), known) ?? `fields here: ${known.join(', ')}`,
    });
  }
}

async function explainRendered(workspace: Workspace, options: CommonOptions, what: readonly string[]) {
  const [nodeName = '', componentName = '', flagText] = what;
  const { cluster, context } = await prepareRendering(workspace, load(workspace, options).cluster);
  const node = nodeNamed(cluster, nodeName);

  const component = COMPONENTS.find((each) => each === componentName);
  if (!component) {
    throw new BootstrapError('usage', `unknown component ${JSON.stringify(componentName)}`, {
      hint: didYouMean(componentName, COMPONENTS) ?? `components: ${COMPONENTS.join(', ')}`,
    });
  }
  if (node.role === 'worker' && component !== 'kubelet') {
    throw new BootstrapError('usage', `${node.name} is a worker and does not run ${component}`, {
      hint: `run ${suggest(`bootstrap explain ${node.name} kubelet --config`)} for its kubelet`,
    });
  }
  if (flagText === undefined || what.length > 3) {
    throw new BootstrapError('usage', 'specify a node, a component and one flag', {
      hint: `for example: ${suggest(`bootstrap explain ${node.name} ${component} --v`)}`,
    });
  }

  // The flags of the controller-manager depend on whether it gets the cluster CA key. Only an external CA lacks the key:
  // a CA that does not exist yet will be created with one.
  const store = openPkiStore(workspace.dir);
  const hasCaKey = store.read('ca.crt') === undefined || store.read('ca.key') !== undefined;
  const flag = flagText.replace(/^--?/, '').replace(/=.*$/, '');
  const found = explainFlag(cluster, node, component, flag, context, hasCaKey);
  if (found.origin.kind === 'unknown') {
    const { hint } = found.origin;
    const what = `${component} ${cluster.version.text} has no flag --${flag}`;
    throw new BootstrapError('usage', what, hint ? { hint } : {});
  }
  const hide = (value: string) =>
    isHidden({ kind: 'setting', name: flag, value }) ? HIDDEN : lineWithoutSecrets(value);
  return flagExplanation(node.name, { ...found, values: found.values.map(hide) });
}

function flagExplanation(node: string, found: FlagExplanation): Explanation {
  const { component, flag, values, origin, template } = found;
  const line = template && `${template.file}:${template.line}`;
  const isField = origin.kind === 'field';
  const { places, reason } = whyFlag({ origin, template });

  return {
    data: {
      node,
      component,
      flag,
      values,
      from: origin.kind,
      ...(isField && { field: origin.field, value: origin.value ?? null }),
      ...(line && { template: line }),
      sources: places.map(sourceData),
    },
    lines: [
      ...valueLines(found),
      `  ${reason}`,
      ...places.flatMap((at) => [`  ${at.path}: ${words(at.origin)}`, ...useLines(at.origin)]),
    ],
  };
}

function valueLines({ component, flag, values, origin }: FlagExplanation): readonly string[] {
  if (values.length) return values.map((value) => `--${flag}=${value}`);
  if (origin.kind === 'field')
    return [`--${flag} is not set: ${origin.field} in ${KUBELET_CONFIG} is ${shown(origin.value ?? null)}`];
  return [`--${flag} is not set; ${component} uses its default`];
}

/** The reason for the value of a flag, and the places where it is set. */
export function whyFlag({ origin, template }: Pick<FlagExplanation, 'origin' | 'template'>) {
  return origin.kind === 'field' ? reasonOf(origin.origin, undefined) : reasonOf(origin, template);
}

function reasonOf(
  origin: FlagExplanation['origin'] | KubeletFieldExplanation['origin'],
  template: FlagExplanation['template'],
): { readonly reason: string; readonly places: readonly Located[] } {
  const line = template ? `${template.file}:${template.line}` : KUBELET_CONFIG_TEMPLATE;
  switch (origin.kind) {
    case 'template':
      return { reason: `default, ${line}`, places: template?.from ?? [] };
    case 'user':
      return { reason: SET_BY[origin.at.origin.kind], places: [origin.at] };
    case 'patch':
      return { reason: 'set by a patch', places: [origin.at] };
    case 'removed':
      return { reason: `the default (${line}) was removed`, places: [origin.at] };
    default:
      return template
        ? { reason: `${line} sets it only in other clusters`, places: template.from }
        : { reason: 'not set in the cluster file, a profile or a default', places: [] };
  }
}

const SET_BY: Readonly<Record<Origin['kind'], string>> = {
  file: 'set in the cluster file',
  profile: 'set by a profile',
  option: 'set on the command line',
  default: 'a default of the cluster file',
};

const KUBELET_CONFIG_TEMPLATE = 'templates/kubelet/config.yaml.hbs';

/** The effect of changing a field, one sentence per line: restarts, and alternatives if the change is rejected. */
function changeSentences(change: FieldChange): readonly string[] {
  const { note, refused } = change;
  const isAlwaysRejected = refused && refused.when === undefined;

  const sentences: string[] = [];
  if (!isAlwaysRejected) sentences.push(restartSentence(change));
  if (note !== undefined) sentences.push(note);
  if (refused)
    sentences.push(
      isAlwaysRejected ? `rejected: ${refused.message}` : `rejected if ${refused.when}: ${refused.message}`,
    );

  const instead = insteadLines(refused?.instead ?? []);
  if (instead.length === 1) sentences.push(`instead: ${instead[0]}`);
  if (instead.length > 1) sentences.push('instead:', ...instead.map((step) => `  ${step}`));
  return sentences;
}

function restartSentence({ restarts, only }: FieldChange): string {
  if (!restarts.length) return 'nothing restarts';

  const what =
    restarts.length === 1
      ? `${restarts[0]} restarts`
      : `${restarts.slice(0, -1).join(', ')} and ${restarts.at(-1)} restart`;
  const sentence = `${what}, one node at a time`;
  return only === undefined ? sentence : `${sentence}: only ${only}`;
}

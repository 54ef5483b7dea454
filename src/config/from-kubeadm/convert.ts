import { Document, isNode, isScalar, visit } from 'yaml';
import { plainText, suggest } from '../../util/advice.ts';
import { describeOrigin, errorAt, type Located, warningAt } from '../../util/errors.ts';
import { API_VERSION, type ApiVersion, OLD_API_VERSION } from '../api-version.ts';
import { clusterFileError } from '../load.ts';
import { withoutNewProtections } from '../merge/protected-flags.ts';
import { applySet, parsePath, parseSet, withSets } from '../merge/set-option.ts';
import { wordAsText } from '../read/read-yaml.ts';
import { FILE_HEAD } from '../schema/editor-schema.ts';
import { CLUSTER_SCHEMA, definition, resolveReference, type SchemaNode, schemaChild } from '../schema/schema.ts';
import { asText, at, childPath, fromJson, mapValues, setAt, type Tree, toJson } from '../tree.ts';
import { readConfigMaps, type Source } from './config-maps.ts';
import { type KubeadmOptions, type PlacedValue, resolveDocuments } from './documents.ts';
import { type KubeadmDocuments, sortDocuments } from './read-documents.ts';
import { type Conversion, type NotCarried, withoutValue } from './sort-fields.ts';

/**
 * The entry point of this folder, for `bootstrap init --from-kubeadm`. A field is "carried over" if the new cluster file gets its value.
 */

/** The kubeadm configuration: one or more YAML documents, and its file name for messages. */
export interface KubeadmInput extends Source, KubeadmOptions {
  /** More files with documents of the same configuration. */
  readonly others?: readonly Source[];
  /** Values of the running cluster that differ from its configuration. They take precedence. */
  readonly running?: readonly PlacedValue[];
  /** The command and source that generated the cluster file, for its head comment. */
  readonly madeBy?: string;
  /** No machine runs this configuration yet, so the cluster gets all protections. Otherwise it keeps exactly kubeadm's settings. */
  readonly isNewCluster?: boolean;
}

export type KubeadmConversion = ReturnType<typeof convertKubeadm>;

/**
 * Converts a kubeadm configuration to a cluster file (v1beta2 to v1beta4; ClusterConfiguration, InitConfiguration,
 * JoinConfigurations of further control-plane nodes, KubeletConfiguration, KubeProxyConfiguration), or the ConfigMaps in which a
 * cluster stores it. Every field is either carried over or listed in `notCarried`.
 * @throws BootstrapError `cluster-file` if the input is not a kubeadm configuration
 */
export function convertKubeadm(input: KubeadmInput) {
  const start: Located = { path: '', origin: { kind: 'file', place: { file: input.file, line: 1, column: 1 } } };
  const documents = readDocuments(input, start);

  const { sets = [], running = [] } = input;
  const setBy = optionFor(sets);
  const outcome: Conversion = { notCarried: [...documents.notCarried], diagnostics: [...documents.diagnostics], setBy };

  const placed = [...resolveDocuments(documents, input, start, outcome), ...running];
  const assembled = assemble(
    placed,
    documents.cluster?.at ?? start,
    input.isNewCluster ? API_VERSION : OLD_API_VERSION,
  );
  const fitted = fitToSchema(assembled, CLUSTER_SCHEMA, outcome);
  // protections are bootstrap's secure defaults; a cluster that already runs must keep kubeadm's behavior
  const tree = input.isNewCluster ? fitted : withoutNewProtections(fitted);
  // the comment on a value would be false if `--set` replaces that value
  const notOverridden = placed.filter(({ path }) => setBy(path) === undefined);

  return {
    /**
     * The cluster file: the same settings as kubeadm's, including its defaults that differ from bootstrap's, with `--set` applied. If
     * there are problems, use it only for further checks.
     */
    text: withSets(clusterFileText(tree, headLines(input, documents, outcome.notCarried), notOverridden), sets),
    /** The same content; the origin of each value is its place in the kubeadm configuration. */
    tree: sets.reduce<Tree>(applySet, tree),
    /** Values that are missing or cannot be carried over. Does not include problems found by the checks of the cluster file. */
    diagnostics: outcome.diagnostics,
    /** Every field without a counterpart in the cluster file, and every unknown field. */
    notCarried: outcome.notCarried,
    warnings: [...documents.warnings, ...warningsOf(documents, start, setBy)],
  };
}

/** Returns a function that finds the last `--set` option that sets a field, or a block that contains the field. */
function optionFor(sets: readonly string[]): Conversion['setBy'] {
  const options = sets.map((option) => ({
    path: parseSet(option).segments.reduce<string>(childPath, ''),
    text: `--set ${option}`,
  }));
  return (path) => options.findLast((set) => isAtOrBelow(path, set.path))?.text;
}

const isAtOrBelow = (path: string, block: string): boolean =>
  path === block || path.startsWith(`${block}.`) || path.startsWith(`${block}[`);

function warningsOf({ cluster, init, proxy }: KubeadmDocuments, start: Located, setBy: Conversion['setBy']) {
  if (!cluster) return [warningAt(start, "contains no ClusterConfiguration; kubeadm's defaults are used")];

  const path = 'spec.proxy.disabled';
  // each of these sources shows whether the cluster runs kube-proxy; an InitConfiguration does so through `skipPhases`
  const isProxyKnown = init || proxy || setBy(path) !== undefined || at(cluster.tree, ['proxy', 'disabled']);
  if (isProxyKnown) return [];

  const message = 'does not show whether kube-proxy was skipped during `kubeadm init`, for example for Cilium';
  return [warningAt(cluster.at, message, `if the cluster runs without kube-proxy, pass --set ${path}=true`)];
}

function readDocuments({ text, file, others = [] }: KubeadmInput, start: Located) {
  const read = [{ file, text }, ...others].map(readConfigMaps);
  const unreadable = read.flatMap(({ diagnostics }) => diagnostics);
  if (unreadable.length) throw clusterFileError(file, unreadable);

  const documents = sortDocuments(read.flatMap((each) => each.documents));
  const warnings = read.flatMap((each) => each.warnings ?? []);
  if (documents.cluster || documents.init) return { ...documents, warnings };

  // report invalid documents first: one of them may have been meant as the ClusterConfiguration
  if (documents.diagnostics.length) throw clusterFileError(file, [...warnings, ...documents.diagnostics]);
  const diagnostic = errorAt(
    start,
    'contains no ClusterConfiguration and no InitConfiguration',
    'use the file for `kubeadm init --config`; `kubeadm config print init-defaults` prints an example',
  );
  throw clusterFileError(file, [diagnostic]);
}

/** Builds the cluster document. Each value keeps its path in the kubeadm configuration, so that messages refer to that file. */
function assemble(placed: readonly PlacedValue[], { origin }: Located, apiVersion: ApiVersion): Tree {
  const metadata = placed.some(({ path }) => path.startsWith('metadata.')) ? { metadata: {} } : {};
  const head = fromJson({ apiVersion, kind: 'Cluster', ...metadata, spec: {} }, '', origin);

  // in the order of the schema
  const fields = Object.keys(definition('spec').properties ?? {});
  const rank = ({ path }: PlacedValue) => fields.indexOf(String(parsePath(path)[1]));
  const sorted = [...placed].sort((a, b) => rank(a) - rank(b));
  return sorted.reduce((tree, { path, tree: value }) => setAt(tree, parsePath(path), value), head);
}

/**
 * Converts words that YAML reads as booleans, such as `on`, back to text in string fields. Drops and reports unknown fields of list items.
 */
function fitToSchema(tree: Tree, schema: SchemaNode, outcome: Conversion): Tree {
  const { type, properties, items, additionalProperties } = resolveReference(schema);
  if (type === 'string') return wordAsText(tree);
  // anything is allowed below
  if (!properties && !items && typeof additionalProperties !== 'object') return tree;

  return mapValues(tree, (value, segment) => {
    const below = schemaChild(schema, segment);
    if (below) return fitToSchema(value, below, outcome);
    outcome.notCarried.push({ at: withoutValue(value), message: 'is not a known field' });
    return undefined;
  });
}

function headLines(
  { file, madeBy = `${suggest('bootstrap init --from-kubeadm')} from ${file}` }: KubeadmInput,
  { cluster, init }: KubeadmDocuments,
  notCarried: readonly NotCarried[],
): readonly string[] {
  return [
    ...FILE_HEAD,
    `Generated by ${madeBy} (${asText(at((cluster ?? init)?.tree, ['apiVersion']))}).`,
    ...(notCarried.length ? ['Not carried over:'] : []),
    ...notCarried.map(({ at: { path, origin }, message }) => `  ${describeOrigin(origin)}: ${path}: ${message}`),
  ];
}

function clusterFileText(tree: Tree, head: readonly string[], values: readonly PlacedValue[]): string {
  const document = new Document(toJson(tree), { compat: 'yaml-1.1' });
  document.commentBefore = head.map(commentLine).join('\n');
  for (const { path, comment } of values) {
    const node = document.getIn(parsePath(path), true);
    if (comment !== undefined && isNode(node)) node.comment = commentLine(comment);
  }

  visit(document, {
    // characters that look like a space are an error in an unquoted text
    Scalar(_, scalar) {
      if (/[^ -~]/.test(String(scalar.value))) scalar.type = 'QUOTE_DOUBLE';
    },
    Seq(_, list) {
      list.flow = list.items.every(isScalar) && list.items.join(', ').length <= 80;
    },
  });

  return document.toString({ lineWidth: 0, blockQuote: false, flowCollectionPadding: false });
}

/** Formats one line of a comment. Line breaks and other control characters become spaces. */
function commentLine(text: string): string {
  return ` ${plainText(text).replace(/[\p{Cc}\p{Zl}\p{Zp}]+/gu, ' ')}`;
}

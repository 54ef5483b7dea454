import {
  type Document,
  type DocumentOptions,
  isScalar,
  type ParseOptions,
  parseAllDocuments,
  parseDocument,
  type ScalarTag,
  type SchemaOptions,
  visit,
} from 'yaml';
import { textOf } from '../../config/read-file.ts';
import { syntaxFault } from '../../config/read-yaml.ts';
import { parseYamlScalar } from '../../kubernetes/go-values.ts';
import { readBlockYaml } from '../../util/block-yaml.ts';
import { BootstrapError, errorAt, type Fault, type Located, warningAt } from '../../util/errors.ts';
import { isList, isMap, type Json, listAt, parseJson, textAt } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import type { ClusterObject } from './object.ts';

/** A file in `addons/` with API objects, as for kubectl. */
export interface Addon {
  /** Path below `addons/`. */
  readonly name: string;
  readonly objects: readonly AddonObject[];
  readonly warnings: readonly Fault[];
}

/** `namespace` is undefined if not given: `default`, or none for cluster-scoped kinds. */
export type AddonObject = Omit<ClusterObject, 'resource'>;

const HOOK = 'helm.sh/hook';

/** Excludes Helm hooks, except those for installation: the others test the chart or clean up after it. */
function isMeant({ data }: AddonObject): boolean {
  const hook = textAt(data, 'metadata', 'annotations', HOOK);
  return hook === '' || /install|upgrade/.test(hook);
}

/** A CustomResourceDefinition may have half a megabyte, and a chart may contain dozens of them. */
export const MAX_ADDON = 32 << 20;

/** A document, and the line where it starts. */
interface Part {
  readonly text: string;
  readonly line: number;
}

/**
 * Reads the objects of a file in their order, like `kubectl apply`: any number of YAML documents or JSON objects. Lists are expanded.
 * @param file name for messages
 * @throws BootstrapError `cluster-file` if it contains anything else
 */
export function readAddon(name: string, file: string, bytes: Buffer): Addon {
  const text = textOf(bytes, file, MAX_ADDON);
  const warnings: Fault[] = [];
  const at = (line: number, column = 1): Located => ({
    path: '',
    origin: { kind: 'file', place: { file, line, column } },
  });
  const values =
    (/^\s*\{/.test(text) && jsonObjects(text)) || partsOf(text).flatMap((part) => yamlValues(part, at, warnings));
  const objects = values.flatMap(({ value, line }) => objectsIn(value, at(line))).filter(isMeant);
  return { name, objects, warnings };
}

interface Value {
  readonly value: Json;
  readonly line: number;
}

/** One or more JSON objects; undefined if the text is not JSON, or has duplicate keys, which the YAML parser reports. */
function jsonObjects(text: string): readonly Value[] | undefined {
  const ends: number[] = [];
  let [depth, keys] = [0, 0];
  for (const { 0: token, 1: colon, index } of text.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"(\s*:)?|[{}]/g)) {
    if (colon !== undefined) keys++;
    if (token === '{') depth++;
    else if (token === '}' && --depth === 0) ends.push(index + 1);
  }
  const objects = ends.flatMap((end, i) => parseJson(text.slice(ends[i - 1] ?? 0, end)) ?? []);
  const isComplete = objects.length === ends.length && !text.slice(ends.at(-1)).trim();
  if (!isComplete || keys !== objects.reduce<number>((sum, each) => sum + countKeys(each), 0)) return undefined;
  return objects.map((value) => ({ value, line: 1 }));
}

function countKeys(value: Json): number {
  if (isList(value)) return value.reduce<number>((sum, item) => sum + countKeys(item), 0);
  return isMap(value) ? Object.values(value).reduce<number>((sum, item) => sum + 1 + countKeys(item), 0) : 0;
}

/** Splits a file into its documents, which is faster than one call of the parser for all. */
function partsOf(text: string): readonly Part[] {
  if (/^(?:%|\.\.\.)/m.test(text)) return [{ text, line: 1 }];
  let line = 1;
  return text.split(/^---[ \t]*(?:#.*)?(?:\n|$)/m).map((part) => {
    const start = line;
    line += part.split('\n').length;
    return { text: part, line: start };
  });
}

function yamlValues(
  { text, line }: Part,
  at: (line: number, column?: number) => Located,
  warnings: Fault[],
): readonly Value[] {
  const lineOf = (offset: number) => line + text.slice(0, offset).split('\n').length - 1;
  const first = () => lineOf(Math.max(0, text.search(/^[^#\n]/m)));
  const simple = readBlockYaml(text, { plain: parseYamlScalar, flow: flowValue });
  if (simple !== undefined) return [{ value: simple, line: first() }];
  const found = parseAllDocuments(text, OPTIONS);
  return ('empty' in found ? [] : found).map((document) => {
    const place = (offset: number) => at(lineOf(offset), offset - text.lastIndexOf('\n', offset - 1));
    const [error] = document.errors;
    if (error) throw unfit(syntaxFault(error, place, text));
    warnings.push(...duplicates(document, place));
    const start = document.contents?.range?.[0] ?? document.range[0];
    return { value: document.toJS({ maxAliasCount: 100 }) as Json, line: lineOf(start) };
  });
}

/** Converts scalars without quotes. */
const PLAIN: ScalarTag = {
  tag: 'tag:yaml.org,2002:plain',
  default: true,
  test: /^/,
  resolve: parseYamlScalar,
};

const OPTIONS: ParseOptions & DocumentOptions & SchemaOptions = {
  ...{ version: '1.1', merge: true, uniqueKeys: false, prettyErrors: false, logLevel: 'silent' },
  customTags: (tags) => [PLAIN, ...tags],
};

/** Converts a list or map in brackets on one line; undefined if it is incomplete, or contains aliases or duplicate keys. */
function flowValue(source: string): Json | undefined {
  const document = parseDocument(source, { ...OPTIONS, uniqueKeys: true });
  return document.errors.length || /[*&]/.test(source) ? undefined : (document.toJS() as Json);
}

function duplicates(document: Document, place: (offset: number) => Located): readonly Fault[] {
  const found: Fault[] = [];
  visit(document, {
    Map: (_, { items }) => {
      const keys = new Set<unknown>();
      for (const { key } of items) {
        if (!isScalar(key) || key.value === '<<') continue;
        if (keys.has(key.value))
          found.push(
            warningAt(place(key.range?.[0] ?? 0), `duplicate key ${JSON.stringify(key.value)}: the last one applies`),
          );
        keys.add(key.value);
      }
    },
  });
  return found;
}

/** Namespaced kinds of Kubernetes itself. */
const NAMESPACED: ReadonlySet<string> = new Set(
  `Binding ConfigMap ControllerRevision CronJob CSIStorageCapacity DaemonSet Deployment Endpoints EndpointSlice Event
  HorizontalPodAutoscaler Ingress Job Lease LimitRange NetworkPolicy PersistentVolumeClaim Pod PodDisruptionBudget PodTemplate
  ReplicaSet ReplicationController ResourceClaim ResourceClaimTemplate ResourceQuota Role RoleBinding Secret Service ServiceAccount
  StatefulSet`.split(/\s+/),
);
const BUILTIN = /^(?:v1|(?:apps|autoscaling|batch|policy|[\w.]+\.k8s\.io)\/\w+)$/;

/** Duplicate keys, and objects that the API creates in `default`, because their file does not contain a namespace. */
export function addonWarnings(addons: readonly Addon[] = []): readonly Fault[] {
  const custom = new Set(
    addons.flatMap(({ objects }) =>
      objects.flatMap(({ kind, data }) =>
        kind === 'CustomResourceDefinition' && textAt(data, 'spec', 'scope') === 'Namespaced'
          ? [`${textAt(data, 'spec', 'group')} ${textAt(data, 'spec', 'names', 'kind')}`]
          : [],
      ),
    ),
  );
  const isNamespaced = ({ apiVersion, kind }: AddonObject) =>
    BUILTIN.test(apiVersion) ? NAMESPACED.has(kind) : custom.has(`${apiVersion.split('/')[0]} ${kind}`);
  return addons.flatMap(({ name, objects, warnings }) => {
    const left = objects.filter((object) => object.namespace === undefined && isNamespaced(object));
    if (!left.length) return warnings;
    const names = listed(left.map((object) => `${object.kind} ${object.name}`));
    const message = `addons/${name}: without metadata.namespace, ${names} will be created in the namespace default`;
    return [...warnings, warningAt(undefined, message, 'set metadata.namespace')];
  });
}

function objectsIn(value: Json, at: Located): readonly AddonObject[] {
  if (value === null) return [];
  if (!isMap(value)) throw unfit(errorAt(at, 'is not a Kubernetes object'));
  const [apiVersion, kind] = [textAt(value, 'apiVersion'), textAt(value, 'kind')];
  if (kind.endsWith('List') && 'items' in value) return listAt(value, 'items').flatMap((item) => objectsIn(item, at));
  const name = textAt(value, 'metadata', 'name');
  if (!apiVersion || !kind || !name) throw unfit(errorAt(at, 'an object needs apiVersion, kind and metadata.name'));
  return [{ apiVersion, kind, namespace: textAt(value, 'metadata', 'namespace') || undefined, name, data: value }];
}

function unfit(fault: Fault): BootstrapError {
  const file = fault.at?.origin.kind === 'file' ? fault.at.origin.place.file : '';
  return new BootstrapError('cluster-file', `${file} cannot be applied`, { faults: [fault] });
}

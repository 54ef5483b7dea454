import { YAMLParseError } from 'yaml';
import { textOf } from '../../config/read/read-file.ts';
import { duplicateKeyWarning, ignoredTextWarning, syntaxProblem } from '../../config/read/read-yaml.ts';
import { checkTagsInFile } from '../../config/read/template-tags.ts';
import { dataDocuments, lineCounterOf } from '../../kubernetes/yaml/data.ts';
import { BootstrapError, type Diagnostic, errorAt, type Located, warningAt } from '../../util/errors.ts';
import { isMap, type Json, type JsonMap, listAt, textAt } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import type { ClusterObject } from './object.ts';

/** Parses the user's manifests in `addons/`, which `apply` sends to the API. */

/** A file in `addons/` with API objects, as for kubectl. */
export interface Addon {
  /** Path below `addons/`. */
  readonly name: string;
  readonly objects: readonly AddonObject[];
  readonly warnings: readonly Diagnostic[];
  /** Its path, if it is encrypted and was not decrypted: its objects are unknown. */
  readonly locked?: string;
}

/** `namespace` is undefined if not given: `default`, or none for cluster-scoped kinds. */
export type AddonObject = Omit<ClusterObject, 'resource'>;

export const isDefinition = ({ kind }: { readonly kind: string | undefined }): boolean =>
  kind === 'CustomResourceDefinition';

const HOOK = 'helm.sh/hook';

export const isHook = ({ data }: AddonObject): boolean => textAt(data, 'metadata', 'annotations', HOOK) !== '';

/** Excludes Helm hooks, except those for installation: the others test the chart or clean up after it. */
function shouldApply({ data }: AddonObject): boolean {
  const hook = textAt(data, 'metadata', 'annotations', HOOK);
  return hook === '' || /install|upgrade/.test(hook);
}

/** A CustomResourceDefinition may have half a megabyte, and a chart may contain dozens of them. */
export const MAX_ADDON_BYTES = 32 << 20;

/**
 * Reads the objects of a file in their order, like `kubectl apply`: any number of YAML documents or JSON objects. Lists are expanded.
 * @param file name for messages
 * @throws BootstrapError `cluster-file` if it contains anything else
 */
export function readAddon(name: string, file: string, bytes: Buffer): Addon {
  const { documents, at } = documentsIn(file, bytes);

  const warnings: Diagnostic[] = [];
  for (const { duplicates, ignored } of documents) {
    for (const { key, offset } of duplicates) warnings.push(duplicateKeyWarning(at(offset), key));
    if (ignored !== undefined) warnings.push(ignoredTextWarning(at(ignored)));
  }
  if (bytes.includes('{{')) warnings.push(...checkTagsInFile(file, bytes.toString()));

  const objects = documents.flatMap(({ data, offset }) => objectsIn(data, at(offset))).filter(shouldApply);
  return { name, objects, warnings };
}

/**
 * Reads the documents of a values file.
 * @throws BootstrapError `cluster-file` if one is not a map
 */
export function readValues(file: string, bytes: Buffer): readonly JsonMap[] {
  const { documents, at } = documentsIn(file, bytes);
  return documents.flatMap(({ data, offset }) => {
    if (data === null) return [];
    if (!isMap(data)) throw invalidFile(errorAt(at(offset), 'is not a map of values'));
    return [data];
  });
}

function documentsIn(file: string, bytes: Buffer) {
  const text = textOf(bytes, file, MAX_ADDON_BYTES);
  const lines = lineCounterOf(text);
  const at = (offset: number): Located => {
    const { line, col: column } = lines.linePos(offset);
    return { path: '', origin: { kind: 'file', place: { file, line, column } } };
  };

  try {
    return { documents: [...dataDocuments(text)], at };
  } catch (error) {
    throw error instanceof YAMLParseError ? invalidFile(syntaxProblem(error, at, text)) : error;
  }
}

/** Namespaced kinds of Kubernetes itself. */
const NAMESPACED: ReadonlySet<string> = new Set(
  `Binding ConfigMap ControllerRevision CronJob CSIStorageCapacity DaemonSet Deployment Endpoints EndpointSlice Event
  HorizontalPodAutoscaler Ingress Job Lease LimitRange NetworkPolicy PersistentVolumeClaim Pod PodDisruptionBudget PodTemplate
  ReplicaSet ReplicationController ResourceClaim ResourceClaimTemplate ResourceQuota Role RoleBinding Secret Service ServiceAccount
  StatefulSet`.split(/\s+/),
);
const BUILTIN_API_VERSION = /^(?:v1|(?:apps|autoscaling|batch|policy|[\w.]+\.k8s\.io)\/\w+)$/;

/** Duplicate keys, and objects that the API creates in `default`, because their file does not contain a namespace. */
export function addonWarnings(addons: readonly Addon[] = []): readonly Diagnostic[] {
  const namespacedCustomKinds = new Set(
    addons
      .flatMap(({ objects }) => objects.filter(isDefinition))
      .filter(({ data }) => textAt(data, 'spec', 'scope') === 'Namespaced')
      .map(({ data }) => `${textAt(data, 'spec', 'group')} ${textAt(data, 'spec', 'names', 'kind')}`),
  );

  const isNamespaced = ({ apiVersion, kind }: AddonObject) =>
    BUILTIN_API_VERSION.test(apiVersion)
      ? NAMESPACED.has(kind)
      : namespacedCustomKinds.has(`${apiVersion.split('/')[0]} ${kind}`);

  return addons.flatMap(({ name, objects, warnings }) => {
    const withoutNamespace = objects.filter((object) => object.namespace === undefined && isNamespaced(object));
    if (!withoutNamespace.length) return warnings;

    const names = listed(withoutNamespace.map((object) => `${object.kind} ${object.name}`));
    const message = `addons/${name}: without metadata.namespace, ${names} will be created in the namespace default`;
    return [...warnings, warningAt(undefined, message, 'set metadata.namespace')];
  });
}

function objectsIn(value: Json, at: Located): readonly AddonObject[] {
  if (value === null) return [];
  if (!isMap(value)) throw invalidFile(errorAt(at, 'is not a Kubernetes object'));

  const apiVersion = textAt(value, 'apiVersion');
  const kind = textAt(value, 'kind');
  if (kind.endsWith('List') && 'items' in value) return listAt(value, 'items').flatMap((item) => objectsIn(item, at));

  const name = textAt(value, 'metadata', 'name');
  if (!apiVersion || !kind || !name)
    throw invalidFile(errorAt(at, 'an object needs apiVersion, kind and metadata.name'));
  return [{ apiVersion, kind, namespace: textAt(value, 'metadata', 'namespace') || undefined, name, data: value }];
}

function invalidFile(diagnostic: Diagnostic): BootstrapError {
  const file = diagnostic.at?.origin.kind === 'file' ? diagnostic.at.origin.place.file : '';
  return new BootstrapError('cluster-file', `${file} cannot be applied`, { diagnostics: [diagnostic] });
}

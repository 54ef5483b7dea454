import { show } from '../../config/edit/masked.ts';
import { readKubernetesYaml, type YamlSource } from '../../config/read/read-yaml.ts';
import { at, fromJson, isNull, locate, type MapTree, type Tree, toJson } from '../../config/tree.ts';
import { type Diagnostic, errorAt, type Located, uniqueDiagnostics, warningAt } from '../../util/errors.ts';
import type { JsonMap } from '../../util/json.ts';
import { didYouMean, quote } from '../../util/text.ts';
import { fieldProblems, withTexts } from './field-problems.ts';
import { hostPathsOf, hostPortsOf, isSetIn, textIn } from './parts.ts';
import { asKubernetesReads, type StaticPod } from './static-pod.ts';
import { impossibleSettings, lossOf, podOfTemplate, type Splittable, WORKLOADS } from './workloads.ts';

/** Extracts the pods from the manifests that `spec.staticPods` names. */

export interface ReadPods {
  /** Only usable if there are no errors; otherwise only for finding further errors. */
  readonly pods: readonly StaticPod[];
  /** In file order. Each object results in a pod or an error. */
  readonly diagnostics: readonly Diagnostic[];
}

/**
 * Reads manifests in JSON or YAML with any number of documents: Pods, lists, and workloads with a pod template, which are converted.
 * Returns all errors in the documents; never throws.
 */
export function readPods(source: YamlSource): ReadPods {
  const { documents, diagnostics, warnings = [] } = readKubernetesYaml(source);
  if (diagnostics.length) return { pods: [], diagnostics };

  const trees = documents.filter((tree) => !isNull(tree));
  if (!trees.length) {
    const origin = { kind: 'file', place: { file: source.file, line: 1, column: 1 } } as const;
    return { pods: [], diagnostics: [errorAt({ path: '', origin }, 'contains no pod: the file is empty')] };
  }

  const found = readPodTrees(trees);
  return { pods: found.pods, diagnostics: uniqueDiagnostics([...warnings, ...found.diagnostics]) };
}

/** Reads pods from parsed documents, such as a part of the cluster file. */
export function readPodTrees(trees: readonly Tree[]): ReadPods {
  const found = trees.map((tree) => readObject(tree, {}));
  return {
    pods: found.flatMap(({ pods }) => pods),
    diagnostics: uniqueDiagnostics(found.flatMap((one) => one.diagnostics)),
  };
}

/** @param known the type that the enclosing list implies: items of a PodList may omit apiVersion and kind */
function readObject(tree: Tree, known: { readonly apiVersion?: string; readonly kind?: string }): ReadPods {
  if (tree.kind !== 'map') return rejected(errorAt(tree, `must be an object such as a Pod, not ${show(tree)}`));

  const inherited = Object.entries(known).map(([key, value]) => scalarEntry(tree, key, value));
  const object = { ...tree, entries: new Map([...inherited, ...tree.entries]) };
  const apiVersion = textIn(object, 'apiVersion');
  const kind = textIn(object, 'kind');
  if (!apiVersion || !kind) return { pods: [], diagnostics: missingTypeErrors(object) };
  if (known.kind && kind !== known.kind) {
    return rejected(
      errorAt(locate(object, ['kind']), `a ${known.kind}List cannot contain a ${kind}`, 'use kind: List'),
    );
  }

  const isAnyList = kind === 'List';
  const itemKind = kind.replace(/List$/, '');
  const itemVersion = isAnyList ? 'v1' : versionOf(itemKind);
  if (kind.endsWith('List') && itemVersion) {
    if (apiVersion !== itemVersion) return wrongVersion(object, kind, itemVersion);
    return readList(object, isAnyList ? {} : { apiVersion: itemVersion, kind: itemKind });
  }

  const expected = versionOf(kind);
  if (!expected) return rejected(unknownKind(object, kind));
  if (apiVersion !== expected) return wrongVersion(object, kind, expected);

  return readPodOrWorkload(object, kind);
}

function missingTypeErrors(object: MapTree): readonly Diagnostic[] {
  const looksLikePod = !textIn(object, 'kind') && at(object, ['spec', 'containers']) !== undefined;
  const hint = looksLikePod ? 'a Pod begins with "apiVersion: v1" and "kind: Pod"' : undefined;

  const missing = (['apiVersion', 'kind'] as const).filter((field) => !textIn(object, field));
  return missing.map((field) => {
    const value = at(object, [field]);
    const message = value && !isNull(value) ? `must be a text, not ${show(value)}` : 'is missing';
    return errorAt(locate(object, [field]), message, hint);
  });
}

function readPodOrWorkload(object: MapTree, kind: string): ReadPods {
  const workload = WORKLOADS.get(kind);
  const typed = withTexts(object, kind) as MapTree;
  const problems = fieldProblems(typed, kind);
  const found = workload ? readWorkload(typed, kind, workload) : readPod(typed, locate(object, ['spec']));
  return requirePodOrError(object, { pods: found.pods, diagnostics: [...problems, ...found.diagnostics] });
}

function scalarEntry(parent: Tree, key: string, value: string): readonly [string, Tree] {
  return [key, fromJson(value, parent.path ? `${parent.path}.${key}` : key, parent.origin)];
}

function readList(list: MapTree, known: { readonly apiVersion?: string; readonly kind?: string }): ReadPods {
  const items = at(list, ['items']);
  const others = [...list.entries.keys()].filter((key) => !['apiVersion', 'kind', 'metadata', 'items'].includes(key));
  const diagnostics = others.map((key) =>
    errorAt(locate(list, [key]), 'unknown field', didYouMean(key, ['items', 'metadata'])),
  );

  if (items?.kind !== 'list' || !items.items.length) {
    const isEmpty = items?.kind === 'list' || !items || isNull(items);
    const problem = isEmpty ? 'contains no pod' : `must be a list, not ${show(items)}`;
    return { pods: [], diagnostics: [...diagnostics, errorAt(locate(list, ['items']), problem)] };
  }

  const found = items.items.map((item) => readObject(item, known));
  return {
    pods: found.flatMap(({ pods }) => pods),
    diagnostics: [...diagnostics, ...found.flatMap((one) => one.diagnostics)],
  };
}

function readWorkload(object: MapTree, kind: string, workload: Splittable): ReadPods {
  const tree = asKubernetesReads(object);
  const problems = impossibleSettings(tree);
  if (problems.length) return { pods: [], diagnostics: problems };

  const pod = tree.kind === 'map' ? podOfTemplate(tree, workload) : undefined;
  if (!pod) {
    // the caller reports a template that is not a map
    const hasTemplate = at(tree, workload.template) !== undefined;
    return hasTemplate
      ? { pods: [], diagnostics: [] }
      : rejected(errorAt(locate(tree, workload.template), 'is missing'));
  }

  const found = readPod(pod, locate(tree, [...workload.template, 'spec']));
  return { pods: found.pods, diagnostics: [...lossOf(tree, kind), ...found.diagnostics] };
}

/** Ensures that no object is silently ignored. */
function requirePodOrError(object: Tree, found: ReadPods): ReadPods {
  if (found.pods.length || found.diagnostics.some(({ severity }) => severity === 'error')) return found;
  return { pods: [], diagnostics: [...found.diagnostics, errorAt(object, 'cannot be converted to a pod')] };
}

function versionOf(kind: string): string | undefined {
  return kind === 'Pod' ? 'v1' : WORKLOADS.get(kind)?.apiVersion;
}

function wrongVersion(object: Tree, kind: string, expected: string): ReadPods {
  const place = locate(object, ['apiVersion']);
  return rejected(
    errorAt(place, `${kind} belongs to ${expected}, not to ${show(at(object, ['apiVersion']))}`, `use ${expected}`),
  );
}

function rejected(diagnostic: Diagnostic): ReadPods {
  return { pods: [], diagnostics: [diagnostic] };
}

/**
 * Reads an object of kind Pod. Its fields are checked by the caller.
 * @param specAt where its spec is, or should be
 */
function readPod(object: MapTree, specAt: Located): ReadPods {
  const tree = asKubernetesReads(object);
  const name = textIn(tree, 'metadata', 'name');

  const diagnostics: Diagnostic[] = [];
  if (!name && !isSetIn(tree, 'metadata', 'name')) {
    // pkg/kubelet/config/common.go: "invalid pod: name is needed for the pod"
    const hint = isSetIn(tree, 'metadata', 'generateName')
      ? 'generateName is for the API server; set a name instead'
      : 'the kubelet appends "-" and the node name';
    diagnostics.push(errorAt(locate(tree, ['metadata', 'name']), 'a static pod needs a name', hint));
  }
  if (isSetIn(tree, 'status')) {
    const hint = 'it contains the state of the pod in a cluster; remove it';
    diagnostics.push(warningAt(locate(tree, ['status']), 'is ignored', hint));
  }
  const spec = at(tree, ['spec']);
  if (!spec) diagnostics.push(errorAt(specAt, 'is missing'));
  if (!name || spec?.kind !== 'map' || tree.kind !== 'map') return { pods: [], diagnostics };

  const entries = new Map(tree.entries);
  entries.delete('status');
  const kept: MapTree = { ...tree, entries };
  const pod: StaticPod = {
    name,
    namespace: textIn(kept, 'metadata', 'namespace') || 'default',
    manifest: toJson(kept) as JsonMap,
    tree: kept,
    ports: hostPortsOf(kept),
    hostPaths: hostPathsOf(kept),
  };
  return { pods: [pod], diagnostics };
}

const API_OBJECT =
  /^(?:ConfigMap|Secret|Service|ServiceAccount|Namespace|PersistentVolume|PersistentVolumeClaim|Ingress|NetworkPolicy)$/;

function unknownKind(object: Tree, kind: string): Diagnostic {
  const at = locate(object, ['kind']);
  if (kind === 'CronJob')
    return errorAt(at, 'a CronJob cannot be a static pod: it needs a controller', 'use a systemd timer on the node');
  if (API_OBJECT.test(kind)) {
    const hint = 'remove it; if the pod needs its data, add files to spec.files and mount them with hostPath';
    return errorAt(
      at,
      `a ${kind} cannot be a static pod: it is an object of the API, which static pods cannot use`,
      hint,
    );
  }

  const known = ['Pod', 'PodList', 'List', ...WORKLOADS.keys()];
  const hint = didYouMean(kind, known) ?? `a kubelet only runs Pods; these kinds can be converted: ${known.join(', ')}`;
  return errorAt(at, `${quote(kind)} cannot be run by a kubelet`, hint);
}

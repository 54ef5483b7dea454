/**
 * For `plan --base` (see review.ts): compares what `apply` writes to the API: built-in objects, labels and taints,
 * addons and Helm charts.
 */

import { dirname, resolve } from 'node:path';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import { unifiedDiff } from '../../config/edit/unified-diff.ts';
import { isSecret } from '../../config/secrecy/secrecy.ts';
import { type Chart, isArchive } from '../../config/sections/charts.ts';
import { asText } from '../../config/tree.ts';
import { listAddonFiles } from '../../directory/load/addons.ts';
import { isFilterOutput, readIfPossible } from '../../directory/load/for-review.ts';
import type { ObjectChange as RenderedChange } from '../../directory/records/rendered-objects.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { KUBE_ROUTER } from '../../health/checks/network/pods.ts';
import { readManifest } from '../../kubernetes/api/manifest.ts';
import { AGE_SUFFIX } from '../../pki/store.ts';
import { type AddonObject, readAddon } from '../../render/cluster/addons.ts';
import { ciliumValues, releaseName } from '../../render/cluster/charts.ts';
import { type ClusterObjects, objectName } from '../../render/cluster/object.ts';
import { withoutDigests } from '../../render/manifests/stamp.ts';
import { changeOf, creationOf, deletionOf, differingFields } from '../../rollout/objects/diff-objects.ts';
import { taintText } from '../../rollout/objects/mark-nodes.ts';
import { subjectChanges } from '../../rollout/objects/subjects.ts';
import type { ObjectChange } from '../../rollout/plan/types.ts';
import { ignoreBootstrapError } from '../../util/errors.ts';
import { type JsonMap, sameJson, textAt } from '../../util/json.ts';
import { sha256 } from '../../util/sha256.ts';
import type { BaseFiles } from './base-files.ts';

export interface ReviewedObject extends ObjectChange {
  /** For objects from templates, unless they may contain a secret. */
  readonly diff?: string | undefined;
  /** Only `apply --prune` deletes it. */
  readonly needsPrune?: boolean;
}

/** Only names fields, never their values. */
function compareObject(name: string, before: JsonMap | undefined, after: JsonMap | undefined): readonly ObjectChange[] {
  const subjects = subjectChanges({ kind: textAt(after ?? before, 'kind') }, before, after);
  if (!before) return [{ ...creationOf(name), ...subjects }];
  if (!after) return [{ ...deletionOf(name), ...subjects }];
  return changeOf(name, differingFields(before, after)).map((change) => ({ ...change, ...subjects }));
}

/** The changes of the objects that bootstrap's templates contain. */
export function describeRendered(changes: readonly RenderedChange[]): readonly ReviewedObject[] {
  return changes.flatMap(({ kind, name, before, after }): readonly ReviewedObject[] => {
    if (kind === 'change' && name.startsWith('Secret ')) return changeOf(name, ['data']);

    const parse = (text: string | undefined) => (text === undefined ? undefined : (readManifest(text) ?? {}));
    const texts = [withoutDigests(before ?? ''), withoutDigests(after ?? '')] as const;
    const isShown =
      kind === 'change' && !texts.some((content) => isSecret({ kind: 'file', path: '', content, isForApi: true }));
    return compareObject(name, parse(before), parse(after)).map((change) => ({
      ...change,
      diff: isShown ? unifiedDiff(...texts) : undefined,
    }));
  });
}

/** `apply` has its own tasks that remove kube-router and the permission of kube-vip. */
const isRemovedByTask = (name: string): boolean =>
  name.endsWith(KUBE_ROUTER.name) || name === 'RoleBinding kube-system/kube-vip';

/** The objects that the templates no longer contain, and that `apply` leaves in the cluster, such as a disabled CoreDNS. */
export function keptObjects(changes: readonly RenderedChange[], desired: () => ClusterObjects): readonly string[] {
  const removed = changes.filter(({ kind }) => kind === 'remove').map(({ name }) => name);
  const deleted = removed.length ? (desired().unused ?? []).map(objectName) : [];
  return removed.filter((name) => !deleted.includes(name) && !isRemovedByTask(name));
}

/** The labels and taints of the nodes that both clusters have. */
export function compareMarks(base: Cluster, head: Cluster, chosen: ReadonlySet<string>): readonly ObjectChange[] {
  const marksOf = (cluster: Cluster) =>
    new Map(
      allNodes(cluster).map(({ name, labels, taints }) => [
        name,
        [
          ...Object.entries(labels).map(([key, value]) => `label ${key}=${value}`),
          ...taints.map((taint) => `taint ${taintText(taint)}`),
        ],
      ]),
    );

  const earlier = marksOf(base);
  return [...marksOf(head)].flatMap(([node, marks]) => {
    const old = earlier.get(node);
    if (!old || !chosen.has(node)) return [];

    const added = marks.filter((mark) => !old.includes(mark));
    const removed = old.filter((mark) => !marks.includes(mark));
    const fields = [...added, ...removed].map((mark) => (mark.startsWith('label') ? 'metadata.labels' : 'spec.taints'));
    const details = { ...(added.length && { added }), ...(removed.length && { removed }) };
    return changeOf(`Node ${node}`, [...new Set(fields)]).map((change) => ({ ...change, ...details }));
  });
}

/**
 * Compares the objects in `addons/`, and only parses the files that differ. An encrypted file is listed by its name.
 * @param earlier the paths of the revision's files, by name
 */
export function compareAddons(
  workspace: Workspace,
  earlier: ReadonlyMap<string, string>,
  files: BaseFiles,
): readonly ObjectChange[] {
  const current = new Map(listAddonFiles(workspace).map(([name, { path }]) => [name, path]));
  const changed = [...new Set([...current.keys(), ...earlier.keys()])].flatMap((name) => {
    const before = readAddonFile(name, earlier.get(name), files.read);
    const after = readAddonFile(name, current.get(name), readIfPossible);
    if (before && after?.content.equals(before.content)) return [];
    return { name, before, after, old: before ? before.parse() : [], next: after ? after.parse() : [] };
  });

  const readable = changed.filter(({ old, next }) => old && next);
  const byName = (objects: readonly AddonObject[]) => new Map(objects.map((each) => [objectName(each), each.data]));
  const old = byName(readable.flatMap((file) => file.old ?? []));
  const next = byName(readable.flatMap((file) => file.next ?? []));
  return [
    ...[...new Set([...next.keys(), ...old.keys()])].flatMap((name) =>
      compareObject(name, old.get(name), next.get(name)),
    ),
    ...changed
      .filter((file) => !readable.includes(file))
      .flatMap(({ name, before, after }) =>
        compareObject(`addons/${name}`, before && { content: 'old' }, after && { content: 'new' }),
      ),
  ];
}

type ReadFile = (path: string) => Buffer | undefined;

function readAddonFile(name: string, path: string | undefined, read: ReadFile) {
  const content = path === undefined ? undefined : read(path);
  if (!content) return undefined;

  /** Undefined if the file is encrypted or invalid. */
  const parse = () => {
    try {
      return path?.endsWith(AGE_SUFFIX) || isFilterOutput(content) ? undefined : readAddon(name, name, content).objects;
    } catch (error) {
      return ignoreBootstrapError(error);
    }
  };
  return { content, parse };
}

/** Compares what Helm would get. It does not run Helm, so the objects of a chart are unknown. */
export function compareCharts(
  workspace: Workspace,
  base: Cluster,
  head: Cluster,
  files: BaseFiles,
): readonly ObjectChange[] {
  const inputsOf = (cluster: Cluster, read: ReadFile) =>
    new Map(cluster.charts.map((chart) => [releaseName(chart), chartInputs(workspace, cluster, chart, read)]));
  const before = inputsOf(base, files.read);
  const after = inputsOf(head, readIfPossible);

  return [...new Set([...after.keys(), ...before.keys()])].flatMap((name) => {
    const old = before.get(name);
    const next = after.get(name);
    if (!old || !next || sameJson(old['version'], next['version'])) return compareObject(name, old, next);

    const others = differingFields(old, next).filter((field) => field !== 'version');
    return changeOf(name, [`version ${old['version']} → ${next['version']}`, ...others]);
  });
}

function chartInputs({ clusterFile }: Workspace, cluster: Cluster, chart: Chart, read: ReadFile): JsonMap {
  const digestOf = (name: string) => {
    const path = resolve(dirname(clusterFile), name);
    return sha256(read(path + AGE_SUFFIX) ?? read(path) ?? '');
  };
  return {
    chart: isArchive(chart.chart) ? digestOf(chart.chart) : chart.chart,
    repository: chart.repository,
    version: chart.version,
    values: chart.values,
    valuesFiles: chart.valuesFiles.map((name) => digestOf(asText(name) ?? '')),
    skipCRDs: chart.skipsDefinitions,
    defaults: chart.isCilium ? ciliumValues(cluster) : {},
  };
}

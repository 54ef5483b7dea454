import { deleteObject, type ObjectApi, type RetryOptions, readObject, retryFor } from '../../clients/api-retry.ts';
import { watchObjects } from '../../clients/api-watch.ts';
import { applyRank } from '../../kubernetes/api/api-kinds.ts';
import { PATHS } from '../../kubernetes/api/objects.ts';
import { type ClusterObject, type ClusterObjects, objectName, objectPath } from '../../render/cluster/object.ts';
import { suggest } from '../../util/advice.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError, type Diagnostic, warning } from '../../util/errors.ts';
import type { JsonMap } from '../../util/json.ts';
import { groupByKey } from '../../util/text.ts';
import { scaled } from '../../util/timeouts.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { differingFields, diffObjects } from './diff-objects.ts';
import { markNode } from './mark-nodes.ts';
import { applyOne, type KeptField, SUBJECTS_FIELD } from './server-side-apply.ts';
import { subjectChanges } from './subjects.ts';

/**
 * Applies the API objects that bootstrap manages itself, such as kube-proxy and RBAC rules. `diff-objects.ts` previews
 * the same changes.
 */

interface ObjectOutcome {
  /** E.g. `ConfigMap kube-system/kubeadm-config`, `Node cp1`. */
  readonly object: string;
  readonly outcome: 'created' | 'changed' | 'deleted' | 'unchanged';
}

export interface ApplyObjectsOptions {
  readonly onProgress?: (outcome: ObjectOutcome) => void;
  /** Called with the control-plane nodes that have not registered yet. */
  readonly onWaiting?: (nodes: readonly string[]) => void;
  /** For a single API request; default 60 s. */
  readonly retry?: RetryOptions;
  /** For all nodes to register; default `REGISTER_SECONDS`. */
  readonly registerRetry?: RetryOptions;
  readonly signal?: AbortSignal;
}

/** Seconds for a control-plane node with a running kubelet to register. */
export const REGISTER_SECONDS = scaled(120);

/**
 * Applies the objects by server-side apply as `bootstrap`; see `applyOne` for fields that other managers own. The order of
 * kinds is that of `applyRank`. Then deletes unused objects, and sets the labels and taints of each node once it has
 * registered. Idempotent.
 * @returns also fields that other managers own and that were not changed, and nodes that did not register in time
 * @throws BootstrapError if the kube-apiserver does not respond in time or rejects an object
 */
export async function applyObjects(api: ObjectApi, desired: ClusterObjects, options: ApplyObjectsOptions = {}) {
  const retry = options.retry ?? retryFor(60, options.signal);
  const registerRetry = options.registerRetry ?? retryFor(REGISTER_SECONDS, options.signal);
  const outcomes: ObjectOutcome[] = [];
  const kept: KeptField[] = [];
  const report = (outcome: ObjectOutcome) => {
    outcomes.push(outcome);
    options.onProgress?.(outcome);
  };

  for (const group of groupByRank(desired.objects, applyRank)) {
    await mapConcurrent(group, async (object) => {
      const before = await readObject(api, objectPath(object), objectName(object), retry);
      const applied = await applyOne(api, object, retry);
      kept.push(...applied.kept);
      if (object.hasExactSubjects) rejectOtherSubjects(object, applied.object);
      report({ object: objectName(object), outcome: outcomeOf(before, applied.object) });
    });
  }

  await mapConcurrent(desired.unused ?? [], async (object) => {
    const path = objectPath(object);
    const name = objectName(object);
    if (!(await readObject(api, path, name, retry))) return;
    await deleteObject(api, path, name, retry);
    report({ object: name, outcome: 'deleted' });
  });

  // each round sets the labels and taints of the nodes that have registered by then, so a late node delays no other
  const unmarked = new Set(desired.nodes);
  const markRegistered = async () => {
    await mapConcurrent([...unmarked], async (marks) => {
      const outcome = await markNode(api, marks, retry);
      if (!outcome) return;
      unmarked.delete(marks);
      report({ object: `Node ${marks.node}`, outcome });
    });
    return checkResult([...unmarked].map(({ node }) => node));
  };

  const { seconds, signal = new AbortController().signal } = registerRetry;
  const paths = desired.nodes.map(({ node }) => PATHS.nodes.named(node));
  const watch = watchObjects(api, paths);
  const unregistered = await waitFor(markRegistered, { seconds, signal, watch, onPending: options.onWaiting });
  return { outcomes, kept, unregistered };
}

function outcomeOf(before: JsonMap | undefined, after: JsonMap): ObjectOutcome['outcome'] {
  if (!before) return 'created';
  return differingFields(before, after).length ? 'changed' : 'unchanged';
}

/**
 * Applies or deletes only those of bootstrap's own bindings that grant access to subjects which are not desired.
 * @returns the changes, with these subjects
 */
export async function removeOtherSubjects(api: ObjectApi, desired: ClusterObjects, retry: RetryOptions) {
  const selectObjects = (isSelected: (object: ClusterObject) => unknown): ClusterObjects => ({
    objects: desired.objects.filter(isSelected),
    unused: desired.unused?.filter(isSelected) ?? [],
    nodes: [],
  });

  const bindings = selectObjects(({ hasExactSubjects }) => hasExactSubjects);
  const changes = (await diffObjects(api, bindings, { retry })).changes.filter(({ removed }) => removed);

  const names = new Set(changes.map(({ object }) => object));
  const affected = selectObjects((each) => names.has(objectName(each)));
  await applyObjects(api, affected, { retry });
  return changes;
}

/** Fails if a stored binding has subjects that were not applied: admission control can change an object while it is stored. */
function rejectOtherSubjects(object: ClusterObject, stored: JsonMap): void {
  const { added } = subjectChanges(object, object.data, stored);
  if (!added) return;
  throw new BootstrapError('failed', `${objectName(object)} still grants access to ${added.join(', ')}`, {
    hint: 'check whether a mutating admission webhook or policy changes this binding',
  });
}

/** The warning for a field that is kept because another manager owns it. */
export function keptWarning({ object, field, manager, isProtected }: KeptField): Diagnostic {
  const message = `${object}: ${field} is managed by "${manager}" and was not changed to the value from the cluster file`;
  const how = isProtected ? 'use `kubectl edit`' : `delete the object and run ${suggest('bootstrap apply')} again`;
  return warning(message, `to change it, ${how}`);
}

/** Warnings for the bindings of addons whose subjects are kept: a name that was removed from a file may still have access. */
export const keptSubjectsWarnings = (kept: readonly KeptField[]): readonly (readonly [what: string, hint: string])[] =>
  kept
    .filter(({ field }) => field === SUBJECTS_FIELD)
    .map(({ object, manager }) => [
      `${object}: "${manager}" has changed its subjects, so names that you add to or remove from your files have no effect`,
      `correct them with \`kubectl edit\`, or delete the binding and run ${suggest('bootstrap apply')} again`,
    ]);

/** Groups objects that can be applied in parallel. */
export function groupByRank<T>(objects: readonly T[], rank: (object: T) => number): readonly (readonly T[])[] {
  const groups = groupByKey(objects.map((object) => [rank(object), object]));
  return [...groups].sort(([a], [b]) => a - b).map(([, group]) => group);
}

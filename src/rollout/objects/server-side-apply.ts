import { type ApiAnswer, bodyOf, isMissing, isSuccess, messageOf, reasonOf } from '../../clients/api-client.ts';
import { type ObjectApi, type RetryOptions, requestWithRetry } from '../../clients/api-retry.ts';
import type { ApiStatus } from '../../kubernetes/api/objects.ts';
import { isProtectedKind } from '../../kubernetes/api/protected-kinds.ts';
import { type ClusterObject, objectName, objectPath } from '../../render/cluster/object.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { isList, isMap, type Json, type JsonMap, parseJson, sameJson, withEntries } from '../../util/json.ts';

/**
 * Applies one API object by server-side apply, and resolves conflicts with other field managers, such as a user's
 * `kubectl edit`.
 */

/** A field that another manager has set to a different value, and that is therefore not changed. */
export interface KeptField {
  /** E.g. `ConfigMap kube-system/coredns`. */
  readonly object: string;
  /** As in the kube-apiserver's response: `.data.Corefile`. */
  readonly field: string;
  /** The field manager, e.g. `kubectl-edit`. */
  readonly manager: string;
  /** Deleting the object would delete data. */
  readonly isProtected?: boolean;
}

/**
 * In a cluster created by kubeadm, kubeadm owns these fields but never updates them. If bootstrap did not take them over, joining
 * machines would be sent to an old endpoint, and upgrades would keep the old images.
 */
const INHERITED: ReadonlyMap<string, RegExp> = new Map([
  ['ConfigMap kube-public/cluster-info', /^\.data\.kubeconfig$/],
  ['ConfigMap kube-system/kube-proxy', /^\.data\.kubeconfig\.conf$/],
  ['ConfigMap kube-system/kubeadm-config', /^\.data\.ClusterConfiguration$/],
  // `fieldRef` conflicts only because the API server has added its default `apiVersion`
  ['DaemonSet kube-system/kube-proxy', /\.(image|fieldRef|updateStrategy\.type)$/],
  ['Deployment kube-system/coredns', /\.image$/],
]);

/** The users, groups and service accounts of a binding. The list is atomic: any edit takes all of it from its previous manager. */
export const SUBJECTS_FIELD = '.subjects';

type Conflict = Pick<KeptField, 'field' | 'manager'>;

/** Whether `applyOne` overwrites this field of another manager. */
export const isOverwritten = (object: ClusterObject, { field, manager }: Conflict): boolean =>
  (object.hasExactSubjects === true && field === SUBJECTS_FIELD) ||
  (manager === 'kubeadm' && INHERITED.get(objectName(object))?.test(field) === true);

/** Each attempt leaves out all conflicting fields. More than three attempts are needed only if the object changes at the same time. */
const MAX_ATTEMPTS = 5;

interface ApplyOneOptions {
  readonly dryRun?: boolean;
  /** The managers whose fields are also overwritten. */
  readonly overrides?: 'helm' | 'all' | undefined;
}

/**
 * Server-side apply that leaves out fields which other managers own with another value. Only kubeadm's fields in `INHERITED`,
 * the subjects of bootstrap's own bindings, and the fields of the managers in `overrides` are overwritten.
 * @returns the current object, or the result of the dry run
 * @throws BootstrapError `failed` with the kube-apiserver's error
 */
export async function applyOne(
  api: ObjectApi,
  object: ClusterObject,
  retry: RetryOptions,
  { dryRun, overrides }: ApplyOneOptions = {},
): Promise<{ readonly object: JsonMap; readonly kept: readonly KeptField[] }> {
  const name = objectName(object);
  const mayOverwrite = (conflict: Conflict) =>
    overrides === 'all' || conflict.manager === overrides || isOverwritten(object, conflict);

  const kept: KeptField[] = [];
  let body = object.data;
  let force = false;
  for (let attempt = 1; ; attempt++) {
    const query = { fieldManager: 'bootstrap', ...(dryRun && { dryRun: 'All' }), ...(force && { force: true }) };
    const request = { body, query, contentType: 'application/apply-patch+yaml' };
    const response = await requestWithRetry(api, 'PATCH', objectPath(object), request, retry, isTemporary);
    if (isSuccess(response) && isMap(response.body)) return { object: response.body, kept };

    // leave out the fields of other managers first, and force only once all remaining conflicts may be overwritten
    const conflicts = conflictsIn(response);
    const conflictsToKeep = conflicts.filter((conflict) => !mayOverwrite(conflict));
    const rejectedBody = body;
    for (const conflict of conflictsToKeep) {
      body = withoutField(body, conflict.field) ?? body;
      kept.push({ object: name, ...conflict, ...(isProtectedKind(object) && { isProtected: true }) });
    }
    force = conflicts.length > 0 && !conflictsToKeep.length;

    const canRetry = force || body !== rejectedBody;
    if (!canRetry || attempt === MAX_ATTEMPTS) throw applyError(name, object, response);
  }
}

/** A namespace that is still being created, or a concurrent change. */
const isTemporary = (response: ApiAnswer): boolean =>
  isMissing(response) || (response.status === 409 && !conflictsIn(response).length);

/** Reads the conflicts of a server-side apply from `details.causes` of a 409 response. */
function conflictsIn(response: ApiAnswer): readonly Conflict[] {
  if (response.status !== 409) return [];
  return (bodyOf<ApiStatus>(response)?.details?.causes ?? [])
    .filter(({ reason }) => reason === 'FieldManagerConflict')
    .map(({ field = '', message = '' }) => ({ field, manager: CONFLICT.exec(message)?.[1] ?? 'unknown' }));
}

const CONFLICT = /conflict with "((?:[^"\\]|\\.)*)"/;

function applyError(name: string, { kind }: ClusterObject, response: ApiAnswer): BootstrapError {
  // the API's message may quote values, which must not be printed for a Secret
  const apiMessage = kind === 'Secret' ? '' : messageOf(response);
  const isImmutable = response.status === 422 && /immutable|cannot change roleRef/.test(apiMessage);
  const hint = isProtectedKind({ kind })
    ? 'this field is immutable: restore its value. Deleting the object would delete its data'
    : `this field is immutable: delete the object and run ${suggest('bootstrap apply')} again`;
  const message = `the apiserver does not accept ${name} (${reasonOf(response)})${apiMessage && `: ${apiMessage}`}`;
  return new BootstrapError('failed', message, isImmutable ? { hint } : {});
}

/**
 * The object without a field that the kube-apiserver reports as a conflict, e.g. `.data.Corefile` or
 * `.spec.template.spec.containers[name="coredns"].image` (structured-merge-diff, fieldpath.Path.String). Dots in keys are not
 * escaped there, so the keys of the object are needed to parse the path.
 * @returns undefined if the object has no such field
 */
export function withoutField(object: JsonMap, field: string): JsonMap | undefined {
  const keys = Object.keys(object).filter((key) => field.startsWith(`.${key}`));
  // the longest key first: `config.conf` before `config`
  for (const key of keys.sort((a, b) => b.length - a.length)) {
    const rest = field.slice(key.length + 1);
    if (!rest) return withEntries(object, { [key]: undefined });
    const pruned = withoutPath(object[key], rest);
    if (pruned) return withEntries(object, { [key]: pruned });
  }
  return undefined;
}

function withoutPath(value: Json | undefined, path: string): Json | undefined {
  if (isMap(value)) return withoutField(value, path);
  return isList(value) ? withoutItem(value, path) : undefined;
}

/** `[name="coredns"]` at the start of a path. Quoted text may contain brackets. */
const LEADING_SELECTOR = /^\[((?:"(?:[^"\\]|\\.)*"|[^\]"])*)\]/;

function withoutItem(list: readonly Json[], path: string): Json | undefined {
  const selector = LEADING_SELECTOR.exec(path);
  if (!selector) return undefined;

  const index = list.findIndex((item, i) => matches(item, i, selector[1] ?? ''));
  if (index < 0) return undefined;

  const rest = path.slice(selector[0].length);
  if (!rest) return list.toSpliced(index, 1);
  const pruned = withoutPath(list[index], rest);
  return pruned && list.with(index, pruned);
}

const KEY_AND_VALUE = /([^=,"]*)=("(?:[^"\\]|\\.)*"|[^,"]*)/g;

/** Selectors are `name="coredns"` or `containerPort=53,protocol="TCP"` for maps, `="a"` for items of a set, and `0` for an index. */
function matches(item: Json, index: number, selector: string): boolean {
  if (/^\d+$/.test(selector)) return index === Number(selector);

  const pairs = [...selector.matchAll(KEY_AND_VALUE)];
  if (!pairs.length) return false;

  return pairs.every(([, key = '', text = '']) => {
    const desired = parseJson(text);
    if (key === '') return sameJson(item, desired);
    return isMap(item) && sameJson(item[key], desired);
  });
}

import { isSuccess } from '../../clients/api-client.ts';
import { type ObjectApi, patchObject, type RetryOptions, readObject, rejection } from '../../clients/api-retry.ts';
import { childPath } from '../../config/tree.ts';
import { type Node, type NodeTaint, PATHS } from '../../kubernetes/api/objects.ts';
import type { Permit } from '../../machines/permit.ts';
import { CONTROL_PLANE_LABEL, type Marks, type NodeMarks } from '../../render/cluster/object.ts';
import { BootstrapError } from '../../util/errors.ts';
import { type JsonMap, listAt, parseJson } from '../../util/json.ts';
import { secondsText } from '../../util/text.ts';
import type { ObjectChange } from '../plan/types.ts';

/**
 * Compares and updates the labels and taints of Nodes, which are called "marks" here. `once` marks are set only when a
 * control-plane node joins; `always` marks come from the cluster file, and are compared in every run.
 */

/** The error for control-plane nodes that did not register in time. */
export function notRegistered(nodes: readonly string[], seconds: number): BootstrapError {
  const subject = nodes.length === 1 ? `the node ${nodes[0]} has` : `the nodes ${nodes.join(', ')} have`;
  const message = `${subject} not registered within ${secondsText(seconds)}`;
  return new BootstrapError('failed', message, { hint: '`journalctl -u kubelet` on the node shows the reason' });
}

/**
 * The annotation that records, as JSON, which labels and taints ("marks") a Node has from the cluster file. managedFields
 * cannot tell: the kubelet owns the labels that it has registered with, and all taints are one field.
 */
const RECORD = 'bootstrap/labels-and-taints';

type AnyTaint = Pick<NodeTaint, 'key' | 'value' | 'effect'>;

/** As for `kubectl taint`: `key=value:NoSchedule`. */
export const taintText = ({ key, value, effect }: AnyTaint): string => `${key}${value ? `=${value}` : ''}:${effect}`;
const includesTaint = (taints: readonly AnyTaint[], taint: AnyTaint): boolean =>
  taints.some((each) => taintText(each) === taintText(taint));

const includesKeyAndEffect = (taints: readonly AnyTaint[], { key, effect }: AnyTaint): boolean =>
  taints.some((each) => each.key === key && each.effect === effect);

const labelText = ([key, value]: readonly [string, string]): string => `${key}=${value}`;

/** @param unknown taints that the Node lacks, and that may or may not have been set earlier; see `missingTaints` */
const recordOf = ({ labels, taints }: Marks, unknown: readonly AnyTaint[] = []): string =>
  JSON.stringify({
    labels: Object.entries(labels).map(labelText).sort(),
    taints: taints.map(taintText).sort(),
    ...(unknown.length > 0 && { unknown: unknown.map(taintText).sort() }),
  });

const NO_MARKS = recordOf({ labels: {}, taints: [] });

/** Whether the Node has a record of its labels and taints, in which no taint is unknown. */
export function hasRecord(node: Node): boolean {
  const recorded = node.metadata?.annotations?.[RECORD];
  return recorded !== undefined && !listAt(parseJson(recorded), 'unknown').length;
}

/** The control-plane label is among the marks that are set only `once`, so it shows that those have been set. */
const isSetUp = (node: Node): boolean => Object.hasOwn(node.metadata?.labels ?? {}, CONTROL_PLANE_LABEL);

/**
 * Classifies the taints of the cluster file that a Node lacks:
 * - `removed`: they were set earlier, and a person or a controller has removed them, as Cilium does when its agent runs.
 * - `unknown`: they would evict pods, and only the machine shows whether they are new or were set at registration and removed.
 * - `added`: all others, which are to be set.
 * - `evicting`: those of `added` that evict pods.
 */
export function missingTaints(node: Node, { once, always, registered = [] }: NodeMarks) {
  const current = node.spec?.taints ?? [];
  const recorded = node.metadata?.annotations?.[RECORD];
  const record = parseJson(recorded ?? '');
  const isUnrecorded = (taint: AnyTaint) =>
    recorded === undefined || listAt(record, 'unknown').includes(taintText(taint));
  // `registered` has the taints with which the kubelet has registered its Node. They only matter where the record says nothing
  const fromRegistration = registered === 'unknown' ? [] : registered.filter(isUnrecorded).map(taintText);
  const setEarlier = [...listAt(record, 'taints'), ...fromRegistration];

  const missing = always.taints.filter((taint) => !includesTaint(current, taint));
  // a taint whose value was changed is not absent, and gets its value back
  const absent = missing.filter((taint) => !includesKeyAndEffect(current, taint));
  const removed = absent.filter((taint) => setEarlier.includes(taintText(taint)));
  const unknown = absent.filter(
    (taint) => registered === 'unknown' && taint.effect === 'NoExecute' && isUnrecorded(taint),
  );
  const added = missing.filter((taint) => !removed.includes(taint) && !unknown.includes(taint));

  // a control-plane node that has just joined gets all its taints immediately
  const hasJustJoined = CONTROL_PLANE_LABEL in once.labels && !isSetUp(node);
  return {
    removed,
    unknown,
    added,
    evicting: hasJustJoined ? [] : added.filter(({ effect }) => effect === 'NoExecute'),
  };
}

/**
 * Compares a Node with its desired labels and taints. A label or taint is only removed if it came from an earlier cluster file,
 * and still has that value.
 * @param mayEvict if false, new taints that evict pods are left for later, and the taints that they would replace are kept
 * @returns `change`: undefined if the labels and taints are right. `patch`: undefined if their record is right too
 */
export function compareMarks(node: Node, marks: NodeMarks, mayEvict = true) {
  const { removed, unknown, evicting } = missingTaints(node, marks);
  const postponed = mayEvict ? unknown : [...unknown, ...evicting];
  const labels = diffLabels(node, marks);
  const taints = diffTaints(node, marks, [...removed, ...postponed]);
  const change = describeChange(marks.node, labels, taints);

  const settledTaints = marks.always.taints.filter((taint) => !postponed.includes(taint));
  const recordText = recordOf({ ...marks.always, taints: settledTaints }, unknown);
  // the annotation is removed if there is nothing to record, except while taints are postponed: without it, they would look
  // unrecorded
  const record = recordText === NO_MARKS && !postponed.length ? undefined : recordText;
  const changesRecord = record !== node.metadata?.annotations?.[RECORD];
  if (!change && !changesRecord) return { change, patch: undefined };

  const version = node.metadata?.resourceVersion;
  const patch: JsonMap = {
    metadata: {
      labels: labels.patch,
      ...(changesRecord && { annotations: { [RECORD]: record ?? null } }),
      ...(version !== undefined && { resourceVersion: version }),
    },
    ...(taints.isChanged && { spec: { taints: taints.patch } }),
  };
  return { change, patch };
}

/** The texts of the labels or taints that a Node has got from an earlier cluster file. */
function earlierMarks(node: Node, { previous }: NodeMarks, list: keyof Marks) {
  const records = [node.metadata?.annotations?.[RECORD], previous && recordOf(previous)];
  return records.flatMap((text) => listAt(parseJson(text ?? ''), list));
}

function diffLabels(node: Node, marks: NodeMarks) {
  const { once, always } = marks;
  const current = node.metadata?.labels ?? {};
  const desired = isSetUp(node) ? always.labels : { ...once.labels, ...always.labels };
  const earlier = earlierMarks(node, marks, 'labels');

  const added = Object.entries(desired).filter(([key, value]) => current[key] !== value);
  const removed = Object.entries(current).filter(([key, value]) => {
    if (Object.hasOwn(desired, key)) return desired[key] !== value;
    return !Object.hasOwn(once.labels, key) && earlier.includes(labelText([key, value]));
  });

  const patch = Object.fromEntries([...removed.map(([key]) => [key, null] as const), ...added]);
  return { added, removed, patch };
}

/** @param skipped desired taints that are not added now */
function diffTaints(node: Node, marks: NodeMarks, skipped: readonly AnyTaint[]) {
  const { once, always } = marks;
  const current = node.spec?.taints ?? [];
  const desired = isSetUp(node) ? always.taints : [...once.taints, ...always.taints];
  const earlier = earlierMarks(node, marks, 'taints');

  const added = desired.filter((taint) => !includesTaint(current, taint) && !skipped.includes(taint));
  const removed = current.filter((taint) => {
    if (includesKeyAndEffect(desired, taint)) return includesKeyAndEffect(added, taint);
    return !includesKeyAndEffect(once.taints, taint) && earlier.includes(taintText(taint));
  });

  // the API replaces the list of taints, so the patch contains all of them
  const patch = [
    ...current.filter((taint) => !removed.includes(taint)),
    ...added.map(({ key, effect, value }) => ({ key, effect, ...(value && { value }) })),
  ];
  return { added, removed, patch, isChanged: added.length + removed.length > 0 };
}

function describeChange(
  name: string,
  labels: ReturnType<typeof diffLabels>,
  taints: ReturnType<typeof diffTaints>,
): ObjectChange | undefined {
  const fields = Object.keys(labels.patch).map((key) => childPath('metadata.labels', key));
  if (taints.isChanged) fields.push('spec.taints');
  if (!fields.length) return undefined;

  const added = namesOf(labels.added, taints.added);
  const removed = namesOf(labels.removed, taints.removed);
  return {
    kind: 'change',
    object: `Node ${name}`,
    ref: { apiVersion: 'v1', kind: 'Node', name },
    fields,
    ...(added.length && { added }),
    ...(removed.length && { removed }),
  };
}

const namesOf = (labels: readonly (readonly [string, string])[], taints: readonly AnyTaint[]): readonly string[] => [
  ...labels.map((label) => `label ${labelText(label)}`),
  ...taints.map((taint) => `taint ${taintText(taint)}`),
];

/**
 * Sets and removes labels and taints. If the node changes at the same time (detected by resourceVersion), it is read again.
 * @param permit if given, the taints that evict pods are added too
 * @returns undefined if the node has not registered
 * @throws BootstrapError `failed` if the kube-apiserver rejects the change
 */
export async function markNode(api: ObjectApi, marks: NodeMarks, retry: RetryOptions, permit?: Permit) {
  const deadline = retry.now() + retry.seconds * 1000;
  for (;;) {
    const before = await readObject(api, PATHS.nodes.named(marks.node), `the node ${marks.node}`, retry);
    if (!before) return undefined;

    const { change, patch } = compareMarks(before, marks, permit !== undefined);
    if (!patch) return 'unchanged';

    const response = await patchObject(api, PATHS.nodes.named(marks.node), patch, retry);
    if (isSuccess(response)) return change ? 'changed' : 'unchanged';
    if (response.status !== 409 || retry.now() >= deadline) throw rejection(response, `change the node ${marks.node}`);
  }
}

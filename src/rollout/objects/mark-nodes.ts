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

/** The error for control-plane nodes that did not register in time. */
export function notRegistered(nodes: readonly string[], seconds: number): BootstrapError {
  const [are, have] = nodes.length === 1 ? ['the node', 'has'] : ['the nodes', 'have'];
  const message = `${are} ${nodes.join(', ')} ${have} not registered within ${secondsText(seconds)}`;
  return new BootstrapError('failed', message, { hint: '`journalctl -u kubelet` on the node shows the reason' });
}

/**
 * The annotation with the labels and taints that a Node has from the cluster file, as JSON. Field management cannot tell:
 * the kubelet owns the labels that it has registered with, and all taints are one field.
 */
const RECORD = 'bootstrap/labels-and-taints';

type AnyTaint = Pick<NodeTaint, 'key' | 'value' | 'effect'>;

/** As for `kubectl taint`: `key=value:NoSchedule`. */
export const taintText = ({ key, value, effect }: AnyTaint): string => `${key}${value ? `=${value}` : ''}:${effect}`;
const isSameKind = (a: AnyTaint, b: AnyTaint): boolean => a.key === b.key && a.effect === b.effect;

const labelText = ([key, value]: readonly [string, string]): string => `${key}=${value}`;

/** @param unknown see `missingTaints` */
const recordOf = ({ labels, taints }: Marks, unknown: readonly AnyTaint[] = []): string =>
  JSON.stringify({
    labels: Object.entries(labels).map(labelText).sort(),
    taints: taints.map(taintText).sort(),
    ...(unknown.length > 0 && { unknown: unknown.map(taintText).sort() }),
  });

const NO_MARKS = recordOf({ labels: {}, taints: [] });

/** Whether its record shows for all taints if they were set. */
export function hasRecord(node: Node): boolean {
  const recorded = node.metadata?.annotations?.[RECORD];
  return recorded !== undefined && !listAt(parseJson(recorded), 'unknown').length;
}

const isSetUp = (node: Node): boolean => Object.hasOwn(node.metadata?.labels ?? {}, CONTROL_PLANE_LABEL);

/**
 * The taints of the cluster file that a Node lacks.
 * @returns `removed`: they were set once, and a person or a controller has removed them, as Cilium does when its agent runs. `evicting`:
 *   the new ones that evict pods. `unknown`: they would evict pods, and only the machine shows whether it has registered with them
 */
export function missingTaints(node: Node, { once, always, registered = [] }: NodeMarks) {
  const has = node.spec?.taints ?? [];
  const recorded = node.metadata?.annotations?.[RECORD];
  const record = parseJson(recorded ?? '');
  const isUnrecorded = (taint: AnyTaint) =>
    recorded === undefined || listAt(record, 'unknown').includes(taintText(taint));
  const set = [
    ...listAt(record, 'taints'),
    ...(registered === 'unknown' ? [] : registered.filter(isUnrecorded).map(taintText)),
  ];

  const missing = always.taints.filter((taint) => !has.map(taintText).includes(taintText(taint)));
  // one whose value was changed is still there, and gets its value back
  const absent = missing.filter((taint) => !has.some((each) => isSameKind(each, taint)));
  const removed = absent.filter((taint) => set.includes(taintText(taint)));
  const unknown = absent.filter(
    (taint) => registered === 'unknown' && taint.effect === 'NoExecute' && isUnrecorded(taint),
  );
  const added = missing.filter((taint) => !removed.includes(taint) && !unknown.includes(taint));

  const hasJustJoined = CONTROL_PLANE_LABEL in once.labels && !isSetUp(node);
  return {
    removed,
    unknown,
    added,
    evicting: hasJustJoined ? [] : added.filter(({ effect }) => effect === 'NoExecute'),
  };
}

/**
 * Compares a Node with its desired labels and taints. Only those from an earlier cluster file are removed, and only if they still have
 * that value. The control-plane label shows whether the node was set up before.
 * @param mayEvict otherwise, the taints that evict pods are left for later, and so are those that they replace
 * @returns `change`: undefined if the labels and taints are right. `patch`: undefined if their record is right too
 */
export function compareMarks(node: Node, marks: NodeMarks, mayEvict = true) {
  const { node: name, once, always, previous } = marks;
  const { removed: dropped, unknown, evicting } = missingTaints(node, marks);
  const later = mayEvict ? unknown : [...unknown, ...evicting];
  const hasLabels = node.metadata?.labels ?? {};
  const hasTaints = node.spec?.taints ?? [];
  const recorded = node.metadata?.annotations?.[RECORD];
  const text = recordOf({ ...always, taints: always.taints.filter((taint) => !later.includes(taint)) }, unknown);
  const record = text === NO_MARKS && !later.length ? undefined : text;
  const earlier = [recorded, previous && recordOf(previous)].map((text) => parseJson(text ?? ''));
  const wasSet = (list: keyof Marks, text: string) => earlier.some((each) => listAt(each, list).includes(text));
  const isNew = !isSetUp(node);

  const wantedLabels = { ...(isNew && once.labels), ...always.labels };
  const newLabels = Object.entries(wantedLabels).filter(([key, value]) => hasLabels[key] !== value);
  const oldLabels = Object.entries(hasLabels).filter(([key, value]) =>
    Object.hasOwn(wantedLabels, key)
      ? wantedLabels[key] !== value
      : !Object.hasOwn(once.labels, key) && wasSet('labels', labelText([key, value])),
  );

  const wantedTaints = [...(isNew ? once.taints : []), ...always.taints];
  const newTaints = wantedTaints.filter(
    (taint) =>
      !hasTaints.map(taintText).includes(taintText(taint)) && !dropped.includes(taint) && !later.includes(taint),
  );
  const oldTaints = hasTaints.filter((taint) =>
    wantedTaints.some((each) => isSameKind(each, taint))
      ? newTaints.some((each) => isSameKind(each, taint))
      : !once.taints.some((each) => isSameKind(each, taint)) && wasSet('taints', taintText(taint)),
  );

  const labels = Object.fromEntries([...oldLabels.map(([key]) => [key, null] as const), ...newLabels]);
  const changesTaints = newTaints.length + oldTaints.length > 0;
  const fields = [
    ...Object.keys(labels).map((key) => childPath('metadata.labels', key)),
    ...(changesTaints ? ['spec.taints'] : []),
  ];
  const added = namesOf(newLabels, newTaints);
  const removed = namesOf(oldLabels, oldTaints);
  const change: ObjectChange | undefined = fields.length
    ? {
        kind: 'change',
        object: `Node ${name}`,
        ref: { apiVersion: 'v1', kind: 'Node', name },
        fields,
        ...(added.length && { added }),
        ...(removed.length && { removed }),
      }
    : undefined;
  // the API replaces the list of taints, so the patch contains all of them
  const taints = [
    ...hasTaints.filter((taint) => !oldTaints.includes(taint)),
    ...newTaints.map(({ key, effect, value }) => ({ key, effect, ...(value && { value }) })),
  ];
  const version = node.metadata?.resourceVersion;
  const patch: JsonMap = {
    metadata: {
      labels,
      ...(record !== recorded && { annotations: { [RECORD]: record ?? null } }),
      ...(version !== undefined && { resourceVersion: version }),
    },
    ...(changesTaints && { spec: { taints } }),
  };
  return { change, patch: change || record !== recorded ? patch : undefined };
}

const namesOf = (labels: readonly (readonly [string, string])[], taints: readonly AnyTaint[]): readonly string[] => [
  ...labels.map((label) => `label ${labelText(label)}`),
  ...taints.map((taint) => `taint ${taintText(taint)}`),
];

/**
 * Sets and removes labels and taints. If the node changes at the same time (detected by resourceVersion), it is read again.
 * @param permit also adds the taints that evict pods
 * @returns undefined if the node has not registered
 * @throws BootstrapError `failed` if the kube-apiserver rejects the change
 */
export async function markNode(api: ObjectApi, marks: NodeMarks, retry: RetryOptions, permit?: Permit) {
  const end = retry.now() + retry.seconds * 1000;
  for (;;) {
    const before = await readObject(api, PATHS.nodes.named(marks.node), `the node ${marks.node}`, retry);
    if (!before) return undefined;

    const { change, patch } = compareMarks(before, marks, permit !== undefined);
    if (!patch) return 'unchanged';

    const answer = await patchObject(api, PATHS.nodes.named(marks.node), patch, retry);
    if (isSuccess(answer)) return change ? 'changed' : 'unchanged';
    if (answer.status !== 409 || retry.now() >= end) throw rejection(answer, `change the node ${marks.node}`);
  }
}

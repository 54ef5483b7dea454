import { isSuccess } from '../../clients/api-client.ts';
import { type ObjectApi, patchObject, type RetryOptions, readObject, rejection } from '../../clients/api-retry.ts';
import { type Node, type NodeTaint, PATHS } from '../../kubernetes/objects.ts';
import { CONTROL_PLANE_LABEL, type NodeMarks } from '../../render/cluster/object.ts';
import { BootstrapError } from '../../util/errors.ts';
import { secondsText } from '../../util/text.ts';

/** The error for control-plane nodes that did not register in time. */
export function notRegistered(nodes: readonly string[], seconds: number): BootstrapError {
  const [are, have] = nodes.length === 1 ? ['the node', 'has'] : ['the nodes', 'have'];
  const message = `${are} ${nodes.join(', ')} ${have} not registered within ${secondsText(seconds)}`;
  return new BootstrapError('failed', message, { hint: '`journalctl -u kubelet` on the node shows the reason' });
}

/**
 * The labels and taints that a node lacks; undefined if it has them all. Others are never changed. The control-plane label shows
 * whether the node was set up before. The API replaces the list of taints, so `taints` contains all of them.
 */
export function missingMarks(node: Node, { once, always }: NodeMarks) {
  const has = node.metadata?.labels ?? {};
  const isNew = !Object.hasOwn(has, CONTROL_PLANE_LABEL);
  const wanted = { ...(isNew && once.labels), ...always.labels };
  const labels = Object.fromEntries(Object.entries(wanted).filter(([key, value]) => has[key] !== value));

  let taints = node.spec?.taints ?? [];
  let changed = false;
  for (const { key, value, effect } of [...(isNew ? once.taints : []), ...always.taints]) {
    const isThis = (taint: NodeTaint) => taint.key === key && taint.effect === effect;
    const found = taints.find(isThis);
    if (found && (found.value ?? '') === (value ?? '')) continue;
    changed = true;
    taints = [...taints.filter((taint) => !isThis(taint)), { key, effect, ...(value && { value }) }];
  }
  if (!changed && !Object.keys(labels).length) return undefined;
  return { labels, taints: changed ? taints : undefined };
}

/**
 * Adds missing labels and taints. If the node changes at the same time (detected by resourceVersion), it is read again.
 * @returns undefined if the node has not registered
 * @throws BootstrapError `failed` if the kube-apiserver rejects the change
 */
export async function markNode(api: ObjectApi, marks: NodeMarks, retry: RetryOptions) {
  const end = retry.now() + retry.seconds * 1000;
  for (;;) {
    const before = await readObject(api, PATHS.nodes.named(marks.node), `the node ${marks.node}`, retry);
    if (!before) return undefined;
    const change = missingMarks(before, marks);
    if (!change) return 'unchanged';
    const version = before.metadata?.resourceVersion;
    const body: Node = {
      metadata: { labels: change.labels, ...(version !== undefined && { resourceVersion: version }) },
      ...(change.taints && { spec: { taints: change.taints } }),
    };
    const answer = await patchObject(api, PATHS.nodes.named(marks.node), body, retry);
    if (isSuccess(answer)) return 'changed';
    if (answer.status !== 409 || retry.now() >= end) throw rejection(answer, `change the node ${marks.node}`);
  }
}

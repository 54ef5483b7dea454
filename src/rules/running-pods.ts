import { fullName } from '../kubernetes/api/manifest.ts';
import type { Node, Pod } from '../kubernetes/api/objects.ts';
import { listForbiddenSysctls } from '../kubernetes/kubelet/admission.ts';
import { findShortages, type Resource, type Shortage } from '../kubernetes/kubelet/allocatable.ts';
import { asSettings } from '../kubernetes/kubelet/pod-state.ts';
import { listed } from '../util/text.ts';
import type { NodeWithDisks } from './kubelet.ts';
import type { Rejection } from './rejection.ts';

/**
 * Rules against kubelet settings with which the pods on a node could no longer run: too few resources, or forbidden
 * sysctls.
 */

/** A node whose kubelet gets new settings, with the pods that must keep running and the static pods that start. */
export interface PodsOnNode extends Omit<NodeWithDisks, 'disks'> {
  readonly nodeObject: Node;
  readonly staying: readonly Pod[];
  readonly added: readonly Pod[];
}

export function podsThatDoNotFit({ node, nodeObject, wanted, staying, added }: PodsOnNode): readonly Rejection[] {
  return findShortages(nodeObject, asSettings(wanted), staying, added).map((shortage) => ({
    field: 'spec.kubelet',
    message: describeShortage(node, shortage),
    hint: 'leave more resources for pods, or move the pods first',
  }));
}

export function podsWithForbiddenSysctls({ node, now, wanted, staying }: PodsOnNode): readonly Rejection[] {
  return staying.flatMap((pod) => {
    const sysctls = pod.status?.phase === 'Running' ? listForbiddenSysctls(pod, now, wanted) : [];
    const message = `${node}: ${fullName(pod)} sets ${listed(sysctls)}, which would no longer be allowed`;
    return sysctls.length ? { field: 'spec.kubelet', message, hint: 'keep these sysctls in allowedUnsafeSysctls' } : [];
  });
}

function formatAmount(resource: Resource, thousandths: number): string {
  if (resource === 'cpu') return `${thousandths}m`;
  const amount = thousandths / 1000;
  return resource === 'pods' ? String(amount) : `${Math.round(amount / 2 ** 20)}Mi`;
}

function describeShortage(node: string, { resource, allocatable, requested, pods }: Shortage): string {
  const amounts = `${formatAmount(resource, requested)} requested, ${formatAmount(resource, allocatable)} allocatable`;
  return `${node}: ${listed(pods.map(fullName), 10)} would no longer fit (${resource}: ${amounts})`;
}

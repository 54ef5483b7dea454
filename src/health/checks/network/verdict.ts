/** Judges one result of a network probe (`probe.ts`): passed, failed, or unknown if the failure can be normal (`traffic.ts`). */

import type { Pod } from '../../../kubernetes/api/objects.ts';
import { uidOf } from '../../../kubernetes/api/objects.ts';
import type { ProbeOutcome, ProbeResult, ProbeTarget } from '../../../machines/probe.ts';
import type { Excuse, PodTraffic } from './traffic.ts';

/** A connection that pods need. */
export interface NetworkCheck extends ProbeTarget {
  /** What its result means: '' if the check passed. */
  readonly judge: (result: ProbeOutcome) => string;
  /** The pods that respond, unless they use the network of their node. */
  readonly servers: readonly Pod[];
  /** Why the node itself may get this error although its pods can connect; '' if they would get it too. */
  readonly excuseOfNode: (error: string) => string;
}

export type NetworkVerdict =
  | { readonly kind: 'passed' }
  /** @param worksFromNode only the pod cannot connect, so its packets are not forwarded */
  | { readonly kind: 'failed'; readonly error: string; readonly worksFromNode?: boolean }
  /** The connection failed, but that also happens in healthy clusters. */
  | { readonly kind: 'unknown'; readonly error: string; readonly excuse: Excuse };

/** How probe.sh reports that nothing came back. */
export const NO_RESPONSE = 'no response';

/** Decides whether the result of a probe on this node shows that pods cannot use the cluster. */
export async function verdictOf(
  traffic: PodTraffic,
  node: string,
  check: NetworkCheck,
  result: ProbeResult,
): Promise<NetworkVerdict> {
  const error = check.judge(result);
  if (!error) return { kind: 'passed' };
  // a wrong response, which no policy or route explains
  if ('response' in result) return { kind: 'failed', error };

  const excuseOfServers = await traffic.to(check.servers);
  // the probe has run on the node itself
  if (result.pod === undefined) {
    if (excuseOfServers) return { kind: 'unknown', error, excuse: excuseOfServers };

    const message = check.excuseOfNode(error);
    return message ? { kind: 'unknown', error, excuse: { code: 'node', message } } : { kind: 'failed', error };
  }

  // a pod has failed to connect; if that can be normal, the result of its node counts instead
  const fromNode = await verdictOf(traffic, node, check, result.fromNode ?? { error });
  const excuse = excuseOfServers ?? (await traffic.from(node, result.pod));
  if (excuse) return fromNode.kind === 'unknown' ? { kind: 'unknown', error, excuse } : fromNode;
  if (error === NO_RESPONSE && mayOnlyLackHairpin(check, result.pod, fromNode)) return fromNode;

  return { kind: 'failed', error, worksFromNode: fromNode.kind === 'passed' };
}

/**
 * Whether the failure may only mean that the probing pod was sent back to itself by its own Service. That works only in hairpin
 * mode, which other pods do not need. It is assumed if the node can connect, or if that is unknown and the pod is the only
 * server.
 */
function mayOnlyLackHairpin({ servers }: NetworkCheck, uid: string, fromNode: NetworkVerdict): boolean {
  const isOwnService = servers.some((pod) => uidOf(pod) === uid);
  if (!isOwnService) return false;
  return fromNode.kind === 'passed' || (fromNode.kind === 'unknown' && servers.length === 1);
}

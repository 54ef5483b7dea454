/** The part of `status` that reads static pods and their mirror pods. */

import type { ApiClient } from '../../clients/api-client.ts';
import type { RenderedCluster } from '../../directory/cluster-directory.ts';
import { desiredStaticPods, readPublished } from '../../directory/static-pods.ts';
import type { Finding } from '../../health/causes/table.ts';
import {
  rejectedMirrorFinding,
  staticPodFindings,
  withRejectedMirrors,
} from '../../health/checks/status/static-pods.ts';
import { observePods } from '../../health/pods/observe.ts';
import { isReached, type NodeState } from '../../health/state/node-state.ts';
import type { Connections } from '../../session/connections.ts';

/**
 * Checks the user's static pods, and why mirror pods of the control plane are missing. The health checks of a change leave both out.
 * @returns the same nodes with their rejected mirror pods, and all findings
 */
export async function observeStaticPodHealth(
  directory: RenderedCluster,
  { controlPlane, workers, unreachable, signal }: Connections,
  api: ApiClient | undefined,
  states: readonly NodeState[],
): Promise<{ readonly nodes: readonly NodeState[]; readonly findings: readonly Finding[] }> {
  const nodes = await Promise.all(states.map((state) => withRejectedMirrors(state, controlPlane)));
  const ofMirrors = nodes.flatMap(({ node, rejectedMirrors = [] }) =>
    [...rejectedMirrors].map(([pod, message]) => rejectedMirrorFinding(api, node, pod, message)),
  );
  const findings = await Promise.all(ofMirrors);

  // a node without a revision, or in the middle of one, is reported as such
  const settled = states
    .filter(isReached)
    .filter(({ contact: { facts } }) => facts.current !== undefined && facts.transaction === undefined);
  const wanted = desiredStaticPods(directory);
  const hasPods = new Set(wanted.declared.map(({ node }) => node));
  const names = settled.map(({ node }) => node).filter((node) => hasPods.has(node));
  if (!names.length) return { nodes, findings };

  const published = readPublished(directory.workspace.dir);
  const reached = [...controlPlane, ...workers];
  const seen = await observePods({ nodes: names, reached, unreachable, api, wanted, published, signal });
  return { nodes, findings: [...findings, ...(await staticPodFindings(wanted, seen, api))] };
}

/**
 * For the steps of a rotation that restart a kubelet or a static pod, so that it reads the files that a phase has
 * already installed.
 */

import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { lockNodes } from '../../machines/node-locks.ts';
import type { Permit } from '../../machines/permit.ts';
import { GATE_SECONDS } from '../../rollout/control-plane/gates.ts';
import { disruptNode, only } from '../../rollout/disrupt-node.ts';
import type { RotationContext } from './context.ts';

/**
 * Restarts something on a node whose files do not change, with the locks and checks of a rollout.
 * @throws BootstrapError `refused` if the cluster cannot do without the node
 */
export async function restartOnNode(
  { run, connections: { controlPlane, observer } }: RotationContext,
  node: ManagedNode,
  restart: (permit: Permit) => Promise<void>,
): Promise<void> {
  const { onEvent, signal } = run;
  const context = { ...run.settings.times, onEvent, signal, observer, gateSeconds: GATE_SECONDS };

  const controlPlaneChecks = controlPlane.includes(node)
    ? { context, controlPlane, nodes: controlPlane.map(({ name }) => name), stopsEtcd: false }
    : undefined;
  const step = { node: node.name, controlPlane: controlPlaneChecks, begin: only(restart) };

  const nodesToLock = [...new Set([...controlPlane, node])];
  await using _locks = await lockNodes(nodesToLock, run.who);
  await disruptNode(context, step);
}

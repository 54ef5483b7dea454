import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { findNode } from '../../../health/state/node-objects.ts';
import { hasStoppedReporting } from '../../../health/state/through-api.ts';
import { type Node, nodeAddresses } from '../../../kubernetes/api/objects.ts';
import { machineDataLines, machineLosses, readMachineData } from '../../../session/machine-losses.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import type { Task } from '../task.ts';

const MACHINE_ID = '/etc/machine-id';

/** Reports the data that is lost when a new machine replaces an old one: it takes over its Node, but not its local volumes. */
export const findDataOnOldMachines: Task = async ({ api, machines, surveyed, force, signal }) => {
  const empty = machines.filter(({ name }) => surveyed.get(name)?.facts.revisions.length === 0);
  if (!api || !empty.length) return undefined;

  const replaced = await mapConcurrent(empty, async (machine) => {
    const object = await findNode(api, machine.name);
    return object && (await isOtherMachine(machine, object)) ? machine.name : [];
  });
  const entries = empty.map(({ node }) => node);
  const data = await readMachineData(api, replaced.flat(), signal, entries);
  const ofOldMachine = (text: string) => `the old machine of ${text}`;
  return {
    warnings: machineDataLines(data).map(ofOldMachine),
    losses: machineLosses(data, force).map((loss) => ({ ...loss, message: ofOldMachine(loss.message) })),
  };
};

/**
 * Whether another machine has registered this Node. The lack of revisions does not show that: a machine that was reset,
 * or is taken over from kubeadm, has none either.
 */
async function isOtherMachine({ node, agent }: ManagedNode, object: Node): Promise<boolean> {
  const registered = nodeAddresses(object, 'InternalIP');
  // the addresses are compared first, because clones of one image can have the same machine ID
  if (registered.length > 0 && !node.addresses.some((address) => registered.includes(address))) return true;

  const oldId = object.status?.nodeInfo?.machineID;
  const id = oldId && (await agent.read([MACHINE_ID])).get(MACHINE_ID)?.toString().trim();
  // without IDs to compare, a Node that no longer reports is taken for that of an old machine
  return id ? id !== oldId : hasStoppedReporting(object);
}

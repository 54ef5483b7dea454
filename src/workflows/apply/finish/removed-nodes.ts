import type { ApiClient } from '../../../clients/api-client.ts';
import { allNodes, type ClusterNode } from '../../../config/cluster.ts';
import { type Loss, rejectUnplannedLosses } from '../../../directory/losses.ts';
import { ETCD_MANIFEST } from '../../../health/connect/managed-node.ts';
import type { EtcdMemberView } from '../../../health/etcd/quorum.ts';
import { listNodes, readNode } from '../../../health/state/node-objects.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { type Node, nodeAddresses } from '../../../kubernetes/api/objects.ts';
import type { NodeAgent } from '../../../machines/agent.ts';
import { lockNodes } from '../../../machines/node-locks.ts';
import type { Permit } from '../../../machines/permit.ts';
import { etcdSetting, processOf } from '../../../render/manifests/process.ts';
import { removeEtcdMember } from '../../../rollout/control-plane/change-members.ts';
import { disruptNode, only } from '../../../rollout/disrupt-node.ts';
import { drainNode, removeNodeObject } from '../../../rollout/drain.ts';
import type { PlanPart } from '../../../rollout/plan/types.ts';
import { readyApi } from '../../../session/connections.ts';
import {
  type MachineData,
  machineDataLines,
  machineLosses,
  NO_MACHINE_DATA,
  readMachineData,
} from '../../../session/machine-losses.ts';
import { suggest } from '../../../util/advice.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import type { TaskContext } from '../context.ts';
import type { TaskInput } from '../input.ts';
import type { Task } from '../task.ts';
import {
  connectToOldMachine,
  isControlPlaneNode,
  listOldMachines,
  machineOfMember,
  removedMembers,
  resetHint,
  stillRunningWarning,
  stopOldMachine,
} from './old-machines.ts';

/** The task that takes nodes out of the cluster after they were removed from the cluster file. */

interface NodeRemovalOptions {
  /** Nodes that were just removed from the cluster file, with their SSH settings. */
  readonly removed: readonly ClusterNode[];
  /** Their machines are reset afterwards. */
  readonly willReset: boolean;
}

/** For nodes that are no longer in the cluster file: drains them, and removes their etcd members and Node objects. */
export const createNodeRemovalTask =
  (removal: NodeRemovalOptions): Task =>
  async (input) => {
    const { api, config, chosen, rendered } = input;
    const areAllChosen = allNodes(config.cluster).every(({ name }) => chosen.has(name));
    const names = api && areAllChosen ? await listRemovedNodes(api, rendered.former) : [];
    if (!names.length && !removedMembers(input).length) return undefined;

    const data = api ? await readMachineData(api, names, input.signal, removal.removed) : NO_MACHINE_DATA;
    const losses = machineLosses(data, input.force);
    return {
      step: 'removing nodes from the cluster',
      ...(names.length && { part: describeNodeRemovals(names, data) }),
      losses,
      run: (context) => removeNodes(context, { ...input, ...removal }, names, losses),
    };
  };

export const deleteRemovedNodes = createNodeRemovalTask({ removed: [], willReset: false });

const NODE_REMOVAL_TEXT = 'which is not in the cluster file: its pods are evicted, and its Node object is deleted';

export const describeNodeRemovals = (nodes: readonly string[], data: MachineData): PlanPart => ({
  label: 'removes',
  rows: [...nodes.map((node) => `${node}, ${NODE_REMOVAL_TEXT}`), ...machineDataLines(data)],
  summary: nodes.map((node) => `${node} is removed from the cluster`),
  restarts: ['pods'],
  done: `${nodes.join(', ')} ${nodes.length === 1 ? 'is' : 'are'} removed from the cluster`,
  data: { departs: nodes, ...(data.volumes.length && { volumes: data.volumes }) },
});

/**
 * Nodes that still exist in the cluster but not in the cluster file.
 * @param former names that were in the cluster file before
 */
export async function listRemovedNodes(
  api: Pick<ApiClient, 'list'>,
  former: ReadonlySet<string>,
): Promise<readonly string[]> {
  if (!former.size) return [];
  const nodes = (await listNodes(api)).map(nameOf);
  return [...former].filter((name) => nodes.includes(name.toLowerCase())).sort();
}

async function removeNodes(
  context: TaskContext,
  input: TaskInput & NodeRemovalOptions,
  nodes: readonly string[],
  losses: readonly Loss[],
): Promise<void> {
  const { run, times } = context;
  const { connections, controlPlane, force = false, willReset } = input;
  const { signal } = run;
  const api = await readyApi(connections);
  rejectUnplannedLosses(losses, machineLosses(await readMachineData(api, nodes, signal, input.removed), force));

  for (const node of nodes) {
    const drain = async (permit: Permit) => {
      const remaining = await drainNode(run, api, node, { permit, seconds: times.readySeconds, force });
      if (remaining.length)
        run.warn(`${node} does not respond, so these pods may still run there: ${remaining.join(', ')}`);
    };
    // `only()` adds no work: the drain is the entire step
    await disruptNode(context, { node, drain, begin: only() });
  }

  for (const member of controlPlane?.members.leaving ?? []) {
    // the `--gate` program has already run for the drained nodes. `removeEtcdMember` checks the quorum
    const gate = nodes.includes(member.name) ? undefined : context.gate;
    const begin = only((permit) => removeMember(context, input, member, permit));
    await disruptNode({ ...context, gate }, { node: member.name || member.id, begin });
  }

  // The machines are stopped before their Node objects are deleted. If this run is interrupted, the next one needs the addresses
  // in those objects to find them.
  const objects = await mapConcurrent(nodes, (node) => readNode(api, node).catch(() => undefined));
  const stopped = new Set<string>();
  for (const machine of listOldMachines(input, objects)) {
    if (await stopOldMachine(run, input, machine)) stopped.add(machine.name);
    else run.warn(...stillRunningWarning(machine, input.config.cluster));
  }

  for (const [i, node] of nodes.entries()) {
    await removeNodeObject(api, node, signal);
    run.note('was drained, and its Node object was deleted', node);
    const isWorker = !stopped.has(node) && !isControlPlaneNode(objects[i]);
    if (!willReset && isWorker) run.warn(...buildCleanupWarning(node, objects[i]));
  }
}

/**
 * Removes an etcd member. If its machine is reachable, its API server is stopped first, because that cannot serve without etcd.
 */
async function removeMember(
  context: TaskContext,
  input: TaskInput & NodeRemovalOptions,
  member: EtcdMemberView,
  permit: Permit,
): Promise<void> {
  const { run } = context;
  const node = member.healthy ? machineOfMember(input, member) : undefined;
  if (!node) return removeEtcdMember(context, member);

  const { name } = node;
  await using connection = await connectToOldMachine(run, input, node);
  const { agent } = connection;
  if (!agent || !(await isEtcdMemberHost(agent, member))) {
    const what = `${name} cannot be reached at ${node.ssh.host}, so requests to its API server fail until load balancers notice that it has no etcd`;
    run.warn(what, `${suggest('bootstrap nodes remove')} connects with the SSH settings of the removed node`);
    return await removeEtcdMember(context, member);
  }

  await using _locks = await lockNodes([{ agent }], run.who);
  await permit.use(agent).apiServer('stop');
  run.note('its API server was stopped', name);
  await removeEtcdMember(context, member).catch(async (error: unknown) => {
    // the member was not removed, so its API server must serve again
    await agent.apiServer('start');
    throw error;
  });
}

/** Whether the machine really runs this member. Its address may be only a guess of `machineOfMember`. */
async function isEtcdMemberHost(agent: NodeAgent, { peerUrls }: EtcdMemberView): Promise<boolean> {
  const files = await agent.read([ETCD_MANIFEST]).catch(() => undefined);
  const process = processOf(String(files?.get(ETCD_MANIFEST) ?? ''), 'etcd');
  if (typeof process === 'string') return false;

  const ownUrls = etcdSetting(process, 'initial-advertise-peer-urls')?.split(',') ?? [];
  return peerUrls.some((url) => ownUrls.includes(url));
}

/**
 * A warning about what a removed worker may still do, and how to reset it.
 * @param object its Node, if the API had one
 */
function buildCleanupWarning(node: string, object: Node | undefined): readonly [what: string, hint: string] {
  const [address] = nodeAddresses(object, 'InternalIP');
  return [`if a kubelet still runs on ${node}, it registers the node again when it restarts`, resetHint(node, address)];
}

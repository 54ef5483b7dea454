import { allNodes, type Cluster, type ClusterNode } from '../../../config/cluster.ts';
import type { EtcdMemberView } from '../../../health/etcd/quorum.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { type Node, nodeAddresses } from '../../../kubernetes/api/objects.ts';
import { parseEtcdUrl } from '../../../kubernetes/values/addresses.ts';
import type { NodeAgent } from '../../../machines/agent.ts';
import { lockNodes } from '../../../machines/node-locks.ts';
import { openAgent } from '../../../machines/open-agent.ts';
import { CONTROL_PLANE_LABEL } from '../../../render/cluster/object.ts';
import { KUBELET_DROP_IN } from '../../../render/layout.ts';
import { withoutGates } from '../../../rollout/disrupt-node.ts';
import { flagsInDropIn } from '../../../rules/running.ts';
import { openTransports } from '../../../session/connections.ts';
import type { Run } from '../../../session/run.ts';
import { compareWithNodeRecords } from '../../../session/session.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError, ignoreBootstrapError, replaceHint } from '../../../util/errors.ts';
import { shellQuoted } from '../../../util/posix-quote.ts';
import { withResources } from '../../../util/resources.ts';
import type { TaskInput } from '../input.ts';
import type { Task } from '../task.ts';

/**
 * Finds and stops the machines of control-plane nodes that were removed or replaced. They are no longer in the cluster
 * file, so they need their own connections, and their addresses may already belong to other machines.
 */

/** `removed`: the nodes that were just removed from the cluster file, with their SSH settings. */
type Input = TaskInput & { readonly removed: readonly ClusterNode[] };

export const isControlPlaneNode = (object: Node | undefined): boolean =>
  CONTROL_PLANE_LABEL in (object?.metadata?.labels ?? {});

/** The members that this run removes, without those whose machine gets a new member. */
export function removedMembers({ controlPlane, config }: TaskInput): readonly EtcdMemberView[] {
  const { dead = [], leaving = [], joining = [] } = controlPlane?.members ?? {};
  const isRebuilt = (member: EtcdMemberView) =>
    joining.some(
      ({ replaces, peerUrls }) => replaces === member && peerUrls.some((url) => member.peerUrls.includes(url)),
    );
  return config.cluster.controlPlaneNodes.length ? [...dead.filter((member) => !isRebuilt(member)), ...leaving] : [];
}

/**
 * The settings for connecting to an old machine. If they are no longer known, it gets the SSH settings of the first
 * control-plane node, with its own old address.
 */
function machineAt({ removed, config }: Input, name: string, host: string | undefined): ClusterNode | undefined {
  const known = removed.find(
    (node) => node.name.toLowerCase() === name.toLowerCase() || node.addresses.includes(host ?? ''),
  );
  const [first] = config.cluster.controlPlaneNodes;
  if (known || !first || !host) return known;
  return { ...first, name, addresses: [host], transport: 'ssh', ssh: { ...first.ssh, host } };
}

export const machineOfMember = (input: Input, { name, peerUrls: [url = ''] }: EtcdMemberView) =>
  machineAt(input, name, parseEtcdUrl(url)?.host);

/**
 * The control-plane machines that leave the cluster, or that a new machine at another address replaces.
 * @param objects the Nodes that are removed
 */
export function listOldMachines(input: Input, objects: readonly (Node | undefined)[]): readonly ClusterNode[] {
  const ofNodes = objects.map((object) => {
    const [address] = nodeAddresses(object, 'InternalIP');
    return object && isControlPlaneNode(object) ? machineAt(input, nameOf(object), address) : undefined;
  });
  // a member without a name has never started
  const ofMembers = removedMembers(input).flatMap((member) => (member.name ? machineOfMember(input, member) : []));
  const machines = [...ofNodes, ...ofMembers].filter((machine) => machine !== undefined);
  return [...new Map(machines.map((machine) => [machine.name.toLowerCase(), machine])).values()];
}

/** @returns no `agent` if the machine is unreachable */
export async function connectToOldMachine(
  run: Run,
  { workspace, config }: TaskInput,
  machine: ClusterNode,
): Promise<AsyncDisposable & { readonly agent: NodeAgent | undefined }> {
  const { name } = machine;
  // it is not in the cluster file, so the connection uses a copy of the cluster that contains only this node
  const cluster = { ...config.cluster, controlPlaneNodes: [], workers: [machine] };
  await using resources = new AsyncDisposableStack();
  const { transports, unreachable } = resources.use(
    await openTransports(run, { cluster, machines: new Set([name]), needed: new Set() }),
  );

  const transport = unreachable.has(name) ? undefined : transports.get(name);
  const agent = transport && openAgent(transport, { packageDir: workspace.packageDir, signal: run.signal });
  return withResources({ agent }, resources);
}

/**
 * Stops the pods and the kubelet of an old control-plane machine, so that it cannot take the API's address or register again.
 * @returns false if it is unreachable, or another machine has its address
 * @throws BootstrapError if it responds, but cannot be stopped
 */
export async function stopOldMachine(run: Run, input: TaskInput, machine: ClusterNode): Promise<boolean> {
  await using connection = await connectToOldMachine(run, input, machine);
  const { agent } = connection;
  if (!agent || !(await isStillThatMachine(agent, input, machine))) return false;

  const address = virtualAddress(input.config.cluster);
  try {
    await using _lock = await lockNodes([{ agent }], run.who);
    await withoutGates('reset').use(agent).leave(address);
  } catch (error) {
    if (run.signal.aborted || !(error instanceof BootstrapError)) throw error;
    throw replaceHint(error, `turn the machine at ${machine.ssh.host} off, and run ${suggest('bootstrap apply')}`);
  }
  run.note(
    `its old machine has no pods, and its kubelet is disabled. ${resetHint(machine.name, machine.addresses[0])}`,
    machine.name,
  );
  return true;
}

/**
 * Stops keepalived on the leaving machines before the other nodes are updated, so that one of those takes over the API's
 * address. After the update they would no longer be its peers, so two machines would hold the address, and the ARP caches of
 * clients could keep pointing to the leaving one.
 */
export const createAddressReleaseTask =
  (removed: Input['removed']): Task =>
  (input) => {
    const { loadBalancer, endpoint, controlPlaneNodes } = input.config.cluster;
    const { leaving = [], joining = [] } = input.controlPlane?.members ?? {};
    const hasSuccessor = controlPlaneNodes.length > joining.length;
    if (loadBalancer.type !== 'haproxy-keepalived' || !endpoint || !leaving.length || !hasSuccessor) return undefined;

    const release = async (run: Run, machine: ClusterNode) => {
      await using connection = await connectToOldMachine(run, input, machine);
      const { agent } = connection;
      if (!agent || !(await isStillThatMachine(agent, input, machine))) return;
      await using _locks = await lockNodes([{ agent }], run.who);
      await withoutGates('reset').use(agent).releaseAddress(endpoint.host);
    };
    const machines = leaving.flatMap((member) => machineOfMember({ ...input, removed }, member) ?? []);
    return {
      step: 'moving the API address to a remaining node',
      // `stopOldMachine` tries it again, and reports a failure
      run: ({ run }) => Promise.all(machines.map((machine) => release(run, machine).catch(ignoreBootstrapError))),
    };
  };

export const releaseApiAddress = createAddressReleaseTask([]);

/**
 * Whether the machine that responds is still the old node. Its address may now belong to a node of this cluster, or of
 * another cluster with the same node names.
 */
async function isStillThatMachine(agent: NodeAgent, { config, rendered }: TaskInput, { name }: ClusterNode) {
  const files = await agent.read([KUBELET_DROP_IN]).catch(ignoreBootstrapError);
  const flags = flagsInDropIn(files?.get(KUBELET_DROP_IN));
  if (flags?.get('hostname-override')?.at(-1)?.toLowerCase() !== name.toLowerCase()) return false;

  const inUse = allNodes(config.cluster).flatMap(({ addresses }) => addresses);
  const own = flags.get('node-ip')?.at(-1)?.split(',') ?? [];
  if (own.some((address) => inUse.includes(address))) return false;

  const { outdated, unreachable } = await compareWithNodeRecords([{ agent }], rendered);
  return !outdated && !unreachable.size;
}

/** The address that the load balancer on one of the control-plane nodes holds. */
const virtualAddress = ({ loadBalancer, endpoint }: Cluster): string | undefined =>
  ['kube-vip', 'haproxy-keepalived'].includes(loadBalancer.type) ? endpoint?.host : undefined;

export const resetHint = (node: string, address: string | undefined): string =>
  `${suggest(`bootstrap reset --node ${shellQuoted(node)}${address ? ` --address ${address}` : ''}`)} cleans the machine`;

export function stillRunningWarning(
  { name, ssh, addresses }: ClusterNode,
  cluster: Cluster,
): readonly [what: string, hint: string] {
  const hasKeepalived = cluster.loadBalancer.type === 'haproxy-keepalived';
  const also = hasKeepalived ? ', and its keepalived may take the API address from the other nodes' : '';
  return [
    `the old machine of ${name} was not found at ${ssh.host}. If it starts, its kubelet registers the node again${also}`,
    `keep it off until ${resetHint(name, addresses[0])}`,
  ];
}

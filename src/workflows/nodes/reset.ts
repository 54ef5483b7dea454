/**
 * `bootstrap reset`: removes Kubernetes from machines. It first inspects all of them, rejects those that a cluster
 * still needs, and asks the user.
 */

import { allNodes, type Cluster, type ClusterNode } from '../../config/cluster.ts';
import { withEntry } from '../../config/edit/edit-lists.ts';
import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import { asRead, readCurrent } from '../../directory/cluster-file.ts';
import { loadChecked } from '../../directory/load/check-cluster.ts';
import type { ClusterOptions } from '../../directory/load/load-cluster.ts';
import { nodeNamed } from '../../directory/select-nodes.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { ETCD_MANIFEST, type ManagedNode } from '../../health/connect/managed-node.ts';
import { desiredPods, manifestsOf } from '../../health/pods/desired.ts';
import { hasRunningContainer, instancesOf } from '../../health/pods/verdict.ts';
import type { OutdatedDirectory } from '../../health/state/generations.ts';
import { type DirectoryTrust, outdatedDirectoryLines } from '../../health/state/generations.ts';
import { listNodes } from '../../health/state/node-objects.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import type { InstalledFiles, NodeAgent } from '../../machines/agent.ts';
import { lockNodes } from '../../machines/node-locks.ts';
import { foundFile, makeNodeFiles, manifestEffect } from '../../node-files/node-files.ts';
import { recordReset } from '../../pki/records/last-reset.ts';
import { openPlainStore } from '../../pki/store.ts';
import { MANIFESTS, POD_COMPONENTS } from '../../render/layout.ts';
import { shutdownDelay, shutdownDelayText } from '../../render/manifests/process.ts';
import { podNameOf, podOfFile } from '../../render/static-pods/static-pod.ts';
import type { ClusterView } from '../../rollout/control-plane/observer.ts';
import { withoutGates } from '../../rollout/disrupt-node.ts';
import { anyApi, type Connections, refreshAll } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import {
  type ConnectedCluster,
  compareWithNodeRecords,
  NO_LOCKS,
  openChange,
  type RecordChange,
} from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { nothingChanged } from '../../util/changed.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { takeSnapshot } from '../backup/automatic-snapshot.ts';
import { findOldSnapshots, type OldSnapshots } from './old-snapshots.ts';

/** What was found on a machine that will be reset. */
export interface FoundOnNode extends InstalledFiles {
  /** Running pods from any source, which stop with the kubelet: `kube-system/etcd-cp1`. */
  readonly pods: readonly string[];
  /** Without crictl, only the kubelet can stop pods. */
  readonly hasCrictl: boolean;
  /** The cluster file installs Cilium, which is removed with the kubelet. */
  readonly hasCilium?: boolean;
  /** The paths of the etcd snapshots that are deleted. */
  readonly snapshots: readonly string[];
  /** Why the machine should not be reset: the cluster needs the node, or it belongs to another cluster. */
  readonly needs: readonly string[];
}

export interface ResetRequest extends ClusterDirectory {
  /** Current or removed nodes of the cluster (`resetTarget`). */
  readonly targets: readonly ClusterNode[];
  /** The whole cluster is removed, so there is no check whether it still needs a node. */
  readonly isAll?: boolean;
  /** Reset them even if a cluster needs them, or they belong to a different one. */
  readonly force: boolean;
  readonly skipUnreachable?: boolean;
  readonly keepData: boolean;
  /** The machines have left a cluster that keeps running. Otherwise, a recovery may need their snapshots. */
  readonly deletesOldSnapshots?: boolean;
  readonly dryRun: boolean;
  /** Shows what will be deleted. */
  readonly show: (result: ResetResult) => void;
  /**
   * Asks the user.
   * @throws if the answer is no
   */
  readonly confirm: (result: ResetResult) => Promise<void>;
}

export interface ResetResult {
  /** What was found, by node name; machines without anything to remove are left out. */
  readonly found: ReadonlyMap<string, FoundOnNode>;
  readonly unreachable: ReadonlyMap<string, BootstrapError>;
  /** With `isAll`: nodes that have joined the cluster, but are not in the cluster file. */
  readonly unmanaged: readonly string[];
  /** With `deletesOldSnapshots`: those that stay on the machines, as `NODE:PATH`. */
  readonly keptSnapshots: readonly string[];
}

/** Seconds for the kubelet to stop static pods: their grace period of 30 s plus its own delays. */
const STOP_SECONDS = 60;

const NO_SNAPSHOTS: OldSnapshots = { superseded: [], kept: [] };
const NO_FILES: InstalledFiles = {
  files: [],
  data: new Map(),
  kubelet: false,
  units: [],
  userData: [],
  disablesCloudInit: false,
};

/**
 * Deletes everything that was installed on machines, and nothing else. All are checked before the first one changes. If it is interrupted,
 * the same call resumes it.
 * @throws BootstrapError `refused` if the cluster needs one of them, or it may belong to another cluster
 */
export async function reset(run: Run, request: ResetRequest): Promise<ResetResult> {
  const { workspace, config, targets, isAll = false, dryRun } = request;
  const { cluster } = config;
  const names = new Set(targets.map(({ name }) => name));
  const input = {
    workspace,
    config,
    removed: targets.filter((target) => !allNodes(cluster).includes(target)),
    needed: request.skipUnreachable ? new Set<string>() : names,
    machines: new Set([...cluster.controlPlaneNodes.map((node) => node.name), ...names]),
    // a lock would leave a file on a machine that has nothing to remove
    locks: NO_LOCKS,
    // `inspect` compares the records of the targets with the cluster directory
    ignored: names,
    // records of an unrelated cluster do not stop a reset; a directory that is behind its own cluster needs --force
    tolerates: ({ kind }: OutdatedDirectory) => kind !== 'behind' || request.force || dryRun,
  };

  await using session = await openChange(run, input);
  const { connections, rendered } = session;
  const { record } = session.change;
  const machines = [...connections.controlPlane, ...connections.workers].filter(({ name }) => names.has(name));
  // the cluster is observed at most once, and only if a machine needs it
  let view: Promise<ClusterView> | undefined;
  const observe = () => {
    view ??= refreshAll(connections).then(() => connections.observer.cluster());
    return view;
  };
  const remaining = connections.controlPlane.filter(({ name }) => !names.has(name));
  const inspectOne = async (machine: ManagedNode) => {
    const { superseded, kept } = request.deletesOldSnapshots
      ? await findOldSnapshots(cluster, machine, remaining)
      : NO_SNAPSHOTS;
    return { machine, kept, found: await inspect(machine, superseded, request, rendered.trust, observe) };
  };
  const inspected = await run.step(`finding installed files on ${listed([...names])}`, () =>
    mapConcurrent(machines, inspectOne, MACHINES_AT_ONCE),
  );
  const toReset = inspected.flatMap(({ machine, found }) => (found ? [{ ...machine, found }] : []));

  const result = {
    found: new Map(toReset.map(({ name, found }) => [name, found])),
    unreachable: new Map([...connections.unreachable].filter(([name]) => names.has(name))),
    unmanaged: isAll ? await unmanagedNodes(connections, names) : [],
    keptSnapshots: inspected.flatMap(({ machine, kept }) => kept.map((path) => `${machine.name}:${path}`)),
  };
  if (dryRun) return result;
  if (!toReset.length) {
    if (isAll && !result.unreachable.size) await recordDataAsDiscarded(request);
    return result;
  }

  request.show(result);
  await request.confirm(result);

  await resetMachines(run, request, toReset, { connections, rendered, record });
  return result;
}

type MachineToReset = ManagedNode & { readonly found: FoundOnNode };

async function resetMachines(
  run: Run,
  request: ResetRequest,
  machines: readonly MachineToReset[],
  {
    connections,
    rendered,
    record,
  }: Pick<ConnectedCluster, 'connections' | 'rendered'> & { readonly record: RecordChange },
): Promise<void> {
  const { workspace, config, isAll = false, keepData } = request;
  const { cluster } = config;
  const names = machines.map(({ name }) => name);
  const resetsAllControlPlane = isAll || cluster.controlPlaneNodes.every(({ name }) => names.includes(name));
  // the mode tells the script on the node what to remove, such as `keep-data+flannel`
  const data = keepData ? 'keep-data' : 'all';
  const { plugin } = cluster.networking;
  const network = plugin === 'none' ? '' : (`+${plugin}` as const);
  const resetMode = `${data}${network}` as const;

  const onEach = (step: string, work: (machine: MachineToReset) => Promise<unknown>) =>
    run.step(`${step} ${listed(names)}`, () => mapConcurrent(machines, work, MACHINES_AT_ONCE));
  const remove = async () => {
    await onEach('stopping the static pods of', ({ agent, found }) =>
      stopPods(run, agent, found, resetsAllControlPlane),
    );
    await onEach('removing files from', async (machine) => {
      if (machine.found.snapshots.length) await machine.agent.deleteSnapshots(machine.found.snapshots);
      const { needsReboot } = await withoutGates('reset')
        .use(machine.agent)
        .reset(resetsAllControlPlane ? `${resetMode}+everywhere` : resetMode, dataDirOf(machine));
      if (needsReboot)
        run.warn(`parts of Cilium may be left in the kernel of ${machine.name}`, 'reboot it before you use it again');
    });
  };

  await refreshAll(connections);
  if (!keepData && (await deletesLastCopy(run, machines, connections)))
    await takeSnapshot(run, { workspace, config, rendered, connections });

  await using _locks = await lockNodes(machines, run.who);
  if (!resetsAllControlPlane) return await record(remove);

  // no API is left afterwards, so success is recorded in advance; an error replaces it while the API still works
  const { lastEntry } = connections;
  await record(async () => {}, { lastEntry });
  try {
    await remove();
    await recordDataAsDiscarded(request);
  } catch (error) {
    await lastEntry.markFailed(error);
    throw error;
  }
}

/**
 * Whether the reset deletes the data of all etcd members that respond, so that a snapshot must be taken first. False if
 * none responds: such a cluster can be removed without a snapshot.
 */
async function deletesLastCopy(run: Run, machines: readonly MachineToReset[], { observer }: Connections) {
  const deleted = machines.filter(({ found }) => found.data.size).map(({ name }) => name);
  if (!deleted.length) return false;

  const { answering } = (await observer.cluster()).etcd;
  if (answering.size) return [...answering].every((name) => deleted.includes(name));
  run.note('etcd does not respond: no snapshot is taken');
  return false;
}

/**
 * `apply` does not create an empty cluster while backups of an earlier one exist. This record allows it after a deliberate
 * reset.
 */
async function recordDataAsDiscarded({ workspace, keepData }: ResetRequest): Promise<void> {
  if (!keepData) await recordReset(openPlainStore(workspace.dir), Date.now());
}

/** The etcd data directory of a node; undefined if it does not run etcd. */
const dataDirOf = ({ fileSet, node }: ManagedNode): string | undefined =>
  fileSet.files.some(({ path }) => path === ETCD_MANIFEST) ? node.etcd.dataDir : undefined;

/**
 * Finds what is installed on a machine, and checks that the machine may be reset.
 * @returns undefined if there is nothing to remove.
 * @throws BootstrapError `refused`
 */
async function inspect(
  machine: ManagedNode,
  snapshots: readonly string[],
  { config: { cluster }, targets, isAll, force, dryRun }: ResetRequest,
  trust: DirectoryTrust,
  observe: () => Promise<ClusterView>,
): Promise<FoundOnNode | undefined> {
  const { name, agent, node } = machine;
  const installed = (await agent.remains(dataDirOf(machine))) ?? (snapshots.length ? NO_FILES : undefined);
  if (!installed) return undefined;

  const whyForeign = await explainIfForeign(agent, trust);
  if (whyForeign !== undefined && !force && !dryRun) throw notOurs(name, whyForeign);

  const neededHere = async () => {
    const { etcd, readyApis } = await observe();
    const isLeaving = (each: string) => each !== name && targets.some((target) => target.name === each);
    const remainingApis = new Set([...readyApis].filter((each) => !isLeaving(each)));
    return whyNeeded(
      { etcd, readyApis: remainingApis },
      node,
      cluster.etcd.kind === 'local' && installed.data.size > 0,
    );
  };
  let needs: readonly string[] = [];
  // do not ask whether another cluster needs the machine: it would reject our certificates, and seem to be down
  if (whyForeign !== undefined) needs = [whyForeign];
  else if (!isAll) needs = await neededHere();
  if (needs.length && !force && !dryRun) throw stillNeeded(name, needs);

  const { pods, source } = await agent.runtimePods();
  const running = pods.filter(hasRunningContainer).map((pod) => podNameOf(pod.namespace, pod.name));
  const hasCilium = installed.kubelet && cluster.networking.plugin === 'cilium';
  return {
    ...installed,
    pods: installed.kubelet ? running.sort() : [],
    hasCrictl: source === 'crictl',
    hasCilium,
    snapshots,
    needs,
  };
}

/** Empty if the API does not respond. */
async function unmanagedNodes(connections: Connections, managed: ReadonlySet<string>): Promise<readonly string[]> {
  const api = connections.controlPlane.length ? await anyApi(connections) : undefined;
  if (!api) return [];

  const nodes = await listNodes(api, { signal: connections.signal }).catch(() => []);
  return nodes.map(nameOf).filter((name) => !managed.has(name));
}

/**
 * The node with this name. A removed one needs an address; its SSH settings are the cluster-wide ones.
 * @throws BootstrapError `usage` if there is no such node and no address, or the address belongs to another node
 */
export async function resetTarget(
  workspace: Workspace,
  options: ClusterOptions,
  cluster: Cluster,
  { name, address }: { readonly name: string; readonly address: string | undefined },
): Promise<ClusterNode> {
  const node = allNodes(cluster).find((each) => each.name === name);
  if (address === undefined) {
    if (node) return node;
    throw new BootstrapError(
      'usage',
      `node ${JSON.stringify(name)} is not in ${workspace.show(workspace.clusterFile)}`,
      {
        hint: 'for a removed node, specify its address: --address 10.0.0.14',
      },
    );
  }
  if (node) {
    const message = `${name} has its address in ${workspace.show(workspace.clusterFile)}`;
    throw new BootstrapError('usage', message, { hint: 'leave --address out' });
  }

  // add the node to the cluster file in memory only, so that it gets the cluster-wide settings
  const entry = { name, role: 'worker', addresses: [address] } as const;
  const text = asRead(withEntry('nodes', readCurrent(workspace), entry));
  return nodeNamed((await loadChecked(workspace, options, { text })).cluster, name);
}

/** Why a machine does not belong to this cluster, according to its records; undefined if it does. */
async function explainIfForeign(agent: NodeAgent, trust: DirectoryTrust): Promise<string | undefined> {
  const { outdated, unreachable } = await compareWithNodeRecords([{ agent }], { trust });
  const [error] = unreachable.values();
  if (error) throw error;
  return outdated && outdatedDirectoryLines(outdated).join('; ');
}

function notOurs(name: string, why: string): BootstrapError {
  return new BootstrapError('refused', `${why}\n${nothingChanged()}`, {
    hint: `check the cluster directory and the address of ${name}. Reset it from the cluster directory that was used there last; if that is lost, or its cluster is no longer needed: --force`,
  });
}

/**
 * What the cluster would lose with a node; empty if nothing.
 * @param hasData it has the data of an etcd member
 */
export function whyNeeded(
  {
    etcd,
    readyApis,
  }: Pick<ClusterView, 'readyApis'> & { readonly etcd: Pick<ClusterView['etcd'], 'members' | 'leader'> },
  { name, addresses }: Pick<ClusterNode, 'name' | 'addresses'>,
  hasData: boolean,
): readonly string[] {
  const hasItsAddress = (url: string) => addresses.includes(new URL(url).hostname.replace(/^\[(.*)\]$/, '$1'));
  const { members, leader } = etcd;
  const member = members.find((each) => each.name === name || each.peerUrls.some(hasItsAddress));
  const names = members.map((each) => each.name || each.id).join(', ');

  if (member && members.length === 1) return [`${name} is the only etcd member: all data of the cluster would be lost`];
  if (member && leader !== undefined) return [`${name} is an etcd member (${names}): it would count as failed`];
  if (member)
    return [`${name} is an etcd member (${names}), and etcd has no quorum: its data may be needed for the recovery`];
  // no member responds, and the unreachable ones may be lost permanently
  if (hasData && !members.length)
    return [`${name} has etcd data, and no etcd member responds: its data may be needed for the recovery`];
  if (readyApis.size === 1 && readyApis.has(name)) return [`${name} has the only apiserver that is ready`];
  return [];
}

function stillNeeded(name: string, needs: readonly string[]): BootstrapError {
  return new BootstrapError('refused', needs.join('\n'), {
    hint: `remove ${name} from the cluster first, after ${suggest('bootstrap recover')} if etcd has no quorum. To remove the whole cluster: ${suggest('bootstrap reset --all')}. To reset only this node anyway: --force`,
  });
}

/**
 * Lets the kubelet stop the installed pods. Pods that take too long are stopped after the kubelet.
 * @param isEverywhere no API server of the cluster remains
 */
async function stopPods(
  run: Run,
  agent: NodeAgent,
  { files, kubelet, hasCrictl }: FoundOnNode,
  isEverywhere: boolean,
): Promise<void> {
  const manifests = await agent.read(files.filter((path) => path.startsWith(`${MANIFESTS}/`)));
  const found = [...manifests].map(([path, content]) => foundFile(path, content, manifestEffect(podOfFile(path))));
  const fileSet = makeNodeFiles(agent.node, [], found);

  const delay = shutdownDelay(manifestsOf(fileSet));
  if (delay && !isEverywhere) run.waiting(`${agent.node}: waiting for ${shutdownDelayText(delay)}`);
  await withoutGates('reset')
    .use(agent)
    .reset(isEverywhere ? 'pods+everywhere' : 'pods');

  // if no API server remains, it is faster to let crictl stop the control plane together with all other pods
  const skipped: readonly string[] = isEverywhere && kubelet && hasCrictl ? POD_COMPONENTS : [];
  const awaited = desiredPods(fileSet).filter(({ component }) => !skipped.includes(component));
  if (!awaited.length || (await agent.kubelet()) !== 'active') return;

  const checkStopped = async () => {
    const runtime = await agent.runtimePods();
    const left = awaited.filter(({ name }) => instancesOf(runtime, name).some(hasRunningContainer));
    return checkResult(left.map(({ component }) => component));
  };
  const onPending = (pending: readonly string[]) => run.waiting(`${agent.node}: stopping ${pending.join(', ')}`);
  await waitFor(checkStopped, { seconds: STOP_SECONDS + delay, pauseMs: 500, signal: run.signal, onPending });
}

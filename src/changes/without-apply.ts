import { readManifest } from '../kubernetes/api/manifest.ts';
import { type KubeletSetup, listStateChanges } from '../kubernetes/kubelet/pod-state.ts';
import { manifestPath } from '../render/draft-node.ts';
import { etcdOwner } from '../render/etcd/etcd-user.ts';
import { etcdDataDir, etcdSetting } from '../render/manifests/process.ts';
import { ROOT } from '../render/node-files.ts';
import { bytesInWords, listed } from '../util/text.ts';
import { containerdDirectories, describeMove } from './containerd.ts';
import { demotedNodes, encryption, quotaOf } from './etcd.ts';
import { otherDomain } from './network.ts';
import { otherNode, otherRuntime } from './node.ts';
import { ownKeys } from './own-keys.ts';
import { processRejections } from './reject-changes.ts';
import type { DataChange, ProcessChange, Rejection } from './rejection.ts';
import type { NodeSettings } from './settings.ts';

export interface ComparedNode {
  readonly node: string;
  /** Undefined if its files are unknown. */
  readonly now: NodeSettings | undefined;
  readonly wanted: NodeSettings;
  readonly isChosen: boolean;
}

/** A change that reaches the machines without `apply`: as copied files, or as user-data. */
export interface FileComparison
  extends Partial<Pick<DataChange, 'kubelets' | 'endpointAnswers' | 'endpointHost' | 'retired'>> {
  /** All control-plane nodes, and the workers that may change. */
  readonly nodes: readonly ComparedNode[];
  /** Nodes that are known to have an etcd member, including removed ones. */
  readonly members: readonly string[];
  /** The first installation has finished, so a machine without etcd cannot be an initial member that has not started yet. */
  readonly isInstalled: boolean;
}

const existingNodes = ({ nodes }: FileComparison) =>
  nodes.flatMap(({ now, ...rest }) => (now?.contents.size ? [{ ...rest, now }] : []));

type ExistingNode = ReturnType<typeof existingNodes>[number];

/** The input of the rules of `apply`, assuming that every component with a manifest runs. */
export function asProcessChange(comparison: FileComparison): ProcessChange {
  const running = existingNodes(comparison).filter(({ now }) => now.processes.size);
  const names = new Set(running.map(({ node }) => node));
  const controlPlane = running
    .filter(({ isChosen }) => isChosen)
    .map((each) => {
      const etcd = each.now.processes.get('etcd');
      return { ...each, etcdData: etcd ? [etcdDataDir(etcd)] : [], isRollback: false };
    });

  return {
    ...comparison,
    controlPlane,
    running: new Map(running.map(({ node, now }) => [node, now])),
    unseen: comparison.nodes.filter(({ now }) => !now).map(({ node }) => node),
    etcd: { answering: names, healthy: names },
    kubelets: comparison.kubelets,
    readyApis: names,
  };
}

/** The changes of the control plane that `apply` rejects too, except for those of the subnets. */
export async function findHarmfulChanges(comparison: FileComparison): Promise<readonly Rejection[]> {
  const writers = comparison.nodes.filter(({ isChosen, wanted }) => isChosen && wanted.processes.size);
  const change = {
    ...asProcessChange(comparison),
    encryption: new Map(writers.map(({ node, wanted }) => [node, wanted.encryption])),
    retired: comparison.retired ?? new Set<string>(),
    isStored: async () => undefined,
  };

  const rules = [processRejections, demotedNodes, otherDomain, encryption, ownKeys];
  return (await Promise.all(rules.map((rule) => rule(change)))).flat();
}

/** Changes that `apply` makes, or checks, by connecting to etcd. */
export function findEtcdSteps(comparison: FileComparison): readonly Rejection[] {
  const chosen = existingNodes(comparison).filter(({ isChosen }) => isChosen);
  if (!comparison.nodes.some(({ isChosen, wanted }) => isChosen && wanted.processes.has('etcd'))) return [];

  // a single member has no peers
  const moved = comparison.members.length > 1 ? chosen.flatMap(movedMember) : [];
  return [...newMembers(comparison), ...removedMembers(comparison), ...moved, ...chosen.flatMap(lowerQuota)];
}

/** Changes that a new machine can boot with, but that need more than new files on a running one. */
export function findMachineSteps(comparison: FileComparison): readonly Rejection[] {
  const rules = [kubeletState, workerNameOrRuntime, movedContainers, newEtcdUser];
  const chosen = existingNodes(comparison).filter(({ isChosen }) => isChosen);
  return chosen.flatMap((node) => rules.flatMap((rule) => rule(node)));
}

function etcdFlag(settings: NodeSettings | undefined, name: string): string | undefined {
  const etcd = settings?.processes.get('etcd');
  return etcd && etcdSetting(etcd, name);
}

const PEER_URLS = 'initial-advertise-peer-urls';

const isSameNode = (one: string, other: string): boolean => one.toLowerCase() === other.toLowerCase();

/** Whether `nodes replace --user-data` has added an etcd learner for this node. */
const isPreparedToJoin = (wanted: NodeSettings): boolean => etcdFlag(wanted, 'initial-cluster-state') === 'existing';

export const SECOND_CLUSTER = 'would not join the existing members: it would fail, or form a second, empty cluster';

/** Rejects nodes that would start etcd, although the existing members do not expect them. */
function newMembers({ nodes, members, isInstalled }: FileComparison): readonly Rejection[] {
  if (!members.length) return [];

  const founders = nodes.flatMap(({ now }) => etcdFlag(now, 'initial-cluster')?.split(',') ?? []);
  const added = nodes.filter(({ node, now, wanted, isChosen }) => {
    const getsEtcd = wanted.processes.has('etcd') && !now?.processes.has('etcd');
    if (!getsEtcd || isPreparedToJoin(wanted)) return false;

    const isFounder = founders.some((entry) => entry.startsWith(`${etcdFlag(wanted, 'name')}=`));
    // the node is known to have no etcd: only an initial member during the first installation may start like that
    if (isChosen && now) return isInstalled || !isFounder;
    return !isFounder && !members.some((member) => isSameNode(member, node));
  });
  if (!added.length) return [];

  const what = `etcd on ${listed(added.map(({ node }) => node))} ${SECOND_CLUSTER}`;
  const way =
    'run `bootstrap apply`, which adds etcd members one at a time. For a lost machine without SSH, run `bootstrap nodes replace NAME --user-data`';
  return [{ field: 'spec.nodes', what, way }];
}

function removedMembers({ nodes, members }: FileComparison): readonly Rejection[] {
  const removed = members.filter((member) => !nodes.some(({ node }) => isSameNode(node, member)));
  if (!removed.length) return [];
  const what = `etcd would still count ${listed(removed)} for its quorum, and could lose it when a machine is turned off`;
  return [{ field: 'spec.nodes', what, way: 'run `bootstrap apply`, which removes etcd members one at a time' }];
}

function movedMember({ node, now, wanted }: ExistingNode): readonly Rejection[] {
  const from = etcdFlag(now, PEER_URLS);
  const to = etcdFlag(wanted, PEER_URLS);
  if (!from || !to || from === to || isPreparedToJoin(wanted)) return [];

  const what = `${node}: the other etcd members would still connect to ${from}, not to ${to}`;
  const way =
    'run `bootstrap apply`, which updates the member list. If most members have moved, run `bootstrap recover`';
  return [{ field: 'spec.nodes[].addresses', what, way }];
}

function lowerQuota({ node, now, wanted }: ExistingNode): readonly Rejection[] {
  if (!now.processes.has('etcd') || quotaOf(wanted) >= quotaOf(now)) return [];
  const what = `${node}: if its database is larger than ${bytesInWords(quotaOf(wanted))}, the cluster would accept no writes`;
  const way = 'run `bootstrap apply`, which checks the size first';
  return [{ field: 'spec.etcd.local.extraArgs.quota-backend-bytes', what, way }];
}

/** Kubelet settings that need an empty node. */
export function kubeletState({
  node,
  now,
  wanted,
}: {
  node: string;
  now: KubeletSetup;
  wanted: KubeletSetup;
}): readonly Rejection[] {
  return listStateChanges(now, wanted).map((setting) => ({
    field: setting.field ? `spec.kubelet.config.${setting.field}` : `spec.kubelet.extraArgs.${setting.flag}`,
    what: `${node}: ${setting.harm}`,
    way: 'run `bootstrap apply`, which drains each node first',
  }));
}

/** Rejects a new name or container runtime of a worker. The rules `nodeName` and `containerRuntime` cover control-plane nodes. */
function workerNameOrRuntime({ node, now, wanted }: ExistingNode): readonly Rejection[] {
  if (now.processes.size) return [];
  const name = otherNode(now, wanted);
  if (name) return [{ field: 'spec.nodes[].name', what: `the machine of ${node} is already the node ${name.from}` }];

  const runtime = otherRuntime(now, wanted);
  if (!runtime) return [];
  const what = `${node}: its pods run in ${runtime.from}, which ${runtime.to} does not manage`;
  return [{ field: 'spec.kubelet.criSocket', what }];
}

function movedContainers({ node, now, wanted }: ExistingNode): readonly Rejection[] {
  const before = containerdDirectories(now.contents);
  return containerdDirectories(wanted.contents)
    .flatMap(({ key, own, standard }, i) => describeMove(key, before[i]?.own ?? standard, own ?? standard))
    .map((move) => ({ field: 'spec.containerd', what: `${node}: ${move}, so containerd would lose its containers` }));
}

function etcdUserOf({ contents }: NodeSettings) {
  const data = readManifest(contents.get(manifestPath('etcd')) ?? '');
  return data && etcdOwner([{ component: 'etcd', data }]);
}

function newEtcdUser({ node, now, wanted }: ExistingNode): readonly Rejection[] {
  const from = etcdUserOf(now);
  const to = etcdUserOf(wanted);
  if (!from || !to || from === to || to === ROOT) return [];

  const what = `${node}: etcd would run as ${to}, and could not read its data, which belongs to ${from}`;
  return [{ field: 'spec.leastPrivilege', what, way: 'run `bootstrap apply`, which changes the owner' }];
}

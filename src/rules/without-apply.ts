import { nameOf, readManifest } from '../kubernetes/api/manifest.ts';
import type { Node } from '../kubernetes/api/objects.ts';
import { type KubeletSetup, listStateChanges } from '../kubernetes/kubelet/pod-state.ts';
import { manifestPath } from '../render/draft-node.ts';
import { etcdOwner } from '../render/etcd/etcd-user.ts';
import { etcdDataDir, etcdSetting } from '../render/manifests/process.ts';
import { ROOT } from '../render/node-files.ts';
import { suggest } from '../util/advice.ts';
import { textAt } from '../util/json.ts';
import { bytesInWords, listed } from '../util/text.ts';
import { containerdDirectories, describeMove } from './containerd.ts';
import { quotaOf } from './etcd.ts';
import { changedProviderId, otherNode, otherRuntime } from './node.ts';
import type { DataChange, ProcessChange, Rejection, Rule } from './rejection.ts';
import type { NodeSettings } from './settings.ts';

/**
 * Rules for changes that reach the machines as copied files or as user-data. Nothing then adds etcd members or drains
 * nodes, so changes that need this are rejected. Also converts a comparison of files into the input of the other rules.
 */

export interface ComparedNode {
  readonly node: string;
  /** Undefined if its files are unknown. */
  readonly now: NodeSettings | undefined;
  readonly wanted: NodeSettings;
  /** This command updates the node. */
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
  /** The Nodes, if the command has read them. */
  readonly nodeObjects?: readonly Node[] | undefined;
}

/** The nodes that are known to have files already. */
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

/** Adds the encryption keys in the files. Whether etcd has stored data with them is unknown. */
export function asDataChange(comparison: FileComparison): DataChange {
  const writers = comparison.nodes.filter(({ isChosen, wanted }) => isChosen && wanted.processes.size);
  return {
    ...asProcessChange(comparison),
    encryption: new Map(writers.map(({ node, wanted }) => [node, wanted.encryption])),
    retired: comparison.retired ?? new Set<string>(),
    isStored: async () => undefined,
  };
}

/** Applies a rule to each chosen node that has files already. */
export const eachMachine =
  (rule: (node: ExistingNode, comparison: FileComparison) => readonly Rejection[]): Rule<FileComparison> =>
  (comparison) =>
    existingNodes(comparison).flatMap((node) => (node.isChosen ? rule(node, comparison) : []));

/** Whether a chosen node gets an etcd manifest. Otherwise, the rules about members do not apply. */
const deliversEtcd = ({ nodes }: FileComparison): boolean =>
  nodes.some(({ isChosen, wanted }) => isChosen && wanted.processes.has('etcd'));

function etcdFlag(settings: NodeSettings | undefined, name: string): string | undefined {
  const etcd = settings?.processes.get('etcd');
  return etcd && etcdSetting(etcd, name);
}

const PEER_URLS = 'initial-advertise-peer-urls';

const isSameNode = (one: string, other: string): boolean => one.toLowerCase() === other.toLowerCase();

/** Whether `nodes replace --user-data` has added an etcd learner for this node. */
const isPreparedToJoin = (desired: NodeSettings): boolean => etcdFlag(desired, 'initial-cluster-state') === 'existing';

const SECOND_CLUSTER = 'would not join the existing members: it would fail, or form a second, empty cluster';

/** Rejects nodes that would start etcd, although the existing members do not expect them. */
export function newMembers(comparison: FileComparison): readonly Rejection[] {
  const { nodes, members, isInstalled } = comparison;
  if (!members.length || !deliversEtcd(comparison)) return [];

  const initialMembers = nodes.flatMap(({ now }) => etcdFlag(now, 'initial-cluster')?.split(',') ?? []);
  const added = nodes.filter(({ node, now, wanted, isChosen }) => {
    const getsEtcd = wanted.processes.has('etcd') && !now?.processes.has('etcd');
    if (!getsEtcd || isPreparedToJoin(wanted)) return false;

    const isInitialMember = initialMembers.some((entry) => entry.startsWith(`${etcdFlag(wanted, 'name')}=`));
    // A chosen node whose files are known certainly has no etcd yet. It may start one only as an initial member, during the
    // first installation. Any other node is accepted if it is an initial member, or is known to be a member.
    if (isChosen && now) return isInstalled || !isInitialMember;
    return !isInitialMember && !members.some((member) => isSameNode(member, node));
  });
  if (!added.length) return [];

  const message = `etcd on ${listed(added.map(({ node }) => node))} ${SECOND_CLUSTER}`;
  const hint = `run ${suggest('bootstrap apply')}, which adds etcd members one at a time. For a lost machine without SSH, run ${suggest('bootstrap nodes replace NAME --user-data')}`;
  return [{ field: 'spec.nodes', message, hint }];
}

export function removedMembers(comparison: FileComparison): readonly Rejection[] {
  const { nodes, members } = comparison;
  const removed = members.filter((member) => !nodes.some(({ node }) => isSameNode(node, member)));
  if (!removed.length || !deliversEtcd(comparison)) return [];
  const message = `etcd would still count ${listed(removed)} for its quorum, and could lose it when a machine is turned off`;
  return [
    {
      field: 'spec.nodes',
      message,
      hint: `run ${suggest('bootstrap apply')}, which removes etcd members one at a time`,
    },
  ];
}

export const movedMembers = eachMachine(({ node, now, wanted }, { members }) => {
  // a single member has no peers
  if (members.length < 2) return [];

  const from = etcdFlag(now, PEER_URLS);
  const to = etcdFlag(wanted, PEER_URLS);
  if (!from || !to || from === to || isPreparedToJoin(wanted)) return [];

  const message = `${node}: the other etcd members would still connect to ${from}, not to ${to}`;
  const hint = `run ${suggest('bootstrap apply')}, which updates the member list. If most members have moved, run ${suggest('bootstrap recover')}`;
  return [{ field: 'spec.nodes[].addresses', message, hint }];
});

export const lowerQuotas = eachMachine(({ node, now, wanted }, comparison) => {
  if (!now.processes.has('etcd') || !deliversEtcd(comparison) || quotaOf(wanted) >= quotaOf(now)) return [];
  const message = `${node}: if its database is larger than ${bytesInWords(quotaOf(wanted))}, the cluster would accept no writes`;
  const hint = `run ${suggest('bootstrap apply')}, which checks the size first`;
  return [{ field: 'spec.etcd.local.extraArgs.quota-backend-bytes', message, hint }];
});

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
    message: `${node}: ${setting.harm}`,
    hint: `run ${suggest('bootstrap apply')}, which drains each node first`,
  }));
}

/** Rejects a new name for a worker. The rule `nodeName` covers control-plane nodes. */
export function workerName({ node, now, wanted }: ExistingNode): readonly Rejection[] {
  const name = otherNode(now, wanted);
  if (!name || now.processes.size) return [];
  return [{ field: 'spec.nodes[].name', message: `the machine of ${node} is already the node ${name.from}` }];
}

/** Rejects a new runtime for a worker, unless `workerName` already rejects the machine. `containerRuntime` covers control-plane nodes. */
export function workerRuntime({ node, now, wanted }: ExistingNode): readonly Rejection[] {
  const runtime = otherRuntime(now, wanted);
  if (!runtime || now.processes.size || otherNode(now, wanted)) return [];
  const message = `${node}: its pods run in ${runtime.from}, which ${runtime.to} does not manage`;
  return [{ field: 'spec.kubelet.criSocket', message }];
}

/** Rejects a new provider ID for an existing Node. Only an edit counts, so that an earlier mismatch does not prevent a renewal. */
export function otherProviderId({ node, now, wanted }: ExistingNode, { nodeObjects }: FileComparison) {
  const installed = textAt(now.kubelet, 'providerID');
  const desired = textAt(wanted.kubelet, 'providerID');
  if (installed === desired) return [];

  const registered = nodeObjects?.find((each) => nameOf(each) === node.toLowerCase())?.spec?.providerID;
  const rejections = changedProviderId(node, nodeObjects ? registered : installed, desired);
  return rejections.map((rejection): Rejection => ({ ...rejection, unless: 'the machine is new' }));
}

export function movedContainers({ node, now, wanted }: ExistingNode): readonly Rejection[] {
  const before = containerdDirectories(now.contents);
  const unless = 'containerd already uses these directories, or runs no container';
  return containerdDirectories(wanted.contents)
    .flatMap(({ key, own, standard }, i) => describeMove(key, before[i]?.own ?? standard, own ?? standard))
    .map((move) => ({
      field: 'spec.containerd',
      message: `${node}: ${move}, so containerd would lose its containers`,
      unless,
    }));
}

function etcdUserOf({ contents }: NodeSettings) {
  const data = readManifest(contents.get(manifestPath('etcd')) ?? '');
  return data && etcdOwner([{ component: 'etcd', data }]);
}

/** Rejects a new user for etcd, who could not read the existing data. Root can read it, whoever owns it. */
export function newEtcdUser({ node, now, wanted }: ExistingNode): readonly Rejection[] {
  const from = etcdUserOf(now);
  const to = etcdUserOf(wanted);
  if (!from || !to || from === to || to === ROOT) return [];

  const message = `${node}: etcd would run as ${to}, and could not read its data, which belongs to ${from}`;
  return [
    { field: 'spec.leastPrivilege', message, hint: `run ${suggest('bootstrap apply')}, which changes the owner` },
  ];
}

import { releaseOf, skewOf } from '../../kubernetes/version.ts';
import { type NodeFiles, nodeFilesDigest } from '../../node-files/node-files.ts';
import { keepingFirstFlags } from '../../render/initial-cluster.ts';
import { count, isoSeconds, listed, oneLine } from '../../util/text.ts';
import { isRecorded } from '../drift.ts';
import { haveQuorumWithout } from '../etcd-damage.ts';
import { outdatedDirectoryHint, outdatedDirectoryLines } from '../generations.ts';
import { ETCD_MANIFEST } from '../managed-node.ts';
import { isReached, type NodeState, type ReachedNode } from '../node-state.ts';
import { isOfControlPlane } from '../through-api.ts';
import { directoryStatus } from './backups.ts';
import { certificateProblems, certificateStatuses, nodesWithExpired } from './certificates.ts';
import { componentsOf } from './components.ts';
import { etcdProblems, etcdStatus } from './etcd.ts';
import type { ClusterObservation } from './observe.ts';
import {
  type ClusterCondition,
  clientProblems,
  clockProblems,
  clockSkew,
  endpointProblems,
  nodeProblems,
} from './problems.ts';
import {
  type NodeStatus,
  type Problem,
  type ProblemCode,
  problem,
  type RevisionStatus,
  type Status,
} from './status.ts';

/**
 * Derives the state and the problems, worst first, from observations. Pure; never throws, whatever is missing.
 * @param fileSets the desired files according to the cluster file; nodes without one are not compared
 * @param now milliseconds since the epoch, by this machine's clock
 */
export function statusOf(observed: ClusterObservation, fileSets: readonly NodeFiles[], now: number): Status {
  const there = new Map(observed.nodes.map(({ node, contents }) => [node, contents.get(ETCD_MANIFEST)]));
  const wanted = new Map(
    fileSets.map((fileSet) => [fileSet.node, keepingFirstFlags(fileSet, there.get(fileSet.node))]),
  );
  const pairs = observed.nodes.map((node) => [nodeStatus(node, observed, wanted.get(node.node), now), node] as const);
  const nodes = pairs.map(([status]) => status);
  const etcd = etcdStatus(observed);
  const certificates = certificateStatuses(observed, now);
  const applied = observed.nodes.length === 0 || observed.nodes.some(isApplied) || !observed.nodes.some(isReached);
  const expired = nodesWithExpired(certificates);
  const { podNetwork } = observed;
  const directory = directoryStatus(observed);
  const problems = [
    ...(applied ? [] : [nothingApplied(observed.nodes)]),
    ...trustProblems(observed),
    ...(etcd && applied
      ? etcdProblems(etcd, observed.nodes.some(isReached), expired.size > 0, observed.damaged?.size)
      : []),
    ...pairs
      .flatMap(([status, node]) => nodeProblems(status, node, conditionFor(observed, node, expired.has(node.node))))
      .filter(({ code }) => applied || code !== 'never-applied'),
    ...certificateProblems(certificates, observed.nodes, now),
    ...clockProblems(nodes),
    ...directory.problems,
    ...nodes.flatMap((node) => kubeletVersionProblem(node, observed.kubernetesVersion)),
    ...(observed.endpoints ? clientProblems(observed.endpoints) : []),
    ...(podNetwork?.problems ?? []).map(({ isStarting: _, ...found }) => found),
    ...(observed.addons ?? []).map(({ severity, what, hint }) => problem(severity, 'addon', what, hint)),
    ...kubeletCertificateProblems(observed),
    ...(applied && observed.looks?.length ? endpointProblems(observed.endpoint, observed.looks, observed.nodes) : []),
  ];
  const { name, kubernetesVersion, upgradedFrom, rotation, endpoint } = observed;
  const { kind } = observed.etcd;
  const etcdKind = kind === 'external' || kind === 'none' ? kind : 'local';
  return {
    cluster: { name, kubernetesVersion, upgradedFrom, rotation, endpoint, etcd: etcdKind },
    applied,
    nodes,
    etcd: applied ? etcd : undefined,
    endpoints: observed.endpoints,
    looks: observed.looks ?? [],
    certificates,
    podNetwork: podNetwork?.nodes ?? [],
    schedulable: podNetwork?.schedulable,
    unchecked: [...(observed.unchecked ?? []), ...(podNetwork?.unchecked ?? [])],
    uploadedDirectory: directory.status,
    problems: worstFirst(problems),
  };
}

function kubeletCertificateProblems({ uncertified }: ClusterObservation): readonly Problem[] {
  return [...(uncertified?.nodes ?? [])].map(([name, why]) => {
    const what = `API servers cannot verify its certificate, so logs and exec do not work there: ${oneLine(why)}`;
    const on = { node: oneLine(name, 63), component: 'kubelet' } as const;
    return problem('warning', 'kubelet-certificate', what, uncertified?.hint ?? '', on);
  });
}

function conditionFor(observed: ClusterObservation, state: NodeState, expired: boolean): ClusterCondition {
  const { nodes, etcd } = observed;
  const hasOwnEtcd = etcd.kind === 'seen' || etcd.kind === 'silent';
  // if no etcd member is running, all must start in parallel, like in a new cluster: `apply` rejects a single node
  const isAlone = state.isWorker || etcd.kind !== 'silent';
  const isEmpty = hasOwnEtcd && !state.isWorker && isReached(state) && !state.contact.facts.etcdData.length;
  const hasData = ({ contact: { facts } }: ReachedNode) => facts.etcdData.length > 0 && facts.current !== undefined;
  const withData = isEmpty ? nodes.filter(isReached).filter(hasData) : [];
  const apply = `\`bootstrap apply${isAlone ? ` --node ${state.node}` : ''}\``;
  return {
    expired,
    apply,
    nodesWithData: withData.map(({ node }) => node),
    rebuild: rebuildHint(observed, state.node),
  };
}

function rebuildHint({ etcd, damaged = new Map() }: ClusterObservation, node: string): string {
  const kept = 'the damaged data is moved aside';
  if (etcd.kind !== 'seen' || !haveQuorumWithout(damaged, etcd.view.members))
    return `\`bootstrap recover\` restores etcd from the best undamaged member, or else from the newest snapshot; ${kept}`;
  const command = damaged.size > 1 ? 'recover' : `nodes replace ${node}`;
  return `\`bootstrap ${command}\` rebuilds the member from the others, while the pods of ${node} keep running; ${kept}`;
}

/** Clusters created by kubeadm count too. */
function isApplied({ contact, pods }: NodeState): boolean {
  if (contact.kind !== 'reached') return Boolean(pods?.size);
  const { current, revisions, transaction, manifests, reverted } = contact.facts;
  return current !== undefined || revisions.length > 0 || [transaction, reverted].some(Boolean) || manifests.length > 0;
}

function nothingApplied(nodes: readonly NodeState[]): Problem {
  const reached = nodes.filter(isReached);
  const names = reached.map(({ node }) => node);
  const hint = reached.every(({ isWorker }) => isWorker)
    ? '`bootstrap apply` installs what the cluster file specifies'
    : '`bootstrap apply` creates the control plane';
  return problem('error', 'nothing-applied', `nothing has been applied to ${listed(names, 5)} yet`, hint);
}

function nodeStatus(
  observed: NodeState,
  { etcd, damaged }: ClusterObservation,
  wanted: NodeFiles | undefined,
  now: number,
): NodeStatus {
  const { node, isWorker, contact, drift, strays, kubeletVersion } = observed;
  const facts = contact.kind === 'reached' ? contact.facts : undefined;
  const timeOf = (taken: number | undefined) => (taken === undefined ? undefined : isoSeconds(taken));
  return {
    node,
    role: isWorker ? 'worker' : 'control-plane',
    isThroughApi: contact.kind === 'api',
    unreachable: contact.kind === 'unreachable' ? oneLine(contact.why) : undefined,
    components: componentsOf(observed, etcd, now, damaged?.get(node)),
    revision: revisionStatus(observed, wanted),
    drift: drift.map(({ path, detail, what }) => ({ path: oneLine(path), detail: oneLine(detail || what) })),
    strays: strays.map((path) => oneLine(path)),
    clock: clockSkew(observed),
    disk: facts && { ...facts.disk },
    lock: facts?.lock && {
      who: oneLine(facts.lock.who),
      since: oneLine(facts.lock.since, 40),
      secondsLeft: facts.lock.secondsLeft,
      live: facts.lock.secondsLeft > 0,
    },
    kubeletVersion,
    needsReboot: facts?.needsReboot,
    backup: facts?.backup && {
      at: timeOf(facts.backup.taken),
      bytes: facts.backup.bytes,
      late: facts.backup.due !== undefined && facts.clock > facts.backup.due,
      problem: oneLine(facts.backup.problem),
      ...(facts.upload && { upload: { at: timeOf(facts.upload.taken), problem: oneLine(facts.upload.problem, 400) } }),
    },
  };
}

function revisionStatus({ contact, contents }: NodeState, fileSet: NodeFiles | undefined): RevisionStatus {
  if (contact.kind !== 'reached') {
    const none = undefined;
    const wanted = contact.kind === 'api' && fileSet ? runsAsDesired(fileSet, contents) : none;
    return { current: none, at: none, by: none, wanted, unfinished: none, reverted: none };
  }
  const { current, revisions, transaction, lock, reverted } = contact.facts;
  const revision = revisions.find(({ number }) => number === current);
  const isWanted = fileSet && (revision?.digest === nodeFilesDigest(fileSet) || isRecorded(fileSet, contact.facts));
  return {
    current,
    // revisions from Ignition or a tar file have no time, so that equal input gives equal bytes (src/publish/user-data/payload.ts)
    at: revision && revision.at !== '-' ? oneLine(revision.at, 40) : undefined,
    by: revision && oneLine(revision.by, 80),
    wanted: current === undefined ? undefined : isWanted,
    unfinished: transaction && { to: transaction.to, state: transaction.state, live: (lock?.secondsLeft ?? 0) > 0 },
    reverted: reverted && { revision: reverted.revision, at: oneLine(reverted.at, 40), why: oneLine(reverted.why) },
  };
}

/** Compares only pods; undefined if none were found. */
function runsAsDesired({ files }: NodeFiles, seen: ReadonlyMap<string, Buffer>): boolean | undefined {
  if (!seen.size) return undefined;
  const wanted = new Map(files.map(({ path, content }) => [path, content]));
  return (
    files.filter(isOfControlPlane).every(({ path }) => seen.has(path)) &&
    [...seen].every(([path, content]) => wanted.get(path)?.equals(content))
  );
}

const CODES_FIRST: readonly ProblemCode[] = [
  'nothing-applied',
  'outdated',
  // most other problems follow from this one
  'certificate-expired',
  'etcd-damaged',
  'etcd-quorum',
  'unreachable',
  'runtime',
  'component',
];

/** Errors first; then by importance, then in the order of the nodes. */
function worstFirst(problems: readonly Problem[]): readonly Problem[] {
  const rank = ({ severity, code }: Problem) => {
    const place = CODES_FIRST.indexOf(code);
    return (severity === 'error' ? 0 : 100) + (place < 0 ? CODES_FIRST.length : place);
  };
  return [...problems].sort((a, b) => rank(a) - rank(b));
}

function kubeletVersionProblem(
  { node, kubeletVersion: kubelet = '' }: NodeStatus,
  cluster: string,
): readonly Problem[] {
  const [theirs, ours] = [releaseOf(kubelet), releaseOf(cluster)];
  const skew = theirs && ours && skewOf('kubelet', theirs, ours);
  if (!skew) return [];
  const why = skew === 'too new' ? 'it must not be newer' : 'it may be at most three minor versions older';
  const what = `it is ${oneLine(kubelet, 40)} and the cluster ${oneLine(cluster, 40)}: ${why}`;
  const hint = `install a kubelet of ${oneLine(cluster, 40)} on ${node}, then \`systemctl restart kubelet\` there`;
  return [problem('warning', 'kubelet-version', what, hint, { node, component: 'kubelet' })];
}

/** Whether this cluster directory is out of date, and which nodes still store a removed CA or key. */
function trustProblems({ outdated, removedTrust = new Map() }: ClusterObservation): readonly Problem[] {
  const stored = [...removedTrust].map(([node, revisions]) => {
    const what = `keeps ${count(revisions.length, 'revision')} (${listed(revisions.map(String), 5)}) with a removed CA or key`;
    const hint = `\`bootstrap apply --node ${node}\` deletes ${revisions.length === 1 ? 'it' : 'them'}`;
    return problem('warning', 'given-up', what, hint, { node });
  });
  if (!outdated) return stored;
  const what = `${outdatedDirectoryLines(outdated).join('; ')}. The reported state of the API and etcd may be wrong`;
  return [problem('error', 'outdated', what, outdatedDirectoryHint(outdated)), ...stored];
}

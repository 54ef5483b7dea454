/** The decision step of `status`: it runs the checks of this folder on a `ClusterObservation`, and diagnoses their findings. */

import { endOfLifeNote } from '../../../kubernetes/versions/end-of-life.ts';
import { type NodeFiles, nodeFilesDigest } from '../../../node-files/node-files.ts';
import { keepingFirstFlags } from '../../../render/etcd/initial-cluster.ts';
import { suggest } from '../../../util/advice.ts';
import { shellQuoted } from '../../../util/posix-quote.ts';
import { isoSeconds, oneLine } from '../../../util/text.ts';
import type { ProblemPlace } from '../../causes/cause.ts';
import { type Advice, diagnose, type Surroundings } from '../../causes/diagnose.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { loopbackFindings, loopbackNotes } from '../../certificates/loopback.ts';
import { ETCD_MANIFEST } from '../../connect/managed-node.ts';
import { outdatedDirectoryHint, outdatedDirectoryLines } from '../../state/generations.ts';
import { isReached, type NodeState } from '../../state/node-state.ts';
import { isOfControlPlane } from '../../state/through-api.ts';
import { isRecorded } from '../drift.ts';
import { directoryStatus } from './backups.ts';
import { certificateFindings, certificateStatuses } from './certificates.ts';
import { clockFindings, clockSkew } from './clocks.ts';
import { componentsOf } from './components.ts';
import { clientFindings, directServer, endpointFindings } from './endpoint.ts';
import { etcdFindings, etcdStatus } from './etcd.ts';
import { externalEtcdFindings } from './external-etcd.ts';
import { networkCauses } from './network-causes.ts';
import { nodeFindings, olderKubeletNotes } from './nodes.ts';
import type { ClusterObservation } from './observe.ts';
import { poolAdvice, unlistedFindings } from './pools.ts';
import { portFindings } from './ports.ts';
import type { NodeStatus, Note, RevisionStatus, Status } from './status.ts';

/**
 * Derives the state and the problems, worst first, from observations. Pure; never throws, whatever is missing.
 * @param fileSets the desired files according to the cluster file; nodes without one are not compared
 * @param now milliseconds since the epoch, by this machine's clock
 * @param isRetry whether to offer repairs again that have failed before
 */
export function statusOf(
  observed: ClusterObservation,
  fileSets: readonly NodeFiles[],
  now: number,
  isRetry = false,
): Status {
  const desired = desiredFilesByNode(observed, fileSets);
  const pairs = observed.nodes.map((seen) => ({
    seen,
    status: nodeStatus(seen, observed, desired.get(seen.node), now),
  }));
  const nodes = pairs.map(({ status }) => status);
  const etcd = etcdStatus(observed);
  const certificates = certificateStatuses(observed, now);
  // If no node is reachable, it is unknown whether anything was applied, so that is assumed.
  const applied = observed.nodes.some(isApplied) || !observed.nodes.some(isReached);

  const { podNetwork } = observed;
  const directory = directoryStatus(observed);
  const findings = [
    ...(applied ? [] : [nothingApplied(observed.nodes)]),
    ...trustFindings(observed),
    ...loginFindings(observed),
    ...(etcd && applied ? etcdFindings(etcd, observed) : []),
    ...pairs
      .flatMap(({ status, seen }) => nodeFindings(status, seen, observed, desired.get(seen.node)))
      .filter(({ cause }) => applied || cause !== 'never-applied'),
    ...portFindings(observed),
    ...(applied ? externalEtcdFindings(observed, certificates) : []),
    ...certificateFindings(certificates, observed.nodes, now),
    ...observed.nodes.flatMap((each) => loopbackFindings(each, now)),
    ...clockFindings(nodes),
    ...directory.findings,
    ...apiFindings(observed),
    ...(observed.unlisted ? unlistedFindings(observed.unlisted, now) : []),
    ...(applied ? endpointFindings(observed) : []),
  ];

  const advice = adviceFor(observed);
  return {
    cluster: summaryOf(observed),
    applied,
    nodes,
    unlisted: observed.unlisted,
    etcd: applied ? etcd : undefined,
    externalEtcd:
      observed.etcd.kind === 'external' ? { endpoints: observed.etcd.endpoints.map(({ url }) => url) } : undefined,
    endpoints: observed.endpoints,
    endpointProbes: observed.endpointProbes ?? [],
    certificates,
    podNetwork: podNetwork?.nodes ?? [],
    schedulable: podNetwork?.schedulable,
    unchecked: [...(observed.unchecked ?? []), ...(podNetwork?.unchecked ?? [])],
    uploadedDirectory: directory.status,
    notes: notesOf(observed, advice, now),
    problems: diagnose([...findings, ...networkCauses(observed, findings)], advice, surroundingsOf(observed, isRetry)),
  };
}

/**
 * The desired files. A node's current etcd manifest counts as desired if it differs only in flags for the first start of a
 * member.
 */
function desiredFilesByNode(
  { nodes }: ClusterObservation,
  fileSets: readonly NodeFiles[],
): ReadonlyMap<string, NodeFiles> {
  const etcdManifests = new Map(nodes.map(({ node, contents }) => [node, contents.get(ETCD_MANIFEST)]));
  return new Map(
    fileSets.map((fileSet) => [fileSet.node, keepingFirstFlags(fileSet, etcdManifests.get(fileSet.node))]),
  );
}

function summaryOf(observed: ClusterObservation): Status['cluster'] {
  const { name, kubernetesVersion, upgradedFrom, rotation, endpoint } = observed;
  const { kind } = observed.etcd;
  const etcd = kind === 'external' || kind === 'none' ? kind : 'local';
  return { name, kubernetesVersion, upgradedFrom, rotation, endpoint, etcd };
}

function notesOf(observed: ClusterObservation, advice: Advice, now: number): readonly Note[] {
  const ofPools = observed.unlisted?.pools.flatMap(poolAdvice) ?? [];
  const notes = ofPools.map((text): Note => ({ topic: 'pool', text }));
  if (directServer(observed))
    notes.push({ topic: 'endpoint', text: `until it works again, use \`${advice(undefined).kubectl} get nodes\`` });
  notes.push(...(observed.notes ?? []), ...olderKubeletNotes(observed));
  const restarts = observed.members.length === 1 ? observed.nodes.flatMap((node) => loopbackNotes(node, now)) : [];
  notes.push(...restarts.map((text): Note => ({ topic: 'restart', text })));

  const endOfLife = endOfLifeNote(observed.kubernetesVersion, now);
  if (endOfLife) notes.push({ topic: 'version', text: endOfLife });
  return notes;
}

function surroundingsOf({ nodes, members, cluster }: ClusterObservation, isRetry: boolean): Surroundings {
  const seenWorkers = nodes.filter(({ isWorker }) => isWorker).map(({ node }) => node);
  const declaredWorkers = (cluster?.workers ?? []).map(({ name }) => name);
  const failedRepairs = nodes
    .filter(isReached)
    .flatMap(({ contact }) => contact.facts.failedRepairs ?? [])
    .map((each) => ({ ...each, at: oneLine(each.at, 40) }));

  return {
    controlPlane: members,
    workers: [...new Set([...seenWorkers, ...declaredWorkers])],
    failedRepairs: isRetry ? [] : failedRepairs,
  };
}

/** The results of the checks in the API and of the pod network. */
function apiFindings({ endpoints, podNetwork, findings = [] }: ClusterObservation): readonly Finding[] {
  const ofClients = endpoints ? clientFindings(endpoints) : [];
  const ofNetwork = podNetwork?.findings ?? [];
  return [...ofClients, ...ofNetwork, ...findings.filter((each) => !isReportedBy(ofNetwork, each))];
}

/**
 * One finding if no node accepts a login, with the commands that work without SSH: a cluster from user-data may have no SSH at
 * all.
 */
function loginFindings({ nodes, commandsWithoutSsh: commands }: ClusterObservation): readonly Finding[] {
  const [first] = nodes;
  if (!commands || first?.contact.kind !== 'unreachable' || nodes.some(isReached)) return [];
  const { hint, timedOut } = first.contact;
  return [finding('error', 'no-login', { first: first.node, hint, timedOut, commands })];
}

/** Whether a finding of the network checks already quotes the error of this failing pod. */
function isReportedBy(network: readonly Finding[], found: Finding): boolean {
  if (found.cause !== 'pod-fails' || found.evidence.workload === 'kube-router') return false;
  const same = found.evidence.workload === 'flannel' ? 'no-pod-network' : 'kube-proxy';
  return network.some(({ cause, node }) => cause === same && node?.toLowerCase() === found.node);
}

function adviceFor(observed: ClusterObservation): Advice {
  const { nodes, etcd, kubeconfig } = observed;
  const server = directServer(observed);
  let kubectl = 'kubectl';
  if (kubeconfig) kubectl += ` --kubeconfig ${shellQuoted(kubeconfig)}`;
  if (server) kubectl += ` --server ${shellQuoted(server)}`;

  // Without a quorum, one node cannot become healthy before the others, so the advised command must cover all of them.
  const hasQuorum = etcd.kind !== 'silent' && (etcd.kind !== 'seen' || etcd.view.healthyVoters > 0);
  const members = nodes.filter(({ isWorker }) => !isWorker);
  // A plain `apply` needs all control-plane nodes. If one is unreachable, the others are selected with --node.
  const selectedWithoutQuorum = members.some(({ contact }) => contact.kind === 'unreachable')
    ? members.filter(isReached)
    : [];

  return (node) => {
    const seen = nodes.find((each) => each.node === node);
    if (!seen) return { apply: suggest('bootstrap apply'), kubectl, change: undefined };

    const selected = seen.isWorker || hasQuorum ? [seen] : selectedWithoutQuorum;
    const options = selected.map((each) => ` --node ${each.node}`).join('');
    return { apply: suggest(`bootstrap apply${options}`), kubectl, change: recentChange(seen) };
  };
}

/** Milliseconds for which a revision that has passed its health checks is still the likely cause of a problem. */
const RECENT_MS = 60 * 60_000;

/** The current revision, if it has recently changed the files. A repair also creates a revision, but with the same files. */
function recentChange({ contact }: NodeState): ProblemPlace['change'] {
  if (contact.kind !== 'reached') return undefined;

  const { revisions, current, clock } = contact.facts;
  const [before, last] = revisions
    .filter(({ number, takenBack }) => number === current || (number < (current ?? 0) && !takenBack))
    .slice(-2);
  if (!last || before?.digest === last.digest) return undefined;
  // A rollback of this revision was already attempted and rejected, so it is not advised.
  if (last.takenBack) return undefined;

  const ageMs = clock - Date.parse(last.at);
  return ageMs < RECENT_MS ? { revision: last.number, ageMs: Math.max(0, ageMs) } : undefined;
}

/** Whether anything was ever installed on the node, also by kubeadm. */
function isApplied({ contact, pods }: NodeState): boolean {
  if (contact.kind !== 'reached') return Boolean(pods?.size);
  const { current, revisions, transaction, manifests, reverted } = contact.facts;
  return current !== undefined || revisions.length > 0 || [transaction, reverted].some(Boolean) || manifests.length > 0;
}

function nothingApplied(nodes: readonly NodeState[]): Finding {
  const reached = nodes.filter(isReached);
  return finding('error', 'nothing-applied', {
    nodes: reached.map(({ node }) => node),
    areWorkers: reached.every(({ isWorker }) => isWorker),
  });
}

function nodeStatus(
  observed: NodeState,
  { etcd, data }: ClusterObservation,
  desired: NodeFiles | undefined,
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
    components: componentsOf(observed, etcd, now, data),
    revision: revisionStatus(observed, desired),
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
    const wanted = contact.kind === 'api' && fileSet ? runsAsDesired(fileSet, contents) : undefined;
    return { current: undefined, at: undefined, by: undefined, wanted, unfinished: undefined, reverted: undefined };
  }

  const { current, revisions, transaction, lock, reverted } = contact.facts;
  const revision = revisions.find(({ number }) => number === current);
  const isDesired = fileSet && (revision?.digest === nodeFilesDigest(fileSet) || isRecorded(fileSet, contact.facts));
  return {
    current,
    // revisions from Ignition or a tar file have no time, so that equal input gives equal bytes (src/output/user-data/formats/payload.ts)
    at: revision && revision.at !== '-' ? oneLine(revision.at, 40) : undefined,
    by: revision && oneLine(revision.by, 80),
    wanted: current === undefined ? undefined : isDesired,
    unfinished: transaction && { to: transaction.to, state: transaction.state, live: (lock?.secondsLeft ?? 0) > 0 },
    reverted: reverted && { revision: reverted.revision, at: oneLine(reverted.at, 40), why: oneLine(reverted.why) },
  };
}

/**
 * Whether the manifests that were seen through the API are the desired ones, and none of the control plane is missing. Undefined
 * if none were seen.
 */
function runsAsDesired({ files }: NodeFiles, seen: ReadonlyMap<string, Buffer>): boolean | undefined {
  if (!seen.size) return undefined;

  const desired = new Map(files.map(({ path, content }) => [path, content]));
  return (
    files.filter(isOfControlPlane).every(({ path }) => seen.has(path)) &&
    [...seen].every(([path, content]) => desired.get(path)?.equals(content))
  );
}

/** Whether this cluster directory is out of date, and which nodes still store a removed CA or key. */
function trustFindings({ outdated, removedTrust = new Map() }: ClusterObservation): readonly Finding[] {
  const stored = [...removedTrust].map(([node, revisions]) =>
    finding('warning', 'removed-trust', { revisions }, { node }),
  );
  if (!outdated) return stored;
  return [
    finding('error', 'outdated', { lines: outdatedDirectoryLines(outdated), hint: outdatedDirectoryHint(outdated) }),
    ...stored,
  ];
}

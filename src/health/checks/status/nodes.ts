/**
 * Collects the findings of `status` about one node: its revision, files, etcd data and Node object, and the results of the checks
 * for its processes, machine and backups.
 * A revision is one version of the node's files. "Drift" is a file that differs from the current revision, and a "stray" is a
 * manifest that bootstrap has not installed. A lock or an unfinished revision is `live` while a command is still working on the
 * node.
 */

import { basename } from 'node:path/posix';
import { bypassesProxy } from '../../../kubernetes/values/no-proxy.ts';
import { releaseOf, skewOf } from '../../../kubernetes/versions/version.ts';
import { begunRestore } from '../../../machines/node-facts.ts';
import type { NodeFile, NodeFiles } from '../../../node-files/node-files.ts';
import { serverIn } from '../../../render/credentials/kubeconfig.ts';
import {
  ETCD_PART,
  ETCD_PKI,
  KUBELET_KUBECONFIG,
  KUBERNETES,
  MANIFESTS,
  PKI,
  POD_COMPONENTS,
} from '../../../render/layout.ts';
import { suggest } from '../../../util/advice.ts';
import { below } from '../../../util/json.ts';
import { groupByKey, listed, oneLine } from '../../../util/text.ts';
import { OWN_PODS, type Part } from '../../causes/cause.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { ETCD_MANIFEST } from '../../connect/managed-node.ts';
import { kubeletConfigIn } from '../../pods/desired.ts';
import { lastError } from '../../pods/problems.ts';
import { lacksUpkeep } from '../../state/node-objects.ts';
import { isReached, type NodeState, type ReachedNode } from '../../state/node-state.ts';
import { type Drift, isOnNode } from '../drift.ts';
import { reportFindings } from '../work/kubelet.ts';
import { backupFindings } from './backups.ts';
import { machineFindings } from './machines.ts';
import type { ClusterObservation } from './observe.ts';
import { processFindings } from './processes.ts';
import type { NodeStatus, Note } from './status.ts';

/**
 * The findings of one node, except clock and certificates.
 * @param desired the files that the cluster file requires on it
 */
export function nodeFindings(
  status: NodeStatus,
  seen: NodeState,
  observed: ClusterObservation,
  desired: NodeFiles | undefined,
): readonly Finding[] {
  const found = [
    ...ownFindings(status, seen, observed, desired),
    ...versionFindings(status, observed.kubernetesVersion),
    ...upkeepFindings(seen),
  ];
  return found.map((each) => ({ ...each, node: status.node }));
}

/**
 * "Upkeep" is the setup of snapshots and timers that did not fit into the node's user-data, and that `apply --objects` adds
 * later.
 */
const upkeepFindings = ({ object }: NodeState): readonly Finding[] =>
  typeof object === 'object' && lacksUpkeep(object) ? [finding('warning', 'upkeep-pending', undefined)] : [];

function ownFindings(
  status: NodeStatus,
  seen: NodeState,
  observed: ClusterObservation,
  desired: NodeFiles | undefined,
): readonly Finding[] {
  const { contact } = seen;
  const { revision } = status;
  const processes = processFindings(status, seen, observed);
  if (contact.kind === 'unreachable') {
    const { why, hint, timedOut } = contact;
    return [finding('error', 'unreachable', { why: oneLine(why), hint, timedOut }), ...processes];
  }
  // The node was only observed through the API. `revision.wanted` is whether it matches the cluster file.
  if (!isReached(seen))
    return revision.wanted === false ? [...processes, finding('warning', 'pods-differ', undefined)] : processes;

  const isNew = revision.current === undefined && revision.unfinished === undefined;
  const lostData = dataFindings(status, seen, observed);
  const found = [...lostData];
  if (isNew) {
    found.push(...leftDataFindings(seen));
    // its missing components are not reported separately
    if (!lostData.length) found.push(neverApplied(status));
  } else {
    found.push(...processes, ...objectFindings(seen, desired));
  }

  // At boot, a node without etcd data removes the etcd manifest from its folder ("holds it back") on purpose, so that is not
  // drift.
  const drift = lostData.length ? status.drift.filter(({ path }) => path !== ETCD_MANIFEST) : status.drift;
  return [
    ...found,
    ...revisionFindings(status, seen, desired),
    ...fileFindings({ ...status, drift }, seen, desired),
    ...machineFindings(status, seen, observed, desired),
    ...backupFindings(status, seen),
    ...restoreFindings(status, seen),
  ];
}

/** etcd data on a node without a revision. A node of kubeadm has no revision either, but it has manifests. */
function leftDataFindings({ isWorker, contact }: ReachedNode): readonly Finding[] {
  const [path] = contact.facts.etcdData;
  if (path === undefined || isWorker || contact.facts.manifests.length) return [];
  return [finding('warning', 'etcd-data-left', { path: oneLine(path) })];
}

function neverApplied({ components, revision: { reverted } }: NodeStatus): Finding {
  if (reverted) return finding('error', 'first-revision-failed', reverted);
  const running = components.filter(({ component, state }) => component !== 'kubelet' && state === 'ok');
  return finding('error', 'never-applied', { running: running.map(({ component }) => component) });
}

/** A member that does not run, and has no data. An unmounted disk looks the same. */
function dataFindings(
  { components, revision }: NodeStatus,
  { contact }: ReachedNode,
  { nodes, members, needsRecovery = false }: ClusterObservation,
): readonly Finding[] {
  const etcd = components.find(({ component }) => component === 'etcd');
  if (!etcd || etcd.state === 'ok' || etcd.state === 'starting' || contact.facts.etcdData.length) return [];
  // the finding `etcd-damaged` reports the missing data, and its repair also moves the remaining files aside
  if (etcd.cause === 'etcd-damaged' && revision.current !== undefined) return [];

  const hasData = ({ contact: { facts } }: ReachedNode) => facts.etcdData.length > 0 && facts.current !== undefined;
  const reached = nodes.filter(isReached).filter(({ node }) => members.includes(node));
  const others = reached.filter(hasData).map(({ node }) => node);
  const hasRevision = revision.current !== undefined;
  // If no node has data, etcd may simply never have started. But a node that has held its etcd manifest back has lost its data.
  // That is reported only if all members were read, because another one may still have the data.
  const isHeldBack = etcd.state === 'absent' && hasRevision && reached.length === members.length;
  if (!others.length && !isHeldBack) return [];

  const subject = hasRevision ? { component: 'etcd' } : {};
  return [finding('error', 'etcd-data-missing', { others, hasRevision, needsRecovery }, subject)];
}

function revisionFindings(
  { revision, lock }: NodeStatus,
  { contact }: ReachedNode,
  desired: NodeFiles | undefined,
): readonly Finding[] {
  const { unfinished, reverted, wanted } = revision;
  if (unfinished?.live) return [];
  if (unfinished) return [finding('warning', 'unfinished', { revision: unfinished.to, state: unfinished.state })];
  if (wanted !== false || revision.current === undefined) return [];

  // only `apply` deletes the record of a rollback, and users who deliver the files themselves never run that
  const isDelivered = desired?.files.every((file) => isOnNode(file, contact.facts));
  if (reverted && !isDelivered) return [finding('warning', 'reverted', reverted)];
  return lock?.live ? [] : [finding('warning', 'not-applied', undefined)];
}

/** Changed and unmanaged files. Changes are ignored during an installation, when files may belong to either revision. */
function fileFindings(
  { role, drift, strays, revision }: NodeStatus,
  seen: NodeState,
  desired: NodeFiles | undefined,
): readonly Finding[] {
  const found: Finding[] = [];
  if (drift.length && !revision.unfinished) {
    const readers = [...new Set(seen.drift.flatMap((each) => readersOf(each, desired)))];
    found.push(finding('warning', 'drift', { revision: revision.current, files: drift, readers }));
  }

  for (const path of strays) {
    const copyOf =
      role === 'control-plane' ? POD_COMPONENTS.find((name) => basename(path).startsWith(name)) : undefined;
    found.push(finding(copyOf ? 'error' : 'warning', 'stray', { path, copyOf }));
  }
  return found;
}

/** What can fail because of a changed file. */
function readersOf({ path, what }: Drift, desired: NodeFiles | undefined): readonly Part[] {
  const { effect } = desired?.files.find((file) => file.path === path) ?? {};
  // root can read any file, so a wrong owner or mode can only harm etcd, which may run as a different user
  if (what === 'owner' || what === 'mode') return !effect || path.includes('/etcd/') ? ['etcd'] : [];

  if (path.startsWith(`${MANIFESTS}/`)) return ownPodsAmong([basename(path, '.yaml')]);
  return restartedBy(effect) ?? reloadersOf(path);
}

const ownPodsAmong = (pods: readonly string[]): readonly Part[] => OWN_PODS.filter((pod) => pods.includes(pod));

/** Undefined if a change of the file restarts nothing. */
function restartedBy(effect: NodeFile['effect'] | undefined): readonly Part[] | undefined {
  if (effect?.kind === 'pods') {
    const pods = ownPodsAmong(effect.pods);
    return effect.kubelet ? [...pods, 'kubelet'] : pods;
  }
  if (effect?.kind === 'runtime') return ['runtime'];
  if (effect?.kind === 'kubelet' || effect?.kind === 'kubelet-unit') return ['kubelet'];
  return undefined;
}

/** The processes that read a certificate or kubeconfig again without a restart. */
function reloadersOf(path: string): readonly Part[] {
  if (path.startsWith(`${ETCD_PKI}/`) || path.startsWith(`${ETCD_PART}/`)) return ['etcd'];
  const isKubeconfig = path.startsWith(`${KUBERNETES}/`) && path.endsWith('.conf');
  return path.startsWith(`${PKI}/`) || isKubeconfig ? [...OWN_PODS, 'node'] : [];
}

export const registersNode = (files: NodeFiles): boolean => below(kubeletConfigIn(files), 'registerNode') !== false;

/** The state of its Node in the API. */
function objectFindings(seen: ReachedNode, desired: NodeFiles | undefined): readonly Finding[] {
  const { object, contact, heartbeat, logs } = seen;
  if (!object || contact.facts.transaction) return [];
  if (object === 'missing') {
    if (desired && !registersNode(desired)) return [];
    return [finding('error', 'node-missing', { proxiedHost: proxiedApiHost(seen, desired) })];
  }

  return [
    ...httpProxyFindings(seen, desired),
    ...reportFindings({ object, heartbeat, error: lastError(logs.get('kubelet') ?? '') }),
  ];
}

function restoreFindings({ lock }: NodeStatus, { contact }: ReachedNode): readonly Finding[] {
  if (lock?.live) return [];

  const restore = begunRestore(contact.facts);
  if (restore)
    return [finding('error', 'restore-interrupted', { time: restore.time, isAwaited: restore.state === 'awaited' })];

  const { time = '', copy } = contact.facts.restore ?? {};
  return copy === undefined ? [] : [finding('warning', 'restore-cancelled', { time, copy: oneLine(copy) })];
}

function versionFindings({ kubeletVersion: kubelet = '' }: NodeStatus, cluster: string): readonly Finding[] {
  const kubeletRelease = releaseOf(kubelet);
  const clusterRelease = releaseOf(cluster);
  const skew = kubeletRelease && clusterRelease && skewOf('kubelet', kubeletRelease, clusterRelease);
  if (!skew) return [];

  const evidence = { kubelet: oneLine(kubelet, 40), cluster: oneLine(cluster, 40), isTooNew: skew === 'too new' };
  return [finding('warning', 'kubelet-version', evidence, { component: 'kubelet' })];
}

/** Notes kubelets of an older, still supported minor version. Not during an upgrade: they must keep it until `upgrade --finish`. */
export function olderKubeletNotes({
  nodes,
  cluster,
  kubernetesVersion,
  upgradedFrom,
}: ClusterObservation): readonly Note[] {
  const desired = releaseOf(kubernetesVersion);
  if (!desired || upgradedFrom !== undefined) return [];

  const older = nodes.flatMap(({ node, kubeletVersion = '' }) => {
    const running = releaseOf(kubeletVersion);
    const isOlder = running && running.minor < desired.minor && !skewOf('kubelet', running, desired);
    return isOlder ? [[oneLine(kubeletVersion, 40), node] as const] : [];
  });
  if (!older.length) return [];

  const versions = [...groupByKey(older)].map(([version, names]) => `${version} on ${listed(names, 5)}`).join('; ');
  const advice = cluster?.packages ? `${suggest('bootstrap apply')} upgrades it` : 'Upgrade it there';
  return [{ topic: 'version', text: `the kubelet is older than the control plane: ${versions}. ${advice}` }];
}

/** The host of the API, if the running kubelet connects to it through an HTTP proxy. */
function proxiedApiHost({ machine }: NodeState, desired: NodeFiles | undefined): string | undefined {
  const [record] = machine.get('kubelet-http-proxy') ?? [];
  if (!record) return undefined;

  const [noProxy = ''] = record;
  const kubeconfig = desired?.files.find(({ path }) => path === KUBELET_KUBECONFIG);
  const server = serverIn(kubeconfig?.content.toString() ?? '');
  return server && !bypassesProxy(server.host, noProxy) ? server.host : undefined;
}

/** A proxy may be able to reach the API, so it is only suspected if a healthy kubelet does not report. */
function httpProxyFindings(seen: NodeState, desired: NodeFiles | undefined): readonly Finding[] {
  if (!seen.health.kubelet?.ok || seen.heartbeat?.kind !== 'silent' || seen.object === 'missing') return [];

  const host = proxiedApiHost(seen, desired);
  return host === undefined ? [] : [finding('error', 'kubelet-http-proxy', { host })];
}

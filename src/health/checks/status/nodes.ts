import { basename } from 'node:path/posix';
import { releaseOf, skewOf } from '../../../kubernetes/versions/version.ts';
import { begunRestore } from '../../../machines/node-facts.ts';
import type { NodeFiles } from '../../../node-files/node-files.ts';
import { ETCD_PART, ETCD_PKI, KUBERNETES, MANIFESTS, PKI, POD_COMPONENTS } from '../../../render/layout.ts';
import { below } from '../../../util/json.ts';
import { groupByKey, listed, oneLine } from '../../../util/text.ts';
import { OWN_PODS, type Part } from '../../causes/cause.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { ETCD_MANIFEST } from '../../connect/managed-node.ts';
import { kubeletConfigIn } from '../../pods/desired.ts';
import { lastError } from '../../pods/problems.ts';
import { isReached, type NodeState, type ReachedNode } from '../../state/node-state.ts';
import { type Drift, isOnNode } from '../drift.ts';
import { reportFindings } from '../work/kubelet.ts';
import { backupFindings } from './backups.ts';
import { httpProxyFindings, proxiedApiHost } from './http-proxy.ts';
import { machineFindings } from './machines.ts';
import type { ClusterObservation } from './observe.ts';
import { processFindings } from './processes.ts';
import type { NodeStatus, Note } from './status.ts';

/**
 * The findings of one node, except clock and certificates.
 * @param wanted its desired files
 */
export function nodeFindings(
  status: NodeStatus,
  seen: NodeState,
  observed: ClusterObservation,
  wanted: NodeFiles | undefined,
): readonly Finding[] {
  const found = [
    ...ownFindings(status, seen, observed, wanted),
    ...versionFindings(status, observed.kubernetesVersion),
  ];
  return found.map((each) => ({ ...each, node: status.node }));
}

function ownFindings(
  status: NodeStatus,
  seen: NodeState,
  observed: ClusterObservation,
  wanted: NodeFiles | undefined,
): readonly Finding[] {
  const { contact } = seen;
  const { revision } = status;
  const processes = processFindings(status, seen, observed);
  if (contact.kind === 'unreachable') {
    const { why, hint, timedOut } = contact;
    return [finding('error', 'unreachable', { why: oneLine(why), hint, timedOut }), ...processes];
  }
  if (!isReached(seen))
    return [...processes, ...(revision.wanted === false ? [finding('warning', 'pods-differ', undefined)] : [])];

  const isNew = revision.current === undefined && revision.unfinished === undefined;
  const lostData = dataFindings(status, seen, observed);
  const { etcdData, manifests } = seen.contact.facts;
  // a node of kubeadm has no revision either
  const [path] = isNew && !seen.isWorker && !manifests.length ? etcdData : [];
  return [
    ...lostData,
    ...(path === undefined ? [] : [finding('warning', 'etcd-data-left', { path: oneLine(path) })]),
    // its missing components are not reported separately
    ...(isNew ? (lostData.length ? [] : [neverApplied(status)]) : [...processes, ...objectFindings(seen, wanted)]),
    ...revisionFindings(status, seen, wanted),
    // a node holds this manifest back at boot if its data is missing
    ...fileFindings(
      { ...status, drift: status.drift.filter(({ path }) => !lostData.length || path !== ETCD_MANIFEST) },
      seen,
      wanted,
    ),
    ...machineFindings(status, seen, observed, wanted),
    ...backupFindings(status, seen),
    ...restoreFindings(status, seen),
  ];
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
  // that finding reports the missing data, and its repair also moves the remaining files aside
  if (etcd.cause === 'etcd-damaged' && revision.current !== undefined) return [];

  const hasData = ({ contact: { facts } }: ReachedNode) => facts.etcdData.length > 0 && facts.current !== undefined;
  const reached = nodes.filter(isReached).filter(({ node }) => members.includes(node));
  const others = reached.filter(hasData).map(({ node }) => node);
  const hasRevision = revision.current !== undefined;
  // an etcd that cannot start at its first boot has no data either
  const isHeldBack = etcd.state === 'absent' && hasRevision && reached.length === members.length;
  if (!others.length && !isHeldBack) return [];

  return [
    finding(
      'error',
      'etcd-data-missing',
      { others, hasRevision, needsRecovery },
      hasRevision ? { component: 'etcd' } : {},
    ),
  ];
}

function revisionFindings(
  { revision, lock }: NodeStatus,
  { contact }: ReachedNode,
  desired: NodeFiles | undefined,
): readonly Finding[] {
  const { unfinished, reverted, wanted } = revision;
  if (unfinished)
    return unfinished.live
      ? []
      : [finding('warning', 'unfinished', { revision: unfinished.to, state: unfinished.state })];
  if (wanted !== false || revision.current === undefined) return [];

  // only `apply` deletes the record of a rollback, and users who deliver the files themselves never run that
  const isDelivered = desired?.files.every((file) => isOnNode(file, contact.facts));
  if (reverted && !isDelivered) return [finding('warning', 'reverted', reverted)];
  return lock?.live ? [] : [finding('warning', 'not-applied', undefined)];
}

/** During an installation, files may belong to the old or the new revision. */
function fileFindings(
  { role, drift, strays, revision }: NodeStatus,
  seen: NodeState,
  wanted: NodeFiles | undefined,
): readonly Finding[] {
  const readers = [...new Set(seen.drift.flatMap((each) => readersOf(each, wanted)))];
  const hasDrift = drift.length > 0 && !revision.unfinished;
  return [
    ...(hasDrift ? [finding('warning', 'drift', { revision: revision.current, files: drift, readers })] : []),
    ...strays.map((path) => {
      const copyOf =
        role === 'control-plane' ? POD_COMPONENTS.find((name) => basename(path).startsWith(name)) : undefined;
      return finding(copyOf ? 'error' : 'warning', 'stray', { path, copyOf });
    }),
  ];
}

/** What can fail because of a changed file. */
function readersOf({ path, what }: Drift, wanted: NodeFiles | undefined): readonly Part[] {
  const { effect } = wanted?.files.find((file) => file.path === path) ?? {};
  // only etcd can run as a different user than root
  if (what === 'owner' || what === 'mode') return !effect || path.includes('/etcd/') ? ['etcd'] : [];

  const own = (...pods: readonly string[]) => OWN_PODS.filter((pod) => pods.includes(pod));
  if (path.startsWith(`${MANIFESTS}/`)) return own(basename(path, '.yaml'));
  if (effect?.kind === 'pods') return [...own(...effect.pods), ...(effect.kubelet ? (['kubelet'] as const) : [])];
  if (effect?.kind === 'runtime') return ['runtime'];
  if (effect?.kind === 'kubelet' || effect?.kind === 'kubelet-unit') return ['kubelet'];
  if (path.startsWith(`${ETCD_PKI}/`) || path.startsWith(`${ETCD_PART}/`)) return ['etcd'];
  // processes reload these files
  return path.startsWith(`${PKI}/`) || (path.startsWith(`${KUBERNETES}/`) && path.endsWith('.conf'))
    ? [...OWN_PODS, 'node']
    : [];
}

export const registersNode = (files: NodeFiles): boolean => below(kubeletConfigIn(files), 'registerNode') !== false;

/** The state of its Node in the API. */
function objectFindings(seen: ReachedNode, wanted: NodeFiles | undefined): readonly Finding[] {
  const { object, contact, heartbeat, logs } = seen;
  if (!object || contact.facts.transaction) return [];
  if (object === 'missing')
    return wanted && !registersNode(wanted)
      ? []
      : [finding('error', 'node-missing', { proxiedHost: proxiedApiHost(seen, wanted) })];
  return [
    ...httpProxyFindings(seen, wanted),
    ...reportFindings({ object, heartbeat, error: lastError(logs.get('kubelet') ?? '') }),
  ];
}

function restoreFindings({ lock }: NodeStatus, { contact }: ReachedNode): readonly Finding[] {
  const restore = begunRestore(contact.facts);
  if (lock?.live) return [];
  const { time = '', copy } = contact.facts.restore ?? {};
  if (!restore)
    return copy === undefined ? [] : [finding('warning', 'restore-cancelled', { time, copy: oneLine(copy) })];
  return [finding('error', 'restore-interrupted', { time: restore.time, isAwaited: restore.state === 'awaited' })];
}

function versionFindings({ kubeletVersion: kubelet = '' }: NodeStatus, cluster: string): readonly Finding[] {
  const theirs = releaseOf(kubelet);
  const ours = releaseOf(cluster);
  const skew = theirs && ours && skewOf('kubelet', theirs, ours);
  if (!skew) return [];

  const evidence = { kubelet: oneLine(kubelet, 40), cluster: oneLine(cluster, 40), isTooNew: skew === 'too new' };
  return [finding('warning', 'kubelet-version', evidence, { component: 'kubelet' })];
}

/** Kubelets of an older minor version that is still supported. Until `upgrade --finish`, they must keep it. */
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
  const advice = cluster?.packages ? '`bootstrap apply` upgrades it' : 'Upgrade it there';
  return [{ topic: 'version', text: `the kubelet is older than the control plane: ${versions}. ${advice}` }];
}

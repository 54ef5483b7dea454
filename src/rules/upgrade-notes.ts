import { readRuntimeConfig } from '../kubernetes/flags/api-versions.ts';
import { valuesByName } from '../kubernetes/flags/command-line.ts';
import { readGates } from '../kubernetes/flags/gates.ts';
import { asSettings, type KubeletSetup } from '../kubernetes/kubelet/pod-state.ts';
import { parseGoBool } from '../kubernetes/values/go-values.ts';
import { isOlder, type Release, releaseOf } from '../kubernetes/versions/version.ts';
import type { PodComponent } from '../render/layout.ts';
import { below } from '../util/json.ts';
import { listed } from '../util/text.ts';
import { API_SERVER, effectiveMinorOf, releaseIn } from './releases.ts';
import type { Running } from './running.ts';

/**
 * The urgent upgrade notes of Kubernetes as a table, and the functions that select those that concern a cluster, for
 * the plan of an upgrade.
 */

/** The desired settings of a node or a pool. */
export type NodeSetup = KubeletSetup & Pick<Running, 'processes'>;

/** What only the running cluster shows: how a note names the things that were found, and its condition if they are unknown. */
const EVIDENCE = {
  cgroupV1: { label: 'nodes', condition: 'nodes use cgroup v1' },
  selinux: { label: 'nodes', condition: 'nodes have SELinux enabled' },
  lastSubordinateId: { label: 'nodes', condition: 'nodes have subordinate IDs for the user kubelet' },
  otherManifests: { label: 'manifests', condition: 'nodes have static pods that bootstrap does not manage' },
  metricsReaders: { label: 'ClusterRoleBindings', condition: 'you collect metrics of the control plane' },
  logReaders: { label: 'ClusterRoleBindings', condition: 'your roles grant nodes/log or nodes/proxy' },
  draDrivers: { label: 'drivers', condition: 'you run drivers for Dynamic Resource Allocation' },
  flexVolumes: { label: 'PersistentVolumes', condition: 'you use FlexVolume drivers' },
  pendingUserNamespaces: { label: 'pods', condition: 'pods with hostUsers: false do not start' },
  envFiles: { label: 'pods', condition: 'pods read variables with fileKeyRef' },
  // bootstrap installs no such nodes, so they are not assumed
  windowsNodes: { label: 'nodes', condition: undefined },
} as const;

export type EvidenceKind = keyof typeof EVIDENCE;

/** The names of the things that were found, by kind. A missing kind is unknown. */
export type Evidence = Readonly<Partial<Record<EvidenceKind, readonly string[] | undefined>>>;

interface UpgradeNote {
  /** The first release with the change; for a backport, the first patch of each minor version. */
  readonly since: readonly string[];
  /** The pull requests in kubernetes/kubernetes. */
  readonly source: readonly number[];
  /** Whether the settings of a node are affected. Default: those of all nodes. */
  readonly settings?: (node: NodeSetup) => boolean;
  /** What the running cluster must have, too. */
  readonly evidence?: EvidenceKind;
  readonly text: string;
}

const flagsOf = ({ processes }: NodeSetup, component: PodComponent) =>
  valuesByName(processes.get(component)?.flags ?? []);

/** The kubelet's flag overrides its field. */
const kubeletValue = (node: NodeSetup, field: string, flag: string): string =>
  asSettings(node).flag(flag) ?? String(node.kubelet?.[field] ?? '');

const kubeletGate = (node: NodeSetup, gate: string) =>
  readGates(node.kubeletFlags?.get('feature-gates') ?? []).get(gate) ?? below(node.kubelet, 'featureGates', gate);

const gateOf = (node: NodeSetup, component: PodComponent, gate: string) =>
  readGates(flagsOf(node, component).get('feature-gates') ?? []).get(gate);

const setsGate = (gate: string) => (node: NodeSetup) =>
  kubeletGate(node, gate) !== undefined ||
  [...node.processes.keys()].some((component) => gateOf(node, component, gate) !== undefined);

const hasKubeletFlag = (flag: string) => (node: NodeSetup) => node.kubeletFlags?.has(flag) === true;

const servesAlphaApi = (version: string) => (node: NodeSetup) => {
  const config = readRuntimeConfig(flagsOf(node, API_SERVER).get('runtime-config') ?? []);
  const isOn = (value: string | undefined) => value === '' || parseGoBool(value ?? '') === true;
  const hasResource = [...config].some(([key, value]) => key.startsWith(`${version}/`) && isOn(value));
  return hasResource || isOn(config.get(version) ?? config.get('api/alpha') ?? config.get('api/all'));
};

/**
 * Whether the scheduler may have custom plugins. Those are compiled in, so its image would be from another repository than
 * kube-apiserver's.
 */
function hasOwnScheduler({ processes }: NodeSetup): boolean {
  const [scheduler, apiServer] = (['kube-scheduler', API_SERVER] as const).map((component) =>
    processes.get(component)?.image.replace(/(?::[^/@]*)?(?:@.*)?$/, ''),
  );
  return scheduler !== undefined && scheduler !== apiServer?.replace(API_SERVER, 'kube-scheduler');
}

const hasFlexVolumeDir = (node: NodeSetup) => flagsOf(node, 'kube-controller-manager').has('flex-volume-plugin-dir');

const USER_NAMESPACE_FIX = { since: ['1.35.11', '1.36.7', '1.37.3', '1.38.0'], source: [141345] };

/**
 * "Urgent Upgrade Notes" and the entries marked "ACTION REQUIRED" in CHANGELOG/ of Kubernetes, except those for users of its Go
 * libraries. What certainly fails is also rejected: removed flags and gates by the validation, cgroup v1 by `upgradeProblems`, and stored
 * objects of removed APIs by `readableObjects`.
 */
const NOTES: readonly UpgradeNote[] = [
  {
    since: ['1.34.0'],
    source: [131845],
    evidence: 'metricsReaders',
    text: "many of kube-apiserver's metrics about storage, watches and etcd requests get the labels group and resource, instead of type, kind and resource_prefix. Update dashboards and alerts",
  },
  {
    since: ['1.34.0'],
    source: [130161],
    settings: hasKubeletFlag('cloud-config'),
    text: 'the kubelet does not start with --cloud-config. Remove it',
  },
  {
    since: ['1.34.0'],
    source: [131837],
    evidence: 'otherManifests',
    text: 'the kubelet rejects static pods that refer to API objects, such as Secrets and ConfigMaps. Use files of the node instead',
  },
  {
    since: ['1.34.0'],
    source: [130720],
    settings: hasOwnScheduler,
    text: "the scheduler's PreFilter plugins get another argument. Update your own plugins, and rebuild the scheduler's image",
  },
  {
    since: ['1.35.0'],
    source: [133779],
    settings: hasKubeletFlag('pod-infra-container-image'),
    text: 'the kubelet does not start with --pod-infra-container-image. Remove it',
  },
  {
    since: ['1.35.0'],
    source: [134298, 134744],
    settings: (node) => parseGoBool(kubeletValue(node, 'failCgroupV1', 'fail-cgroupv1')) !== false,
    evidence: 'cgroupV1',
    text: 'the kubelet does not start with cgroup v1. Boot with cgroup v2, or set spec.kubelet.config.failCgroupV1 to false',
  },
  {
    since: ['1.35.0'],
    source: [134784],
    settings: servesAlphaApi('storagemigration.k8s.io/v1alpha1'),
    text: 'storagemigration.k8s.io/v1alpha1 is removed. Delete its objects first',
  },
  {
    ...USER_NAMESPACE_FIX,
    evidence: 'lastSubordinateId',
    text: 'the kubelet does not start if its range in /etc/subuid or /etc/subgid reaches the ID 4294967295. Shorten the range by 65536 IDs, or by idsPerPod',
  },
  {
    ...USER_NAMESPACE_FIX,
    evidence: 'pendingUserNamespaces',
    text: 'the kubelet does not start while a pod has an invalid range of user IDs. Delete such pods first: they are stuck in ContainerCreating',
  },
  {
    since: ['1.36.0'],
    source: [136399, 136483],
    evidence: 'metricsReaders',
    text: 'the metric volume_operation_total_errors becomes volume_operation_errors_total, and etcd_bookmark_counts becomes etcd_bookmark_total. Update dashboards and alerts',
  },
  {
    since: ['1.36.0'],
    source: [135393],
    settings: hasOwnScheduler,
    text: "the scheduler's PreBind plugins must return a PreBindPreFlightResult. Update your own plugins, and rebuild the scheduler's image",
  },
  {
    since: ['1.36.0'],
    source: [134947],
    settings: (node) =>
      node.processes.has(API_SERVER) &&
      gateOf(node, API_SERVER, 'DRAResourceClaimGranularStatusAuthorization') !== false,
    evidence: 'draDrivers',
    text: 'to update the status of ResourceClaims, drivers need permissions for resourceclaims/driver, and other schedulers and controllers for resourceclaims/binding. Update their roles first',
  },
  {
    since: ['1.36.0'],
    source: [136423],
    settings: hasFlexVolumeDir,
    text: 'the directory of --flex-volume-plugin-dir is no longer mounted into kube-controller-manager. Add it to spec.controllerManager.extraVolumes, or move to CSI',
  },
  {
    since: ['1.36.0'],
    source: [136423],
    settings: (node) => node.processes.has('kube-controller-manager') && !hasFlexVolumeDir(node),
    evidence: 'flexVolumes',
    text: 'the FlexVolume directory is no longer mounted into kube-controller-manager. Add it to spec.controllerManager.extraVolumes, or move to CSI',
  },
  {
    since: ['1.37.0'],
    source: [139956],
    // with an explicit gate, nothing changes
    settings: (node) => kubeletGate(node, 'SELinuxMount') === undefined,
    evidence: 'selinux',
    text: 'SELinuxMount is enabled, so pods with different SELinux labels or privileges can no longer share a volume on a node. Set securityContext.seLinuxChangePolicy: Recursive in such pods; selinux-warning-controller finds them',
  },
  {
    since: ['1.37.0'],
    source: [138572],
    settings: servesAlphaApi('scheduling.k8s.io/v1alpha2'),
    text: 'scheduling.k8s.io/v1alpha2 is removed. Delete its objects first',
  },
  {
    since: ['1.37.0'],
    source: [117119],
    settings: (node) => kubeletValue(node, 'eventRecordQPS', 'event-qps') === '0',
    text: 'eventRecordQPS: 0 (--event-qps=0) means unlimited events, instead of 5 per second. To keep a limit, set a number such as 50',
  },
  {
    since: ['1.37.0'],
    source: [139837],
    settings: (node) =>
      node.kubelet?.['enableSystemLogHandler'] !== false &&
      parseGoBool(kubeletValue(node, 'enableDebuggingHandlers', 'enable-debugging-handlers')) !== false,
    evidence: 'logReaders',
    text: 'the kubelet logs its whole configuration when it starts. Let only trusted users read the logs of nodes',
  },
  {
    since: ['1.38.0'],
    source: [141741],
    settings: setsGate('PodSchedulingReadiness'),
    text: 'the feature gate PodSchedulingReadiness is removed, and programs do not start with it. Remove it',
  },
  {
    since: ['1.38.0'],
    source: [141789],
    settings: setsGate('SeparateTaintEvictionController'),
    text: 'the feature gate SeparateTaintEvictionController is removed, and programs do not start with it. Remove it',
  },
  {
    since: ['1.38.0'],
    source: [143221],
    evidence: 'envFiles',
    text: "a container does not start if its env file has a # directly after a closing quote, as in KEY='value'#text. Put a space before the comment",
  },
  {
    since: ['1.38.0'],
    source: [143180, 143357],
    evidence: 'metricsReaders',
    text: 'in scheduler_queued_entities and scheduler_queue_incoming_entities_total, the label type becomes entity. apiserver_admission_webhook_rejection_count and apiserver_admission_webhook_fail_open_count are deprecated for the same names with _total. Update dashboards and alerts',
  },
  {
    since: ['1.38.0'],
    source: [142118, 143796],
    settings: hasOwnScheduler,
    text: "the scheduler's NominatedPodsForNode and PodGroupSchedulingFunc get another argument. Update your own plugins, and rebuild the scheduler's image",
  },
  {
    since: ['1.38.0'],
    source: [144030],
    evidence: 'windowsNodes',
    text: "on Windows, the kubelet's working set metrics report committed memory, which can be more. Review alerts and autoscalers",
  },
];

/** The releases between which a cluster is upgraded. */
export interface UpgradeSpan {
  readonly from: Release;
  readonly to: Release;
}

/**
 * The releases between which the API servers are upgraded; undefined if they are not. A change that ends the emulation of the
 * previous minor version counts as an upgrade from that version, because only then do the kubelets and features follow.
 * @param emulated the release that they have emulated, if its patch is known
 */
export function findUpgradeSpan(
  changes: readonly { readonly now: Running | undefined; readonly wanted: Running }[],
  emulated?: string,
): UpgradeSpan | undefined {
  const spans = changes.flatMap(({ now, wanted }) => {
    const running = now && releaseIn(now, API_SERVER);
    const to = releaseIn(wanted, API_SERVER);
    if (!now || !running || !to) return [];

    const minor = effectiveMinorOf(now);
    const endsEmulation = minor < running.minor && minor < effectiveMinorOf(wanted);
    const known = releaseOf(emulated ?? '');
    const previous = known?.minor === minor ? known : { major: 1, minor, patch: 0 };
    const from = endsEmulation ? previous : running;
    return isOlder(from, to) ? { from, to } : [];
  });
  return spans.find(({ from }) => !spans.some((other) => isOlder(other.from, from)));
}

/** The first release with the change that `release` contains; undefined if it does not have the change. */
function introducedFor({ since }: UpgradeNote, release: Release): Release | undefined {
  const first = since.flatMap((text) => releaseOf(text) ?? []).findLast(({ minor }) => minor <= release.minor);
  return first && !isOlder(release, first) ? first : undefined;
}

/** A note of an upgrade, with the nodes whose settings it affects. */
export interface SelectedNote extends UpgradeNote {
  readonly release: Release;
  readonly nodes: readonly string[];
}

/** The notes of all releases in the span that the settings do not rule out, oldest first. */
export function selectNotes(
  { from, to }: UpgradeSpan,
  setups: ReadonlyMap<string, NodeSetup>,
): readonly SelectedNote[] {
  const selected = NOTES.flatMap((note) => {
    const release = introducedFor(note, to);
    if (!release || introducedFor(note, from)) return [];

    const nodes = [...setups].filter(([, setup]) => note.settings?.(setup) ?? true).map(([name]) => name);
    return nodes.length ? { ...note, release, nodes } : [];
  });
  return selected.toSorted((a, b) => a.release.minor - b.release.minor || a.release.patch - b.release.patch);
}

/** @returns `warnings`: the notes that apply. `notes`: those that depend on something unknown, with that condition */
export function describeNotes(selected: readonly SelectedNote[], evidence: Evidence = {}) {
  const warnings: string[] = [];
  const notes: string[] = [];
  for (const { release, source, text, nodes, evidence: kind } of selected) {
    const version = `Kubernetes 1.${release.minor}${release.patch ? `.${release.patch}` : ''}`;
    const body = `${text} (${source.map((number) => `kubernetes#${number}`).join(', ')})`;
    if (!kind) {
      warnings.push(`${version}, on ${listed(nodes, 5)}: ${body}`);
      continue;
    }

    const { label, condition } = EVIDENCE[kind];
    const found = evidence[kind];
    if (found?.length) warnings.push(`${version}: ${body}. Affected ${label}: ${listed(found, 5)}`);
    if (!found && condition) notes.push(`${version}, if ${condition}: ${body}`);
  }
  return { warnings, notes };
}

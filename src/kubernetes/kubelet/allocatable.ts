import { below, type Json, type JsonMap, listAt, mapOf, textAt } from '../../util/json.ts';
import { compareTexts } from '../../util/text.ts';
import { isMirrorPod, type Node, type Pod } from '../api/objects.ts';
import { thousandthsOf } from '../values/quantity.ts';

/**
 * A kubelet that restarts admits its pods again, and stops those that no longer fit, regardless of disruption budgets
 * (kubernetes.io/docs/tasks/administer-cluster/reserve-compute-resources). This file predicts which pods would be stopped.
 * All amounts are in thousandths: one CPU, one byte and one pod are each 1000.
 */

const RESOURCES = ['cpu', 'memory', 'ephemeral-storage', 'pods'] as const;
export type Resource = (typeof RESOURCES)[number];

export interface KubeletSettings {
  readonly config: JsonMap | undefined;
  /** A flag takes precedence over the file. */
  readonly flag: (name: string) => string | undefined;
}

/** pkg/kubelet/eviction/defaults_linux.go. */
export const EVICTION_DEFAULTS: JsonMap = {
  'memory.available': '100Mi',
  'nodefs.available': '10%',
  'nodefs.inodesFree': '5%',
  'imagefs.available': '15%',
  'imagefs.inodesFree': '5%',
};
const EVICTION_SIGNALS = { memory: 'memory.available', 'ephemeral-storage': 'nodefs.available' };
const DEFAULT_MAX_PODS = 110;

/** Reads a map from a flag, such as `cpu=1,memory=1Gi` or `memory.available<5%`, or otherwise from the field of the configuration. */
export function readMap({ config, flag }: KubeletSettings, field: string, flagName: string): Json | undefined {
  const pairs = flag(flagName)
    ?.split(',')
    .map((pair) => pair.split(/[=<]/));
  return pairs ? mapOf(pairs.map(([key = '', value = '']) => [key, value])) : below(config, field);
}

function computeEvictionThreshold(settings: KubeletSettings, signal: string, capacity: number): number {
  const given = readMap(settings, 'evictionHard', 'eviction-hard');
  // Setting any threshold drops all default thresholds, unless mergeDefaultEvictionSettings is true.
  const defaults = !given || below(settings.config, 'mergeDefaultEvictionSettings') ? EVICTION_DEFAULTS : {};
  const threshold = String(below(given, signal) ?? defaults[signal] ?? 0);
  if (!threshold.endsWith('%')) return thousandthsOf(threshold);
  // 100% turns the threshold off, like 0%
  return (capacity * (Number.parseFloat(threshold) % 100)) / 100;
}

/** Where the kubelet's `/stats/summary` has each signal below `node`: the object, its free amount, and its total. */
const SIGNAL_STATS = {
  'memory.available': [['memory'], 'availableBytes', 'workingSetBytes'],
  'nodefs.available': [['fs'], 'availableBytes', 'capacityBytes'],
  'nodefs.inodesFree': [['fs'], 'inodesFree', 'inodes'],
  'imagefs.available': [['runtime', 'imageFs'], 'availableBytes', 'capacityBytes'],
  'imagefs.inodesFree': [['runtime', 'imageFs'], 'inodesFree', 'inodes'],
} as const;

/** The signals for which a kubelet with the new settings would evict pods immediately, although it does not now. */
export function listCrossedThresholds(summary: Json | undefined, current: KubeletSettings, desired: KubeletSettings) {
  return Object.entries(SIGNAL_STATS).flatMap(([signal, [path, freeField, totalField]]) => {
    const amount = (field: string) => Number(below(summary, 'node', ...path, field)) * 1000;
    const free = amount(freeField);
    // For memory, the summary has the used amount instead of a total, so the free amount is added.
    const total = amount(totalField) + (signal === 'memory.available' ? free : 0);
    const isCrossed = (settings: KubeletSettings) =>
      total > 0 && free < computeEvictionThreshold(settings, signal, total);
    return isCrossed(desired) && !isCrossed(current) ? [signal] : [];
  });
}

/** `[[0, 1], [4]]` for `0-1,4`. */
export const parseCpuRanges = (list: string) => list.split(',').map((range) => range.split('-').map(Number));

/** The number of CPUs in a list: 3 for `0-1,4`. */
function countCpus(list: string): number {
  return sum(parseCpuRanges(list).map(([first = 0, last = first]) => last - first + 1));
}

const sum = (amounts: readonly number[]): number => amounts.reduce((total, each) => total + each, 0);

/** What a Node will report as allocatable with these settings; infinite if its capacity is unknown. */
export function computeAllocatable({ status }: Node, settings: KubeletSettings, resource: Resource): number {
  // unknown files in --config-dir can override the settings, so the current value is used
  if (settings.flag('config-dir')) return thousandthsOf(status?.allocatable?.[resource]) || Infinity;

  const capacities = status?.capacity ?? {};
  if (resource === 'pods') return computePodLimit(settings, thousandthsOf(capacities['cpu']));

  const capacity = thousandthsOf(capacities[resource]);
  if (!capacity) return Infinity;

  let reserved = computeReserved(settings, resource, capacity);
  if (resource === 'memory') {
    for (const [name, size] of Object.entries(capacities))
      if (name.startsWith('hugepages-')) reserved += thousandthsOf(size);
  }
  return Math.max(0, capacity - reserved);
}

function computePodLimit({ config, flag }: KubeletSettings, cpuCapacity: number): number {
  const most = Number(flag('max-pods') ?? below(config, 'maxPods')) || DEFAULT_MAX_PODS;
  const forCores = Number(flag('pods-per-core') ?? below(config, 'podsPerCore')) * cpuCapacity;
  return Math.min(most * 1000, forCores || Infinity);
}

/** The amount that is not available to pods. A list of reserved CPUs replaces the reserved amounts of CPU. */
export function computeReserved(
  settings: KubeletSettings,
  resource: Exclude<Resource, 'pods'>,
  capacity: number,
): number {
  const reservations = [
    readMap(settings, 'kubeReserved', 'kube-reserved'),
    readMap(settings, 'systemReserved', 'system-reserved'),
  ];
  const reserved = sum(reservations.map((each) => thousandthsOf(below(each, resource))));
  const ignoresEviction = settings.flag('experimental-allocatable-ignore-eviction') === 'true';
  if (resource !== 'cpu')
    return reserved + (ignoresEviction ? 0 : computeEvictionThreshold(settings, EVICTION_SIGNALS[resource], capacity));

  const cpus = settings.flag('reserved-cpus') ?? textAt(settings.config, 'reservedSystemCPUs');
  return cpus ? countCpus(cpus) * 1000 : reserved;
}

/**
 * The effective request of a pod (kubernetes.io/docs/concepts/workloads/pods/sidecar-containers, "Resource sharing within containers"). A
 * pod that waits for a resize is admitted with its allocated resources (pkg/kubelet/allocation/allocation_manager.go, AddPod).
 */
export function computeRequest({ spec, status }: Pod, resource: Resource): number {
  if (resource === 'pods') return 1000;

  const statuses = [...listAt(status, 'initContainerStatuses'), ...listAt(status, 'containerStatuses')];
  const requestOf = (container: JsonMap) => {
    const containerStatus = statuses.find((each) => textAt(each, 'name') === textAt(container, 'name'));
    const requests = below(containerStatus, 'allocatedResources') ?? below(container, 'resources', 'requests');
    // a container without a status may come from a manifest, where a missing request has not yet been set to the limit
    const limit = containerStatus ? undefined : below(container, 'resources', 'limits', resource);
    return thousandthsOf(below(requests, resource) ?? limit);
  };

  let sidecars = 0;
  let peakDuringInit = 0;
  for (const container of spec?.initContainers ?? []) {
    peakDuringInit = Math.max(peakDuringInit, sidecars + requestOf(container));
    if (container.restartPolicy === 'Always') sidecars += requestOf(container);
  }

  const ofContainers = Math.max(peakDuringInit, sidecars + sum((spec?.containers ?? []).map(requestOf)));
  const ofPod = thousandthsOf(spec?.resources?.requests?.[resource]);
  const overhead = thousandthsOf(spec?.overhead?.[resource]);
  if (!ofPod) return ofContainers + overhead;

  // A request for the entire pod replaces those of its containers.
  return thousandthsOf(below(status, 'allocatedResources', resource)) || ofPod + overhead;
}

export interface Shortage {
  readonly resource: Resource;
  readonly allocatable: number;
  readonly requested: number;
  /** The pods that the kubelet is likely to stop. */
  readonly pods: readonly Pod[];
}

/** Static pods, and those from this priority on, make the kubelet evict others. */
const CRITICAL_PRIORITY = 2_000_000_000;

const isCritical = (pod: Pod): boolean => isMirrorPod(pod) || (pod.spec?.priority ?? 0) >= CRITICAL_PRIORITY;

/** Critical pods come first, because they evict others. Otherwise, the kubelet admits the oldest pods first. */
const compareAdmission = (a: Pod, b: Pod): number =>
  Number(isCritical(b)) - Number(isCritical(a)) ||
  compareTexts(a.metadata?.creationTimestamp ?? '', b.metadata?.creationTimestamp ?? '');

function listRejectedPods(pods: readonly Pod[], resource: Resource, available: number): readonly Pod[] {
  let free = available;
  const rejected: Pod[] = [];
  for (const pod of pods.toSorted(compareAdmission)) {
    const request = computeRequest(pod, resource);
    if (request > 0 && request > free) rejected.push(pod);
    else free -= request;
  }
  return rejected;
}

/** The pods that fit into what the Node reports now. The others do not fit even without a change. */
export function listFittingPods({ status }: Node, pods: readonly Pod[]): readonly Pod[] {
  const rejected = RESOURCES.flatMap((resource) =>
    listRejectedPods(pods, resource, thousandthsOf(status?.allocatable?.[resource]) || Infinity),
  );
  return pods.filter((pod) => !rejected.includes(pod));
}

/**
 * The resources that will no longer suffice for all pods of a node with these settings.
 * @param pods those that run on the node now
 * @param added the manifests of static pods that will start there
 */
export function findShortages(
  node: Node,
  settings: KubeletSettings,
  pods: readonly Pod[],
  added: readonly Pod[] = [],
): readonly Shortage[] {
  return RESOURCES.flatMap((resource) => {
    const allocatable = computeAllocatable(node, settings, resource);
    const sumRequests = (some: readonly Pod[]) => sum(some.map((pod) => computeRequest(pod, resource)));
    const rejected = listRejectedPods(pods, resource, allocatable - sumRequests(added));
    if (!rejected.length) return [];

    return [{ resource, allocatable, requested: sumRequests([...added, ...pods]), pods: rejected }];
  });
}

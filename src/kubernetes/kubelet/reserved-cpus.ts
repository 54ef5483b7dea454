import { below, isMap, type Json, textAt, textsAt } from '../../util/json.ts';
import { parseGoBool } from '../values/go-values.ts';
import { computeReserved, type KubeletSettings, parseCpuRanges, readMap } from './allocatable.ts';

/**
 * Without `reservedSystemCPUs`, the static CPU policy rounds `kubeReserved` and `systemReserved` up to whole CPUs, and chooses them
 * itself. It does not start if they contradict its state file (pkg/kubelet/cm/cpumanager/policy_static.go, validateState). Pure.
 */

/** Lists of CPUs as the kernel writes them: `0-3,8-11`. */
export interface CpuLayout {
  readonly firstCore: string;
  readonly firstNumaNode: string;
}

function parseCpuList(list: string): readonly number[] {
  const ranges = parseCpuRanges(list);
  return ranges.flatMap(([first = 0, last = first]) => Array.from({ length: last - first + 1 }, (_, i) => first + i));
}

/** Undefined if the kubelet does not choose them, or if unknown files in `--config-dir` can override the settings. */
function countChosenCpus(settings: KubeletSettings): number | undefined {
  const { config, flag } = settings;
  const isStatic = (flag('cpu-manager-policy') ?? textAt(config, 'cpuManagerPolicy')) === 'static';
  const listedCpus = flag('reserved-cpus') ?? textAt(config, 'reservedSystemCPUs');
  if (!isStatic || listedCpus || flag('config-dir')) return undefined;
  return Math.ceil(computeReserved(settings, 'cpu', 0) / 1000);
}

function hasOption(settings: KubeletSettings, name: string): boolean {
  const options = readMap(settings, 'cpuManagerPolicyOptions', 'cpu-manager-policy-options');
  return parseGoBool(String(below(options, name))) === true;
}

/** The old and the new number of reserved CPUs, if this change can contradict the state file. */
export function findReservationChange(current: KubeletSettings, desired: KubeletSettings) {
  const from = countChosenCpus(current);
  const to = countChosenCpus(desired);
  if (!from || !to || from === to) return undefined;

  // With this option, the state file leaves the reserved CPUs out, so any new number contradicts it. Without it, only additional
  // reserved CPUs can, because a pod may already have one of them.
  const isStrict = hasOption(desired, 'strict-cpu-reservation');
  return isStrict || to > from ? { from, to, isStrict } : undefined;
}

/**
 * The kubelet takes whole cores from the start of the first NUMA node (cpu_assignment.go, takeByTopologyNUMAPacked).
 * @returns undefined if its choice is unknown
 */
function predictReservedCpus(settings: KubeletSettings, count: number, layout: CpuLayout | undefined) {
  if (!layout || hasOption(settings, 'distribute-cpus-across-cores')) return undefined;

  // The first core starts at CPU 0, so the numbers of its threads are also the offsets of the threads of every other core.
  const threads = parseCpuList(layout.firstCore);
  const inOrder = new Set<number>();
  for (const cpu of parseCpuList(layout.firstNumaNode)) {
    if (inOrder.has(cpu)) continue;
    for (const offset of threads) inOrder.add(cpu + offset);
  }
  return count <= inOrder.size ? [...inOrder].slice(0, count) : undefined;
}

/**
 * Whether the kubelet would reject its state file because of a new number of reserved CPUs.
 * @param state the content of cpu_manager_state; undefined if it is missing or unknown
 */
export function rejectsCpuState(
  current: KubeletSettings,
  desired: KubeletSettings,
  state: Json | undefined,
  layout: CpuLayout | undefined,
): boolean {
  const change = findReservationChange(current, desired);
  const sharedCpus = textAt(state, 'defaultCpuSet');
  if (!change || !sharedCpus) return false;
  if (change.isStrict) return true;

  const pods = below(state, 'entries');
  const assigned = Object.values(isMap(pods) ? pods : {})
    .flatMap((containers) => Object.values(textsAt(containers)))
    .flatMap(parseCpuList);
  const reserved = predictReservedCpus(desired, change.to, layout);
  // If the kubelet's choice is unknown, any CPU that a pod has for itself may become a reserved one.
  return assigned.some((cpu) => !reserved || reserved.includes(cpu));
}

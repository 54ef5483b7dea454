import { listAt, textAt } from '../../util/json.ts';
import type { Pod } from '../api/objects.ts';
import type { KubeletSettings } from './allocatable.ts';
import type { KubeletSetup } from './pod-state.ts';

/**
 * A kubelet that restarts admits its pods again, and stops those that its new settings forbid (pkg/kubelet/kubelet.go,
 * HandlePodAdditions). allocatable.ts covers their resources. Everything here is pure.
 */

/** pkg/kubelet/sysctl/safe_sysctls.go: pods can always set these. */
const SAFE_SYSCTLS = [
  'kernel.shm_rmid_forced',
  'net.ipv4.ip_local_port_range',
  'net.ipv4.ip_local_reserved_ports',
  'net.ipv4.ip_unprivileged_port_start',
  'net.ipv4.ping_group_range',
  'net.ipv4.tcp_fin_timeout',
  'net.ipv4.tcp_keepalive_intvl',
  'net.ipv4.tcp_keepalive_probes',
  'net.ipv4.tcp_keepalive_time',
  'net.ipv4.tcp_rmem',
  'net.ipv4.tcp_syncookies',
  'net.ipv4.tcp_wmem',
];

/** If the first separator is a slash, slashes separate the parts, and dots belong to a part (sysctl.d(5)). */
export function normalizeSysctl(name: string): string {
  if (!/^[^.]*\//.test(name)) return name;
  return name.replace(/[./]/g, (separator) => (separator === '.' ? '/' : '.'));
}

function listAllowedSysctls({ kubelet, kubeletFlags }: KubeletSetup): readonly string[] {
  const ofFlags = kubeletFlags?.get('allowed-unsafe-sysctls')?.flatMap((list) => list.split(','));
  const unsafe = ofFlags ?? listAt(kubelet, 'allowedUnsafeSysctls').map(String);
  return [...SAFE_SYSCTLS, ...unsafe.filter(Boolean).map(normalizeSysctl)];
}

/** pkg/kubelet/sysctl/allowlist.go, validateSysctl. */
const isAllowed = (name: string, patterns: readonly string[]): boolean =>
  patterns.some((each) => (each.endsWith('*') ? name.startsWith(each.slice(0, -1)) : name === each));

/** The sysctls and patterns that are no longer allowed, or only in part. */
export function listRemovedSysctls(current: KubeletSetup, desired: KubeletSetup): readonly string[] {
  // unknown files in --config-dir can still allow them
  if (!desired.kubelet || desired.kubeletFlags?.has('config-dir')) return [];

  const allowed = listAllowedSysctls(desired);
  return listAllowedSysctls(current).filter((pattern) => !isAllowed(pattern, allowed));
}

/** The sysctls of a pod that only the current settings allow. */
export function listForbiddenSysctls({ spec }: Pod, current: KubeletSetup, desired: KubeletSetup): readonly string[] {
  return (spec?.securityContext?.sysctls ?? [])
    .map(({ name = '' }) => normalizeSysctl(name))
    .filter(
      (name) => isAllowed(name, listRemovedSysctls(current, desired)) && !isAllowed(name, listAllowedSysctls(desired)),
    );
}

/** From lenient to strict. The other policies admit every pod (pkg/kubelet/cm/topologymanager, canAdmitPodResult). */
const REJECTING_POLICIES = ['restricted', 'single-numa-node'];

function readTopology({ config, flag }: KubeletSettings) {
  const policy = flag('topology-manager-policy') ?? textAt(config, 'topologyManagerPolicy');
  const scope = flag('topology-manager-scope') ?? textAt(config, 'topologyManagerScope');
  return { strictness: REJECTING_POLICIES.indexOf(policy) + 1, alignsPods: scope === 'pod' };
}

/** Whether the topology manager may reject pods that it has admitted. Which ones is unknown: the API does not show their NUMA nodes. */
export function hasStricterTopology(current: KubeletSettings, desired: KubeletSettings): boolean {
  const before = readTopology(current);
  const after = readTopology(desired);
  if (!current.config || !after.strictness) return false;
  return after.strictness > before.strictness || (after.alignsPods && !before.alignsPods);
}

export const TOPOLOGY_HARM =
  'the stricter topology manager stops running pods whose CPUs, memory or devices span too many NUMA nodes. Drain nodes with such pods first';

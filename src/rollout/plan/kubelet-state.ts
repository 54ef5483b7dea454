import { posix } from 'node:path';
import { keepsExiting } from '../../health/checks/work/kubelet.ts';
import { kubeletSetupIn } from '../../health/pods/desired.ts';
import { kubeletFlagsOf } from '../../kubernetes/kubelet/kubelet-unit.ts';
import {
  asSettings,
  CGROUP_SETTINGS,
  type KubeletSetup,
  listStateChanges,
  MANAGERS,
  ROOT_DIR,
  readSetting,
  settingName,
} from '../../kubernetes/kubelet/pod-state.ts';
import { findReservationChange, rejectsCpuState } from '../../kubernetes/kubelet/reserved-cpus.ts';
import type { NodeFacts } from '../../machines/node-facts.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { type JsonMap, parseJson, textAt } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import type { NodePlan } from './types.ts';

/**
 * Adds drains to the plan of a node whose kubelet gets settings that invalidate the state on its disk, such as a new
 * CPU manager policy.
 */

const inRootDir = (setup: KubeletSetup, name: string): string => posix.join(readSetting(setup, ROOT_DIR), name);

export function stateFilesOf(fileSet: NodeFiles): readonly string[] {
  const setup = kubeletSetupIn(fileSet);
  return MANAGERS.map(({ file }) => inRootDir(setup, file));
}

interface KubeletNow {
  readonly facts: Pick<NodeFacts, 'kubelet' | 'kubeletProcess' | 'kubeletCommand' | 'cpus'>;
  /** The kubelet's configuration file. */
  readonly config: JsonMap | undefined;
  /** The flags in the kubelet's systemd drop-in. */
  readonly flags?: KubeletSetup['kubeletFlags'];
  /** File contents by path, including the existing files of `stateFilesOf`. */
  readonly contents: ReadonlyMap<string, Buffer>;
}

/**
 * Some kubelet settings, such as manager policies and the root directory, invalidate the state that the kubelet keeps for its pods.
 * If one of them changes, this adds the drain and the cleanup of that state to the plan. Pure.
 */
export function withStaleState(
  plan: NodePlan,
  fileSet: NodeFiles,
  { facts, config, flags, contents }: KubeletNow,
): NodePlan {
  if (plan.kubelet === 'none') return plan;

  const currentSetup = { kubelet: config, kubeletFlags: kubeletFlagsOf(facts.kubeletCommand ?? []) ?? flags };
  const desiredSetup = kubeletSetupIn(fileSet);
  const readState = (file: string) => parseJson(contents.get(inRootDir(desiredSetup, file))?.toString() ?? '');
  const changed = [...listStateChanges(currentSetup, desiredSetup, (file) => textAt(readState(file), 'policyName'))];
  const names = changed.map(settingName);

  const [cpuManager] = MANAGERS;
  if (rejectsCpuState(asSettings(currentSetup), asSettings(desiredSetup), readState(cpuManager.file), facts.cpus)) {
    changed.push(cpuManager);
    names.push('number of reserved CPUs');
  }

  // without a running kubelet, evicted pods would never terminate
  const drains = facts.kubelet.active === 'active' && !keepsExiting(facts.kubeletProcess);
  // the reserved CPUs change; `withDrainsForMovedPods` decides later whether that needs a drain too
  const isAtRisk = drains && findReservationChange(asSettings(currentSetup), asSettings(desiredSetup));
  const marked = isAtRisk ? { ...plan, cpuStateAtRisk: inRootDir(desiredSetup, cpuManager.file) } : plan;
  if (!changed.length) return marked;

  const files = MANAGERS.filter((each) => changed.includes(each)).map(({ file }) => inRootDir(desiredSetup, file));
  const podDirs = changed.includes(ROOT_DIR)
    ? [inRootDir(currentSetup, 'pods'), inRootDir(desiredSetup, 'pods')]
    : undefined;

  const staleState = { files, drains, ...(podDirs && { podDirs }) };
  const changesCgroups = CGROUP_SETTINGS.some((each) => changed.includes(each));
  const why = `its ${listed(names)} changes${drains ? ', so' : ':'} ${listed(listEffects(staleState, changesCgroups))}`;
  return { ...marked, staleState, kubeletWhy: [...plan.kubeletWhy, why] };
}

function listEffects({ files, drains, podDirs }: NonNullable<NodePlan['staleState']>, changesCgroups: boolean) {
  const effects = [drains ? 'the node is drained' : 'the node cannot be drained while its kubelet is down'];
  if (files.length) effects.push(`${listed(files)} ${files.length > 1 ? 'are' : 'is'} removed`);
  if (podDirs) effects.push('its remaining pods with volumes restart, with empty emptyDirs');
  if (changesCgroups) effects.push('its static and DaemonSet pods may restart');
  return effects;
}

/**
 * A drain moves pods to nodes that are not updated yet, where they get the first free CPUs: those that are about to be reserved. So
 * if any node is drained, all nodes with new reserved CPUs are. Pure.
 */
export function withDrainsForMovedPods<Node extends { readonly plan: NodePlan }>(
  nodes: readonly Node[],
): readonly Node[] {
  if (!nodes.some(({ plan }) => plan.staleState?.drains)) return nodes;

  return nodes.map((node) => {
    const { cpuStateAtRisk: file, staleState, kubeletWhy } = node.plan;
    const files = staleState?.files ?? [];
    if (!file || files.includes(file)) return node;

    const why = `pods from drained nodes may take its new reserved CPUs, so the node is drained and ${file} is removed`;
    const drained = { ...staleState, files: [...files, file], drains: true };
    return { ...node, plan: { ...node.plan, staleState: drained, kubeletWhy: [...kubeletWhy, why] } };
  });
}

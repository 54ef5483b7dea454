import { posix } from 'node:path';
import { keepsExiting } from '../../health/checks/work/kubelet.ts';
import { kubeletConfigIn } from '../../health/pods/desired.ts';
import type { NodeFacts } from '../../machines/node-facts.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { KUBELET_DROP_IN } from '../../render/layout.ts';
import { below, type JsonMap, parseJson, sameJson, textAt } from '../../util/json.ts';
import type { NodePlan } from './types.ts';

/**
 * The kubelet records what its CPU and memory managers have assigned, and does not start if their policy differs from that record
 * (kubernetes.io/docs/tasks/administer-cluster/cpu-management-policies, "Changing the CPU Manager Policy").
 */
const MANAGERS = [
  { name: 'cpu', field: 'cpuManagerPolicy', options: ['cpuManagerPolicyOptions', 'reservedSystemCPUs'] },
  { name: 'memory', field: 'memoryManagerPolicy', options: ['reservedMemory'] },
] as const;

/** The value of a flag in the kubelet's drop-in. */
export function kubeletFlag({ files }: NodeFiles, name: string): string | undefined {
  const dropIn = String(files.find(({ path }) => path === KUBELET_DROP_IN)?.content ?? '');
  return new RegExp(`--${name}=([^\\s"']+)`).exec(dropIn)?.[1];
}

const stateFile = (fileSet: NodeFiles, manager: string): string =>
  posix.join(kubeletFlag(fileSet, 'root-dir') ?? '/var/lib/kubelet', `${manager}_manager_state`);

export const stateFilesOf = (fileSet: NodeFiles): readonly string[] =>
  MANAGERS.map(({ name }) => stateFile(fileSet, name));

interface KubeletNow {
  readonly facts: Pick<NodeFacts, 'kubelet' | 'kubeletProcess'>;
  /** Its configuration file. */
  readonly config: JsonMap | undefined;
  /** With those of `stateFilesOf` that exist. */
  readonly contents: ReadonlyMap<string, Buffer>;
}

/** Adds the state files that the restarted kubelet would reject. Pure. */
export function withStaleState(plan: NodePlan, fileSet: NodeFiles, { facts, config, contents }: KubeletNow): NodePlan {
  const wanted = plan.kubelet === 'none' ? undefined : kubeletConfigIn(fileSet);
  if (!wanted || !config) return plan;
  const stale = MANAGERS.filter(({ name, field, options }) => {
    const recorded = textAt(parseJson(String(contents.get(stateFile(fileSet, name)) ?? '')), 'policyName');
    const flag = kubeletFlag(fileSet, `${name}-manager-policy`);
    // without a record, a flag of the running kubelet is unknown
    const now = (recorded || textAt(config, field) || flag || 'none').toLowerCase();
    const next = (flag || textAt(wanted, field) || 'none').toLowerCase();
    return (
      now !== next || (next !== 'none' && options.some((each) => !sameJson(below(config, each), below(wanted, each))))
    );
  });
  if (!stale.length) return plan;
  const files = stale.map(({ name }) => stateFile(fileSet, name));
  // evicted pods would never terminate
  const drains = facts.kubelet.active === 'active' && !keepsExiting(facts.kubeletProcess);
  const removes = `${files.join(' and ')} ${files.length > 1 ? 'are' : 'is'} removed`;
  const why = `its ${stale.map(({ field }) => field).join(' and ')} changes, so ${drains ? 'the node is drained and ' : ''}${removes}`;
  return { ...plan, staleState: { files, drains }, kubeletWhy: [...plan.kubeletWhy, why] };
}

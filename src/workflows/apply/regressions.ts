import type { ProblemCode } from '../../health/causes/cause.ts';
import { diagnose, type Problem } from '../../health/causes/diagnose.ts';
import { scaled } from '../../util/timeouts.ts';

/** What a run has changed so far. */
export interface Changed {
  /** What has restarted with new settings, by node: `kubelet`, `containerd`, and the names of static pods. */
  readonly restarted: ReadonlyMap<string, readonly string[]>;
  /** kube-proxy, flannel or CoreDNS. */
  readonly hasWorkloads: boolean;
}

const OF_NETWORK: readonly ProblemCode[] = ['pod-network', 'service-network', 'cluster-dns'];

export const isOfNetwork = ({ code }: Problem): boolean => OF_NETWORK.includes(code);

/** In `Changed.restarted`: the settings of a kubelet that decide when its node is under pressure. */
export const THRESHOLDS = 'eviction thresholds';

const OF_NODE = ['kubelet', 'containerd'];
const OF_API = [...OF_NODE, 'kube-apiserver', 'etcd'];

/** The processes whose settings can break a component on their node. */
function sourcesOf({ component, cause }: Problem): readonly string[] {
  if (cause === 'node-pressure') return [THRESHOLDS];
  if (component === 'kubelet') return OF_NODE;
  if (component === 'etcd') return [...OF_NODE, 'etcd'];
  return [...OF_API, 'haproxy', component ?? ''];
}

function mayFollow(problem: Problem, { restarted, hasWorkloads }: Changed): boolean {
  if (hasWorkloads && isOfNetwork(problem)) return true;
  const { node, component, code } = problem;
  if (node !== undefined) {
    const [, own = []] = [...restarted].find(([name]) => name.toLowerCase() === node.toLowerCase()) ?? [];
    return sourcesOf(problem).some((source) => own.includes(source));
  }
  const all = [...restarted.values()].flat();
  // new settings of a worker do not affect the leaders
  const sources = code === 'work' ? ['kube-apiserver', 'etcd', component ?? ''] : [...sourcesOf(problem), 'kube-vip'];
  return sources.some((source) => all.includes(source));
}

/** Whether it makes the cluster or a node unusable. A node under pressure accepts no pods. */
const isBreaking = ({ severity, cause }: Problem): boolean => severity === 'error' || cause === 'node-pressure';

/**
 * The causes that did not exist before. Whatever fails on a node that was down counts as old. An old problem does not explain a new one:
 * otherwise, one failed worker would excuse any failure of DNS.
 */
function newProblems(before: readonly Problem[], now: readonly Problem[]): readonly Problem[] {
  const down = before
    .filter(({ severity, component = 'kubelet' }) => severity === 'error' && component === 'kubelet')
    .flatMap((each) => (isOfNetwork(each) ? [] : (each.node?.toLowerCase() ?? [])));
  // a warning about what settings can break, such as a pod that is starting, may have become an error
  const isSame = (old: Problem, { key, cause }: Problem) =>
    old.key === key && (isBreaking(old) || (old.cause === cause && !old.isOfSettings));
  const isOld = (each: Problem) =>
    down.includes(each.node?.toLowerCase() ?? '') || before.some((old) => isSame(old, each));
  const fresh = now.filter((each) => !isOld(each));
  // with the advice for this cluster, if it has its own
  const original = (cause: Problem) =>
    fresh.find((each) => each.evidence === cause.evidence && each.key === cause.key && !each.causedBy);
  return diagnose(fresh)
    .filter((each) => !each.causedBy && isBreaking(each))
    .map((cause) => original(cause) ?? cause);
}

/** The new causes that the change can explain. Pure. */
export const regressionsOf = (before: readonly Problem[], now: readonly Problem[], changed: Changed) =>
  newProblems(before, now).filter((each) => each.isOfSettings && mayFollow(each, changed));

/** Seconds for which a problem must last before it counts: components need a while to find each other after a restart. */
export const LASTING_SECONDS = scaled(30);
/** The same for one that no restart causes. A second API server may not have seen a new binding yet. */
const CERTAIN_SECONDS = scaled(2);

/** @returns a function that takes the regressions of each observation, and returns those that have lasted */
export function lastingOnes(now = () => performance.now()): (regressions: readonly Problem[]) => readonly Problem[] {
  let since = new Map<string, number>();
  return (regressions) => {
    const time = now();
    const counted = regressions.filter(({ isTransient }) => !isTransient);
    since = new Map(counted.map(({ key }) => [key, since.get(key) ?? time]));
    return counted.filter(
      ({ key, isCertain }) => time - (since.get(key) ?? time) >= (isCertain ? CERTAIN_SECONDS : LASTING_SECONDS) * 1000,
    );
  };
}

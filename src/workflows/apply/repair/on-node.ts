import { deletePods, FLANNEL_PODS } from '../../../health/checks/network/pods.ts';
import { SETUP_MS } from '../../../health/checks/status/flannel.ts';
import { failingComponents, failingKubelet } from '../../../health/components/failing-processes.ts';
import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { COMPONENTS_WITH_HEALTH } from '../../../health/connect/node-client.ts';
import { readContainers } from '../../../health/pods/containers.ts';
import { judgeNode } from '../../../health/readiness/node.ts';
import { runtimeOf } from '../../../health/state/node-state.ts';
import { isServing, isTerminating, nodeNameOf } from '../../../kubernetes/api/objects.ts';
import type { Permit } from '../../../machines/permit.ts';
import { POD_COMPONENTS } from '../../../render/layout.ts';
import { readyApi } from '../../../session/connections.ts';
import type { Pending } from '../../../util/failed-check.ts';
import { type CheckResult, checkResult, waitFor } from '../../../util/wait.ts';
import type { TaskInput } from '../input.ts';
import { openApiWithObjectLock } from '../objects/api-objects.ts';
import { getRepairStage, getRepairTarget, getSystemdUnit, type NodeRepair, type Repair } from './table.ts';

/**
 * The operations of a repair on its node, and the checks before and after them. `run.ts` decides whether and when they
 * run.
 */

/**
 * Does the repairs of a node, without any check.
 * @returns the pods that were not terminated after all, because they work again
 */
export async function runRepairOperations(
  input: TaskInput,
  { nodeName, agent }: ManagedNode,
  { operations, repairs, pods }: NodeRepair,
  permit: Permit,
): Promise<readonly string[]> {
  const [unit = ''] = repairs.filter((each) => getRepairStage(each) === 'runtime').map(getSystemdUnit);
  if (operations.has('start-runtime')) await agent.startRuntime(unit);
  if (operations.has('restart-runtime')) await permit.use(agent).restartRuntime(unit);

  if (operations.has('renew-kubelet')) await permit.use(agent).renewKubelet();
  // `kube-apiserver:etcd` tells the node to terminate kube-apiserver only if etcd is still down
  const words = pods.map(({ pod, ifDown }) => (ifDown ? `${pod}:${ifDown}` : pod));
  const spared = operations.has('restart-kubelet') ? await permit.use(agent).restartProcesses(words) : [];

  if (operations.has('reset-pod-network')) await permit.use(agent).resetPodNetwork();
  if (operations.has('restart-flannel'))
    await deletePods(permit, await openApiWithObjectLock(input), FLANNEL_PODS, (pod) => nodeNameOf(pod) === nodeName);

  return spared;
}

/** Whether a process that did not respond in time does so within these seconds, with any result. Then it is only busy. */
export async function isProcessResponsive(
  { connections }: TaskInput,
  node: ManagedNode,
  repair: Repair,
  options: { readonly seconds: number; readonly signal: AbortSignal },
): Promise<boolean> {
  const client = connections.nodeClients.get(node.name);
  const subject = getRepairTarget(repair);
  const withHealthEndpoint = COMPONENTS_WITH_HEALTH.find((each) => each === subject);

  const isSilent = async (): Promise<boolean> => {
    if (getRepairStage(repair) === 'runtime') return (await runtimeOf(node)).problem !== undefined;
    if (withHealthEndpoint) return (await client?.health(withHealthEndpoint, options.seconds))?.problem === 'timeout';
    if (subject === 'etcd') return !(await client?.etcd('answers'))?.status;
    if (subject === 'kubelet') return (await failingKubelet(node)).some(({ timedOut }) => timedOut);
    return (await readContainers(node)).frozen.has(subject);
  };

  const check = async () => checkResult((await isSilent()) ? ['a response'] : []);
  const pending = await waitFor(check, { ...options, pauseMs: 1000 });
  return !pending.length;
}

/**
 * Records the state of the node before its repair.
 * @returns a readiness check for the restarted processes, which fails if they crash again
 */
export async function createPostRestartCheck(input: TaskInput, node: ManagedNode, { repairs, pods }: NodeRepair) {
  const stages = repairs.map(getRepairStage);
  if (stages.includes('network')) return createFlannelCheck(input, node);
  if (stages.includes('runtime')) return () => checkRuntime(node);

  const before = new Map((await node.agent.pods()).map(({ uid, restarts }) => [uid, restarts]));
  const names = [...pods.map(({ pod }) => pod), ...repairs.map(getRepairTarget)];
  const client = input.connections.nodeClients.get(node.name);
  const components = POD_COMPONENTS.filter((component) => names.includes(component));

  return async (): Promise<CheckResult<Pending>> => {
    const ofComponents = client ? await failingComponents(client, components) : [];
    const failures = [...ofComponents, ...(await failingKubelet(node))];

    const runs = failures.length ? await node.agent.pods() : [];
    const isRepaired = (pod: string) => repairs.some((each) => pod === `${getRepairTarget(each)}-${node.nodeName}`);
    // the repair itself is one restart
    const isCrashLoop = runs.some(({ pod, uid, restarts }) => isRepaired(pod) && restarts > (before.get(uid) ?? 0) + 1);
    return judgeNode({ failures, isCrashLoop });
  };
}

async function checkRuntime(node: ManagedNode): Promise<CheckResult<Pending>> {
  const { problem } = await runtimeOf(node);
  return checkResult(problem === undefined ? [] : [problem]);
}

/** Passes once the node's flannel pod has been ready for `SETUP_MS`. Before that, the health checks do not inspect its network setup. */
function createFlannelCheck({ connections, signal }: TaskInput, { nodeName }: ManagedNode) {
  const query = { labelSelector: FLANNEL_PODS.labelSelector, fieldSelector: `spec.nodeName=${nodeName}` };
  let readySince: number | undefined;
  return async (): Promise<CheckResult<Pending>> => {
    const api = await readyApi(connections);
    const pods = await api.list(FLANNEL_PODS.path, { query, signal });
    if (pods.some((pod) => isServing(pod) && !isTerminating(pod))) readySince ??= performance.now();
    else readySince = undefined;

    const isSetUp = readySince !== undefined && performance.now() - readySince > SETUP_MS;
    return checkResult(isSetUp ? [] : ['the new pod of flannel']);
  };
}

import type { ApiClient } from '../../../../clients/api-client.ts';
import type { OwnWorkload } from '../../../../health/checks/network/pods.ts';
import { listReadyNodes, type Rollout, readRollout, targetOf } from '../../../../health/checks/work/rollout.ts';
import { rolloutOf } from '../../../../health/pods/workload-rollout.ts';
import { nameOf } from '../../../../kubernetes/api/manifest.ts';
import {
  conditionOf,
  isReady,
  isServing,
  type Node,
  nodeNameOf,
  type Pod,
} from '../../../../kubernetes/api/objects.ts';
import { textAt } from '../../../../util/json.ts';
import { listed } from '../../../../util/text.ts';
import { MINUTE_MS } from '../../../../util/time-units.ts';
import { scaled } from '../../../../util/timeouts.ts';
import { checkResult, waitFor } from '../../../../util/wait.ts';
import type { WorkloadChange } from '../../change.ts';
import type { ApiTaskContext } from '../../context.ts';
import { listNodesWithFailedAgent, readRevisionForRollback } from './cilium.ts';
import type { WorkloadPlan } from './plan.ts';
import { readObjectsForRollback } from './roll-back.ts';

/**
 * Before a built-in workload (`own`, such as kube-proxy) changes, chooses the node that tests its first new pod, the canary, and
 * reads what a rollback would restore. The "test nodes" are those on which the smoke test of this run takes place.
 */

/** Seconds for the pod on a tested node to become ready again, after its kubelet has restarted. */
const CANARY_TIMEOUT_SECONDS = scaled(30);

const listNodesWithReadyPod = (rollout: Rollout): readonly string[] =>
  [...rollout.current, ...rollout.outdated].filter(isServing).map(nodeNameOf);

/**
 * The canary of a DaemonSet should be a node of the smoke test, and must have a working pod. So this waits for the old pods on
 * those test nodes that this run has just updated.
 * @returns the state of the workload; undefined if it does not exist
 */
async function awaitPodOnTestNode(
  api: ApiClient,
  { signal, change }: ApiTaskContext,
  own: OwnWorkload,
  testNodes: readonly string[],
) {
  const updated = testNodes.filter((node) => change.revisions.has(node));

  let rollout: Rollout | undefined;
  const check = async () => {
    rollout = await readRollout(api, own);
    const isAwaited = rollout && own.kind === 'DaemonSet' && lacksPodOn(rollout, updated);
    return checkResult(isAwaited ? [`${own.workload} on ${listed(testNodes)}`] : []);
  };

  await waitFor(check, { seconds: CANARY_TIMEOUT_SECONDS, signal });
  return rollout;
}

/** Whether a DaemonSet works somewhere, but not yet on one of these nodes, although that node is ready. */
function lacksPodOn(rollout: Rollout, nodes: readonly string[]): boolean {
  const served = listNodesWithReadyPod(rollout);
  const ready = listReadyNodes(rollout);
  return served.length > 0 && nodes.some((node) => ready.has(node) && !served.includes(node));
}

/** A new pod that cuts its node off does so within this time, which includes pulling its image. */
const CUT_OFF_WITHIN_MS = 15 * MINUTE_MS;

/** Whether the node has become unready so long after the pod was created that the pod is not the cause. */
function hasFailedLongAfter(node: Node | undefined, pod: Pod): boolean {
  const since = Date.parse(textAt(conditionOf(node, 'Ready'), 'lastTransitionTime'));
  return !isReady(node) && since - Date.parse(textAt(pod, 'metadata', 'creationTimestamp')) > CUT_OFF_WITHIN_MS;
}

/** The nodes that worked before an interrupted run gave them a new pod, which may have broken them. */
function listNodesOfInterruptedRun(
  { current, nodes }: Rollout,
  { digest, unfinished }: WorkloadPlan,
): readonly string[] {
  if (unfinished?.digest !== digest || !unfinished.deadNodes) return [];

  const { deadNodes } = unfinished;
  const nodeOf = new Map(nodes.map((node) => [nameOf(node), node]));
  const suspects = current.filter((pod) => !hasFailedLongAfter(nodeOf.get(targetOf(pod)), pod));
  return suspects.map(targetOf).filter((node) => !deadNodes.includes(node));
}

/**
 * The canary is a ready node on which the workload works, if possible one that the smoke test uses.
 * @returns undefined if the workload has no pod that could break, or if its users replace its pods themselves
 */
export async function chooseCanaryAndRollbackTarget(
  api: ApiClient,
  context: ApiTaskContext,
  planned: WorkloadPlan,
): Promise<WorkloadChange | undefined> {
  const { run, change } = context;
  const { own, digest, unfinished, chart } = planned;
  const testNodes = change.test?.listCanaries().map((node) => node.toLowerCase()) ?? [];
  const rollout = await awaitPodOnTestNode(api, context, own, unfinished ? [] : testNodes);
  if (!rollout) return undefined;

  const { paused, updateStrategy } = rollout.live.spec ?? {};
  const isManual = paused || updateStrategy?.type === 'OnDelete';
  // `unfinished` is the record of an interrupted run, whose rollback target must be kept. That applies if the change is the
  // same, and also if the workload is still paused: that run sets `OnDelete` until its change is tested.
  const resumed = unfinished?.digest === digest || isManual ? unfinished : undefined;
  const state = rolloutOf(own.kind, rollout.live);
  // the user has paused the workload, and replaces its pods manually
  if (isManual && !resumed && !chart && state.kind !== 'good') {
    run.warn(`${own.workload} keeps its pods, because it ${state.pending[0]}`);
    return undefined;
  }

  const ready = listReadyNodes(rollout);
  const workingNodes = new Set(
    [resumed?.canary ?? '', ...listNodesWithReadyPod(rollout)].filter((node) => ready.has(node)),
  );
  const canary = [...testNodes, ...workingNodes].find((node) => workingNodes.has(node));
  if (canary === undefined) return undefined;

  for (const node of listNodesOfInterruptedRun(rollout, planned)) workingNodes.add(node);
  const deadNodes =
    own.kind === 'DaemonSet' ? rollout.nodes.map(nameOf).filter((node) => !workingNodes.has(node)) : undefined;

  const readPrevious = () =>
    chart ? readRevisionForRollback(api, chart, rollout, run.warn) : readObjectsForRollback(api, planned);
  const previous = resumed?.previous ?? (await readPrevious());
  const [failingNode] = chart ? listNodesWithFailedAgent(rollout) : [];
  return { ...planned, canary, workingNodes, deadNodes, previous, failingNode };
}

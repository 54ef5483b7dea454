import type { ApiClient } from '../../../clients/api-client.ts';
import { GENERATIONS_PATH } from '../../../health/state/generations.ts';
import { type ApiEvent, PATHS } from '../../../kubernetes/api/objects.ts';
import { anyApi, readyApi } from '../../../operation/connections.ts';
import { type HistoryEntry, historyIn } from '../../../operation/history.ts';
import { cordonNode } from '../../../rollout/drain.ts';
import { pause } from '../../../util/concurrency.ts';
import { unlessRejected } from '../../../util/errors.ts';
import type { TaskContext } from '../context.ts';
import type { TaskInput } from '../input.ts';
import type { Task } from '../task.ts';
import { listNodesExpectedToRegister } from './follow-ups.ts';

/** The events with which a kubelet reports that its Node was cordoned or uncordoned. */
const CORDON_EVENTS: Readonly<Record<string, boolean>> = { NodeNotSchedulable: true, NodeSchedulable: false };

/** Milliseconds for which the history counts: an uncordon with kubectl is not in it. */
const MAX_HISTORY_AGE_MS = 24 * 3600_000;

/** Seconds for a kubelet that has just restarted to register. */
const REGISTER_TIMEOUT_SECONDS = 10;

/** Whether the last thing that is known of a Node is that it was cordoned. Events expire after an hour. Pure. */
export function wasCordoned(
  node: string,
  events: readonly ApiEvent[],
  history: readonly HistoryEntry[],
  now: number,
): boolean {
  const recent = history.filter(({ begun }) => now - Date.parse(begun) < MAX_HISTORY_AGE_MS);
  const known = [
    ...events.map(({ reason = '', lastTimestamp = '' }) => ({ at: lastTimestamp, is: CORDON_EVENTS[reason] })),
    ...recent.map(({ begun, cordoned }) => ({ at: begun, is: cordoned?.[node.toLowerCase()] })),
  ].filter(({ is }) => is !== undefined);
  return known.toSorted((a, b) => Date.parse(a.at) - Date.parse(b.at)).at(-1)?.is === true;
}

async function findPreviouslyCordonedNodes(api: ApiClient, nodes: readonly string[]): Promise<readonly string[]> {
  const history = historyIn(await api.get(GENERATIONS_PATH).catch(unlessRejected));
  const found = nodes.map(async (node) => {
    const query = { fieldSelector: `involvedObject.kind=Node,involvedObject.name=${node.toLowerCase()}` };
    const events = await api.list(PATHS.events.in('default'), { query }).catch(unlessRejected);
    return wasCordoned(node, events ?? [], history, Date.now()) ? node : [];
  });
  return (await Promise.all(found)).flat();
}

/** Cordons these Nodes as soon as they exist. */
function cordonOnRegistration({ connections }: TaskInput, { run }: TaskContext, nodes: readonly string[]) {
  const left = new Set(nodes);
  const ended = new AbortController();

  const tryAll = async () => {
    for (const node of left) {
      const isDone = await readyApi(connections, 0)
        .then((api) => cordonNode(api, node))
        .catch(() => false);
      if (isDone && left.delete(node)) run.note('is cordoned again', node);
    }
  };

  const loop = (async () => {
    for (; left.size && !ended.signal.aborted; await pause(200, ended.signal).catch(() => {})) await tryAll();
  })();

  return async () => {
    // after an interruption, no request is possible
    await Promise.race([
      loop,
      pause(REGISTER_TIMEOUT_SECONDS * 1000, AbortSignal.any([run.signal, ended.signal])).catch(() => {}),
    ]);
    ended.abort();
    await loop;

    for (const node of left)
      run.warn(
        `${node} was cordoned, but is schedulable when it registers`,
        `then run \`bootstrap nodes drain ${node}\``,
      );
    left.clear();
  };
}

/** A Node that registers again is schedulable. Its kubelet may start in any later task, so this runs in the background. */
export const restoreCordons: Task = async (input) => {
  const missing = await listNodesExpectedToRegister(input);
  const api = missing.length ? await anyApi(input.connections) : undefined;
  const nodes = api ? await findPreviouslyCordonedNodes(api, missing) : [];
  let stop = async () => {};
  if (!nodes.length) return undefined;

  return {
    warnings: nodes.map(
      (node) =>
        `${node} was cordoned, and is cordoned again when it registers; \`bootstrap nodes uncordon ${node}\` undoes that`,
    ),
    run: async (context) => {
      stop = cordonOnRegistration(input, context, nodes);
    },
    cleanUp: () => stop(),
  };
};

import type { ApiClient } from '../../../clients/api-client.ts';
import { CONFIG_MAP_PATH } from '../../../health/state/bootstrap-config-map.ts';
import { type ApiEvent, PATHS } from '../../../kubernetes/api/objects.ts';
import { cordonNode } from '../../../rollout/drain.ts';
import { anyApi, readyApi } from '../../../session/connections.ts';
import { type HistoryEntry, historyIn } from '../../../session/history.ts';
import { suggest } from '../../../util/advice.ts';
import { pause } from '../../../util/concurrency.ts';
import { ignoreBootstrapError } from '../../../util/errors.ts';
import type { TaskContext } from '../context.ts';
import type { TaskInput } from '../input.ts';
import type { Task } from '../task.ts';
import { listNodesExpectedToRegister } from './follow-ups.ts';

/**
 * A deleted Node loses its cordon when its kubelet registers it again. This task finds such cordons in events and in
 * the history, and restores them.
 */

/** The events with which a kubelet reports that its Node was cordoned or uncordoned. */
const CORDON_EVENTS: Readonly<Record<string, boolean>> = { NodeNotSchedulable: true, NodeSchedulable: false };

/** Older history entries are ignored: the node may have been uncordoned with kubectl since, which the history does not record. */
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
  const ofEvents = events.map(({ reason = '', lastTimestamp = '' }) => ({
    at: lastTimestamp,
    isCordoned: CORDON_EVENTS[reason],
  }));
  const ofHistory = recent.map(({ begun, cordoned }) => ({ at: begun, isCordoned: cordoned?.[node.toLowerCase()] }));

  const known = [...ofEvents, ...ofHistory].filter(({ isCordoned }) => isCordoned !== undefined);
  const latest = known.toSorted((a, b) => Date.parse(a.at) - Date.parse(b.at)).at(-1);
  return latest?.isCordoned === true;
}

async function findPreviouslyCordonedNodes(api: ApiClient, nodes: readonly string[]): Promise<readonly string[]> {
  const history = historyIn(await api.get(CONFIG_MAP_PATH).catch(ignoreBootstrapError));
  const found = nodes.map(async (node) => {
    const query = { fieldSelector: `involvedObject.kind=Node,involvedObject.name=${node.toLowerCase()}` };
    const events = await api.list(PATHS.events.in('default'), { query }).catch(ignoreBootstrapError);
    return wasCordoned(node, events ?? [], history, Date.now()) ? node : [];
  });
  return (await Promise.all(found)).flat();
}

/**
 * Cordons these Nodes as soon as they exist.
 * @returns a function that waits briefly for the remaining ones, and then gives up
 */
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

  const keepTrying = async () => {
    while (left.size && !ended.signal.aborted) {
      await tryAll();
      await pause(200, ended.signal);
    }
  };
  const loop = keepTrying();

  return async () => {
    // do not wait if the run is interrupted, because no further request can be sent
    const timeout = pause(REGISTER_TIMEOUT_SECONDS * 1000, AbortSignal.any([run.signal, ended.signal]));
    await Promise.race([loop, timeout]);
    ended.abort();
    await loop;

    for (const node of left)
      run.warn(
        `${node} was cordoned, but is schedulable when it registers`,
        `then run ${suggest(`bootstrap nodes drain ${node}`)}`,
      );
    left.clear();
  };
}

/**
 * Cordons deleted Nodes again if they were cordoned before, because a Node that registers again is schedulable. Its kubelet may start
 * in any later task, so this runs in the background.
 */
export const restoreCordons: Task = async (input) => {
  const missing = await listNodesExpectedToRegister(input);
  if (!missing.length) return undefined;

  const api = await anyApi(input.connections);
  const nodes = api ? await findPreviouslyCordonedNodes(api, missing) : [];
  if (!nodes.length) return undefined;

  let stop = async () => {};
  return {
    warnings: nodes.map(
      (node) =>
        `${node} was cordoned, and is cordoned again when it registers; ${suggest(`bootstrap nodes uncordon ${node}`)} undoes that`,
    ),
    run: async (context) => {
      stop = cordonOnRegistration(input, context, nodes);
    },
    cleanUp: () => stop(),
  };
};

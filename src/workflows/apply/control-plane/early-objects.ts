import { CLUSTER_INFO_PATH } from '../../../health/certificates/held.ts';
import { readyApi } from '../../../session/connections.ts';
import { errorText } from '../../../util/errors.ts';
import { log } from '../../../util/log.ts';
import { checkResult, waitFor } from '../../../util/wait.ts';
import { defineTaskState } from '../change.ts';
import type { ApiTaskContext } from '../context.ts';
import type { TaskInput } from '../input.ts';
import { applyApiObjects } from '../objects/api-objects.ts';
import { awaitNetworkPods, createCoreDns } from '../objects/coredns.ts';
import { applyKubeVipObjects } from '../objects/kube-vip.ts';
import type { ApiTask, Task } from '../task.ts';
import { canReachEndpoint } from './update.ts';

/**
 * In a new cluster, the API objects are created as soon as an API server is ready, so that kube-proxy, flannel and CoreDNS start while the
 * control-plane nodes are still checked. The usual tasks follow in any case: they do what is left, and report errors.
 */

const backgroundWork = defineTaskState((): { finish?: () => Promise<void> } => ({}));

const isFirstBoot = ({ controlPlane }: TaskInput): boolean => controlPlane?.plan.mode === 'first-boot';

/** Starts the background work, before the control-plane nodes are installed. */
export const startCreatingObjects: Task = (input) => {
  if (!isFirstBoot(input)) return undefined;

  // `stopWaiting` ends the waits, but lets changes finish
  const stopWaiting = new AbortController();
  const stopAll = new AbortController();
  let done: Promise<void> | undefined;

  return {
    run: async (context) => {
      const signal = AbortSignal.any([context.signal, stopAll.signal]);
      // the background work shows no progress, because the progress line shows the installation of the nodes
      const run: ApiTaskContext['run'] = { ...context.run, signal, waiting: () => {}, step: (_, work) => work() };
      done = createObjectsOnceApiIsReady(input, { ...context, signal, run }, stopWaiting.signal).catch(
        (error: unknown) => log('debug', `the API objects are created later: ${errorText(error)}`),
      );

      backgroundWork(context.change).finish = async () => {
        stopWaiting.abort();
        await done;
      };
    },

    cleanUp: async () => {
      stopAll.abort();
      await done;
    },
  };
};

/** Waits for the background work, after the control-plane nodes are installed. */
export const finishCreatingObjects: Task = (input) =>
  isFirstBoot(input)
    ? { step: 'API objects', run: async ({ change }) => backgroundWork(change).finish?.() }
    : undefined;

async function createObjectsOnceApiIsReady(
  input: TaskInput,
  context: ApiTaskContext,
  stopWaiting: AbortSignal,
): Promise<void> {
  const { connections, config } = input;
  const clients = [...connections.nodeClients.values()];
  const signal = AbortSignal.any([context.signal, stopWaiting]);
  const until = (what: string, works: () => Promise<boolean>) =>
    waitFor(async () => checkResult((await works()) ? [] : [what]), { seconds: Infinity, pauseMs: 300, signal });
  const runTask = async (task: ApiTask) => {
    const planned = await task(input);
    await planned?.run?.(context);
  };

  // no request is needed here: the health checks of the nodes already poll the API servers
  await until('an API server', async () => clients.some((client) => client.wasApiReady()));
  const api = await readyApi(connections);
  // an external etcd may already contain a cluster, whose objects are left to the usual tasks
  if (await api.get(CLUSTER_INFO_PATH, { signal })) return;

  await runTask(applyKubeVipObjects);
  // flannel exits if it cannot connect to the endpoint
  const { endpoint } = config.cluster;
  if (endpoint) await until('the endpoint', () => canReachEndpoint(clients, endpoint));

  await runTask(applyApiObjects);
  const startingPods = await awaitNetworkPods(input, { ...context, signal });
  if (!startingPods.length) await runTask(createCoreDns);
}

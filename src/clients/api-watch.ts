/** Watches API objects, so that a wait (`util/wait.ts`) checks again as soon as one of them changes. */

import { setMaxListeners } from 'node:events';
import { posix } from 'node:path';
import { type ApiObject, PATHS } from '../kubernetes/api/objects.ts';
import { pause } from '../util/concurrency.ts';
import type { Watch } from '../util/wait.ts';
import { bodyOf } from './api-client.ts';
import type { ObjectApi } from './api-retry.ts';

/** The objects of a collection that match these selectors. */
export interface Selection {
  readonly path: string;
  readonly fieldSelector?: string;
  readonly labelSelector?: string;
}

/** Each watch needs its own connection. With more targets than this, none is watched, and `waitFor` only polls. */
const MAX_WATCHES = 16;

/** A watch without events is started again after this time. */
const IDLE_SECONDS = 60;

/** Pauses before a watch is started again. The pause doubles each time, up to the longest. */
const FIRST_PAUSE_MS = 1000;
const LONGEST_PAUSE_MS = 10_000;

/**
 * Watches objects for `waitFor`. Events only trigger its check, which reads the objects itself: a watch that fails or misses an event
 * causes a delay, never a wrong result.
 * @param apis the API, or several API servers, which are tried in turn
 * @param targets paths of single objects, or selections
 */
export function watchObjects(
  apis: ObjectApi | readonly { api(): Promise<ObjectApi> }[],
  targets: readonly (string | Selection)[],
): Watch | undefined {
  const servers = 'request' in apis ? [{ api: async () => apis }] : apis;
  if (!servers.length || targets.length > MAX_WATCHES) return undefined;

  return (onChange, signal) => {
    // all watches listen to this signal; 0 removes the limit above which Node.js warns about a leak
    setMaxListeners(0, signal);
    const activeWatches = new Set<Selection>();
    // Each line of a watch response is an event. This line filter reports each event, and tells the client to discard the line.
    const lines = {
      test() {
        onChange();
        return false;
      },
    };

    const watch = async (api: ObjectApi, selection: Selection) => {
      const { path, ...selectors } = selection;
      // the list is requested only for its resource version
      const options = { query: { ...selectors, limit: 1 }, metadataOnly: true, seconds: 5, signal };
      const list = await api.request('GET', path, options);
      const resourceVersion = bodyOf<ApiObject>(list)?.metadata?.resourceVersion;
      // without a resource version, the watch would begin with all existing objects
      if (!resourceVersion) return;

      activeWatches.add(selection);
      // an object may have changed since the last check
      onChange();
      const query = { ...selectors, watch: true, resourceVersion };
      await api.request('GET', path, { query, fresh: true, seconds: IDLE_SECONDS, signal, lines });
    };

    const keepWatching = async (selection: Selection) => {
      for (let tries = 0; !signal.aborted; tries++) {
        const api = servers[tries % servers.length]?.api();
        await api?.then((client) => watch(client, selection)).catch(() => undefined);

        const wasActive = activeWatches.delete(selection);
        // the watch has ended, and may have missed an event
        if (wasActive) onChange();
        await pause(Math.min(FIRST_PAUSE_MS * 2 ** tries, LONGEST_PAUSE_MS), signal);
      }
    };

    for (const target of targets) void keepWatching(typeof target === 'string' ? selectionOf(target) : target);
    // tells `waitFor` whether all targets are being watched at the moment
    return () => activeWatches.size === targets.length;
  };
}

const selectionOf = (path: string): Selection => ({
  path: posix.dirname(path),
  fieldSelector: `metadata.name=${decodeURIComponent(posix.basename(path))}`,
});

/** The pods of a node, in all namespaces. */
export const podsOn = (node: string): Selection => ({
  path: PATHS.pods.all,
  fieldSelector: `spec.nodeName=${node.toLowerCase()}`,
});

import { setTimeout as delay } from 'node:timers/promises';
import { listAt, textAt } from '../json.ts';
import type { World } from '../world.ts';

const CONFIG_MAPS = '/api/v1/namespaces/default/configmaps';
/** A TLS handshake costs more than all of these. */
const WRITES_PER_CONNECTION = 10;

/** Calls `work` again and again. @returns the function that stops it */
function repeat(pauseMs: number, work: () => unknown): () => Promise<void> {
  let isStopped = false;
  const loop = (async () => {
    for (; !isStopped; await delay(pauseMs)) await work();
  })();
  return () => {
    isStopped = true;
    return loop;
  };
}

/** Creates ConfigMaps, and remembers those that the API has acknowledged. */
export function ledger(world: World) {
  const acknowledged: string[] = [];
  let count = 0;
  let api = world.api();
  const write = async () => {
    count += 1;
    const name = `write-${count}`;
    const body = { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name } };
    const answer = await api.request(CONFIG_MAPS, { method: 'POST', body, timeoutMs: 2000 }).catch(() => undefined);
    const isAcknowledged = answer?.status === 201;
    if (isAcknowledged) acknowledged.push(name);
    if (isAcknowledged && count % WRITES_PER_CONNECTION) return;
    // the next API server, and the current certificates
    api.reconnect();
    api = world.api();
  };
  return {
    write,
    start: () => repeat(300, write),
    count: () => acknowledged.length,
    async lost(node: string): Promise<readonly string[]> {
      const { body } = await world.api(node).request(CONFIG_MAPS);
      const stored = new Set(listAt(body, 'items').map((item) => textAt(item, 'metadata', 'name')));
      return acknowledged.filter((name) => !stored.has(name));
    },
  };
}

/** Watches the members of these nodes. @returns the function that stops, and reports the members that were down together */
export function watchMembers(world: World, nodes: () => readonly string[]): () => Promise<readonly string[]> {
  const together = new Set<string>();
  const stop = repeat(40, () => {
    const down = nodes().filter((name) => world.node(name).pods()['etcd']?.running === false);
    if (down.length > 1) together.add(down.join(' and '));
  });
  return () => stop().then(() => [...together]);
}

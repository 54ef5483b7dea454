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

export type Ledger = ReturnType<typeof ledger>;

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
    last: () => acknowledged.at(-1),
    async lost(node: string): Promise<readonly string[]> {
      const { body } = await world.api(node).request(CONFIG_MAPS);
      const stored = new Set(listAt(body, 'items').map((item) => textAt(item, 'metadata', 'name')));
      return acknowledged.filter((name) => !stored.has(name));
    },
  };
}

export type MemberWatch = ReturnType<typeof watchMembers>;

/** Finds members of these nodes that are stopped while another one is down. */
export function watchMembers(world: World, nodes: () => readonly string[]) {
  const found: string[] = [];
  const etcdOn = (name: string) => world.node(name).pods()['etcd'];
  /** Members that a fault has stopped, and their starts until then. */
  const failed = new Map<string, number>();
  let [before, mayStop] = [new Map<string, number>(), false];
  const sample = () => {
    for (const [name, starts] of failed) if ((etcdOn(name)?.starts ?? 0) > starts) failed.delete(name);
    const up = new Map(
      nodes().flatMap((name) => {
        const etcd = etcdOn(name);
        return etcd?.running && !failed.has(name) ? [[name, etcd.starts] as const] : [];
      }),
    );
    for (const [name, starts] of before) {
      if (up.get(name) === starts || failed.has(name)) continue;
      const down = nodes().filter((other) => other !== name && !up.has(other));
      if (down.length && !mayStop) found.push(`${name}, while ${down.join(' and ')} was down`);
      mayStop = false;
    }
    before = up;
  };
  const stop = repeat(80, sample);
  return {
    /** Call it before a fault stops a member. @param isSudden the next member may have passed its checks already */
    fail(name: string, isSudden: boolean): void {
      sample();
      failed.set(name, etcdOn(name)?.starts ?? 0);
      mayStop = isSudden;
    },
    stop: () => stop().then((): readonly string[] => found),
  };
}

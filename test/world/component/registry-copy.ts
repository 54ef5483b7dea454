/** A key in etcd. */
export interface Stored {
  readonly key: string;
  /** Still encrypted. */
  readonly value: string;
  /** The revision of its last change. */
  readonly revision: string;
}

type Keys = ReadonlyMap<string, Stored>;

/** `latest`: a linearizable read. The others need no quorum: `recent` is for watches, `any` for resourceVersion=0. */
export type Freshness = 'any' | 'recent' | 'latest';

const MAX_AGE_MS = { any: 500, recent: 100 } as const;
/** A request that hangs delays the next one by no more than this. */
const OVERTAKE_MS = 100;

export interface Changes {
  /** The current revision of etcd. */
  readonly revision: number;
  readonly changed: readonly Stored[];
  /** The number of all keys, changed or not. */
  readonly count: number;
}

const EMPTY = { revision: 0, keys: new Map() as Keys };

/** A copy of all objects in etcd. Concurrent reads share one request, to save CPU time. */
export function registryCopy(changesAfter: (revision: number, serializable: boolean) => Promise<Changes>) {
  let copy = EMPTY;
  let readAt = 0;

  /** Reads only the changes, or everything after a key was deleted or etcd was restored. */
  async function update(serializable: boolean, before = copy): Promise<Keys> {
    const began = Date.now();
    const { revision, changed, count } = await changesAfter(before.revision, serializable);
    const keys = new Map(before.keys);
    for (const stored of changed) keys.set(stored.key, stored);
    if (before !== EMPTY && (keys.size !== count || revision < before.revision)) return update(serializable, EMPTY);
    if (began >= readAt) [copy, readAt] = [{ revision, keys }, began];
    return keys;
  }
  const [linearizable, serializable] = [shared(() => update(false)), shared(() => update(true))];

  return {
    now: (): Keys => copy.keys,
    async read(freshness: Freshness, timeoutMs: number): Promise<Keys> {
      if (freshness !== 'latest' && Date.now() - readAt < MAX_AGE_MS[freshness]) return copy.keys;
      const keys = await within(timeoutMs, freshness === 'latest' ? linearizable() : serializable());
      if (!keys) throw new Error('etcdserver: request timed out');
      return keys;
    },
    /** Records a write of this API server; undefined for a deletion. */
    written(key: string, stored: Stored | undefined): void {
      const keys = new Map(copy.keys);
      if (stored) keys.set(key, stored);
      else keys.delete(key);
      copy = { ...copy, keys };
    },
  };
}

/** Callers that come while `work` runs share its next run, so that no result is older than its call. */
function shared<T>(work: () => Promise<T>): () => Promise<T> {
  let running: Promise<unknown> = Promise.resolve();
  let next: Promise<T> | undefined;
  return () => {
    next ??= within(OVERTAKE_MS, running).then(() => {
      next = undefined;
      const result = work();
      running = result.catch(() => undefined);
      return result;
    });
    return next;
  };
}

/** @returns undefined after this time */
const within = <T>(ms: number, promise: Promise<T>): Promise<T | undefined> =>
  new Promise((resolve, reject) => {
    const timer = setTimeout(resolve, ms, undefined);
    promise.then(resolve, reject).finally(() => clearTimeout(timer));
  });

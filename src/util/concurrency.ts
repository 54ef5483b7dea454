/** Waits for this time, or until the signal is aborted, which the caller checks. `timers/promises` ignores fake clocks. */
export function pause(ms: number, signal: AbortSignal | undefined): Promise<void> {
  return new Promise((resolve) => {
    if (signal?.aborted) return resolve();

    const done = () => {
      clearTimeout(timer);
      signal?.removeEventListener('abort', done);
      resolve();
    };
    const timer = setTimeout(done, ms);
    signal?.addEventListener('abort', done);
  });
}

/** Limits the number of concurrent tasks; the others wait in order. */
export class Semaphore {
  readonly #waiting: (() => void)[] = [];
  #free: number;

  constructor(count: number) {
    this.#free = count;
  }

  async use<T>(work: () => Promise<T>): Promise<T> {
    if (this.#free > 0) this.#free--;
    else await new Promise<void>((resolve) => this.#waiting.push(resolve));

    try {
      return await work();
    } finally {
      const next = this.#waiting.shift();
      if (next) next();
      else this.#free++;
    }
  }
}

/** The default limit, which equals the number of connections of the API client. */
const REQUESTS_AT_ONCE = 4;
/** Connections to machines that are opened in parallel: each is a local process, and there may be hundreds of nodes. */
export const MACHINES_AT_ONCE = 16;

/**
 * Runs `work` for all items with limited concurrency. After an error, it starts no new work and rejects when all running work has
 * finished.
 * @returns the results in the order of the items
 */
export async function mapConcurrent<T, R>(
  items: readonly T[],
  work: (item: T) => Promise<R>,
  atOnce = REQUESTS_AT_ONCE,
): Promise<readonly R[]> {
  const results: R[] = [];
  const errors: unknown[] = [];
  // all workers share this iterator
  const queue = items.entries();
  const worker = async () => {
    for (const [i, item] of queue) {
      try {
        results[i] = await work(item);
      } catch (error) {
        errors.push(error);
      }
      if (errors.length) return;
    }
  };

  await Promise.all(Array.from({ length: atOnce }, worker));
  if (errors.length) throw errors[0];
  return results;
}

/**
 * Combines all requests in the same turn of the event loop into one call of `ask`. This helps if calls are expensive, such as reading
 * files of a node, which costs a login and a shell each time. Every caller gets only its own items, in its order.
 */
export function batchRequests<T>(
  ask: (all: readonly string[]) => Promise<ReadonlyMap<string, T>>,
): (wanted: readonly string[]) => Promise<ReadonlyMap<string, T>> {
  let openBatch: { readonly all: Set<string>; readonly answer: Promise<ReadonlyMap<string, T>> } | undefined;
  const startBatch = () => {
    const all = new Set<string>();
    const turn = new Promise((resolve) => setImmediate(resolve));
    const answer = turn.then(() => {
      openBatch = undefined;
      return ask([...all]);
    });
    return { all, answer };
  };

  return async (wanted) => {
    openBatch ??= startBatch();
    for (const one of wanted) openBatch.all.add(one);
    const found = await openBatch.answer;
    return new Map(wanted.filter((one) => found.has(one)).map((one) => [one, found.get(one) as T]));
  };
}

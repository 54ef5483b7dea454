import { type Connection, connections, requestText, withTime } from './identity.ts';

/**
 * A typical client: it keeps one connection to the endpoint open, writes every 50 ms, and retries each write at most ONCE.
 *
 *     node writer.ts KUBECONFIG
 *
 * Runs until its stdin closes, then prints the result as JSON (`Written`).
 */
export interface Written {
  readonly writes: number;
  /** Writes that succeeded at the second attempt. */
  readonly retried: number;
  /** Writes that also failed at the second attempt. */
  readonly failed: number;
  /** Longest time between two successful writes, in milliseconds. */
  readonly longestGap: number;
  /** Longest duration of a write, including its retry, in milliseconds. */
  readonly slowest: number;
  /** The errors of failed attempts. */
  readonly seen: readonly string[];
  /** Number of the last acknowledged write, and of the one that the cluster has at the end. */
  readonly acknowledged: number;
  readonly kept: number;
}

const EVERY = 50;
/** Milliseconds per attempt, as in the leader election of client-go. */
const TIMEOUT_MS = 10_000;
const MAPS = '/api/v1/namespaces/default/configmaps';
const MAP = `${MAPS}/e2e-writer`;

const endpoint = connections(process.argv[2] ?? '');
const call = (connection: Connection, method: string, path: string, body?: unknown): Promise<string> =>
  requestText(connection, { method, path, body, retryFor: TIMEOUT_MS });

let isOver = false;
process.stdin.resume().on('end', () => {
  isOver = true;
});

const numbers = { writes: 0, retried: 0, failed: 0, longestGap: 0, slowest: 0 };
const seen: string[] = [];
const note = (began: number, error: unknown) => {
  seen.push(`${withTime(error)} (after ${Math.round(performance.now() - began)} ms)`);
};

const start = { metadata: { name: 'e2e-writer' }, data: { n: '0' } };
await call(endpoint.current(), 'POST', MAPS, start).catch((error: Error) => {
  if (!error.message.startsWith('409')) throw error;
});
process.stderr.write('writing\n');

let acknowledged = 0;
let last = performance.now();
for (let n = 1; !isOver; n += 1) {
  const began = performance.now();
  const write = (connection: Connection) => call(connection, 'PATCH', MAP, { data: { n: String(n) } });
  const isDone = await write(endpoint.current())
    .catch(async (error) => {
      note(began, error);
      // an API server that shuts down answers with `Retry-After: 1`, which client-go respects
      if (/^503/.test(error.message)) await new Promise((resolve) => setTimeout(resolve, 1000));
      await write(endpoint.renew());
      numbers.retried += 1;
    })
    .then(
      () => true,
      (error) => {
        note(began, error);
        return false;
      },
    );
  const now = performance.now();
  numbers.writes += 1;
  numbers.slowest = Math.max(numbers.slowest, now - began);
  if (isDone) {
    acknowledged = n;
    numbers.longestGap = Math.max(numbers.longestGap, now - last);
    last = now;
  } else {
    numbers.failed += 1;
    endpoint.renew();
  }
  await new Promise((resolve) => setTimeout(resolve, Math.max(0, EVERY - (now - began))));
}
numbers.longestGap = Math.max(numbers.longestGap, performance.now() - last);
const kept = Number(JSON.parse(await call(endpoint.renew(), 'GET', MAP)).data.n);
process.stdout.write(JSON.stringify({ ...numbers, seen, acknowledged, kept } satisfies Written));
process.exit(0);

import { request } from 'node:https';
import { type Connection, connections, requestText, withTime } from './identity.ts';

/**
 * Two clients that read what the writer writes, each over one connection to the endpoint. One watches. The other one reads every 500 ms
 * and retries at most ONCE. A watch that closes is resumed at its last version.
 *
 *     node follower.ts KUBECONFIG
 *
 * Runs until its stdin closes, then prints the result as JSON (`Followed`).
 */
export interface Followed {
  /** Events received by the watch. */
  readonly events: number;
  /** Number of writes that the watch missed before a later one. */
  readonly skipped: number;
  /** Number of the last write that the watch received. */
  readonly last: number;
  /** The errors with which the watch closed. */
  readonly ends: readonly string[];
  readonly polls: number;
  readonly retried: number;
  readonly failed: number;
  /** The errors of failed reads. */
  readonly seen: readonly string[];
}

const EVERY = 500;
const TIMEOUT_MS = 10_000;
/** Milliseconds without an event after which the watch is considered dead; there is a write every 50 ms. */
const SILENCE = 20_000;
const MAPS = '/api/v1/namespaces/default/configmaps';

const kubeconfig = process.argv[2] ?? '';
const get = (connection: Connection): Promise<string> =>
  requestText(connection, { method: 'GET', path: `${MAPS}/e2e-writer`, retryFor: TIMEOUT_MS });
const pause = (milliseconds: number) => new Promise((resolve) => setTimeout(resolve, milliseconds));

let isOver = false;
process.stdin.resume().on('end', () => {
  isOver = true;
});

const watched = { events: 0, skipped: 0, last: 0, ends: [] as string[] };
const polled = { polls: 0, retried: 0, failed: 0, seen: [] as string[] };

/** Resource version at which the watch resumes. */
let version = '';

function onEvent({ type, object }: { type: string; object: Changed }): void {
  if (type === 'ERROR') {
    // the server no longer has this version, so read the object again
    version = '';
    throw new Error(`${object.code} ${object.message}`);
  }
  version = object.metadata.resourceVersion;
  if (type === 'BOOKMARK') return;
  const n = Number(object.data.n);
  watched.events += 1;
  watched.skipped += Math.max(0, n - watched.last - 1);
  watched.last = n;
}

interface Changed {
  readonly metadata: { readonly resourceVersion: string };
  readonly data: { readonly n: string };
  readonly code?: number;
  readonly message?: string;
}

/** Rejects when the watch closes, for any reason. */
function watch({ base, agent }: Connection): Promise<never> {
  const query = new URLSearchParams({
    watch: '1',
    fieldSelector: 'metadata.name=e2e-writer',
    allowWatchBookmarks: 'true',
    // longer than all tests
    timeoutSeconds: '14400',
    resourceVersion: version,
  });
  return new Promise((_resolve, reject) => {
    const asked = request(new URL(`${MAPS}?${query}`, base), { agent }, (answer) => {
      if (answer.statusCode !== 200) asked.destroy(new Error(`status ${answer.statusCode}`));
      let rest = '';
      answer.setEncoding('utf8').on('data', (part: string) => {
        const lines = `${rest}${part}`.split('\n');
        rest = lines.pop() ?? '';
        try {
          for (const line of lines) onEvent(JSON.parse(line));
        } catch (error) {
          asked.destroy(error as Error);
        }
      });
      answer.on('error', reject);
      answer.on('end', () => reject(new Error('the server closed the watch')));
    });
    asked.setTimeout(SILENCE, () => asked.destroy(new Error(`no event within ${SILENCE / 1000} s`)));
    asked.on('error', reject);
    asked.end();
  });
}

async function keepWatching(): Promise<void> {
  const way = connections(kubeconfig);
  while (!isOver) {
    try {
      const connection = way.renew();
      if (!version) {
        const found: Changed = JSON.parse(await get(connection));
        version = found.metadata.resourceVersion;
        watched.last = Number(found.data.n);
      }
      await watch(way.renew());
    } catch (error) {
      if (!isOver) watched.ends.push(withTime(error));
      await pause(200);
    }
  }
}

async function keepReading(): Promise<void> {
  const way = connections(kubeconfig);
  while (!isOver) {
    polled.polls += 1;
    await get(way.current())
      .catch(async (error) => {
        polled.seen.push(withTime(error));
        // as in writer.ts
        if (/^503/.test(error.message)) await pause(1000);
        await get(way.renew());
        polled.retried += 1;
      })
      .catch((error) => {
        polled.seen.push(withTime(error));
        polled.failed += 1;
        way.renew();
      });
    await pause(EVERY);
  }
}

void keepWatching();
process.stderr.write('following\n');
await keepReading();
process.stdout.write(JSON.stringify({ ...watched, ...polled } satisfies Followed));
process.exit(0);

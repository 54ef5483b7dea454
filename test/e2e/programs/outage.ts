import { get } from 'node:https';

/**
 * Opens a new connection to /readyz every 100 ms, without waiting for earlier ones.
 *
 *     node outage.ts URL
 *
 * Runs until its stdin closes and the API responds, then prints the result as JSON (`Outage`).
 */
/** The longest times between two successes, in seconds. */
export interface Outage {
  /** A machine has accepted the TCP connection. */
  readonly address: number;
  /** The API server was ready. */
  readonly api: number;
}

const EVERY = 100;
const TIMEOUT_MS = 1000;

const last = { address: performance.now(), api: performance.now() };
const longest = { address: 0, api: 0 };
let isOver = false;
process.stdin.resume().on('end', () => {
  isOver = true;
});

function succeeded(what: keyof Outage): void {
  longest[what] = Math.max(longest[what], (performance.now() - last[what]) / 1000);
  last[what] = performance.now();
  if (!isOver || what !== 'api') return;
  process.stdout.write(JSON.stringify(longest satisfies Outage));
  process.exit(0);
}

setInterval(() => {
  const options = { agent: false, rejectUnauthorized: false, signal: AbortSignal.timeout(TIMEOUT_MS) };
  get(process.argv[2] ?? '', options, (response) => response.resume().statusCode === 200 && succeeded('api'))
    .on('socket', (socket) => socket.once('connect', () => succeeded('address')))
    .on('error', () => undefined);
}, EVERY);
process.stderr.write('connecting\n');

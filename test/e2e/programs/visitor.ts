import { connections, requestText, withTime } from './identity.ts';

/**
 * Opens a new connection every 100 ms, reads one object, and does not retry.
 *
 *     node visitor.ts KUBECONFIG
 *
 * Runs until its stdin closes, then prints the result as JSON (`Visited`).
 */
export interface Visited {
  readonly visits: number;
  /** The errors of failed reads. */
  readonly failed: readonly string[];
}

const EVERY = 100;
const TIMEOUT_MS = 10_000;

const { renew } = connections(process.argv[2] ?? '');
let isOver = false;
process.stdin.resume().on('end', () => {
  isOver = true;
});

const failed: string[] = [];
let visits = 0;
process.stderr.write('visiting\n');
while (!isOver) {
  const began = performance.now();
  visits += 1;
  await requestText(renew(), { method: 'GET', path: '/api/v1/namespaces/default', retryFor: TIMEOUT_MS }).catch(
    (error) => failed.push(withTime(error)),
  );
  await new Promise((resolve) => setTimeout(resolve, Math.max(0, EVERY - (performance.now() - began))));
}
process.stdout.write(JSON.stringify({ visits, failed } satisfies Visited));
process.exit(0);

import { exposition, type Sample, wholeSeconds } from '../../util/exposition.ts';
import type { Served } from './server.ts';
import type { DirectoryWatcher } from './watch.ts';

/** The Prometheus metrics of `bootstrap serve`. */

export interface ServeMetrics {
  countRejected(): void;
  count(served: Served): void;
  /** In the format of Prometheus. */
  text(watcher: DirectoryWatcher, connections: number): string;
}

/** Statistics since the server was started. Only nodes that have sent a valid token are counted separately. */
export function serveMetrics(started: Date): ServeMetrics {
  /** `NODE STATUS` → the number of responses. */
  const answers = new Map<string, number>();
  /** Node → the time of its last poll, in milliseconds since 1970, and the digest of the last pod list that it got. */
  const polls = new Map<string, { readonly at: number; readonly revision: string | undefined }>();
  let failedHandshakes = 0;

  return {
    countRejected: () => {
      failedHandshakes += 1;
    },

    count({ at, method, answer: { status, node, revision } }) {
      const key = `${node ?? ''} ${status}`;
      answers.set(key, (answers.get(key) ?? 0) + 1);
      // HEAD delivers no pods: it comes from the checks of a CA rotation
      if (node === undefined || method === 'HEAD') return;
      polls.set(node, { at, revision: revision ?? polls.get(node)?.revision });
    },

    text(watcher, connections) {
      const state = watcher.state();
      const snapshot = watcher.lastSnapshot();
      const { loads, loadedAt, failures } = watcher.statistics();

      // do not report removed nodes
      const currentPolls = [...polls].filter(([node]) => snapshot?.nodes.has(node));
      const polled = currentPolls.map(([node, { at }]) => ({ labels: { node }, value: wholeSeconds(at) }));
      const delivered = currentPolls.flatMap(([node, { revision }]) => revisionSample(node, revision));
      const byAnswer: Sample[] = [];
      for (const [key, value] of answers) {
        const [node = '', status = ''] = key.split(' ');
        if (node === '' || snapshot?.nodes.has(node)) byAnswer.push({ labels: { node, status }, value });
      }

      const desired = snapshot && [...snapshot.nodes].flatMap(([node, { list }]) => revisionSample(node, list?.sha256));
      const expires = snapshot && wholeSeconds(Date.parse(snapshot.notAfter));
      const readAt = snapshot && wholeSeconds(loadedAt);
      const inconsistent = state.kind === 'inconsistent' ? 1 : 0;

      const metrics: readonly Metric[] = [
        ['start_time_seconds', 'When the server started, in seconds since 1970.', wholeSeconds(started.getTime())],
        ['in_doubt', 'Whether the server returns 503, because the files are inconsistent.', inconsistent],
        ['connections', 'Open TLS connections.', connections],
        ['failed_handshakes_total', 'Failed TLS handshakes, for example of clients without the CA.', failedHandshakes],
        ['snapshots_total', 'How often changed files were read.', loads],
        ['failed_reads_total', 'How often the files were inconsistent.', failures],
        ['snapshot_taken_seconds', 'When the served files were read, in seconds since 1970.', readAt],
        ['certificate_not_after_seconds', "When the server's certificate expires, in seconds since 1970.", expires],
        ['revision_info', 'The list that each node should get, by the first digits of its SHA-256.', desired],
        ['node_revision_info', 'The list that each node got last, by the first digits of its SHA-256.', delivered],
        ['last_poll_seconds', 'When each node last requested its list with its token, in seconds since 1970.', polled],
        ['answers_total', 'Responses by node and status; without a node if the token was invalid.', byAnswer],
      ];
      return metrics.map(metricText).join('');
    },
  };
}

type Metric = readonly [name: string, help: string, value: readonly Sample[] | number | undefined];

function metricText([name, help, value]: Metric): string {
  if (value === undefined) return '';

  const samples = typeof value === 'number' ? [{ labels: {}, value }] : value;
  return exposition(name.endsWith('_total') ? 'counter' : 'gauge', `bootstrap_serve_${name}`, help, samples);
}

function revisionSample(node: string, digest: string | undefined) {
  return digest === undefined ? [] : [{ labels: { node, revision: digest.slice(0, 12) }, value: 1 }];
}

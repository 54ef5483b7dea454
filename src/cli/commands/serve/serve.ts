import { statSync } from 'node:fs';
import { createServer } from 'node:http';
import { dirname, resolve } from 'node:path';
import { formatHostPort, type HostPort, parseEndpoint } from '../../../kubernetes/values/addresses.ts';
import { encryptedServedFiles, INDEX, publishedIndex } from '../../../output/serve/layout.ts';
import { type ServeMetrics, serveMetrics } from '../../../output/serve/metrics.ts';
import { answer, listen, type PodServer, startServer } from '../../../output/serve/server.ts';
import { loadTls } from '../../../output/serve/snapshot.ts';
import { type DirectoryWatcher, type ServeState, watchServeDirectory } from '../../../output/serve/watch.ts';
import { openCopies } from '../../../pki/age/keys.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import type { CommonOptions } from '../../command-parts.ts';
import type { SERVE_OPTIONS } from '../../definitions/pods.ts';
import { ownProgram } from '../../entry/started-as.ts';
import { atMostEvery, type Io, processIo } from '../../io.ts';
import type { Parsed } from '../../option-table.ts';
import { outlivingStreams } from '../../streams.ts';
import { unlocking } from '../../unlock.ts';
import { accessLine, logWriter } from './log.ts';
import { serveUnit } from './unit.ts';

/** Milliseconds for pending responses when the server stops. */
const GRACE_MS = 10_000;

/** The file descriptor of stdout. */
const STDOUT = 1;

/** `serve`: serves each node its list of static pods until a signal stops it. */
export async function serve(options: ServeOptions): Promise<number> {
  const io = processIo(options);
  if (options.unit) return printUnit(options, io);
  // keep serving kubelets even if the log cannot be written
  return outlivingStreams(() => serveUntilStopped(options, io));
}

async function serveUntilStopped(options: ServeOptions, io: Io): Promise<number> {
  const dir = servedDir(options);
  const metricsPlace = metricsAt(options);
  const index = publishedIndex(dir);
  const place = listenAt(options, index?.endpoint);

  const ageOptions = unlocking(io, { show: (path) => path });
  // decrypts the key of the server and the lists with secrets, if they are encrypted
  const openKey = () => openCopies(resolve(dir, '../pki'), encryptedServedFiles(dir), ageOptions);
  await openKey();

  const writer = logWriter(STDOUT, (why) => io.warn(`dropping lines of the access log: ${why}`));
  // failed TLS handshakes are not in the access log, so they get a warning; only one a minute, because any client can cause them
  const mayWarn = atMostEvery(60_000);
  const metrics = serveMetrics(new Date());

  let server: PodServer | undefined;
  const watcher = watchServeDirectory(dir, (state) => {
    reportState(io, dir, state);
    // the certificate may have been renewed
    if (state.kind === 'consistent') server?.use(state.snapshot.tls);
  });
  // the key may be renewed at any time: decrypt it every second, so that it is ready when the directory is read again
  const keyTimer = setInterval(() => void openKey().catch(() => {}), 1000).unref();

  // after an error, do not wait for pending responses
  let graceMs = 0;
  try {
    server = await startServer({
      ...place,
      state: watcher.state,
      pollSeconds: index?.pollSeconds ?? 20,
      onServed: (served) => {
        metrics.count(served);
        if (!options.quiet) writer.write(accessLine(options.log, served));
      },
      onRejected: (from, why) => {
        metrics.countRejected();
        // one empty key for all clients, so that they share the limit
        if (mayWarn('')) io.warn(`TLS handshake with ${from} failed: ${why}`);
      },
    });

    const tls = watcher.lastSnapshot()?.tls ?? loadTls(dir);
    if (tls) server.use(tls);
    const closeMetrics = metricsPlace && (await serveMetricsAt(io, metricsPlace, metrics, watcher, server));
    // install the signal handlers before announcing the server: until then, SIGHUP would terminate the process
    const stopped = untilStopped(watcher);
    io.note(`listening on ${formatHostPort(server.at)}`);
    await stopped;

    io.note('stopping; a second signal exits immediately');
    closeMetrics?.();
    graceMs = GRACE_MS;
  } finally {
    await server?.close(graceMs);
    watcher.stop();
    clearInterval(keyTimer);
    await writer.end();
  }
  return 0;
}

function reportState(io: Io, dir: string, state: ServeState): void {
  if (state.kind === 'inconsistent') {
    io.warn(`responding with 503: ${dir}: ${state.why}`);
    return;
  }
  const { index, revision, nodes } = state.snapshot;
  const lists = [...nodes.values()].filter(({ list }) => list).length;
  io.note(`serving ${index.cluster}, revision ${revision.slice(0, 12)}: ${lists} of ${nodes.size} nodes get pods`);
}

/** Starts the HTTP server for /metrics and /healthz, and returns a function that stops it. */
async function serveMetricsAt(
  io: Io,
  place: HostPort,
  metrics: ServeMetrics,
  watcher: DirectoryWatcher,
  server: PodServer,
) {
  const http = createServer((request, response) => {
    if (request.url === '/metrics') {
      response.writeHead(200, { 'content-type': 'text/plain; version=0.0.4; charset=utf-8' });
      response.end(metrics.text(watcher, server.connections()));
      return;
    }
    // any other path is treated as /, so that this port never serves pods
    const url = request.url === '/healthz' ? '/healthz' : '/';
    const { status, headers, body } = answer(watcher.state(), { method: 'GET', url, authorization: undefined });
    response.writeHead(status, headers).end(body);
  });

  const at = await listen(http, place, 'choose a different address with --metrics, or use --metrics off');
  io.note(`metrics on http://${formatHostPort(at)}/metrics`);
  return () => {
    http.close();
    http.closeAllConnections();
  };
}

/** Resolves at SIGTERM or SIGINT. SIGHUP checks for new files immediately. */
function untilStopped({ checkNow }: DirectoryWatcher): Promise<void> {
  return new Promise((stopped) => {
    process.on('SIGHUP', checkNow);
    for (const signal of ['SIGTERM', 'SIGINT'] as const) {
      process.once(signal, () => {
        process.once(signal, () => process.exit(1));
        stopped();
      });
    }
  });
}

function printUnit(options: ServeOptions, io: Io): number {
  const dir = servedDir(options);
  const at = listenAt(options, publishedIndex(dir)?.endpoint);
  // only to reject an invalid address
  metricsAt(options);

  const clusterDir = options.from === undefined ? dirname(dir) : undefined;
  const words = clusterDir === undefined ? ['serve', '--from', dir] : ['serve', '--dir', clusterDir];
  if (options.listen !== undefined) words.push('--listen', options.listen);
  words.push('--metrics', options.metrics);
  if (options.log !== 'text') words.push('--log', options.log);
  if (options.quiet) words.push('--quiet');

  const isPrivileged = at.port > 0 && at.port < 1024;
  const unit = serveUnit({ argv: [...ownProgram(), ...words], dir, clusterDir, owner: statSync(dir), isPrivileged });

  io.out(unit.trimEnd());
  io.note('save this as /etc/systemd/system/bootstrap-serve.service, then run `systemctl daemon-reload` and');
  io.note('`systemctl enable --now bootstrap-serve`');
  return 0;
}

type ServeOptions = Parsed<typeof SERVE_OPTIONS> & Pick<CommonOptions, 'quiet' | 'color'>;

/**
 * The absolute path of the directory to serve.
 * @throws BootstrapError `usage` if nothing was published there
 */
function servedDir({ dir, from }: ServeOptions): string {
  const path = from === undefined ? resolve(dir ?? '.', 'serve') : resolve(from);
  if (statSync(path, { throwIfNoEntry: false })?.isDirectory()) return path;
  throw new BootstrapError('usage', `${path}: directory not found`, {
    hint:
      from === undefined
        ? `${suggest('bootstrap apply')} creates it if a pod has \`via: http\`, and ${suggest('bootstrap render --publish')} does so without SSH; select the cluster directory with --dir`
        : 'copy serve/ from the cluster directory to it',
  });
}

/**
 * The address to listen on: --listen, or the port that the nodes connect to.
 * @param endpoint from the published index; undefined if that cannot be read
 * @throws BootstrapError `usage` if the address is invalid
 */
function listenAt({ listen }: ServeOptions, endpoint: string | undefined): HostPort {
  if (listen !== undefined) return placeOf('--listen', listen);
  if (endpoint === undefined)
    throw new BootstrapError('usage', `the port is unknown, because ${INDEX} cannot be read`, {
      hint: 'set it, for example with --listen 8443',
    });
  const known = parseEndpoint(endpoint, 0);
  // an empty host means all addresses
  return { host: '', port: 'host' in known ? known.port : 0 };
}

/**
 * The address for metrics; undefined if disabled.
 * @throws BootstrapError `usage`
 */
const metricsAt = ({ metrics }: ServeOptions): HostPort | undefined =>
  metrics === 'off' ? undefined : placeOf('--metrics', metrics);

/** Parses `host:port`, or a port for all addresses; port 0 selects an unused one. */
function placeOf(option: string, text: string): HostPort {
  const [, host = '', port = ''] = /^(?:(.*):)?(\d{1,5})$/.exec(text) ?? [];
  const number = Number(port);
  // `parseEndpoint` rejects port 0, so it validates only the host, with a dummy port
  const read = host ? parseEndpoint(`${host}:1`, 1) : { host: '', port: 1 };
  if (port && number <= 65535 && 'host' in read) return { host: read.host, port: number };
  throw new BootstrapError('usage', `${option} ${text}: must be host:port or a port`, {
    hint: 'for example 10.0.0.5:8443, [fd00::5]:8443 or 8443',
  });
}

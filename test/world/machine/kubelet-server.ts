import { readFileSync } from 'node:fs';
import { createServer as createPlainServer } from 'node:http';
import { createServer } from 'node:https';
import { join } from 'node:path';
import { authoritiesIn, clientCertificate } from '../authorities.ts';
import { at, type Json, textAt } from '../json.ts';
import { NO_AUTHORITIES } from '../secure-context.ts';
import { onChange } from '../watched.ts';
import { type MachineSettings, onNode } from './settings.ts';

/** Starts the servers of the kubelet. @param metrics the content of /metrics, if the API allows access @returns a function that stops them */
export function serveKubelet(
  settings: MachineSettings,
  config: Json,
  log: (line: string) => void,
  metrics: () => Promise<string>,
): () => void {
  const ends = [serveApi(settings, config, log, metrics), serveHealth(config, log)];
  return () => {
    for (const end of ends) end();
  };
}

/** `healthzPort`, 0 = none; a port in use is not fatal (pkg/kubelet/kubelet.go: "Failed to start healthz server"). */
function serveHealth(config: Json, log: (line: string) => void): () => void {
  const port = Number(at(config, 'healthzPort') ?? 10248);
  if (!port) return () => undefined;
  const server = createPlainServer((_, response) => response.end('ok'));
  server.on('error', (error) => log(`Failed to start healthz server err="${error.message}"`));
  server.listen(port, textAt(config, 'healthzBindAddress') || '127.0.0.1');
  return () => {
    server.close();
    server.closeAllConnections();
  };
}

/**
 * `port`: /healthz and /metrics for clients with a certificate of a CA in clientCAFile. That file and tlsCertFile are reloaded when they
 * change. Without tlsCertFile, the server has a self-signed certificate.
 */
function serveApi(
  settings: MachineSettings,
  config: Json,
  log: (line: string) => void,
  metrics: () => Promise<string>,
): () => void {
  const path = (name: string, own: string) => {
    const given = textAt(config, name);
    return given ? onNode(settings, given) : join(settings.shared, own);
  };
  const files = [path('tlsCertFile', 'self-signed.crt'), path('tlsPrivateKeyFile', 'self-signed.key')] as const;
  const pair = () => ({ ...NO_AUTHORITIES, cert: readFileSync(files[0]), key: readFileSync(files[1]) });
  const authorityFile = textAt(config, 'authentication', 'x509', 'clientCAFile');
  const authorities = authorityFile ? authoritiesIn(onNode(settings, authorityFile), log) : undefined;
  const server = createServer({ ...pair(), requestCert: true, rejectUnauthorized: false }, (request, response) => {
    const certificate = clientCertificate(request);
    const isKnown = certificate !== undefined && authorities?.vouchesFor(certificate) === true;
    if (!isKnown) response.writeHead(401).end('Unauthorized');
    else if (/^\/healthz(\?|$)/.test(request.url ?? '')) response.end('ok');
    else if (/^\/metrics(\?|$)/.test(request.url ?? '')) {
      metrics().then(
        (text) => response.end(text),
        () => response.writeHead(500).end('Authorization error (user=kube-apiserver-kubelet-client, verb=get)'),
      );
    } else response.writeHead(404).end();
  });
  const stopWatching = onChange(files, () => {
    try {
      server.setSecureContext(pair());
    } catch (error) {
      log(`Failed to load the serving pair err="${String(error)}"`);
    }
  });
  server.on('error', (error) => log(`Failed to listen and serve err="${error.message}"`));
  server.listen(Number(at(config, 'port') ?? 10250), '127.0.0.1');
  return () => {
    stopWatching();
    authorities?.stop();
    server.close();
    server.closeAllConnections();
  };
}

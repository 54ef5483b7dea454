import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import { join } from 'node:path';
import { NO_AUTHORITIES } from '../secure-context.ts';
import { type Flags, fatal, flag } from './flags.ts';

/** For kube-controller-manager and kube-scheduler: /healthz, /livez and /readyz with a self-signed certificate. */
export function healthServer(flags: Flags, standardPort: number, shared: string): void {
  const server = createServer(
    {
      ...NO_AUTHORITIES,
      cert: readFileSync(join(shared, 'self-signed.crt')),
      key: readFileSync(join(shared, 'self-signed.key')),
    },
    (request, response) => {
      const healthy = /^\/(healthz|livez|readyz)(\?|$)/.test(request.url ?? '');
      response.writeHead(healthy ? 200 : 403).end(healthy ? 'ok' : 'Forbidden');
    },
  );
  server.on('error', (error) => fatal(`failed to create listener: ${error.message}`));
  server.listen(Number(flag(flags, 'secure-port', String(standardPort))), flag(flags, 'bind-address', '0.0.0.0'));
  process.on('SIGTERM', () => process.exit());
}

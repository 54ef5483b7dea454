import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import { join } from 'node:path';

// A registry without images that authorizes requests like Harbor 2 (src/core/service/token and src/server/middleware/v2auth there).
// Run as a program. Arguments: the directory with its certificate, its port, and USER:PASSWORD of an account.

const [dir = '', port, login = ''] = process.argv.slice(2);
const ACCOUNT = `Basic ${Buffer.from(login).toString('base64')}`;
/** `hub` is private, and the account may pull from it. `library` is private too, and it may not. */
const mayPull = (project: string, isAccount: boolean) => project === 'public' || (project === 'hub' && isAccount);

const tls = { cert: readFileSync(join(dir, 'tls.crt')), key: readFileSync(join(dir, 'tls.key')) };
createServer(tls, ({ url = '', method, headers: { host, authorization } }, response) => {
  const { pathname, searchParams } = new URL(url, `https://${host}`);
  const isAccount = authorization === ACCOUNT || authorization === 'Bearer account';
  if (pathname === '/service/token') {
    if (method !== 'GET') return response.writeHead(405).end();
    if (searchParams.get('service') !== 'harbor-registry') return response.writeHead(400).end();
    // with a scope, a wrong password gets an anonymous token
    if (!isAccount && !searchParams.has('scope')) return response.writeHead(401).end();
    return response.end(JSON.stringify({ token: isAccount ? 'account' : 'anonymous' }));
  }
  const [, repository, project = ''] = /^\/v2\/(([^/]+)\/.*)\/manifests\//.exec(pathname) ?? [];
  if (authorization && mayPull(project, isAccount)) return response.writeHead(404).end();
  const scope = repository ? `,scope="repository:${repository}:pull"` : '';
  const bearer = `Bearer realm="https://${host}/service/token",service="harbor-registry"${scope}`;
  return response.writeHead(401, { 'Www-Authenticate': authorization ? 'Basic realm="harbor"' : bearer }).end();
}).listen(Number(port), '127.0.0.1');

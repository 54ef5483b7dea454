import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { createServer, request } from 'node:https';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';

const REDIRECT = 'http://localhost:8000/';
const VERIFIER = 'v'.repeat(43);

/** An issuer at which everyone can log in, and is in the group `platform`. @param dir from `makeRegistryCertificates` */
export async function startIssuer(dir: string, address = '127.0.0.1') {
  const [ca, cert, key] = ['ca.crt', 'tls.crt', 'tls.key'].map((name) => readFileSync(join(dir, name)));
  const server = createServer({ cert, key }).listen(0, address);
  await once(server, 'listening');
  const url = `https://${address}:${(server.address() as AddressInfo).port}`;
  const { Provider } = await import('oidc-provider' as string);
  const provider = new Provider(url, {
    clients: ['kubernetes', 'other'].map((id) => ({
      client_id: id,
      token_endpoint_auth_method: 'none',
      redirect_uris: [REDIRECT],
    })),
    claims: { email: ['email', 'email_verified', 'groups'] },
    conformIdTokenClaims: false,
    findAccount: (_: unknown, sub: string) => ({
      accountId: sub,
      claims: () => ({
        sub,
        email: `${sub}@example.com`,
        email_verified: true,
        groups: ['platform', 'system:masters'],
      }),
    }),
  });
  server.on('request', provider.callback());

  /** The authorization code flow, as kubelogin and a browser go through it. @returns the ID token */
  async function login(user: string, client = 'kubernetes'): Promise<string> {
    const cookies = new Map<string, string>();
    const send = async (path: string, form?: Record<string, string>) => {
      const headers = { cookie: [...cookies.values()].join('; '), 'content-type': 'application/x-www-form-urlencoded' };
      const sent = request(new URL(path, url), { ca, headers, method: form ? 'POST' : 'GET' });
      const [response] = (await once(sent.end(form && String(new URLSearchParams(form))), 'response')) as [
        IncomingMessage,
      ];
      for (const cookie of response.headers['set-cookie'] ?? [])
        cookies.set(cookie.replace(/=.*/, ''), cookie.replace(/;.*/, ''));
      return { next: response.headers.location ?? '', body: await text(response) };
    };
    const common = { client_id: client, redirect_uri: REDIRECT };
    const challenge = {
      code_challenge: createHash('sha256').update(VERIFIER).digest('base64url'),
      code_challenge_method: 'S256',
    };
    let { next } = await send(
      `/auth?${new URLSearchParams({ ...common, ...challenge, response_type: 'code', scope: 'openid email' })}`,
    );
    for (const prompt of ['login', 'consent'])
      ({ next } = await send((await send(next, { prompt, login: user, password: 'x' })).next));
    const code = new URL(next).searchParams.get('code') ?? '';
    return JSON.parse(
      (await send('/token', { ...common, code, code_verifier: VERIFIER, grant_type: 'authorization_code' })).body,
    ).id_token;
  }
  return { url, login, stop: () => server.close().closeAllConnections() };
}

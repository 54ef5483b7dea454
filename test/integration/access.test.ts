// @module-tag slow: 60 s
import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { createServer, request } from 'node:https';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrapWith, emptyDir, HA_OPTIONS } from '../support/cli.ts';
import { realApi } from '../support/real-api.ts';
import { makeRegistryCertificates } from '../support/registry.ts';
import { needTool } from '../support/tools.ts';
import { eventually } from '../world/world.ts';

const REDIRECT = 'http://localhost:8000/';
const VERIFIER = 'v'.repeat(43);

/** An issuer at which everyone can log in, and is in the group `platform`. */
async function startIssuer(dir: string) {
  const [ca, cert, key] = ['ca.crt', 'tls.crt', 'tls.key'].map((name) => readFileSync(join(dir, name)));
  const server = createServer({ cert, key }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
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

describe.runIf((['etcd', 'kube-apiserver', 'kubectl', 'openssl'] as const).every(needTool))(
  'personal access',
  { timeout: 180_000 },
  () => {
    const dir = mkdtempSync(join(tmpdir(), 'bootstrap-oidc-'));
    let issuers: Awaited<ReturnType<typeof startIssuer>>[] = [];
    beforeAll(async () => {
      makeRegistryCertificates(dir, 'IP:127.0.0.1');
      issuers = [await startIssuer(dir), await startIssuer(dir), await startIssuer(dir)];
    });
    afterAll(() => {
      for (const each of issuers) each.stop();
      rmSync(dir, { recursive: true });
    });
    const access = (chosen: readonly number[], users: readonly string[]) => ({
      access: {
        oidc: chosen.map((i) => ({
          ...{ issuer: issuers[i]?.url, clientID: 'kubernetes', caFile: 'id-ca.crt', groupsClaim: 'groups' },
          ...(i && { prefix: `partner${i}:` }),
        })),
        admins: { users, groups: ['oidc:platform'] },
      },
    });
    const api = realApi({
      spec: ({ write }) => {
        write('id-ca.crt', readFileSync(join(dir, 'ca.crt')));
        write(
          'audit.yaml',
          'apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Metadata, resources: [{resources: [secrets]}]}]',
        );
        // the third one is down from the start
        issuers[2]?.stop();
        return access([0, 2], ['ann']);
      },
      flags: {
        'authentication-config': 'nodes/cp1/etc/kubernetes/policy/authentication.yaml',
        'audit-policy-file': 'audit.yaml',
        'audit-log-path': 'audit.log',
      },
    });
    /** Not synchronously: the issuers in this process must respond meanwhile. */
    const kubectl = async (kubeconfig: string, ...args: readonly string[]) => {
      const env = { PATH: process.env['PATH'], HOME: dir, KUBECONFIG: kubeconfig };
      return new Promise<string>((done) =>
        execFile('kubectl', args, { cwd: api.dir, env }, (error, out, err) => done(error ? err : `ok ${out}`)),
      );
    };
    const secrets = (token: string) => kubectl('team.conf', 'get', 'secrets', `--token=${token}`);

    test('an admin logs in at an issuer, although another one is down, and a token for another client is rejected', async () => {
      await api.apply();
      await api.run(0, 'kubeconfig', '--oidc', '--out', 'team.conf');
      expect(readFileSync(join(api.dir, 'team.conf'), 'utf8')).not.toMatch(/client-key|token:/);
      const token = (await issuers[0]?.login('bob')) ?? '';
      await eventually('bob is an admin', async () => (await secrets(token)).startsWith('ok'), 60);
      expect(await secrets((await issuers[0]?.login('bob', 'other')) ?? '')).toMatch(/must be logged in/);
      expect(await secrets((await issuers[1]?.login('bob')) ?? '')).toMatch(/must be logged in/);
      expect(readFileSync(join(api.dir, 'audit.log'), 'utf8')).toContain('"username":"oidc:bob@example.com"');
    });

    test('a second issuer works without a restart, and its users and groups are not those of the first', async () => {
      api.setSpec(access([0, 1], ['ann', 'partner1:eve@example.com']));
      await api.run(0, 'render');
      await api.apply();
      const [eve = '', bob = ''] = [await issuers[1]?.login('eve'), await issuers[1]?.login('bob')];
      await eventually('eve is an admin', async () => (await secrets(eve)).startsWith('ok'), 150);
      expect(await secrets(bob)).toMatch(/Forbidden.*"partner1:bob@example.com"/);
    });

    test('a personal certificate works next to another cluster, until its name is removed', async () => {
      const [home, other] = [emptyDir(), emptyDir()];
      bootstrapWith({}, other, 'init', '--name', 'other', ...HA_OPTIONS, '--set', 'spec.access.admins.users=[ann]');
      for (const cwd of [other, api.dir])
        expect(bootstrapWith({ HOME: home }, cwd, 'kubeconfig', 'ann', '--admin', '--merge').status).toBe(0);
      const asAnn = () => kubectl(join(home, '.kube/config'), '--context', 'ann@kubernetes', 'get', 'secrets');
      expect(await asAnn()).toMatch(/^ok/);
      expect(readFileSync(join(api.dir, 'audit.log'), 'utf8')).toContain('"username":"ann"');
      expect(
        await kubectl(`${other}/admin.conf:admin.conf`, '--context', 'kubernetes-admin@kubernetes', 'get', 'secrets'),
      ).toMatch(/^ok/);
      api.setSpec(access([0, 1], []));
      await api.apply();
      await eventually('ann is no admin', async () => /Forbidden.*"ann"/.test(await asAnn()));
      api.setSpec({});
      expect(await api.apply()).toContain('ClusterRoleBinding bootstrap:admins deleted');
    });
  },
);

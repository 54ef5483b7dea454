import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import {
  caHashes,
  createToken,
  deleteToken,
  extendToken,
  joinCommand,
  listTokens,
  previewToken,
  TOKEN_GROUP,
} from '../../src/rollout/token.ts';
import { below } from '../../src/util/json.ts';
import type { Pem } from '../../src/util/secret.ts';
import { failureOf } from '../support/failure-of.ts';
import { objectsServer } from '../support/objects-server.ts';
import { testAuthority } from '../support/probe-pki.ts';
import { clusterOf, specOf } from '../support/render-fixtures.ts';
import { needTool } from '../support/tools.ts';

const SECRETS = '/api/v1/namespaces/kube-system/secrets';
const NOW = new Date('2026-11-23T09:15:52.123Z');
const options = { ttl: 86_400, now: NOW, random: randomBytes };

describe('a bootstrap token', () => {
  it('is a Secret like those of kubeadm', async () => {
    const { api, stored } = await objectsServer();
    const { id, token, expires } = await createToken(api, options);
    expect(token).toMatch(/^[a-z0-9]{6}\.[a-z0-9]{16}$/);
    expect(expires).toBe('2026-11-24T09:15:52Z');
    const secret = stored.get(`${SECRETS}/bootstrap-token-${id}`)?.object;
    const data = below(secret, 'data') as Readonly<Record<string, string>>;
    expect(secret?.['type']).toBe('bootstrap.kubernetes.io/token');
    expect(Object.fromEntries(Object.entries(data).map(([k, v]) => [k, Buffer.from(v, 'base64').toString()]))).toEqual({
      'auth-extra-groups': TOKEN_GROUP,
      expiration: '2026-11-24T09:15:52Z',
      'token-id': id,
      'token-secret': token.slice(7),
      'usage-bootstrap-authentication': 'true',
      'usage-bootstrap-signing': 'true',
    });
  });

  it('can be valid forever, and have a description', async () => {
    const { api, stored } = await objectsServer();
    const { id, expires } = await createToken(api, { ...options, ttl: 0, description: 'rack 7' });
    expect(expires).toBeUndefined();
    expect(Object.keys(below(stored.get(`${SECRETS}/bootstrap-token-${id}`)?.object, 'data') ?? {}).sort()).toEqual([
      'auth-extra-groups',
      'description',
      'token-id',
      'token-secret',
      'usage-bootstrap-authentication',
      'usage-bootstrap-signing',
    ]);
  });

  it('an existing token with the same purpose is extended instead of replaced', async () => {
    const { api, stored } = await objectsServer();
    const first = await extendToken(api, 'workers pool1', options);
    expect((await extendToken(api, 'workers pool2', options)).id).not.toBe(first.id);
    const later = await extendToken(api, 'workers pool1', { ...options, ttl: 604_800 });
    expect(later).toEqual({ ...first, expires: '2026-11-30T09:15:52Z', isNew: false });
    const data = below(stored.get(`${SECRETS}/bootstrap-token-${first.id}`)?.object, 'data');
    const texts = ['description', 'expiration', 'token-secret'].map((key) => String(below(data, key)));
    expect(texts.map((text) => Buffer.from(text, 'base64').toString())).toEqual([
      'workers pool1',
      '2026-11-30T09:15:52Z',
      first.token.slice(7),
    ]);
    await deleteToken(api, first.id);
    const next = await extendToken(api, 'workers pool1', options);
    expect([first.isNew, next.isNew]).toEqual([true, true]);
    expect([next.id, next.token === first.token]).toEqual([first.id, false]);
  });

  it.each([
    [604_800, 3600],
    [0, 604_800],
  ])('a token for %i seconds is not shortened to %i', async (ttl, shorter) => {
    const { api } = await objectsServer();
    const first = await extendToken(api, 'workers pool1', { ...options, ttl });
    expect(await extendToken(api, 'workers pool1', { ...options, ttl: shorter })).toEqual({ ...first, isNew: false });
    expect((await previewToken(api, 'workers pool1', options)).token.expires).toBe(first.expires);
  });

  it('a token is due if it is missing, or after half of its lifetime', async () => {
    const { api, stored } = await objectsServer();
    const isDue = async (seconds: number, ttl = 100) => {
      const now = new Date(options.now.getTime() + seconds * 1000);
      return (await previewToken(api, 'workers pool1', { ...options, ttl, now })).isDue;
    };
    expect([await isDue(0), stored.size]).toEqual([true, 0]);
    await extendToken(api, 'workers pool1', { ...options, ttl: 100 });
    expect([await isDue(40), await isDue(60), await isDue(0, 0)]).toEqual([false, true, true]);
  });

  it('uses all characters with the same probability', async () => {
    const { api } = await objectsServer();
    // values from 252 to 255 would make the first four characters more likely
    const bytes = [255, 252, 0, 35, 36, 251];
    const { token } = await createToken(api, {
      ...options,
      random: (size) => Buffer.from(Array.from({ length: size }, (_, i) => bytes[i % bytes.length] ?? 0)),
    });
    expect(token.slice(0, 6)).toBe('a9a9a9');
  });

  it('is created once if the response was lost, and gets a new ID if its own is taken', async () => {
    const server = await objectsServer();
    const fixed = (size: number) => Buffer.alloc(size);
    const first = await createToken(server.api, { ...options, random: fixed });
    // the same Secret exists already, as after a lost response
    expect(await createToken(server.api, { ...options, random: fixed })).toEqual(first);
    let calls = 0;
    const second = await createToken(server.api, {
      ...options,
      random: (size) => (++calls === 1 ? Buffer.alloc(size) : randomBytes(size)),
    });
    expect(second.id).not.toBe(first.id);
  });

  it('is not in any error, even if the API server quotes it', async () => {
    const { api } = await objectsServer();
    const seen: string[] = [];
    const quoting: typeof api.request = async (_method, _path, request) => {
      const data = below(request?.body, 'data', 'token-secret');
      seen.push(String(data));
      return { status: 422, body: { reason: 'Invalid', message: `data: ${String(data)}` }, text: String(data) };
    };
    const error = await failureOf(createToken({ what: 'x', request: quoting }, options));
    expect(error.message).toBe('the apiserver does not accept a bootstrap token (422 Invalid)');
    expect(JSON.stringify(error)).not.toContain(seen[0]);
  });

  it('is listed without its secret and deleted by its ID', async () => {
    const { api, stored } = await objectsServer();
    const { id, token } = await createToken(api, { ...options, description: 'a' });
    stored.set(SECRETS, {
      object: { kind: 'SecretList', items: [...stored.values()].map(({ object }) => object) },
    });
    const listed = await listTokens(api);
    expect(listed).toEqual([
      {
        id,
        expires: '2026-11-24T09:15:52Z',
        usages: ['signing', 'authentication'],
        groups: [TOKEN_GROUP],
        description: 'a',
      },
    ]);
    expect(JSON.stringify(listed)).not.toContain(token.slice(7));
    expect(await deleteToken(api, token)).toBe(id);
    expect((await failureOf(deleteToken(api, id))).message).toBe(`bootstrap token ${id} does not exist`);
    const wrong = await failureOf(deleteToken(api, 'ABCDEF.0123456789abcdef'));
    expect(wrong).toMatchObject({ code: 'usage' });
    expect(wrong.message + String(wrong.hint)).not.toContain('0123456789abcdef');
  });
});

describe('the join command', () => {
  it('contains the endpoint of the cluster, or its only node', () => {
    const hash = `sha256:${'ab'.repeat(32)}`;
    expect(joinCommand(clusterOf(specOf(3)), 'abcdef.0123456789abcdef', [hash])).toBe(
      `kubeadm join lb.example.com:6443 --token abcdef.0123456789abcdef --discovery-token-ca-cert-hash ${hash}`,
    );
    const alone = clusterOf(
      specOf(1, { nodes: [{ name: 'cp1', addresses: ['fd00::11'] }], networking: { serviceSubnet: 'fd00:96::/112' } }),
    );
    expect(joinCommand(alone, 't', [])).toBe('kubeadm join [fd00::11]:6443 --token t');
  });

  it.skipIf(!needTool('openssl'))("contains the hash of each CA's public key as openssl calculates it", async () => {
    const cas = await Promise.all([testAuthority(), testAuthority('other')]);
    const expected = cas.map(({ ca }) => {
      const key = execFileSync('openssl', ['x509', '-noout', '-pubkey'], { input: ca });
      const der = execFileSync('openssl', ['pkey', '-pubin', '-outform', 'der'], { input: key });
      return `sha256:${execFileSync('openssl', ['dgst', '-sha256', '-r'], { input: der, encoding: 'utf8' }).slice(0, 64)}`;
    });
    expect(caHashes(cas.map(({ ca }) => ca).join('') as Pem)).toEqual(expected);
  });
});

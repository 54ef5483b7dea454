import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { publishServed } from '../../../src/output/serve/published.ts';
import { answer } from '../../../src/output/serve/server.ts';
import { loadSnapshot } from '../../../src/output/serve/snapshot.ts';
import type { ServeState } from '../../../src/output/serve/watch.ts';
import { loopbackPair, podsPath, tokenOf, wantedFor } from '../../support/serve-fixtures.ts';

let state: ServeState;

beforeAll(async () => {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-answer-'));
  await publishServed(dir, wantedFor(['cp1', 'node01'], await loopbackPair(), { others: ['idle'] }));
  state = { kind: 'consistent', snapshot: loadSnapshot(dir) };
  rmSync(dir, { recursive: true });
});

const ask = (url: string, authorization?: string, method = 'GET') => answer(state, { url, method, authorization });
const bearer = (node: string) => `Bearer ${tokenOf(node)}`;

describe('the static pod server', () => {
  test('returns each node its own pod list as JSON', () => {
    const { status, body, headers, node } = ask(podsPath('node01'), bearer('node01'));
    expect({ status, node }).toEqual({ status: 200, node: 'node01' });
    expect(headers['content-type']).toBe('application/json');
    expect(JSON.parse(body.toString()).items.map((pod: { metadata: { name: string } }) => pod.metadata.name)).toEqual([
      'node01-0',
      'node01-1',
    ]);
  });

  test.each([
    ['no token', undefined],
    ['a wrong token', 'Bearer nonsense'],
    ["another node's token", bearer('cp1')],
    ['a different authorization scheme', `Basic ${tokenOf('node01')}`],
    ['an empty token', 'Bearer '],
    ['extra text after its token', `${bearer('node01')} x`],
  ])('returns 401 to a client with %s', (_, authorization) => {
    const { status, node, body } = ask(podsPath('node01'), authorization);
    expect({ status, node, body: body.toString() }).toEqual({ status: 401, node: undefined, body: 'unauthorized\n' });
  });

  test('returns the same response for an unknown node as for a wrong token', () => {
    const [unknown, wrong] = [ask(podsPath('nobody'), bearer('cp1')), ask(podsPath('cp1'), bearer('node01'))];
    expect(unknown).toEqual(wrong);
  });

  test('returns 404 to a node without pods by URL, never an empty list', () => {
    expect(ask(podsPath('idle'), bearer('idle'))).toMatchObject({ status: 404, node: 'idle' });
    expect(ask(podsPath('idle'), bearer('cp1'))).toMatchObject({ status: 401 });
  });

  test('returns 404 for any other path, and 405 for any other method', () => {
    for (const url of [
      '/',
      '/v1/nodes',
      '/v1/nodes//pods',
      '/v1/nodes/cp1/pods/',
      '/v1/nodes/../cp1/pods',
      `${podsPath('cp1')}?x`,
    ])
      expect(ask(url, bearer('cp1')).status).toBe(404);
    expect(ask(podsPath('cp1'), bearer('cp1'), 'POST')).toMatchObject({ status: 405, headers: { allow: 'GET, HEAD' } });
  });

  test('returns 503 for all requests while its files are inconsistent, with the reason only in /healthz', () => {
    const inconsistent = { kind: 'inconsistent', why: 'index.json does not exist' } as const;
    const response = answer(inconsistent, { method: 'GET', url: podsPath('cp1'), authorization: bearer('cp1') });
    expect(response).toMatchObject({ status: 503 });
    expect(response.body.toString()).toBe('the published files are inconsistent\n');
    const health = answer(inconsistent, { method: 'GET', url: '/healthz', authorization: undefined });
    expect([health.status, health.body.toString()]).toEqual([503, 'index.json does not exist\n']);
    expect(ask('/healthz').body.toString()).toBe('ok\n');
  });
});

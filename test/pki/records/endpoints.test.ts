import { describe, expect, test } from 'vitest';
import { pkiInventory } from '../../../src/pki/inventory.ts';
import {
  ENDPOINTS,
  type Endpoints,
  endpointsText,
  keptEndpoints,
  mergeEndpoints,
  movedTo,
  parseEndpoints,
  readEndpoints,
  withFormer,
  withoutFormer,
} from '../../../src/pki/records/endpoints.ts';
import { inMemory, openPkiStore } from '../../../src/pki/store.ts';
import { failureOf } from '../../support/failure-of.ts';
import { testCluster } from '../../support/pki-clusters.ts';

const at = (host: string, port = 6443) => ({ host, port });
const [MONDAY, TUESDAY] = [new Date('2026-12-14T08:00:00Z'), new Date('2026-12-15T08:00:00Z')];
const never: Endpoints = { current: at('a.example.com'), former: [] };

describe('the API endpoints', () => {
  test('include all previous ones, latest first, without duplicates', () => {
    const b = movedTo(never, at('b.example.com'), MONDAY);
    const c = movedTo(b, at('fd00::1', 8443), TUESDAY);
    expect(c.current).toEqual(at('fd00::1', 8443));
    expect(c.former).toEqual([
      { ...at('b.example.com'), until: TUESDAY.toISOString() },
      { ...at('a.example.com'), until: MONDAY.toISOString() },
    ]);
    expect(movedTo(c, at('A.example.com'), TUESDAY).former.map(({ host }) => host)).toEqual([
      'fd00::1',
      'b.example.com',
    ]);
  });

  test('are unchanged if the current one does not change', () => {
    expect(movedTo(never, at('A.example.com'), TUESDAY)).toBe(never);
    const once = withFormer(never, [at('b.example.com'), at('b.example.com')], MONDAY);
    expect(once.former).toHaveLength(1);
    expect(withFormer(once, [at('b.example.com'), never.current], TUESDAY)).toEqual(once);
  });

  describe('the endpoint lists of the cluster directory and the control-plane nodes', () => {
    const [a, b, c] = [at('a.example.com'), at('b.example.com'), at('c.example.com')];
    const moved = movedTo({ current: a, former: [] }, b, MONDAY);

    test('are merged', () => {
      expect(mergeEndpoints({ current: b, former: [] }, moved, TUESDAY)).toEqual(moved);
      expect(mergeEndpoints(moved, { current: b, former: [] }, TUESDAY)).toEqual(moved);
      const back = mergeEndpoints({ current: a, former: [] }, movedTo(moved, c, TUESDAY), TUESDAY);
      expect(back.former.map(({ host }) => host).sort()).toEqual(['b.example.com', 'c.example.com']);
    });

    test('do not change on the nodes if only the dates differ', () => {
      expect(mergeEndpoints(movedTo({ current: a, former: [] }, b, TUESDAY), moved, TUESDAY)).toEqual(moved);
    });

    test('follow the latest change if only one side has removed one', () => {
      const gone = withoutFormer(moved, [a], TUESDAY);
      expect(keptEndpoints(gone)).toEqual([]);
      expect(mergeEndpoints(moved, gone, TUESDAY)).toEqual(gone);
      expect(mergeEndpoints(gone, moved, TUESDAY)).toEqual(gone);
      const again = withFormer(gone, [a], new Date('2026-12-16T08:00:00Z'));
      expect(keptEndpoints(again)).toHaveLength(1);
      expect(mergeEndpoints(gone, again, TUESDAY)).toEqual(again);
      expect(parseEndpoints(endpointsText(gone))).toEqual(gone);
    });
  });

  test('are stored in a readable file that can be parsed again', () => {
    const known = movedTo(never, at('fd00::1'), MONDAY);
    expect(endpointsText(known)).toBe(
      `{
  "current": "[fd00::1]:6443",
  "former": [
    {
      "endpoint": "a.example.com:6443",
      "until": "2026-12-14T08:00:00.000Z"
    }
  ]
}
`,
    );
    expect(parseEndpoints(endpointsText(known))).toEqual(known);
  });

  test.each([
    '',
    '{}',
    '{"current": "a b", "former": []}',
    '{"current": "a:1", "former": [{"endpoint": "b"}]}',
    'null',
  ])('are not read from an invalid file: %j', async (text) => {
    const store = inMemory(openPkiStore('/nowhere'));
    await store.write([{ path: ENDPOINTS, content: text }]);
    const failure = await failureOf(Promise.resolve().then(() => readEndpoints(store)));
    expect(failure.message).toContain('/nowhere/pki/endpoints.json');
  });

  test('are all included in the certificate of every API server, and in no other', () => {
    const cluster = testCluster({ nodes: { a: ['10.0.0.1'], b: ['10.0.0.2'] }, endpoint: 'b.example.com' });
    const known = withFormer(
      { current: at('b.example.com'), former: [] },
      [at('a.example.com'), at('10.9.9.9')],
      MONDAY,
    );
    const holding = pkiInventory(cluster, known).leaves.filter(({ dnsNames }) => dnsNames.includes('a.example.com'));
    expect(holding.map(({ path }) => path)).toEqual(['nodes/a/apiserver', 'nodes/b/apiserver']);
    expect(holding[0]?.addresses).toContain('10.9.9.9');
  });
});

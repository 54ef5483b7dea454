import { describe, expect, test } from 'vitest';
import { type Endpoints, movedTo, withoutFormer } from '../../../src/pki/records/endpoints.ts';
import { endpoints } from '../../../src/rules/api-endpoint.ts';
import type { Running } from '../../../src/rules/running.ts';

const at = (host: string) => ({ host, port: 6443 });
const DAY = new Date('2026-12-14T08:00:00Z');
const moved = movedTo({ current: at('old'), former: [] }, at('new'), DAY);

const controlPlaneNode = (names: readonly string[], known?: Endpoints): Running => ({
  processes: new Map(),
  kubelet: undefined,
  nodeName: undefined,
  held: undefined,
  hasOwnBalancer: false,
  balancerImages: new Map(),
  untrustedSni: [],
  encryption: new Map(),
  reachable: { names, endpoints: known },
});
const refused = (now: Running, wanted: Running) =>
  endpoints({ controlPlane: [{ node: 'cp1', now, wanted, isRollback: false, etcdData: [] }] }).map(
    ({ message }) => message,
  );

describe('a running control-plane node', () => {
  const now = controlPlaneNode(['old', 'new', 'san'], moved);

  test('keeps the names that clients use, also when it rolls back to an earlier revision', () => {
    expect(refused(now, controlPlaneNode(['old']))).toEqual([
      expect.stringContaining('clients connect to the API at new:6443'),
    ]);
    expect(refused(now, controlPlaneNode(['new']))).toEqual([
      expect.stringContaining('at old:6443, and its certificate'),
    ]);
    expect(refused(now, controlPlaneNode([]))).toEqual([
      expect.stringContaining('at new:6443 and old:6443, and its certificate'),
    ]);
  });

  test('may lose certificate names that no client uses, including a removed endpoint', () => {
    expect(refused(now, controlPlaneNode(['old', 'new']))).toEqual([]);
    expect(refused(now, controlPlaneNode(['new'], withoutFormer(moved, [at('old')], DAY)))).toEqual([]);
    expect(refused(controlPlaneNode(['old']), controlPlaneNode(['new']))).toEqual([]);
  });
});

import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { changesSincePlan, planDocument, readPlanDocument } from '../../../src/rollout/plan/plan-document.ts';
import type { Plan } from '../../../src/rollout/plan/types.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import { edited, type FakeNode, MANIFESTS, nodeWith, planOf } from '../../support/plan-fixtures.ts';
import { render, specOf } from '../../support/render-fixtures.ts';

const ORIGIN = { clusterDigest: 'c1', at: '2026-07-28T12:00:00.000Z', by: 'ann@desk' };
const before = (await render(specOf(3))).fileSets;
const after = (await render(specOf(3, { apiServer: { extraArgs: { v: 4 } } }))).fileSets;
const nodes = before.map((fileSet) => nodeWith(fileSet));
const plan = planOf(after, nodes);

const moved = async (now: Plan, clusterDigest = ORIGIN.clusterDigest, then = plan) =>
  changesSincePlan(await readPlanDocument(planDocument(then, ORIGIN)), now, clusterDigest);
const withSecond = (node: FakeNode): readonly FakeNode[] => nodes.map((each, i) => (i === 1 ? node : each));
const second = nodes[1] ?? nodes[0];
if (!second) throw new Error('no node');

describe('a plan file', () => {
  test('contains the time, user and cluster, and the plan as in -o json', () => {
    const data = JSON.parse(planDocument(plan, ORIGIN));
    expect(data).toMatchObject({ kind: 'Plan', format: 2, ...ORIGIN, cluster: 'prod', mode: 'rolling', changes: true });
    expect(data.nodes[0].files[0]).toMatchObject({ kind: 'change', effect: 'manifest', sensitive: false });
    expect(data.nodes[0].files[0].diff).toContain('+    - --v=4');
  });

  test('is still valid if nothing has changed', async () => {
    expect(await moved(planOf(after, nodes))).toEqual([]);
  });

  test('is still valid after a change of the cluster file without any effect', async () => {
    expect(await moved(plan, 'c2')).toEqual([]);
  });

  test('is still valid with another leader or an unhealthy node: apply checks that itself', async () => {
    const etcd = {
      dead: new Set<string>(),
      answering: new Set(['cp1', 'cp2']),
      healthy: new Set(['cp1', 'cp2']),
      leader: 'cp2',
    };
    expect(await moved(planOf(after, nodes, { etcd }))).toEqual([]);
  });

  test('lists files whose desired content has changed, and the reason', async () => {
    const path = `${MANIFESTS}/kube-apiserver.yaml`;
    const other = (await render(specOf(3, { apiServer: { extraArgs: { v: 5 } } }))).fileSets;
    expect(await moved(planOf(other, nodes), 'c2')).toEqual(
      ['cp2', 'cp3', 'cp1'].map((node) => `${node}: the desired files have changed, with the cluster file: ${path}`),
    );
    expect((await moved(planOf(other, nodes)))[0]).toContain('with the PKI, or this program');
    // the node already has this content
    expect((await moved(planOf(before, nodes), 'c2'))[0]).toBe(
      `cp2: the desired files have changed, with the cluster file: ${path}`,
    );
  });

  test('lists what has changed on a node', async () => {
    const path = '/etc/kubernetes/pki/sa.pub';
    expect(await moved(planOf(after, withSecond(edited(second, path, 'x'))))).toEqual([
      `cp2: its files or its revision have changed: ${path}`,
    ]);
    const newer = { ...second, facts: { ...second.facts, current: 4 } };
    expect(await moved(planOf(after, withSecond(newer)))).toEqual(['cp2: its files or its revision have changed']);
    const stray = edited(second, `${MANIFESTS}/x`, 'x');
    expect(await moved(planOf(after, withSecond(stray)))).toEqual([
      `cp2: its files or its revision have changed: ${MANIFESTS}/x`,
    ]);
    const transaction = { state: 'placed', to: 4, digest: '', from: 3 } as const;
    expect(await moved(planOf(after, withSecond({ ...second, facts: { ...second.facts, transaction } })))).toEqual([
      'cp2: its files or its revision have changed',
    ]);
  });

  test('lists added and removed nodes, a different mode, changed API objects and another cluster', async () => {
    expect(await moved(planOf(after.slice(0, 2), nodes))).toEqual(['cp3: is no longer updated']);
    const fewer = planOf(after.slice(0, 2), nodes);
    expect(await moved(plan, 'c1', fewer)).toEqual(['cp3: was not updated by the plan']);
    const down = {
      dead: new Set(['cp1', 'cp2', 'cp3']),
      answering: new Set<string>(),
      healthy: new Set<string>(),
      leader: undefined,
    };
    expect((await moved(planOf(after, nodes, { etcd: down })))[0]).toBe(
      'the update was rolling, and is now cold-start',
    );
    const objects = [{ kind: 'create', object: 'ConfigMap kube-system/coredns', fields: [] }] as const;
    expect(await moved(planOf(after, nodes, { objects }))).toEqual([
      'API objects have changed: ConfigMap kube-system/coredns',
    ]);
    expect(await moved(planOf(after, nodes, { objects: undefined }))).toEqual(['the API does not respond now']);
    expect(await moved({ ...plan, cluster: 'test' })).toEqual(['the plan is for cluster "prod", not "test"']);
  });
});

describe('an invalid plan file', () => {
  const complaint = async (text: string): Promise<string> => {
    try {
      await readPlanDocument(text, 'plan.json');
      return '';
    } catch (error) {
      if (error instanceof BootstrapError && error.code === 'usage') return error.message;
      throw error;
    }
  };

  test('is rejected with the position and reason', async () => {
    const text = planDocument(plan, ORIGIN);
    expect(await complaint('nonsense')).toBe('plan.json: is not JSON');
    expect(await complaint('[]')).toBe('plan.json: is not a plan of bootstrap');
    expect(await complaint('{"kind": "Cluster"}')).toBe('plan.json: is not a plan of bootstrap');
    expect(await complaint(text.replace('"format": 2', '"format": 1'))).toBe(
      'plan.json: format 1 is from another version of bootstrap; this version reads 2',
    );
    expect(await complaint(text.replace('"digest": "', '"digest": 5, "x": "'))).toBe(
      'plan.json: is damaged at /nodes/0/digest',
    );
    expect(await complaint(text.replace('"strays": []', '"strays": {}'))).toBe(
      'plan.json: is damaged at /nodes/0/strays',
    );
  });

  test('is always rejected, whichever value is wrong', async () => {
    const data = JSON.parse(planDocument(planOf(after.slice(0, 1), nodes), ORIGIN));
    const spots: { readonly holder: Record<string, unknown>; readonly key: string }[] = [];
    const walk = (value: unknown): void => {
      if (typeof value !== 'object' || value === null) return;
      for (const key of Object.keys(value)) {
        spots.push({ holder: value as Record<string, unknown>, key });
        walk((value as Record<string, unknown>)[key]);
      }
    };
    walk(data);
    await fc.assert(
      fc.property(fc.constantFrom(...spots), fc.jsonValue(), async ({ holder, key }, value) => {
        const kept = holder[key];
        holder[key] = value;
        try {
          await complaint(JSON.stringify(data));
        } finally {
          holder[key] = kept;
        }
      }),
    );
  });
});

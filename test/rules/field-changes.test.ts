import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { FIELD_CHANGES, fieldChange, fieldOf } from '../../src/config/field-changes.ts';
import type { FieldChange } from '../../src/config/fields.ts';
import { parsePath } from '../../src/config/merge/set-option.ts';
import { CLUSTER_SCHEMA, resolveReference, type SchemaNode } from '../../src/config/schema/schema.ts';
import { rejectionsOf } from '../../src/rollout/evidence/evidence.ts';
import { changed, restartsBetween, type States, startStates } from '../support/field-changes.ts';
import { ALONE, DANGERS, SAMPLES, SITES, type Site } from '../support/field-samples.ts';
import { changeBetween } from './change.ts';

/** `spec.nodes[].taints[].key` for every field without fields below it. */
function leaves(node: SchemaNode, path = ''): readonly string[] {
  const here = resolveReference(node);
  const items = here.items && resolveReference(here.items);
  if (items?.properties) return leaves(items, `${path}[]`);
  if (!here.properties) return [path];
  return Object.entries(here.properties).flatMap(([key, below]) => leaves(below, path ? `${path}.${key}` : key));
}

const LEAVES = leaves(CLUSTER_SCHEMA as SchemaNode);
const segmentsOf = (leaf: string) => parsePath(leaf.replaceAll('[]', '[0]'));
const sites = Object.keys(SITES) as Site[];
const samples = sites.flatMap((site) => Object.entries(SAMPLES[site]).map(([path, value]) => ({ site, path, value })));

test('the effect of a change is documented for every field of the cluster file', () => {
  expect(LEAVES.filter((leaf) => !fieldChange(segmentsOf(leaf)))).toEqual([]);
});

const isBelow = (field: string, other: string) =>
  field.startsWith(other) && ['', '.', '['].includes(field.charAt(other.length));

test('no effects are documented for fields that do not exist', () => {
  const isInstalled = (field: string) => LEAVES.some((leaf) => isBelow(leaf, field) || isBelow(field, leaf));
  expect(Object.keys(FIELD_CHANGES).filter((field) => !isInstalled(field))).toEqual([]);
});

test('there is a second sample value for each field', () => {
  const tried = new Set([...samples.map(({ path }) => fieldOf(parsePath(path))), ...ALONE]);
  expect(LEAVES.filter((leaf) => !tried.has(leaf))).toEqual([]);
});

test('every change that is documented as rejected is tested', () => {
  const all: Readonly<Record<string, FieldChange>> = FIELD_CHANGES;
  const isTried = (field: string) =>
    // depends on the machine: test/workflows/apply/runtime-places.test.ts
    field === 'spec.containerd' ||
    // needs pins before and after: versions.test.ts
    field === 'spec.images' ||
    // depends on the database: quota.test.ts
    field === 'spec.etcd.local.extraArgs.quota-backend-bytes' ||
    DANGERS.some(([, , , named]) => named === field) ||
    (!all[field]?.refused?.when && samples.some(({ path }) => fieldOf(parsePath(path)) === field));
  expect(Object.keys(all).filter((field) => all[field]?.refused && !isTried(field))).toEqual([]);
});

describe('the effects of changing a field', { tags: ['slow'] }, () => {
  const states = new Map<Site, States>();
  const known = (site: Site): States => {
    const found = states.get(site);
    if (!found) throw new Error(`${site} was not made`);
    return found;
  };
  beforeAll(async () => {
    for (const site of sites) states.set(site, await startStates(SITES[site]));
  });
  afterAll(() => {
    for (const each of states.values()) each.end();
  });

  test.each(samples)('changing $path has the documented effect', async ({ site, path, value }) => {
    const { document, first, next } = known(site);
    const segments = parsePath(path);
    const after = await next(changed(document, segments, value));
    const refused = (await rejectionsOf(changeBetween(first, after))).map(({ field }) => field);
    const { field, change } = fieldChange(segments) ?? { field: '', change: { restarts: [] } };
    if (change.refused && !change.refused.when) {
      expect(refused).toContain(field);
      return;
    }
    expect(refused).toEqual([]);
    const [announced, observed] = [new Set(change.restarts), restartsBetween(first, after)];
    if (change.only) expect([...observed].filter((process) => !announced.has(process))).toEqual([]);
    else expect(observed).toEqual(announced);
  });

  test.each(DANGERS)('a change is rejected on a %s cluster if %s becomes %j', async (site, path, value, field) => {
    const { document, first, next } = known(site);
    const after = await next(changed(document, parsePath(path), value));
    expect((await rejectionsOf(changeBetween(first, after))).map((refusal) => refusal.field)).toContain(field);
  });
});

import { describe, expect, test } from 'vitest';
import {
  findOutdatedByApi,
  findOutdatedDirectory,
  type GenerationRecord,
  outdatedDirectoryLines,
} from '../../../src/health/state/generations.ts';
import type { Generation } from '../../../src/pki/records/generation.ts';

const generation = (n: number): Generation => ({
  id: String(n).repeat(32),
  since: `2030-01-0${n}T10:00:00.000Z`,
  by: 'ann@desk',
  what: `change ${n}`,
});
const [one, two, three] = [generation(1), generation(2), generation(3)];
const witness = (name: string, ...generations: readonly Generation[]): GenerationRecord => ({
  name,
  generations,
  trust: new Set(),
});
/** A node of a cluster in which nobody has noted any generation yet. */
const older = (...trust: readonly string[]): GenerationRecord => ({
  name: 'cp1',
  generations: [],
  trust: new Set(trust),
});
const OWN = {
  generations: [one, two],
  trust: new Set(['kubernetes trusts a', 'kubernetes trusts b', 'etcd trusts e']),
};

describe('a cluster directory', () => {
  test('is accepted if no node has newer records', () => {
    expect(findOutdatedDirectory(OWN, [witness('cp1', one, two), witness('cp2', one), witness('w1')])).toBeUndefined();
  });

  test.each([
    ['is outdated if only the API has a newer record', [one, two, three], [one, two], 'behind'],
    ['is outdated if the API has one, and the nodes have none', [one, two, three], [], 'behind'],
    ['is rejected if it has diverged from the API', [one, three], [one], 'unrelated'],
    ['is accepted if the API has an older record', [one], [one, two], undefined],
    ['is accepted if a restored API contradicts the nodes', [one, three], [one, two], undefined],
  ])('%s', (_, inApi, onNode, kind) => {
    expect(findOutdatedByApi(OWN, [witness('the API', ...inApi)], [witness('cp1', ...onNode)])?.kind).toBe(kind);
  });

  test('lists everything that it lacks, and who changed it', () => {
    const outdated = findOutdatedDirectory(OWN, [
      witness('cp1', one, two),
      witness('cp2', one, two, three),
      witness('cp3', one),
    ]);
    expect(outdated && outdatedDirectoryLines(outdated)).toEqual([
      'this cluster directory is out of date: cp2 has newer records',
      '2030-01-03 10:00 UTC by ann@desk: change 3',
    ]);
  });

  test('belongs to a different cluster if it has no CA in common with a node', () => {
    expect(findOutdatedDirectory(OWN, [witness('cp1', one, two), witness('cp2', three)])).toMatchObject({
      kind: 'unrelated',
      who: ['cp2'],
    });
  });

  test('owns a machine without generations that has only a CA which it has retired', () => {
    const reverted = [older('kubernetes trusts old')];
    expect(findOutdatedDirectory(OWN, reverted)?.kind).toBe('unrelated');
    expect(findOutdatedDirectory({ ...OWN, known: new Set(['kubernetes trusts old']) }, reverted)).toBeUndefined();
  });

  test('is identified by its CAs if the cluster has no recorded generations', () => {
    expect(findOutdatedDirectory(OWN, [older('kubernetes trusts a', 'etcd trusts e')])).toBeUndefined();
    expect(findOutdatedDirectory(OWN, [older('kubernetes trusts a', 'front-proxy trusts f')])).toBeUndefined();
    // somebody has replaced one of them with an earlier version, from another copy
    expect(findOutdatedDirectory(OWN, [older('kubernetes trusts a', 'etcd trusts new')])).toMatchObject({
      kind: 'unrelated',
    });
    expect(findOutdatedDirectory(OWN, [older('kubernetes trusts c', 'etcd trusts e')])).toMatchObject({
      kind: 'unrelated',
    });
  });
});

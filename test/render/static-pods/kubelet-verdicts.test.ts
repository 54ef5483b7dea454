import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { checkAll, read } from '../../support/static-pod-fixtures.ts';

// @module-tag slow: 10 s

/**
 * Results of the kubelet of 1.36.2 (tryDecodeSinglePod of pkg/kubelet/config, compiled from its source) for one pod with one
 * value changed: [path, rejected values that this program rejects too, accepted values].
 */
const { base, values } = JSON.parse(readFileSync(new URL('kubelet-verdicts.json', import.meta.url), 'utf8')) as {
  readonly base: object;
  readonly values: readonly (readonly [string, readonly unknown[], readonly unknown[]])[];
};

function isRefused(path: string, value: unknown): boolean {
  const pod = structuredClone(base) as Record<string, unknown>;
  const steps = path.split('.');
  const last = steps.pop() ?? '';
  const parent = steps.reduce<Record<string, unknown>>((at, step) => at[step] as Record<string, unknown>, pod);
  parent[last] = value;
  const { pods, diagnostics } = read(JSON.stringify(pod));
  const told = [...diagnostics, ...pods.flatMap((one) => checkAll(one))];
  // what the kubelet runs, but apply would wait for in vain
  const ofKubelet = told.filter(({ message }) => !/^apply waits|has no RuntimeClass/.test(message));
  return ofKubelet.some(({ severity }) => severity === 'error');
}

describe('pod validation', () => {
  it('accepts a valid pod in which most fields are set', () => {
    expect(isRefused('kind', 'Pod')).toBe(false);
  });

  it.each(values)('agrees with the kubelet about the recorded values of %s', (path, refused, taken) => {
    expect(refused.filter((value) => !isRefused(path, value))).toEqual([]);
    expect(taken.filter((value) => isRefused(path, value))).toEqual([]);
  });
});

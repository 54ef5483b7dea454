import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { canonicalQuantity, compareQuantities, isQuantity } from '../../../src/kubernetes/values/quantity.ts';

describe('a quantity', () => {
  it('has digits and one suffix, and can be a number', () => {
    expect(['100Mi', '0.5', '250m', '1e3', '5G', '1.', '.5', '-1', 2, 0.5].every(isQuantity)).toBe(true);
    const others = ['100MB', 'Mi', '1 Gi', '10%', '', '.', '1KiB', 'one', '1Zi', Number.NaN, null, true, ['1'], {}];
    expect(others.some(isQuantity)).toBe(false);
  });

  it.each([
    [0.5, '500m'],
    ['0.5', '500m'],
    ['2000m', '2'],
    [2, '2'],
    ['1500m', '1500m'],
    ['1024Mi', '1Gi'],
    ['1.5Gi', '1536Mi'],
    ['0.5Ki', '512'],
    ['1000Mi', '1000Mi'],
    // values that binary units cannot represent get decimal ones
    ['1.0001Ki', '1024102400u'],
    ['8192Ei', '9223372036854775807'],
    ['128e6', '128e6'],
    ['1280e5', '128e6'],
    ['1e-3', '1e-3'],
    ['1e99', '1e99'],
    ['1000M', '1G'],
    ['1000E', '1e21'],
    ['100Mi', '100Mi'],
    ['0', '0'],
    ['0.0000000001', '1n'],
    ['-1000m', '-1'],
  ])('%s is formatted as %s', (given, written) => expect(canonicalQuantity(given)).toBe(written));

  it('is compared by its value', () => {
    expect(compareQuantities('1Gi', '1024Mi')).toBe(0);
    expect(compareQuantities('1G', '1Gi')).toBe(-1);
    expect(compareQuantities(2, '1500m')).toBe(1);
    expect(compareQuantities('-1', 0)).toBe(-1);
    expect(compareQuantities('1', 'one')).toBeUndefined();
  });

  it.each([
    ['700m', '0.7'],
    ['700m', 0.7],
    ['300m', '0.3'],
    ['1100m', 1.1],
    ['1e3', '1k'],
    ['1Gi', '1073741824'],
    ['0.1Gi', '107374182.4'],
    ['9007199254740993', '9007199254740993000m'],
  ])('%s equals %s', (one, other) => {
    expect(compareQuantities(one, other)).toBe(0);
    expect(compareQuantities(other, one)).toBe(0);
  });

  it('has the same value after formatting', async () => {
    const suffix = fc.constantFrom(
      '',
      'n',
      'u',
      'm',
      'k',
      'M',
      'G',
      'T',
      'P',
      'E',
      'Ki',
      'Mi',
      'Gi',
      'Ti',
      'e3',
      'E-2',
    );
    const amount = fc.tuple(fc.integer({ min: -9999, max: 9999 }), fc.nat(999), suffix);
    await fc.assert(
      fc.property(amount, ([whole, fraction, end]) => {
        const text = `${whole}.${fraction}${end}`;
        expect(compareQuantities(text, canonicalQuantity(text))).toBe(0);
      }),
    );
  });
});

import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { parseDuration } from '../../../src/kubernetes/values/duration.ts';
import { parseCsvRecord, parseGoBool, parseGoFloat, parseGoInt } from '../../../src/kubernetes/values/go-values.ts';
import { isQuantity } from '../../../src/kubernetes/values/quantity.ts';

describe('values parsed like in Go', () => {
  it.each([
    ['10', 10n],
    ['-3', -3n],
    ['+7', 7n],
    ['0x1F', 31n],
    ['0b11', 3n],
    ['0o17', 15n],
    ['017', 15n],
    ['1_000', 1000n],
    ['08', undefined],
    ['1_', undefined],
    ['1e3', undefined],
    ['1.0', undefined],
    ['', undefined],
    ['--1', undefined],
  ])('the integer %j is %s', (text, value) => {
    expect(parseGoInt(text)).toBe(value);
  });

  it('booleans are exactly twelve words', () => {
    expect(['true', 'T', '1', 'TRUE'].map(parseGoBool)).toEqual([true, true, true, true]);
    expect(['false', 'f', '0', 'False'].map(parseGoBool)).toEqual([false, false, false, false]);
    expect(['yes', 'on', 'tRue', '', 'no', ' true'].map(parseGoBool)).toEqual(Array(6).fill(undefined));
  });

  it('numbers can have a fraction and an exponent', () => {
    expect(['0.02', '1e3', '-.5', 'Inf'].map(parseGoFloat)).toEqual([0.02, 1000, -0.5, Infinity]);
    expect(['', '.', '1,5', '0.1.2', 'x', '1e400'].map(parseGoFloat)).toEqual(Array(6).fill(undefined));
  });

  it('comma-separated lists use the quoting of CSV', () => {
    expect(parseCsvRecord('a,"b,c",d""')).toBeUndefined();
    expect(parseCsvRecord('a,"b,""c""",')).toEqual(['a', 'b,"c"', '']);
    expect(parseCsvRecord('')).toEqual([]);
  });

  it('no input causes an exception', async () => {
    await fc.assert(
      fc.property(fc.oneof(fc.string(), fc.string({ unit: 'grapheme' })), (text) => {
        for (const read of [parseGoBool, parseGoInt, parseGoFloat, parseDuration, isQuantity, parseCsvRecord])
          read(text);
      }),
    );
  });
});

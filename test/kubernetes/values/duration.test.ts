import { describe, expect, it } from 'vitest';
import { canonicalDuration, parseDuration } from '../../../src/kubernetes/values/duration.ts';

describe('a duration', () => {
  it.each([
    ['1h30m', 5_400_000],
    ['0', 0],
    ['0s', 0],
    ['-0', 0],
    ['-1.5h', -5_400_000],
    ['500ms', 500],
    ['1.5µs', 0.0015],
    ['.5s', 500],
    ['1h0m0.5s', 3_600_500],
    ['2562047h', 9_223_369_200_000],
  ])('%j is %s milliseconds', (text, milliseconds) => expect(parseDuration(text)).toBe(milliseconds));

  it.each([
    ['60s', '1m0s'],
    ['120s', '2m0s'],
    ['4h', '4h0m0s'],
    ['90m', '1h30m0s'],
    ['1.5h', '1h30m0s'],
    ['0', '0s'],
    ['0s', '0s'],
    ['1m30s', '1m30s'],
    ['1500ms', '1.5s'],
    ['1500us', '1.5ms'],
    ['12ns', '12ns'],
    ['-90s', '-1m30s'],
    ['.5s', '500ms'],
  ])('%s is formatted as %s', (given, written) => expect(canonicalDuration(given)).toBe(written));

  it.each(['', '5', '-', 's', '.s', '1 h', '1d', '3000000h'])('cannot be %j', (text) => {
    expect(parseDuration(text)).toBeUndefined();
    expect(canonicalDuration(text)).toBeUndefined();
  });
});

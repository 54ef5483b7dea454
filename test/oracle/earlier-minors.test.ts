import { describe, expect, it } from 'vitest';
import { COMPONENTS, differences, recordedCases, recordedMinors } from './validate-cases.ts';

// @module-tag slow: 80 s

describe.each(recordedMinors(recordedCases()).slice(0, -1))('config validate for 1.%i', (minor) => {
  it.each(COMPONENTS)('agrees with the recorded runs of %s about whether it starts', async (component) => {
    const cases = recordedCases().filter((test) => test.component === component);
    expect(await differences(cases, minor)).toEqual([]);
  });
});

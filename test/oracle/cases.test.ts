import { describe, expect, it } from 'vitest';
import { KNOWN_MINORS } from '../../src/kubernetes/versions/version.ts';
import { COMPONENTS, differences, recordedCases, recordedIn } from './validate-cases.ts';

// @module-tag slow: 85 s

const newest = Math.max(...KNOWN_MINORS);

describe('config validate for the newest minor version', { timeout: 300_000 }, () => {
  it('has a recorded run for each case', () => {
    // `render` rejects some cluster files, and then there is nothing to start
    const missing = recordedCases().filter((test) => !recordedIn(test, newest) && !test.spec);
    expect(missing.map(({ id }) => id)).toEqual([]);
  });

  it.each(COMPONENTS)('agrees with the recorded runs of %s about whether it starts', async (component) => {
    const cases = recordedCases().filter((test) => test.component === component);
    expect(await differences(cases, newest)).toEqual([]);
  });
});

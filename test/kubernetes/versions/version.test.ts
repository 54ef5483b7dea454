import { describe, expect, it } from 'vitest';
import { VERSIONS } from '../../../src/kubernetes/versions/default-versions.ts';
import {
  DEFAULT_VERSION,
  KNOWN_MINORS,
  newestPatch,
  newestVersion,
  parseVersion,
} from '../../../src/kubernetes/versions/version.ts';

describe('a Kubernetes version', () => {
  it.each([
    ['v1.36.2', 'v1.36.2', 36, 2],
    ['1.33.0', 'v1.33.0', 33, 0],
    ['v1.37.0-rc.1', 'v1.37.0-rc.1', 37, 0],
    ['1.35.99', 'v1.35.99', 35, 99],
  ])('%s is parsed as %s', (text, expected, minor, patch) => {
    expect(parseVersion(text)).toEqual({ text: expected, minor, patch });
  });

  it('a version without a patch number is rejected, and the newest patch release is suggested', () => {
    expect(parseVersion('1.36')).toEqual({
      error: '"1.36" is not a full version: the patch number is missing',
      hint: `write ${newestVersion(36)}, the newest known; supported minor versions: 1.33, 1.34, 1.35, 1.36, 1.37, 1.38`,
    });
  });

  it.each(['v1.32.9', '1.3.0', 'v0.36.0', '1.32'])('%s is rejected with the supported minor versions', (text) => {
    const result = parseVersion(text);
    expect(result).toMatchObject({ error: expect.stringContaining('is not supported by this version of bootstrap') });
    expect(result).toMatchObject({ hint: 'supported minor versions: 1.33, 1.34, 1.35, 1.36, 1.37, 1.38' });
  });

  it.each([`1.${Math.max(...KNOWN_MINORS) + 1}.0`, '1.99', 'v2.0.0'])('%s needs a newer bootstrap', (text) => {
    expect(parseVersion(text)).toMatchObject({ hint: expect.stringMatching(/^update bootstrap; supported minor/) });
  });

  it.each([
    'latest',
    'stable-1',
    '',
    'v',
    'v1.36.2.1',
    '1.036.2',
    ' v1.36.2',
    'v1.36.2 ',
    'vv1.36.2',
    'v1.36.x',
    '1',
    '9'.repeat(5000),
  ])('%j is rejected with an example', (text) => {
    expect(parseVersion(text)).toMatchObject({ hint: expect.stringContaining(DEFAULT_VERSION) });
  });

  it('a version with build metadata is rejected, because image tags cannot contain a plus sign', () => {
    expect(parseVersion('v1.36.2+k3s1')).toEqual({
      error: '"v1.36.2+k3s1" contains build metadata',
      hint: 'write v1.36.2',
    });
  });

  it('every supported minor version has a newest patch release', () => {
    for (const minor of KNOWN_MINORS) expect(newestPatch(minor)).toBeGreaterThanOrEqual(0);
    expect(newestPatch(32)).toBeUndefined();
  });

  it('the default version is supported', () => {
    expect(parseVersion(DEFAULT_VERSION)).toMatchObject({ text: VERSIONS.kubernetes[VERSIONS.default]?.newest });
  });
});

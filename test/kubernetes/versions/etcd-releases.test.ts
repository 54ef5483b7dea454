import { describe, expect, it } from 'vitest';
import {
  ETCD_MINORS,
  etcdNeededBefore,
  etcdViolations,
  newestEtcdTag,
} from '../../../src/kubernetes/versions/etcd-releases.ts';
import { isOlder, releaseOf } from '../../../src/kubernetes/versions/version.ts';

describe('the default etcd', () => {
  it.each(ETCD_MINORS)('the default patch release of etcd %s has no known vulnerability', (minor) => {
    expect(etcdViolations(newestEtcdTag(minor))).toEqual([]);
  });

  it('can be upgraded to the next minor version', () => {
    const newest = ETCD_MINORS.map((minor) => releaseOf(newestEtcdTag(minor)));
    for (const [i, release] of newest.entries()) {
      const next = newest[i + 1];
      const needed = next && etcdNeededBefore(next);
      if (release && needed) expect(isOlder(release, needed)).toBe(false);
    }
  });
});

describe('the etcd denial-of-service vulnerability', () => {
  it.each([
    ['3.5.21-0', newestEtcdTag('3.5')],
    ['3.5.32-0', newestEtcdTag('3.5')],
    ['3.6.8-0', newestEtcdTag('3.6')],
    ['v3.6.13', newestEtcdTag('3.6')],
    ['3.7.0-0', newestEtcdTag('3.7')],
  ])('etcd %s gets a warning that recommends %s', (tag, better) => {
    expect(etcdViolations(tag)).toContainEqual({
      severity: 'warning',
      message: expect.stringContaining(`etcd ${tag} has a known vulnerability`),
      hint: `use ${better}`,
    });
  });

  it.each(['3.5.33-0', '3.6.14-0', '3.7.4-0', '3.7.99-0', 'my-build'])('etcd %s gets no warning', (tag) => {
    expect(etcdViolations(tag)).toEqual([]);
  });
});

it.each(['3.7.0-0', '3.7.1-0', 'v3.7.3'])('etcd %s gets a warning about log entries of 3.5', (tag) => {
  expect(etcdViolations(tag)).toContainEqual({
    severity: 'warning',
    message: `etcd ${tag} panics at startup if its log still has entries of etcd 3.5`,
    hint: `use ${newestEtcdTag('3.7')}`,
  });
});

it.each(['3.8.0-0', 'v3.8.1', '3.8', '4.0.0-0'])('etcd %s is newer than bootstrap, and gets a warning', (tag) => {
  expect(etcdViolations(tag)).toEqual([
    {
      severity: 'warning',
      message: expect.stringContaining(`etcd ${tag} is newer than this version of bootstrap`),
      hint: `update bootstrap, or use ${newestEtcdTag('3.7')}`,
    },
  ]);
});

it('an etcd without the health checks that its pod needs is rejected with the reason', () => {
  for (const tag of ['3.5.0-0', '3.5.10-0', 'v3.5.9'])
    expect(etcdViolations(tag)).toEqual([
      expect.objectContaining({
        severity: 'error',
        message: expect.stringContaining(`etcd ${tag} never becomes ready`),
      }),
    ]);
  expect(etcdViolations('3.5.11-0')).toMatchObject([{ severity: 'warning' }]);
});

it('an image that cannot restore snapshots gets a warning', () => {
  const lacksEtcdutl = (tag: string) => etcdViolations(tag).some(({ message }) => message.includes('has no etcdutl'));
  const tags = ['3.5.21-0', '3.6.1-1', '3.6.4-0', 'v3.6.4', '3.6.5-0', '3.6.10-0'];
  expect(tags.filter(lacksEtcdutl)).toEqual(['3.6.1-1', '3.6.4-0']);
});

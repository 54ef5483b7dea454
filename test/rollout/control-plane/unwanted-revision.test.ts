import { expect, test } from 'vitest';
import { resolutionOf } from '../../../src/rollout/control-plane/unwanted-revision.ts';

test.each([
  [true, false, false, false, 'roll-back'],
  [true, false, false, true, 'commit-or-roll-back'],
  [true, false, true, false, 'commit-or-keep'],
  [true, false, true, true, 'commit-or-keep'],
  [true, true, false, false, 'commit-or-keep'],
  [true, true, false, true, 'commit-or-keep'],
  [true, true, true, false, 'commit-or-keep'],
  [true, true, true, true, 'commit-or-keep'],
  [false, false, false, false, 'roll-back'],
  [false, false, false, true, 'roll-back'],
  [false, false, true, false, 'roll-back'],
  [false, false, true, true, 'roll-back'],
  [false, true, false, false, 'roll-back'],
  [false, true, false, true, 'roll-back'],
  [false, true, true, false, 'roll-back'],
  [false, true, true, true, 'roll-back'],
])(
  'rolling update %s, etcd cannot be downgraded %s, first revision %s, expired certificates %s: the resolution is %s',
  (isRolling, cannotDowngradeEtcd, isFirst, hadExpired, resolution) => {
    expect(resolutionOf({ isRolling, cannotDowngradeEtcd, isFirst, hadExpired })).toBe(resolution);
  },
);

import { expect, test } from 'vitest';
import { type EtcdView, etcdClusterVersion, etcdView } from '../../../src/health/etcd/quorum.ts';

/** `3.7.3 3.6.0` for each member: what it is, and what its data is written for; '' for one that does not answer. */
function seen(members: readonly string[], isDowngrading = false): EtcdView {
  const empty = etcdView([]);
  return {
    ...empty,
    members: members.map((text, i) => {
      const [version, storageVersion] = text ? text.split(' ') : [];
      return {
        name: `cp${i + 1}`,
        id: `${i + 1}`,
        voter: true,
        learner: false,
        healthy: text !== '',
        leader: i === 0,
        out: text === '',
        lag: 0,
        dbSize: 1,
        dbSizeInUse: 1,
        dbSizeQuota: undefined,
        version,
        storageVersion,
        isDowngrading: isDowngrading && text !== '',
        alarms: [],
        endpointNode: `cp${i + 1}`,
        problem: undefined,
        peerUrls: [],
        clientUrls: [],
      };
    }),
  };
}

const OLDER = { major: 3, minor: 6, patch: 0 };
const ONE = seen(['3.7.3 3.6.0'], true);

test.each<[string, EtcdView, typeof OLDER | undefined]>([
  ['all are newer: it follows at once', seen(['3.7.3 3.6.0', '3.7.3 3.6.0', '3.7.3 3.7.0']), undefined],
  ['a newer one never came up: the others wait for it', seen(['3.7.3 3.6.0', '3.7.3 3.6.0', '']), OLDER],
  ['one is down that was up before', seen(['3.7.3 3.7.0', '3.7.3 3.7.0', '']), undefined],
  ['a downgrade was enabled', seen(['3.7.3 3.6.0', '3.7.3 3.6.0', '3.7.3 3.6.0'], true), OLDER],
  ['a downgrade has not reached all data yet', seen(['3.7.3 3.6.0', '3.7.3 3.7.0', '3.7.3 3.6.0'], true), undefined],
  ['a downgrade has replaced one member', seen(['3.6.9 3.6.0', '3.7.3 3.6.0', '3.7.3 3.6.0'], true), OLDER],
  ['all are newer, and no data is yet', seen(['3.7.3 3.6.0', '3.7.3 3.6.0', '3.7.3 3.6.0']), undefined],
  [
    'only one member has begun a downgrade',
    { ...ONE, members: [...ONE.members, ...seen(['3.7.3 3.6.0']).members] },
    OLDER,
  ],
  ['members before 3.6 do not say it', seen(['3.5.33 ', '3.5.33 ', '']), undefined],
])("the etcd cluster version is derived from the members' responses if %s", (_, view, expected) => {
  expect(etcdClusterVersion(view)).toEqual(expected);
});

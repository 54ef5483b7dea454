import { NO_SPACE } from '../../health/etcd/quorum.ts';
import { quotaOf } from '../../rules/etcd.ts';
import type { Running } from '../../rules/running.ts';
import type { ClusterView } from '../control-plane/observer.ts';

/** Whether a change raises etcd's quota while the alarm NOSPACE is active. That alarm prevents all other changes. */
export const resolvesNoSpaceAlarm = ({ members }: ClusterView['etcd'], now: Running, desired: Running): boolean =>
  members.some(({ alarms }) => alarms.includes(NO_SPACE)) && quotaOf(desired) > quotaOf(now);

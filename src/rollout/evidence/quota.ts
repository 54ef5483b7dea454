import { NO_SPACE } from '../../health/etcd/quorum.ts';
import { quotaOf } from '../../rules/etcd.ts';
import type { Running } from '../../rules/running.ts';
import type { ClusterView } from '../control-plane/observer.ts';

/** Whether a change is the way out of the alarm NOSPACE, which otherwise prevents all changes. */
export const relievesAlarm = ({ members }: ClusterView['etcd'], now: Running, wanted: Running): boolean =>
  members.some(({ alarms }) => alarms.includes(NO_SPACE)) && quotaOf(wanted) > quotaOf(now);

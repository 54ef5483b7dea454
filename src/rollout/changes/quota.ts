import { quotaOf } from '../../changes/etcd.ts';
import type { Rejection, Rule } from '../../changes/rejection.ts';
import type { Running } from '../../changes/running.ts';
import { NO_SPACE } from '../../health/etcd/quorum.ts';
import { bytesInWords } from '../../util/text.ts';
import type { ClusterView } from '../control-plane/observer.ts';
import type { ClusterChange } from './cluster-change.ts';

/** One member that exceeds its quota stops the writes of all. */
export const etcdQuota: Rule<ClusterChange> = ({ controlPlane, etcd }) =>
  controlPlane.flatMap(({ node, now, wanted }) => {
    if (quotaOf(wanted) === quotaOf(now)) return [];

    const member = etcd.members.find(({ endpointNode }) => endpointNode === node);
    return quotaRejections(node, wanted, member?.dbSize ?? 0);
  });

/** @param dbSize of the node's member, in bytes */
export function quotaRejections(node: string, wanted: Running, dbSize: number): readonly Rejection[] {
  const quota = quotaOf(wanted);
  if (quota > dbSize) return [];
  const what = `the database of ${node} has ${bytesInWords(dbSize)}, so with a quota of ${bytesInWords(quota)} the cluster would accept no writes`;
  return [{ field: 'spec.etcd.local.extraArgs.quota-backend-bytes', what }];
}

/** Whether a change is the way out of the alarm NOSPACE, which otherwise prevents all changes. */
export const relievesAlarm = ({ members }: ClusterView['etcd'], now: Running, wanted: Running): boolean =>
  members.some(({ alarms }) => alarms.includes(NO_SPACE)) && quotaOf(wanted) > quotaOf(now);

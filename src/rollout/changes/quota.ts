import { etcdSetting } from '../../health/components/process.ts';
import { DEFAULT_QUOTA, NO_SPACE } from '../../health/etcd/quorum.ts';
import { bytesInWords } from '../../util/text.ts';
import type { ClusterView } from '../control-plane/observer.ts';
import type { Rejection, Rule } from './rejection.ts';
import type { Running } from './running.ts';

/** The quota of etcd in bytes. A negative setting disables the quota (etcd, server/storage/quota.go). */
export function quotaOf({ processes }: Running): number {
  const etcd = processes.get('etcd');
  const setting = etcd && etcdSetting(etcd, 'quota-backend-bytes');
  const quota = Number(setting) || DEFAULT_QUOTA;
  return quota < 0 ? Number.POSITIVE_INFINITY : quota;
}

/** One member that exceeds its quota stops the writes of all. */
export const etcdQuota: Rule = ({ controlPlane, etcd }) =>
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

import type { RenderedDirectory } from '../../directory/cluster-directory.ts';
import type { CheckedCluster } from '../../directory/load/load-cluster.ts';
import { generationsObject } from '../../health/state/generations.ts';
import { clusterObjects } from '../../render/cluster/cluster-objects.ts';
import type { ClusterObjects } from '../../render/cluster/object.ts';

/** The API objects that bootstrap manages, including the record of the cluster's history of CAs and keys (its generations). */
export function objectsOf(
  { cluster, context }: CheckedCluster,
  { identities, trust }: Pick<RenderedDirectory, 'identities' | 'trust'>,
): ClusterObjects {
  const desired = clusterObjects(cluster, identities, context);
  // a copy of the directory for read-only access may lack `pki/generations`
  return trust.generations.length
    ? { ...desired, objects: [...desired.objects, generationsObject(trust, cluster)] }
    : desired;
}

import type { Cluster } from '../../config/cluster.ts';
import { current, isNotDeployed, type Journal } from '../../pki/rotation/journal.ts';

/** Workers that a rotation affects: they use only the cluster CA. */
export const workersOf = ({ workers }: Cluster, { subjects }: Journal): readonly string[] =>
  subjects.includes('kubernetes') ? workers.map(({ name }) => name) : [];

/** Workers that were not updated in the current phase yet. */
export function workersBehind(cluster: Cluster, journal: Journal): readonly string[] {
  if (isNotDeployed(journal)) return [];
  const done = current(journal).workers ?? [];
  return workersOf(cluster, journal).filter((name) => !done.includes(name));
}

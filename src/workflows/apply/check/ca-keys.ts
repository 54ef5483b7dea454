import type { Cluster } from '../../../config/cluster.ts';
import { EXTENSION_TIMER } from '../../../render/layout.ts';
import type { NodePlan } from '../../../rollout/plan/types.ts';
import { listed } from '../../../util/text.ts';
import type { Task } from '../task.ts';

/** Adds a note to the plan when `spec.pki.extendOnNodes` copies CA keys to the nodes. */

/** The note for the nodes that get the timer which extends certificates, and the CA keys that it needs. */
export function describeNewCaKeys({ etcd }: Cluster, plans: readonly NodePlan[]): readonly string[] {
  const nodes = plans
    .filter(({ changes }) => changes.some(({ kind, path }) => kind === 'create' && path === EXTENSION_TIMER))
    .map(({ node }) => node);
  const keys = etcd.kind === 'local' ? 'keys of the etcd CA and the front-proxy CA' : 'key of the front-proxy CA';
  return nodes.length ? [`spec.pki.extendOnNodes installs the ${keys} on ${listed(nodes, 5)}`] : [];
}

export const noteNewCaKeys: Task = ({ config, changing }) => {
  const notes = describeNewCaKeys(
    config.cluster,
    changing.map(({ plan }) => plan),
  );
  return notes.length ? { notes } : undefined;
};

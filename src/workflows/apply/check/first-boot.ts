import { nodeChanges } from '../../../rollout/plan/has-changes.ts';
import { BootstrapError } from '../../../util/errors.ts';
import type { Task } from '../task.ts';

/** Rejects `--node` if the etcd members must start together: a single one would wait for the others until the timeout. */
export const rejectPartialFirstBoot: Task = ({ config, chosen }) => ({
  check: ({ mode, nodes, expired }) => {
    const all = config.cluster.controlPlaneNodes;
    const areAllChosen = all.every(({ name }) => chosen.has(name));
    if (mode === 'rolling' || areAllChosen || !nodes.some(nodeChanges)) return;

    // `renewal`: the cluster is down because certificates have expired. Only the nodes with such certificates must be chosen
    if (mode === 'renewal') {
      const expiredButNotChosen = [...expired.keys()].filter((node) => !chosen.has(node));
      if (!expiredButNotChosen.length) return;
      const message = `certificates have also expired on ${expiredButNotChosen.join(', ')}: etcd needs all nodes for a quorum`;
      throw new BootstrapError('usage', message, { hint: 'leave --node out: all are renewed together' });
    }

    const message = `no control-plane node of this cluster is running: all ${all.length} must be started together`;
    throw new BootstrapError('usage', message, { hint: 'leave --node out', needsAllNodes: true });
  },
});

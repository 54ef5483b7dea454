import { BootstrapError } from '../../util/errors.ts';
import type { Task } from './task.ts';

/** The reasons for a rollback that are not the fault of the revision (templates/node/parts/boot.sh, src/rollout). */
const INTERRUPTED =
  /^(?:it was not confirmed|the node stopped|the etcd data is missing|a different revision is desired)/;

/** A pipeline that retries would otherwise break the same node again each time. */
export const notRolledBack: Task = ({ changing, surveyed }) => ({
  check: () => {
    for (const { node } of changing) {
      const { reverted, revisions = [] } = surveyed.get(node.name)?.facts ?? {};
      const isSame = revisions.some(({ number, digest }) => number === reverted?.revision && digest === node.digest);
      if (!reverted || !isSame || INTERRUPTED.test(reverted.why)) continue;
      const message = `${node.name} has rolled back the same change at ${reverted.at}: ${reverted.why}`;
      const hint = 'correct the cluster file. If you have fixed the cause elsewhere, add --retry';
      throw new BootstrapError('refused', message, { hint });
    }
  },
});

import { isUpToDate } from '../../../health/state/generations.ts';
import { alwaysRun, type Task } from '../task.ts';

/**
 * Records the cluster's generation, the version of its CAs and keys, on the control-plane nodes. Afterwards, older copies of the
 * cluster directory are rejected.
 */
export const recordGeneration: Task = ({ connections, rendered: { trust }, generations: { records } }) => {
  const behind = connections.controlPlane.filter(({ agent }) => {
    const record = records.get(agent);
    return record && !isUpToDate(trust, record);
  });

  return {
    step: 'recording the generation on the nodes',
    when: alwaysRun,
    run: () => Promise.all(behind.map(({ agent }) => agent.claim(trust.generations))),
  };
};

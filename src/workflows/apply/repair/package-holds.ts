import { MACHINES_AT_ONCE, mapConcurrent } from '../../../util/concurrency.ts';
import { count, listed } from '../../../util/text.ts';
import type { Task } from '../task.ts';

/** Updates the holds of dnf on machines that an earlier release has set up. Nothing restarts. */
export const updatePackageHolds: Task = async (input) => {
  const unheld = (await input.read.packages())?.unheld;
  const machines = input.machines.filter(({ name }) => unheld?.has(name));
  if (!machines.length) return undefined;

  const names = machines.map(({ name }) => name);
  return {
    step: 'holding packages',
    part: {
      label: 'holds',
      rows: [`${listed(names)}: dnf holds containerd, but no longer cri-tools and kubernetes-cni`],
      summary: [`package holds on ${count(names.length, 'node')}`],
      done: `package holds updated on ${listed(names)}`,
      data: { packageHolds: names },
    },
    run: () => mapConcurrent(machines, async ({ packages }) => packages?.hold(), MACHINES_AT_ONCE),
  };
};

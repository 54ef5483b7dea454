import { existsSync } from 'node:fs';
import { describePodChanges, planServeFolder, servedData, serveFolder } from '../../../directory/write/served-pods.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { count, textsByName } from '../../../util/text.ts';
import type { TaskInput } from '../input.ts';
import { alwaysRun, type PlannedTask, type Task } from '../task.ts';

/** The tasks that update the folder from which `bootstrap serve` serves static pods to kubelets (`staticPodURL`). */

/** Publishes static pods for the kubelets that poll `bootstrap serve`. */
export const publishStaticPods: Task = (input) => planStaticPodPublishing(input, input.chosen);

/** Only renews the certificate of `bootstrap serve`. */
export const renewPodServerCertificate: Task = (input) => planStaticPodPublishing(input, new Set());

/** Like `publishStaticPods`, but fails if the folder of `bootstrap serve` does not exist, instead of creating it. */
export const publishPodsToExistingDir: Task = (input) => {
  const { workspace, config } = input;
  const root = serveFolder(input);
  if (!config.cluster.serve || existsSync(root)) return planStaticPodPublishing(input, input.chosen);

  const hint = `mount the directory from which ${suggest('bootstrap serve')} serves static pods there`;
  throw new BootstrapError('refused', `--frozen: ${workspace.show(root)} does not exist`, { hint });
};

/** @param chosen nodes whose pods may change */
function planStaticPodPublishing(input: TaskInput, chosen: ReadonlySet<string>): PlannedTask {
  const { changes, warnings, publish: write } = planServeFolder(input, chosen);
  const rows = changes.map(
    (change) => [`${describePodChanges(change)}, when the kubelet next loads its URL`, change.node] as const,
  );

  return {
    // also runs if no pod changes, because the certificate of the server may have changed
    when: alwaysRun,
    warnings,
    ...(changes.length && {
      part: {
        label: 'by URL',
        rows: textsByName(rows),
        summary: [`new list of static pods for ${count(changes.length, 'node')}`],
        done: `static pods published for ${changes.map(({ node }) => node).join(', ')}: kubelets load them at their next poll`,
        data: { served: servedData(changes) },
      },
    }),
    run: () => write(chosen),
    // after a failure, the nodes that were updated still get their pods, because they poll the URL already
    cleanUp: async ({ results }, outcome) => {
      if (outcome === 'failed') await write(new Set(results.revisions.keys()));
    },
  };
}

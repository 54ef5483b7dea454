import type { RenderedCluster } from '../../../directory/cluster-directory.ts';
import { bucketOf } from '../../../output/user-data/user-data.ts';
import { findForgottenMerges } from '../../../output/user-data/workflow/earlier-merges.ts';
import { findOversizedReplacement } from '../../../output/user-data/workflow/room.ts';
import { userDataSettings } from '../../../output/user-data/workflow/settings.ts';
import type { Run } from '../../../session/run.ts';
import { nothingChanged } from '../../../util/changed.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { openUploads } from '../../backup/user-data-uploads.ts';
import type { ReplacementPlan } from './plan.ts';

/**
 * The user-data of the new machine is generated after the old member is removed, when the cluster tolerates no failure.
 * @throws BootstrapError `cluster-file` if it would be too large with the settings of the cluster file; others if their bucket cannot be used
 */
export async function checkNewUserData(run: Run, source: RenderedCluster, plan: ReplacementPlan): Promise<void> {
  const { node } = plan.observed.own;
  const nodes = new Set([node]);
  const settings = userDataSettings(source.config.cluster, nodes);
  run.onEvent({
    kind: 'diagnostics',
    diagnostics: findForgottenMerges(source.workspace, { nodes, settings, dropped: [] }),
  });

  const bucket = bucketOf(settings);
  // only tests the access key
  if (bucket) await openUploads(bucket, source.rendered, run.signal).list();

  const oversized = await findOversizedReplacement(source, [node], settings);
  if (!oversized) return;
  const message = `the new machine could not be created, so ${nothingChanged()}: ${oversized.message}`;
  throw new BootstrapError(oversized.code, message, { hint: oversized.hint ?? '' });
}

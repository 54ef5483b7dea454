/** A step of rotations (see phases.ts) for clusters that have a backup bucket. */

import { s3Of } from '../../config/cluster.ts';
import { isRollback } from '../../pki/rotation/journal.ts';
import { BootstrapError } from '../../util/errors.ts';
import { uploadDirectory } from '../backup/upload-directory.ts';
import type { RotationContext } from './context.ts';

/** Uploads the cluster directory to the bucket: without its new keys, the snapshots from the next phase on could not be restored. */
export async function uploadNewKeys({ run, journal, rendered, connections }: RotationContext): Promise<void> {
  const { workspace, config, settings } = run;
  if (!s3Of(config.cluster) || settings.force || isRollback(journal)) return;

  const { login, recipients = [] } = rendered.identities.bucket ?? {};
  if (!login || !recipients.length) throw notUploaded('its key or the age recipients are missing');

  await run.step('uploading the new keys', () =>
    uploadDirectory(run, { workspace, config, rendered, connections }, notUploaded),
  );
}

function notUploaded(problem: string): BootstrapError {
  const message = `the rotation does not continue, because its new keys are not in the bucket: ${problem}`;
  const hint =
    'run the same command again when the bucket works. --force continues without it: keep another copy of pki/ until the upload has succeeded';
  return new BootstrapError('refused', message, { hint });
}

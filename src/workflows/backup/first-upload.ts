/**
 * Sets up the backups to an S3 bucket for control-plane nodes that were installed from user-data, and so are not
 * reached over SSH.
 */

import { join } from 'node:path';
import type { ObjectApi } from '../../clients/api-retry.ts';
import { putS3Object } from '../../clients/s3-client.ts';
import { s3Of } from '../../config/cluster.ts';
import { annotateRecord, recordAnnotation } from '../../health/state/bootstrap-config-map.ts';
import type { UpkeepExtras } from '../../output/user-data/upkeep-script.ts';
import { missingBucketKeys } from '../../pki/secrets/bucket-keys.ts';
import type { Run } from '../../session/run.ts';
import { BootstrapError, errorText } from '../../util/errors.ts';
import { readScript } from '../../util/shell-script.ts';
import { nodesBucket } from './bucket.ts';
import { type Instance, newInstance } from './instances.ts';
import { type BackupSource, copyDirectory, markObject, testObject, warnOfIncompleteCopy } from './upload-directory.ts';

/**
 * Records the cluster's instance in the API: the ID that tells its backups from those of other clusters from the same directory
 * (instances.ts). The instance '' of an old cluster is stored as `none`.
 */
export const storeInstance = (api: ObjectApi, instance: Instance) =>
  annotateRecord(api, 'instance', instance || 'none');

/**
 * The instance under which a machine from user-data uploads its snapshots; undefined if only the other nodes know it.
 * @param isFirst no control-plane node can have uploaded anything
 */
export async function instanceThroughApi(api: ObjectApi, isFirst: boolean): Promise<Instance | undefined> {
  const stored = await recordAnnotation(api, 'instance');
  if (stored) return stored === 'none' ? '' : stored;
  if (!isFirst) return undefined;

  const instance = newInstance('created', Date.now());
  await storeInstance(api, instance);
  return instance;
}

/**
 * Starts the backups to the bucket without SSH. This machine uploads the cluster directory, which is too large to send through the API.
 * @returns what a node needs for its own uploads; undefined without a bucket
 */
export async function prepareUploads(run: Run, source: BackupSource, instance: Instance) {
  const { workspace, config, rendered } = source;
  const { cluster } = config;
  const s3 = s3Of(cluster);
  const keys = rendered.identities.bucket;
  if (!s3) return undefined;

  // variables for the script that sets up the backups on a node
  const settings: Record<string, string> = { INSTANCE: instance };

  // without the bucket, the nodes still get their timers, and then report this error
  try {
    const [missing] = keys ? missingBucketKeys(keys) : [];
    if (missing) throw new BootstrapError('failed', missing);

    const { name, files, copy } = await copyDirectory(source, instance, Date.now());
    const bucket = nodesBucket(s3, keys?.login, run.signal);
    for (const { path, content } of files)
      await putS3Object(bucket, `${s3.prefix}/directories/${name}.${path}`, content);
    warnOfIncompleteCopy(run, cluster, copy.missing);
    const time = String(Math.floor(copy.time / 1000));
    Object.assign(settings, { COPY_TIME: time, COPY_GENERATION: copy.generation, COPY_MISSING: copy.missing });
  } catch (error) {
    run.signal.throwIfAborted();
    settings['COPY_ERROR'] = errorText(error);
  }

  const installer = () => Buffer.from(readScript(join(workspace.packageDir, 'templates/node/packages.sh')));
  const programs = cluster.packages && !cluster.bundle ? [{ path: 'packages.sh', content: installer() }] : [];
  const mark = markObject(source);
  return (node: string): UpkeepExtras => {
    const test = testObject(node);
    return {
      settings: { ...settings, TEST: test.name, MARK: mark.name },
      files: [...programs, { path: 'test', content: test.content }, { path: 'mark', content: mark.content }],
    };
  };
}

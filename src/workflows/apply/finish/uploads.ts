import { retryFor, retryingApi } from '../../../clients/api-retry.ts';
import { BucketDenied } from '../../../clients/s3-client.ts';
import { allNodes } from '../../../config/cluster.ts';
import { listNodes } from '../../../health/state/node-objects.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { readReplacement } from '../../../pki/records/replacement.ts';
import { openPlainStore } from '../../../pki/store.ts';
import { suggest } from '../../../util/advice.ts';
import { errorText } from '../../../util/errors.ts';
import { scaled } from '../../../util/timeouts.ts';
import { openUploads, URL_LIFETIME_MS, uploadPrefix } from '../../backup/user-data-uploads.ts';
import type { ApiTaskContext } from '../context.ts';
import { alwaysRun, defineApiTask } from '../task.ts';

/**
 * `user-data` can upload the files of a node to a bucket, from which the machine downloads them at its first boot. This task
 * deletes the uploads whose machines have joined, or whose URLs have expired.
 */
export const deleteUsedUploads = defineApiTask((input) => {
  const { api, workspace, config, rendered } = input;
  const { s3 } = config.cluster.userData.common;
  if (!s3 || !api) return undefined;

  const isRecent = (time: number) => Date.now() - time < URL_LIFETIME_MS;
  const deleteUploads = async ({ run, signal }: ApiTaskContext) => {
    // decides whether a denied access to the bucket is worth a warning: only if a node is new, or an upload was due for deletion
    let mayHaveUploads = true;
    try {
      const nodes = await listNodes(retryingApi(api, retryFor(scaled(60), signal)));
      const created = new Map(nodes.map((node) => [nameOf(node), Date.parse(node.metadata?.creationTimestamp ?? '')]));
      const createdAt = (node: string) => created.get(node.toLowerCase()) ?? 0;
      mayHaveUploads = allNodes(config.cluster).some(({ name }) => isRecent(createdAt(name)));

      // While a node is being replaced, a new Node object does not show that its new machine has joined: the kubelet of the old
      // machine can have registered it again.
      const replaced = readReplacement(openPlainStore(workspace.dir))?.node;
      const uploads = openUploads(s3, rendered, signal);
      for (const { node, key, modified } of await uploads.list()) {
        const hasJoined = node !== replaced && createdAt(node) > modified;
        if (!hasJoined && isRecent(modified)) {
          const expiry = new Date(modified + URL_LIFETIME_MS).toISOString().replace(/\.\d+/, '');
          run.warn(
            `s3://${s3.bucket}/${key} is kept: the Node ${node} was not created after this upload`,
            `its URL works until ${expiry}, after which this command deletes it. If no machine needs it, delete it yourself`,
          );
          continue;
        }

        mayHaveUploads = true;
        if (await uploads.delete(key))
          run.warn(
            `the bucket keeps an old version of ${key}`,
            'add a lifecycle rule that deletes noncurrent versions',
          );
        else run.note('its upload was deleted from the bucket', node);
      }
    } catch (error) {
      signal.throwIfAborted();
      // most later runs of `apply` have no access key for this bucket, and nothing to delete
      if (error instanceof BucketDenied && !mayHaveUploads) return;
      run.warn(
        `the uploads of user-data in s3://${s3.bucket}/${uploadPrefix(s3, rendered)} were not deleted: ${errorText(error)}`,
        `set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to a key that may list and delete them, and run ${suggest('bootstrap apply --objects')}`,
      );
    }
  };
  return { when: alwaysRun, run: deleteUploads };
});

import { imagesIn } from '../../../kubernetes/api/manifest.ts';
import { type ClusterObject, objectName, objectPath } from '../../../render/cluster/object.ts';
import type { ImageChange } from '../../../rules/pins.ts';
import { messageWithCode, RuleError, summarizeRejections } from '../../../rules/reject-changes.ts';
import { findRejections } from '../../../rules/rules.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { ignoreBootstrapError } from '../../../util/errors.ts';
import type { Json } from '../../../util/json.ts';
import { defineApiTask } from '../task.ts';

/**
 * Rejects an edited tag of a pinned image in the workloads that bootstrap manages. An image is pinned if `spec.images` gives its
 * digest, which decides what runs, whatever the tag says. The rule is in `src/rules/pins.ts`.
 */

/**
 * Pairs the images of kube-proxy, CoreDNS and our other workloads with those that run.
 * @param read returns the current object at a path of the API
 */
export function readWorkloads(
  objects: readonly ClusterObject[],
  read: (path: ReturnType<typeof objectPath>) => Promise<Json | undefined>,
): Promise<readonly ImageChange[]> {
  const workloads = objects.filter(({ data }) => imagesIn(data).length);
  return mapConcurrent(workloads, async (object) => {
    const current = await read(objectPath(object)).catch(ignoreBootstrapError);
    return { name: objectName(object), before: imagesIn(current), after: imagesIn(object.data) };
  });
}

const checkTags = (onlyWarns: boolean) =>
  defineApiTask(async ({ api, config, read, signal, warn }) => {
    if (!api || !config.cluster.images.size) return undefined;

    const workloads = await readWorkloads(read.desiredObjects()?.objects ?? [], (path) => api.get(path, { signal }));
    const rejections = await findRejections('apply', { workloads });
    const [first] = rejections;
    if (first && !onlyWarns)
      throw new RuleError(rejections, 'refused', `${first.field}: ${messageWithCode(first)}`, {
        hint: first.hint ?? '',
      });

    for (const text of summarizeRejections(rejections)) warn(text);
    return undefined;
  });

export const rejectEditedTags = checkTags(false);

/**
 * Only warns. It is for a recovery: that can read the workloads only after it has changed the etcd data, when it is too late to
 * stop.
 */
export const warnOfEditedTags = checkTags(true);

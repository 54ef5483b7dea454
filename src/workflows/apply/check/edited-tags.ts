import { imagesIn } from '../../../kubernetes/api/manifest.ts';
import { type ClusterObject, objectName, objectPath } from '../../../render/cluster/object.ts';
import type { ImageChange } from '../../../rules/pins.ts';
import { messageWithCode, RuleError, summarizeRejections } from '../../../rules/reject-changes.ts';
import { findRejections } from '../../../rules/rules.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { ignoreBootstrapError } from '../../../util/errors.ts';
import type { Json } from '../../../util/json.ts';
import { defineApiTask } from '../task.ts';

/** Runs the rule against edited tags of pinned images (`src/rules/pins.ts`) on the workloads that bootstrap manages. */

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

const checkTags = (isTooLate: boolean) =>
  defineApiTask(async ({ api, config, read, signal, warn }) => {
    if (!api || !config.cluster.images.size) return undefined;

    const workloads = await readWorkloads(read.desiredObjects()?.objects ?? [], (path) => api.get(path, { signal }));
    const rejections = await findRejections('apply', { workloads });
    const [first] = rejections;
    if (first && !isTooLate)
      throw new RuleError(rejections, 'refused', `${first.field}: ${messageWithCode(first)}`, {
        hint: first.hint ?? '',
      });

    for (const text of summarizeRejections(rejections)) warn(text);
    return undefined;
  });

export const rejectEditedTags = checkTags(false);

/** For a recovery that has changed the data, and could not read the workloads before. */
export const warnOfEditedTags = checkTags(true);

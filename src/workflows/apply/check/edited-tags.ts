import { editedTags } from '../../../changes/pins.ts';
import { imagesIn } from '../../../kubernetes/api/manifest.ts';
import { objectName, objectPath } from '../../../render/cluster/object.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError, unlessRejected } from '../../../util/errors.ts';
import { defineApiTask } from '../task.ts';

/** Compares the pinned images of kube-proxy, CoreDNS and our other workloads with those that run. */
export const rejectEditedTags = defineApiTask(async ({ api, loaded, read, signal }) => {
  if (!api || !loaded.cluster.images.size) return undefined;

  const workloads = read.desiredObjects()?.objects.filter(({ data }) => imagesIn(data).length) ?? [];
  const images = await mapConcurrent(workloads, async (object) => {
    const live = await api.get(objectPath(object), { signal }).catch(unlessRejected);
    return { name: objectName(object), before: imagesIn(live), after: imagesIn(object.data) };
  });

  const [rejection] = editedTags(images);
  if (rejection) throw new BootstrapError('refused', `${rejection.field}: ${rejection.what}`, { hint: rejection.way });
  return undefined;
});

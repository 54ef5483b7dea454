import { type ClusterObject, objectName, objectPath } from '../../../render/cluster/object.ts';
import type { Plan } from '../../../rollout/plan/types.ts';
import { ignoreBootstrapError } from '../../../util/errors.ts';
import { below, withEntries } from '../../../util/json.ts';
import type { TaskContext } from '../context.ts';
import type { TaskInput } from '../input.ts';
import { applyAndReportObjects, openApiWithObjectLock } from '../objects/api-objects.ts';
import { SETTINGS_CONFIG_MAPS } from '../verify/test-plan.ts';

/**
 * Saves and restores the ConfigMaps from which joining workers read their settings, so that a rollback includes them.
 */

/** The `SETTINGS_CONFIG_MAPS` that the plan changes, with their current data. */
export async function readSettingsConfigMaps(input: TaskInput, plan: Plan): Promise<readonly ClusterObject[]> {
  const changed = SETTINGS_CONFIG_MAPS.filter((name) => plan.objects?.some(({ object }) => object === name));
  const objects = input.read.desiredObjects()?.objects.filter((each) => changed.includes(objectName(each))) ?? [];
  const found = objects.map(async (object) => {
    const live = await input.api?.get(objectPath(object)).catch(ignoreBootstrapError);
    const data = below(live, 'data');
    return data ? [{ ...object, data: withEntries(object.data, { data }) }] : [];
  });
  return (await Promise.all(found)).flat();
}

/** Restores the previous ConfigMaps. Otherwise, workers that join later would get the settings that were rolled back. */
export async function restoreSettingsConfigMaps(
  input: TaskInput,
  { run, results, change }: TaskContext,
): Promise<void> {
  const objects = change.rollback.previousSettings.filter((each) => results.objects.includes(objectName(each)));
  if (objects.length) await applyAndReportObjects(run, await openApiWithObjectLock(input), { objects, nodes: [] });
}

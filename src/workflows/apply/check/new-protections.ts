import type { ApiClient } from '../../../clients/api-client.ts';
import type { Cluster } from '../../../config/cluster.ts';
import { annotationIn, CONFIG_MAP_PATH } from '../../../health/state/bootstrap-config-map.ts';
import { describeNewProtections } from '../../../rules/new-protections.ts';
import { BootstrapError, ignoreBootstrapError } from '../../../util/errors.ts';
import { defineApiTask } from '../task.ts';

/**
 * Warns if a newer `apiVersion` of the cluster file turns on "protections" (the settings of profiles/protections.yaml)
 * in a running cluster.
 */

/** The protections that the cluster gets from the built-in profile for the first time. */
export async function findNewProtections(api: Pick<ApiClient, 'get'>, cluster: Cluster): Promise<readonly string[]> {
  if (!cluster.addedProtections().length) return [];

  // the ConfigMap `bootstrap` gets the annotation `protections` once they are applied, so the warning appears only before that
  const record = await api.get(CONFIG_MAP_PATH).catch(ignoreBootstrapError);
  return record && !annotationIn(record, 'protections') ? describeNewProtections(cluster) : [];
}

/**
 * Handles an error of planning. A rejected plan shows no warnings, although the new protections may have caused the rejection.
 * So this prints the warnings that `find` returns, and throws the error again.
 */
export async function explainRejection(
  error: unknown,
  find: () => Promise<readonly string[]>,
  warn: (text: string) => void,
): Promise<never> {
  const isRejected = error instanceof BootstrapError && error.code === 'refused';
  const warnings = isRejected ? await find().catch(ignoreBootstrapError) : [];
  for (const text of warnings ?? []) warn(text);
  throw error;
}

export const warnOfNewProtections = defineApiTask(async ({ api, config }) => {
  const warnings = api ? await findNewProtections(api, config.cluster) : [];
  return warnings.length ? { warnings } : undefined;
});

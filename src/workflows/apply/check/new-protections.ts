import { describeNewProtections } from '../../../changes/new-protections.ts';
import type { ApiClient } from '../../../clients/api-client.ts';
import { API_VERSION, apiVersionOf } from '../../../config/api-version.ts';
import type { Cluster } from '../../../config/cluster.ts';
import { readYaml } from '../../../config/read/read-yaml.ts';
import { BootstrapError, unlessRejected } from '../../../util/errors.ts';
import { CLUSTER_FILE } from '../../backup/directory-files.ts';
import { readStoredFiles } from '../finish/stored-directory.ts';
import { defineApiTask } from '../task.ts';

/** Compares the version of the cluster file with the one that the last `apply` has stored in the API. */
export async function findNewProtections(api: Pick<ApiClient, 'get'>, cluster: Cluster): Promise<readonly string[]> {
  if (cluster.apiVersion !== API_VERSION) return [];

  const text = (await readStoredFiles(api).catch(unlessRejected))?.get(CLUSTER_FILE)?.toString();
  const [stored] = text === undefined ? [] : readYaml({ file: CLUSTER_FILE, text }).documents;
  return stored ? describeNewProtections(apiVersionOf(stored), cluster) : [];
}

/** A rejected plan shows no warnings, although the new version may be the cause. Prints them, and throws the error again. */
export async function explainRejection(
  error: unknown,
  find: () => Promise<readonly string[]>,
  warn: (text: string) => void,
): Promise<never> {
  const isRejected = error instanceof BootstrapError && error.code === 'refused';
  const warnings = isRejected ? await find().catch(unlessRejected) : [];
  for (const text of warnings ?? []) warn(text);
  throw error;
}

export const warnOfNewProtections = defineApiTask(async (input) => {
  // a read-only user cannot read Secrets
  const api = input.access === 'read-only' && input.isReader ? undefined : input.api;
  const warnings = api ? await findNewProtections(api, input.loaded.cluster) : [];
  return warnings.length ? { warnings } : undefined;
});

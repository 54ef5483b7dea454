import { OLD_API_VERSION } from '../config/api-version.ts';
import type { Cluster } from '../config/cluster.ts';
import { childPath } from '../config/tree.ts';
import { suggest } from '../util/advice.ts';
import { flowValue } from '../util/yaml-emit.ts';

/**
 * Warnings about the protections (the settings of profiles/protections.yaml) that a running cluster would get. That happens if the user
 * edits only `apiVersion`, instead of running `config migrate`, which keeps the previous settings.
 */
export function describeNewProtections(cluster: Cluster): readonly string[] {
  const added = cluster.addedProtections();
  if (!added.length) return [];

  return [
    ...added.map(({ path, value }) => `this apiVersion sets ${path.reduce(childPath, 'spec')} to ${flowValue(value)}`),
    `if you have only changed apiVersion, restore ${OLD_API_VERSION}, and run ${suggest('bootstrap config migrate')}, which keeps the cluster as it is`,
  ];
}

import { type ApiVersion, OLD_API_VERSION } from '../config/api-version.ts';
import type { Cluster } from '../config/cluster.ts';
import { childPath } from '../config/tree.ts';
import { flowValue } from '../util/yaml-emit.ts';

/**
 * The warnings of a plan after an edit of `apiVersion`. There are none after `config migrate`, which states each protection.
 * @param previous the version of the cluster file that the running cluster has
 */
export function describeNewProtections(previous: ApiVersion, cluster: Cluster): readonly string[] {
  const added = previous === OLD_API_VERSION && cluster.apiVersion !== previous ? cluster.addedProtections() : [];
  if (!added.length) return [];

  return [
    ...added.map(
      ({ path, value }) => `the new apiVersion sets ${path.reduce(childPath, 'spec')} to ${flowValue(value)}`,
    ),
    `to keep the cluster as it is, restore \`apiVersion: ${previous}\`, and run \`bootstrap config migrate\``,
  ];
}

import type { RenderedCluster } from '../../../directory/cluster-directory.ts';
import { load } from '../../../directory/load/load-cluster.ts';
import { prepareRendering } from '../../../directory/load/templates.ts';
import { desiredPools } from '../../../directory/pools.ts';
import { OUTDATED_REASONS, reasonsText } from '../../../rules/pools.ts';
import { type Diagnostic, ignoreBootstrapError, warning } from '../../../util/errors.ts';

/**
 * Warns if `--set` or `--profile` changes the workers of a pool. Their labels record the settings that they were created with,
 * so later commands without these options would report them as outdated.
 */
export async function warnOfPoolOverrides(
  { workspace, config, rendered }: RenderedCluster,
  pool: string | undefined,
): Promise<readonly Diagnostic[]> {
  if (pool === undefined) return [];

  const valuesIn = async (settings: typeof config) =>
    (await desiredPools({ workspace, config: settings }, rendered.identities, [pool])).get(pool)?.values;
  const withoutOptions = async () =>
    valuesIn({ ...config, ...(await prepareRendering(workspace, load(workspace, {}).cluster)) });
  const given = await valuesIn(config);
  // the cluster file may be valid only with the options
  const ofClusterFile = await withoutOptions().catch(ignoreBootstrapError);
  if (!given || !ofClusterFile) return [];

  // `user-data` itself sets an older version while the API servers have not been upgraded
  const reasons = OUTDATED_REASONS.filter((reason) => reason !== 'version' && given[reason] !== ofClusterFile[reason]);
  if (!reasons.length) return [];

  const message = `--set or --profile changes the workers of ${pool}, so they will count as outdated (${reasonsText(reasons)})`;
  return [
    warning(message, 'add the settings to the cluster file, or pass the same options to `status` and `nodes replace`'),
  ];
}

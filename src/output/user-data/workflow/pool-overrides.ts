import type { RenderedCluster } from '../../../directory/cluster-directory.ts';
import { load } from '../../../directory/load/load-cluster.ts';
import { prepareRendering } from '../../../directory/load/templates.ts';
import { desiredPools } from '../../../directory/pools.ts';
import { OUTDATED_REASONS, reasonsText } from '../../../rules/pools.ts';
import { type Diagnostic, ignoreBootstrapError, warning } from '../../../util/errors.ts';

/** The labels of a pool record the effects of `--set` and `--profile`, so commands without these options find its workers outdated. */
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
  const own = await withoutOptions().catch(ignoreBootstrapError);
  if (!given || !own) return [];

  // `user-data` itself sets an older version while the API servers have not been upgraded
  const reasons = OUTDATED_REASONS.filter((reason) => reason !== 'version' && given[reason] !== own[reason]);
  if (!reasons.length) return [];

  const message = `--set or --profile changes the workers of ${pool}, so they will count as outdated (${reasonsText(reasons)})`;
  return [
    warning(message, 'add the settings to the cluster file, or pass the same options to `status` and `nodes replace`'),
  ];
}

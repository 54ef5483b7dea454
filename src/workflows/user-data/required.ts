import type { Cluster } from '../../config/cluster.ts';
import { unsupportedSettings } from '../../publish/user-data/additions.ts';
import { PROVIDERS } from '../../publish/user-data/providers.ts';
import { shortfallOf } from '../../publish/user-data/shortfall.ts';
import type { UserData, UserDataSettings } from '../../publish/user-data/user-data.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';

/**
 * Checks the parts of `--require`. A part that a machine does not need, such as `backup` on a worker, is not missing.
 * @throws BootstrapError `cluster-file` if the user-data lacks one
 */
export function checkRequired(cluster: Cluster, settings: UserDataSettings, made: readonly UserData[]): void {
  const { required = [], provider, format } = settings;
  const missing = required.filter((part) => made.some(({ leftOut }) => leftOut.includes(part)));
  if (missing.length) {
    const lacking = made.filter(({ leftOut }) => leftOut.some((part) => missing.includes(part)));
    const { title, limit } = PROVIDERS[provider];
    const nodes = listed(lacking.map(({ node }) => node));
    const { bytes, ways } = shortfallOf(lacking, missing);
    const message = `--require ${missing.join()}: does not fit into the user-data of ${nodes}; ${title} allows ${limit} bytes, and it needs ${bytes}`;
    throw new BootstrapError('cluster-file', message, { hint: ways });
  }

  const needsPackages = required.includes('packages') && (cluster.packages || cluster.bundle);
  const hasPackages = cluster.bundle?.url || made.every(({ added }) => added.includes('packages'));
  if (needsPackages && !hasPackages)
    throw new BootstrapError('cluster-file', '--require packages: this user-data cannot install them', {
      diagnostics: unsupportedSettings(cluster, format, provider),
    });
}

import type { RenderedCluster } from '../../../directory/cluster-directory.ts';
import { joining } from '../../../render/etcd/initial-cluster.ts';
import { desiredMembers } from '../../../rules/desired-members.ts';
import { findOversized, type TooLarge } from '../fit.ts';
import { PROVIDERS } from '../providers.ts';
import { readInstallScripts } from '../scripts.ts';
import type { UserDataSettings } from '../user-data.ts';

/**
 * A machine that replaces a control-plane node needs larger user-data than the first one did. This file checks that it would still fit
 * the provider's limit.
 */

/**
 * Checks the size of the user-data with which new machines would replace these control-plane nodes.
 * @param isFuture whether the replacement is still to be planned, and may have another address and renewed certificates
 * @returns the error of the first one that is too large
 */
export async function findOversizedReplacement(
  { workspace, config: { cluster }, rendered }: RenderedCluster,
  names: readonly string[],
  settings: UserDataSettings,
  isFuture = false,
): Promise<TooLarge | undefined> {
  if (PROVIDERS[settings.provider].limit === undefined) return undefined;

  const nodes = cluster.controlPlaneNodes.flatMap((node) => {
    const fileSet = rendered.fileSets.find((each) => each.node === node.name);
    if (!fileSet) return [];
    return { node, fileSet, entries: desiredMembers({ name: node.name, fileSet }).flatMap(({ entries }) => entries) };
  });

  const replacements = nodes
    .filter(({ node }) => names.includes(node.name))
    .map((replaced) => {
      // the replaced member comes last, as in `recordReplacement`
      const members = [...nodes.filter((each) => each !== replaced), replaced].flatMap(({ entries }) => entries);
      return { node: replaced.node, fileSet: joining(replaced.fileSet, members) };
    });
  const scripts = readInstallScripts(workspace.packageDir);
  const input = { cluster, scripts, isFuture, settings: { ...settings, generations: rendered.trust.generations } };
  return findOversized(input, replacements);
}

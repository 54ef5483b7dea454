/**
 * The advice after `apply --frozen` has started an upgrade. Such a pipeline cannot edit the cluster file, so the user
 * finishes or undoes it in git.
 */

import type { Cluster } from '../../config/cluster.ts';
import { asText, at } from '../../config/tree.ts';
import { suggest } from '../../util/advice.ts';

/**
 * How to end an upgrade with a commit.
 * @param cluster as its files describe it, without a `spec.upgrade.from` that was added in memory
 * @param from the previous version
 */
export function nextUpgradeSteps(cluster: Cluster, from: string): string {
  const { version, upgradedFrom, spec } = cluster;
  const soak = asText(at(spec, ['upgrade', 'soak']));
  const when = soak ? `after ${soak} (spec.upgrade.soak)` : 'later';
  // the most specific file wins, so a value from an earlier upgrade must be changed where it is
  const file = fileOf(cluster, 'upgrade', 'finished') ?? fileOf(cluster, 'kubernetesVersion') ?? 'the cluster file';
  const edit = upgradedFrom
    ? `the result of ${suggest('bootstrap upgrade --finish --no-apply')}`
    : `\`upgrade: {finished: ${version.text}}\` in the spec of ${file}`;

  return [
    `a downgrade to ${from} stays possible until spec.upgrade.finished is ${version.text}.`,
    `To finish the upgrade ${when}, commit ${edit}.`,
    'To undo it, revert the commit that started it',
  ].join(' ');
}

function fileOf({ spec }: Cluster, ...path: readonly string[]): string | undefined {
  const origin = at(spec, path)?.origin;
  return origin && 'place' in origin ? origin.place.file : undefined;
}

/**
 * If a cluster pins its images to digests (`spec.images`), an upgrade needs pins for each version that it installs.
 * This file checks that.
 */

import type { Cluster } from '../../config/cluster.ts';
import { loadChecked } from '../../directory/load/check-cluster.ts';
import type { CheckedCluster, ClusterOptions } from '../../directory/load/load-cluster.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { missingPins } from '../../render/own-images.ts';
import { nothingChanged } from '../../util/changed.ts';
import { BootstrapError, uniqueDiagnostics } from '../../util/errors.ts';

/**
 * Loads the cluster at each of these versions, as it is after `upgrade --finish`. That also covers an unfinished upgrade,
 * which uses the images of the new version, and the etcd image of the previous one.
 */
export async function loadVersions(
  workspace: Workspace,
  options: ClusterOptions,
  versions: readonly string[],
): Promise<readonly CheckedCluster[]> {
  const loaded: CheckedCluster[] = [];
  for (const version of new Set(versions)) {
    const set = [...(options.set ?? []), `spec.kubernetesVersion=${version}`, 'spec.upgrade=null'];
    loaded.push(await loadChecked(workspace, { ...options, set }, undefined, 'keep'));
  }
  return loaded;
}

/**
 * @param upgradePath the versions of an upgrade
 * @throws BootstrapError `cluster-file` with the pins that any step lacks
 */
export async function rejectMissingPins(
  workspace: Workspace,
  options: ClusterOptions,
  cluster: Cluster,
  upgradePath: readonly string[],
): Promise<void> {
  if (!cluster.images.size) return;

  const command = `bootstrap images pin --to ${upgradePath.at(-1)}`;
  const versions = await loadVersions(workspace, options, upgradePath);
  const diagnostics = uniqueDiagnostics(versions.flatMap((each) => missingPins(each.cluster, { command })));
  if (diagnostics.length)
    throw new BootstrapError('cluster-file', `the upgrade lacks pins, so ${nothingChanged()}`, { diagnostics });
}

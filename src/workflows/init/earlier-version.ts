/**
 * Finds the Kubernetes version for `init` if it is given the keys of an existing cluster, and so must not assume the
 * newest version.
 */

import { existsSync, readdirSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { readManifest } from '../../kubernetes/api/manifest.ts';
import { releaseOfImage, UNSTATED_VERSION } from '../../kubernetes/versions/version.ts';
import { renderedFile } from '../../output/files/nodes-directory.ts';
import { manifestPath } from '../../render/draft-node.ts';
import { textAt } from '../../util/json.ts';

/** The version that `init` writes for a cluster that may already run, if neither an option nor a profile states one. */
export interface EarlierVersion {
  readonly text: string;
  /** Nothing shows the version of this cluster. */
  readonly isAssumed: boolean;
}

/**
 * The version in the `nodes/` next to a cluster's keys, because the default of new clusters could upgrade or downgrade it.
 * @param pkiDir an absolute path
 */
export function earlierVersion(pkiDir: string): EarlierVersion {
  const root = join(dirname(pkiDir), 'nodes');
  const nodes = existsSync(root) ? readdirSync(root, { withFileTypes: true }).filter((each) => each.isDirectory()) : [];

  for (const { name } of nodes) {
    const manifest = renderedFile(root, name, manifestPath('kube-apiserver'));
    const release = manifest && releaseOfImage(textAt(readManifest(manifest), 'spec', 'containers', 0, 'image'));
    if (release) return { text: `v1.${release.minor}.${release.patch}`, isAssumed: false };
  }
  return { text: UNSTATED_VERSION, isAssumed: true };
}

/** @param written the version in the new cluster file */
export function assumedVersionNotes(earlier: EarlierVersion | undefined, written: string): readonly string[] {
  if (!earlier?.isAssumed || earlier.text !== written) return [];
  return [
    `The keys are those of an existing cluster. If it does not run Kubernetes ${written}, correct spec.kubernetesVersion before you install anything.`,
  ];
}

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import lt from 'semver/functions/lt.js';
import valid from 'semver/functions/valid.js';
import { API_VERSION, OLD_API_VERSION } from '../../config/api-version.ts';
import { VERSION_FILE } from '../../directory/own-files.ts';
import { packageVersion } from '../../directory/workspace.ts';
import { DEFAULT_VERSION, KNOWN_MINORS } from '../../kubernetes/versions/version.ts';
import type { CommonOptions } from '../command-parts.ts';
import { processIo } from '../io.ts';
import { list } from '../output/format.ts';

/** Versions of kubeadm's configuration that `init --from-kubeadm` reads. */
const KUBEADM_API_VERSIONS = ['v1beta2', 'v1beta3', 'v1beta4'];

/** `version`: prints the version and what it supports, and warns if a newer version last changed the cluster. */
export function version(options: CommonOptions): number {
  const io = processIo(options);
  const own = packageVersion();
  const changedBy = lastVersion(options.dir);
  const kubernetes = KNOWN_MINORS.map((minor) => `1.${minor}`);
  const data = {
    version: own,
    kubernetes,
    defaultKubernetesVersion: DEFAULT_VERSION,
    clusterFile: [API_VERSION, OLD_API_VERSION],
    kubeadm: KUBEADM_API_VERSIONS,
    changedBy,
  };

  io.result(data, () =>
    list([
      ['bootstrap', own],
      ['Kubernetes', `${kubernetes.join(', ')} (default: ${DEFAULT_VERSION})`],
      ['Cluster file', data.clusterFile.join(', ')],
      ['kubeadm configuration', KUBEADM_API_VERSIONS.join(', ')],
    ]),
  );

  if (changedBy !== undefined && lt(own, changedBy))
    io.warn(
      `bootstrap ${changedBy} last changed this cluster, and this is the older version ${own}; use ${changedBy} or later`,
    );
  return 0;
}

/** The version that last changed the nodes of this cluster directory, if it is known. */
function lastVersion(dir = '.'): string | undefined {
  try {
    return valid(readFileSync(join(dir, VERSION_FILE), 'utf8').trim()) ?? undefined;
  } catch {
    return undefined;
  }
}

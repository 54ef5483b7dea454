import { join } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { asList, asText, at, entriesOf } from '../../config/tree.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { openFilesIn } from '../../node-files/secret-files.ts';
import { KNOWS_SECRETS, recordedInput, recordedOpenFiles } from '../../publish/directory.ts';
import type { CheckedCluster } from '../load-cluster.ts';

/** The record in `nodes/` of the files with secrets that keep the mode 0644, because machines already have them. */

const hasSecrets = ({ secrets, sources }: Cluster): boolean =>
  secrets.length > 0 || sources.some(({ state }) => state !== 'plain');

/** `nodes/` has no files of pools. */
const filesOfGroups = ({ spec }: Cluster): readonly string[] =>
  entriesOf(at(spec, ['nodeGroups'])).flatMap(([, group]) =>
    asList(at(group, ['files'])).flatMap((file) => asText(at(file, ['path'])) ?? []),
  );

/** @param input the digest of the current input */
export function readOpenFiles(dir: string, cluster: Cluster, input: string): ReadonlySet<string> | undefined {
  if (!hasSecrets(cluster)) return undefined;

  const root = join(dir, 'nodes');
  const recorded = recordedOpenFiles(root);
  const isOfEarlierRelease = !recorded.has(KNOWS_SECRETS) && recordedInput(root) === input;
  return isOfEarlierRelease ? new Set([...recorded, ...filesOfGroups(cluster)]) : recorded;
}

/** @param fileSets of all nodes */
export function openFilesToRecord(
  { cluster, context }: CheckedCluster,
  fileSets: readonly NodeFiles[],
): ReadonlySet<string> {
  if (!hasSecrets(cluster)) return new Set();

  const automatic = fileSets.flatMap(({ files }) => files.filter(({ hasAutomaticMode }) => hasAutomaticMode));
  const ofPools = filesOfGroups(cluster).filter((path) => context.openFiles?.has(path));
  return new Set([KNOWS_SECRETS, ...openFilesIn(automatic), ...ofPools]);
}

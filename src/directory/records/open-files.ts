import { join } from 'node:path';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import { asList, asText, at, entriesOf, type Tree } from '../../config/tree.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { openFilesIn } from '../../node-files/secret-files.ts';
import { recordedInput, recordedOpenFiles } from '../../output/files/nodes-directory.ts';
import type { CheckedCluster } from '../load/load-cluster.ts';

/** The record in `nodes/` of the files with secrets that keep the mode 0644, because machines already have them. */

/** `nodes/` has no files of pools. */
const filesOfGroups = ({ spec }: Cluster): readonly Tree[] =>
  entriesOf(at(spec, ['nodeGroups'])).flatMap(([, group]) => asList(at(group, ['files'])));

const pathOf = (file: Tree): string => asText(at(file, ['path'])) ?? '';

/**
 * Among the open files, these show which secrets the release of the record knew: values and encrypted sources, or also those that
 * their names and formats show.
 */
const KNOWS_VALUES = '/';
const KNOWS_FORMATS = '//';

/** @param input the digest of the current input */
export function readOpenFiles(dir: string, cluster: Cluster, input: string): ReadonlySet<string> {
  const root = join(dir, 'nodes');
  const { plain, kept } = recordedOpenFiles(root);
  if (recordedInput(root) !== input) {
    // no program depends on the mode of a generated file, so it becomes private with the edit that gives it a secret
    const own = new Set(allNodes(cluster).flatMap(({ files }) => files.map(({ path }) => path)));
    return new Set([...plain.filter((path) => own.has(path)), ...kept]);
  }

  const recorded = new Set([...plain, ...kept]);
  if (recorded.has(KNOWS_FORMATS)) return recorded;

  const wasPrivate = (file: Tree) => {
    const source = at(file, ['source']);
    const isEncrypted = cluster.sources.some((each) => each.at === source && each.state !== 'plain');
    return isEncrypted || (cluster.secrets.length > 0 && asText(source)?.endsWith('.hbs'));
  };
  const open = filesOfGroups(cluster).filter((file) => !(recorded.has(KNOWS_VALUES) && wasPrivate(file)));
  return new Set([...recorded, ...open.map(pathOf)]);
}

/** @param fileSets of all nodes */
export function openFilesToRecord(
  { cluster, context }: CheckedCluster,
  fileSets: readonly NodeFiles[],
): ReadonlySet<string> {
  const automatic = fileSets.flatMap(({ files }) => files.filter(({ hasAutomaticMode }) => hasAutomaticMode));
  const ofPools = filesOfGroups(cluster)
    .map(pathOf)
    .filter((path) => context.openFiles?.has(path));
  const marker = filesOfGroups(cluster).length ? [KNOWS_FORMATS] : [];
  return new Set([...marker, ...openFilesIn(automatic), ...ofPools]);
}

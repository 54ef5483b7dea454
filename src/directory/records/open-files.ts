import { join } from 'node:path';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import { asList, asText, at, entriesOf, type Tree } from '../../config/tree.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { openFilesIn } from '../../node-files/secret-files.ts';
import { recordedInput, recordedOpenFiles } from '../../output/files/rendered-index.ts';
import type { CheckedCluster } from '../load/load-cluster.ts';

/**
 * A node's file with a secret normally gets the mode 0600. But if machines already have it with 0644, a program may depend on that mode,
 * so it is kept. `nodes/` records the paths of the files that all users can read, which are called open files here.
 */

/** The `files` entries of all node groups. `nodes/` does not contain the files of pools, so they are taken from the cluster file. */
const filesOfGroups = ({ spec }: Cluster): readonly Tree[] =>
  entriesOf(at(spec, ['nodeGroups'])).flatMap(([, group]) => asList(at(group, ['files'])));

const pathOf = (file: Tree): string => asText(at(file, ['path'])) ?? '';

/**
 * Markers that are stored among the recorded paths. They show which secrets the release that wrote the record could detect: only secret
 * values and encrypted sources (`KNOWS_VALUES`), or also secrets that are recognized by their name or format (`KNOWS_FORMATS`).
 */
const KNOWS_VALUES = '/';
const KNOWS_FORMATS = '//';

/**
 * The paths of the files that keep the mode 0644 in this run.
 * @param input the digest of the current input (`inputDigest`)
 */
export function readOpenFiles(dir: string, cluster: Cluster, input: string): ReadonlySet<string> {
  const root = join(dir, 'nodes');
  const { plain, kept } = recordedOpenFiles(root);
  if (recordedInput(root) !== input) {
    // After an edit, a file that had no secret (`plain`) stays open only if it is one of the user's `files`. No program depends
    // on the mode of a generated file, so that becomes private with the edit that gives it a secret.
    const own = new Set(allNodes(cluster).flatMap(({ files }) => files.map(({ path }) => path)));
    return new Set([...plain.filter((path) => own.has(path)), ...kept]);
  }

  const recorded = new Set([...plain, ...kept]);
  if (recorded.has(KNOWS_FORMATS)) return recorded;

  // the record of an earlier release may lack files of pools, so derive the mode that that release gave them
  const wasPrivate = (file: Tree) => {
    const source = at(file, ['source']);
    const isEncrypted = cluster.sources.some((each) => each.at === source && each.state !== 'plain');
    return isEncrypted || (cluster.secrets.length > 0 && asText(source)?.endsWith('.hbs'));
  };
  const open = filesOfGroups(cluster).filter((file) => !(recorded.has(KNOWS_VALUES) && wasPrivate(file)));
  return new Set([...recorded, ...open.map(pathOf)]);
}

/**
 * The paths that `nodes/` records for the next run.
 * @param fileSets of all nodes
 */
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

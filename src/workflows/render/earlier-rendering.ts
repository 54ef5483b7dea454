import { join } from 'node:path';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { renderIfPossible } from '../../operation/cluster-directory.ts';
import { type ClusterOptions, loadUnchecked, type Workspace } from '../../operation/load-cluster.ts';
import type { Pki } from '../../pki/pki.ts';
import { readStored } from '../../pki/store.ts';
import { planDirectory, recordedObjects } from '../../publish/directory.ts';
import { CONTAINERD_LOGINS, PKI } from '../../render/layout.ts';
import { INPUTS_DIGEST, MANIFEST_DIGEST } from '../../render/manifests/stamp.ts';
import { renderCluster } from '../../render/render.ts';
import { BootstrapError, type Diagnostic } from '../../util/errors.ts';
import type { CertifiableCluster } from '../certs/load.ts';

/** Whether the input was edited since `nodes/` was rendered. */
export type InputState = 'unchanged' | 'edited' | 'unknown';

/**
 * Detects edits in a directory of a release that kept no record of its input. The input counts as unchanged only if `nodes/` already
 * contains each value that has an error.
 */
export async function compareWithEarlierRendering(
  space: Workspace,
  options: ClusterOptions,
  loaded: CertifiableCluster,
): Promise<InputState> {
  const root = join(space.dir, 'nodes');
  const rendered = await renderIfPossible({ space, loaded }, { dryRun: true, renewBefore: 0 });
  if (!rendered) return 'unknown';
  // releases that record API objects render the same bytes as this one
  if (recordedObjects(root).size && hasOtherFiles(root, rendered.placed)) return 'edited';

  let state: InputState = 'unchanged';
  for (const error of loaded.errors) {
    // the lines that a value adds are found by rendering without it; if it adds none, nothing can be concluded
    const without = await renderWithout(error, space, options, loaded, rendered.identities);
    const linesPresent = without ? findAddedLines(root, rendered.placed, without) : [];
    if (linesPresent.includes(false)) return 'edited';
    if (!linesPresent.length) state = 'unknown';
  }
  return state;
}

/** Whether `nodes/` differs from these files. Ignores what depends on `pki/`: certificates, their digests, and registry logins. */
function hasOtherFiles(root: string, fileSets: readonly NodeFiles[]): boolean {
  const { changes } = planDirectory(root, fileSets, new Set(fileSets.map(({ node }) => node)));
  return changes.some(({ path, before, after }) => {
    if (path.includes(`${PKI}/`) || path.endsWith(CONTAINERD_LOGINS)) return false;
    return linesOf(before?.toString()).join('\n') !== linesOf(after?.toString()).join('\n');
  });
}

/** The files of the nodes without the value that has this error; undefined if it cannot be left out. */
async function renderWithout(
  { at }: Diagnostic,
  space: Workspace,
  options: ClusterOptions,
  { context }: CertifiableCluster,
  pki: Pki,
): Promise<readonly NodeFiles[] | undefined> {
  if (!at?.path.startsWith('spec.')) return undefined;
  try {
    const { cluster } = await loadUnchecked(space, { ...options, set: [...(options.set ?? []), `${at.path}=null`] });
    return renderCluster(cluster, pki, context).fileSets;
  } catch (error) {
    if (error instanceof BootstrapError) return undefined;
    throw error;
  }
}

/** For each line that a value adds to the files: whether `nodes/` contains it. */
function findAddedLines(
  root: string,
  fileSets: readonly NodeFiles[],
  without: readonly NodeFiles[],
): readonly boolean[] {
  return fileSets.flatMap(({ node, files }) => {
    const others = without.find((each) => each.node === node)?.files ?? [];
    return files.flatMap(({ path, content }) => {
      const linesWithoutValue = new Set(linesOf(others.find((file) => file.path === path)?.content.toString()));
      const added = linesOf(content.toString()).filter((line) => !linesWithoutValue.has(line));
      if (!added.length) return [];

      const stored = readStored(join(root, node, path));
      if (!stored) return [];

      const present = new Set(linesOf(stored.text));
      return added.map((line) => present.has(line));
    });
  });
}

const isDigest = (line: string): boolean => line.includes(INPUTS_DIGEST) || line.includes(MANIFEST_DIGEST);

const linesOf = (text = ''): readonly string[] => text.split('\n').filter((line) => line && !isDigest(line));

import { join } from 'node:path';
import { clusterFileError } from '../../config/load.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { inventoryOf } from '../../operation/cluster-directory.ts';
import { type ClusterOptions, loadUnchecked, type Workspace } from '../../operation/load-cluster.ts';
import { rejectOutsidePaths } from '../../operation/own-files.ts';
import { availablePki, listPki } from '../../pki/list.ts';
import type { Pki } from '../../pki/pki.ts';
import { openPkiStore, readStored } from '../../pki/store.ts';
import { renderCluster } from '../../render/render.ts';
import { INPUTS_DIGEST, MANIFEST_DIGEST } from '../../render/stamp.ts';
import { BootstrapError, type Diagnostic } from '../../util/errors.ts';
import type { CertifiableCluster } from '../certs/load.ts';

interface Judgement {
  /** Undefined if `render` succeeds. */
  readonly rejection: BootstrapError | undefined;
  /** Certificates must be renewed before the rejection. */
  readonly isRenewalDue: boolean;
}

/**
 * Decides whether `render` fails because of the errors in a cluster. It rejects settings that were changed, but not those that `nodes/`
 * already contains. If that is unknown, it succeeds only when it renews certificates, so that a pipeline commits them.
 * @param renewBefore milliseconds
 */
export async function judgeErrors(
  space: Workspace,
  options: ClusterOptions,
  loaded: CertifiableCluster,
  renewBefore: number | undefined,
): Promise<Judgement> {
  const { cluster, context, errors } = loaded;
  if (!errors.length) return { rejection: undefined, isRenewalDue: false };
  rejectOutsidePaths(space, join(space.dir, 'nodes'));
  const inventory = inventoryOf(space, cluster);
  const store = openPkiStore(space.dir);
  const { certificates } = listPki(inventory, store, { now: new Date(), within: renewBefore });
  const isRenewalDue = certificates.some(
    ({ kind, time }) => kind === 'leaf' && (time === 'ending' || time === 'expired'),
  );
  const pki = availablePki(inventory, store);
  const { fileSets } = renderCluster(cluster, pki, context);
  for (const error of errors) {
    const without = await renderWithout(error, space, options, loaded, pki);
    const isAccepted = (without && isRendered(space, fileSets, without)) ?? isRenewalDue;
    if (!isAccepted) return { rejection: clusterFileError(space.show(space.clusterFile), errors), isRenewalDue };
  }
  return { rejection: undefined, isRenewalDue };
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

/**
 * Whether `nodes/` contains the lines that a value adds to the files. Other lines may be from another version of bootstrap.
 * @returns undefined if it adds no lines, `nodes/` lacks these files, or contains only some of the lines
 */
function isRendered(
  { dir }: Workspace,
  fileSets: readonly NodeFiles[],
  without: readonly NodeFiles[],
): boolean | undefined {
  const found = fileSets.flatMap(({ node, files }) => {
    const others = without.find((each) => each.node === node)?.files ?? [];
    return files.flatMap(({ path, content }) => {
      const anyway = linesOf(others.find((file) => file.path === path)?.content.toString());
      const added = [...linesOf(content.toString())].filter((line) => !anyway.has(line));
      const stored = added.length ? readStored(join(dir, 'nodes', node, path)) : undefined;
      const present = linesOf(stored?.text);
      return stored ? added.map((line) => present.has(line)) : [];
    });
  });
  return new Set(found).size === 1 ? found[0] : undefined;
}

const isDigest = (line: string): boolean => line.includes(INPUTS_DIGEST) || line.includes(MANIFEST_DIGEST);

const linesOf = (text = ''): ReadonlySet<string> => new Set(text.split('\n').filter((line) => line && !isDigest(line)));

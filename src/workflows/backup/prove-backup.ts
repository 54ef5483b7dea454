/**
 * Tests the backups in a bucket: downloads a snapshot and its copy of the cluster directory, and checks them as a
 * recovery would.
 */

import { join } from 'node:path';
import { type ClusterDirectory, type RenderedCluster, renderInMemory } from '../../directory/cluster-directory.ts';
import { rejectLocked } from '../../directory/load/addons.ts';
import type { Workspace } from '../../directory/workspace.ts';
import type { Run } from '../../session/run.ts';
import { suggest } from '../../util/advice.ts';
import { makeDirectory } from '../../util/atomic-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { disposableRunDir } from '../../util/run-program.ts';
import { listed } from '../../util/text.ts';
import { encryptsItself } from '../encryption-status.ts';
import { type Backup, downloadTo, type Listing, listBackups, noSnapshotAt, snapshotsAt } from './bucket.ts';
import { type CheckedSnapshot, checkSnapshot } from './check-snapshot.ts';
import { directoryFor, downloadDirectory } from './directory.ts';
import { choiceLines } from './instances.ts';

/** A snapshot and a cluster directory that have passed all checks. A type, not an interface, so that it can be printed as data. */
export type ProvenBackup = {
  readonly snapshot: string;
  readonly directory: string;
  readonly revision: number;
  readonly keys: number;
  readonly notChecked: readonly string[];
};

/** Opens directories like the command line does. */
export interface Opener {
  readonly workspace: (dir: string) => Workspace;
  readonly cluster: (dir: string) => Promise<ClusterDirectory>;
}

/**
 * Verifies that a cluster can be recovered from only the bucket, in a temporary directory and without any machine.
 * @param own the cluster directory, if there is one: it only tells where the bucket is, and which cluster is meant
 * @returns one result for each instance of the cluster that the user could choose in a recovery
 * @throws BootstrapError with what is wrong
 */
export async function proveBucket(
  run: Run,
  own: ClusterDirectory | undefined,
  url: string,
  open: Opener,
): Promise<readonly ProvenBackup[]> {
  const listing = await listBackups(run, own, url);
  const groups = snapshotsAt(listing);
  if (!groups.length) throw noSnapshotAt(url);
  if (groups.length > 1) {
    const heading = `${url} has backups of several clusters, so a recovery needs the address of a snapshot:`;
    run.warn([heading, ...choiceLines(groups, (each) => each.url)].join('\n  '));
  }

  const proven: ProvenBackup[] = [];
  for (const [snapshot] of groups) {
    using temporary = disposableRunDir(process.env['TMPDIR']);
    proven.push(await proveSnapshotWithDirectory(run, listing, snapshot, join(temporary.path, 'cluster'), open));
  }
  return proven;
}

async function proveSnapshotWithDirectory(
  run: Run,
  listing: Listing,
  snapshot: Backup,
  dir: string,
  open: Opener,
): Promise<ProvenBackup> {
  const copy = directoryFor(listing, snapshot);
  await makeDirectory(dir, 0o700);
  const missing = await downloadDirectory(run, open.workspace(dir), listing, copy);
  run.note(`checking ${snapshot.url} with ${copy.url}`);
  if (missing) throw incompleteError(copy.url, missing);

  const own = await renderInMemory(await open.cluster(dir));
  rejectIncomplete(own, copy.url);

  const file = await downloadTo(run, dir, listing.bucket, snapshot);
  const checked = await checkSnapshot(run, own, file, snapshot.url);
  return proofOf(own, checked, snapshot.url, copy.url);
}

/** @throws BootstrapError if the directory lacks keys, addons or values of charts */
export function rejectIncomplete({ config, rendered }: RenderedCluster, shown: string): void {
  // `unsaved` lists the files that rendering would have to create or update
  if (rendered.unsaved.length)
    throw incompleteError(shown, `keys, or has other ones than it has recorded (${listed(rendered.unsaved, 5)})`);
  rejectLocked(config);
}

const incompleteError = (shown: string, what: string) =>
  new BootstrapError('refused', `${shown} is incomplete: it lacks ${what}`, {
    hint: `add the missing files to the cluster directory, then run ${suggest('bootstrap apply')}, which uploads it`,
  });

export function proofOf(
  { rendered }: RenderedCluster,
  { contents }: CheckedSnapshot,
  snapshot: string,
  directory: string,
): ProvenBackup {
  const hasPlugin = rendered.identities.encryption?.settings.some(({ kms }) => kms);
  const notChecked: string[] = [];
  if (hasPlugin) notChecked.push('the keys of the KMS plugin');
  if (encryptsItself(rendered)) notChecked.push('the keys of your own EncryptionConfiguration');

  return { snapshot, directory, revision: contents.revision, keys: contents.values.size, notChecked };
}

import { basename } from 'node:path';
import type { Workspace } from '../../../directory/workspace.ts';
import { readMergedFiles, writeMergedFiles } from '../../../pki/records/merged-files.ts';
import { openPlainStore } from '../../../pki/store.ts';
import { suggest } from '../../../util/advice.ts';
import { type Diagnostic, warning } from '../../../util/errors.ts';
import { shellQuoted } from '../../../util/posix-quote.ts';
import { groupByKey, listed } from '../../../util/text.ts';
import type { UserDataRequest } from './request.ts';

/**
 * Remembers which files of the user (`--merge`) the user-data of each node has included. Such a file may contain the only SSH
 * key of a machine, so a later run warns if it lacks the file, unless the user has dropped it with `--drop-merged`.
 */

type Run = Pick<UserDataRequest, 'nodes' | 'settings' | 'dropped'>;

const mergedNames = ({ settings }: Run): readonly string[] => settings.own.map(({ file }) => basename(file));

const isKept = (name: string, { dropped }: Run): boolean => !dropped.some((file) => basename(file) === name);

/** One warning for each file that earlier user-data of these nodes has merged, and that this run lacks. */
export function findForgottenMerges({ dir }: Workspace, run: Run): readonly Diagnostic[] {
  const recorded = readMergedFiles(openPlainStore(dir));
  const isForgotten = (name: string) => isKept(name, run) && !mergedNames(run).includes(name);
  const forgotten = [...run.nodes].flatMap((node) =>
    (recorded.get(node) ?? []).filter(isForgotten).map((name) => [name, node] as const),
  );

  return [...groupByKey(forgotten)].map(([name, nodes]) =>
    warning(
      `${listed(nodes)}: earlier user-data has merged ${name}, which is now in neither spec.userData.merge nor --merge`,
      `to keep it, add it to one of them; to drop it, give ${suggest('bootstrap user-data')} the option --drop-merged ${shellQuoted(name)}`,
    ),
  );
}

/** Adds the merged files of this run to the record, and removes the dropped ones. */
export async function recordMerges({ dir }: Workspace, run: UserDataRequest): Promise<void> {
  // `--readable --out DIR` is for reading, so no machine boots from it
  const isReview = run.settings.layout === 'readable' && run.isNamed;
  if (run.dryRun || run.isReadOnly || isReview) return;

  const store = openPlainStore(dir);
  const recorded = new Map(readMergedFiles(store));
  for (const node of run.nodes) {
    const earlier = (recorded.get(node) ?? []).filter((name) => isKept(name, run));
    recorded.set(node, [...new Set([...earlier, ...mergedNames(run)])]);
  }
  await writeMergedFiles(store, recorded);
}

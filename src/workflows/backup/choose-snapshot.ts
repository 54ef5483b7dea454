import { resolve } from 'node:path';
import type { RenderedCluster } from '../../operation/cluster-directory.ts';
import type { Run } from '../../operation/run.ts';
import { BootstrapError } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { withSlowHint } from '../../util/timeouts.ts';
import { type CheckedSnapshot, checkSnapshot, UnusableSnapshot } from '../etcd/check-snapshot.ts';
import { readNote } from '../etcd/snapshot.ts';
import { fetchSnapshot } from './fetch-snapshot.ts';
import { beganEmpty, byInstance, choiceLines, type Instance } from './instances.ts';
import { type ListedSnapshot, listOwnSnapshots } from './list-snapshots.ts';

/** The snapshots in the cluster directory, on the nodes and in the bucket. Warns about places that cannot be read. */
export async function availableSnapshots(run: Run, own: RenderedCluster): Promise<readonly ListedSnapshot[]> {
  const { snapshots, failures } = await listOwnSnapshots(run, own);
  for (const { message, hint, timedOut } of failures)
    run.warn(`there may be newer snapshots: ${message}`, withSlowHint(timedOut, hint));
  return snapshots;
}

/** Copies a snapshot to the cluster directory if it is elsewhere, and checks it. @param source as in `etcd snapshots` */
export async function fetchChecked(run: Run, own: RenderedCluster, source: string): Promise<CheckedSnapshot> {
  const file = await fetchSnapshot(run, own, source);
  return checkSnapshot(run, own, file, own.space.show(file));
}

/** The first of these snapshots that passes the checks; the others are reported. */
export async function firstUsable(
  run: Run,
  own: RenderedCluster,
  snapshots: readonly ListedSnapshot[],
): Promise<CheckedSnapshot | undefined> {
  for (const { source } of snapshots) {
    try {
      return await fetchChecked(run, own, source);
    } catch (error) {
      // a missing identity or key must not cause a restore of older data
      if (run.signal.aborted || !(error instanceof UnusableSnapshot)) throw error;
      run.warn(`${source} is skipped: ${error.message}`, withSlowHint(error.timedOut));
    }
  }
  return undefined;
}

/**
 * The newest snapshot that can be restored.
 * @param instance that has run on the nodes; undefined if they are new
 * @throws BootstrapError `refused` if no usable snapshot exists, or the user must choose between clusters
 */
export async function newestSnapshot(
  run: Run,
  own: RenderedCluster,
  instance: Instance | undefined,
): Promise<CheckedSnapshot> {
  const isLocal = ({ place, source }: ListedSnapshot) =>
    place === 'directory' && readNote(resolve(source)) !== undefined;
  const all = (await availableSnapshots(run, own)).map((each) => ({ ...each, isLocal: isLocal(each) }));
  const groups = byInstance(all, instance);
  const [first, second] = groups;
  const isOfOther = first && instance !== undefined && beganEmpty(instance) && first[0].instance !== instance;
  if (second || isOfOther) {
    const lines = choiceLines(groups, ({ source }) => `\`bootstrap recover --from ${shellQuoted(source)}\``);
    const what = second ? 'there are snapshots of several clusters' : 'there are only snapshots of an earlier cluster';
    throw new BootstrapError('refused', `${what} with this cluster directory; nothing was changed`, {
      hint: ['choose the newest snapshot of the right one:', ...lines].join('\n  '),
    });
  }
  const found = await firstUsable(run, own, first ?? []);
  if (found) return found;
  throw new BootstrapError(
    'refused',
    'no control-plane node has usable etcd data, and no usable snapshot was found; nothing was changed',
    {
      hint: '`bootstrap etcd snapshots` lists those in the cluster directory, on the nodes and in the bucket. If there is one elsewhere, run `bootstrap recover --from FILE`',
    },
  );
}

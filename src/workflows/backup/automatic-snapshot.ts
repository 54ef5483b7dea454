/**
 * The etcd snapshots that commands take automatically before a risky change. They are stored in the cluster directory
 * or on a node.
 */

import { existsSync, readdirSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { etcdRead } from '../../clients/etcd-client.ts';
import { rejectLosses } from '../../directory/losses.ts';
import { AUTOMATIC, FOLDER } from '../../directory/snapshot-files.ts';
import { AUTOMATIC_SNAPSHOTS } from '../../render/layout.ts';
import { etcdClientURL } from '../../render/view/common.ts';
import { clientOf } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import { removeFiles } from '../../util/atomic-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { withSlowHint } from '../../util/timeouts.ts';
import { clusterIdOf } from './bucket.ts';
import { type BackupOrigin, instanceOn, originText } from './instances.ts';
import {
  type ApiSnapshotInput,
  noteFile,
  reportsOverSsh,
  type SnapshotInput,
  saveSnapshot,
  snapshotFile,
  snapshotText,
  sourceOf,
  takenAt,
  timeInName,
} from './snapshot.ts';

export const KEPT_SNAPSHOTS = 5;

/** Where a node keeps a snapshot that is taken now. */
export const automaticSnapshotPath = (origin: BackupOrigin): string =>
  `${AUTOMATIC_SNAPSHOTS}/before-${originText(origin)}-${timeInName(Date.now())}.db`;

/**
 * Takes an etcd snapshot before a change that could damage the data, and keeps the newest five.
 * @throws LossError if that fails
 */
export const takeSnapshot = (run: Run, input: SnapshotInput | ApiSnapshotInput): Promise<void> =>
  takeFirstThatWorks(run, input, [() => saveInDirectory(run, input)]);

/**
 * Like `takeSnapshot`, for a pipeline, whose cluster directory may be deleted after the run. The snapshot is stored there only
 * if the user has created the snapshot folder. Otherwise, or if that fails, it is stored on a node.
 */
export function takeSnapshotInPipeline(run: Run, input: SnapshotInput): Promise<void> {
  const inDirectory = existsSync(join(input.workspace.dir, FOLDER)) ? [() => saveInDirectory(run, input)] : [];
  return takeFirstThatWorks(run, input, [...inDirectory, () => saveOnNode(run, input)]);
}

/** @param attempts tried in order; each returns the location of its snapshot */
async function takeFirstThatWorks(
  run: Run,
  { workspace, config }: SnapshotInput | ApiSnapshotInput,
  attempts: readonly (() => Promise<string>)[],
): Promise<void> {
  if (config.cluster.etcd.kind === 'external') return run.note('etcd is external: no snapshot is taken');

  const errors: BootstrapError[] = [];
  for (const attempt of attempts) {
    try {
      return run.note(`snapshot of etcd: ${await run.step('taking a snapshot of etcd', attempt)}`);
    } catch (error) {
      if (run.signal.aborted || !(error instanceof BootstrapError)) throw error;
      errors.push(error);
    }
  }

  const losses = errors.map(({ message, hint, timedOut }) => ({
    message: `no snapshot of the etcd data could be taken: ${message}`,
    hint: withSlowHint(timedOut, hint ?? 'correct this, and run the same command again'),
  }));
  rejectLosses(workspace, losses);
  for (const { message } of losses) run.warn(message);
}

async function saveInDirectory(run: Run, input: SnapshotInput | ApiSnapshotInput): Promise<string> {
  const file = snapshotFile(input, AUTOMATIC);
  const note = await saveSnapshot(run, input, file);

  const folder = dirname(file);
  const all = readdirSync(folder).filter(takenAt);
  // the new file is always kept, even if an earlier run with a wrong clock has left files that look newer
  const others = all.filter((name) => join(folder, name) !== file);
  const old = others.toSorted((a, b) => takenAt(b).localeCompare(takenAt(a))).slice(KEPT_SNAPSHOTS - 1);
  await removeFiles(old.flatMap((name) => [join(folder, name), noteFile(join(folder, name))]));
  return `${input.workspace.show(file)}, ${snapshotText(note)}`;
}

/** If the best member has no disk space for it, the next one is tried. */
async function saveOnNode(run: Run, input: SnapshotInput): Promise<string> {
  const { connections, rendered } = input;
  const path = automaticSnapshotPath({
    clusterId: clusterIdOf(rendered),
    instance: (await instanceOn(connections.controlPlane)) ?? '',
  });

  for (let reports = await reportsOverSsh(input); ;) {
    const source = sourceOf(reports);
    const machine = connections.controlPlane.find(({ name }) => name === source.node);
    if (!machine) throw new Error(`${source.node} is not connected`);

    try {
      // a linearizable read: afterwards the member has all writes that were confirmed before
      if (source.serves) await etcdRead(await clientOf(connections, source.node).etcdClient(), { signal: run.signal });
      const [url = ''] = etcdClientURL(machine.node, machine.node).split(',');
      await machine.agent.keepSnapshot(url, path, KEPT_SNAPSHOTS);
      return `${source.node}:${path}`;
    } catch (error) {
      reports = reports.filter((each) => each !== source && each.serves);
      if (run.signal.aborted || !reports.length) throw error;
    }
  }
}

/**
 * Fetches and checks the data that `recover` restores, and describes the alternatives to the user. It combines
 * candidates.ts, which reads all data, with choose-data.ts, which compares it.
 */

import { resolve } from 'node:path';
import type { RenderedCluster } from '../../directory/cluster-directory.ts';
import { rejectLosses } from '../../directory/losses.ts';
import { snapshotsIn } from '../../directory/snapshot-files.ts';
import { isIntact, readDataOf, withHashes } from '../../health/etcd/data/compare.ts';
import type { Run } from '../../session/run.ts';
import type { ConnectedCluster } from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { nothingChanged } from '../../util/changed.ts';
import { BootstrapError, replaceHint } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { count, listed, timeInWords } from '../../util/text.ts';
import { isS3Url } from '../backup/bucket.ts';
import { type CheckedSnapshot, checkSnapshot, noteOf } from '../backup/check-snapshot.ts';
import { fetchSnapshot } from '../backup/fetch-snapshot.ts';
import { choiceLines, type Instance } from '../backup/instances.ts';
import { originOf } from '../backup/snapshot.ts';
import { type ReadCandidate, withSnapshots } from './candidates.ts';
import { type Candidate, type Choice, chooseData, isDenied, membersNewerThan, newestFirst } from './choose-data.ts';
import { findLostNodes, intactIn } from './lost-nodes.ts';

/** The data that `recover` restores, as a snapshot that has passed the checks. */
export interface Selected {
  readonly checked: CheckedSnapshot;
  /** As for `--from`. */
  readonly source: string;
  /** A line for each of the other candidates. */
  readonly others: readonly string[];
  /** The Nodes that only newer candidates have. */
  readonly lostNodes: readonly string[];
}

/** The input for selecting data. `members` are the databases of the etcd members, which were already read. */
export interface Selecting {
  readonly opened: ConnectedCluster;
  readonly members: readonly ReadCandidate[];
  /** The cluster that has run on the nodes (../backup/instances.ts); undefined if they are new or were reinstalled. */
  readonly instance: Instance | undefined;
  /** Gets the files that are added to the cluster directory. */
  readonly fetched: Set<string>;
}

/**
 * Copies a snapshot to the cluster directory if it is elsewhere, and checks it.
 * @param source as in `etcd snapshots`
 */
export async function fetchChecked(run: Run, cluster: RenderedCluster, source: string, fetched?: Set<string>) {
  const existingFiles = [resolve(source), ...snapshotsIn(cluster.workspace.dir)];
  const file = await fetchSnapshot(run, cluster, source);
  if (!existingFiles.includes(file)) fetched?.add(file);
  return checkSnapshot(run, cluster, file, cluster.workspace.show(file));
}

/**
 * The newest intact data.
 * @throws BootstrapError `refused` if there is none, or the user must choose
 */
export async function selectNewest(run: Run, selecting: Selecting): Promise<Selected> {
  const { opened, members, instance, fetched } = selecting;
  const candidates = await withSnapshots(run, opened, members, instance, fetched);
  let choice = chooseData(candidates, instance);
  if (choice.kind === 'unreadable' && choice.best) {
    const { unread, best } = choice;
    const hint = `fix that, and run this command again; or choose the data yourself: ${optionLine(best)}`;
    const messageOf = (each: Candidate) =>
      `the newest etcd data may be in a place that cannot be read: ${candidateLine(each)}`;
    // throws, unless the user has accepted the loss of data. In that case, choose again without the unreadable places
    rejectLosses(
      opened.workspace,
      unread.map((each) => ({ message: messageOf(each), hint })),
    );
    choice = chooseData(
      candidates.filter((each) => !unread.includes(each)),
      instance,
    );
  }
  if (choice.kind !== 'chosen') throw noChoiceError(choice, candidates);

  const { best } = choice;
  for (const { source, member, data } of candidates)
    if (member === undefined && data.kind === 'damaged') run.warn(`${source} is skipped: ${data.why}`);
  warnOfBucket(run, best, candidates);

  const checked = await fetchChecked(run, opened, best.source, fetched).catch((error: unknown) => {
    const next = newestFirst(candidates).find((each) => each !== best);
    if (run.signal.aborted || !(error instanceof BootstrapError) || !next) throw error;

    const alternative = `to go on without ${best.source}: ${optionLine(next)}`;
    throw replaceHint(error, error.hint ? `${error.hint}\n  ${alternative}` : alternative);
  });
  if (checked.contents.revision < best.data.revision)
    throw new BootstrapError('refused', `${best.source} has changed since it was read`, {
      hint: 'run this command again',
    });

  const lostNodes = findLostNodes(checked.contents, intactIn(candidates));
  return { checked, source: best.source, others: otherLines(candidates, best.source), lostNodes };
}

/** Warns if the bucket cannot be read, or if one of its snapshots is preferred to the intact data of a member. */
export function warnOfBucket(run: Run, best: Candidate, candidates: readonly Candidate[]): void {
  const denied = candidates.find(isDenied);
  if (denied) run.warn('the bucket cannot be read, and may have newer data', candidateLine(denied));

  const member = newestFirst(candidates).find((each) => each.member !== undefined);
  if (!member || !isS3Url(best.source)) return;

  run.warn(
    `a snapshot from the bucket is preferred to the intact data of ${member.member}, because it has a higher revision`,
    `snapshots are not signed, so anyone who can write to the bucket can forge one. To use the member's data: ${optionLine(member)}`,
  );
}

/**
 * The data that the user has named.
 * @param sound nodes whose member is neither damaged nor disputed
 * @returns only `newer` if `source` is a snapshot, and some of these nodes have newer data
 */
export async function selectNamed(
  run: Run,
  { opened, members, instance, fetched }: Selecting,
  source: string,
  sound: readonly string[],
): Promise<Selected | { readonly newer: readonly string[] }> {
  const checked = await fetchChecked(run, opened, source, fetched);
  const { file, snapshot, contents } = checked;
  const origin = originOf(file, noteOf(opened.workspace.dir, file, snapshot.sha256));
  // reinstalled machines do not know their instance, so their members have ''. The snapshot gets the same, to be compared with them
  const namedInstance = instance === undefined ? '' : (origin?.instance ?? instance);
  const namedCandidate: ReadCandidate = { source, instance: namedInstance, data: readDataOf(contents) };

  const isMember = members.some((each) => each.source === source);
  const [named, ...others] = withHashes([namedCandidate, ...members]);
  const newer = !isMember && named && isIntact(named) ? membersNewerThan(named, others, sound) : [];
  if (newer.length) return { newer };

  // without an intact member, only later snapshots show which Nodes have joined since
  const known = others.some(isIntact) ? others : await withSnapshots(run, opened, members, instance, fetched);
  return { checked, source, others: otherLines(others, source), lostNodes: findLostNodes(contents, intactIn(known)) };
}

/** `revision 122, last written 3 hours ago`, or why it cannot be used. */
function dataText({ data }: Candidate): string {
  if (data.kind === 'damaged') return `damaged: ${data.why}`;
  if (data.kind === 'unreadable') return `cannot be read: ${data.why}`;

  const age = data.time === undefined ? '' : `, last written ${timeInWords(Date.now() - data.time)} ago`;
  return `revision ${data.revision}${age}`;
}

const wasRead = ({ data }: Candidate): boolean => data.kind !== 'unreadable' || !data.isSkipped;

/** A place that could not be listed has no source. */
const candidateLine = (each: Candidate): string =>
  each.source || each.data.kind === 'intact' ? `${each.source}: ${dataText(each)}` : each.data.why;

function otherLines(candidates: readonly Candidate[], chosen: string): readonly string[] {
  const accepted: readonly Candidate[] = newestFirst(candidates);
  const others = candidates.filter(({ source }) => source !== chosen);
  const remark = (each: Candidate) =>
    isIntact(each) && !accepted.includes(each) ? '; differs from the majority, or was replaced by a restore' : '';
  const lines = others.filter(wasRead).map((each) => candidateLine(each) + remark(each));

  const more = others.length - lines.length;
  if (more)
    lines.push(`${count(more, 'more snapshot')}, older or of other clusters (${suggest('bootstrap etcd snapshots')})`);
  return lines;
}

const command = ({ source }: Pick<Candidate, 'source'>) => suggest(`bootstrap recover --from ${shellQuoted(source)}`);

const optionLine = (each: Candidate): string => `${command(each)} (${dataText(each)})`;

const refused = (lines: readonly string[], ...hint: readonly string[]) =>
  new BootstrapError('refused', lines.join('\n  '), { hint: hint.join('\n  ') });

function noChoiceError(choice: Exclude<Choice, { kind: 'chosen' }>, candidates: readonly Candidate[]): BootstrapError {
  switch (choice.kind) {
    case 'unreadable':
      return refused(
        [
          `the newest etcd data may be in a place that cannot be read; ${nothingChanged()}`,
          ...choice.unread.map(candidateLine),
        ],
        'fix that, and run this command again. To go on without that data:',
        `${suggest('bootstrap recover --from FILE')}, with a snapshot from elsewhere`,
      );
    case 'disputed':
      return refused(
        [
          `${listed(
            choice.options.map(({ member, source }) => member ?? source),
            5,
          )} have different data, and no majority shows which is right; ${nothingChanged()}`,
        ],
        `choose the data to continue with; ${suggest('bootstrap etcd snapshots')} lists more:`,
        ...choice.options.map(optionLine),
      );
    case 'clusters': {
      const what =
        choice.clusters.length > 1 ? 'snapshots of several clusters' : 'only snapshots of an earlier cluster';
      return refused(
        [`there are ${what} with this cluster directory; ${nothingChanged()}`],
        'choose the newest snapshot of the right one:',
        ...choiceLines(choice.clusters, command),
        ...candidates.filter((each) => each.member !== undefined && isIntact(each)).map(optionLine),
      );
    }
    default:
      return refused(
        [
          `no control-plane node has usable etcd data, and no usable snapshot was found; ${nothingChanged()}`,
          ...candidates.filter(wasRead).map(candidateLine),
        ],
        `${suggest('bootstrap etcd snapshots')} lists those in the cluster directory, on the nodes and in the bucket. If there is one elsewhere, run ${suggest('bootstrap recover --from FILE')}`,
      );
  }
}

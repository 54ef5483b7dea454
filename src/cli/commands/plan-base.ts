import { existsSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import { allNodes } from '../../config/cluster.ts';
import { realPath } from '../../config/read/allowed-paths.ts';
import { canonicalHost, formatHostPort } from '../../kubernetes/values/addresses.ts';
import { apiPlace, hasApi } from '../../render/view/common.ts';
import { rejectAll } from '../../rules/reject-changes.ts';
import { BootstrapError, type Diagnostic, EXIT_STATUS, warning } from '../../util/errors.ts';
import { convertFileError } from '../../util/file-error.ts';
import { workTreeRoot } from '../../util/git.ts';
import { removeRunDirsNow, terminateProgramsNow } from '../../util/run-program.ts';
import { shownPath } from '../../util/shown-path.ts';
import { compareTexts, count, groupByKey, listed } from '../../util/text.ts';
import type { Review } from '../../workflows/review/review.ts';
import { type Entry, openRevision, type Revision } from '../../workflows/review/revision.ts';
import { reviewWithoutSecrets } from '../../workflows/review/without-secrets.ts';
import type { CommonOptions } from '../command-parts.ts';
import type { PLAN_OPTIONS } from '../definitions/change.ts';
import { expandPattern, nameMatcher, warnOfSkippedClusters } from '../dir-patterns.ts';
import { clusterTable, worstStatus } from '../each-cluster.ts';
import { type Io, onSignal, processIo } from '../io.ts';
import type { Parsed } from '../option-table.ts';
import { errorData, reportDiagnostics, reportError, withoutFences, wrap } from '../output/format.ts';
import { hasChanges, reviewData, reviewSections, reviewSummary } from '../output/review-text.ts';
import { workspaceFor } from '../workspace.ts';

/**
 * `plan --base` compares the cluster directory with a git revision, for example to review a pull request. src/workflows/review does the
 * comparison.
 */

type BaseOptions = CommonOptions & Partial<Pick<Parsed<typeof PLAN_OPTIONS>, 'node' | 'prune' | 'bundle'>>;

/** Opens the revision in the repository of a directory. */
type RevisionOf = (dir: string) => Promise<Revision>;

/** `plan --base`. Returns 2 if there are changes. */
export async function planBase(base: string, options: BaseOptions): Promise<number> {
  const io = processIo(options);
  const { review, revision } = await withRevisions(base, io, (revisionOf) => reviewDirectory(revisionOf, options));
  reportDiagnostics(review.warnings, io);

  const sections = sectionsOf(review, io, options);
  const rejected = rejectedIn(review);
  if (rejected.length && sections.length && !io.isData) io.out(withoutFences(sections.join('\n\n')));
  rejectAll(rejected);

  const summary = wrap(
    reviewSummary(review, base, { prunes: options.prune === true, isBrief: false }),
    io.columns,
  ).join('\n');
  io.result(reviewData(review, revision), () => withSummary(sections, summary));
  return hasChanges(review) ? EXIT_STATUS.difference : 0;
}

/**
 * `plan --base` for several clusters. They share one process, because they share most of their files and one git process.
 * @param given directories and patterns, which also match clusters that only the revision has
 */
export async function planBaseForEach(base: string, given: readonly string[], options: BaseOptions): Promise<number> {
  const io = processIo({ ...options, dir: '.' });
  const outcomes = await withRevisions(base, io, async (revisionOf) => {
    const dirs = await findClusters(given, revisionOf);
    warnOfSkippedClusters(given, dirs, io);

    const all: Outcome[] = [];
    for (const dir of dirs) {
      io.progress(`${all.length} of ${count(dirs.length, 'cluster')}`);
      const file = options.file?.replaceAll('{dir}', () => dir);
      all.push(await outcomeOf(dir, revisionOf, { ...options, dir, file }));
    }
    return all;
  });

  reportDiagnostics(warnOfSharedMachines(outcomes), io);
  const details = detailsOf(outcomes, io, options);
  const clusters = outcomes.map(({ dir, exitStatus, data }) => ({ dir, exitStatus, ...data }));
  io.result({ clusters }, () => withSummary(details, clusterTable(outcomes, io)));
  return worstStatus(outcomes.map(({ exitStatus }) => exitStatus));
}

/** A text with more characters may be cut off, for example in the comment of a pull request. */
const LONG_TEXT = 20_000;

/** Puts the summary after the details. A long text also begins with it, in case its end is cut off. */
function withSummary(details: readonly string[], summary: string): string {
  const text = [...details, summary].join('\n\n');
  return withoutFences(text.length > LONG_TEXT ? `${summary}\n\n${text}` : text);
}

type Outcome = Awaited<ReturnType<typeof outcomeOf>>;

/** An edit of a shared profile often has the same effect on many clusters: equal texts are printed once, and so are equal diffs. */
function detailsOf(outcomes: readonly Outcome[], io: Io, options: BaseOptions): readonly string[] {
  const reviewed = outcomes.flatMap(({ dir, review }) => (review ? [{ dir, review }] : []));
  const groups = groupByKey(reviewed.map((each) => [sectionsOf(each.review, io, options).join('\n\n'), each]));

  // diff → the place where it was first printed, to which later occurrences refer
  const shownDiffs = new Map<string, string>();
  const details: string[] = [];
  for (const [ownText, [first, ...others]] of groups) {
    if (!ownText || !first) continue;
    // `sectionsOf` adds its diffs to this copy; the new ones then get the name of their cluster
    const shown = new Map(shownDiffs);
    const text = sectionsOf(first.review, io, options, shown).join('\n\n');
    for (const [diff, place] of shown) if (!shownDiffs.has(diff)) shownDiffs.set(diff, `${place} of ${first.dir}`);

    const dirs = [first, ...others].map(({ dir }) => dir);
    details.push(`${io.color.bold(`== ${dirs.join(', ')}`)}\n${text}`);
  }
  return details;
}

/** Warns of clusters with the same endpoint and a common address. Addresses alone can repeat in separate networks. */
function warnOfSharedMachines(outcomes: readonly Outcome[]): readonly Diagnostic[] {
  const places = outcomes.flatMap(({ dir, review }) => {
    if (!review || review.state === 'deleted' || !hasApi(review.cluster)) return [];
    const { host, port } = apiPlace(review.cluster);
    const endpoint = formatHostPort({ host: canonicalHost(host), port });
    const addresses = new Set(allNodes(review.cluster).flatMap((node) => node.addresses));
    return [...addresses].map((address) => [`${endpoint} ${address}`, { dir, endpoint, address }] as const);
  });

  const shared = [...groupByKey(places).values()].flatMap(([first, ...others]) => {
    if (!first || !others.length) return [];
    const dirs = listed([first, ...others].map(({ dir }) => dir));
    return [[`${dirs} have the same endpoint, ${first.endpoint}`, first.address] as const];
  });
  const hint = 'unless they are in separate networks, give each cluster its own machines and endpoint';
  return [...groupByKey(shared)].map(([text, addresses]) =>
    warning(`${text}, and the same addresses: ${listed(addresses)}`, hint),
  );
}

/** Reviews one of several clusters, and prints its warnings and errors below its name. An error does not stop the others. */
async function outcomeOf(dir: string, revisionOf: RevisionOf, options: BaseOptions) {
  const io = processIo(options);
  const messages: string[] = [];
  const collecting = { ...processIo({ ...options, dir }), err: (text: string) => void messages.push(text) };

  let reviewed: Review | undefined;
  try {
    const { review, revision } = await reviewDirectory(revisionOf, options);
    reportDiagnostics(review.warnings, collecting);
    reviewed = review;
    rejectAll(rejectedIn(review));

    const result = reviewData(review, revision);
    const text = reviewSummary(review, revision.name, { prunes: options.prune === true, isBrief: true });
    return { dir, review, text, exitStatus: result.changes ? EXIT_STATUS.difference : 0, data: { result } };
  } catch (thrown) {
    const error = convertFileError(thrown);
    if (!(error instanceof BootstrapError)) throw error;
    reportError(error, collecting);
    const text = `error: ${error.message}`;
    return { dir, review: reviewed, text, exitStatus: EXIT_STATUS[error.code], data: { error: errorData(error) } };
  } finally {
    io.progress('');
    if (messages.length) io.err(`${io.color.bold(dir)}\n${messages.join('\n').replaceAll(/^(?=.)/gm, '  ')}`);
  }
}

/** The changes that `apply` would reject. Only a cluster that exists on both sides has any. */
const rejectedIn = (review: Review) => (review.state === 'compared' ? review.rejected : []);

function sectionsOf(
  review: Review,
  { columns, color, verbose, quiet }: Io,
  { prune = false }: BaseOptions,
  shownDiffs?: Map<string, string>,
) {
  return quiet ? [] : reviewSections(review, { columns, color, verbose, prunes: prune }, shownDiffs);
}

async function reviewDirectory(revisionOf: RevisionOf, options: BaseOptions) {
  // git knows a directory only by its real path
  const dir = realPath(resolve(options.dir ?? '.'));
  const file =
    options.file === undefined ? undefined : join(realPath(resolve(dirname(options.file))), basename(options.file));
  const revision = await revisionOf(dir);
  const workspace = workspaceFor({ ...options, dir, file });

  const openWorkspace = (paths: { dir: string; file: string }) =>
    workspaceFor({ ...paths, trustClusterFile: workspace.trusted });
  return { revision, review: await reviewWithoutSecrets(revision, workspace, { ...options, openWorkspace }) };
}

/**
 * Runs `work` with a function that opens the revision `base`, once for each repository. Ends the git processes afterwards, and
 * removes the copy of the revision if the user interrupts.
 */
async function withRevisions<T>(base: string, io: Io, work: (revisionOf: RevisionOf) => Promise<T>): Promise<T> {
  const signalHandlers = onSignal((status) => {
    removeRunDirsNow();
    terminateProgramsNow();
    io.progress('');
    process.exit(status);
  });

  const revisions = new Map<string, Promise<Revision>>();
  try {
    return await work((dir) =>
      revisions.getOrInsertComputed(workTreeRoot(dir) ?? dir, () => openRevision(base, dir, shownPath, process.cwd())),
    );
  } finally {
    signalHandlers[Symbol.dispose]();
    for (const opened of await Promise.allSettled(revisions.values()))
      if (opened.status === 'fulfilled') opened.value.close();
  }
}

/** The directories that have a cluster file in the working tree or in the revision. */
async function findClusters(given: readonly string[], revisionOf: RevisionOf): Promise<readonly string[]> {
  const entryAt = async (path: string) => {
    const real = realPath(resolve(path));
    return workTreeRoot(real) === undefined ? undefined : (await (await revisionOf(real)).find(real))?.entry;
  };

  const dirs = new Set<string>();
  for (const pattern of given.map((each) => each.replace(/(?<=.)\/+$/, ''))) {
    const matches = new Set([...expandPattern(pattern), ...(await expandInRevision(pattern, entryAt))]);
    if (!matches.size) throw new BootstrapError('usage', `--dir ${pattern}: directory not found`);

    for (const dir of [...matches].sort(compareTexts)) {
      const file = join(dir, 'cluster.yaml');
      if (existsSync(file) || (await entryAt(file))?.kind === 'file') dirs.add(dir);
    }
  }
  if (!dirs.size) throw new BootstrapError('usage', `--dir ${given.join(' ')}: no directory contains a cluster.yaml`);
  return [...dirs];
}

type EntryAt = (path: string) => Promise<Entry | undefined>;

/** The directories in the git revision that match a pattern, which is expanded one path segment at a time. */
async function expandInRevision(pattern: string, entryAt: EntryAt): Promise<readonly string[]> {
  // each path ends with a slash
  let found = [''];
  for (const part of pattern.split('/')) {
    const children = found.map(async (parent) => {
      if (!/[*?]/.test(part)) return [`${parent}${part}/`];
      const entry = await entryAt(parent || '.');
      const names = entry?.kind === 'directory' ? [...(await entry.list()).keys()] : [];
      return names.filter(nameMatcher(part)).map((name) => `${parent}${name}/`);
    });
    found = (await Promise.all(children)).flat();
  }

  const paths = found.map((path) => path.slice(0, -1));
  const entries = await Promise.all(paths.map(entryAt));
  return paths.filter((_, i) => entries[i]?.kind === 'directory');
}

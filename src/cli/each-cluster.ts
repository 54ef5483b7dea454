import { basename } from 'node:path';
import type { Command } from 'commander';
import type { planData } from '../rollout/plan/plan-data.ts';
import { mapConcurrent } from '../util/concurrency.ts';
import { BootstrapError, EXIT_STATUS } from '../util/errors.ts';
import { MEBIBYTE, runProgram } from '../util/run-program.ts';
import { count, listed, oneLine } from '../util/text.ts';
import type { CommonOptions } from './command-parts.ts';
import { clusterDirs, warnOfSkippedClusters } from './dir-patterns.ts';
import { ownProgram } from './entry/started-as.ts';
import { type Data, type Io, processIo } from './io.ts';
import { table } from './output/format.ts';
import { withRun } from './run.ts';

/** Runs a command for several clusters if `--dir` is repeated or is a pattern, and summarizes the results. */

/** Clusters that are processed in parallel. Each is a process that needs about 100 MiB. */
const MAX_PARALLEL = 8;

/** Options with a file that only one cluster can use. */
const PER_CLUSTER_FILE_OPTIONS = ['file', 'kubeconfig', 'out', 'prometheus'] as const;

type SharedOptions = CommonOptions & { readonly base?: string | undefined } & {
  readonly [key in (typeof PER_CLUSTER_FILE_OPTIONS)[number]]?: string | undefined;
};

/** What a command found out about one cluster. */
interface Outcome {
  readonly dir: string;
  readonly exitStatus: number;
  readonly stdout: string;
  readonly stderr: string;
}

/**
 * Runs a command for several cluster directories, each in its own process, so that no cluster affects the others.
 * @param name the full name of the command, such as `bootstrap certs list`
 * @param given directories, and patterns such as `clusters/*`
 * @returns the highest exit status of a command that failed, otherwise 2 if there are differences or problems, otherwise 0
 */
export async function runForEach(
  command: Command,
  name: string,
  given: readonly string[],
  options: SharedOptions,
): Promise<number> {
  // `plan --base` needs no keys or machines, and reviews all clusters in this process
  if (options.base !== undefined) {
    rejectOptionsForOneCluster(command, options);
    return (await import('./commands/plan-base.ts')).planBaseForEach(options.base, given, options);
  }

  const io = processIo({ ...options, dir: '.' });
  // `pki encrypt` also works in a directory that has no cluster file
  const dirs = clusterDirs(given, name === 'bootstrap pki encrypt' ? ['cluster.yaml', 'pki'] : ['cluster.yaml']);
  rejectOptionsForOneCluster(command, options);
  warnOfSkippedClusters(given, dirs, io);

  // with --verbose, the text of each cluster is shown; otherwise the processes print JSON, which is summarized
  const showsFullText = io.verbose && !io.isData;
  const commonArgs = [...name.split(' ').slice(1), ...givenOptions(command), showsFullText ? '--verbose' : '--quiet'];
  const format = showsFullText ? 'text' : 'json';
  const outcomes = await withRun(io, { command: name }, (run) => {
    let done = 0;
    return mapConcurrent(
      dirs,
      async (dir): Promise<Outcome> => {
        const args = commonArgs.map((word) => word.replaceAll('{dir}', () => dir));
        const [program, ...script] = ownProgram();
        const argv = [program, ...process.execArgv, ...script, ...args, `--output=${format}`, `--dir=${dir}`];
        const ran = await runProgram(argv, { opensKeys: true, signal: run.signal, maxBytes: 64 * MEBIBYTE });
        if (run.signal.aborted) throw new BootstrapError('failed', 'interrupted');
        done += 1;
        run.waiting(`${done} of ${count(dirs.length, 'cluster')}`);

        const stdout = ran.stdout.toString().trimEnd();
        const stderr = ran.stderr.toString().trimEnd();
        return { dir, exitStatus: ran.status ?? EXIT_STATUS.failed, stdout, stderr };
      },
      MAX_PARALLEL,
    );
  });

  io.progress('');
  for (const { dir, stderr } of outcomes)
    if (stderr) io.err(`${io.color.bold(dir)}\n${stderr.replaceAll(/^(?=.)/gm, '  ')}`);
  if (showsFullText) io.out(outcomes.map(({ dir, stdout }) => `${io.color.bold(dir)}\n${stdout}`).join('\n\n'));
  else showAll(io, name, outcomes);

  return worstStatus(outcomes.map(({ exitStatus }) => exitStatus));
}

/** A failure takes precedence over differences, although its status can be lower (1 and 2). */
export function worstStatus(statuses: readonly number[]): number {
  const failures = statuses.filter((status) => status === EXIT_STATUS.failed || status > EXIT_STATUS.difference);
  return failures.length ? Math.max(...failures) : Math.max(...statuses);
}

function rejectOptionsForOneCluster(command: Command, options: SharedOptions): void {
  if (command.args.length)
    throw new BootstrapError(
      'usage',
      `${listed(command.args)}: files belong to one cluster, but --dir selects several`,
      {
        hint: 'select one directory, or leave the files out',
      },
    );
  if (['junit', 'sarif', 'prometheus'].includes(options.output ?? ''))
    throw new BootstrapError('usage', `-o ${options.output} describes only one cluster`, {
      hint: 'use -o json, or run the command for each directory',
    });

  for (const option of PER_CLUSTER_FILE_OPTIONS) {
    const file = options[option];
    if (file === undefined || file.includes('{dir}')) continue;
    throw new BootstrapError('usage', `--${option} ${file}: each cluster needs its own file`, {
      hint: `{dir} is replaced by the cluster directory: --${option} '{dir}/${basename(file)}'`,
    });
  }
}

/** Prints a table with one line for each cluster, or the complete results as data. */
function showAll(io: Io, name: string, outcomes: readonly Outcome[]): void {
  const clusters = outcomes.map(({ dir, exitStatus, stdout }) => ({
    dir,
    exitStatus,
    ...resultIn(stdout, exitStatus),
  }));

  const summary = SUMMARIES[name as keyof Results];
  const rows = clusters.map(({ dir, exitStatus, result, error }) => ({
    dir,
    exitStatus,
    text: error ? `error: ${error.message}` : summary(result as never),
  }));
  io.result({ clusters }, () => clusterTable(rows, io));
}

interface ClusterRow extends Pick<Outcome, 'dir' | 'exitStatus'> {
  readonly text: string;
}

export function clusterTable(rows: readonly ClusterRow[], { color }: Io): string {
  // only the first line of an error fits into the table; the complete message was printed to stderr
  const cells = rows.map(({ dir, text }) => [dir, oneLine(text.replace(/\n.*/s, ''))]);
  const paint = (cell: string, column: number, row: number) => {
    // row 0 is the header
    const status = rows[row - 1]?.exitStatus ?? 0;
    if (column === 0 || status === 0) return cell;
    return status === EXIT_STATUS.difference ? color.yellow(cell) : color.red(cell);
  };
  return table(['CLUSTER', 'RESULT'], cells, paint);
}

interface Result {
  readonly result?: Data;
  readonly error?: { readonly code: string; readonly message: string };
}

/** Parses the JSON that the process of one cluster has printed: its result, or its error. */
function resultIn(stdout: string, exitStatus: number): Result {
  try {
    const found = JSON.parse(stdout);
    return found.error ? found : { result: found };
  } catch {
    return { error: { code: 'failed', message: `the command ended with exit status ${exitStatus}` } };
  }
}

/** The parts of the results (`-o json`) that the table shows. */
interface Results {
  readonly 'bootstrap status': {
    readonly problems: readonly { readonly node: string | null; readonly what: string }[];
  };
  readonly 'bootstrap plan': ReturnType<typeof planData>;
  readonly 'bootstrap audit': { readonly checks: readonly { readonly id: string; readonly verdict: string }[] };
  readonly 'bootstrap certs list': {
    readonly certificates: readonly { readonly name: string; readonly daysLeft: number | null }[];
  };
  readonly 'bootstrap certs check': {
    readonly certificates: readonly unknown[];
    readonly ok: boolean;
    readonly undelivered: readonly { readonly state: string }[];
  };
  readonly 'bootstrap config validate': {
    readonly valid: boolean;
    readonly faults: readonly { readonly severity: string; readonly path?: string; readonly message: string }[];
  };
  readonly 'bootstrap pki encrypt': { readonly files: readonly string[]; readonly hasKeys: boolean };
  readonly 'bootstrap render': { readonly [key in 'certificates' | 'files' | 'kubeconfigs']: readonly unknown[] };
}

function summarizePlan({ changes, outdated, nodes, objects }: Results['bootstrap plan']): string {
  if (outdated) return 'this cluster directory is out of date';
  if (!changes) return 'no changes';

  const changed = nodes.filter((node) => node.changes);
  const restarts = changed.flatMap(({ kubelet, pods }) => {
    const restarted = pods.filter(({ kind }) => kind === 'restart').map(({ pod }) => pod);
    return kubelet.action === 'none' ? restarted : ['kubelet', ...restarted];
  });

  const where = changed.length ? listed(changed.map(({ node }) => node)) : 'no node';
  const parts = [`changes on ${where}`];
  if (restarts.length) parts.push(`restarts ${listed([...new Set(restarts)], 9)}`);
  if (objects?.length) parts.push(count(objects.length, 'API object'));
  return parts.join('; ');
}

/** For each command, turns the result of one cluster into its line in the table. */
const SUMMARIES: { readonly [name in keyof Results]: (found: Results[name]) => string } = {
  'bootstrap status': ({ problems: [first, ...more] }) => {
    if (!first) return 'no problems';
    const text = first.node ? `${first.node}: ${first.what}` : first.what;
    return more.length ? `${text}; ${count(more.length, 'more problem')}` : text;
  },
  'bootstrap plan': summarizePlan,
  'bootstrap audit': ({ checks }) => {
    const failed = checks.filter(({ verdict }) => verdict === 'fail').map(({ id }) => id);
    return failed.length ? `${count(failed.length, 'check')} failed: ${listed(failed, 6)}` : 'no check failed';
  },
  'bootstrap certs list': ({ certificates }) => {
    const [first] = certificates
      .flatMap(({ name, daysLeft }) => (daysLeft === null ? [] : [{ name, daysLeft }]))
      .sort((a, b) => a.daysLeft - b.daysLeft);
    if (!first) return 'no certificates';
    if (first.daysLeft < 0) return `${first.name} has expired`;
    return `${first.name} expires first, in ${count(first.daysLeft, 'day')}`;
  },
  'bootstrap certs check': ({ certificates: { length }, ok, undelivered }) => {
    if (length) return `${count(length, 'certificate')} to renew or repair`;
    if (undelivered.some(({ state }) => state !== 'ok')) return 'renewed certificates must be delivered';
    return ok ? 'no certificate expires soon' : 'not all nodes could be checked';
  },
  'bootstrap config validate': ({ valid, faults }) => {
    if (valid) return faults.length ? `valid, with ${count(faults.length, 'warning')}` : 'valid';
    const errors = faults.filter(({ severity }) => severity === 'error');
    return [count(errors.length, 'error'), errors[0]?.path, errors[0]?.message].filter(Boolean).join(': ');
  },
  'bootstrap pki encrypt': ({ files, hasKeys }) => {
    if (files.length) return `${count(files.length, 'file')} encrypted`;
    return hasKeys ? 'all keys are encrypted' : 'no keys yet; new keys will be encrypted';
  },
  'bootstrap render': ({ certificates, files, kubeconfigs }) => {
    const issued = certificates.length ? `${count(certificates.length, 'certificate')} issued; ` : '';
    const changed = files.length + kubeconfigs.length;
    return issued || changed ? `${issued}${count(changed, 'file')} changed` : 'no changes';
  },
};

/** The options on the command line, without those that are set for each cluster. */
function givenOptions(command: Command): readonly string[] {
  const own = command.options.flatMap((option) => {
    const name = option.attributeName();
    if (command.getOptionValueSource(name) !== 'cli' || /^(?:dir|output|quiet|verbose)$/.test(name)) return [];
    const values: readonly unknown[] = [command.getOptionValue(name)].flat();
    return values.map((value) => (typeof value === 'boolean' ? `${option.long}` : `${option.long}=${value}`));
  });
  return command.parent ? [...givenOptions(command.parent), ...own] : own;
}

import { hostname } from 'node:os';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import { type NodeSelection, selectNodes } from '../../directory/select-nodes.ts';
import type { Workspace } from '../../directory/workspace.ts';
import type { Renewal } from '../../pki/checks/assess.ts';
import { rolloutTimes } from '../../session/rollout-times.ts';
import type { Run } from '../../session/run.ts';
import { plainText } from '../../util/advice.ts';
import { BootstrapError, EXIT_STATUS, errorTextOn, isTimeout } from '../../util/errors.ts';
import type { ApplyRequest } from '../../workflows/apply/run-tasks.ts';
import type { PhaseListBuilder } from '../../workflows/apply/task.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { APPLY_OPTIONS } from '../definitions/change.ts';
import type { Io } from '../io.ts';
import type { Parsed } from '../option-table.ts';
import { declined, printable, reportError } from '../output/format.ts';
import { planText } from '../output/plan-text.ts';
import { isNews } from '../output/repeats.ts';
import { withRun } from '../run.ts';
import type { DRY_RUN, NODES, ROLLOUT } from '../shared-options.ts';
import type { OpenedCluster } from '../workspace.ts';

/**
 * Connects the terminal to the workflows that change machines: it turns options into their request, shows their plans, and asks for
 * confirmation.
 */

/**
 * The request for a workflow that changes machines: nodes, timeouts, and functions that show the plan and ask the user.
 * @throws BootstrapError `usage` if changing this machine needs confirmation and there is no terminal
 */
export function rolloutRequest(
  { io, workspace, config, cluster }: OpenedCluster,
  options: RolloutOptions,
): ApplyRequest & NodeSelection {
  const selection = selectNodes(cluster, options.node);
  const consent = options.namesThisMachine
    ? { yes: options.yes }
    : consentFor(workspace, cluster, selection.chosen, options.yes);
  if (!options.dryRun) rejectWithoutTerminal(io, consent);

  return {
    workspace,
    config,
    ...selection,
    times: rolloutTimes(options),
    show: (plan, unreached) => {
      if (!options.quiet) io.note(planText(plan, { ...io, isApplying: true }));
      warnAboutSkipped(io, unreached);
    },
    confirm: () => confirm(io, 'Continue?', consent),
  };
}

/**
 * Runs a workflow that changes the nodes, or only checks them.
 * @param command shown to others while it holds the locks
 * @param readOnly the workflow does not change the cluster directory, so it needs no lock there
 */
export function withRollout<T>(
  { io, workspace }: OpenedCluster,
  command: string,
  readOnly: boolean,
  work: (run: Run) => Promise<T>,
): Promise<T> {
  const saying = 'stopping; press Ctrl-C again to exit immediately';
  return withRun(io, { command, locked: readOnly ? undefined : workspace, saying }, work);
}

/** Options of commands that change running control-plane nodes. */
export type RolloutOptions = OptionsOf<typeof ROLLOUT & typeof NODES & typeof DRY_RUN> & {
  /** Not an option: the user has named this machine in the command, so changing it needs no confirmation. */
  readonly namesThisMachine?: boolean;
};

/** The options of `apply`, and what other commands add when they apply a change. */
export type ApplyOptions = RolloutOptions &
  Parsed<typeof APPLY_OPTIONS> & {
    /** Certificates to renew with the change. */
    readonly renewal?: Renewal | undefined;
    /** Default: all tasks. */
    readonly tasks?: PhaseListBuilder | undefined;
    /** Another step follows, which prints the result of the command. */
    readonly isStep?: boolean;
  };

interface Consent {
  readonly yes: boolean | undefined;
  /**
   * The node that is this machine, if it will be changed only because the cluster file says so. Undefined if the command does not
   * change this machine, or the user has named it.
   */
  readonly here?: string | undefined;
}

/**
 * What the user must confirm. With `transport: local`, a cluster file turns the machine that runs this command into a node, as root.
 * `--yes` does not confirm that, so it needs a prompt unless the cluster file is trusted.
 */
export function consentFor(
  { trusted }: Workspace,
  cluster: Cluster,
  chosen: ReadonlySet<string>,
  yes: boolean | undefined,
): Consent {
  const local = allNodes(cluster).find(({ name, transport }) => transport === 'local' && chosen.has(name));
  return { yes, here: trusted ? undefined : local?.name };
}

/**
 * Asks for confirmation before running machines are changed, unless `--yes` is set.
 * @throws Interrupted if the user declines; BootstrapError `usage` without a terminal
 */
export async function confirm(io: Io, question: string, consent: Consent): Promise<void> {
  const { yes, here } = consent;
  if (yes && here === undefined) return;

  rejectIfCannotAsk(io, consent);
  const message = here === undefined ? question : `${question} ${here} is this machine, ${hostname()}.`;
  if (!(await askYesOrNo(message))) throw declined();
}

/**
 * Asks a question whose default answer is no. The caller must check that there is a terminal.
 * @throws Interrupted if the user cancels
 */
export async function askYesOrNo(question: string): Promise<boolean> {
  const { confirm: ask, isCancel } = await import('@clack/prompts');
  const answer = await ask({ message: printable(plainText(question)), initialValue: false, output: process.stderr });
  if (isCancel(answer)) throw declined();
  return answer;
}

/**
 * Fails if changing this machine needs a prompt, and there is no terminal. Call it before any work, even if there may be nothing
 * to change: otherwise a scheduled renewal would seem to work, and fail only when certificates are about to expire.
 * @throws BootstrapError `usage` without a terminal
 */
export function rejectWithoutTerminal(io: Io, { here }: Consent): void {
  if (here === undefined || io.interactive) return;
  const message = `${here} is this machine (transport: local in the cluster file): changing it must be confirmed, but there is no terminal`;
  throw new BootstrapError('usage', message, {
    hint: 'if you trust everyone who can change the cluster file, add --trust-cluster-file or set BOOTSTRAP_TRUST_CLUSTER_FILE=1',
  });
}

/**
 * Checks before a long operation that the user can be asked for confirmation.
 * @throws BootstrapError `usage`
 */
export function rejectIfCannotAsk(io: Io, consent: Consent): void {
  rejectWithoutTerminal(io, consent);
  if (consent.yes || io.interactive) return;
  throw new BootstrapError('usage', 'this must be confirmed, but stdin or stderr is not a terminal', {
    hint: 'check what the command would change, then add --yes',
  });
}

const reasons = (unreached: ReadonlyMap<string, BootstrapError>): readonly string[] =>
  [...unreached].map(([node, error]) => `${node}: ${errorTextOn(node, error)}`);

/** Warns once about each node that is skipped because it is unreachable. */
export function warnAboutSkipped(io: Io, unreached: ReadonlyMap<string, BootstrapError>): void {
  for (const reason of reasons(unreached)) if (isNews(io, reason)) io.warn(reason);
}

/** The exit status of a command: 69 if workers were skipped because they are unreachable, otherwise `status`. */
export function exitStatusWithSkipped(io: Io, unreached: ReadonlyMap<string, BootstrapError>, status: number): number {
  const [first, ...more] = unreached;
  if (!first) return status;
  const [firstNode, firstError] = first;

  const message = more.length
    ? [`${unreached.size} nodes were skipped because they are unreachable:`, ...reasons(unreached)].join('\n  ')
    : `${firstNode} was skipped because it is unreachable: ${errorTextOn(firstNode, firstError)}`;
  const hint = 'once this is fixed, run the same command again';
  const timedOut = [...unreached.values()].some(isTimeout);
  reportError(new BootstrapError('unreachable', message, { hint, timedOut }), io);
  return EXIT_STATUS.unreachable;
}

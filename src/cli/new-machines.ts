import { allNodes, type Cluster, type ClusterNode } from '../config/cluster.ts';
import { chosenNodes } from '../directory/select-nodes.ts';
import type { Run } from '../session/run.ts';
import { parseTime } from '../session/time-option.ts';
import { suggest } from '../util/advice.ts';
import { BootstrapError } from '../util/errors.ts';
import type { NodeOptions } from './command-parts.ts';
import type { Parsed } from './option-table.ts';
import { withRun } from './run.ts';
import type { NEW_MACHINES } from './shared-options.ts';
import type { OpenedCluster } from './workspace.ts';

/** Handles the SSH options for machines that were just created, whose sshd may not run yet, and whose host keys are unknown. */

/** Options for machines that were just created. */
export type SshOptions = Parsed<typeof NEW_MACHINES>;

export const hasSshOptions = ({ waitForSsh, acceptNewHostKeys = false }: SshOptions): boolean =>
  waitForSsh !== undefined || acceptNewHostKeys;

const waitSeconds = ({ waitForSsh = '0s' }: SshOptions): number => parseTime('--wait-for-ssh', waitForSsh) / 1000;

/**
 * Rejects invalid SSH options.
 * @param whyUnusable set if the command connects to no machine: the end of the error message, such as `need --apply`
 * @throws BootstrapError `usage`
 */
export function checkSshOptions(options: SshOptions, whyUnusable?: string | false): void {
  // called only to reject an invalid time
  waitSeconds(options);
  if (whyUnusable && hasSshOptions(options))
    throw new BootstrapError('usage', `--wait-for-ssh and --accept-new-host-keys ${whyUnusable}`, {
      hint: `or pass them to ${suggest('bootstrap apply')} later`,
    });
}

/** Adds the control-plane nodes, which a command needs in order to change these nodes. An empty list means all nodes, and stays empty. */
export const withControlPlane = ({ controlPlaneNodes }: Cluster, names: readonly string[]): readonly string[] =>
  names.length ? [...controlPlaneNodes.map(({ name }) => name), ...names] : [];

/**
 * Waits for sshd and records host keys, if the options request it. The command itself reports machines that are still
 * unreachable.
 * @param names the nodes to wait for; all nodes if the list is empty or undefined
 */
export async function awaitNewMachines(
  { io, cluster }: Pick<OpenedCluster, 'io' | 'cluster'>,
  options: SshOptions & NodeOptions,
  names = options.node,
): Promise<void> {
  if (!hasSshOptions(options)) return;

  const chosen = chosenNodes(cluster, names);
  const nodes = allNodes(cluster).filter(({ name }) => chosen.has(name));
  await withRun(io, { command: 'bootstrap apply' }, (run) => awaitMachines(run, nodes, options));
  io.progress('');
}

/** Like `awaitNewMachines`, during a run. */
export async function awaitMachines(run: Run, nodes: readonly ClusterNode[], options: SshOptions): Promise<void> {
  if (!hasSshOptions(options)) return;

  const { awaitLogins } = await import('../machines/first-login.ts');
  await awaitLogins(
    nodes.filter(({ transport }) => transport === 'ssh'),
    {
      seconds: waitSeconds(options),
      acceptsNew: options.acceptNewHostKeys === true,
      signal: run.signal,
      onRecorded: (node, key) => run.note(`added the host key of ${key} to known_hosts`, node),
      onPending: (pending) => run.onEvent({ kind: 'readiness', node: 'ssh', pending }),
    },
  );
}

import { allNodes } from '../config/cluster.ts';
import { awaitLogins } from '../machines/first-login.ts';
import { chosenNodes } from '../operation/nodes.ts';
import type { CommonOptions } from './command-parts.ts';
import { parseTime } from './output/format.ts';
import { withRun } from './run.ts';
import type { OpenedCluster } from './workspace.ts';

/** Options for machines that were just created. */
export interface SshOptions {
  readonly waitForSsh?: string;
  readonly acceptNewHostKeys?: boolean;
}

export const hasSshOptions = ({ waitForSsh, acceptNewHostKeys = false }: SshOptions): boolean =>
  waitForSsh !== undefined || acceptNewHostKeys;

/** @returns the seconds to wait. @throws BootstrapError `usage` */
export const checkSshOptions = ({ waitForSsh = '0s' }: SshOptions): number =>
  parseTime('--wait-for-ssh', waitForSsh) / 1000;

/** Waits for sshd and records host keys, if the options request it. The command itself reports machines that are still unreachable. */
export async function awaitNewMachines({ io, cluster }: OpenedCluster, options: SshOptions & CommonOptions) {
  if (!hasSshOptions(options)) return;
  const chosen = chosenNodes(cluster, options.node);
  const nodes = allNodes(cluster).filter(({ name, transport }) => transport === 'ssh' && chosen.has(name));
  await withRun(io, { command: 'bootstrap apply' }, (run) =>
    awaitLogins(nodes, {
      seconds: checkSshOptions(options),
      acceptsNew: options.acceptNewHostKeys === true,
      signal: run.signal,
      onRecorded: (node, key) => run.note(`added the host key of ${key} to known_hosts`, node),
      onPending: (pending) => run.onEvent({ kind: 'readiness', node: 'ssh', pending }),
    }),
  );
  io.progress('');
}

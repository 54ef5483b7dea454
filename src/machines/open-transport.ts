/** Chooses the transport of a node: SSH, or local commands if the node is this machine. */

import type { ClusterNode } from '../config/cluster.ts';
import { BootstrapError } from '../util/errors.ts';
import { removeRunDirsNow, runProgram, terminateProgramsNow } from '../util/run-program.ts';
import { scaled } from '../util/timeouts.ts';
import {
  type Link,
  openLink,
  parseRootCheck,
  type RemoteMachine,
  rootCheckCommand,
  runOn,
  THIS_MACHINE,
  terminateOnNodesNow,
} from './run-on-node.ts';
import { newMark, type ShellResult } from './shell.ts';
import { closeSshNow, SshTransport } from './ssh.ts';
import { lastLine } from './ssh-errors.ts';
import type { Transport } from './transport.ts';

/**
 * Creates the transport that the cluster file configures for a node. It connects on first use.
 * @param runDir directory for connection sockets, from `makeRunDir`; the caller removes it when all transports are closed
 */
export const openTransport = (node: Pick<ClusterNode, 'name' | 'transport' | 'ssh'>, runDir: string): Transport =>
  node.transport === 'local' ? localTransport(node.name) : new SshTransport(node, runDir);

/**
 * Synchronously closes all connections, terminates their commands on the nodes where possible, and removes the run directories. For
 * signal handlers; otherwise use `close`.
 */
export function closeAllNow(): void {
  terminateOnNodesNow();
  closeSshNow();
  terminateProgramsNow();
  removeRunDirsNow();
}

const inLocalShell = (line: string): readonly string[] => ['sh', '-c', line];

/** Runs commands on the machine that this program runs on. */
function localTransport(node: string): Transport {
  const machine = { node, target: THIS_MACHINE };
  let opening: Promise<Link> | undefined;
  // closing the transport terminates its running commands, as closing an SSH connection does
  const closed = new AbortController();
  const rootLink = () => {
    opening ??= checkRoot(machine).then(({ sudo }) => openLink(inLocalShell, sudo));
    return opening;
  };

  return {
    ...machine,

    async connect() {
      await rootLink();
    },

    async run(argv, options) {
      const signal = AbortSignal.any([closed.signal, ...(options.signal ? [options.signal] : [])]);
      const result = await runOn(machine, await rootLink(), argv, { ...options, signal });
      if (result?.status !== undefined) return { status: result.status, stdout: result.stdout, stderr: result.stderr };

      const message = `cannot run ${argv[0] ?? ''} on this machine: ${whyNoStatus(result)}`;
      throw new BootstrapError('unreachable', message, { node, timedOut: !result });
    },

    forward: async (host, port) => ({ host, port }),
    monitor: async () => {},

    async close() {
      closed.abort(new BootstrapError('unreachable', 'the run has ended', { node }));
      const link = await opening?.catch(() => undefined);
      link?.close();
    },
  };
}

function whyNoStatus(result: ShellResult | undefined): string {
  if (!result) return 'it does not finish';
  return lastLine(result.stderr) || `terminated (${result.localStatus ?? 'by a signal'})`;
}

async function checkRoot(machine: RemoteMachine): Promise<{ readonly sudo: boolean }> {
  const mark = newMark();
  const { stdout } = await runProgram(inLocalShell(rootCheckCommand(mark)), {
    signal: AbortSignal.timeout(scaled(60_000)),
  });
  return parseRootCheck(stdout.toString('utf8'), mark, machine) ?? { sudo: false };
}

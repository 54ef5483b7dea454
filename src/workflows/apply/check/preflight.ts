import { findingLines } from '../../../health/preflight/checks.ts';
import { runPreflight } from '../../../health/preflight/run.ts';
import { REGISTRY_HOSTS } from '../../../render/layout.ts';
import { managesContainerd } from '../../../render/machine/machine-options.ts';
import { isWithin } from '../../../render/view/common.ts';
import { isChange } from '../../../rollout/firewall-changes.ts';
import type { TaskInput } from '../input.ts';
import type { PlannedTask, Task } from '../task.ts';

/** Runs the checks of `bootstrap preflight` as tasks of `apply`. */

/**
 * Checks the machines that were never set up as nodes.
 * @param onlyWarns no finding blocks the change
 * @param blocksOnQuestions whether findings that only ask for a setting (`isQuestion`) block it like other errors
 */
export async function preflightTask(
  input: TaskInput,
  onlyWarns: boolean,
  blocksOnQuestions = true,
): Promise<PlannedTask> {
  const { config, machines, newMachines, connections, signal } = input;
  const machinesToCheck = machines.filter(({ name }) => newMachines.has(name));

  // the new machines test their connections only to these nodes, so that an unreachable node does not prevent them from joining
  const connected = [...connections.controlPlane, ...connections.workers].map(({ node }) => node);
  // nodes with a closed firewall are left out, because their ports are opened only after these checks
  const closed = new Set((await input.read.closedFirewalls()).map(({ name }) => name));
  for (const { machine, opening } of await input.read.firewallSources())
    if (isChange(opening)) closed.add(machine.name);
  const peers = connected.filter(({ name }) => !closed.has(name));

  const problems = await runPreflight(config.cluster, machinesToCheck, signal, peers);
  const failed = problems.filter(
    ({ severity, isQuestion }) => severity === 'error' && !onlyWarns && (blocksOnQuestions || !isQuestion),
  );
  return {
    blockers: findingLines(failed),
    yieldsToForce: true,
    warnings: findingLines(problems.filter((each) => !failed.includes(each))),
  };
}

export const runPreflightChecks: Task = (input) => preflightTask(input, input.force === true);

/** Warns if a running node gets registry mirrors that containerd would ignore, because `apply` does not configure containerd there. */
export const checkMirrors: Task = async ({ config: { cluster }, changing, newMachines, signal }) => {
  const machines = changing
    .filter(({ plan }) => plan.changes.some(({ path, after }) => after && isWithin(path, REGISTRY_HOSTS)))
    .map(({ node }) => node)
    .filter(({ name, node }) => !newMachines.has(name) && !managesContainerd(cluster, node));

  // no connections to other nodes are tested (`[]`), because only the findings about the machine's own settings are needed
  const found = await runPreflight(cluster, machines, signal, []);
  return { warnings: findingLines(found.filter(({ fix }) => fix === 'settings')) };
};

import { allNodes, type Cluster } from '../../../config/cluster.ts';
import { chosenNodes, nodeNamed } from '../../../directory/select-nodes.ts';
import { replaceCommand } from '../../../rules/pools.ts';
import { maxUnavailable } from '../../../session/rollout-times.ts';
import { openApiSession } from '../../../session/session.ts';
import { parseTime } from '../../../session/time-option.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError, EXIT_STATUS, ignoreBootstrapError } from '../../../util/errors.ts';
import { inOrderOf } from '../../../util/order.ts';
import { listed } from '../../../util/text.ts';
import { scaled } from '../../../util/timeouts.ts';
import {
  drainNodes,
  listPoolWorkers,
  type MaintenanceRequest,
  uncordonNodes,
} from '../../../workflows/nodes/maintain-nodes.ts';
import { type PendingUpdate, updateNodes } from '../../../workflows/nodes/update-nodes.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type {
  NODES_DRAIN_OPTIONS,
  NODES_REBOOT_OPTIONS,
  NODES_UNCORDON_OPTIONS,
  NODES_UPDATE_OPTIONS,
} from '../../definitions/nodes.ts';
import { awaitNewMachines, withControlPlane } from '../../new-machines.ts';
import { table } from '../../output/format.ts';
import { confirm, consentFor, rejectIfCannotAsk, withRollout } from '../../rollout/rollout-request.ts';
import { withRun } from '../../run.ts';
import { type OpenedCluster, openCluster } from '../../workspace.ts';

/** The commands for the maintenance of machines: `nodes drain`, `uncordon`, `reboot` and `update`. */

/** `nodes drain`: evicts the pods of nodes whose machines will be shut down. */
export async function drain(
  options: OptionsOf<typeof NODES_DRAIN_OPTIONS>,
  ...names: readonly string[]
): Promise<number> {
  const { opened, request } = await openForMaintenance(options, names);
  const controlPlane = opened.cluster.controlPlaneNodes.map(({ name }) => name).filter((name) => names.includes(name));
  if (controlPlane.length > 1)
    throw new BootstrapError('usage', `${controlPlane.join(' and ')} are control-plane nodes`, {
      hint: 'take down one at a time: the cluster needs the others',
    });

  const remainingPods = await withRollout(opened, 'bootstrap nodes drain', false, (run) => drainNodes(run, request));
  if (remainingPods.length)
    opened.io.warn(`the kubelet does not respond, so these pods may still run: ${remainingPods.join(', ')}`);
  opened.io.result({ nodes: request.nodes }, () => `${request.nodes.join(', ')} drained`);
  opened.io.note(
    `when the maintenance is finished, run ${suggest(`bootstrap nodes uncordon ${request.nodes.join(' ')}`)}`,
  );
  return 0;
}

/** `nodes uncordon`: lets new pods run on nodes again. */
export async function uncordon(
  options: OptionsOf<typeof NODES_UNCORDON_OPTIONS>,
  ...names: readonly string[]
): Promise<number> {
  const { opened, request } = await openForMaintenance(options, names);
  await withRollout(opened, 'bootstrap nodes uncordon', false, (run) => uncordonNodes(run, request));
  opened.io.result({ nodes: request.nodes }, () => `${request.nodes.join(', ')} uncordoned`);
  return 0;
}

type UpdateOptions = OptionsOf<typeof NODES_REBOOT_OPTIONS> & OptionsOf<typeof NODES_UPDATE_OPTIONS>;

/** `nodes reboot`: restarts machines, one at a time. */
export async function reboot(options: UpdateOptions, ...names: readonly string[]): Promise<number> {
  const { io, pending, restarted } = await maintain('reboot', options, names);
  if (options.dryRun) {
    const nodes = pending.map(({ node }) => node);
    io.result({ nodes }, () => `would restart ${nodes.join(', ') || 'no machine'}`);
    return nodes.length ? EXIT_STATUS.difference : 0;
  }

  io.result({ nodes: restarted }, () =>
    restarted.length ? `${restarted.join(', ')} restarted` : 'no machine was restarted',
  );
  return 0;
}

/** `nodes update`: installs the updates of the distribution, and restarts machines that need it. */
export async function update(options: UpdateOptions, ...names: readonly string[]): Promise<number> {
  const { io, pending, restarted, pools } = await maintain('update', options, names);
  const { dryRun = false } = options;
  const nodes = pending.map(({ node, packages, reboots }) => ({
    node,
    packages,
    reboot: dryRun ? reboots : restarted.includes(node),
  }));

  // `--all` covers only the nodes of the cluster file, so warn about each worker pool
  const leftOut = options.all ? pools : [];
  io.result({ nodes }, () => {
    if (!pending.length)
      return `nothing to do: the machines ${leftOut.length ? 'in the cluster file ' : ''}are up to date`;
    if (dryRun) return pendingText(pending);
    const updated = `${pending.map(({ node }) => node).join(', ')} updated`;
    return restarted.length ? `${updated}; ${restarted.join(', ')} restarted` : updated;
  });
  for (const pool of leftOut)
    io.warn(`the workers of the pool ${pool} are left out; ${poolUpdateHint(pool, ['NAME…'])}`);
  return dryRun && pending.length ? EXIT_STATUS.difference : 0;
}

const poolUpdateHint = (pool: string, nodes: readonly string[]): string =>
  `a pool gets OS updates with new machines: give them a new image or new user-data, and run ${suggest(replaceCommand(pool, nodes))}`;

/**
 * Rejects workers of a pool, because they are replaced instead of updated. The cluster file does not list them, so the API is
 * queried for the names that it lacks. If that query fails, these names are reported as unknown later.
 */
async function rejectPoolWorkers(opened: OpenedCluster, names: readonly string[]): Promise<void> {
  const { io, cluster } = opened;
  const unlisted = names.filter((name) => !allNodes(cluster).some((node) => node.name === name));
  if (!unlisted.length) return;

  const pools = await withRun(io, { command: 'bootstrap nodes update' }, async (run) => {
    await using session = await openApiSession(run, opened);
    const { api } = session;
    return await listPoolWorkers(api, cluster);
  }).catch(ignoreBootstrapError);
  for (const name of unlisted) {
    const pool = pools?.get(name);
    if (pool === undefined) continue;

    const workers = unlisted.filter((each) => pools?.get(each) === pool);
    throw new BootstrapError('usage', `${name} is a worker of the pool ${pool}, and is not updated in place`, {
      hint: poolUpdateHint(pool, workers),
    });
  }
}

/** The shared steps of `nodes reboot` and `nodes update`: checks the options, asks for confirmation, and runs the workflow. */
async function maintain(verb: 'reboot' | 'update', options: UpdateOptions, names: readonly string[]) {
  const { all = false, ifNeeded = false, dryRun = false } = options;
  const hint = 'name the nodes, or use --all';
  if (all && names.length) throw new BootstrapError('usage', '--all cannot be used with names of nodes', { hint });
  if (!all && !names.length) throw new BootstrapError('usage', 'no machine selected', { hint });

  const installsUpdates = verb === 'update';
  const limit = maxUnavailable(options.maxUnavailable);
  const { opened, request } = await openForMaintenance(options, names, { timeoutMinutes: 15, installsUpdates });
  const { io, workspace, cluster } = opened;

  // nodes are restarted in the order of the arguments
  const nodes = inOrderOf(names, chosenNodes(cluster, request.nodes), (name) => name);
  const localNode = nodes.map((name) => nodeNamed(cluster, name)).find(({ transport }) => transport === 'local');
  if (localNode)
    throw new BootstrapError('usage', `${localNode.name} is this machine, so its restart would end this command`, {
      hint: `run ${suggest(`bootstrap nodes drain ${localNode.name}`)}, restart the machine, then run ${suggest(`bootstrap nodes uncordon ${localNode.name}`)}`,
    });

  const consent = consentFor(workspace, cluster, new Set(nodes), options.yes);
  if (!dryRun) rejectIfCannotAsk(io, consent);
  const confirmPending = async (pending: readonly PendingUpdate[]) => {
    const due = pending.map(({ node }) => node);
    if (installsUpdates)
      io.note(`${pendingText(pending)}\nPackages cannot be rolled back. Machines restart if the updates need it.`);
    if (causesOutage(cluster, due)) io.warn('the API is unavailable while a control-plane node restarts');
    await confirm(io, `Drain and ${installsUpdates ? 'update' : 'restart'} ${due.join(', ')}?`, consent);
  };

  const settings = {
    nodes,
    installsUpdates,
    alwaysReboots: !installsUpdates && !ifNeeded,
    maxUnavailable: limit,
    dryRun,
  };
  const result = await withRollout(opened, `bootstrap nodes ${verb}`, dryRun, (run) =>
    updateNodes(run, { ...request, ...settings, skipWorkChecks: options.skipWorkChecks, confirm: confirmPending }),
  );
  return { io, ...result };
}

const pendingText = (pending: readonly PendingUpdate[]): string =>
  table(
    ['NODE', 'REBOOT', 'UPDATES'],
    pending.map(({ node, packages, reboots }) => [node, reboots ? 'pending' : '-', listed(packages, 6) || '-']),
  );

async function openForMaintenance(
  options: UpdateOptions,
  names: readonly string[],
  { timeoutMinutes = 5, installsUpdates = false } = {},
) {
  const { force = false, gate } = options;
  const seconds = Math.ceil(parseTime('--timeout', options.timeout ?? `${scaled(timeoutMinutes)}m`) / 1000);

  const opened = await openCluster(options, 'keep');
  if (installsUpdates) await rejectPoolWorkers(opened, names);
  await awaitNewMachines(opened, options, withControlPlane(opened.cluster, names));
  const request: MaintenanceRequest = { ...opened, nodes: [...new Set(names)], force, seconds, gate };
  return { opened, request };
}

/** Whether restarting these nodes takes the API down. A local etcd needs three nodes to survive the loss of one. */
function causesOutage({ controlPlaneNodes: nodes, etcd }: Cluster, names: readonly string[]): boolean {
  const fewestWithoutOutage = etcd.kind === 'local' ? 3 : 2;
  return nodes.length < fewestWithoutOutage && nodes.some(({ name }) => names.includes(name));
}

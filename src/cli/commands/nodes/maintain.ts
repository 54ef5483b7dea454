import type { Cluster } from '../../../config/cluster.ts';
import { nodeNamed } from '../../../operation/nodes.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { scaled } from '../../../util/timeouts.ts';
import {
  drainNodes,
  type MaintenanceRequest,
  rebootNodes,
  uncordonNodes,
} from '../../../workflows/nodes/maintain-nodes.ts';
import { parseTime } from '../../output/format.ts';
import {
  type ApplyOptions,
  confirm,
  consentFor,
  requireConfirmation,
  withRollout,
} from '../../rollout/rollout-request.ts';
import { openRendered } from '../../run.ts';

/** `nodes drain`: evicts the pods of nodes whose machines will be shut down. */
export async function drain(options: ApplyOptions, ...names: readonly string[]): Promise<number> {
  const { opened, request } = await open(options, names, 5);
  const own = opened.cluster.controlPlaneNodes.filter(({ name }) => names.includes(name));
  if (own.length > 1)
    throw new BootstrapError('usage', `${own.map(({ name }) => name).join(' and ')} are control-plane nodes`, {
      hint: 'take down one at a time: the cluster needs the others',
    });
  const unended = await withRollout(opened, 'bootstrap nodes drain', false, (run) => drainNodes(run, request));
  if (unended.length)
    opened.io.warn(`the kubelet does not respond, so these pods may still run: ${unended.join(', ')}`);
  opened.io.result({ nodes: request.nodes }, () => `${request.nodes.join(', ')} drained`);
  opened.io.note(`when the maintenance is finished, run \`bootstrap nodes uncordon ${request.nodes.join(' ')}\``);
  return 0;
}

/** `nodes uncordon`: lets new pods run on nodes again. */
export async function uncordon(options: ApplyOptions, ...names: readonly string[]): Promise<number> {
  const { opened, request } = await open(options, names);
  await withRollout(opened, 'bootstrap nodes uncordon', false, (run) => uncordonNodes(run, request));
  opened.io.result({ nodes: request.nodes }, () => `${request.nodes.join(', ')} uncordoned`);
  return 0;
}

/** `nodes reboot`: restarts machines, one at a time. */
export async function reboot(options: ApplyOptions, ...names: readonly string[]): Promise<number> {
  const { opened, request } = await open(options, names, 15);
  const { io, space, cluster } = opened;
  const here = request.nodes.map((name) => nodeNamed(cluster, name)).find(({ transport }) => transport === 'local');
  if (here)
    throw new BootstrapError('usage', `${here.name} is this machine, so its restart would end this command`, {
      hint: `run \`bootstrap nodes drain ${here.name}\`, restart the machine, then run \`bootstrap nodes uncordon ${here.name}\``,
    });
  const consent = consentFor(space, cluster, new Set(request.nodes), options.yes);
  requireConfirmation(io, consent);
  if (causesOutage(cluster, request.nodes)) io.warn('the API is unavailable while a control-plane node restarts');
  await confirm(io, `Drain and restart ${request.nodes.join(', ')}?`, consent);
  await withRollout(opened, 'bootstrap nodes reboot', false, (run) => rebootNodes(run, request));
  io.result({ nodes: request.nodes }, () => `${request.nodes.join(', ')} restarted`);
  return 0;
}

async function open(options: ApplyOptions, names: readonly string[], minutes = 5) {
  const { force = false, gate } = options;
  const seconds = Math.ceil(parseTime('--timeout', options.timeout ?? `${scaled(minutes)}m`) / 1000);
  const opened = await openRendered(options);
  const { space, cluster, rendered } = opened;
  const request: MaintenanceRequest = { space, cluster, rendered, nodes: [...new Set(names)], force, seconds, gate };
  return { opened, request };
}

/** One or two control-plane nodes cannot replace each other. */
function causesOutage({ controlPlaneNodes: nodes, etcd }: Cluster, names: readonly string[]): boolean {
  return nodes.length < (etcd.kind === 'local' ? 3 : 2) && nodes.some(({ name }) => names.includes(name));
}

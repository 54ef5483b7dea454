import { dirname } from 'node:path/posix';
import { allNodes } from '../../config/cluster.ts';
import { NODE_STATE } from '../../render/layout.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { bytesInWords, count, groupByKey, listed } from '../../util/text.ts';
import { type FoundOnNode, type ResetResult, reset as resetNodes, resetTarget } from '../../workflows/nodes/reset.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { RESET_OPTIONS } from '../definitions/recover.ts';
import type { Data, Io, TextOptions } from '../io.ts';
import { awaitNewMachines } from '../new-machines.ts';
import { declined, wrap } from '../output/format.ts';
import { confirm, consentFor, exitStatusWithSkipped, rejectIfCannotAsk } from '../rollout/rollout-request.ts';
import { withRun } from '../run.ts';
import { type OpenedCluster, openCluster } from '../workspace.ts';

type ResetOptions = OptionsOf<typeof RESET_OPTIONS>;

/** `reset`: removes everything that bootstrap installed on machines. */
export async function reset(given: ResetOptions): Promise<number> {
  const options = { ...given, allowsMissingPins: true };
  const { all: isAll = false, address, dryRun = false } = options;
  const { force = false, skipUnreachable = false, keepData = false } = options;
  const selected = selectedNames(options);

  // a cluster with errors in its settings can be removed too
  const opened = await openCluster(options, isAll ? 'keep' : 'install');
  const { io, workspace, config, cluster } = opened;
  const targets = isAll
    ? allNodes(cluster)
    : await Promise.all(selected.map((name) => resetTarget(workspace, options, cluster, { name, address })));
  const names = targets.map(({ name }) => name);

  if (isAll && !dryRun) rejectWrongName(io, cluster.name, options);
  // The targets may no longer be in the cluster file, so they are passed as the workers of a modified cluster.
  // --all needs no further yes, because the user confirms it with the name of the cluster.
  const consent = consentFor(workspace, { ...cluster, workers: targets }, new Set(names), isAll || options.yes);
  if (!dryRun) rejectIfCannotAsk(io, consent);
  await awaitNewMachines({ io, cluster: { ...cluster, controlPlaneNodes: [], workers: targets } }, options, []);

  const runOptions = { command: 'bootstrap reset', locked: dryRun ? undefined : workspace };
  const result = await withRun(io, runOptions, (begun) =>
    resetNodes(begun, {
      workspace,
      config,
      targets,
      isAll,
      force,
      skipUnreachable,
      keepData,
      dryRun,
      show: (found) => {
        if (!options.quiet) io.note(resetText(found, keepData, io));
      },
      confirm: async ({ found }) => {
        if (isAll && options.confirm === undefined) await askForName(cluster.name, keepData);
        await confirm(io, `Remove all of this from ${listed([...found.keys()])}?`, consent);
      },
    }),
  );

  printResult(result, names, options, io);
  if (!dryRun) noteWhatRemains(result, isAll, opened);
  return exitStatusWithSkipped(io, result.unreachable, 0);
}

function printResult(
  result: ResetResult,
  names: readonly string[],
  { all, dryRun, keepData = false }: ResetOptions,
  io: Io,
): void {
  const { found, unreachable } = result;
  const reached = names.filter((name) => !unreachable.has(name));
  const nodes = reached.map((name) => foundData(name, found.get(name), !dryRun));
  const isSingle = !all && nodes.length === 1;
  const data = isSingle ? nodes[0] : { nodes, unreached: [...unreachable.keys()], unmanaged: result.unmanaged };

  io.result(data, () => {
    if (!found.size) return reached.length ? `nothing to remove on ${listed(reached)}` : 'nothing was changed';
    if (dryRun) return resetText(result, keepData, io);
    return reached.map((name) => {
      const each = found.get(name);
      return each
        ? `${name} is reset: ${count(each.files.length + each.userData.length, 'file')} removed`
        : `nothing to remove on ${name}`;
    });
  });
}

function noteWhatRemains({ found }: ResetResult, isAll: boolean, { io, workspace, cluster }: OpenedCluster): void {
  const stillInFile = allNodes(cluster).filter(({ name }) => found.has(name));
  if (isAll) {
    if (stillInFile.length) io.note(wrap(NOTE_AFTER_FULL_RESET, io).join('\n'));
    return;
  }

  for (const { name } of stillInFile)
    io.note(
      `${name} is still in ${workspace.show(workspace.clusterFile)}: ${suggest('bootstrap apply')} would make it a node again`,
    );
}

const NOTE_AFTER_FULL_RESET = `The machines keep their packages, images, volumes and etcd snapshots, and until they restart, the iptables rules of Services. The cluster directory keeps its keys, and records the reset in pki/: ${suggest('bootstrap apply')} creates a new cluster with the same CAs, so existing kubeconfigs work there too.`;

/** @throws BootstrapError `usage` if the options select no machine, or contradict each other */
function selectedNames({ node = [], all, address, confirm: name }: ResetOptions): readonly string[] {
  const names = [...new Set(node)];
  if (!all && !names.length)
    throw new BootstrapError('usage', 'no machine selected: use --node, or --all for the whole cluster', {
      hint: `to undo the last change instead, run ${suggest('bootstrap rollback')}`,
    });
  if (!all && name !== undefined)
    throw new BootstrapError('usage', '--confirm only works with --all', { hint: 'use --yes' });
  if (address !== undefined && names.length > 1)
    throw new BootstrapError('usage', '--address only works with one --node', { hint: 'reset them one at a time' });
  return names;
}

/** `--all` must be confirmed with the name of the cluster. With only `--yes`, a script in the wrong directory would delete it. */
function rejectWrongName(io: Io, name: string, { confirm: given }: ResetOptions): void {
  const willAsk = given === undefined && io.interactive;
  if (given === name || willAsk) return;

  if (given !== undefined)
    throw new BootstrapError('usage', `--confirm ${given}: the name of this cluster is ${name}`, {
      hint: 'check that this is the cluster that you want to remove',
    });
  throw new BootstrapError('usage', 'you must type the name of the cluster, but stdin or stderr is not a terminal', {
    hint: 'check what --dry-run lists, then add --confirm NAME',
  });
}

/** @throws Interrupted for any other answer */
async function askForName(name: string, keepData: boolean): Promise<void> {
  const { text } = await import('@clack/prompts');
  const message = `This deletes the cluster ${name}${keepData ? '' : ' and all its data in etcd'}. Type its name to continue`;
  if ((await text({ message, output: process.stderr })) !== name) throw declined();
}

/** What a reset would remove. */
export function resetText({ found, unreachable, unmanaged }: ResetResult, keepData: boolean, io: TextOptions): string {
  const notResetLines = (names: readonly string[], why: string) =>
    names.length ? wrap(`not reset, because ${why}: ${names.join(', ')}`, io) : [];
  return [
    ...[...found].map(([name, each]) => foundText(name, each, keepData, io)),
    ...notResetLines([...unreachable.keys()], 'they are unreachable'),
    ...notResetLines(unmanaged, 'they are not in the cluster file'),
  ].join('\n');
}

function foundText(name: string, found: FoundOnNode, keepData: boolean, io: TextOptions): string {
  const lines = [`${io.color.bold(name)}: this will be removed`];
  const add = (label: string, text: string) => lines.push(...wrap(text, io.columns, `  ${label.padEnd(9)}`));

  for (const why of found.needs) add('needed', why);
  if (found.pods.length) add('pods', found.pods.join(', '));
  for (const [path, bytes] of found.data)
    add('etcd', `${path}: ${bytesInWords(bytes)} of data${keepData ? ', kept' : ''}`);
  if (found.snapshots.length) add('backups', `${found.snapshots.join(', ')}; another node has a newer one`);
  if (found.kubelet) add('kubelet', 'stopped and disabled; its own certificates are deleted');
  if (found.hasCilium) add('Cilium', 'its CNI files, interfaces, routes, BPF objects and iptables chains');

  const folders = [...groupByKey(found.files.map((path) => [dirname(path), path]))];
  add('files', folders.map(([folder, files]) => `${files.length} in ${folder}`).join(', ') || 'none');
  if (found.units.length) add('systemd', found.units.join(', '));
  if (found.userData.length) {
    const disabled = found.disablesCloudInit ? '; cloud-init is disabled' : '';
    add('copies', `of the user-data, in ${[...new Set(found.userData.map(placeOfCopy))].join(', ')}${disabled}`);
  }
  add('records', `${NODE_STATE}, including all revisions`);
  return lines.join('\n');
}

/** Shortens the path of a copy of the user-data to the directory of cloud-init or bootstrap. Other paths are shown in full. */
const placeOfCopy = (path: string): string =>
  /^\/(?:var\/lib\/cloud|run\/cloud-init|etc\/bootstrap)/.exec(path)?.[0] ?? path;

function foundData(name: string, found: FoundOnNode | undefined, isDone: boolean): Data {
  return {
    node: name,
    reset: isDone && found !== undefined,
    files: found?.files ?? [],
    data: [...(found?.data ?? [])].map(([path, bytes]) => ({ path, bytes })),
    pods: found?.pods ?? [],
    units: found?.units ?? [],
    userData: found?.userData ?? [],
  };
}

import { allNodes, type ClusterNode } from '../../../config/cluster.ts';
import type { ClusterDirectory } from '../../../directory/cluster-directory.ts';
import { nodeNamed } from '../../../directory/select-nodes.ts';
import type { DamagedMembers } from '../../../health/etcd/data/damage.ts';
import type { Plan } from '../../../rollout/plan/types.ts';
import { rolloutTimes } from '../../../session/rollout-times.ts';
import type { Run } from '../../../session/run.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError, type Diagnostic, EXIT_STATUS, replaceHint } from '../../../util/errors.ts';
import { count, listed } from '../../../util/text.ts';
import { editTasks, replaceTask } from '../../../workflows/apply/edit-tasks.ts';
import { createAddressReleaseTask, releaseApiAddress } from '../../../workflows/apply/finish/old-machines.ts';
import { createNodeRemovalTask, deleteRemovedNodes } from '../../../workflows/apply/finish/removed-nodes.ts';
import { requireHealthyClusterAtEnd } from '../../../workflows/apply/verify/result.ts';
import { applyChange, type Change, type ChangeInput, checkChange } from '../../../workflows/change-cluster-file.ts';
import { nodeFaults, readNodes } from '../../../workflows/init/new-node.ts';
import { addNodes, removeNodes, replaceNode, restOfRemoval } from '../../../workflows/nodes/change-nodes.ts';
import { rejectInstalledFindings } from '../../../workflows/nodes/replacement/findings.ts';
import { reset, resetTarget } from '../../../workflows/nodes/reset.ts';
import { discardDamaged } from '../../../workflows/recovery/rebuild-members.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type { NODES_ADD_OPTIONS, NODES_REMOVE_OPTIONS, NODES_REPLACE_OPTIONS } from '../../definitions/nodes.ts';
import { type Io, processIo } from '../../io.ts';
import { awaitMachines } from '../../new-machines.ts';
import { Interrupted } from '../../output/format.ts';
import { type ChangeOptions, changedLines, changeFile } from '../../rollout/change-file.ts';
import { confirm, consentFor } from '../../rollout/rollout-request.ts';
import { withRun } from '../../run.ts';
import { openCluster } from '../../workspace.ts';
import { discardText } from '../recover.ts';
import { resetText } from '../reset.ts';
import { replacePool } from './replace-pool.ts';
import { replaceWithUserData } from './replace-with-user-data.ts';

/** `nodes add`, `nodes replace` and `nodes remove`. They edit the cluster file, and apply the edit with `changeFile`. */

type ReplaceOptions = OptionsOf<typeof NODES_REPLACE_OPTIONS>;

type RemoveOptions = OptionsOf<typeof NODES_REMOVE_OPTIONS>;

/** `nodes add NAME=ADDRESS…` */
export function add(options: OptionsOf<typeof NODES_ADD_OPTIONS>, ...described: readonly string[]): Promise<number> {
  const { nodes, diagnostics: syntaxErrors } = readNodes(described);
  const diagnostics = [...syntaxErrors, ...nodeFaults(nodes)];
  if (diagnostics.length)
    throw new BootstrapError('usage', `${count(diagnostics.length, 'error')} in the node arguments`, { diagnostics });
  if (options.group !== undefined && options.role === undefined)
    throw new BootstrapError('usage', 'nodes in a group need an explicit role', {
      hint: `for workers, use ${suggest('bootstrap nodes add NAME=ADDRESS --role worker --group NAME')}`,
    });

  const entries = nodes.map(({ name, addresses, ssh }) => ({
    name,
    ...(options.role === 'worker' && { role: 'worker' as const }),
    ...(options.group !== undefined && { group: options.group }),
    addresses,
    ...(ssh && { ssh: { user: String(ssh.user) } }),
  }));

  const decide = (input: ChangeInput) => {
    const change = addNodes(input, entries);
    const added = entries
      .map(({ name }) => name)
      .filter((name) => !allNodes(input.cluster).some((node) => node.name === name));
    if (!options.role && added.length) {
      const what = added.length > 1 ? 'control-plane nodes' : 'a control-plane node';
      processIo(options).note(
        `${listed(added, 9)} will be ${what}; for workers, use ${suggest('bootstrap nodes add NAME=ADDRESS --role worker')}`,
      );
    }
    return change;
  };
  // the current cluster file may have errors, because the new nodes may resolve them
  return changeFile({ ...options, mayResolve: () => true }, 'nodes add', decide, applyShowingDiff(options));
}

/** `nodes replace`: sets a node up again, or replaces the workers of a pool. */
export async function replace(given: ReplaceOptions, ...names: readonly string[]): Promise<number> {
  if (given.group !== undefined) return replacePool(given, given.group, names);
  // a missing image digest, or a setting that needs an entry in `spec.exceptions`, must not block the replacement of a node
  const options = { ...given, allowsMissingPins: true, allowsUnsafeSettings: true };

  const [name, second] = names;
  const hint = `for the workers of a pool, use ${suggest('bootstrap nodes replace --group NAME --with PROGRAM')}`;
  if (options.with !== undefined) throw new BootstrapError('usage', '--with only works with --group', { hint });
  if (name === undefined) throw new BootstrapError('usage', "missing required argument 'name'", { hint });
  if (second !== undefined)
    throw new BootstrapError('usage', 'too many arguments: nodes of the cluster file are replaced one at a time', {
      hint,
    });

  const addresses = options.address?.split(',').filter(Boolean);
  // returns the edit of the cluster file
  const decide = (input: ChangeInput, isResumed = false) => {
    if (!options.userData) return replaceNode(input, name, addresses, options.providerId);
    // when a replacement is resumed, the ID in the cluster file is already that of the new machine
    const knownId = isResumed ? nodeNamed(input.cluster, name).providerID : undefined;
    // '' removes the ID of the old machine: a cloud assigns the new ID only when it creates the machine from its user-data
    return replaceNode(input, name, addresses, options.providerId ?? knownId ?? '');
  };
  if (options.userData) return replaceWithUserData(options, name, decide);
  return replaceOverSsh(options, name, decide).catch((error: unknown) => {
    if (!(error instanceof BootstrapError) || error.code !== 'unreachable') throw error;
    const hints = [error.hint, 'to replace a control-plane machine without SSH, add --user-data'];
    throw replaceHint(error, hints.filter(Boolean).join('\n  '));
  });
}

/** Replaces a node over SSH. If it stays on the same machine, damaged etcd data there is moved aside first. */
async function replaceOverSsh(
  options: ReplaceOptions,
  name: string,
  decide: (input: ChangeInput) => Change,
): Promise<number> {
  const io = processIo(options);
  const apply = applyShowingDiff(options);
  let isDamaged = false;

  const discardDamagedData = async (run: Run, { workspace, config }: ClusterDirectory, isEdit: boolean) => {
    const { cluster } = config;
    const controlPlaneNames = new Set(cluster.controlPlaneNodes.map((node) => node.name));
    // Only a control-plane node with a local etcd that stays on its machine has data to discard. An edit of the cluster file (a
    // new address or provider ID) means a different machine.
    if (isEdit || cluster.etcd.kind !== 'local' || !controlPlaneNames.has(name)) return undefined;

    const confirmDiscard = async (damaged: DamagedMembers, waiting: readonly string[]) => {
      io.note(discardText(damaged, waiting));
      isDamaged = true;
      if (!options.dryRun)
        await confirm(io, 'Continue?', consentFor(workspace, cluster, controlPlaneNames, options.yes));
    };
    return discardDamaged(run, {
      workspace,
      config,
      only: name,
      needed: controlPlaneNames,
      dryRun: options.dryRun,
      times: rolloutTimes(options),
      confirmDiscard,
    });
  };

  // in a dry run, `changeFile` does not call the callback below, so damaged data is looked for here
  if (options.dryRun && options.apply !== false) {
    const opened = await openCluster(options);
    const { isEdit } = await checkChange(opened.workspace, options, decide);
    await withRun(io, { command: 'bootstrap nodes replace' }, async (run) => {
      // if the file is edited, `changeFile` waits for the machine at its new address
      if (!isEdit) await awaitMachines(run, opened.cluster.controlPlaneNodes, options);
      await discardDamagedData(run, opened, isEdit);
    });
  }

  const status = await changeFile(options, 'nodes replace', decide, async (run, request, change) => {
    const kept = await discardDamagedData(run, request, change.isEdit);
    const check = (plan: Plan) => rejectInstalledFindings(request, plan, name);
    const applied = await apply(run, { ...request, tasks: requireHealthyClusterAtEnd(request.tasks), check }, change);
    return kept?.size ? { ...applied, kept } : applied;
  });
  if (status !== 0) return status;
  return options.dryRun && isDamaged ? EXIT_STATUS.difference : 0;
}

/** `nodes remove NAME…`: removes nodes from the cluster file, then from the cluster. */
export async function remove(given: RemoveOptions, ...names: readonly string[]): Promise<number> {
  const options = { ...given, allowsMissingPins: true };
  const io = processIo(options);
  const { reset: willReset = false, force = false, address } = options;
  const apply = applyShowingDiff(options);
  // the nodes to remove; both branches below set them before the removal is applied
  let targets: readonly ClusterNode[] = [];

  const applyRemoval: typeof applyChange = async (run, request, change) => {
    if (willReset) await awaitMachines(run, targets, options);
    const removal = createNodeRemovalTask({ removed: targets, willReset });
    const release = replaceTask(releaseApiAddress, createAddressReleaseTask(targets));
    const tasks = editTasks(request.tasks, release, replaceTask(deleteRemovedNodes, removal));
    const applied = await apply(run, { ...request, force, tasks }, change);
    if (willReset) await resetMachines(run, { ...request, io, yes: options.yes }, targets);
    return applied;
  };

  if (address === undefined) {
    const decide = (input: ChangeInput) => {
      const change = removeNodes(input, names, willReset);
      targets = change.removed;
      return change;
    };
    // tolerate only errors in the number of nodes: with a repeated name or address, the wrong machine could be removed
    const mayResolve = ({ at }: Diagnostic) => at?.path === 'spec.nodes';
    return changeFile({ ...options, mayResolve }, 'nodes remove', decide, applyRemoval);
  }

  // --address finishes the removal of a node that is no longer in the cluster file
  const [name = '', second] = names;
  if (second !== undefined)
    throw new BootstrapError('usage', '--address only works with one node', {
      hint: 'run it once for each node',
    });

  const { workspace, cluster } = await openCluster(options);
  targets = [await resetTarget(workspace, options, cluster, { name, address })];
  const alreadyRemoved = { summary: `${name} was removed earlier`, data: { nodes: [name] }, nodes: undefined };
  return changeFile(
    options,
    'nodes remove',
    ({ current }) => ({ ...alreadyRemoved, text: current.text }),
    applyRemoval,
  );
}

async function resetMachines(
  run: Run,
  { workspace, config, io, yes }: ClusterDirectory & { readonly io: Io; readonly yes: boolean | undefined },
  targets: readonly ClusterNode[],
): Promise<void> {
  const names = new Set(targets.map(({ name }) => name));
  // the removed nodes are no longer in the cluster, so they are passed as workers for `consentFor` to find them
  const consent = consentFor(workspace, { ...config.cluster, workers: targets }, names, yes);

  for (const [index, target] of targets.entries()) {
    const { name } = target;
    try {
      const { found, keptSnapshots } = await reset(run, {
        workspace,
        config,
        targets: [target],
        force: false,
        keepData: false,
        deletesOldSnapshots: true,
        dryRun: false,
        show: (result) => io.note(resetText(result, false, io)),
        confirm: () => confirm(io, `Remove all of this from ${name}?`, consent),
      });
      run.note(found.size ? 'was reset' : 'nothing to remove', name);
      if (keptSnapshots.length)
        run.warn(
          `kept, because no remaining node has a newer snapshot of the same data: ${keptSnapshots.join(', ')}`,
          `snapshots contain all objects. Delete them before you give the machine away, or after the next snapshot on another node, run ${suggest(restOfRemoval(target, true))}`,
        );
    } catch (error) {
      throw withResetHint(error, targets.slice(index));
    }
  }
}

/** Adds the commands that reset these machines after the nodes are no longer in the cluster file. */
function withResetHint(error: unknown, nodes: readonly ClusterNode[]): unknown {
  const commands = nodes.map((node) => suggest(restOfRemoval(node, true)));
  const rest = `to reset the machines later: ${commands.join(', then ')}`;

  if (error instanceof Interrupted)
    return new Interrupted('The nodes were removed from the cluster, but not all machines were reset.', { hint: rest });
  if (!(error instanceof BootstrapError)) return error;
  const hint = [error.hint, rest].filter(Boolean).join('\n  ');
  return replaceHint(error, hint);
}

/** Like `applyChange`, but first prints the edit of the cluster file. */
function applyShowingDiff(options: ChangeOptions): typeof applyChange {
  return async (run, request, change) => {
    const io = processIo(options);
    if (change.isEdit && !options.quiet) io.note((await changedLines(io, request.workspace, change)).join('\n'));
    return applyChange(run, request, change);
  };
}

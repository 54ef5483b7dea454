import { unifiedDiff } from '../../config/edit/unified-diff.ts';
import { nodeOptions } from '../../directory/select-nodes.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { listsNodes } from '../../render/context.ts';
import { rolloutTimes } from '../../session/rollout-times.ts';
import { suggestLine } from '../../util/advice.ts';
import {
  applyChange,
  type Change,
  type ChangeInput,
  type CheckedChange,
  type CheckOptions,
  checkChange,
} from '../../workflows/change-cluster-file.ts';
import { applyOpened } from '../commands/apply.ts';
import { planOpened } from '../commands/plan.ts';
import { type Io, processIo } from '../io.ts';
import { awaitNewMachines, checkSshOptions, withControlPlane } from '../new-machines.ts';
import type { Parsed } from '../option-table.ts';
import { paintedDiff, reportDiagnostics } from '../output/format.ts';
import type { FILE_CHANGE } from '../shared-options.ts';
import { unlock } from '../unlock.ts';
import { type OpenedCluster, withLock, workspaceFor } from '../workspace.ts';
import { type ApplyOptions, rejectIfCannotAsk } from './rollout-request.ts';

/** The steps that all commands share which edit the cluster file and then apply it, such as `nodes add` and `upgrade`. */

/** Options of commands that change the cluster file and then apply it. */
export type ChangeOptions = ApplyOptions & Parsed<typeof FILE_CHANGE>;

/**
 * Changes the cluster file and applies it. Nothing is written before all checks pass and the user confirms. With
 * `--no-apply` only the file is written, with `--dry-run` nothing.
 * @param name the command that holds the lock on the directory: `pods stop`
 * @param decide returns the edit, given the current cluster file
 * @param carryOut applies the changed file, and may do more
 */
export async function changeFile(
  options: ChangeOptions & Pick<CheckOptions, 'mayResolve' | 'removesPod' | 'allowsMissingPins'>,
  name: string,
  decide: (input: ChangeInput) => Change | Promise<Change>,
  carryOut: typeof applyChange = applyChange,
): Promise<number> {
  const io = processIo(options);
  const { apply: willApply = true, dryRun } = options;
  // reject invalid options before reading any files
  if (willApply) rolloutTimes(options);
  checkSshOptions(options, !willApply && 'cannot be used with --no-apply');
  if (willApply && !dryRun) rejectIfCannotAsk(io, { yes: options.yes });

  const workspace = workspaceFor(options);
  const checked = await checkChange(workspace, options, decide);
  if (willApply) await unlock(io, workspace, checked.config.cluster);

  const { config, isEdit } = checked;
  const nodes = affectedNodes(checked);
  const summary = `${checked.current.shown}: ${checked.summary}`;
  const data = { ...checked.data, changed: isEdit, applied: false };
  const opened: OpenedCluster = { io, workspace, config, cluster: config.cluster };
  await awaitNewMachines(opened, options, withControlPlane(config.cluster, nodes));

  if (dryRun) {
    const lines = [summary, ...(await changedLines(io, workspace, checked))].join('\n');
    if (willApply) {
      io.note(lines);
      return planOpened(opened, { ...options, node: nodes });
    }
    reportDiagnostics(config.warnings, io);
    io.result(data, () => lines);
    return 0;
  }

  if (willApply) {
    // an edit is reported later, when it is written: before that, the user may decline, or a node may be unreachable
    if (!isEdit) io.note(summary);
    return applyOpened(opened, { ...options, node: nodes }, (run, request) => carryOut(run, request, checked));
  }

  // --no-apply
  if (isEdit) await withLock(workspace.dir, `bootstrap ${name}`, io, checked.write);
  reportDiagnostics(config.warnings, io);
  io.result(data, () => {
    const lines = [summary];
    if (isEdit && checked.copies) lines.push(checked.copies.leftBehind);
    if (!options.quiet)
      lines.push(`next: ${suggestLine(`${checked.next ?? 'bootstrap apply'}${io.clusterFlags}${nodeOptions(nodes)}`)}`);
    return lines;
  });
  return 0;
}

/** The nodes that get the change; empty = all. */
function affectedNodes({ nodes = [], staysWanted, config }: CheckedChange): readonly string[] {
  // `staysWanted` is set only by changes of `spec.nodes`. If one of the user's templates lists all nodes, such a change can alter
  // the files of every node.
  return staysWanted && listsNodes(config.context) ? [] : nodes;
}

/** The change of the cluster file as a diff, and the files that are added. */
export async function changedLines(
  { color }: Pick<Io, 'color'>,
  { show }: Pick<Workspace, 'show'>,
  { current, text, files = [] }: CheckedChange,
): Promise<readonly string[]> {
  const diff = unifiedDiff(current.text, text) ?? '';
  const lines = diff.split(/\r?\n/).filter((line) => line !== '');
  return [...files.map(({ path }) => color.green(`+ ${show(path)}`)), ...paintedDiff(lines, color)];
}

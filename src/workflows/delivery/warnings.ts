import { summarizeRejections } from '../../changes/reject-changes.ts';
import type { Rejection } from '../../changes/rejection.ts';
import { type FileComparison, findMachineSteps } from '../../changes/without-apply.ts';
import { describeRestartRisks } from '../../kubernetes/kubelet/restart-risks.ts';
import type { RenderedCluster } from '../../operation/cluster-directory.ts';
import {
  changedNodes,
  compareSettings,
  findBootObstacles,
  findClusterObstacles,
  type InstalledSettings,
  installedFile,
  previousSettings,
  readInstalled,
} from '../../operation/directory/installed-settings.ts';
import { KUBELET_CONFIG, KUBELET_DROP_IN } from '../../render/layout.ts';
import { type Diagnostic, warning } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';

/** Warns of changes since the last rendering that copying `nodes/` cannot make on a running cluster. */
export async function warnOfCopying(source: RenderedCluster): Promise<readonly Diagnostic[]> {
  if (!hasChanges(source)) return [];

  const previous = previousSettings(source);
  const changed = changedNodes(source);
  const ofAll = compareSettings(previous, source);
  const comparison = { ...ofAll, nodes: ofAll.nodes.map((each) => ({ ...each, isChosen: changed.has(each.node) })) };

  const found = [
    ...(await findClusterObstacles(source, comparison, previous.objects)),
    ...findMachineSteps(comparison),
  ];
  // a rejected containerd change needs no second warning about its restart
  if (!found.some(({ field }) => field === 'spec.containerd')) found.push(...containerdRestarts(source, comparison));
  return summarizeRejections(found).map((text) => asWarning('copying files', text));
}

/**
 * Like {@link warnOfCopying}, for machines that boot with new user-data. Nothing checks user-data later, so every run warns.
 * @param before the result of `readInstalled` before the rendering, which deletes that file if the change was undone
 */
export async function warnOfBooting(
  source: RenderedCluster,
  before?: InstalledSettings,
): Promise<readonly Diagnostic[]> {
  const { space } = source;
  const kept = readInstalled(space);
  if (!kept && !before && !hasChanges(source)) return [];

  const installed = kept ?? before ?? previousSettings(source);
  const found = await findBootObstacles(source, compareSettings(installed, source), installed.objects);
  const hint =
    kept && `if the cluster does not exist yet, or already has this change, delete ${space.show(installedFile(space))}`;
  return summarizeRejections(found).map((text) => asWarning('user-data', text, hint));
}

/** Warns of kubelet settings since the last rendering that can be copied, but that harm some nodes. */
export function warnOfKubeletRestarts(source: RenderedCluster): readonly Diagnostic[] {
  const changesKubelet = source.rendered.nodes.changes.some(
    ({ path, before }) => before && (path.endsWith(KUBELET_CONFIG) || path.endsWith(KUBELET_DROP_IN)),
  );
  if (!changesKubelet) return [];

  const changed = changedNodes(source);
  const { nodes } = compareSettings(previousSettings(source), source);
  return describeRestartRisks(nodes.filter(({ node }) => changed.has(node))).map((text) => warning(text));
}

const hasChanges = ({ loaded, rendered }: RenderedCluster): boolean =>
  !loaded.context.onlyCertificates && (rendered.nodes.changes.length > 0 || Boolean(rendered.objects?.length));

const asWarning = (means: string, text: string, hint?: string): Diagnostic =>
  warning(`if the cluster is running, ${means} cannot change ${text}`, hint);

/** New settings of containerd need a restart. Copying them does no harm, so this is only a warning, and `checkCopy` accepts them. */
function containerdRestarts({ rendered }: RenderedCluster, { nodes }: FileComparison): readonly Rejection[] {
  const rewritten = rendered.nodes.changes.filter(({ before, after }) => after && !before?.equals(after));
  const paths = new Set(rewritten.map(({ path }) => path));
  const existing = new Set(nodes.filter(({ now }) => now?.contents.size).map(({ node }) => node));
  const names = rendered.placed
    .filter(({ node, files }) => files.some(({ path, effect }) => effect.kind === 'runtime' && paths.has(node + path)))
    .map(({ node }) => node)
    .filter((node) => existing.has(node));
  if (!names.length) return [];

  const what = `containerd on ${listed(names)} would keep running with the old ones`;
  return [{ field: 'the settings of containerd', what, way: 'run `bootstrap apply`, which restarts and checks it' }];
}

import { describeRestartRisks } from '../kubernetes/kubelet/restart-risks.ts';
import { KUBELET_CONFIG, KUBELET_DROP_IN } from '../render/layout.ts';
import { summarizeByKind } from '../rules/reject-changes.ts';
import type { Rejection } from '../rules/rejection.ts';
import { type Diagnostic, warning } from '../util/errors.ts';
import type { RenderedCluster } from './cluster-directory.ts';
import {
  changedNodes,
  compareSettings,
  findBlockers,
  type InstalledSettings,
  installedFile,
  previousSettings,
  readInstalled,
} from './records/installed-settings.ts';

/**
 * Some changes of a running cluster are only safe with `apply`. These functions warn about them when the user renders files to copy, or
 * generates user-data.
 */

/** A warning of a change that a rule rejects if the cluster is running. */
export type RuleWarning = Diagnostic & { readonly rejection: Rejection };

/** Warns of changes since the last rendering that copying `nodes/` cannot make on a running cluster. */
export async function warnOfCopying(source: RenderedCluster): Promise<readonly RuleWarning[]> {
  if (!hasChanges(source)) return [];

  const previous = previousSettings(source);
  const changed = changedNodes(source);
  const ofAll = compareSettings(previous, source);
  const comparison = { ...ofAll, nodes: ofAll.nodes.map((each) => ({ ...each, isChosen: changed.has(each.node) })) };

  const found = await findBlockers('copy', source, comparison, previous.objects);
  return asWarnings('copying files', found);
}

/**
 * Like {@link warnOfCopying}, for machines that boot with new user-data. Nothing checks user-data later, so every run warns.
 * @param before the result of `readInstalled` before the rendering. That record has the settings that the cluster is assumed to
 * run with. The rendering deletes it if the user has undone the change.
 */
export async function warnOfBooting(
  source: RenderedCluster,
  before?: InstalledSettings,
): Promise<readonly RuleWarning[]> {
  const { workspace } = source;
  const kept = readInstalled(workspace);
  if (!kept && !before && !hasChanges(source)) return [];

  const installed = kept ?? before ?? previousSettings(source);
  const found = await findBlockers('user-data', source, compareSettings(installed, source), installed.objects);
  const hint =
    kept &&
    `if the cluster does not exist yet, or already has this change, delete ${workspace.show(installedFile(workspace))}`;
  return asWarnings('user-data', found, hint);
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

/** Whether this rendering has changed the files of a node or an API object. A run that only issues certificates has not. */
const hasChanges = ({ config, rendered }: RenderedCluster): boolean =>
  !config.context.onlyCertificates && (rendered.nodes.changes.length > 0 || Boolean(rendered.objects?.length));

const asWarnings = (means: string, found: readonly Rejection[], hint?: string): readonly RuleWarning[] =>
  summarizeByKind(found).map(({ rejection, text }) => ({
    ...warning(`if the cluster is running, ${means} cannot change ${text}`, hint),
    rejection,
  }));

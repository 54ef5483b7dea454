import { clusterFileError } from '../../config/load.ts';
import { checkStatedUserData } from '../../output/user-data/check-settings.ts';
import { addonWarnings } from '../../render/cluster/addons.ts';
import { lockedFiles } from '../../render/cluster/charts.ts';
import { missingProxy, policiesWithoutEffect } from '../../render/cluster/network-addons.ts';
import { asWarnings } from '../../render/context.ts';
import { checkCluster } from '../../render/render.ts';
import { checkUserTemplates } from '../../render/template/check.ts';
import { judgeSettings, unusedExceptions } from '../../rules/unsafe-settings.ts';
import { BootstrapError, type Diagnostic, uniqueDiagnostics, warningAt } from '../../util/errors.ts';
import type { Workspace } from '../workspace.ts';
import { checkArchives } from './chart-archives.ts';
import { type CheckedCluster, type ClusterOptions, loadUnchecked, type NewClusterFile } from './load-cluster.ts';
import { type BrokenPart, rejectBroken } from './templates.ts';

/** The usual way for a command to load its cluster: it adds the checks that need rendering to those of load-cluster.ts. */

/**
 * Loads the cluster and also runs the checks that need rendering: flags, patches, files, ports.
 * @param purpose what the command does, which decides how strict the checks are:
 * - `install`: it installs the settings.
 * - `validate`: stricter; a path that the cluster file does not install counts as missing, although a node may have it.
 * - `keep`: it installs no settings, so errors in them are only warnings.
 * - `keep-pods`: only two kinds of errors become warnings: invalid static pods of the user, and unsafe settings, which otherwise
 * need an entry in `spec.exceptions`.
 * @throws BootstrapError with all errors from loading and from these checks
 */
export async function loadChecked(
  workspace: Workspace,
  options: ClusterOptions,
  newFile?: NewClusterFile,
  purpose: 'validate' | 'install' | 'keep' | 'keep-pods' = 'install',
): Promise<CheckedCluster> {
  const {
    diagnostics,
    broken,
    omitted: _,
    hasInvalidValues,
    ...unchecked
  } = await loadUnchecked(workspace, options, newFile);
  // an error in the cluster file can be the reason why a template is unknown or lacks a value
  const errors = diagnostics.filter(({ severity }) => severity === 'error');
  // A broken `copy` is a decrypted copy that conflicts with its encrypted file. Commands such as a recovery or a backup can use
  // the encrypted file instead. Other broken parts are tolerated only with `keep`, and only if they affect no file of a node.
  const isTolerated = ({ kind, changesFiles }: BrokenPart) =>
    kind === 'copy' ? purpose === 'keep' || purpose === 'keep-pods' : purpose === 'keep' && !changesFiles;
  const fatal = broken.filter((part) => !isTolerated(part));
  // the templates would report the same values again
  if (hasInvalidValues) throw clusterFileError(workspace.show(workspace.clusterFile), diagnostics);
  rejectBroken(fatal, errors);

  const context = { ...unchecked.context, keepsSettings: purpose === 'keep', keepsPods: purpose === 'keep-pods' };
  const config = { ...unchecked, context };
  const found = [
    ...asWarnings(broken.flatMap((part) => part.diagnostics)),
    ...diagnostics,
    ...checkCluster(config.cluster, config.context),
    ...(purpose === 'validate' ? await checkStatedUserData(config.cluster) : []),
  ];
  const allowsUnsafe = context.keepsSettings || context.keepsPods || options.allowsUnsafeSettings;
  const judge = (each: readonly Diagnostic[]) =>
    judgeSettings(config.cluster, each, allowsUnsafe ? 'warning' : 'error');
  const all = uniqueDiagnostics(
    judge(found).map((diagnostic) =>
      purpose === 'validate' && diagnostic.dependsOnNode ? { ...diagnostic, severity: 'error' } : diagnostic,
    ),
  );
  if (all.some((diagnostic) => diagnostic.severity === 'error')) {
    // a warning about a template can be the cause, such as one of joined lines
    const causes = [...context.templates.values()].flatMap((template) => template.lastResult()?.warnings ?? []);
    throw clusterFileError(workspace.show(workspace.clusterFile), [...causes, ...all]);
  }

  const ofTemplates = checkUserTemplates(config.cluster, config.context);
  const templateDiagnostics = judge(ofTemplates);
  // other commands only warn here, and fail later if they need the API objects of these templates
  const isFatal = ({ severity, unsafe }: Diagnostic) => severity === 'error' && (purpose === 'validate' || unsafe);
  if (templateDiagnostics.some(isFatal))
    throw clusterFileError(workspace.show(workspace.clusterFile), [...all, ...templateDiagnostics]);

  const unused = purpose === 'validate' ? unusedExceptions(config.cluster, [...found, ...ofTemplates]) : [];
  return { ...config, warnings: [...all, ...asWarnings(templateDiagnostics), ...unused] };
}

/**
 * Also reads `addons/` and `charts/`, for commands that do not apply them.
 * @throws BootstrapError `cluster-file` with their errors
 */
export async function withAddonWarnings(config: CheckedCluster): Promise<CheckedCluster> {
  const ofCharts = await checkArchives(config.charts(), config.cluster);
  if (ofCharts.some(({ severity }) => severity === 'error'))
    throw new BootstrapError('cluster-file', 'a chart cannot be installed', { diagnostics: ofCharts });

  const locked = lockedFiles(config).map((file) => warningAt(undefined, `${file} is encrypted, and was not checked`));
  const files = config.addons() ?? [];
  const ofValues = config.charts().flatMap(({ warnings }) => warnings);
  const objects = files.flatMap((file) => file.objects);
  const network = [...missingProxy(config.cluster, files), ...policiesWithoutEffect(config.cluster, objects)];

  return {
    ...config,
    warnings: [...config.warnings, ...addonWarnings(files), ...ofValues, ...locked, ...network, ...ofCharts],
  };
}

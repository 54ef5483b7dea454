import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { allNodes, type Cluster, type PackageSettings } from '../../config/cluster.ts';
import {
  clusterFileError,
  effectiveSpec,
  type InspectedCluster,
  inspectCluster,
  type LoadedCluster,
  type LoadOptions,
  loadCluster,
  profilesOf,
} from '../../config/load.ts';
import type { FillProfile } from '../../config/profiles/with-values.ts';
import type { GivenSources } from '../../config/read/sources.ts';
import { mergeTrees, type Tree } from '../../config/tree.ts';
import { openOfflineBundle } from '../../offline/bundle.ts';
import type { OwnAddons } from '../../render/cluster/charts.ts';
import type { RenderContext } from '../../render/context.ts';
import { judgeSettings } from '../../rules/unsafe-settings.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, type Diagnostic, diagnosticsOf, warning, warningAt } from '../../util/errors.ts';
import { renewLocksInThread } from '../../util/lock.ts';
import { findPoolBypasses } from '../pools.ts';
import { readOpenFiles } from '../records/open-files.ts';
import type { Workspace } from '../workspace.ts';
import { withEditedValues } from './edit-values.ts';
import { inputDigest } from './input-digest.ts';
import { lazyAddons } from './lazy-addons.ts';
import { missingAddons } from './missing-addons.ts';
import { fillProfile } from './profile-template.ts';
import { checkEncryptedSources, decryptSources, undecidedCopies } from './secret-sources.ts';
import { misnamedFiles, templateFinder, unusedFiles } from './template-files.ts';
import { type BrokenPart, loadRendering } from './templates.ts';
import { overridesWithoutEffect } from './value-users.ts';

/**
 * Loads the cluster of a directory. src/config parses and validates the cluster file; this file adds what else the directory provides:
 * templates, encrypted sources, the offline bundle and addons. Most commands call it through check-cluster.ts.
 */

/** Command-line options that override the cluster file, or apply to `addons/`. */
export interface ClusterOptions {
  readonly profile?: readonly string[] | undefined;
  readonly set?: readonly string[] | undefined;
  /** Instead of `spec.bundle.file`. */
  readonly bundle?: string | undefined;
  /** Delete objects of addons that are no longer in any file of `addons/`. */
  readonly prune?: boolean | undefined;
  /** Render only these workers, because the command does not need the files of the others. */
  readonly onlyWorkers?: readonly string[] | undefined;
  /** Do not download charts. */
  readonly frozen?: boolean | undefined;
  /** Repeat upgrades of charts that were rolled back. */
  readonly retry?: boolean | undefined;
  /** The command replaces a machine, or continues a rotation: settings that cannot work are only warnings. */
  readonly allowsUnsafeSettings?: boolean;
  /** See {@link RenderContext.allowsMissingPins}. */
  readonly allowsMissingPins?: boolean;
  /** The command may have loaded this cluster before. If the input is the same, its nodes are not drafted again. */
  readonly reusesDrafts?: boolean;
}

/** A cluster file that is not on disk yet. */
export interface NewClusterFile {
  /** Without a byte-order mark, with LF line endings. */
  readonly text: string;
  /** Files that it refers to and that do not exist yet. */
  readonly sources?: GivenSources | undefined;
}

/** A cluster without errors, and what is needed to render it. */
export interface CheckedCluster extends OwnAddons {
  readonly cluster: Cluster;
  readonly context: RenderContext;
  /** See {@link inputDigest}. */
  readonly input: string;
  readonly warnings: readonly Diagnostic[];
}

/** A cluster with all of its errors that can be found without rendering it. */
export interface UncheckedCluster
  extends Omit<CheckedCluster, 'warnings'>,
    Omit<InspectedCluster, 'cluster' | 'document' | 'templateNames'> {
  readonly broken: readonly BrokenPart[];
}

/**
 * Loads the cluster of this workspace.
 * @throws BootstrapError with every error in the cluster file
 */
export function load(workspace: Workspace, options: ClusterOptions, newFile?: NewClusterFile): LoadedCluster {
  const { cluster, warnings } = withHint(workspace, () => loadCluster(loadOptions(workspace, options, newFile)));
  return { cluster, warnings: judgeSettings(cluster, warnings, 'warning') };
}

/** Above this number of nodes, a thread renews the locks: rendering thousands can block the event loop for longer than a lock is valid. */
const MANY_NODES = 20;

/**
 * Loads a cluster despite its errors.
 * @throws BootstrapError if it has no nodes
 */
export async function loadUnchecked(
  workspace: Workspace,
  options: ClusterOptions,
  newFile?: NewClusterFile,
): Promise<UncheckedCluster> {
  const loadingOptions = loadOptions(workspace, options, newFile);
  const inspect = () => withHint(workspace, () => inspectCluster(loadingOptions));
  // only the loaded cluster shows which files must be decrypted
  const first = inspect();
  const failures = await decryptSources(workspace, first.cluster);
  const inspected = failures ? inspect() : first;
  const { cluster: unfilled, document, omitted, templateNames, hasInvalidValues } = inspected;
  if (!unfilled) throw clusterFileError(loadingOptions.shown, inspected.diagnostics);
  const diagnostics = [...inspected.diagnostics, ...checkEncryptedSources(workspace, unfilled, failures)];
  renewLocksInThread(allNodes(unfilled).length > MANY_NODES);

  const { cluster, context, broken, warnings } = await loadRendering(
    workspace,
    withEditedValues(unfilled, workspace.valuesEditor),
  );

  for (const error of undecidedCopies(workspace, cluster))
    broken.push({ kind: 'copy', changesFiles: true, diagnostics: diagnosticsOf(error), error });

  let { packages } = cluster;
  try {
    // opened only to check that the file of --bundle is usable
    if (options.bundle !== undefined) openOfflineBundle(resolve(options.bundle));
    packages ??= bundledPackages(cluster);
  } catch (error) {
    broken.push({ kind: 'bundle', changesFiles: false, diagnostics: diagnosticsOf(error), error });
  }

  const missing = await missingAddons(workspace);
  const input = inputDigest(workspace, document, unfilled);
  const isValid = !broken.length && ![...diagnostics, ...warnings].some(({ severity }) => severity === 'error');
  // warnings about pools, which are groups of workers that boot from shared user-data; see `pools.ts`
  const ofPools = isValid ? await findPoolBypasses(workspace, { cluster, context }) : [];

  const current = { input, cluster: { ...cluster, packages }, templates: context.templates };
  const isReusable = isValid && !workspace.valuesEditor;
  const drafted = isReusable ? sameAsLastLoaded(workspace, current, options) : current;

  return {
    cluster: drafted.cluster,
    context: {
      ...context,
      templates: drafted.templates,
      sourceNames: [...(context.sourceNames ?? []), ...templateNames],
      onlyWorkers: options.onlyWorkers,
      allowsMissingPins: options.allowsMissingPins,
      openFiles: readOpenFiles(workspace.dir, cluster, input),
    },
    diagnostics: [
      ...warnAboutOtherSpelling(workspace),
      ...unusedFiles(workspace, cluster, omitted),
      ...misnamedFiles(workspace, cluster),
      ...missing.map(({ message, hint }) => warning(message, hint)),
      ...(broken.length ? [] : overridesWithoutEffect(cluster, templateNames, context)),
      ...diagnostics,
      ...warnings,
      ...ofPools.map(({ warning }) => warning),
    ],
    input,
    omitted,
    hasInvalidValues,
    broken,
    ...lazyAddons(workspace, cluster, options, missing),
  };
}

/** A draft is a rendering without keys (`draftCluster`). Drafts are cached by the identity of these objects; `input` is their digest. */
type DraftSources = Pick<CheckedCluster, 'input' | 'cluster'> & Pick<RenderContext, 'templates'>;

const lastLoaded = new WeakMap<Workspace, DraftSources>();

/**
 * Returns the objects of the previous load if the input is the same, so that their cached drafts are used. This needs
 * `reusesDrafts`, because an edit with the same digest can still have moved the lines that messages refer to.
 */
function sameAsLastLoaded(workspace: Workspace, current: DraftSources, { reusesDrafts }: ClusterOptions): DraftSources {
  const last = lastLoaded.get(workspace);
  if (reusesDrafts && last?.input === current.input) return last;

  lastLoaded.set(workspace, current);
  return current;
}

/** If the bundle has packages, `spec.packages` is not needed. */
function bundledPackages({ bundle }: Pick<Cluster, 'bundle'>): PackageSettings | undefined {
  if (!bundle || !existsSync(bundle.file) || !openOfflineBundle(bundle.file).platforms.size) return undefined;
  const fromBundle = (name: string) => ({ kind: 'bundle', name }) as const;
  const defaults = { containerdVersion: '', drain: true, openFirewalld: false, permissiveSelinux: false };
  return { kubelet: fromBundle('kubelet'), containerd: fromBundle('containerd'), ...defaults };
}

function loadOptions(workspace: Workspace, options: ClusterOptions, newFile?: NewClusterFile): LoadOptions {
  const { dir, clusterFile, show, profileFolders, trusted } = workspace;
  const sets = [...(options.set ?? [])];
  if (options.bundle !== undefined) sets.push(`spec.bundle.file=${JSON.stringify(resolve(options.bundle))}`);

  return {
    file: clusterFile,
    shown: show(clusterFile),
    profileFolders,
    show,
    findTemplates: (profiles) => templateFinder(workspace, profiles),
    fillProfile: fillerFor(workspace),
    dir,
    trusted,
    ...(newFile && { text: newFile.text }),
    ...(newFile?.sources && { sources: newFile.sources }),
    ...(options.profile && { profiles: options.profile }),
    sets,
  };
}

const fillerFor =
  (workspace: Workspace): FillProfile =>
  (template, view) =>
    fillProfile(workspace, template, view);

/** What the profiles of a cluster file set. Nothing is validated. */
export const specOfProfiles = (workspace: Workspace, document: Tree): Tree | undefined =>
  profilesOf(document, workspace, fillerFor(workspace)).specs.reduce<Tree | undefined>(mergeTrees, undefined);

/** The `spec` of a cluster file with its profiles and the defaults. Nothing is validated. */
export const uncheckedSpec = (workspace: Workspace, document: Tree): Tree =>
  effectiveSpec(document, profilesOf(document, workspace, fillerFor(workspace)), workspace);

/** Adds a hint to the error for a missing cluster file. */
export function withHint<T>({ clusterFile, show }: Workspace, read: () => T): T {
  try {
    return read();
  } catch (error) {
    if (!(error instanceof BootstrapError) || error.missingFile !== show(clusterFile)) throw error;

    const hint = `${suggest('bootstrap init')} creates a cluster file; --dir and --file set its location`;
    throw new BootstrapError('usage', error.message, { hint });
  }
}

/** Warns about `cluster.yml`, which is ignored: a user who edits it would not see any effect. */
function warnAboutOtherSpelling({ clusterFile, show }: Workspace): readonly Diagnostic[] {
  const other = clusterFile.replace(/\/cluster\.yaml$/, '/cluster.yml');
  if (other === clusterFile || !existsSync(other)) return [];
  const message = `${show(other)} is not read: the cluster file is ${show(clusterFile)}`;
  return [warningAt(undefined, message, 'keep one of the two')];
}

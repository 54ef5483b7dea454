import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { judgeSettings, unusedExceptions } from '../changes/unsafe-settings.ts';
import { allNodes, type Cluster, type PackageSettings } from '../config/cluster.ts';
import {
  clusterFileError,
  effectiveSpec,
  type InspectedCluster,
  inspectCluster,
  type LoadedCluster,
  type LoadOptions,
  loadCluster,
  profilesOf,
} from '../config/load.ts';
import { findProfile, type ProfileFolder } from '../config/profiles/find.ts';
import type { FillProfile } from '../config/profiles/with-values.ts';
import { OUTSIDE } from '../config/read/allowed-paths.ts';
import type { GivenSources } from '../config/read/sources.ts';
import { mergeTrees, type Tree } from '../config/tree.ts';
import { loadCatalogue } from '../kubernetes/catalogue.ts';
import { openOfflineBundle } from '../offline/bundle.ts';
import type { IdentitySource } from '../pki/age/stream.ts';
import type { KeyPool } from '../pki/x509/keys.ts';
import { type Addon, addonWarnings } from '../render/cluster/addons.ts';
import { lockedFiles, type OwnAddons, type RenderedChart } from '../render/cluster/charts.ts';
import { missingProxy, policiesWithoutEffect } from '../render/cluster/network-addons.ts';
import { asWarnings, type RenderContext } from '../render/context.ts';
import { readExtensionScript } from '../render/credentials/extension.ts';
import { checkCluster } from '../render/render.ts';
import { builtinTemplates } from '../render/template/builtin.ts';
import { checkUserTemplates } from '../render/template/check.ts';
import { fillSources } from '../render/template/sources.ts';
import { type Partials, TEMPLATE_NAMES } from '../render/template/template.ts';
import { withUserTemplates } from '../render/template/user.ts';
import {
  BootstrapError,
  type Diagnostic,
  diagnosticsOf,
  placedError,
  uniqueDiagnostics,
  warning,
  warningAt,
} from '../util/errors.ts';
import { renewLocksInThread } from '../util/lock.ts';
import { HelmMissing, hasHelm } from '../util/run-helm.ts';
import { checkArchives, storeCharts } from './chart-archives.ts';
import { readOpenFiles } from './directory/open-files.ts';
import { type ValuesEditor, withEditedValues } from './edit-values.ts';
import { inputDigest } from './input-digest.ts';
import { loadAddons, loadCharts } from './load-addons.ts';
import { missingAddons } from './missing-addons.ts';
import { findPartials } from './partials.ts';
import { findPoolBypasses } from './pools.ts';
import { fillProfile } from './profile-template.ts';
import { renderCharts } from './render-charts.ts';
import { checkEncryptedSources, decryptSources, undecidedCopies } from './secret-sources.ts';
import { checkStatedUserData } from './stated-user-data.ts';
import {
  checkSourceFiles,
  misnamedFiles,
  sourceMatcher,
  type TemplateFile,
  templateFiles,
  templateFinder,
  templateFolders,
  unusedFiles,
} from './template-files.ts';
import { overridesWithoutEffect } from './value-users.ts';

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
}

/** A cluster file that is not on disk yet. */
interface NewClusterFile {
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

/** A bundle, a template or a decrypted copy that cannot be used. The cluster is loaded without it. */
interface BrokenPart {
  readonly kind: 'bundle' | 'copy' | 'template' | 'common template';
  /** Whether the files of the nodes would be different with it. */
  readonly changesFiles: boolean;
  readonly diagnostics: readonly Diagnostic[];
  readonly error: unknown;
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
export function load(space: Workspace, options: ClusterOptions, newFile?: NewClusterFile): LoadedCluster {
  const { cluster, warnings } = withHint(space, () => loadCluster(loadOptions(space, options, newFile)));
  return { cluster, warnings: judgeSettings(cluster, warnings, 'warning') };
}

/**
 * Loads the cluster and also runs the checks that need rendering: flags, patches, files, ports.
 * @param purpose with `validate`, files that the cluster file does not install count as missing. With `keep`, the command installs no
 * settings, so errors in them are only warnings. With `keep-pods`, that applies only to invalid static pods of the user, and to
 * settings that need an exception.
 * @throws BootstrapError with all errors from loading and from these checks
 */
export async function loadChecked(
  space: Workspace,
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
  } = await loadUnchecked(space, options, newFile);
  // an error in the cluster file can be the reason why a template is unknown or lacks a value
  const errors = diagnostics.filter(({ severity }) => severity === 'error');
  // a recovery or a backup can do with the encrypted file, which is what the team has
  const isTolerated = ({ kind, changesFiles }: BrokenPart) =>
    kind === 'copy' ? purpose === 'keep' || purpose === 'keep-pods' : purpose === 'keep' && !changesFiles;
  const fatal = broken.filter((part) => !isTolerated(part));
  // the templates would report the same values again
  if (hasInvalidValues) throw clusterFileError(space.show(space.clusterFile), diagnostics);
  rejectBroken(fatal, errors);

  const context = { ...unchecked.context, keepsSettings: purpose === 'keep', keepsPods: purpose === 'keep-pods' };
  const loaded = { ...unchecked, context };
  const found = [
    ...asWarnings(broken.flatMap((part) => part.diagnostics)),
    ...diagnostics,
    ...checkCluster(loaded.cluster, loaded.context),
    ...(purpose === 'validate' ? await checkStatedUserData(loaded.cluster) : []),
  ];
  const allowsUnsafe = context.keepsSettings || context.keepsPods || options.allowsUnsafeSettings;
  const judge = (each: readonly Diagnostic[]) =>
    judgeSettings(loaded.cluster, each, allowsUnsafe ? 'warning' : 'error');
  const all = uniqueDiagnostics(
    judge(found).map((diagnostic) =>
      purpose === 'validate' && diagnostic.dependsOnNode ? { ...diagnostic, severity: 'error' } : diagnostic,
    ),
  );
  if (all.some((diagnostic) => diagnostic.severity === 'error')) {
    // a warning about a template can be the cause, such as one of joined lines
    const causes = [...context.templates.values()].flatMap((template) => template.lastResult()?.warnings ?? []);
    throw clusterFileError(space.show(space.clusterFile), [...causes, ...all]);
  }

  const ofTemplates = checkUserTemplates(loaded.cluster, loaded.context);
  const templateDiagnostics = judge(ofTemplates);
  // other commands only warn here, and fail later if they need the API objects of these templates
  const isFatal = ({ severity, unsafe }: Diagnostic) => severity === 'error' && (purpose === 'validate' || unsafe);
  if (templateDiagnostics.some(isFatal))
    throw clusterFileError(space.show(space.clusterFile), [...all, ...templateDiagnostics]);

  const unused = purpose === 'validate' ? unusedExceptions(loaded.cluster, [...found, ...ofTemplates]) : [];
  return { ...loaded, warnings: [...all, ...asWarnings(templateDiagnostics), ...unused] };
}

/** @throws BootstrapError with the error of the bundle or a copy, or with the errors in all templates */
function rejectBroken(broken: readonly BrokenPart[], others: readonly Diagnostic[] = []): void {
  const single = broken.find(({ kind }) => kind === 'bundle' || kind === 'copy');
  if (single) throw single.error;
  const diagnostics = broken.flatMap((part) => part.diagnostics);
  if (diagnostics.length)
    throw new BootstrapError('cluster-file', 'there are errors in the templates', {
      diagnostics: [...others, ...diagnostics],
    });
}

/** Above this number of nodes, a thread renews the locks: rendering thousands can block the event loop for longer than a lock is valid. */
const MANY_NODES = 20;

/**
 * Loads a cluster despite its errors.
 * @throws BootstrapError if it has no nodes
 */
export async function loadUnchecked(
  space: Workspace,
  options: ClusterOptions,
  newFile?: NewClusterFile,
): Promise<UncheckedCluster> {
  const loadingOptions = loadOptions(space, options, newFile);
  const inspect = () => withHint(space, () => inspectCluster(loadingOptions));
  // only the loaded cluster shows which files must be decrypted
  const first = inspect();
  const failures = await decryptSources(space, first.cluster);
  const inspected = failures ? inspect() : first;
  const { cluster: unfilled, document, omitted, templateNames, hasInvalidValues } = inspected;
  if (!unfilled) throw clusterFileError(loadingOptions.shown, inspected.diagnostics);
  const diagnostics = [...inspected.diagnostics, ...checkEncryptedSources(space, unfilled, failures)];
  renewLocksInThread(allNodes(unfilled).length > MANY_NODES);

  const { cluster, context, broken, warnings } = await loadRendering(
    space,
    withEditedValues(unfilled, space.valuesEditor),
  );

  for (const error of undecidedCopies(space, cluster))
    broken.push({ kind: 'copy', changesFiles: true, diagnostics: diagnosticsOf(error), error });

  let { packages } = cluster;
  try {
    // opened only to check that the file of --bundle is usable
    if (options.bundle !== undefined) openOfflineBundle(resolve(options.bundle));
    packages ??= bundledPackages(cluster);
  } catch (error) {
    broken.push({ kind: 'bundle', changesFiles: false, diagnostics: diagnosticsOf(error), error });
  }

  const missing = await missingAddons(space);
  const input = inputDigest(space, document, unfilled);
  const isValid = !broken.length && ![...diagnostics, ...warnings].some(({ severity }) => severity === 'error');
  const ofPools = isValid ? await findPoolBypasses(space, { cluster, context }) : [];

  return {
    cluster: { ...cluster, packages },
    context: {
      ...context,
      sourceNames: [...(context.sourceNames ?? []), ...templateNames],
      onlyWorkers: options.onlyWorkers,
      allowsMissingPins: options.allowsMissingPins,
      openFiles: readOpenFiles(space.dir, cluster, input),
    },
    diagnostics: [
      ...warnAboutOtherSpelling(space),
      ...unusedFiles(space, cluster, omitted),
      ...misnamedFiles(space, cluster),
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
    ...lazyAddons(space, cluster, options, missing),
  };
}

/** Most commands need neither `addons/` nor charts, so they are read on first use. */
function lazyAddons(
  space: Workspace,
  cluster: Cluster,
  options: ClusterOptions,
  missing: readonly BootstrapError[],
): OwnAddons {
  let cache: { readonly found: readonly Addon[] | undefined } | undefined;
  const addons = () => {
    // encrypted files may have been decrypted in the meantime
    if (!cache || cache.found?.some(({ locked }) => locked)) cache = { found: loadAddons(space, cluster) };
    return cache.found;
  };

  const charts = () => loadCharts(space, cluster, options.retry);
  const render = async (): Promise<readonly RenderedChart[]> => {
    if (!cluster.charts.length) return [];
    if (!(await hasHelm()))
      return charts().map((each) => ({
        ...each,
        objects: [],
        definitions: [],
        failure: new HelmMissing(),
        lacksHelm: true,
      }));

    await storeCharts(charts(), cluster, options.frozen === true);
    return renderCharts(charts(), addons() ?? [], cluster);
  };

  let rendered: Promise<readonly RenderedChart[]> | undefined;
  const renderOnce = () => {
    rendered ??= render();
    return rendered;
  };

  const prunes = (object: string) => {
    const [first] = missing;
    if (!options.prune || !first) return options.prune === true;
    throw new BootstrapError('refused', `--prune would delete ${object}, but ${first.message}`, {
      hint: first.hint ?? '',
    });
  };

  return { addons, charts, renderCharts: renderOnce, prunes };
}

/** If the bundle has packages, `spec.packages` is not needed. */
function bundledPackages({ bundle }: Pick<Cluster, 'bundle'>): PackageSettings | undefined {
  if (!bundle || !existsSync(bundle.file) || !openOfflineBundle(bundle.file).platforms.size) return undefined;
  const fromBundle = (name: string) => ({ kind: 'bundle', name }) as const;
  const defaults = { containerdVersion: '', drain: true, openFirewalld: false, permissiveSelinux: false };
  return { kubelet: fromBundle('kubelet'), containerd: fromBundle('containerd'), ...defaults };
}

function loadOptions(space: Workspace, options: ClusterOptions, newFile?: NewClusterFile): LoadOptions {
  const { dir, clusterFile, show, profileFolders, trusted } = space;
  const sets = [...(options.set ?? [])];
  if (options.bundle !== undefined) sets.push(`spec.bundle.file=${JSON.stringify(resolve(options.bundle))}`);

  return {
    file: clusterFile,
    shown: show(clusterFile),
    profileFolders,
    show,
    findTemplates: (profiles) => templateFinder(space, profiles),
    fillProfile: fillerFor(space),
    dir,
    trusted,
    ...(newFile && { text: newFile.text }),
    ...(newFile?.sources && { sources: newFile.sources }),
    ...(options.profile && { profiles: options.profile }),
    sets,
  };
}

const fillerFor =
  (space: Workspace): FillProfile =>
  (template, view) =>
    fillProfile(space, template, view);

/** What the profiles of a cluster file set. Nothing is validated. */
export const specOfProfiles = (space: Workspace, document: Tree): Tree | undefined =>
  profilesOf(document, space, fillerFor(space)).specs.reduce<Tree | undefined>(mergeTrees, undefined);

/** The `spec` of a cluster file with its profiles and the defaults. Nothing is validated. */
export const uncheckedSpec = (space: Workspace, document: Tree): Tree =>
  effectiveSpec(document, profilesOf(document, space, fillerFor(space)), space);

/** Adds a hint to the error for a missing cluster file. */
export function withHint<T>({ clusterFile, show }: Workspace, read: () => T): T {
  try {
    return read();
  } catch (error) {
    if (!(error instanceof BootstrapError) || error.missingFile !== show(clusterFile)) throw error;

    const hint = '`bootstrap init` creates a cluster file; --dir and --file set its location';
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

/**
 * Checks the profiles from the command line.
 * @throws BootstrapError `usage` if one does not exist, or must not be read
 */
export function checkProfileNames(names: readonly string[], space: Workspace): void {
  for (const name of names) {
    try {
      findProfile({ name }, space);
    } catch (error) {
      const [problem] = error instanceof BootstrapError ? error.diagnostics : [];
      // a link out of profiles/ is an error of the cluster directory, which loading reports
      if (problem?.message.endsWith(OUTSIDE)) continue;
      if (!problem) throw error;
      throw new BootstrapError('usage', problem.message, problem.hint ? { hint: problem.hint } : {});
    }
  }
}

/** The directories of one run: the cluster directory and this package. */
export interface Workspace {
  readonly dir: string;
  readonly clusterFile: string;
  /** Formats a path for messages: relative to the working directory, unless that is longer. */
  readonly show: (path: string) => string;
  readonly profileFolders: readonly ProfileFolder[];
  /** The root directory of the package, with `profiles/` and `templates/`. */
  readonly packageDir: string;
  /**
   * If false, the cluster file may come from another person: it cannot read files outside of the cluster directory, start
   * programs on this machine or change it, unless the user allows it on the command line or in the environment.
   */
  readonly trusted: boolean;
  /** The user lets the command destroy the only copy of data: see `rejectLosses`. */
  readonly acceptsLosses?: boolean | undefined;
  /** The user's identities, which decrypt the snapshots and addons of this directory. */
  readonly ageIdentities: IdentitySource;
  /** Whether encrypted sources are decrypted with them, which may prompt. */
  readonly decryptsSources?: (() => boolean) | undefined;
  /** Only in a review. */
  readonly valuesEditor?: ValuesEditor | undefined;
  readonly keyPool?: KeyPool | undefined;
  /** Called whenever `nodes/` was written, with the paths there that have changed. */
  readonly onNodesWritten?: ((space: Workspace, changed: readonly string[]) => void) | undefined;
}

/**
 * Prepares the result of `load` for rendering.
 * @throws BootstrapError with the errors in all templates
 */
export async function prepareRendering(
  space: Workspace,
  unfilled: Cluster,
): Promise<Pick<CheckedCluster, 'cluster' | 'context'>> {
  const { cluster, context, broken } = await loadRendering(space, unfilled);
  rejectBroken(broken);
  return { cluster, context };
}

/**
 * Loads the flag catalogue of the cluster's minor version and all templates.
 * @param unfilled the cluster before the templates of its files, static pods and patches are filled in
 */
async function loadRendering(space: Workspace, unfilled: Cluster) {
  const partials = findPartials(space, unfilled.layers);
  const { templates, broken, warnings, hasIdleSources } = await loadTemplates(space, unfilled, partials);
  const { cluster, names: sourceNames, diagnostics } = await fillSources(unfilled, partials);
  const errors = diagnostics.filter(({ severity }) => severity === 'error');
  if (errors.length) broken.push({ kind: 'template', changesFiles: true, diagnostics: errors, error: undefined });

  const context: RenderContext = {
    catalogue: await loadCatalogue(cluster.version.minor),
    templates,
    sourceNames,
    hasIdleSources,
    ...(cluster.pki.extendOnNodes && { extensionScript: readExtensionScript(space.packageDir) }),
  };
  return {
    cluster,
    context,
    broken,
    warnings: [...warnings, ...diagnostics.filter(({ severity }) => severity === 'warning')],
  };
}

/**
 * Also reads `addons/` and `charts/`, for commands that do not apply them.
 * @throws BootstrapError `cluster-file` with their errors
 */
export async function withAddonWarnings(loaded: CheckedCluster): Promise<CheckedCluster> {
  const ofCharts = await checkArchives(loaded.charts(), loaded.cluster);
  if (ofCharts.some(({ severity }) => severity === 'error'))
    throw new BootstrapError('cluster-file', 'a chart cannot be installed', { diagnostics: ofCharts });

  const locked = lockedFiles(loaded).map((file) => warningAt(undefined, `${file} is encrypted, and was not checked`));
  const files = loaded.addons() ?? [];
  const ofValues = loaded.charts().flatMap(({ warnings }) => warnings);
  const objects = files.flatMap((file) => file.objects);
  const network = [...missingProxy(loaded.cluster, files), ...policiesWithoutEffect(loaded.cluster, objects)];

  return {
    ...loaded,
    warnings: [...loaded.warnings, ...addonWarnings(files), ...ofValues, ...locked, ...network, ...ofCharts],
  };
}

/** The built-in templates, replaced by those of the user in the order of {@link templateFolders}. */
async function loadTemplates(space: Workspace, cluster: Cluster, partials: Partials) {
  let templates = builtinTemplates();
  const broken: BrokenPart[] = [];
  const sources: TemplateFile[] = [];
  const isSource = sourceMatcher(space, cluster);

  for (const folder of templateFolders(space, cluster.layers)) {
    const kind = folder.dir === space.dir ? 'template' : 'common template';
    const isCommon = folder.source === 'common';
    const markBroken = (error: unknown, changesFiles: boolean) =>
      broken.push({ kind, changesFiles, diagnostics: diagnosticsOf(error), error });
    const add = async ({ name, file, source, read }: TemplateFile) => {
      if (name === 'cluster.yaml' && folder.source === 'profile')
        throw placedError(undefined, `${file} is in the wrong folder`, 'move it up, next to templates/');
      const own = { name, file, source, text: read(), isOptional: isCommon };
      templates = await withUserTemplates(templates, [own], partials);
    };

    try {
      for (const file of templateFiles(space, folder)) {
        const isBuiltin = TEMPLATE_NAMES.some((each) => each === file.name);
        // templates of files, static pods and patches are only collected here: `fillSources` renders them
        if (!isBuiltin && (isSource(file) || /^(?:pods|files|patches)\//.test(file.name))) sources.push(file);
        // `common/` may also contain templates of other programs, so there only a broken built-in name affects the nodes' files
        else await add(file).catch((error: unknown) => markBroken(error, !isCommon || isBuiltin));
      }
    } catch (error) {
      markBroken(error, true);
    }
  }

  return { templates, broken, ...checkSourceFiles(space, sources, cluster, isSource) };
}

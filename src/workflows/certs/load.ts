/**
 * Loads a cluster for the `certs` commands. Unlike the usual loader, it tolerates errors that cannot affect
 * certificates, so that a broken template does not prevent a renewal.
 */

import { effectOnCertificates } from '../../config/field-changes.ts';
import { clusterFileError } from '../../config/load.ts';
import { type KeyReader, unlockFor } from '../../directory/keys/unlock.ts';
import {
  type CheckedCluster,
  type ClusterOptions,
  loadUnchecked,
  type UncheckedCluster,
} from '../../directory/load/load-cluster.ts';
import { inputState } from '../../directory/records/open-work.ts';
import { type Workspace, withRenderedFiles } from '../../directory/workspace.ts';
import { inventoryOf } from '../../directory/write/certificates.ts';
import { type ListedCertificate, listPki } from '../../pki/list.ts';
import { missingLogins } from '../../pki/secrets/logins.ts';
import { openPkiStore } from '../../pki/store.ts';
import { addonWarnings } from '../../render/cluster/addons.ts';
import { asWarnings, type RenderContext } from '../../render/context.ts';
import { checkCluster } from '../../render/render.ts';
import { builtinTemplates } from '../../render/template/builtin.ts';
import { checkUserTemplates } from '../../render/template/check.ts';
import type { Template } from '../../render/template/template.ts';
import { judgeSettings } from '../../rules/unsafe-settings.ts';
import { suggest } from '../../util/advice.ts';
import { type Diagnostic, describeDiagnostic, diagnosticsOf, uniqueDiagnostics, warningAt } from '../../util/errors.ts';

/**
 * A cluster whose certificates can be checked and renewed. If `context.onlyCertificates` is set, only its rendered
 * certificates and keys may be used.
 */
export interface CertifiableCluster extends CheckedCluster {
  /** The errors that prevent `apply`, as warnings. They are also part of `warnings`. */
  readonly tolerated: readonly Diagnostic[];
  /** The errors that prevent rendering files or API objects. */
  readonly errors: readonly Diagnostic[];
  /** Whether this cluster's own files have errors. Templates in `common/` or of API objects, and missing exceptions do not count. */
  readonly hasOwnErrors: boolean;
}

/**
 * Loads a cluster to check or renew its certificates. That depends only on the identities of the nodes and on the keys:
 * certificates expire even if a template is broken, or a new version rejects a setting with which the cluster runs.
 * @throws BootstrapError `cluster-file` if errors affect the identities of the nodes, the keys, or the connections to
 *   the nodes
 */
export async function loadForCertificates(workspace: Workspace, options: ClusterOptions): Promise<CertifiableCluster> {
  const unchecked = await loadUnchecked(workspace, options);
  const { cluster, input, addons, charts, renderCharts, prunes } = unchecked;
  const store = openPkiStore(workspace.dir);
  const hasCaKey = store.read('ca.key') !== undefined;
  // A setting that cannot work normally needs an entry in `spec.exceptions`. For a renewal it is only a warning, unless the user
  // has edited the cluster file since it was last rendered.
  const isKept = () => options.allowsUnsafeSettings || inputState(workspace, input) !== 'edited';
  const judge = (diagnostics: readonly Diagnostic[]) =>
    diagnostics.some(({ unsafe }) => unsafe)
      ? judgeSettings(cluster, diagnostics, isKept() ? 'warning' : 'error')
      : diagnostics;
  const check = (context: RenderContext) => judge(checkCluster(cluster, context, hasCaKey));
  const found = uniqueDiagnostics([
    ...judge(unchecked.diagnostics),
    ...check(unchecked.context),
    ...missingLogins(cluster.registries, store),
  ]);
  const foundErrors = errorsIn(found);

  // only errors in the cluster's own files can prevent a renewal, not those in the shared templates of `common/`
  const failing = foundErrors.length ? failingTemplates(unchecked.context, check) : new Map<Template, Diagnostic[]>();
  const commonErrors = [...failing]
    .filter(([{ file }]) => !isOwnTemplate(workspace, file))
    .flatMap(([, errors]) => errors);
  const brokenTemplates = unchecked.broken.filter(({ kind }) => kind === 'template');
  const ownErrors = [
    ...foundErrors.filter((diagnostic) => !diagnostic.unsafe && !includes(commonErrors, diagnostic)),
    ...diagnosticsIn(brokenTemplates),
  ];
  if (ownErrors.length && affectsCertificates(workspace, unchecked))
    throw clusterFileError(workspace.show(workspace.clusterFile), uniqueDiagnostics([...found, ...ownErrors]));

  // any remaining error limits rendering to certificates
  const brokenFiles = unchecked.broken.filter(({ changesFiles }) => changesFiles);
  const isIncomplete = foundErrors.length > 0 || brokenFiles.length > 0;
  const usable = isIncomplete
    ? { ...withoutTemplates(unchecked.context, [...failing.keys()]), onlyCertificates: true }
    : unchecked.context;
  const ofTemplates = judge(checkUserTemplates(cluster, usable));
  const hasWrongResult = errorsIn(ofTemplates).some(({ unsafe }) => unsafe);
  const context = hasWrongResult ? { ...usable, onlyCertificates: true } : usable;

  const tolerated = asWarnings([...foundErrors, ...diagnosticsIn(unchecked.broken)]);
  const all = [...found, ...ofTemplates];
  const errors = uniqueDiagnostics([...errorsIn(all), ...diagnosticsIn(brokenFiles)]);
  const warnings = uniqueDiagnostics([...asWarnings(all), ...tolerated]);

  return {
    cluster,
    context,
    input,
    addons,
    charts,
    renderCharts,
    prunes,
    warnings,
    tolerated,
    errors,
    hasOwnErrors: ownErrors.length > 0,
  };
}

/** Adds warnings about `addons/`, and one if errors limit the renewal to certificates and keys. */
export function forRenewal(config: CertifiableCluster): CertifiableCluster {
  const consequence = 'only certificates and keys are updated, because other files cannot be rendered';
  const hint = `fix the errors that ${suggest('bootstrap config validate')} lists`;
  const skipped = config.context.onlyCertificates ? [warningAt(undefined, consequence, hint)] : [];
  return { ...config, warnings: [...config.warnings, ...asWarnings(addonProblems(config)), ...skipped] };
}

function addonProblems({ addons }: CheckedCluster): readonly Diagnostic[] {
  try {
    return addonWarnings(addons());
  } catch (error) {
    return diagnosticsOf(error);
  }
}

const diagnosticsIn = (broken: UncheckedCluster['broken']) => broken.flatMap(({ diagnostics }) => diagnostics);

const errorsIn = (diagnostics: readonly Diagnostic[]) => diagnostics.filter(({ severity }) => severity === 'error');

const includes = (diagnostics: readonly Diagnostic[], diagnostic: Diagnostic): boolean =>
  diagnostics.some((each) => describeDiagnostic(each) === describeDiagnostic(diagnostic));

const isOwnTemplate = (workspace: Workspace, file: string): boolean =>
  ['templates', 'profiles'].some((folder) => file.startsWith(`${workspace.show(`${workspace.dir}/${folder}`)}/`));

/** The user's templates that cause errors, with these errors. Each is checked alone, against the built-in ones. */
function failingTemplates(context: RenderContext, check: (context: RenderContext) => readonly Diagnostic[]) {
  const userTemplates = [...context.templates.values()].filter(({ builtin }) => !builtin);
  const failing = new Map<Template, Diagnostic[]>();
  const withNone = userTemplates.length ? check(withoutTemplates(context, userTemplates)) : [];

  for (const template of userTemplates) {
    const others = userTemplates.filter((each) => each !== template);
    const withOnlyThis = check(withoutTemplates(context, others));
    const added = errorsIn(withOnlyThis).filter((diagnostic) => !includes(withNone, diagnostic));
    if (added.length) failing.set(template, added);
  }
  return failing;
}

/** Replaces these templates by the built-in ones, which are enough to find the pods that a certificate restarts. */
function withoutTemplates(context: RenderContext, dropped: readonly Template[]): RenderContext {
  const builtin = [...builtinTemplates()].filter(([name]) => dropped.some((each) => each.name === name));
  return { ...context, templates: new Map([...context.templates, ...builtin]) };
}

/** Whether the errors in the cluster file could lead to wrong certificates, or there are no certificates yet. */
function affectsCertificates(workspace: Workspace, { cluster, diagnostics, omitted }: UncheckedCluster): boolean {
  const paths = errorsIn(diagnostics).map(({ at }) => at?.path ?? '');
  const cannotAffectCertificates = (path: string) => effectOnCertificates(path) === 'none';
  // `omitted` has the paths of invalid fields that were left out to load the cluster
  if (paths.some((path) => effectOnCertificates(path) === 'keys') || !omitted.every(cannotAffectCertificates))
    return true;

  const store = openPkiStore(workspace.dir);
  if (!store.read('ca.crt')) return true;
  if (!omitted.length && paths.every(cannotAffectCertificates)) return false;

  // if the existing certificates still match, the values with errors were not changed, or are not part of any
  // certificate
  const { certificates } = listPki(inventoryOf(workspace, cluster), store, { now: new Date() });
  return certificates.some(isMismatchedLeaf);
}

const isMismatchedLeaf = ({ kind, problems }: ListedCertificate): boolean => kind === 'leaf' && problems.length > 0;

/**
 * Loads a cluster and decrypts its keys, to renew certificates: errors that do not affect certificates are warnings.
 * @throws BootstrapError with errors in the identities of the nodes, or if encrypted keys cannot be decrypted
 */
export async function loadForRenewal(caller: KeyReader, workspace: Workspace, options: ClusterOptions) {
  const found = withRenderedFiles(workspace, forRenewal(await loadForCertificates(workspace, options)));
  await unlockFor(caller, workspace, found.cluster);
  return { ...found, context: { ...found.context, isRenewal: true } };
}

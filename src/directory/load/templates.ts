import type { Cluster } from '../../config/cluster.ts';
import { loadCatalogue } from '../../kubernetes/catalogue.ts';
import type { RenderContext } from '../../render/context.ts';
import { readExtensionScript } from '../../render/credentials/extension.ts';
import { builtinTemplates } from '../../render/template/builtin.ts';
import { fillSources } from '../../render/template/sources.ts';
import { type Partials, TEMPLATE_NAMES } from '../../render/template/template.ts';
import { withUserTemplates } from '../../render/template/user.ts';
import { BootstrapError, type Diagnostic, diagnosticsOf, placedError } from '../../util/errors.ts';
import type { Workspace } from '../workspace.ts';
import type { CheckedCluster } from './load-cluster.ts';
import { findPartials } from './partials.ts';
import {
  checkSourceFiles,
  sourceMatcher,
  type TemplateFile,
  templateFiles,
  templateFolders,
} from './template-files.ts';

/**
 * Loads the templates and the Kubernetes data that rendering needs. A part that fails to load is returned as a `BrokenPart`, so that the
 * caller decides whether it stops the command.
 */

/** A bundle, a template or a decrypted copy that cannot be used. The cluster is loaded without it. */
export interface BrokenPart {
  readonly kind: 'bundle' | 'copy' | 'template' | 'common template';
  /** Whether the files of the nodes would be different with it. */
  readonly changesFiles: boolean;
  readonly diagnostics: readonly Diagnostic[];
  readonly error: unknown;
}

/** @throws BootstrapError with the error of the bundle or a copy, or with the errors in all templates */
export function rejectBroken(broken: readonly BrokenPart[], others: readonly Diagnostic[] = []): void {
  const single = broken.find(({ kind }) => kind === 'bundle' || kind === 'copy');
  if (single) throw single.error;
  const diagnostics = broken.flatMap((part) => part.diagnostics);
  if (diagnostics.length)
    throw new BootstrapError('cluster-file', 'there are errors in the templates', {
      diagnostics: [...others, ...diagnostics],
    });
}

/**
 * Prepares the result of `load` for rendering.
 * @throws BootstrapError with the errors in all templates
 */
export async function prepareRendering(
  workspace: Workspace,
  unfilled: Cluster,
): Promise<Pick<CheckedCluster, 'cluster' | 'context'>> {
  const { cluster, context, broken } = await loadRendering(workspace, unfilled);
  rejectBroken(broken);
  return { cluster, context };
}

/**
 * Loads the flag catalogue of the cluster's minor version and all templates.
 * @param unfilled the cluster before the templates of its files, static pods and patches are filled in
 */
export async function loadRendering(workspace: Workspace, unfilled: Cluster) {
  const partials = findPartials(workspace, unfilled.layers);
  const { templates, broken, warnings, hasIdleSources } = await loadTemplates(workspace, unfilled, partials);
  const { cluster, names: sourceNames, diagnostics } = await fillSources(unfilled, partials);
  const errors = diagnostics.filter(({ severity }) => severity === 'error');
  if (errors.length) broken.push({ kind: 'template', changesFiles: true, diagnostics: errors, error: undefined });

  const context: RenderContext = {
    catalogue: await loadCatalogue(cluster.version.minor),
    templates,
    sourceNames,
    hasIdleSources,
    ...(cluster.pki.extendOnNodes && { extensionScript: readExtensionScript(workspace.packageDir) }),
  };
  return {
    cluster,
    context,
    broken,
    warnings: [...warnings, ...diagnostics.filter(({ severity }) => severity === 'warning')],
  };
}

/** The built-in templates, replaced by those of the user in the order of {@link templateFolders}. */
async function loadTemplates(workspace: Workspace, cluster: Cluster, partials: Partials) {
  let templates = builtinTemplates();
  const broken: BrokenPart[] = [];
  const sources: TemplateFile[] = [];
  const isSource = sourceMatcher(workspace, cluster);

  for (const folder of templateFolders(workspace, cluster.layers)) {
    const kind = folder.dir === workspace.dir ? 'template' : 'common template';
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
      for (const file of templateFiles(workspace, folder)) {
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

  return { templates, broken, ...checkSourceFiles(workspace, sources, cluster, isSource) };
}

import { existsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { resolveProfiles } from '../../config/merge/profiles.ts';
import { loadUnchecked, type UncheckedCluster } from '../../directory/load/load-cluster.ts';
import { templateFiles, templateFolders } from '../../directory/load/template-files.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { asWarnings } from '../../render/context.ts';
import { builtinTemplates } from '../../render/template/builtin.ts';
import { fillAll } from '../../render/template/check.ts';
import { withOrigin } from '../../render/template/origin.ts';
import { sharedNamesOf, valueNames } from '../../render/template/scope.ts';
import { TEMPLATE_NAMES, type TemplateName, templateKindOf, templateOf } from '../../render/template/template.ts';
import { suggest } from '../../util/advice.ts';
import { readAsset } from '../../util/assets.ts';
import { BootstrapError } from '../../util/errors.ts';
import { didYouMean } from '../../util/text.ts';
import type { CommonOptions } from '../command-parts.ts';
import { processIo } from '../io.ts';
import { reportDiagnostics, table } from '../output/format.ts';
import { workspaceFor } from '../workspace.ts';

/** `templates list`: lists each template with the file that takes precedence. */
export async function listTemplates(options: CommonOptions): Promise<number> {
  const io = processIo(options);
  const { all, versionsOf, diagnostics } = await findTemplates(workspaceFor(options), options);
  reportDiagnostics(asWarnings(diagnostics), io);

  const data = all.map((name) => {
    const { builtin, own: overrides } = versionsOf(name);
    const { source, file } = overrides.at(-1) ?? builtin;
    return { name: `${name}.hbs`, source, file, replaces: overrides.slice(0, -1).map((each) => each.file) };
  });
  const rows = data.map(({ name, source, file, replaces }) => [
    name,
    source,
    replaces.length ? `${file} (replaces ${replaces.join(', ')})` : file,
  ]);
  io.result(data, () => table(['NAME', 'SOURCE', 'FILE'], rows));
  return 0;
}

/** `templates show NAME`: prints the template. On a terminal, it also lists the variables that the template can use. */
export async function showTemplate(options: CommonOptions, given = ''): Promise<number> {
  const io = processIo(options);
  const { all, versionsOf, config, diagnostics } = await findTemplates(workspaceFor(options), options);
  const name = templateNamed(given, all);

  // warn about broken profiles, because the user may expect the template from one of them
  const errors = diagnostics.filter(({ severity, at }) => severity === 'error' && at?.origin.kind === 'profile');
  reportDiagnostics(asWarnings(errors), io);

  const { builtin, own: overrides } = versionsOf(name);
  // skip empty files: in `templates show NAME > templates/NAME`, the shell has already created one
  const { source, file, read } = overrides.findLast((each) => each.read() !== '') ?? builtin;

  const { parseTemplate } = await import('../../render/template/compile.ts');
  const viewNames: string[] = [];
  if (isBuiltin(name)) {
    viewNames.push(...parseTemplate(builtin.file, builtin.read(), templateKindOf(name)).names);
    if (config) viewNames.push(...namesInView(name, config));
  }
  const values = config ? valueNames(config.cluster) : [];
  const names = [...new Set([...viewNames.sort(), ...sharedNamesOf(name), ...values])];

  // a built-in template, or that of a profile, gets a note of its origin, because the user may save it as an override
  const text = source === 'cluster' ? read() : withOrigin(source, read());
  if (io.isData) io.result({ name: `${name}.hbs`, source, file, names, text }, () => text);
  // not through `io.result`, which would adapt the `bootstrap` commands in the template's comments to this run
  else io.out(text.replace(/\n$/, ''));

  if (!io.isData && process.stdout.isTTY)
    io.note(`names in this template: ${names.join(', ')}, and values.NAME for each of spec.values`);
  return 0;
}

/** The variables in the view, the data that this cluster passes to a template. The built-in template may not use all of them. */
function namesInView(name: TemplateName, { cluster, context, diagnostics }: UncheckedCluster): readonly string[] {
  if (diagnostics.some(({ severity }) => severity === 'error')) return [];
  const builtin = { ...context, templates: builtinTemplates() };
  const { filled } = fillAll([templateOf(builtin, name)], cluster, builtin);
  return Object.keys(filled.get(name)?.view ?? {});
}

const isBuiltin = (name: string): name is TemplateName => TEMPLATE_NAMES.some((each) => each === name);

/** Accepts the name with or without `.hbs`, and the path of a file in `templates/`. */
function templateNamed(given: string, all: readonly string[]): string {
  const wanted = given.replace(/^templates\/|\.hbs$/g, '');
  const name = all.find((each) => each === wanted);
  if (name) return name;

  const containing = all.filter((each) => wanted && each.includes(wanted));
  const similar = containing.length ? `did you mean ${containing.join(' or ')}?` : didYouMean(wanted, all);
  throw new BootstrapError('usage', `template ${JSON.stringify(given)} does not exist`, {
    hint: similar ?? `${suggest('bootstrap templates list')} shows the names`,
  });
}

/** Finds the built-in and custom templates. Also works without a cluster file, and with errors in settings or templates. */
async function findTemplates(workspace: Workspace, options: CommonOptions) {
  const hasFile = options.file !== undefined || existsSync(workspace.clusterFile);
  const config = hasFile ? await loadUnchecked(workspace, options) : undefined;
  const chosen = (options.profile ?? []).map((name) => ({ name }));
  const { profiles, diagnostics } = config
    ? {
        profiles: config.cluster.layers,
        diagnostics: [...config.diagnostics, ...config.broken.flatMap((part) => part.diagnostics)],
      }
    : resolveProfiles(chosen, workspace);

  const files = templateFolders(workspace, profiles).flatMap((folder) => templateFiles(workspace, folder));
  const hasContent = (path: string) => Boolean(statSync(path, { throwIfNoEntry: false })?.size);
  const added = files.filter(({ name, path }) => !isBuiltin(name) && hasContent(path));
  const all = [...new Set([...TEMPLATE_NAMES, ...added.map(({ name }) => name)])];

  /** The built-in template, and the files that replace it. The last of these takes precedence. */
  const versionsOf = (name: string) => {
    const read = () => String(readAsset(join(workspace.packageDir, 'templates', `${name}.hbs`)));
    return { builtin: { source: 'built-in', file: '', read }, own: files.filter((file) => file.name === name) };
  };
  return { all, versionsOf, config, diagnostics };
}

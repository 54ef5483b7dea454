import type { ProfileText } from '../../config/profiles/find.ts';
import { placeOfVariable, variablesByLine } from '../../config/profiles/uses.ts';
import type { FilledProfile, ProfileView } from '../../config/profiles/with-values.ts';
import { schemasOf } from '../../config/secrets.ts';
import { asText, type MapTree, setAt } from '../../config/tree.ts';
import { compileTemplate } from '../../render/template/compile.ts';
import { fillTemplate } from '../../render/template/fill.ts';
import { sharedNamesOf } from '../../render/template/scope.ts';
import { type TemplateText, templatePlace } from '../../render/template/template.ts';
import { BootstrapError, errorAt } from '../../util/errors.ts';
import type { Workspace } from '../workspace.ts';
import { findPartials } from './partials.ts';

/**
 * Fills `cluster.yaml.hbs` of a profile.
 * @throws BootstrapError with the errors in the template
 */
export function fillProfile(workspace: Workspace, { file, text }: ProfileText, view: ProfileView): FilledProfile {
  const { name, profiles } = view;
  const values = workspace.valuesEditor?.edit(view.values, schemasOf(profiles)) ?? view.values;
  const compiled = compileTemplate(file, text, 'yaml', findPartials(workspace, profiles));
  rejectLaterNames(compiled.names, compiled.sources);

  const spec = setAt(undefined, ['values'], values, 'spec') as MapTree;
  const cluster = { name: asText(name) ?? '', spec, originalValues: workspace.valuesEditor?.originals };
  const template = { ...compiled, name: file, file, kind: 'yaml', builtin: false, isStrict: true } as const;
  const filled = fillTemplate(template, {}, { cluster });

  const variables = new Map(compiled.sources.map((source) => [source.file, variablesByLine(source.text)]));
  return {
    text: filled.text,
    names: compiled.names,
    warnings: filled.warnings,
    sourceOf({ line, column }) {
      const index = Math.min(line, filled.lines.length) - 1;
      const place = { file: filled.files[index] ?? file, line: filled.lines[index] ?? 1, column };
      const used = variables.get(place.file)?.[place.line - 1] ?? [];
      return { place, uses: used.slice(0, MOST_USES).map((variable) => placeOfVariable(variable, values, name)) };
    },
  };
}

/** The most variables that a message lists for one line of the template. */
const MOST_USES = 10;

/**
 * Rejects the variables that other templates can use, but `cluster.yaml.hbs` cannot, such as the list of nodes: they are computed
 * from its result. Without this check, `{{#if …}}` would silently treat them as false.
 */
function rejectLaterNames(names: readonly string[], sources: readonly TemplateText[]): void {
  const used = new Set(names.map((name) => name.replace(/[.[].*/, '')));
  const later = sharedNamesOf('').filter((name) => name !== 'clusterName' && used.has(name));

  const diagnostics = later.map((name) => {
    const tag = new RegExp(`\\{\\{[^}]*(?<![\\w-])(?<!\\w\\.)${name}\\b`);
    const places = sources.flatMap(({ file, text }) =>
      text.split('\n').flatMap((line, i) => (tag.test(line) ? templatePlace(file, i + 1, line.search(tag) + 1) : [])),
    );
    const message = `"${name}" is not known yet: cluster.yaml.hbs can use only values and clusterName`;
    return errorAt(places[0], message, 'use a value, or a template in spec.files or spec.patches');
  });
  if (diagnostics.length) throw new BootstrapError('cluster-file', 'the template cannot be filled', { diagnostics });
}

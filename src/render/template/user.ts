import { BootstrapError, errorAt } from '../../util/errors.ts';
import { didYouMean } from '../../util/text.ts';
import { helpersFor } from './helpers.ts';
import { makeTemplate, TEMPLATE_NAMES, type TemplateSet, templateKindOf, templatePlace } from './template.ts';

/** A template of the user: `name` is its path below the templates directory without `.hbs`. */
export interface UserTemplate {
  readonly name: string;
  /** For messages. */
  readonly file: string;
  readonly text: string;
  readonly isOptional?: boolean;
}

/**
 * Replaces templates in `base` with the user's templates of the same name. Only this function loads Handlebars' compiler. The templates can
 * only insert values, because the result runs on every control-plane node.
 * @throws BootstrapError with all errors and their places
 */
export async function withUserTemplates(base: TemplateSet, sources: readonly UserTemplate[]): Promise<TemplateSet> {
  if (!sources.length) return base;
  const [{ default: Handlebars }, { COMPILE_OPTIONS, parseTemplate }] = await Promise.all([
    import('handlebars'),
    import('./compile.ts'),
  ]);
  const templates = new Map(base);
  const diagnostics = [];
  for (const { name: given, file, text, isOptional } of sources) {
    const name = TEMPLATE_NAMES.find((each) => each === given);
    if (!name) {
      const hint = didYouMean(given, TEMPLATE_NAMES) ?? '`bootstrap templates list` shows the names';
      diagnostics.push(errorAt(templatePlace(file, 1, 1), `unknown template "${given}"`, hint));
      continue;
    }
    try {
      const kind = templateKindOf(name);
      const { ast, flags, names } = parseTemplate(file, text.replaceAll('\r\n', '\n'), kind);
      const instance = Handlebars.create();
      instance.registerHelper(helpersFor(kind) as unknown as Handlebars.HelperDeclareSpec);
      templates.set(
        name,
        makeTemplate(
          { name, file, builtin: false, text, flags, names, isOptional, replaces: templates.get(name) },
          instance.compile(ast, COMPILE_OPTIONS(kind)),
        ),
      );
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      diagnostics.push(...error.diagnostics);
    }
  }
  if (diagnostics.length)
    throw new BootstrapError('cluster-file', 'there are errors in the templates', { diagnostics });
  return templates;
}

import { suggest } from '../../util/advice.ts';
import { BootstrapError, errorAt } from '../../util/errors.ts';
import { didYouMean } from '../../util/text.ts';
import { makeTemplate } from './fill.ts';
import { digestOf } from './origin.ts';
import {
  PARTIALS,
  type Partials,
  TEMPLATE_NAMES,
  type TemplateSet,
  templateKindOf,
  templatePlace,
} from './template.ts';

/** A template of the user: `name` is its path below the templates directory without `.hbs`. */
export interface UserTemplate {
  readonly name: string;
  /** For messages. */
  readonly file: string;
  readonly text: string;
  /** `profile NAME`, `common` or `cluster`. */
  readonly source?: string;
  readonly isOptional?: boolean;
}

/**
 * Replaces templates in `base` with the user's templates of the same name. The templates can
 * only insert values, because the result runs on every control-plane node.
 * @throws BootstrapError with all errors and their places
 */
export async function withUserTemplates(
  base: TemplateSet,
  sources: readonly UserTemplate[],
  partials?: Partials,
): Promise<TemplateSet> {
  if (!sources.length) return base;

  const { compileTemplate } = await import('./compile.ts');
  const templates = new Map(base);
  const diagnostics = [];
  for (const { name: given, file, text, isOptional, source = 'cluster' } of sources) {
    // a partial is compiled with each template that includes it
    if (given.startsWith(PARTIALS)) continue;

    const name = TEMPLATE_NAMES.find((each) => each === given);
    if (!name) {
      const similar =
        didYouMean(given, TEMPLATE_NAMES) ?? `${suggest('bootstrap templates list')} shows the built-in names.`;
      const hint = `${similar} For a new static pod or file, add \`source: ${given}.hbs\` to an entry of spec.staticPods or spec.files`;
      diagnostics.push(errorAt(templatePlace(file, 1, 1), `unknown template "${given}"`, hint));
      continue;
    }

    try {
      const kind = templateKindOf(name);
      const compiled = compileTemplate(file, text, kind, partials);
      const origin = { source, digest: digestOf(text), replaces: templates.get(name) };
      templates.set(name, makeTemplate({ name, file, kind, builtin: false, text, isOptional, ...origin, ...compiled }));
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      diagnostics.push(...error.diagnostics);
    }
  }

  if (diagnostics.length)
    throw new BootstrapError('cluster-file', 'there are errors in the templates', { diagnostics });
  return templates;
}

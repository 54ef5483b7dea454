import Handlebars from 'handlebars/runtime.js';
import { templates } from '../../generated/templates.ts';
import { BLOCK_HELPERS } from './blocks.ts';
import { makeTemplate } from './fill.ts';
import { INSERTING_HELPERS } from './helpers.ts';
import { type CompiledTemplate, TEMPLATE_NAMES, type TemplateSet, templateKindOf } from './template.ts';

/** The type of `handlebars/runtime.js`, which has no useful types itself. */
interface Runtime {
  create(): Runtime;
  registerHelper(helpers: object): void;
  template(spec: object): (view: object) => string;
}

const runtime = Handlebars as unknown as Runtime;

/** The built-in templates, precompiled by the build. */
export function builtinTemplates(): TemplateSet {
  const instance = runtime.create();
  instance.registerHelper({ ...INSERTING_HELPERS, ...BLOCK_HELPERS });

  return new Map(
    TEMPLATE_NAMES.map((name) => {
      const { file, spec, flags, digest }: CompiledTemplate = templates[name];
      let run: ((view: object) => string) | undefined;
      const runLazily = (view: object) => {
        run ??= instance.template(spec);
        return run(view);
      };

      const kind = templateKindOf(name);
      const template = makeTemplate({
        name,
        file,
        builtin: true,
        source: 'built-in',
        digest,
        flags,
        kind,
        run: runLazily,
      });
      return [name, template];
    }),
  );
}

import Handlebars from 'handlebars/runtime.js';
import { templates } from '../../generated/templates.ts';
import { helpersFor } from './helpers.ts';
import {
  type CompiledTemplate,
  makeTemplate,
  TEMPLATE_NAMES,
  type TemplateKind,
  type TemplateSet,
  templateKindOf,
} from './template.ts';

/** The type of `handlebars/runtime.js`, which has no useful types itself. */
interface Runtime {
  create(): Runtime;
  registerHelper(helpers: object): void;
  template(spec: object): (view: object) => string;
}

const runtime = Handlebars as unknown as Runtime;

/** A separate instance for each kind of template, without helpers that were registered elsewhere. */
function environment(kind: TemplateKind): Runtime {
  const instance = runtime.create();
  instance.registerHelper(helpersFor(kind));
  return instance;
}

/** The built-in templates, precompiled by the build. */
export function builtinTemplates(): TemplateSet {
  const environments = {
    yaml: environment('yaml'),
    systemd: environment('systemd'),
    words: environment('words'),
  };
  return new Map(
    TEMPLATE_NAMES.map((name) => {
      const { file, spec, flags }: CompiledTemplate = templates[name];
      let run: ((view: object) => string) | undefined;
      const lazily = (view: object) => {
        run ??= environments[templateKindOf(name)].template(spec);
        return run(view);
      };
      return [name, makeTemplate({ name, file, builtin: true, flags }, lazily)];
    }),
  );
}

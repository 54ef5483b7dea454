import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import Handlebars from 'handlebars';
import { COMPILE_OPTIONS, parseTemplate } from '../render/template/compile.ts';
import { digestOf } from '../render/template/origin.ts';
import { TEMPLATE_NAMES, templateKindOf } from '../render/template/template.ts';

/**
 * Checks and precompiles all templates of `<root>/templates` into `<out>/templates.ts`.
 * @throws BootstrapError with file, line and column of all invalid expressions
 */
export async function compileTemplates(root: string, out: string): Promise<void> {
  const entries = await Promise.all(
    TEMPLATE_NAMES.map(async (name) => {
      const file = `templates/${name}.hbs`;
      const text = await readFile(join(root, file), 'utf8');
      const { ast, flags } = parseTemplate(file, text, templateKindOf(name));
      const spec = Handlebars.precompile(ast, COMPILE_OPTIONS(templateKindOf(name)));
      return `  ${JSON.stringify(name)}: {\n    file: ${JSON.stringify(file)},\n    digest: '${digestOf(text)}',\n    flags: ${JSON.stringify(flags)},\n    spec: ${spec},\n  },\n`;
    }),
  );
  await writeFile(join(out, 'templates.ts'), `// @ts-nocheck\nexport const templates = {\n${entries.join('')}};\n`);
}

import { parseDocument } from 'yaml';
import { readBlockYaml } from '../util/block-yaml.ts';
import { BootstrapError, errorAt } from '../util/errors.ts';
import { isMap, type Json, type JsonMap } from '../util/json.ts';
import type { RenderContext } from './context.ts';
import type { Scope } from './template/scope.ts';
import { type Template, type TemplateName, templateOf, templatePlace } from './template/template.ts';

/** The first two steps: fills the template with the values of `view`, and parses it. */
export function fillAndParse(
  input: Pick<RenderContext, 'templates'> & Scope,
  name: TemplateName,
  view: object,
): JsonMap {
  const template = templateOf(input, name);
  return parseFilled(template.fill(view, input), template);
}

/**
 * Second step: parses the filled template. It must be one document with a map, without duplicate keys, aliases and tags.
 * @throws BootstrapError with the template if it is invalid
 */
export function parseFilled(text: string, template: Template): JsonMap {
  const last = parsed.get(template);
  if (last?.text === text) return last.data;
  const data = readBlockYaml(text) ?? parseWithLibrary(text, template);
  if (!isMap(data)) throw invalid(template, 1, 1, 'is not a map');
  parsed.set(template, { text, data });
  return data;
}

/** The last document of each template: thousands of workers have the same. */
const parsed = new WeakMap<Template, { readonly text: string; readonly data: JsonMap }>();

function parseWithLibrary(text: string, template: Template): Json {
  const document = parseDocument(text, {
    version: '1.2',
    schema: 'core',
    merge: false,
    strict: true,
    uniqueKeys: true,
    prettyErrors: true,
  });
  const [problem] = [...document.errors, ...document.warnings];
  if (problem) {
    const at = problem.linePos?.[0];
    throw invalid(
      template,
      at?.line ?? 1,
      at?.col ?? 1,
      problem.message.split('\n')[0]?.replace(/ at line \d+, column \d+:?$/, '') ?? '',
    );
  }
  try {
    return document.toJS({ maxAliasCount: 0 }) as Json;
  } catch {
    throw invalid(template, 1, 1, 'contains an alias; write the value instead');
  }
}

/** Line and column refer to the filled text, where blocks may have moved them. */
function invalid({ file, builtin }: Template, line: number, column: number, problem: string): BootstrapError {
  const at = builtin ? templatePlace(file, 1, 1) : templatePlace(file, line, column);
  const diagnostic = errorAt(at, `after filling, this is not valid YAML: ${problem}`);
  return new BootstrapError(builtin ? 'internal' : 'cluster-file', `the template ${file} is invalid`, {
    diagnostics: [diagnostic],
  });
}

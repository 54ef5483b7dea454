import { isScalar, LineCounter, parseDocument, visit } from 'yaml';
import { firstDocument } from '../../kubernetes/yaml/data.ts';
import { newCache } from '../../util/cache.ts';
import { BootstrapError, errorAt } from '../../util/errors.ts';
import { isMap, type Json, type JsonMap } from '../../util/json.ts';
import type { RenderContext } from '../context.ts';
import { placeOfLine } from './fill.ts';
import type { Scope } from './scope.ts';
import { type Template, type TemplateName, templateOf } from './template.ts';

/** Fills the template with the values of `view`, and parses it. */
export function fillAndParse(
  input: Pick<RenderContext, 'templates'> & Scope,
  name: TemplateName,
  view: object,
): JsonMap {
  const template = templateOf(input, name);
  return parseFilled(template.fill(view, input), template);
}

/**
 * Parses the filled template. It must be one document with a map, without duplicate keys, aliases and tags.
 * @param linesBefore the number of lines of the template's result that precede `text`, for the places of errors
 * @throws BootstrapError with the template if it is invalid
 */
export function parseFilled(text: string, template: Template, linesBefore = 0): JsonMap {
  return parsedTexts.getOrInsertComputed(template, newCache)(text, () => {
    // all versions of YAML read a built-in template in the same way, and the reader of Kubernetes' files is faster
    const read = template.builtin ? firstDocument(text, false) : undefined;
    const data = read && 'data' in read ? read.data : parseWithLibrary(text, template, linesBefore);
    if (!isMap(data)) throw invalid(template, linesBefore + 1, 1, 'is not a map');
    return data;
  });
}

/**
 * The parsed results of each template, by text. Thousands of workers have the same text, and several steps of a command need the
 * same API objects.
 */
const parsedTexts = new WeakMap<Template, ReturnType<typeof newCache<JsonMap>>>();

function parseWithLibrary(text: string, template: Template, linesBefore: number): Json {
  const lineCounter = new LineCounter();
  const document = parseDocument(text, {
    version: '1.2',
    schema: 'core',
    merge: false,
    strict: true,
    // the library's check of keys, and its excerpts, take quadratic time
    uniqueKeys: false,
    prettyErrors: false,
    lineCounter,
  });

  const reject = (offset: number | undefined, message: string): never => {
    const { line, col } = lineCounter.linePos(offset ?? 0);
    throw invalid(template, linesBefore + line, col, message);
  };
  const [problem] = [...document.errors, ...document.warnings];
  if (problem) reject(problem.pos[0], problem.message.split('\n')[0] ?? '');

  visit(document, {
    Alias: (_, { range }) => reject(range?.[0], 'contains an alias; write the value instead'),
    Map(_, { items }) {
      const seen = new Set<unknown>();
      for (const key of items.map((pair) => pair.key).filter(isScalar)) {
        if (seen.has(key.value)) reject(key.range?.[0], 'Map keys must be unique');
        seen.add(key.value);
      }
    },
  });

  return document.toJS() as Json;
}

/** Line and column refer to the filled text. */
function invalid(template: Template, line: number, column: number, problem: string): BootstrapError {
  const { file, builtin } = template;
  const at = placeOfLine(template, line, column);
  const diagnostic = errorAt(at, `after filling, this is not valid YAML: ${problem}`);
  return new BootstrapError(builtin ? 'internal' : 'cluster-file', `the template ${file} is invalid`, {
    diagnostics: [diagnostic],
  });
}

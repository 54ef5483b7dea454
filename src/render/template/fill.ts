import { basename } from 'node:path';
import { readKubernetesYaml } from '../../config/read/read-yaml.ts';
import { child, type Segment, type Tree } from '../../config/tree.ts';
import { BootstrapError, errorAt, type Located, type Origin, type Place, warningAt } from '../../util/errors.ts';
import { asUnsafe } from '../../util/unsafe-setting.ts';
import {
  type Argument,
  type Context,
  checkBrackets,
  checkSize,
  FillError,
  type FillState,
  LINE_MARKS,
  OPEN_LINE_MARKS,
  SLOT,
  warn,
} from './helpers.ts';
import { hintFor } from './hints.ts';
import { type Quote, quoteForWords } from './quote.ts';
import { quoteForSystemd } from './quote-systemd.ts';
import { quoteForJson, quoteForYaml } from './quote-yaml.ts';
import { type EarlyScope, type Scope, sharedNames, valuesOf } from './scope.ts';
import {
  type Filled,
  placeOfResultLine,
  type Template,
  type TemplateKind,
  type TemplateText,
  templatePlace,
} from './template.ts';

/**
 * Fills a compiled template in two passes. Handlebars first produces the text with a placeholder (`SLOT`) for each value, and with marks
 * for the template's line numbers. Then each value is quoted for the text around it. The marks let errors in the result name the
 * template's line.
 */

/** A template that Handlebars has compiled. */
export interface Fillable {
  readonly name: string;
  readonly file: string;
  readonly builtin: boolean;
  readonly kind: TemplateKind;
  /** Values that are probably mistakes are errors instead of warnings; see `discourage` in `helpers.ts`. */
  readonly isStrict?: boolean;
  /** The names that it uses; only for templates of the user. */
  readonly names?: readonly string[];
  /** The template, then its partials; only for templates of the user. */
  readonly sources?: readonly TemplateText[];
  readonly run: (context: Context) => string;
}

/** A template that remembers its last result, so that checks can report their findings at the right line. */
export function makeTemplate(source: Omit<Template, 'fill' | 'lastResult'> & Fillable): Template {
  let last: Filled | undefined;
  return {
    ...source,
    fill(view, scope) {
      // if filling throws, the previous result must not remain
      last = undefined;
      last = fillTemplate(source, view, scope);
      return last.text;
    },
    lastResult: () => last,
  };
}

/** Templates that have exceeded a limit. They are not filled again for each of thousands of nodes. */
const exhausted = new WeakMap<Fillable, BootstrapError>();

/**
 * Fills a template, and quotes its values.
 * @throws BootstrapError with the line and the name of a missing or invalid value
 */
export function fillTemplate(template: Fillable, view: object, scope: Scope | EarlyScope): Filled {
  const { file, builtin, sources = [], isStrict = false } = template;
  if (exhausted.has(template)) throw exhausted.get(template);

  const fileOf = (source: number) => sources[source]?.file ?? file;
  const placeOf = ({ source, line, column }: Argument) => templatePlace(fileOf(source), line, column);
  const subjectOf = ({ of }: Argument) => (of ? `"${of}"` : 'the text');

  const root = builtin ? view : { ...sharedNames(scope), values: {}, ...valuesOf(scope, ['values']), ...view };
  const inputs = { isStrict, root, originalValues: builtin ? undefined : scope.cluster.originalValues };
  const counters = { steps: 0, depth: 0, size: 0 };
  const state: FillState = { ...inputs, ...counters, insertions: [], openLines: [], warnings: new Map() };
  try {
    const marked = template.run({ item: root, state });
    if (state.openLines.length && template.kind !== 'json') warnOfJoinedLines(marked, state, sources);
    const { text, lines, files } = readLineMarks(marked.replace(OPEN_LINE_MARKS, ''), fileOf);
    const quoted = insertValues(template, text, state);
    // the warnings are collected after `insertValues`, because quoting adds some
    const warnings = [...state.warnings.values()].map(({ argument, message, isUnsafe }) => {
      const warning = warningAt(placeOf(argument), `${subjectOf(argument)} ${message}`);
      return isUnsafe
        ? asUnsafe('template-result', `${basename(fileOf(argument.source))}: ${argument.of ?? 'text'}`, warning)
        : warning;
    });
    return { file, text: quoted, lines, files, warnings };
  } catch (error) {
    if (!(error instanceof FillError)) throw error;

    const { argument } = error;
    const hint = hintFor(error, root, scope);
    const failure = new BootstrapError(builtin ? 'internal' : 'cluster-file', `the template ${file} cannot be filled`, {
      diagnostics: [errorAt(placeOf(argument), `${subjectOf(argument)} ${error.message}`, hint)],
    });
    if (error.reason === 'limit' && !builtin) exhausted.set(template, failure);
    throw failure;
  }
}

/**
 * Warns if a partial without a final line break runs into the next line. The line break is not added: a template may rely on the
 * result, and a changed file restarts processes.
 */
function warnOfJoinedLines(marked: string, state: FillState, sources: readonly TemplateText[]): void {
  const text = marked.replace(LINE_MARKS, '');
  for (const { 0: mark, 1: number, index } of text.matchAll(OPEN_LINE_MARKS)) {
    const call = state.openLines[Number(number)];
    if (!call || !/^[ \t]*\S/.test(text.slice(index + mark.length))) continue;

    const name = call.of.replace(/^\{\{> (?:partials\/)?|(?:\.hbs)?\}\}$/g, '');
    const partial = sources.find(({ file }) => file.endsWith(`partials/${name}.hbs`))?.file ?? 'the partial';
    const problem = `is joined with the next line, because ${partial} does not end with a newline`;
    warn(state, call, `${problem}; add one, or end the tag with ~}} to join the lines on purpose`, true);
  }
}

/** Removes the line marks, and returns for each line of the result the file and line that it comes from. */
function readLineMarks(marked: string, fileOf: (source: number) => string): Pick<Filled, 'text' | 'lines' | 'files'> {
  // each text in `parts` follows the numbers of its file and line
  const [start = '', ...parts] = marked.split(LINE_MARKS);
  const texts = [start];
  const lines = [1];
  const files = [fileOf(0)];
  for (let i = 0; i < parts.length; i += 3) {
    const file = fileOf(Number(parts[i]));
    let line = Number(parts[i + 1]);
    const text = parts[i + 2] ?? '';
    lines[lines.length - 1] = line;
    files[files.length - 1] = file;
    for (let end = text.indexOf('\n'); end >= 0; end = text.indexOf('\n', end + 1)) {
      line++;
      lines.push(line);
      files.push(file);
    }
    texts.push(text);
  }
  return { text: texts.join(''), lines, files };
}

function quotingFor({ kind, name, file, builtin }: Fillable, text: string, state: FillState): Quote {
  switch (kind) {
    case 'yaml':
      return quoteForYaml(state, builtin ? undefined : text);
    case 'json':
      return quoteForJson(state);
    case 'systemd':
      return quoteForSystemd(state);
    case 'words':
      return quoteForWords(state, name, file, text);
  }
}

const LONE_SURROGATE = /\p{Cs}/u;

function insertValues(template: Fillable, text: string, state: FillState): string {
  // each value still has a placeholder of one byte, which does not count
  let size = Buffer.byteLength(text) - state.insertions.length;
  checkSize(size, state.insertions.at(-1) ?? { value: '', of: '', source: 0, line: 1, column: 1 });
  if (!state.insertions.length) return text;

  const quote = quotingFor(template, text, state);
  // with this temporary line break, a value in the last line is quoted like any other
  const parts = `${text}\n`.split(SLOT);
  const filled = state.insertions.map((argument, i) => {
    const [before = '', after = ''] = parts.slice(i, i + 2);
    if (argument.of.includes('values.') && typeof argument.value === 'string' && LONE_SURROGATE.test(argument.value))
      throw new FillError(argument, 'is not valid Unicode text');

    // HAProxy needs no brackets around an IPv6 address, because it takes the text after the last colon as the port
    if (!template.builtin && !template.name.endsWith('haproxy.cfg')) checkBrackets(state, argument, after);
    const value = quote(argument, before, after);
    size += Buffer.byteLength(value);
    if (!template.builtin) checkSize(size, argument);
    return value + after;
  });
  return (parts[0] + filled.join('')).slice(0, -1);
}

/** Converts a place in the result to the place in the template. */
export const originIn =
  (filled: Filled) =>
  ({ line, column }: Place): Origin =>
    placeOfResultLine(filled, line, column).origin;

/** The place in a template that a line of its last result comes from. */
export function placeOfLine({ file, builtin, lastResult }: Template, line: number, column = 1): Located {
  if (builtin) return templatePlace(file, 1, 1);
  const filled = lastResult();
  return filled ? placeOfResultLine(filled, line, column) : templatePlace(file, line, column);
}

const documents = new WeakMap<Filled, Tree | undefined>();

/** The place in a YAML template that a field of the result comes from; for a missing field, that of its parent. */
export function placeInResult(filled: Filled, path: readonly Segment[]): Located {
  if (!documents.has(filled))
    documents.set(filled, readKubernetesYaml({ ...filled, origin: originIn(filled) }).documents[0]);

  let tree = documents.get(filled);
  let { origin } = templatePlace(filled.file, 1, 1);
  for (const segment of path) {
    const key = tree?.kind === 'map' ? tree.keys?.get(String(segment)) : undefined;
    tree = child(tree, segment);
    origin = key ?? tree?.origin ?? origin;
  }
  return { path: '', origin };
}

/** Like {@link placeInResult}, for the last result of a template. */
export function placeOfField({ file, builtin, lastResult }: Template, path: readonly Segment[]): Located {
  const filled = lastResult();
  return filled && !builtin ? placeInResult(filled, path) : templatePlace(file, 1, 1);
}

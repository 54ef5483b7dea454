import { readKubernetesYaml } from '../../config/read/read-yaml.ts';
import { child, type Segment, type Tree } from '../../config/tree.ts';
import {
  BootstrapError,
  describeOrigin,
  errorAt,
  type Located,
  type Origin,
  type Place,
  warningAt,
} from '../../util/errors.ts';
import { isMap, type Json } from '../../util/json.ts';
import { didYouMean, listed } from '../../util/text.ts';
import { type Context, checkSize, FillError, type FillState, LINE_MARKS, SLOT } from './helpers.ts';
import { type Quote, quoteForJson, quoteForWords, quoteForYaml } from './quote.ts';
import { quoteForSystemd } from './quote-systemd.ts';
import { NODE_NAMES, placeOfValue, type Scope, sharedNames, valuesOf } from './scope.ts';
import { type Filled, type Template, type TemplateKind, templatePlace } from './template.ts';

/** A template that Handlebars has compiled. */
export interface Fillable {
  readonly name: string;
  readonly file: string;
  readonly builtin: boolean;
  readonly kind: TemplateKind;
  readonly isStrict?: boolean;
  /** The names that it uses; only for templates of the user. */
  readonly names?: readonly string[];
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
export function fillTemplate(template: Fillable, view: object, scope: Scope): Filled {
  const { file, builtin, isStrict = false } = template;
  if (exhausted.has(template)) throw exhausted.get(template);

  const variables = builtin ? view : { ...sharedNames(scope), ...valuesOf(scope, template.names ?? []), ...view };
  const state: FillState = { isStrict, insertions: [], warnings: new Map(), steps: 0, size: 0 };
  try {
    const { text, lines } = readLineMarks(template.run({ item: variables, state }));
    const quoted = insertValues(template, text, state);
    // the warnings are collected after `insertValues`, because quoting adds some
    const warnings = [...state.warnings.values()].map(([{ of, line, column }, problem]) =>
      warningAt(templatePlace(file, line, column), `"${of}" ${problem}`),
    );
    return { file, text: quoted, lines, warnings };
  } catch (error) {
    if (!(error instanceof FillError)) throw error;

    const { of, line, column } = error.argument;
    const subject = of ? `"${of}"` : 'the text';
    const message = `${subject} ${error.message}`;
    const failure = new BootstrapError(builtin ? 'internal' : 'cluster-file', `the template ${file} cannot be filled`, {
      diagnostics: [errorAt(templatePlace(file, line, column), message, hintFor(error, variables, scope))],
    });
    if (error.reason === 'limit' && !builtin) exhausted.set(template, failure);
    throw failure;
  }
}

/** Removes the line marks, and returns for each line of the result the line of the template that it comes from. */
function readLineMarks(marked: string): Pick<Filled, 'text' | 'lines'> {
  // line numbers and texts alternate in `parts`
  const [start = '', ...parts] = marked.split(LINE_MARKS);
  const texts = [start];
  const lines = [1];
  for (let i = 0; i < parts.length; i += 2) {
    let line = Number(parts[i]);
    const text = parts[i + 1] ?? '';
    lines[lines.length - 1] = line;
    for (let end = text.indexOf('\n'); end >= 0; end = text.indexOf('\n', end + 1)) {
      line++;
      lines.push(line);
    }
    texts.push(text);
  }
  return { text: texts.join(''), lines };
}

function quotingFor({ kind, name, builtin }: Fillable, text: string, state: FillState): Quote {
  switch (kind) {
    case 'yaml':
      return quoteForYaml(state, builtin ? undefined : text);
    case 'json':
      return quoteForJson(state);
    case 'systemd':
      return quoteForSystemd(state);
    case 'words':
      return quoteForWords(state, name);
  }
}

const LONE_SURROGATE = /\p{Cs}/u;

function insertValues(template: Fillable, text: string, state: FillState): string {
  // each value still has a placeholder of one byte, which does not count
  let size = Buffer.byteLength(text) - state.insertions.length;
  checkSize(size, state.insertions.at(-1) ?? { value: '', of: '', line: 1, column: 1 });
  if (!state.insertions.length) return text;

  const quote = quotingFor(template, text, state);
  // with this temporary line break, a value in the last line is quoted like any other
  const parts = `${text}\n`.split(SLOT);
  const filled = state.insertions.map((argument, i) => {
    const [before = '', after = ''] = parts.slice(i, i + 2);
    if (argument.of.includes('values.') && typeof argument.value === 'string' && LONE_SURROGATE.test(argument.value))
      throw new FillError(argument, 'is not valid Unicode text');

    const value = quote(argument, before, after);
    size += Buffer.byteLength(value);
    if (!template.builtin) checkSize(size, argument);
    return value + after;
  });
  return (parts[0] + filled.join('')).slice(0, -1);
}

function hintFor({ argument: { of }, reason }: FillError, view: object, scope: Scope): string | undefined {
  const name = of.replace(/^(?:\.\.\/)+/, '');
  const place = placeOfValue(scope, name);
  if (reason !== 'missing') return place && `it is set at ${describeOrigin(place.origin)}`;

  const values = valuesOf(scope, [name, `values.${name}`, name.replace(/\.[^.]*$/, '')]);
  if (Object.hasOwn(view, name) || Object.hasOwn(values, name))
    return name === of ? `inside {{#each}}, write ../${of}` : 'write one "../" for each {{#each}} around it';
  if (Object.hasOwn(values, `values.${name}`)) return `write values.${name}`;
  if (NODE_NAMES.includes(name)) return 'this template belongs to the cluster, not to a node';

  const names = Object.keys(view);
  if (!place) return didYouMean(name, names) ?? `names in this template: ${listed(names, 100)}`;

  const siblings = Object.entries(values)
    .filter(([, value]) => isMap(value as Json))
    .flatMap(([parent, map]) => Object.keys(map as object).map((key) => `${parent}.${key}`))
    .filter((each) => each !== name);
  const similar = didYouMean(name, siblings);
  return [`set spec.${name} in the cluster file or in a profile`, similar].filter(Boolean).join(', or ');
}

/** Converts a place in the result to the place in the template. */
export const originIn =
  ({ file, lines }: Filled) =>
  ({ line, column }: Place): Origin =>
    templatePlace(file, lines[line - 1] ?? lines.at(-1) ?? 1, column).origin;

/** The place in a template that a line of its last result comes from. */
export function placeOfLine({ file, builtin, lastResult }: Template, line: number, column = 1): Located {
  return builtin ? templatePlace(file, 1, 1) : templatePlace(file, lastResult()?.lines[line - 1] ?? line, column);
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

import Handlebars from 'handlebars';
import { BootstrapError, errorAt, errorText, placedError } from '../../util/errors.ts';
import { didYouMean } from '../../util/text.ts';
import { findSyntaxProblems } from './advice.ts';
import { BLOCK_HELPERS } from './blocks.ts';
import { FUNCTIONS } from './functions.ts';
import { type Context, EMITTERS, INSERTING_HELPERS } from './helpers.ts';
import { findExcess, LIMITS, newTally, type Tally, type TemplateProblem } from './limits.ts';
import { lintCompleteValues, lintTemplate } from './lint.ts';
import { keepsIndentation, markLines, rewrite, trimClosingTag } from './rewrite.ts';
import { type Call, callsIn, isPartial, nameOf } from './syntax-tree.ts';
import { type Partials, type TemplateKind, type TemplateText, templatePlace } from './template.ts';
import { flagLines, usedNames } from './uses.ts';

/**
 * Turns the text of a template into a function: parses it, checks it (`limits.ts`, `lint.ts`), and rewrites it (`rewrite.ts`). `fill.ts`
 * runs the result.
 */

const MOST_ERRORS = 50;

/**
 * Parses and validates one file. Only this module loads Handlebars' compiler.
 * @param srcName the number of a partial, which helpers get as a part of their place
 */
function parseFile({ file, text }: TemplateText, kind: TemplateKind, tally: Tally, srcName?: string): hbs.AST.Program {
  const excess = findExcess(text, tally);
  if (excess) throw invalid(file, [excess]);

  const reject = (problems: readonly TemplateProblem[]) => {
    const explained = findSyntaxProblems(text, kind);
    return invalid(file, explained.length ? explained : problems.slice(0, MOST_ERRORS));
  };

  let ast: hbs.AST.Program;
  try {
    ast = Handlebars.parseWithoutProcessing(text, srcName ? { srcName } : {});
  } catch (error) {
    throw reject([parseProblem(error, kind)]);
  }

  const problems = lintTemplate(ast, kind);
  if (problems.length) throw reject(problems);

  // for a syntax tree, this only removes the whitespace around tags
  return Handlebars.parse(ast as unknown as string);
}

/**
 * Parses and validates a built-in template.
 * @returns its syntax tree, the flags that it sets, and the names that it uses
 * @throws BootstrapError with all errors in the template and their places
 */
export function parseTemplate(file: string, source: string, kind: TemplateKind) {
  const ast = parseFile({ file, text: source }, kind, newTally());
  const problems = kind === 'yaml' ? lintCompleteValues(ast, source) : [];
  if (problems.length) throw invalid(file, problems);

  const flags = flagLines([{ name: '', ast, text: source }]);
  const names = [...new Set(usedNames(ast))];
  rewrite(ast);
  return { ast, flags, names };
}

interface Parsed extends TemplateText {
  /** The name of a partial; '' for the template. */
  readonly name: string;
  readonly ast: hbs.AST.Program;
}

/**
 * Compiles a template of the user with the partials that it includes. Its result has marks with the lines of these
 * files.
 * @param partials from `findPartials`; they have the format of the template
 * @returns `sources`: the template, then its partials
 * @throws BootstrapError like `parseTemplate`
 */
export function compileTemplate(file: string, source: string, kind: TemplateKind, partials: Partials = new Map()) {
  const parsed = parseWithPartials({ file, text: source }, kind, partials);
  const flags = flagLines(parsed);
  const names = [...new Set(parsed.flatMap(({ ast }) => usedNames(ast)))];
  parsed.forEach(trimClosingTags);

  const functions = Object.fromEntries([...FUNCTIONS].map(([name, { run }]) => [name, run]));
  const helpers = { ...INSERTING_HELPERS, ...BLOCK_HELPERS, ...functions };
  const instance = Handlebars.create();
  instance.registerHelper(helpers);

  const compiled = parsed.map(({ name, ast }, index) => {
    markLines(ast, index);
    rewrite(ast);
    const options = { ...compileOptions(Object.keys(helpers)), data: true, ignoreStandalone: true };
    return [name, instance.compile<Context>(ast, options)] as const;
  });
  const templates = Object.fromEntries(compiled);

  // without these options, Handlebars prints a message for names such as `toString`
  const options = { partials: templates, allowProtoMethodsByDefault: false, allowProtoPropertiesByDefault: false };
  const sources: readonly TemplateText[] = parsed.map((each) => ({ file: each.file, text: each.text }));
  return { flags, names, sources, run: (context: Context) => templates['']?.(context, options) ?? '' };
}

/** The template, then each partial that it includes, also indirectly. The limits apply to all of them together. */
function parseWithPartials(template: TemplateText, kind: TemplateKind, partials: Partials): readonly Parsed[] {
  const tally = newTally();
  const parsed: Parsed[] = [];
  const add = (name: string, file: string, given: string) => {
    const text = given.replaceAll('\r\n', '\n');
    const ast = parseFile({ file, text }, kind, tally, name && String(parsed.length));
    parsed.push({ name, file, text, ast });
  };
  add('', template.file, template.text);

  let count = 0;
  const countPartial = (file: string, call: Call) => {
    count++;
    if (count > LIMITS.partials)
      throw placedError(placeOf(file, call), `exceeds the limit of ${LIMITS.partials} partials`, 'merge some');
  };

  // the list grows while it is read
  for (const { file, ast } of parsed) {
    for (const call of callsIn(ast)) {
      if (call.type === 'DecoratorBlock') countPartial(file, call);

      const name = nameOf(call.name);
      const partial = isPartial(call) && partials.get(withoutPath(name));
      if (!partial || parsed.some((each) => each.name === name)) continue;
      countPartial(file, call);
      add(name, partial.file, partial.read());
    }
  }

  rejectMissingPartials(parsed, partials);
  return parsed;
}

/** A tag can also have the path of a partial in its template folder. */
const withoutPath = (name: string): string => name.replace(/^partials\/|\.hbs$/g, '');

const placeOf = (file: string, { loc }: Call) => templatePlace(file, loc.start.line, loc.start.column + 1);

function rejectMissingPartials(parsed: readonly Parsed[], partials: Partials): void {
  const calls = parsed.flatMap(({ file, ast }) => callsIn(ast).map((call) => ({ file, call })));
  const inline = calls.flatMap(({ call }) => (call.type === 'DecoratorBlock' ? nameOf(call.params[0]) : []));
  const known = new Set(['@partial-block', ...inline, ...parsed.map(({ name }) => name)]);

  // only `{{> name}}` needs its partial: `{{#> name}}` has a block that is rendered if the partial is missing
  const missing = calls.find(({ call }) => call.type === 'PartialStatement' && !known.has(nameOf(call.name)));
  if (!missing) return;

  const name = withoutPath(nameOf(missing.call.name));
  const path = `templates/partials/${/^\w+(?:[./-]\w+)*$/.test(name) ? name : 'NAME'}.hbs`;
  const similar = didYouMean(name, [...partials.keys(), ...inline]);
  const hint = similar ?? `create ${path} in the folder of a profile, or in the cluster directory`;
  throw placedError(placeOf(missing.file, missing.call), `partial "${name}" does not exist`, hint);
}

function trimClosingTags({ text, ast }: Parsed): void {
  const lines = text.split('\n');
  for (const block of callsIn(ast)) if (keepsIndentation(block, lines)) trimClosingTag(block);
}

function compileOptions(helpers: readonly string[]): CompileOptions {
  const known = Object.fromEntries(helpers.map((name) => [name, true]));
  const knownHelpers = { log: false, lookup: false, ...known } as KnownHelpers;
  return { noEscape: true, data: false, knownHelpersOnly: true, knownHelpers };
}

/** Built-in templates only insert variables and switch blocks, so their lookups need no checks for missing parents. */
export const COMPILE_OPTIONS = (kind: TemplateKind): CompileOptions => ({
  ...compileOptions(EMITTERS[kind]),
  strict: true,
});

function invalid(file: string, problems: readonly TemplateProblem[]): BootstrapError {
  const diagnostics = problems.map(({ line, column, message }) => errorAt(templatePlace(file, line, column), message));
  return new BootstrapError('cluster-file', `the template ${file} is invalid`, { diagnostics });
}

/** Handlebars' error consists of `Parse error on line 3:`, two lines of context, and what it expected. */
function parseProblem(error: unknown, kind: TemplateKind): TemplateProblem {
  const text = errorText(error);
  const [, onLine] = /on line (\d+)/.exec(text) ?? [];
  const [, atLine, atColumn] = / - (\d+):(\d+)$/.exec(text) ?? [];

  const place = { line: Number(onLine ?? atLine ?? 1), column: Number(atColumn ?? 0) + 1 };
  // as at the end of `{"a": {{yaml b}}}`
  if (text.includes("got 'CLOSE_UNESCAPED'") || text.includes("got 'CLOSE_RAW_BLOCK'"))
    return { ...place, message: 'Handlebars cannot read "}}}"; put a space after the tag: "}} }"' };

  const forms = text.includes('../this')
    ? '.. for the item of the outer loop'
    : `{{${EMITTERS[kind][0]} values.NAME}}, {{#if values.NAME}} … {{else}} … {{/if}}, or \\{{ for the text "{{"`;
  return { ...place, message: `Handlebars cannot read this tag; write ${forms}` };
}

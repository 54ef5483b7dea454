import Handlebars from 'handlebars';
import { BootstrapError, type Diagnostic, errorAt, errorText, warningAt } from '../../util/errors.ts';
import { findSyntaxProblems } from './advice.ts';
import { BLOCKS, type Context, EMITTERS, HELPERS, lineMark } from './helpers.ts';
import { findExcess, type TemplateProblem } from './limits.ts';
import { lintTemplate, nameOf, walk } from './lint.ts';
import { type FlagLine, type TemplateKind, templatePlace } from './template.ts';

/** A flag in the text: `    - --client-cert-auth=true`, or a line of ExecStart=. */
const LITERAL_FLAG = /^\s*(?:- )?--([a-z0-9][a-z0-9-]*)=/;

/**
 * Parses and validates a template. Only this module loads Handlebars' compiler.
 * @returns its syntax tree, the flags that it sets, and the names that it uses
 * @throws BootstrapError with all errors in the template and their places
 */
export function parseTemplate(file: string, source: string, kind: TemplateKind) {
  const excess = findExcess(source);
  if (excess) throw invalid(file, [excess]);

  const reject = (problems: readonly TemplateProblem[]) => {
    const explained = findSyntaxProblems(source, kind);
    return invalid(file, explained.length ? explained : problems.slice(0, MOST_ERRORS));
  };

  let ast: hbs.AST.Program;
  try {
    ast = Handlebars.parseWithoutProcessing(source);
  } catch (error) {
    throw reject([parseProblem(error, kind)]);
  }

  const problems = lintTemplate(ast, source, kind);
  if (problems.length) throw reject(problems);

  // for a syntax tree, this only removes the whitespace around block tags
  Handlebars.parse(ast as unknown as string);
  const flags = flagLines(ast, source);
  const names = [...new Set(usedNames(ast))];
  nameParams(ast, 0);
  return { ast, flags, names };
}

const MOST_ERRORS = 50;

/**
 * Compiles a template of the user. Its result has marks with the lines of the template.
 * @throws BootstrapError like `parseTemplate`
 */
export function compileTemplate(file: string, source: string, kind: TemplateKind) {
  const { ast, flags, names } = parseTemplate(file, source.replaceAll('\r\n', '\n'), kind);

  const warnings: Diagnostic[] = [];
  walk(ast, (node) => {
    if (node.type === 'ContentStatement') markLine(node as Content);
    const { type, path, inverse, loc } = node as hbs.AST.BlockStatement;
    if (type !== 'BlockStatement' || nameOf(path) !== 'each' || !inverse) return;
    const place = templatePlace(file, loc.start.line, loc.start.column + 1);
    warnings.push(warningAt(place, 'the {{else}} of {{#each}} is never rendered', 'use {{#unless}} for an empty list'));
  });

  const instance = Handlebars.create();
  instance.registerHelper(HELPERS);
  return {
    flags,
    names,
    warnings,
    run: instance.compile<Context>(ast, { ...COMPILE_OPTIONS(kind), ignoreStandalone: true }),
  };
}

interface Content extends hbs.AST.Node {
  value: string;
  readonly original: string;
}

function markLine(node: Content): void {
  // the line break after a block tag was removed
  const removed = node.original.split('\n').length - node.value.split('\n').length;
  if (node.value) node.value = lineMark(node.loc.start.line + removed) + node.value;
}

export const COMPILE_OPTIONS = (kind: TemplateKind): CompileOptions => ({
  noEscape: true,
  strict: true,
  data: false,
  knownHelpersOnly: true,
  knownHelpers: {
    ...Object.fromEntries([...EMITTERS[kind], ...BLOCKS].map((name) => [name, true])),
    log: false,
    lookup: false,
    with: false,
  } as KnownHelpers,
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

  const forms = text.includes('../this')
    ? '.. for the item of the outer loop'
    : `{{${EMITTERS[kind][0]} values.NAME}}, {{#if values.NAME}} … {{else}} … {{/if}}, or \\{{ for the text "{{"`;
  return {
    line: Number(onLine ?? atLine ?? 1),
    column: Number(atColumn ?? 0) + 1,
    message: `Handlebars cannot read this tag; write ${forms}`,
  };
}

/**
 * Rewrites the syntax tree for the helpers in helpers.ts:
 * - Each call gets the names of its arguments in the option `of`, for error messages: a helper otherwise gets only their values.
 * - `values.a.b` becomes `item["values.a.b"]`: Handlebars would throw an error without a place if `a` is missing.
 * @param loops the number of `each` blocks around it
 */
function nameParams(program: hbs.AST.Program | undefined, loops: number): void {
  for (const node of program?.body ?? []) {
    if (node.type !== 'MustacheStatement' && node.type !== 'BlockStatement') continue;

    const call = node as hbs.AST.BlockStatement;
    const { loc, params } = call;
    const names = params.map((param) => (isPath(param) ? param.original : ''));

    for (const path of params.filter(isPath)) {
      const parts = path.parts.length ? ['item', path.parts.join('.')] : ['item'];
      // a name with more `../` than there are loops is redirected to a property that never exists, so that it is reported as missing
      Object.assign(path, path.depth > loops ? { depth: 0, parts: ['missing'] } : { parts });
    }

    const value = { type: 'StringLiteral', value: names.join('\n'), original: '', loc };
    call.hash = { type: 'Hash', pairs: [{ type: 'HashPair', key: 'of', value, loc }], loc };

    nameParams(call.program, nameOf(call.path) === 'each' ? loops + 1 : loops);
    nameParams(call.inverse, loops);
  }
}

const isPath = (node: hbs.AST.Node): node is hbs.AST.PathExpression => node.type === 'PathExpression';

/**
 * The names in a template; `servers[].name` for a field of the items in a list.
 * @param lists the names of the lists that the enclosing `each` blocks iterate over, outermost first
 */
function usedNames(program: hbs.AST.Program | undefined, lists: readonly string[] = []): readonly string[] {
  return (program?.body ?? []).flatMap((node) => {
    if (node.type !== 'MustacheStatement' && node.type !== 'BlockStatement') return [];

    const { path, params, program: inner, inverse } = node as hbs.AST.BlockStatement;
    const names = params.filter(isPath).map(({ depth, parts }) => {
      const list = lists.at(-1 - depth);
      return (list === undefined ? parts : [`${list}[]`, ...parts]).join('.');
    });

    const within = nameOf(path) === 'each' ? [...lists, ...names] : lists;
    return [...names.filter((name) => !name.endsWith('[]')), ...usedNames(inner, within), ...usedNames(inverse, lists)];
  });
}

/** All flags that the template sets, with the names on which their values and the blocks around them depend. */
function flagLines(ast: hbs.AST.Program, source: string): Readonly<Record<string, FlagLine>> {
  const lines = source.split('\n');
  const found: Record<string, FlagLine> = {};
  const add = (name: string, line: number, uses: readonly string[]) => {
    found[name] ??= { line, uses: [...new Set(uses)] };
  };

  const addLiteralFlags = (node: hbs.AST.Node, blockNames: readonly string[]) => {
    for (let line = node.loc.start.line; line <= node.loc.end.line; line++) {
      const name = LITERAL_FLAG.exec(lines[line - 1] ?? '')?.[1];
      if (name) add(name, line, blockNames);
    }
  };

  const addFlagTag = ({ path, params, loc }: hbs.AST.MustacheStatement, blockNames: readonly string[]) => {
    const [name, ...values] = params;
    if ((path as hbs.AST.PathExpression).original === 'flag' && name?.type === 'StringLiteral') {
      add((name as hbs.AST.StringLiteral).value, loc.start.line, [...blockNames, ...values.flatMap(namesIn)]);
    }
  };

  const visit = (program: hbs.AST.Program | undefined, blockNames: readonly string[]): void => {
    for (const node of program?.body ?? []) {
      if (node.type === 'ContentStatement') {
        addLiteralFlags(node, blockNames);
      } else if (node.type === 'MustacheStatement') {
        addFlagTag(node as hbs.AST.MustacheStatement, blockNames);
      } else if (node.type === 'BlockStatement') {
        const block = node as hbs.AST.BlockStatement;
        const inner = [...blockNames, ...namesIn(block.params[0])];
        visit(block.program, inner);
        visit(block.inverse, inner);
      }
    }
  };

  visit(ast, []);
  return found;
}

function namesIn(node: hbs.AST.Expression | undefined): readonly string[] {
  return node?.type === 'PathExpression' ? [(node as hbs.AST.PathExpression).original.replace(/^(?:\.\.\/)+/, '')] : [];
}

import Handlebars from 'handlebars';
import { BootstrapError, errorAt, errorText } from '../../util/errors.ts';
import { BLOCKS, EMITTERS } from './helpers.ts';
import { type FlagLine, type TemplateKind, templatePlace } from './template.ts';

/** A flag in the text: `    - --client-cert-auth=true`, or a line of ExecStart=. */
const LITERAL_FLAG = /^\s*(?:- )?--([a-z0-9][a-z0-9-]*)=/;

/**
 * Parses and validates a template. Only this module loads Handlebars' compiler.
 * @returns its syntax tree, the flags that it sets, and the names that it uses
 * @throws BootstrapError with all errors in the template and their places
 */
export function parseTemplate(file: string, source: string, kind: TemplateKind) {
  let ast: hbs.AST.Program;
  try {
    ast = Handlebars.parseWithoutProcessing(source);
  } catch (error) {
    throw invalid(file, [parseProblem(error)]);
  }
  const problems = lintTemplate(ast, source, kind);
  if (problems.length) throw invalid(file, problems);
  // parsed again, now with the whitespace around block tags removed
  const processed = Handlebars.parse(source);
  nameParams(processed);
  return { ast: processed, flags: flagLines(processed, source), names: [...new Set(usedNames(processed))] };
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

function invalid(file: string, problems: readonly { line: number; column: number; message: string }[]): BootstrapError {
  const diagnostics = problems.map(({ line, column, message }) => errorAt(templatePlace(file, line, column), message));
  return new BootstrapError('cluster-file', `the template ${file} is invalid`, { diagnostics });
}

/** Handlebars' error consists of `Parse error on line 3:`, two lines of context, and what it expected. */
function parseProblem(error: unknown): { line: number; column: number; message: string } {
  const text = errorText(error);
  const [, onLine] = /on line (\d+)/.exec(text) ?? [];
  const [, atLine, atColumn] = / - (\d+):(\d+)$/.exec(text) ?? [];
  const message =
    text
      .split('\n')
      .at(-1)
      ?.replace(/ - \d+:\d+$/, '') ?? text;
  return { line: Number(onLine ?? atLine ?? 1), column: Number(atColumn ?? 0) + 1, message: `Handlebars: ${message}` };
}

/**
 * Adds `of="path"` to every helper call for error messages, because a helper only gets the value. Makes `values.a.b` one name: Handlebars
 * would throw an error without a place if `a` is missing.
 */
function nameParams(ast: hbs.AST.Program): void {
  walk(ast, (node) => {
    if (node.type !== 'MustacheStatement' && node.type !== 'BlockStatement') return;
    const call = node as hbs.AST.MustacheStatement | hbs.AST.BlockStatement;
    for (const path of call.params.filter(isPath)) if (path.parts.length > 1) path.parts = [path.parts.join('.')];
    const param = call.params.at(-1);
    if (param?.type !== 'PathExpression') return;
    const value = {
      type: 'StringLiteral',
      value: (param as hbs.AST.PathExpression).original,
      original: '',
      loc: param.loc,
    };
    const pair = { type: 'HashPair', key: 'of', value, loc: param.loc } as unknown as hbs.AST.HashPair;
    call.hash = { type: 'Hash', pairs: [pair], loc: param.loc } as hbs.AST.Hash;
  });
}

const isPath = (node: Node): node is hbs.AST.PathExpression => node.type === 'PathExpression';

/** The names in a template; `servers[].name` for a field of the items in a list. @param lists those of the `each` blocks around it */
function usedNames(program: hbs.AST.Program | undefined, lists: readonly string[] = []): readonly string[] {
  return (program?.body ?? []).flatMap((node) => {
    if (node.type !== 'MustacheStatement' && node.type !== 'BlockStatement') return [];
    const { path, params, program: inner, inverse } = node as hbs.AST.BlockStatement;
    const names = params.filter(isPath).map(({ depth, parts }) => {
      const list = lists.at(-1 - depth);
      return [...(list === undefined ? [] : [`${list}[]`]), ...parts].join('.');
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
  const visit = (program: hbs.AST.Program | undefined, around: readonly string[]): void => {
    for (const node of program?.body ?? []) {
      if (node.type === 'ContentStatement') {
        for (let line = node.loc.start.line; line <= node.loc.end.line; line++) {
          const name = LITERAL_FLAG.exec(lines[line - 1] ?? '')?.[1];
          if (name) add(name, line, around);
        }
      } else if (node.type === 'MustacheStatement') {
        const { path, params, loc } = node as hbs.AST.MustacheStatement;
        const [name, value] = params;
        if ((path as hbs.AST.PathExpression).original === 'flag' && name?.type === 'StringLiteral') {
          add((name as hbs.AST.StringLiteral).value, loc.start.line, [...around, ...namesIn(value)]);
        }
      } else if (node.type === 'BlockStatement') {
        const block = node as hbs.AST.BlockStatement;
        const inner = [...around, ...namesIn(block.params[0])];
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

/** An error in a template; line and column count from 1. */
interface LintProblem {
  readonly line: number;
  readonly column: number;
  readonly message: string;
}

type Node = hbs.AST.Node;
type Problems = readonly LintProblem[];

/** Where a complete YAML scalar may be: after `- ` and `key: `; the key may come from a helper too. */
const YAML_BEFORE = /^ *(?:- )*(?:(?:[\w./-]+|\{\{yaml [^{}]*\}\}): )?$/;
const YAML_AFTER_KEY = /^:(?: |$)/;
const LIST_ITEM = /^ *(?:- )+$/;

/** `this`, a name in the view, or one of `spec.values`; with `../` outside of an `each`. */
const PATH = /^(?:this|(?:\.\.\/)*(?:[A-Za-z][A-Za-z0-9]*|values(?:\.[A-Za-z][\w-]*)+))$/;

/**
 * Ensures that a template can only insert complete, quoted values, so that a value cannot change the structure of the result (`a: b` in
 * `--f={{x}}` would turn a list item into a map).
 * @param ast from Handlebars' `parseWithoutProcessing`
 */
function lintTemplate(ast: hbs.AST.Program, source: string, kind: TemplateKind): Problems {
  const lines = source.split('\n');
  const nodes: Node[] = [];
  walk(ast, (node) => nodes.push(node));
  const comments = nodes.filter((node) => node.type === 'CommentStatement');
  const problems = [
    ...nodes.flatMap((node) => lintNode(node, kind, lines)),
    ...lintBlockLines(lines, comments),
    ...comments.flatMap((node) => lintComment(node, lines)),
  ];
  return problems.sort((a, b) => a.line - b.line || a.column - b.column);
}

/** Calls `visit` for every statement, outer ones first. */
function walk(program: hbs.AST.Program | undefined, visit: (node: Node) => void): void {
  for (const node of program?.body ?? []) {
    visit(node);
    if (node.type !== 'BlockStatement') continue;
    walk((node as hbs.AST.BlockStatement).program, visit);
    walk((node as hbs.AST.BlockStatement).inverse, visit);
  }
}

function at({ loc }: Node, message: string): LintProblem {
  return { line: loc.start.line, column: loc.start.column + 1, message };
}

function lintNode(node: Node, kind: TemplateKind, lines: readonly string[]): Problems {
  switch (node.type) {
    case 'ContentStatement':
    case 'CommentStatement':
      return [];
    case 'MustacheStatement':
      return lintEmitter(node as hbs.AST.MustacheStatement, kind, lines);
    case 'BlockStatement':
      return lintBlock(node as hbs.AST.BlockStatement);
    default:
      return [at(node, 'partials and decorators are not supported')];
  }
}

function nameOf(path: Node): string {
  return 'original' in path ? String(path.original) : path.type;
}

function lintEmitter(node: hbs.AST.MustacheStatement, kind: TemplateKind, lines: readonly string[]): Problems {
  const name = nameOf(node.path);
  const emitters = EMITTERS[kind];
  const [first = ''] = emitters;
  if (!node.escaped) return [at(node, `triple braces and "&" are not supported; write {{${first} ${name}}}`)];
  if (node.strip.open || node.strip.close) return [at(node, '"~" is not supported: it joins lines')];
  if (!emitters.includes(name)) {
    const hint = node.params.length ? `; the helpers are ${emitters.join(', ')}` : `; write {{${first} ${name}}}`;
    return [at(node, `{{${name}}} does not quote its value${hint}`)];
  }
  const problems = lintParams(node, name === 'flag' ? 2 : 1);
  if (isWholeValue(node, name, kind, lines)) return problems;
  const where = kind === 'yaml' ? 'a complete value after "key: " or "- "' : 'a separate word';
  return [...problems, at(node, `{{${name}}} must be ${where}, with nothing else in it`)];
}

function isWholeValue({ loc }: Node, name: string, kind: TemplateKind, lines: readonly string[]): boolean {
  const line = lines[loc.start.line - 1] ?? '';
  if (loc.start.line !== loc.end.line) return false;
  const [before, after] = [line.slice(0, loc.start.column), line.slice(loc.end.column)];
  if (kind === 'systemd') return /(?:^|\s)$/.test(before) && /^(?: \\)?\s*$/.test(after);
  if (kind === 'words') return /(?:^|\s)$/.test(before) && /^(?:\s|$)/.test(after);
  if (name === 'flag') return LIST_ITEM.test(before) && after.trim() === '';
  return (
    YAML_BEFORE.test(before) && (after.trim() === '' || (/^ *(?:- )*$/.test(before) && YAML_AFTER_KEY.test(after)))
  );
}

function lintBlock(node: hbs.AST.BlockStatement): Problems {
  const name = nameOf(node.path);
  if (!BLOCKS.includes(name)) return [at(node, `{{#${name}}} is unknown; the blocks are ${BLOCKS.join(', ')}`)];
  const strips = [node.openStrip, node.inverseStrip, node.closeStrip].some((strip) => strip?.open || strip?.close);
  return [
    ...(strips ? [at(node, '"~" is not supported: it joins lines')] : []),
    ...(node.program?.blockParams?.length ? [at(node, '"as |name|" is not supported')] : []),
    ...lintParams(node, 1),
  ];
}

function lintParams(node: hbs.AST.MustacheStatement | hbs.AST.BlockStatement, count: number): Problems {
  const name = nameOf(node.path);
  const arity = count === 1 ? 'one value' : 'a name and a value';
  return [
    ...(node.params.length === count ? [] : [at(node, `{{${name}}} takes ${arity}`)]),
    ...(node.hash?.pairs.length ? [at(node, `{{${name}}} takes no options`)] : []),
    ...node.params.flatMap((param) => {
      if (param.type === 'SubExpression') return [at(param, 'a helper cannot be used inside another')];
      const isName = param.type !== 'PathExpression' || PATH.test(nameOf(param));
      return isName ? [] : [at(param, `"${nameOf(param)}" is not a name`)];
    }),
  ];
}

/** Block tags on the same line as text would add or remove blank lines. */
function lintBlockLines(lines: readonly string[], comments: readonly Node[]): Problems {
  return lines.flatMap((line, i) => {
    const inComment = comments.some(({ loc }) => loc.start.line <= i + 1 && loc.end.line >= i + 1);
    const column = line.search(/\{\{~?[#/^]|\{\{~?\s*else\b/);
    if (inComment || column < 0 || /^\s*\{\{[^{}]*\}\}\s*$/.test(line)) return [];
    return [{ line: i + 1, column: column + 1, message: 'a block tag must stand alone on its line' }];
  });
}

function lintComment(node: Node, lines: readonly string[]): Problems {
  const before = lines[node.loc.start.line - 1]?.slice(0, node.loc.start.column) ?? '';
  const after = lines[node.loc.end.line - 1]?.slice(node.loc.end.column) ?? '';
  return before.trim() || after.trim() ? [at(node, 'a comment must stand alone on its lines')] : [];
}

import { findTextLines, OUTSIDE_OF_BLOCK, suggestInsertion, suggestName } from './advice.ts';
import { BLOCKS, EMITTERS, FLAG_NAME } from './helpers.ts';
import type { TemplateProblem } from './limits.ts';
import type { TemplateKind } from './template.ts';

type Node = hbs.AST.Node;
type Problems = readonly TemplateProblem[];

/** Where a complete YAML scalar may be: after `- ` and `key: `; the key may come from a helper too. */
const YAML_BEFORE = /^ *(?:- +)*(?:(?:[\w./-]+|"[\w./ -]+"|\{\{yaml [^{}]*\}\}): +)?$/;
const YAML_AFTER_KEY = /^:(?: |$)/;
const LIST_ITEM = /^ *(?:- +)+$/;

/** A valid name: `this`, a name in the view, or `values.a.b`. Each leading `../` leaves one `each`; `..` is the item of the outer loop. */
const PATH = /^(?:this|(?:\.\.\/)*(?:\.\.|[A-Za-z][\w-]*|values(?:\.[A-Za-z][\w-]*)+))$/;

/**
 * Ensures that a template can only insert complete, quoted values, so that a value cannot change the structure of the result (`a: b` in
 * `--f={{x}}` would turn a list item into a map).
 * @param ast from Handlebars' `parseWithoutProcessing`
 */
export function lintTemplate(ast: hbs.AST.Program, source: string, kind: TemplateKind): Problems {
  const lines = source.split('\n');
  const textLines = findTextLines(kind === 'yaml' ? lines : []);

  const nodes: Node[] = [];
  walk(ast, (node) => nodes.push(node));
  const comments = nodes.filter((node) => node.type === 'CommentStatement');

  const problems = [
    ...nodes.flatMap((node) => lintNode(node, kind, lines, textLines)),
    ...lintBlockLines(lines, comments),
    ...comments.flatMap((node) => lintComment(node, lines)),
  ];
  return problems.sort((a, b) => a.line - b.line || a.column - b.column);
}

/** Calls `visit` for every statement, outer ones first. */
export function walk(program: hbs.AST.Program | undefined, visit: (node: Node) => void): void {
  for (const node of program?.body ?? []) {
    visit(node);
    if (node.type !== 'BlockStatement') continue;
    walk((node as hbs.AST.BlockStatement).program, visit);
    walk((node as hbs.AST.BlockStatement).inverse, visit);
  }
}

function problemAtNode({ loc }: Node, message: string, hint?: string): TemplateProblem {
  return { line: loc.start.line, column: loc.start.column + 1, message: hint ? `${message}; ${hint}` : message };
}

function lintNode(node: Node, kind: TemplateKind, lines: readonly string[], textLines: ReadonlySet<number>): Problems {
  switch (node.type) {
    case 'ContentStatement':
    case 'CommentStatement':
      return [];
    case 'MustacheStatement':
      return lintEmitter(node as hbs.AST.MustacheStatement, kind, lines, textLines);
    case 'BlockStatement':
      return lintBlock(node as hbs.AST.BlockStatement);
    default:
      return [problemAtNode(node, 'partials and decorators are not supported', 'write the text here')];
  }
}

export function nameOf(path: Node): string {
  return 'original' in path ? String(path.original) : path.type;
}

function lintEmitter(
  node: hbs.AST.MustacheStatement,
  kind: TemplateKind,
  lines: readonly string[],
  textLines: ReadonlySet<number>,
): Problems {
  const name = nameOf(node.path);
  const emitters = EMITTERS[kind];
  const line = lines[node.loc.start.line - 1] ?? '';
  const advice = () =>
    textLines.has(node.loc.start.line)
      ? OUTSIDE_OF_BLOCK
      : suggestInsertion(line, line.slice(node.loc.start.column, node.loc.end.column), kind);

  if (!node.escaped) return [problemAtNode(node, `triple braces and "&" are not supported; ${advice()}`)];
  if (node.strip.open || node.strip.close) return [problemAtNode(node, '"~" is not supported: it joins lines')];
  if (!emitters.includes(name)) {
    const helpers = node.params.length ? `; the helpers are ${emitters.join(', ')}` : '';
    return [problemAtNode(node, `{{${name}}} does not quote its value${helpers}`, advice())];
  }
  if (node.loc.start.line !== node.loc.end.line) return [problemAtNode(node, `{{${name}}} must be on one line`)];

  const problems = [...lintParams(node, name === 'flag' ? 2 : 1), ...(name === 'flag' ? lintFlagName(node) : [])];
  if (kind !== 'yaml' || isWholeValue(node, name, line)) return problems;
  return [
    ...problems,
    problemAtNode(
      node,
      `{{${name}}} must be a complete value after "key: " or "- ", with nothing else in it`,
      advice(),
    ),
  ];
}

function lintFlagName({ params: [name, value] }: hbs.AST.MustacheStatement): Problems {
  if (name?.type !== 'StringLiteral' || !value || FLAG_NAME.test(nameOf(name))) return [];
  const meant = nameOf(name)
    .replace(/(?<=[a-z])(?=[A-Z])|[^A-Za-z0-9]+/g, '-')
    .replace(/^-|-$/g, '')
    .toLowerCase();
  return [problemAtNode(name, `"${nameOf(name)}" is not a flag name`, `write {{flag "${meant}" ${nameOf(value)}}}`)];
}

function isWholeValue({ loc }: Node, name: string, line: string): boolean {
  const before = line.slice(0, loc.start.column);
  const after = line.slice(loc.end.column);
  const endsLine = after.trim() === '';
  if (name === 'flag') return LIST_ITEM.test(before) && endsLine;

  const isKey = /^ *(?:- )*$/.test(before) && YAML_AFTER_KEY.test(after);
  return YAML_BEFORE.test(before) && (endsLine || isKey);
}

function lintBlock(node: hbs.AST.BlockStatement): Problems {
  const name = nameOf(node.path);
  if (!BLOCKS.includes(name))
    return [problemAtNode(node, `{{#${name}}} is unknown; the blocks are ${BLOCKS.join(', ')}`)];

  const problems: TemplateProblem[] = [];
  const strips = [node.openStrip, node.inverseStrip, node.closeStrip].some((strip) => strip?.open || strip?.close);
  if (strips) problems.push(problemAtNode(node, '"~" is not supported: it joins lines'));
  if (node.program?.blockParams?.length)
    problems.push(
      problemAtNode(node, '"as |name|" is not supported', 'write this for the item, or the name of one of its fields'),
    );
  return [...problems, ...lintParams(node, 1)];
}

function lintParams(node: hbs.AST.MustacheStatement | hbs.AST.BlockStatement, expectedCount: number): Problems {
  const name = nameOf(node.path);
  const arity = expectedCount === 1 ? 'one value' : 'a name and a value';
  const isBlock = node.type === 'BlockStatement';
  // more arguments are allowed if they join values with a literal text
  const isJoined = !isBlock && node.params.slice(expectedCount - 1).some(({ type }) => type === 'StringLiteral');

  const start = `${isBlock ? '#' : ''}${name}${expectedCount > 1 ? ' "name"' : ''}`;
  const form = `write {{${start} values.NAME}}`;
  const joined = isBlock ? '' : `, or {{${start} values.A ":" values.B}} to join values with a text`;

  const problems: TemplateProblem[] = [];
  if (node.params.length !== expectedCount && !isJoined)
    problems.push(problemAtNode(node, `{{${name}}} takes ${arity}`, form + joined));
  if (node.hash?.pairs.length) problems.push(problemAtNode(node, `{{${name}}} takes no options`, form));
  return [...problems, ...node.params.flatMap((param) => lintParam(param, form))];
}

function lintParam(param: Node, form: string): Problems {
  if (param.type === 'SubExpression') return [problemAtNode(param, 'a helper cannot be used inside another', form)];
  const isName = param.type !== 'PathExpression' || PATH.test(nameOf(param));
  return isName ? [] : [problemAtNode(param, `"${nameOf(param)}" is not a name`, suggestName(nameOf(param)))];
}

const BLOCK_TAG_START = /(?<!\\)\{\{~?(?:[#/^]|\s*else\b)/;

const ONLY_ONE_TAG = /^\s*\{\{[^{}]*\}\}\s*$/;

/** Block tags on the same line as text would add or remove blank lines. */
function lintBlockLines(lines: readonly string[], comments: readonly Node[]): Problems {
  const inComment = new Uint8Array(lines.length);
  for (const { loc } of comments) inComment.fill(1, loc.start.line - 1, loc.end.line);
  return lines.flatMap((line, i) => {
    const column = line.search(BLOCK_TAG_START);
    if (inComment[i] || column < 0 || ONLY_ONE_TAG.test(line)) return [];
    return [{ line: i + 1, column: column + 1, message: 'a block tag must stand alone on its line' }];
  });
}

function lintComment(node: Node, lines: readonly string[]): Problems {
  const before = lines[node.loc.start.line - 1]?.slice(0, node.loc.start.column) ?? '';
  const after = lines[node.loc.end.line - 1]?.slice(node.loc.end.column) ?? '';
  return before.trim() || after.trim() ? [problemAtNode(node, 'a comment must stand alone on its lines')] : [];
}

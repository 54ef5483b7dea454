import { lineMark } from './helpers.ts';
import {
  argumentsIn,
  type Body,
  type Call,
  isCall,
  isContent,
  isPartial,
  isPath,
  mayBeAlias,
  type Node,
  nameOf,
  spell,
  statementsIn,
} from './syntax-tree.ts';

/** Changes the Handlebars syntax tree of a template before `compile.ts` compiles it. */

/**
 * Rewrites the syntax tree for our helpers:
 * - Each call gets the names of its arguments in the option `of`, for error messages: a helper otherwise gets only their values.
 * - Names are looked up in the `item` of a context, and `@root` in its `state`.
 * - Names from `as |…|` get a prefix. Otherwise `as |yaml|` would turn `{{yaml a}}` into a tag that inserts a value without quotes.
 * - Each partial gets a block around it, which builds its context and enforces the limits.
 */
export function rewrite(program: Body | undefined, outerAliases: readonly string[] = []): void {
  if (!program) return;

  const own = program.blockParams ?? [];
  const aliases = [...outerAliases, ...own];
  if (own.length) program.blockParams = own.map((name) => `$${name}`);

  program.body = program.body.map((node, i, body) => {
    if (!isCall(node)) return node;

    rewrite(node.program, aliases);
    rewrite(node.inverse, aliases);
    if (isPartial(node)) return partialInBlock(node, aliases, takesLineBreak(node, body[i + 1]));
    if (node.type !== 'DecoratorBlock') rewriteCall(node, aliases);
    return node;
  });
}

function rewriteCall(call: Call, aliases: readonly string[], options: Readonly<Record<string, string>> = {}): void {
  const { loc, params } = call;
  const of = params.map((param) => (isPath(param) ? spell(param) : '')).join('\n');
  const pairs = Object.entries({ of, ...options }).map(([key, text]) => {
    const value = { type: 'StringLiteral', value: text, original: '', loc };
    return { type: 'HashPair', key, value, loc } as const;
  });
  call.hash = { type: 'Hash', pairs, loc };

  for (const param of params) {
    if (isCall(param)) rewriteCall(param, aliases);
    else if (isPath(param)) Object.assign(param, redirected(param, aliases));
  }
}

/** The fields to change in a name, so that Handlebars looks it up in our `Context`. `@index` and the like are not changed. */
function redirected(path: hbs.AST.PathExpression, aliases: readonly string[]): Partial<hbs.AST.PathExpression> {
  const [first = '', ...rest] = path.parts;
  if (path.data) return first === 'root' ? { data: false, depth: 0, parts: ['state', 'root', ...rest] } : {};
  if (mayBeAlias(path) && aliases.includes(first)) return { original: 'alias', parts: [`$${first}`, ...rest] };
  return { parts: ['item', ...path.parts] };
}

/**
 * Whether Handlebars has removed the line break after a partial's tag because the tag is alone on its line. A removal with `~}}`
 * does not count, because the user has asked for it.
 */
function takesLineBreak(partial: Call, next: Node | undefined): boolean {
  const { strip, closeStrip = strip } = partial as { strip?: hbs.AST.StripFlags; closeStrip?: hbs.AST.StripFlags };
  return !closeStrip?.close && next !== undefined && 'rightStripped' in next && next.rightStripped === true;
}

/** Wraps `{{> name}}` in the block `partial` of `blocks.ts`, which takes over its arguments and indentation. */
function partialInBlock(
  partial: Call & { readonly indent?: string },
  aliases: readonly string[],
  isLine: boolean,
): Call {
  const { loc, params, hash, indent = '' } = partial;
  const path = (...parts: string[]) => ({ type: 'PathExpression', depth: 0, parts, original: parts[0] ?? 'this', loc });

  const block = {
    type: 'BlockStatement',
    path: path('partial'),
    params: [...(params.length ? [] : [path()]), ...argumentsIn(partial)],
    program: { type: 'Program', body: [{ ...partial, params: [], hash: undefined, indent: '' }], blockParams: [], loc },
    openStrip: {},
    closeStrip: {},
    loc,
  };
  const names = (hash?.pairs ?? []).map(({ key }) => key).join('\n');
  rewriteCall(block, aliases, { name: nameOf(partial.name), names, indent, isLine: isLine ? 'yes' : '' });
  return block;
}

/** Puts a mark with its file and line before each text. */
export function markLines(program: Body, source: number): void {
  for (const node of statementsIn(program).filter(isContent)) {
    // the line breaks after a tag may have been removed
    const removed = node.original.slice(0, node.original.lastIndexOf(node.value)).split('\n').length - 1;
    if (node.value) node.value = lineMark(source, node.loc.start.line + removed) + node.value;
  }
}

/** After `else if`, Handlebars leaves the indentation of the closing tag in the result, where it shifts the next line. */
export const keepsIndentation = (block: Call, lines: readonly string[]): boolean =>
  Boolean(block.inverse?.chained) && /^[ \t]+\{\{\/\w+\}\}\s*$/.test(lines[block.loc.end.line - 1] ?? '');

/** Removes the indentation of the closing tag from the last branch of a block. */
export function trimClosingTag(block: Call): void {
  let branch: Body | undefined = block.inverse;
  while (branch?.chained) {
    const inner = branch.body[0] as Call;
    branch = inner.inverse ?? inner.program;
  }

  const last = branch?.body.at(-1);
  if (last && isContent(last)) last.value = last.value.replace(/(?<=^|\n)[ \t]+$/, '');
}

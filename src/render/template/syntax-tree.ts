import { EMPTY_LIST } from './helpers.ts';
import { keyName } from './names.ts';

/** Types and accessors for the syntax tree of Handlebars, whose own types are incomplete. */

export type Node = hbs.AST.Node;

/** A tag, a block or a subexpression. A partial has `name` instead of `path`. */
export interface Call extends Node {
  readonly path?: Node;
  readonly name?: Node;
  params: hbs.AST.Expression[];
  hash?: hbs.AST.Hash | undefined;
  readonly program?: Body | undefined;
  inverse?: Body | undefined;
}

export interface Body extends hbs.AST.Program {
  /** It consists of the block of an `else if`. */
  readonly chained?: boolean;
}

export interface Content extends Node {
  value: string;
  readonly original: string;
}

export const isCall = (node: Node): node is Call => 'params' in node;
export const isPath = (node: Node): node is hbs.AST.PathExpression => node.type === 'PathExpression';
export const isPartial = (node: Node): boolean => node.type.startsWith('Partial');
export const isContent = (node: Node): node is Content => node.type === 'ContentStatement';

export function nameOf(node: Node | undefined): string {
  return node && 'original' in node ? String(node.original) : '';
}

/** The arguments of a call, including those of the form `name=value`. */
export const argumentsIn = ({ params, hash }: Call): readonly Node[] => [
  ...params,
  ...(hash?.pairs ?? []).map(({ value }) => value),
];

/** The names in an argument, also in its subexpressions. */
export function pathsIn(node: Node): readonly hbs.AST.PathExpression[] {
  if (isCall(node)) return argumentsIn(node).flatMap(pathsIn);
  return isPath(node) ? [node] : [];
}

/** All statements, outer ones first. */
export function statementsIn(program: hbs.AST.Program | undefined): readonly Node[] {
  return (program?.body ?? []).flatMap((node) =>
    isCall(node) ? [node, ...statementsIn(node.program), ...statementsIn(node.inverse)] : [node],
  );
}

export const callsIn = (program: hbs.AST.Program | undefined): readonly Call[] => statementsIn(program).filter(isCall);

/** A name in the form that messages use. Handlebars' `original` lacks the brackets around keys. */
export function spell({ data, depth, parts, original }: hbs.AST.PathExpression): string {
  if (original === '') return EMPTY_LIST;
  if (!parts.length) return depth ? Array(depth).fill('..').join('/') : 'this';
  return `${data ? '@' : ''}${'../'.repeat(depth)}${parts.map(keyName).join('.')}`;
}

/** Whether a name can begin with one from `as |…|`: not after `@`, `../`, `./` or `this.`. */
export const mayBeAlias = ({ original }: hbs.AST.PathExpression): boolean => !/^(?:[@.]|this(?:[./]|$))/.test(original);

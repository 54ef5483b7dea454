import { parseAst } from 'vitest/node';

interface SyntaxNode {
  readonly type: string;
  readonly start: number;
  // biome-ignore lint/suspicious/noExplicitAny: each type of node has its own fields
  readonly [field: string]: any;
}

const isNode = (value): value is SyntaxNode => typeof value?.type === 'string';

function mayBePromise(node: SyntaxNode): boolean {
  if (node.type === 'ConditionalExpression') return mayBePromise(node.consequent) || mayBePromise(node.alternate);
  if (node.type === 'LogicalExpression') return mayBePromise(node.left) || mayBePromise(node.right);
  if (node.type === 'ChainExpression') return mayBePromise(node.expression);
  if (node.type !== 'CallExpression') return false;
  // these hand the resources to the caller
  return node.callee.name !== 'withResources' && node.callee.property?.name !== 'move';
}

/**
 * Finds `return work()` after `using` in an async function: the resource would be closed while that work still runs.
 * @returns the offsets of the returned expressions
 */
export function findUnawaitedReturns(source: string): readonly number[] {
  const offsets: number[] = [];
  const visit = (node: SyntaxNode, isAsync: boolean, hasResource: boolean) => {
    const isFunction = /Function(?:Declaration|Expression)$/.test(node.type);
    if (node.type === 'ReturnStatement' && isAsync && hasResource && node.argument && mayBePromise(node.argument))
      offsets.push(node.argument.start);

    let isOpen = hasResource && !isFunction;
    for (const child of Object.values(node).flat().filter(isNode)) {
      visit(child, isFunction ? node.async : isAsync, isOpen);
      isOpen ||= child.type === 'VariableDeclaration' && child.kind.endsWith('using');
    }
  };
  visit(parseAst(source, { lang: 'ts' }), false, false);
  return offsets;
}

import type { Context } from './helpers.ts';

/** A key as a part of a name in a template: `level`, or `[example.com/zone]`. */
export const keyName = (key: string): string => (/^[A-Za-z_][\w-]*$/.test(key) ? key : `[${key}]`);

/**
 * Splits a name such as `../values.labels.[a.b/c]` or `@root.nodes`.
 * @returns `depth`: the number of `../`; `name`: the rest without `../` and `@root`
 */
export function readName(given: string) {
  const [prefix = ''] = /^(?:@root(?:\.|$)|(?:\.\.(?:\/|$))*)/.exec(given) ?? [];
  const isRoot = prefix.startsWith('@');
  const name = given.slice(prefix.length);
  const keys = [...name.matchAll(/\[([^\]]*)\]|[^.[]+/g)].map(([key, inBrackets]) => inBrackets ?? key);
  return { isRoot, depth: isRoot ? 0 : Math.ceil(prefix.length / '../'.length), name, keys };
}

/** A context, and those that `../`, `../../` and so on refer to. */
export const contextsOf = (context: Context | undefined): readonly Context[] =>
  context ? [context, ...contextsOf(context.parent)] : [];

import { keyName, readName } from './names.ts';
import {
  argumentsIn,
  type Call,
  isCall,
  isContent,
  isPartial,
  mayBeAlias,
  type Node,
  nameOf,
  pathsIn,
  spell,
} from './syntax-tree.ts';
import type { FlagLine } from './template.ts';

/** Finds the variables and flags in a template without filling it, so that findings can be traced to its lines and to settings. */

/**
 * What the names at a place in a template are relative to. Inside `{{#each servers}}`, the prefix is `servers[]`, so `name`
 * means `servers[].name`. The prefix '' stands for the variables of the template.
 */
interface Prefixes {
  /** For each enclosing `each` and `with`, outermost first. */
  readonly items: readonly string[];
  /** For the names from `as |…|`. */
  readonly aliases: ReadonlyMap<string, string>;
}

const AT_TOP: Prefixes = { items: [], aliases: new Map() };

/**
 * The names in a template: `servers[].name` for a field of the items in a list, and `this` for all variables. The context of a partial
 * is not known, so its names count as variables of the template.
 */
export function usedNames(program: hbs.AST.Program | undefined, prefixes = AT_TOP): readonly string[] {
  return (program?.body ?? []).filter(isCall).flatMap((node) => {
    const call: Call = node;
    const paths = argumentsIn(call).flatMap(pathsIn);
    const names = paths.map((path) => fullName(path, prefixes));
    const [first = ''] = names;

    // the variables can also be reached through an argument, as in `root.values.a`
    const values = paths.flatMap((path) => /\.(values(?:\..*)?)$/.exec(spell(path))?.[1] ?? []);
    // `{{> partial this}}` does not use all variables: the partial's own names are collected separately
    const passesContext = isPartial(call) && call.params.length > 0 && first === 'this';
    return [
      ...[...names.slice(passesContext ? 1 : 0), ...values].filter((name) => name && !name.endsWith('[]')),
      ...usedNames(call.program, prefixesIn(call, first, prefixes)),
      ...usedNames(call.inverse, prefixes),
    ];
  });
}

/** A name with its prefix; '' for loop variables such as `@index`. */
function fullName(path: hbs.AST.PathExpression, { items, aliases }: Prefixes): string {
  const [first = '', ...rest] = path.parts;
  if (path.data && first !== 'root') return '';

  const alias = mayBeAlias(path) ? aliases.get(first) : undefined;
  const prefix = path.data ? '' : (alias ?? items.at(-1 - path.depth));
  const keys = path.data || alias !== undefined ? rest : path.parts;
  return [prefix, ...keys.map(keyName)].filter(Boolean).join('.') || 'this';
}

/** @param subject the full name of the block's argument */
function prefixesIn(block: Call, subject: string, outer: Prefixes): Prefixes {
  if (block.type !== 'BlockStatement') return { ...outer, items: [] };
  const name = nameOf(block.path);
  if (name !== 'each' && name !== 'with') return outer;

  const item = name === 'each' ? `${subject}[]` : subject.replace(/^this$/, '');
  const added = (block.program?.blockParams ?? []).map((alias) => [alias, item] as const);
  return { items: [...outer.items, item], aliases: new Map([...outer.aliases, ...added]) };
}

/** A flag in the text: `    - --client-cert-auth=true`, or a line of ExecStart=. */
const LITERAL_FLAG = /^\s*(?:- )?--([a-z0-9][a-z0-9-]*)=/;

/** Only the innermost names of a flag are kept, so that thousands of flags inside thousands of names stay cheap. */
const MOST_USES = 100;

interface Source {
  /** The name of a partial; '' for the template. */
  readonly name: string;
  readonly ast: hbs.AST.Program;
  readonly text: string;
}

/**
 * All flags that a template sets, with the names on which their values and the blocks around them depend. The flags of a partial get the
 * line of the first tag that includes it.
 */
export function flagLines(sources: readonly Source[]): Readonly<Record<string, FlagLine>> {
  // without a prototype, because a flag can have any name
  const found: Record<string, FlagLine> = Object.create(null);
  const unread = new Map(sources.map((source) => [source.name, source]));

  const read = (sourceName: string, outerNames: readonly string[], includedAt?: number): void => {
    const source = unread.get(sourceName);
    if (!source) return;
    unread.delete(sourceName);

    const lines = source.text.split('\n');
    const add = (name: string, line: number, uses: readonly string[]) => {
      found[name] ??= { line: includedAt ?? line, uses };
    };

    const addLiteralFlags = (node: Node, blockNames: readonly string[]) => {
      for (let line = node.loc.start.line; line <= node.loc.end.line; line++) {
        const name = LITERAL_FLAG.exec(lines[line - 1] ?? '')?.[1];
        if (name) add(name, line, blockNames);
      }
    };

    const addCall = (call: Call, blockNames: readonly string[]) => {
      const { line } = call.loc.start;
      const own = pathsIn(call).map((path) => readName(spell(path)).name);
      const names = [...new Set([...blockNames, ...own])].slice(-MOST_USES);
      const [flag] = call.params;
      if (nameOf(call.path) === 'flag' && flag?.type === 'StringLiteral') add(nameOf(flag), line, names);
      if (isPartial(call)) read(nameOf(call.name), names, includedAt ?? line);

      visit(call.program, names);
      visit(call.inverse, names);
    };

    const visit = (program: hbs.AST.Program | undefined, blockNames: readonly string[]): void => {
      for (const node of program?.body ?? []) {
        if (isCall(node)) addCall(node, blockNames);
        else if (isContent(node)) addLiteralFlags(node, blockNames);
      }
    };

    visit(source.ast, outerNames);
  };

  read('', []);
  return found;
}

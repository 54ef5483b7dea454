/** Assembles the shell scripts for nodes from their parts, and reduces them to the functions that are needed. */

import { dirname, join } from 'node:path';
import { readAsset } from './assets.ts';

/** A line with which a script sources another file: `. "${0%/*}/parts/guards.sh"`. */
export const INCLUDE = /^\. "\$\{0%\/\*\}\/(.+)"\n/gm;

/** Reads a script and inserts the files that it sources. */
export const readScript = (path: string): string =>
  String(readAsset(path)).replace(INCLUDE, (_, name: string) => readScript(join(dirname(path), name)));

/** A function of a script with the comment above it: on one line, or up to the closing bracket at the start of a line. */
const FUNCTION = /^(?:#(?!!).*\n)*(\w+)\(\) (?:\{ (?!#).*\}.*|[{(].*\n(?:.*\n)*?[})])\n/gm;

/** Removes the functions that neither these functions nor the top level of a script refer to. */
export function onlyFunctions(script: string, entries: readonly string[]): string {
  const bodies = new Map([...script.matchAll(FUNCTION)].map(([body, name]) => [name, body]));
  const wordsOf = (text = '') => text.replace(/^ *#.*/gm, '').match(/\w+/g) ?? [];
  const used = new Set([...entries, ...wordsOf(script.replace(FUNCTION, ''))]);
  // the loop also visits the words that it adds
  for (const name of used) for (const word of wordsOf(bodies.get(name))) used.add(word);
  return script.replace(FUNCTION, (body, name: string) => (used.has(name) ? body : ''));
}

/** A line that only sets variables of the whole script. */
const DECLARATIONS = /^(?:[A-Z_]+=(?:'[^']*'|\$\(\(.*\)\)|[^\s'"]*) ?)+\n/gm;

/** A script for nodes with only these functions and their variables, and without comments. */
export function reducedTo(script: string, entries: readonly string[]): string {
  const code = onlyFunctions(script, entries).replace(/^ *(?:#(?!!).*)?\n/gm, '');
  // a variable is used if its name appears anywhere except on the left of its own declaration
  const used = new Set(code.replace(DECLARATIONS, (line) => line.replace(/[A-Z_]+=/g, '')).match(/\w+/g));
  // the shell and other programs read these
  for (const name of ['LC_ALL', 'PATH']) used.add(name);
  return code.replace(DECLARATIONS, (line) =>
    line.match(/[A-Z_]+(?==)/g)?.some((name) => used.has(name)) ? line : '',
  );
}

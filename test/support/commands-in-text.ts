import type { Command } from 'commander';
import { program } from '../../src/cli/program.ts';
import { blocksIn } from './manual.ts';

export const root = program(() => {});
const named = (command: Command, word = '') =>
  command.commands.find((each) => [each.name(), ...each.aliases()].includes(word));

/** Why commander would reject these words. @param isComplete required values and arguments must be there too */
export function problemOf(words: readonly string[], isComplete: boolean): string | undefined {
  let [command, rest]: [Command, readonly string[]] = [root, words];
  for (let next = named(command, rest[0]); next; next = named(command, rest[0]))
    [command, rest] = [next, rest.slice(1)];
  const options = [...command.options, ...root.options];
  const operands: string[] = [];
  for (let i = 0; i < rest.length; i++) {
    const word = rest[i] ?? '';
    if (!word.startsWith('-') || word === '-' || command.name() === 'explain') operands.push(word);
    else if (word !== '--help') {
      const option = options.find(({ long, short }) => [long, short].includes(word.replace(/=.*/s, '')));
      if (!option) return `unknown option ${word}`;
      if (word.includes('=') || !(option.required || (option.optional && !rest[i + 1]?.startsWith('-')))) continue;
      const value = rest[++i];
      if (value === undefined && option.required && isComplete) return `${word} needs a value`;
      if (value && !PLACEHOLDER.test(value) && option.argChoices?.includes(value) === false) return `${word} ${value}`;
    }
  }
  const given = operands.filter((word) => isComplete || !PLACEHOLDER.test(word));
  const { registeredArguments: all } = command;
  if (given.length > all.length && !all.at(-1)?.variadic) return `unknown command or argument ${given.at(-1)}`;
  return isComplete && given.length < all.filter(({ required }) => required).length
    ? 'an argument is missing'
    : undefined;
}
const PLACEHOLDER = /^(?:[A-Z][A-Z-]+|.*….*)$/;

/** Up to the next operator or comment of the shell. */
export function wordsOf(line: string): readonly string[] {
  const words = line.match(/(?:'[^']*'|"[^"]*"|[^\s'"])+/g) ?? [];
  const end = words.findIndex((word) => /^(?:[#|&;<>)]|2>)/.test(word));
  return (end < 0 ? words : words.slice(0, end)).map((word) => word.replace(/['"]|[;)]$/g, ''));
}

export const problemsIn = (where: string, text: string, pattern: RegExp, isComplete: boolean) =>
  [...text.matchAll(pattern)].flatMap(([, line = '']) => {
    const problem = problemOf(wordsOf(line), isComplete);
    return problem === undefined ? [] : [`${where}: bootstrap ${line}: ${problem}`];
  });

const IN_SHELL = /(?:^ *|\$ |\$\(|[|&] |sudo )bootstrap (.*)/gm;

/** The commands of a page that the program would reject. */
export const problemsInPage = (page: string, text: string) => [
  ...problemsIn(page, blocksIn(text, 'sh|console').join('').replaceAll('\\\n', ' '), IN_SHELL, true),
  ...problemsIn(page, text.replaceAll(/\s+/g, ' '), /`bootstrap ([^`]+)`/g, false),
];

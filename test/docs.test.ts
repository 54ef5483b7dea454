import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { Command } from 'commander';
import { describe, expect, test } from 'vitest';
import { program } from '../src/cli/program.ts';
import { below, blocksOf, PAGES, ROOT, read } from './support/manual.ts';

describe('commands', () => {
  const root = program(() => {});
  const named = (command: Command, word = '') =>
    command.commands.find((each) => [each.name(), ...each.aliases()].includes(word));

  /** Why commander would reject these words. @param isComplete required values and arguments must be there too */
  function problemOf(words: readonly string[], isComplete: boolean): string | undefined {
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
        if (value && !PLACEHOLDER.test(value) && option.argChoices?.includes(value) === false)
          return `${word} ${value}`;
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
  function wordsOf(line: string): readonly string[] {
    const words = line.match(/(?:'[^']*'|"[^"]*"|[^\s'"])+/g) ?? [];
    const end = words.findIndex((word) => /^(?:[#|&;<>)]|2>)/.test(word));
    return (end < 0 ? words : words.slice(0, end)).map((word) => word.replace(/['"]|[;)]$/g, ''));
  }

  const problemsIn = (where: string, text: string, pattern: RegExp, isComplete: boolean) =>
    [...text.matchAll(pattern)].flatMap(([, line = '']) => {
      const problem = problemOf(wordsOf(line), isComplete);
      return problem === undefined ? [] : [`${where}: bootstrap ${line}: ${problem}`];
    });

  const IN_SHELL = /(?:^ *|\$ |\$\(|[|&] |sudo )bootstrap (.*)/gm;

  test('in the documentation exist, with their options', () => {
    const problems = PAGES.flatMap((page) => [
      ...problemsIn(page, blocksOf(page, 'sh|console').join('').replaceAll('\\\n', ' '), IN_SHELL, true),
      ...problemsIn(page, read(page).replaceAll(/\s+/g, ' '), /`bootstrap ([^`]+)`/g, false),
    ]);
    expect(problems).toEqual([]);
  });

  test('in the examples of the help exist', () => {
    const all = (command: Command): readonly Command[] => [command, ...command.commands.flatMap(all)];
    const problems = all(root).flatMap((command) => {
      let help = '';
      command.configureOutput({ writeOut: (text) => (help += text) }).outputHelp();
      return problemsIn(command.name(), help.replaceAll('\\\n', ' '), /(?:\$ |\| )bootstrap (.*)/g, true);
    });
    expect(problems).toEqual([]);
  });

  test('in messages exist', () => {
    const problems = below('src', '.ts')
      .filter((path) => !path.includes('generated'))
      .flatMap((path) => {
        // inserted values are unknown here
        const text = read(path).replaceAll(/\$\{[^{}`]*\}/g, ' … ');
        return problemsIn(path, text, /(?<=\\|^[^*\n]*[ (]'[^'`\n]*)`bootstrap ([^`\n$\\]+)\\?`/gm, false);
      });
    expect(problems).toEqual([]);
  });

  test('with a mistake are noticed', () => {
    const lines = ['plann', 'plan --fast', 'plan cp1', 'certs renw', 'status -o xml', 'init --node', 'etcd restore'];
    expect(lines.filter((line) => problemOf(wordsOf(line), true) === undefined)).toEqual([]);
  });
});

describe('links', () => {
  const anchorsOf = (page: string) =>
    [...read(page).matchAll(/^#+ (.*)/gm)].map(([, title = '']) =>
      title
        .toLowerCase()
        .replace(/[^\w -]/g, '')
        .replaceAll(' ', '-'),
    );
  const linksOf = (page: string) =>
    [...read(page).matchAll(/\]\((?!\w+:)([^)#]*)(?:#([^)]*))?\)/g)].map(([link, path = '', anchor]) => ({
      where: `${page}: ${link}`,
      target: path ? join(dirname(page), path) : page,
      anchor,
    }));
  const exists = (target: string, anchor?: string) =>
    existsSync(join(ROOT, target)) && (anchor === undefined || anchorsOf(target).includes(anchor));

  test('lead to existing files and headings', () => {
    const links = [...PAGES, ...below('test', '.md')].flatMap(linksOf);
    expect(links.filter(({ target, anchor }) => !exists(target, anchor)).map(({ where }) => where)).toEqual([]);
  });

  test('of the manual stay inside the npm package', () => {
    // npm always adds the README
    const packed: readonly string[] = ['README.md', ...JSON.parse(read('package.json')).files];
    const outside = PAGES.flatMap(linksOf).filter(
      ({ target }) => !packed.some((path) => `${target}/`.startsWith(`${path}/`)),
    );
    expect(outside.map(({ where }) => where)).toEqual([]);
  });

  test('of the index lead to every page', () => {
    const listed = ['docs/README.md', ...linksOf('docs/README.md').map(({ target }) => target)];
    expect(below('docs', '.md').filter((page) => !listed.includes(page))).toEqual([]);
  });

  test('in messages and comments lead to existing pages', () => {
    const files = ['src', 'templates', 'profiles']
      .flatMap((dir) => below(dir, ''))
      .filter((path) => /\.(?:ts|json|sh|hbs|yaml)$/.test(path) && !path.includes('generated'));
    const broken = files.flatMap((path) =>
      [...read(path).matchAll(/(?<![\w/])(docs\/[\w/-]+\.md)(?:#([\w-]+))?/g)]
        .filter(([, page = '', anchor]) => !exists(page, anchor))
        .map(([link]) => `${path}: ${link}`),
    );
    expect(broken).toEqual([]);
  });
});

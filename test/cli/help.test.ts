import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { pathOf } from '../../src/cli/command-parts.ts';
import { program } from '../../src/cli/program.ts';
import { bootstrap } from '../support/cli.ts';
import { runnableBelow } from '../support/command-reference.ts';
import { ROOT } from '../support/manual.ts';

const root = program(() => {});
const printed = (...args: readonly string[]) => bootstrap(ROOT, ...args).stdout;

test('--help begins with the three uses, describes twelve commands, and names all others once', () => {
  const [uses, everyday = '', others = ''] = printed('--help').split(/\n\w+ commands:\n/);
  expect(uses).toMatch(/\$ bootstrap init --profile ha.*\$ bootstrap user-data.*\$ bootstrap certs rotate-ca/s);

  const described = everyday.match(/(?<=^ {2})[\w-]+/gm) ?? [];
  const named = others.match(/(?<=: {2,})\w.*/g)?.flatMap((line) => line.split(', ')) ?? [];
  const all = root.createHelp().visibleCommands(root);
  expect(described).toHaveLength(12);
  expect([...described, ...named].sort()).toEqual(all.map((command) => command.name()).sort());
});

test('`help --all` lists every command and subcommand, and the global options', () => {
  const terms = printed('help', '--all').match(/(?<=^ {2})[\w-]+(?: [\w-]+)?(?=[ |,])/gm);
  const names = runnableBelow(root).map((command) => pathOf(command).replace('bootstrap ', ''));
  expect(terms).toEqual(expect.arrayContaining([...names, '-V', '--timings']));
});

test('`init --help` begins with --profile, and names every built-in profile that users select', () => {
  const [, first = ''] = printed('init', '--help').split(/^ {2}(?=-)/m);
  const profiles = readdirSync(join(ROOT, 'profiles'))
    .map((file) => file.replace('.yaml', ''))
    .filter((name) => name !== 'protections');
  expect(first.match(/[\w-]+/g)).toEqual(expect.arrayContaining(['--profile', ...profiles]));
});

test.each(['init', 'pods add'])(
  '`%s --help` only names the options for rollouts, and `help --all` describes them',
  (name) => {
    const words = name.split(' ');
    expect(printed(...words, '--help')).toMatch(/^Rollout, .*\n {2}--bundle, [^<]* --max-unavailable\n\nExamples:/m);
    expect(printed('help', '--all', ...words)).toMatch(/^ {2}--gate <program> +program to run/m);
  },
);

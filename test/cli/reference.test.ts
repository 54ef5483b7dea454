import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { pathOf } from '../../src/cli/command-parts.ts';
import { program } from '../../src/cli/program.ts';
import { commandReference, helpOf, runnableBelow } from '../support/command-reference.ts';
import { ROOT, read } from '../support/manual.ts';

const PAGE = 'docs/reference/cli.md';

test('the reference of commands is current; `UPDATE_GOLDEN=1 npm run vitest -- cli/reference` regenerates it', () => {
  if (process.env['UPDATE_GOLDEN']) writeFileSync(join(ROOT, PAGE), commandReference());
  expect(read(PAGE)).toBe(commandReference());
});

test('the reference has arguments, defaults and examples, but nothing hidden', () => {
  const text = commandReference();
  expect(text).toContain('`nodes remove [options] <name...>`');
  expect(text).toContain('| `--ttl <time>` | lifetime of the token; 0 = never expires (default: "24h") |');
  expect(text).toContain('| `--username <user>` | the user at the registry (required) |');
  expect(text).toContain('\nbootstrap rollback --node cp2 --to 3\n');
  expect(text).not.toMatch(/__complete|--after-copy/);
});

test('the reference describes a shared option once, and again if a command gives it another meaning', () => {
  const text = commandReference();
  expect(text.match(/^\| `--confirm-timeout /gm)).toHaveLength(1);
  expect(text).toContain('| `--force` | also reset a node that is still needed');
});

test('the reference links to the first command with a long text, instead of repeating it', () => {
  const text = commandReference();
  expect(text.match(/use only the API, with the permissions/g)).toHaveLength(1);
  expect(text).toContain('| `--kubeconfig <file>` | as for [plan](#plan) |');
});

/** Each list of options in the help of each command. */
const LISTS = runnableBelow(program(() => {})).flatMap((command) =>
  helpOf(command)
    .split('\n\n')
    .map((text) => ({
      command: pathOf(command),
      heading: text.split('\n')[0],
      options: [...text.matchAll(/^ {2}(?:-\w, )?(--[\w-]+)/gm)].map(([, long]) => long),
    }))
    .filter(({ options }) => options.length),
);

test('--help has at most 13 options in one list', () => {
  expect(LISTS.filter(({ options }) => options.length > 13)).toEqual([]);
});

test('`init --help` lists its own options before those of all commands, and those of `apply` last', () => {
  expect(LISTS.filter(({ command }) => command === 'bootstrap init')).toMatchObject([
    { heading: 'Options:', options: expect.arrayContaining(['--name', '--apply']) },
    { heading: 'Machines:', options: expect.arrayContaining(['--node', '--ssh-user']) },
    { heading: 'Network:', options: expect.arrayContaining(['--endpoint']) },
    { heading: 'Existing cluster or CAs:', options: expect.arrayContaining(['--pki']) },
    { heading: 'Cluster file and output:', options: expect.arrayContaining(['--dir', '--set']) },
    { heading: 'Global Options:' },
    { heading: expect.stringMatching(/^Rollout/) },
  ]);
});

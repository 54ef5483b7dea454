import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Command, Option } from 'commander';
import { describe, expect, test, vi } from 'vitest';
import { pathOf } from '../../src/cli/command-parts.ts';
import { IGNORED_OPTIONS, ignoredOptions } from '../../src/cli/ignored-options.ts';
import { program } from '../../src/cli/program.ts';
import { bootstrap, emptyDir, HA_OPTIONS } from '../support/cli.ts';
import { runnableBelow } from '../support/command-reference.ts';
import { printed } from '../support/printed.ts';

const nameOf = (command: Command) => pathOf(command).replace('bootstrap ', '');
const ROOT_COMMAND = program(() => {});
const COMMANDS = runnableBelow(ROOT_COMMAND).filter((command) => command.name() !== 'help');

/** Parses a command line, and stops before the command runs, because its directory is a pattern without matches. */
async function parse(name: string, options: readonly string[]) {
  const words = name.split(' ');
  const root = program(() => {}, words[0]);
  const command = runnableBelow(root).find((each) => nameOf(each) === name) ?? root;
  command.setOptionValueWithSource('dir', 'missing*', 'default');
  const args = command.registeredArguments
    .filter(({ required }) => required)
    .map((each) => each.argChoices?.[0] ?? 'x');
  const mandatory = command.options.filter(({ mandatory, long = '' }) => mandatory && !options.includes(long));

  let stderr = '';
  const spy = vi.spyOn(process.stderr, 'write').mockImplementation((chunk) => {
    stderr += chunk;
    return true;
  });
  const line = [...words, ...args, ...mandatory.map(({ long }) => `${long}=x`), ...options];
  await expect(root.parseAsync(line, { from: 'user' }).finally(() => spy.mockRestore())).rejects.toThrow('missing*');
  return { stderr, values: command.optsWithGlobals() };
}

describe('a repeated option', () => {
  const takesValue = ({ required, optional }: Option) => required || optional;

  test.each(COMMANDS.map((command) => [nameOf(command), command] as const))(
    'of `%s` keeps both values, or the command says that it uses the last one',
    async (name, command) => {
      for (const option of [...command.options, ...ROOT_COMMAND.options].filter(takesValue)) {
        if (option.long === '--dir') continue;
        const { long = '', argChoices: [first, last] = ['a-missing*', 'b-missing*'] } = option;
        const { stderr, values } = await parse(name, [long, `${first}`, long, `${last}`]);

        const value = values[option.attributeName()];
        const warning = `warning: ${long} is given more than once; only the last value is used\n`;
        if (Array.isArray(value)) expect([long, value.slice(-2), stderr]).toEqual([long, [first, last], '']);
        else expect([value, stderr]).toEqual([last, warning]);
      }
    },
  );

  test.each([
    ['apply', '--timeout 5m --timeout 5m --yes --yes', ''],
    ['render', '--set spec.a=secret --set spec.a=2', '--set spec.a'],
    ['render', '--set spec.a.b=secret --set spec.a={c:2}', '--set spec.a.b'],
    ['render', '--set spec.a={c:2} --set spec.a.b=1 --set spec.ab=1', ''],
    ['render', '--set spec.a["x=1"]=1 --set spec.a["x=2"]=1', ''],
    ['render', '--set spec.a.append=[1] --set spec.a.append=[2]', ''],
    ['recover', '--address cp1=10.0.0.1 --address cp1=10.0.0.2 --address cp2=10.0.0.3', '--address cp1'],
  ])('in `%s %s` causes a warning about "%s", without its value', async (name, options, lost) => {
    const { stderr } = await parse(name, options.split(' '));
    expect(stderr).toBe(lost && `warning: ${lost} is given more than once; only the last value is used\n`);
  });
});

describe('an option without effect', () => {
  test('is one that a command of its rule has', () => {
    for (const { commands, ignored, with: given = [], without = [] } of IGNORED_OPTIONS) {
      const matching = COMMANDS.filter((command) => commands.test(nameOf(command)));
      const flags = matching.flatMap(({ options }) => options.map(({ long }) => long));
      expect(flags).toEqual(expect.arrayContaining([ignored, given, without].flat()));
    }
  });

  test.each([
    [
      'certs renew',
      '--gate=./check --yes',
      '--gate had no effect without --apply; run `bootstrap apply --gate ./check`',
    ],
    ['certs renew', '--gate=./check --apply', undefined],
    ['pods add', '--no-apply --retry', '--retry had no effect with --no-apply; run `bootstrap apply --retry`'],
    ['upgrade', '--force', '--force had no effect without --to; run `bootstrap upgrade --to VERSION --force`'],
    ['upgrade', '--force --undo', undefined],
    ['apply', '--allow-older', '--allow-older had no effect without --frozen'],
    ['apply', '--dry-run --timeout=1m', undefined],
    [
      'certs rotate-ca',
      '--from-nodes --rollback --apply',
      '--rollback and --apply had no effect with --from-nodes; run `bootstrap certs rotate-ca --rollback --apply`',
    ],
    [
      'encryption rotate',
      '--rollback --timeout=1m',
      '--timeout had no effect without --apply; run `bootstrap encryption rotate --apply --rollback --timeout 1m`',
    ],
  ])('in `%s %s` is reported as: %s', (name, options, expected) => {
    const given = options.split(' ').map((word) => word.split('='));
    const parsed = given.map(([flag = '', value]) => ({ flag, value, isList: false }));
    expect(printed(ignoredOptions(name, [], parsed))).toEqual(expected ? [expected] : []);
  });
});

describe('in a cluster directory', () => {
  const lastLine = (text: string) => text.trimEnd().split('\n').at(-1);

  function created(): string {
    const dir = emptyDir();
    const ran = bootstrap(dir, 'init', ...HA_OPTIONS, '--set', 'spec.scheduler.extraArgs.v=2');
    expect([ran.status, ran.stderr]).toEqual([0, '']);
    return dir;
  }

  test('user-data contains every file of --merge, in their order', () => {
    const dir = created();
    writeFileSync(join(dir, 'login.yaml'), '#cloud-config\nssh_authorized_keys: [the-key]\n');
    writeFileSync(join(dir, 'a,b.sh'), '#!/bin/sh\nmkfs.ext4 /dev/sdb\n');
    const ran = bootstrap(
      dir,
      ...'user-data -q -n cp1 --merge login.yaml --merge a,b.sh --readable --out -'.split(' '),
    );
    expect([ran.status, ran.stderr]).toEqual([0, '']);
    expect(ran.stdout).toMatch(/the-key.*mkfs\.ext4/s);
  });

  test('the last line names an option that had no effect, even with --quiet', () => {
    const ran = bootstrap(created(), 'init', '-q', '--timeout', '1m');
    const warning = /^warning: --timeout had no effect without --apply; run `.* apply --timeout 1m`$/;
    expect([ran.status, lastLine(ran.stderr)]).toEqual([0, expect.stringMatching(warning)]);
  });

  test('the last line says if --set or --profile has changed files that the next command changes back', () => {
    const dir = created();
    const render = (...args: readonly string[]) => bootstrap(dir, 'render', ...args).stderr;
    expect(render('--set', 'spec.scheduler.extraArgs.v=4', '--dry-run')).toBe('');
    expect(lastLine(render('--set', 'spec.scheduler.extraArgs.v=4'))).toContain('--set applies to this run only');
    expect(render('--profile', 'ha')).toBe('');
    expect(lastLine(render('--profile', 'ha,small'))).toContain('add `profiles: [ha, small]` to spec in cluster.yaml');
  });

  test('a second --dir is rejected, unless the command takes several', () => {
    const dirs = ['--dir', created(), '--dir', created()];
    expect(bootstrap(emptyDir(), 'certs', 'renew', ...dirs).status).toBe(64);
    expect(bootstrap(emptyDir(), 'certs', 'check', ...dirs).status).toBe(0);
  });

  test('--rollback alone says that it rolled nothing back, and gives the command that does', () => {
    const dir = created();
    expect(bootstrap(dir, 'certs', 'rotate-ca', 'etcd').status).toBe(0);
    const journal = readFileSync(join(dir, 'pki/rotation.json'), 'utf8');

    const ran = bootstrap(dir, 'certs', 'rotate-ca', 'etcd', '--rollback');
    const advice = /run `.* rotate-ca etcd --rollback --apply`$/;
    expect([ran.status, lastLine(ran.stderr)]).toEqual([64, expect.stringMatching(advice)]);
    expect(readFileSync(join(dir, 'pki/rotation.json'), 'utf8')).toBe(journal);
  });
});

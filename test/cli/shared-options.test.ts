import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Command } from 'commander';
import { expect, expectTypeOf, test } from 'vitest';
import { pathOf } from '../../src/cli/command-parts.ts';
import type { Parsed } from '../../src/cli/option-table.ts';
import { program } from '../../src/cli/program.ts';
import type { FILE_CHANGE, NODES } from '../../src/cli/shared-options.ts';
import { bootstrap, bootstrapWith, emptyDir } from '../support/cli.ts';

const all = (command: Command): readonly Command[] => [command, ...command.commands.flatMap(all)];

const having = (option: string) =>
  all(program(() => {}))
    .filter(({ options }) => options.some(({ long }) => long === option))
    .map((command) => pathOf(command).replace('bootstrap ', ''));

test('the types of options are derived from their flags', () => {
  type Options = Parsed<typeof FILE_CHANGE & typeof NODES>;
  expectTypeOf<Required<Options>['apply' | 'dryRun' | 'yes']>().toEqualTypeOf<boolean | undefined>();
  expectTypeOf<Options['waitForSsh']>().toEqualTypeOf<string | undefined>();
  expectTypeOf<Options['node']>().toEqualTypeOf<readonly string[] | undefined>();
});

test('every command that applies a changed cluster file has the options of apply', () => {
  for (const option of [
    '--retry',
    '--dry-run',
    '--yes',
    '--force',
    '--bundle',
    '--wait-for-ssh',
    '--accept-new-host-keys',
  ])
    expect(having(option)).toEqual(expect.arrayContaining(['apply', 'recover', ...having('--no-apply')]));
  expect(having('--yes')).toEqual(expect.arrayContaining(having('--wait-for-ssh')));
});

test('options for new machines are rejected if no machine is used', () => {
  for (const line of ['nodes add w1=10.0.0.21 --no-apply', 'upgrade --to 1.37 --no-apply', 'certs renew']) {
    const { status, stderr } = bootstrap(emptyDir(), ...line.split(' '), '--accept-new-host-keys');
    expect([status, stderr]).toEqual([64, expect.stringMatching(/--accept-new-host-keys .* --(no-)?apply/)]);
  }
});

/** Arguments, and the host whose key must be recorded if it is not cp1. */
const LINES: Readonly<Record<string, readonly [args: string, host?: string]>> = {
  init: ['--apply'],
  upgrade: ['--to 1.37'],
  'nodes add': ['w2=10.0.0.22 --role worker', '10.0.0.22'],
  'nodes replace': ['w1 --address 10.0.0.23', '10.0.0.23'],
  'nodes remove': ['w1'],
  'nodes drain': ['w1', '10.0.0.21'],
  'nodes uncordon': ['w1'],
  'nodes reboot': ['w1'],
  'nodes update': ['--all'],
  'certs renew': ['--apply'],
  'certs rotate-ca': ['etcd'],
  'etcd restore': ['old.db'],
  reset: ['--node w1', '10.0.0.21'],
  'pods add': ['pod.yaml --name other'],
  'pods remove': ['web'],
  'pods stop': ['web'],
  'pods start': ['web'],
};

/** A stand-in that cannot record the key of one host, which ends the command before it connects to anything. */
const SSH = `#!/bin/sh
case "$*" in *accept-new*"$HOST"*) echo "Failed to add the host to the list of known hosts ($HOST)." >&2 ;; esac
exit 255
`;

test('every command with --accept-new-host-keys first lets ssh record the keys, also of a node that it adds', () => {
  const dir = emptyDir();
  writeFileSync(join(dir, 'ssh'), SSH, { mode: 0o755 });
  writeFileSync(
    join(dir, 'pod.yaml'),
    'apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec: {containers: [{name: web, image: nginx}]}\n',
  );
  expect(bootstrap(dir, 'init', '--node', 'cp1=10.0.0.11', '--worker', 'w1=10.0.0.21').status).toBe(0);
  expect(bootstrap(dir, 'pods', 'add', 'pod.yaml', '--no-apply').status).toBe(0);
  for (const name of having('--accept-new-host-keys')) {
    const [args = '', host = '10.0.0.11'] = LINES[name] ?? [];
    const words = `${name} ${args} --yes --accept-new-host-keys --wait-for-ssh 1s`.split(/ +/);
    const { stderr } = bootstrapWith({ PATH: `${dir}:${process.env['PATH']}`, HOST: host }, dir, ...words);
    expect.soft(stderr, name).toContain(`ssh cannot write its host key to ${host}`);
  }
});

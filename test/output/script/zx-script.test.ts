import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { emptyDir } from '../../support/cli.ts';
import { ROOT } from '../../support/manual.ts';
import { program } from '../../support/node-box.ts';

/**
 * Runs deliver.mjs with a `bootstrap` that decides on one turn for cp1, and with `record`, which runs the steps on this machine.
 * @param steps shell functions that replace steps which do nothing
 */
function deliver(args: readonly string[], { steps = '', env = {}, dir = emptyDir() } = {}) {
  for (const folder of ['bin', 'prod', 'elsewhere/prod']) mkdirSync(join(dir, folder), { recursive: true });
  const library = ['stage', 'activate', 'await_health', 'commit', 'finish']
    .map((step) => `${step}() { :; }\n`)
    .join('');
  const begun = { library, scripts: { cp1: steps }, turn: [], asked: [], result: '' };
  const last = { ...begun, turn: [{ node: 'cp1', summary: 'restarts etcd', files: [] }], result: 'Delivered.' };
  for (const [name, decision] of Object.entries({ begun, last }))
    writeFileSync(join(dir, 'prod', name), JSON.stringify(decision));
  program(join(dir, 'bin/bootstrap'), 'if grep -q begin; then cat begun; else cat last; fi');
  program(join(dir, 'bin/record'), `echo "$1" >'${dir}/target'; shift; exec "$@"`);

  const script = join(ROOT, 'templates/delivery/deliver.mjs');
  const { status, stdout, stderr } = spawnSync(join(ROOT, 'node_modules/.bin/zx'), [script, '--dir', 'prod', ...args], {
    cwd: dir,
    env: { PATH: `${dir}/bin:${process.env['PATH']}`, ...env },
    encoding: 'utf8',
  });
  const target = existsSync(join(dir, 'target')) ? readFileSync(join(dir, 'target'), 'utf8').trim() : undefined;
  return { status, stdout, stderr, target };
}

const FILES = ['--via', 'record {}', 'files', 'cp1'];

test('an exported CDPATH does not lead to a different cluster directory', () => {
  expect(deliver(FILES, { env: { CDPATH: 'elsewhere:.' } })).toMatchObject({ status: 0, stderr: '' });
});

test.for(['root@{}', '"root@{}"', "'root@{}'"])('%s in --via gets the name of the node', (word) => {
  expect(deliver(['--via', `record ${word}`, 'files', 'cp1'])).toMatchObject({ status: 0, target: 'root@cp1' });
});

function withSteps(nodes: readonly string[], commands: readonly string[]) {
  const dir = emptyDir();
  const steps = [{ action: 'restart', text: 'Restart', nodes, commands }];
  writeFileSync(join(dir, 'phase.json'), JSON.stringify({ directory: join(dir, 'prod/nodes'), steps }));
  return deliver(['--via', 'record {}', 'steps', 'phase.json'], { dir });
}

test('a name that the shell would interpret is rejected', () => {
  const stderr = 'error: "cp1 cp2" is not a valid node name\n';
  expect(withSteps(['cp1 cp2'], ['true'])).toMatchObject({ status: 1, stderr, target: undefined });
});

test('a failed step of a phase is reported with its node, and with the option that continues there', () => {
  const stderr = 'error: step 1 has failed on cp1\n  correct the cause, then continue with --from 1\n';
  expect(withSteps(['cp1'], ['false'])).toMatchObject({ status: 1, stderr });
});

test("a failure ends with the node's message, without the output of its login", () => {
  const steps = "echo Welcome; await_health() { printf 'error: etcd crashes\\n  correct it\\n'; return 124; }";
  expect(deliver(FILES, { steps })).toMatchObject({ status: 1, stderr: 'error: etcd crashes\n  correct it\n' });
});

test('a step that ends without a message counts as a lost connection', () => {
  const { stderr } = deliver(FILES, { steps: 'activate() { exit 255; }' });
  expect(stderr).toMatch(
    /^error: the update was interrupted, because the connection to cp1 has failed\n {2}deliver again/,
  );
});

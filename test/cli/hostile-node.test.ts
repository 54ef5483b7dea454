import { expect, test } from 'vitest';
import { bootstrap, bootstrapWith, emptyDir } from '../support/cli.ts';
import { programs } from '../support/transport-fixtures.ts';

/** Runs `bootstrap` where each node is reached by this instead of ssh; gives all that it says. */
function saidBy(dir: string, scripts: Readonly<Record<string, string>>, ...args: readonly string[]): string {
  const env = { PATH: `${programs(scripts)}:${process.env['PATH']}`, BOOTSTRAP_NODE_ROOT: emptyDir() };
  const { stdout, stderr } = bootstrapWith(env, dir, ...args);
  return stdout + stderr;
}

function oneNode(): string {
  const dir = emptyDir();
  // commands that fall back to the API stay on this machine
  const onLoopback = ['--set', 'spec.apiServer.extraArgs.bind-address=127.0.0.1'];
  expect(bootstrap(dir, 'init', '--profile', 'single', '--node', 'cp1=10.0.0.11', ...onLoopback).status).toBe(0);
  return dir;
}

test('output of a node cannot control the terminal', () => {
  const dir = oneNode();
  // fills the clipboard, and paints a green "ok"
  const ssh = "printf 'no \\033]52;c;ZXZpbA==\\007\\033[32mok\\033[0m\\n' >&2; exit 255";
  for (const words of [['plan'], ['status'], ['apply', '--yes'], ['certs', 'list', '--live'], ['plan', '-o', 'json']]) {
    const printed = saidBy(dir, { ssh }, ...words);
    expect(printed, words.join(' ')).toContain('cannot connect to 10.0.0.11: no');
    expect(printed, words.join(' ')).not.toMatch(/[\x00-\x08\x0b-\x1f\x7f-\x9f]/);
  }
});

test('a node with an endless response is stopped and reported', () => {
  const ssh = 'case " $* " in *" -O "*) exit 0 ;; esac\nfor line; do :; done\nexec /bin/sh -c "$line"';
  // `true` only finds out whether it can be reached
  const timeout = 'for last; do :; done\n[ "$last" != true ] || exit 0\nexec head -c 100000000 /dev/zero';
  expect(saidBy(oneNode(), { ssh, timeout }, 'plan')).toMatch(
    /cp1: terminated a command on 10\.0\.0\.11: its output exceeds \d+ MiB/,
  );
});

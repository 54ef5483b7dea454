import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { BOOTSTRAP, bootstrap, emptyDir, HA_OPTIONS } from '../support/cli.ts';
import { firstSourceLine, withFault } from '../support/injected-fault.ts';

// @module-tag slow: 10 s

function render(fault: string, ...options: readonly string[]) {
  const cwd = emptyDir();
  bootstrap(cwd, 'init', ...HA_OPTIONS);
  const env = withFault(fault);
  const ran = spawnSync(process.execPath, [BOOTSTRAP, 'render', ...options], { cwd, env, encoding: 'utf8' });
  expect(ran.status, ran.stderr).toBe(70);

  const file = /stack trace in (\S+)/.exec(ran.stderr)?.[1];
  return { ...ran, log: file ? readFileSync(join(cwd, file), 'utf8') : '' };
}

test('the log of an internal error names our source lines', () => {
  const { stderr, log } = render('throw new TypeError("injected")');
  expect(stderr).toMatch(/^internal error: TypeError: injected\n {2}This is a bug/);
  expect(log).not.toContain('main.cjs');
  expect(firstSourceLine(log)).toContain('createHash');

  expect(log.match(/at (?:async )?src\/\S+\.ts:\d+/g)?.length).toBeGreaterThan(2);
});

test.each(['--verbose', '--log-level=off'])('%s prints the stack trace', (option) => {
  expect(firstSourceLine(render('throw new Error("injected")', option).stderr)).toContain('createHash');
});

test.each([
  'throw new Error("abcdef.sesame0123456789 -----BEGIN EC PRIVATE KEY-----\\nsesame\\n-----END EC PRIVATE KEY-----")',
  'JSON.parse("sesame")',
  'Buffer.alloc("sesame")',
])('no secret is shown after %s', (fault) => {
  const { stdout, stderr, log } = render(fault, '--verbose', '-o', 'json');
  expect(stdout + stderr + log).not.toContain('sesame');
});

test('an error that nothing catches is reported in the same way', () => {
  const { stderr, log } = render('Promise.reject(new Error("injected"))');
  expect(stderr).toContain('internal error: Error: injected');
  expect(firstSourceLine(log)).toContain('createHash');
});

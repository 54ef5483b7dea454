import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { findProgram, runReplacementProgram } from '../../../src/workflows/nodes/pool/program.ts';
import { emptyDir } from '../../support/cli.ts';

function script(text: string, mode = 0o755): string {
  const file = join(emptyDir(), 'replace');
  writeFileSync(file, text, { mode });
  return file;
}

const machine = { name: 'w1', uid: '', address: '', providerID: '', bootID: '' };
const run = (text: string) =>
  runReplacementProgram(findProgram(script(`#!/bin/sh\n${text}\n`)), machine, {
    pool: 'pool1',
    seconds: 600,
    signal: new AbortController().signal,
  });

test.for<[string, () => string, string]>([
  ['is missing', () => 'no-such-program', 'not found'],
  ['is a directory', emptyDir, 'not found'],
  ['is not executable', () => script('#!/bin/sh\n', 0o644), 'is not executable'],
  ['has Windows line ends', () => script('#!/bin/sh\r\n'), 'Windows line ends'],
  ['lacks its interpreter', () => script('#!/no/such/shell\n'), '/no/such/shell was not found'],
  ['lacks the interpreter for env', () => script('#!/usr/bin/env no-such-shell\n'), 'no-such-shell was not found'],
])('a program that %s is rejected before it is needed', ([, path, message]) => {
  expect(() => findProgram(path())).toThrow(message);
});

test('a program may print any amount, and its last lines are shown', async () => {
  const failure = await run('yes line | head -n 400000; echo last; exit 2');
  expect(failure?.message).toMatch(/exited with status 2$/);
  expect(failure?.lines).toHaveLength(20);
  expect(failure?.lines.at(-1)).toBe('last');
});

test('a program may leave a process in the background', async () => {
  const failure = await run('sleep 600 & echo $!; exit 1');
  const pid = Number(failure?.lines[0]);
  onTestFinished(() => void process.kill(pid));
  expect(process.kill(pid, 0)).toBe(true);
});

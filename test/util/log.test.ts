import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, expect, test } from 'vitest';
import { log, logAction, logFile, startLog, timeline } from '../../src/util/log.ts';
import { waitFor } from '../../src/util/wait.ts';

const made: string[] = [];

function emptyDir(): string {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-log-'));
  made.push(dir);
  return join(dir, 'logs');
}

afterEach(() => {
  startLog({ dir: '/', command: 'none', level: 'off' });
  for (const dir of made.splice(0)) rmSync(dir, { recursive: true, force: true });
});

test('actions are logged with their time and result, readable only by the owner', async () => {
  const dir = emptyDir();
  const live: string[] = [];
  startLog({ dir, command: 'certs renew', level: 'debug', live: (line) => live.push(line) });
  expect(logFile()).toBeUndefined();
  log('info', 'control-plane nodes');
  await logAction(
    'cp1: node.sh facts',
    async () => 0,
    (status) => `exit ${status}`,
  );
  const broken = logAction('cp2: node.sh facts', () => Promise.reject(new Error('no route to host')), String);
  await expect(broken).rejects.toThrow('no route to host');
  const file = logFile() ?? '';
  expect(file).toMatch(/\/logs\/\d{8}T\d{6}Z-\d+-certs-renew\.log$/);
  expect([statSync(dir).mode & 0o777, statSync(file).mode & 0o777]).toEqual([0o700, 0o600]);
  const [head, ...lines] = readFileSync(file, 'utf8').trimEnd().split('\n');
  expect(head).toMatch(/^\d{4}-\d\d-\d\dT.*Z {2}bootstrap certs renew$/);
  expect(lines).toEqual(live);
  expect(lines.map((line) => line.replace(/\d+(\.\d+)?/g, 'N').trim())).toEqual([
    '+N  control-plane nodes',
    '+N  cpN: node.sh facts: exit N (N ms)',
    '+N  cpN: node.sh facts: no route to host (N ms)',
  ]);
});

test('the newest twenty files of each command are kept', () => {
  const dir = emptyDir();
  for (const command of ['apply', ...Array.from({ length: 23 }, () => 'status')]) {
    startLog({ dir, command, level: 'info' });
    log('info', 'connecting');
  }
  const files = readdirSync(dir);
  expect(files.filter((name) => name.endsWith('-apply.log'))).toHaveLength(1);
  expect(files.filter((name) => name.endsWith('-status.log')).length).toBeLessThanOrEqual(20);
});

test('a command works without a log if it cannot write one', () => {
  startLog({ dir: '/proc/logs', command: 'status', level: 'debug' });
  log('info', 'connecting');
  expect(logFile()).toBeUndefined();
});

test('output of a node in the log cannot affect the terminal', () => {
  const dir = emptyDir();
  startLog({ dir, command: 'status', level: 'info' });
  log('info', 'cp1: no \x1b]52;c;ZXZpbA==\x07\x1b[32mok\x1b[0m\nway');
  expect(readFileSync(logFile() ?? '', 'utf8')).not.toMatch(/[\x00-\x09\x0b-\x1f\x7f-\x9f]/);
});

test('the timeline shows long actions and waits in the order of their start', async () => {
  startLog({ dir: undefined, command: 'apply', level: 'off' });
  const act = (what: string, ms: number) =>
    logAction(what, () => new Promise((resolve) => setTimeout(resolve, ms)), String);
  await Promise.all([act('cp1: node.sh facts', 120), act('cp2: node.sh facts', 80)]);
  const results = ['pending', 'good'] as const;
  let attempt = 0;
  await waitFor(async () => ({ kind: results[attempt++] ?? 'good', pending: ['etcd'] }), {
    seconds: 5,
    pauseMs: 80,
    signal: new AbortController().signal,
  });
  const [head, ...lines] = timeline().split('\n');
  expect(head).toBe(' START   TOOK');
  expect(lines.map((line) => line.replace(/^[ \d.]+/, '').replace(/ +/g, ' '))).toEqual([
    expect.stringMatching(/^━+ cp1: node.sh facts$/),
    expect.stringMatching(/^━+ cp2: node.sh facts$/),
    expect.stringMatching(/^━+ waiting for etcd$/),
  ]);
});

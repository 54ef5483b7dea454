import { spawnSync } from 'node:child_process';
import { cpSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { BOOTSTRAP, bootstrap, emptyDir, filesOf } from '../../support/cli.ts';
import { offlineCluster } from '../../support/offline-cluster.ts';

// @module-tag slow: 15 s

/** Sends SIGKILL to its own process before the Nth removal or rename after the journal is gone. */
const KILLER = `const fs = require('node:fs');
let left = Number(process.env.KILL_AT);
for (const [api, names] of [[fs, ['rmSync', 'unlinkSync', 'renameSync']], [fs.promises, ['rm', 'unlink', 'rename']]])
  for (const name of names) {
    const original = api[name];
    api[name] = (...args) => {
      if (!fs.existsSync('pki/rotation.json') && left-- === 0) process.kill(process.pid, 'SIGKILL');
      return original(...args);
    };
  }
require('node:module').syncBuiltinESMExports();`;

const NODES = [{ name: 'cp1', addresses: ['192.0.2.11'], ssh: { host: '127.0.0.1', port: 1 } }];
const CAS = ['certs', 'rotate-ca', 'all', '--next-phase', '--yes'];
const TOKENS = ['certs', 'rotate-sa-key', '--next-phase', '--yes', '--tokens-last', '0s'];
const ROLLBACK = [...CAS, '--rollback'];

/** Copies of a directory in which the last run of a rotation was killed, each at a later moment. */
async function* killedCopies(earlier: readonly (readonly string[])[], last: readonly string[]) {
  const { dir: source, run } = await offlineCluster({ nodes: NODES });
  run(0, 'init');
  for (const command of earlier) run(0, ...command);
  const killer = join(emptyDir(), 'killer.cjs');
  writeFileSync(killer, KILLER);

  for (let moment = 0; ; moment++) {
    const dir = emptyDir();
    cpSync(source, dir, { recursive: true });
    const env = { ...process.env, KILL_AT: `${moment}` };
    const { signal } = spawnSync(process.execPath, ['--require', killer, BOOTSTRAP, ...last], { cwd: dir, env });
    if (signal === null) return expect(moment).toBeGreaterThan(1);
    yield dir;
  }
}

const outcomeOf = (dir: string, command: readonly string[]): string => {
  const { status, stdout, stderr } = bootstrap(dir, ...command, '-o', 'json');
  expect(status, stderr).toBe(0);
  return JSON.parse(stdout).outcome;
};

test.for([
  ['a rotation of the CAs', [CAS, CAS, CAS], CAS, 'done'],
  ['a rotation of the service-account key', [TOKENS, TOKENS, TOKENS], TOKENS, 'done'],
  ['a rollback', [CAS, ROLLBACK], ROLLBACK, 'taken-back'],
] as const)('the command that was killed at the end of %s reports that end', async ([, earlier, last, outcome]) => {
  for await (const dir of killedCopies(earlier, last)) {
    expect(outcomeOf(dir, last)).toBe(outcome);
    expect(filesOf(join(dir, 'pki')).filter((path) => path.startsWith('rotation'))).toEqual([]);
  }
});

test('--apply reports that end too, once; a rotation of something else, or days later, is a new one', async () => {
  for await (const dir of killedCopies([CAS, CAS, CAS], CAS)) {
    const other = emptyDir();
    cpSync(dir, other, { recursive: true });
    expect(outcomeOf(other, TOKENS)).toBe('deliver');

    const later = emptyDir();
    cpSync(dir, later, { recursive: true });
    const record = join(later, 'pki/rotation-finished.json');
    writeFileSync(record, readFileSync(record, 'utf8').replace(/"ended": "\d+/, '"ended": "2020'));
    expect(outcomeOf(later, CAS)).toBe('deliver');

    expect(outcomeOf(dir, ['certs', 'rotate-ca', 'all', '--apply', '--yes'])).toBe('done');
    expect(existsSync(join(dir, 'pki/rotation.json'))).toBe(false);
    expect(outcomeOf(dir, CAS)).toBe('deliver');
    break;
  }
});

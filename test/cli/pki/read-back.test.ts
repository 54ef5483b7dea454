import { spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { BOOTSTRAP, bootstrapWith, clusterDir, emptyDir } from '../../support/cli.ts';
import { unprotectedFile } from '../../support/spec.ts';

// @module-tag slow: 8 s

const env = { BOOTSTRAP_AGE_IDENTITY: (await newIdentity()).secret.reveal() };
const { recipient } = await newIdentity();

/** Stands in for a faulty disk: when any file is flushed, the end of the temporary file for TARGET is lost. */
const FAULTY_DISK = `
const fs = require('node:fs');
const { basename, dirname, join } = require('node:path');
const folder = dirname(process.env.TARGET);
const damage = () => {
  for (const name of fs.readdirSync(folder))
    if (name.startsWith('.' + basename(process.env.TARGET) + '.tmp-')) fs.truncateSync(join(folder, name), 40);
};
const { fsync } = fs;
fs.fsync = (...all) => (damage(), fsync(...all));
const { open } = fs.promises;
fs.promises.open = async (...all) => Object.assign(await open(...all), { sync: async () => damage() });
`;

test.each([
  ['rekey', 'snapshots/one.db.age'],
  ['rekey', 'pki/ca.key.age'],
  ['rekey', 'addons/secret.yaml.age'],
  ['decrypt', 'pki/ca.key'],
])('`pki %s` keeps the only copy if %s is not written correctly', (verb, target) => {
  const dir = clusterDir(unprotectedFile('nodes: [{name: cp1, addresses: [10.0.0.11]}]'));
  for (const folder of ['snapshots', 'addons']) mkdirSync(join(dir, folder));
  writeFileSync(join(dir, 'snapshots/one.db'), randomBytes(100_000));
  writeFileSync(join(dir, 'addons/secret.yaml'), '{apiVersion: v1, kind: Namespace, metadata: {name: a}}');
  for (const command of ['pki encrypt', 'init', 'pki encrypt addons/secret.yaml'])
    expect(bootstrapWith(env, dir, ...command.split(' ')).status).toBe(0);
  const onlyCopy = join(dir, target.replace(/(\.age)?$/, '.age'));
  const before = readFileSync(onlyCopy);

  const disk = join(emptyDir(), 'disk.cjs');
  writeFileSync(disk, FAULTY_DISK);
  const words = verb === 'rekey' ? ['pki', verb, '--recipient', recipient] : ['pki', verb];
  const { status, stderr } = spawnSync(process.execPath, ['--require', disk, BOOTSTRAP, ...words], {
    cwd: dir,
    encoding: 'utf8',
    env: { ...process.env, ...env, TARGET: join(dir, target) },
  });
  expect([status, stderr]).toEqual([1, expect.stringContaining(`${target}: was not written correctly`)]);
  expect(readFileSync(onlyCopy).equals(before)).toBe(true);
  expect(bootstrapWith(env, dir, ...words).status).toBe(0);
});

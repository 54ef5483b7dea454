import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { bootstrapWith, clusterDir } from '../../support/cli.ts';
import { unprotectedFile } from '../../support/spec.ts';

const env = { BOOTSTRAP_AGE_IDENTITY: (await newIdentity()).secret.reveal() };
const ONE = 'nodes: [{name: cp1, addresses: [10.0.0.11]}]';
const SECRETBOX = `${ONE}\nencryption: {provider: secretbox}`;
const KEPT = 'must not be lost';

/** A directory whose cluster file was edited after `init`. Returns a function that runs a command there. */
function edited(spec: string, { encrypted = true } = {}) {
  const dir = clusterDir(unprotectedFile(ONE));
  const run = (command: string) => {
    const ran = bootstrapWith(env, dir, ...command.split(' '));
    expect(ran.status, ran.stderr).toBe(0);
    return ran;
  };
  if (encrypted) run('pki encrypt');
  expect(run('init -q').stderr).toBe('');
  writeFileSync(join(dir, 'cluster.yaml'), unprotectedFile(spec));
  return run;
}

test.each(['render', 'init', 'user-data --out -', 'user-data --out - --set spec.apiServer.extraArgs.v=4'])(
  '`%s` says once that a new encryption key must be committed, also with -q and in JSON',
  (command) => {
    const run = edited(SECRETBOX);
    const { stdout, stderr } = run(`${command} -q -o json`);
    const warning = /must not be lost: pki\/encryption\/\w+\.key\.age; commit pki\//g;
    expect(stderr.match(warning)).toHaveLength(1);
    expect(JSON.parse(stdout).warnings.join().match(warning)).toHaveLength(1);
    expect(run(command).stderr).not.toContain(KEPT);
  },
);

test('an unencrypted token must be backed up, but a dry run creates none', () => {
  const run = edited(`${ONE}\nserve: {endpoint: "pods.example.com:8443"}`, { encrypted: false });
  expect(run('render --dry-run').stderr).not.toContain(KEPT);
  expect(run('render -q').stderr).toContain(`${KEPT}: pki/nodes/cp1/static-pod-url.token; back up pki/`);
});

test('the keys of a new node must be committed, but renewed ones are not reported', () => {
  const run = edited('nodes: [{name: cp1, addresses: [10.0.0.11]}, {name: w1, role: worker, addresses: [10.0.0.21]}]');
  expect(run('render -q').stderr).toMatch(/must not be lost: pki\/nodes\/w1; commit/);
  expect(run('certs renew').stderr).not.toContain(KEPT);
});

import { execFileSync, spawnSync } from 'node:child_process';
import { readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { describe, expect, test } from 'vitest';
import { parseAllDocuments, stringify } from 'yaml';
import { BOOTSTRAP, emptyDir } from '../support/cli.ts';
import { leftOut, needTool } from '../support/tools.ts';

// @module-tag slow: 5 s

const JOBS = fileURLToPath(new URL('../../docs/deploy/jobs', import.meta.url));
const MODULE = fileURLToPath(new URL('../../docs/deploy/terraform', import.meta.url));

/** Whether kubectl contains a Kustomize that knows `labels`. */
function hasLabels(): boolean {
  const { clientVersion } = JSON.parse(
    execFileSync('kubectl', ['version', '--client', '-o', 'json'], { encoding: 'utf8' }),
  );
  const isNew = Number.parseInt(clientVersion.minor, 10) >= 22;
  if (!isNew) leftOut('install kubectl 1.22 or later to test the Jobs in docs/deploy');
  return isNew;
}

describe.runIf(needTool('kubectl') && hasLabels())('the Jobs in docs/deploy', () => {
  const kubectl = (args: readonly string[], input?: string) =>
    execFileSync('kubectl', args, {
      encoding: 'utf8',
      input,
      env: { PATH: process.env['PATH'], HOME: '/nonexistent' },
    });
  const read = (kind: string) =>
    parseAllDocuments(kubectl(['kustomize', JOBS]))
      .map((document) => document.toJS())
      .filter((each) => each.kind === kind);

  test('run the same Pod for a commit and for the weekly renewal', () => {
    const [[job], [renewal]] = [read('Job'), read('CronJob')];
    expect(renewal.spec.jobTemplate.spec).toEqual(job.spec);
    expect(job.spec.template.metadata.annotations.revision).toBe('main');
    expect(job.spec.template.spec.containers[0].image).toBe('registry.example.com/bootstrap-kubernetes:0.10.0');
  });

  test('contain only fields and types of a Job', () => {
    for (const job of read('Job')) {
      // decoding with types drops unknown fields
      const typed = kubectl(['annotate', '--local', '-f', '-', 'round=trip', '-o', 'json'], stringify(job));
      const { status, ...rest } = JSON.parse(typed);
      delete rest.metadata.annotations.round;
      delete rest.metadata.creationTimestamp;
      delete rest.spec.template.metadata.creationTimestamp;
      expect(rest).toEqual(job);
    }
  });
});

const terraform = ['tofu', 'terraform'].find((program) => spawnSync(program, ['version']).status === 0);
if (!terraform) leftOut('install OpenTofu to test the module in docs/deploy');

test.runIf(terraform)(
  'the Terraform module creates a cluster directory, has no keys in its state, and never uses old addresses',
  () => {
    const dir = emptyDir();
    symlinkSync(BOOTSTRAP, join(dir, 'bootstrap'));
    const cluster = {
      source: MODULE,
      dir: 'prod',
      name: 'prod',
      endpoint: 'api.example.com',
      control_plane: { cp1: '10.0.0.11', cp2: '10.0.0.12', cp3: '10.0.0.13' },
      workers: { node01: '10.0.0.21' },
      options: ['--profile=ha', '--set=spec.ssh.user=ubuntu'],
      apply: false,
      accept_new_host_keys: true,
    };
    writeFileSync(join(dir, 'main.tf.json'), JSON.stringify({ module: { cluster } }));
    const env = { ...process.env, PATH: `${dir}:${process.env['PATH']}`, CHECKPOINT_DISABLE: '1' };
    const run = (...args: readonly string[]) => execFileSync(terraform ?? '', args, { cwd: dir, env, stdio: 'pipe' });
    run('init');
    run('apply', '-auto-approve');
    expect(readFileSync(join(dir, 'prod/cluster.yaml'), 'utf8')).toMatch(
      /name: cp3\n.*10\.0\.0\.13.*name: node01\n *role: worker/s,
    );
    const state = readFileSync(join(dir, 'terraform.tfstate'), 'utf8');
    expect(state).toContain('prod/admin.conf');
    expect(state).not.toMatch(/PRIVATE KEY|LS0tLS1CRUdJTiB/);
    run('destroy', '-auto-approve');
    writeFileSync(join(dir, 'main.tf.json'), JSON.stringify({ module: { cluster: { ...cluster, workers: {} } } }));
    expect(() => run('apply', '-auto-approve')).toThrow(/has the addresses\s.*10\.0\.0\.21, not/s);
  },
);

test.runIf(terraform)('the Terraform module escapes % in its cron line, and removes only that line', () => {
  const dir = emptyDir();
  const programs = {
    // there are no machines
    bootstrap: `[ "$1" = apply ] || exec '${process.execPath}' '${BOOTSTRAP}' "$@"`,
    crontab: `cd '${dir}'; if [ "$1" = -l ]; then cat table; else cat >new && mv new table; fi`,
  };
  for (const [name, text] of Object.entries(programs))
    writeFileSync(join(dir, name), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
  writeFileSync(join(dir, 'table'), '# mine\n');
  const cluster = { source: MODULE, dir: '100%', name: 'prod', endpoint: 'api.example.com' };
  const machines = { control_plane: { cp1: '10.0.0.11' }, options: [], accept_new_host_keys: false };
  writeFileSync(join(dir, 'main.tf.json'), JSON.stringify({ module: { cluster: { ...cluster, ...machines } } }));
  const env = { ...process.env, PATH: `${dir}:${process.env['PATH']}`, CHECKPOINT_DISABLE: '1' };
  const tableAfter = (...args: readonly string[]) => {
    execFileSync(terraform ?? '', args, { cwd: dir, env, stdio: 'pipe' });
    return readFileSync(join(dir, 'table'), 'utf8');
  };
  tableAfter('init');
  expect(tableAfter('apply', '-auto-approve')).toMatch(/^# mine\n[^%]*\\%[^%]* # bootstrap [^%]*100\\%;\n$/);
  expect(tableAfter('destroy', '-auto-approve')).toBe('# mine\n');
});

import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { BOOTSTRAP, emptyDir } from '../support/cli.ts';
import { CLONE, copyExample, guide, SECRET } from '../support/terraform-example.ts';
import { needTool } from '../support/tools.ts';

// @module-tag slow: 45 s

const hasTools = (['tofu', 'terraform-provider-external', 'age', 'faketime'] as const).every(needTool);

test.runIf(hasTools)(
  'for a year, the Terraform example destroys no machine, prints no key, and fails before installed certificates expire',
  { timeout: 10 * 60_000 },
  () => {
    const home = emptyDir();
    const enter = copyExample(home, {
      machine: `echo "$*" >>${home}/machines; [ "$1" = delete ] || cat >${home}/$2`,
      // there are no machines, so no API for `apply --objects` and for the token of workers
      bootstrap: `[ "$1" = apply ] || exec faketime -f "+$DAY"d ${process.execPath} ${BOOTSTRAP} "$@"`,
    });
    const onDay = (day: number, commands: string) => {
      const env = { ...process.env, DAY: `${day}`, TF_VAR_workers: '[]', FAKETIME_DONT_FAKE_MONOTONIC: '1' };
      const { status, stdout } = spawnSync('sh', ['-ec', `exec 2>&1\n${enter}\n${commands}`], {
        env,
        encoding: 'utf8',
      });
      expect(stdout).not.toMatch(SECRET);
      return { status, output: stdout.replace(/\s+/g, ' ') };
    };
    const machines = () => readFileSync(join(home, 'machines'), 'utf8').trim().split('\n');
    const userData = () => readFileSync(join(home, 'cp2'), 'utf8');

    const created = onDay(0, guide('Create the cluster'));
    expect(created.status, created.output).toBe(0);
    expect(machines().sort()).toEqual(['create cp1 10.0.0.11', 'create cp2 10.0.0.12', 'create cp3 10.0.0.13']);
    const first = userData();
    expect(first).toMatch(/^#cloud-config\n/);

    const unchanged = onDay(30, `${CLONE}\nterraform plan -detailed-exitcode\ngit diff --exit-code`);
    expect(unchanged.status, unchanged.output).toBe(0);
    expect(unchanged.output).not.toContain('Warning');

    // the first run renews the certificates in the directory, and the clone gets only the renewed ones
    for (const [day, commands] of [
      [340, 'terraform apply'],
      [370, `${CLONE}\nterraform apply`],
    ] as const) {
      const { status, output } = onDay(day, commands);
      expect(output).toMatch(/Error: .*The installed certificates expire on cp1 .*cp2 .*cp3 /);
      expect(output).not.toMatch(/destroyed|be replaced/);
      expect(status).toBe(1);
    }

    const [, replace = ''] = guide('Replace a lost machine').split('\n');
    const replaced = onDay(340, replace);
    expect(replaced.status, replaced.output).toBe(0);
    expect(replaced.output).toMatch(/Warning: .*expire/);
    expect(machines().slice(3)).toEqual(['delete cp2', 'create cp2 10.0.0.12']);
    expect(userData()).not.toBe(first);
  },
);

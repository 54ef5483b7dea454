import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { BOOTSTRAP, emptyDir } from '../support/cli.ts';
import { ROOT } from '../support/manual.ts';
import { CLONE, copyExample, guide, SECRET } from '../support/terraform-example.ts';
import { needTool } from '../support/tools.ts';

// @module-tag slow: 75 s

const hasTools = (['tofu', 'terraform-provider-external', 'age', 'faketime', 'unshare'] as const).every(needTool);

/** Runs shell code without a network, because each plan looks for the API at the addresses of the guide. */
const ISOLATED = ['--map-root-user', '--net', 'sh', '-ec'];

test.runIf(hasTools)(
  'for a year, the Terraform example destroys no machine, prints no key, and fails before installed certificates expire',
  { timeout: 10 * 60_000 },
  () => {
    const home = emptyDir();
    const enter = copyExample(home, {
      machine: `echo "$*" >>${home}/machines; [ "$1" = delete ] || cat >${home}/$2`,
      // there are no machines, so no API for `apply --objects` and for the token of workers
      bootstrap: `[ "$1" != init ] || set -- "$@" --set spec.pki.extendOnNodes=false
[ "$1" = apply ] || exec faketime -f "+$DAY"d ${process.execPath} ${BOOTSTRAP} "$@"`,
    });
    const onDay = (day: number, commands: string) => {
      const env = { ...process.env, DAY: `${day}`, TF_VAR_workers: '[]', FAKETIME_DONT_FAKE_MONOTONIC: '1' };
      const { status, stdout } = spawnSync('unshare', [...ISOLATED, `exec 2>&1\n${enter}\n${commands}`], {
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

    // a plan renews nothing, so it fails in every copy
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

test.runIf(hasTools)(
  'the Terraform example rejects a split in a fresh checkout, applies objects, and changes nothing in a plan',
  { timeout: 10 * 60_000 },
  () => {
    const home = emptyDir();
    const enter = copyExample(home, {
      machine: `echo "$1 $2" >>${home}/log; [ "$1" = delete ] || cat >/dev/null`,
      // stands in for the commands that need an API
      bootstrap: `pool() { echo '{"needsRun": '$1', "warnings": [], "nodes": [{"base64": "eA=="}]}'; }
case "$*" in
  apply*) echo objects >>${home}/log ;;
  *--workers*--dry-run*) [ -e ${home}/token ] && pool false || pool true ;;
  *--workers*) echo token | tee ${home}/token >>${home}/log; pool false ;;
  *) exec ${process.execPath} ${BOOTSTRAP} "$@" ;;
esac`,
    });
    /** @returns also what the commands have done to the machines and the API */
    const run = (expected: number, commands: string) => {
      const script = `exec 2>&1\n: >${home}/log\n${enter}\n${commands}`;
      const { status, stdout } = spawnSync('unshare', [...ISOLATED, script], { encoding: 'utf8' });
      expect(stdout).not.toMatch(SECRET);
      expect(status, stdout).toBe(expected);
      return {
        output: stdout.replace(/\s+/g, ' '),
        done: readFileSync(join(home, 'log'), 'utf8').split('\n').slice(0, -1),
      };
    };
    const init =
      'bootstrap init -q --dir cluster --profile single --endpoint 10.0.0.10 --install-packages --node cp1=10.0.0.11';

    const created = run(0, `echo 'workers = ["w1"]' >w.auto.tfvars\n${init}\nterraform init\nterraform apply`);
    expect(created.done).toEqual(['create cp1', 'objects', 'token', 'create w1']);

    const policy = `sed -i 's/plugin: flannel.*/&\\n    networkPolicy: false/' cluster/cluster.yaml`;
    expect(run(0, `${policy}\nterraform apply`).done).toEqual(['objects']);
    expect(run(0, `rm ${home}/token\n./replace-worker.sh w1`).done.sort()).toEqual(['create w1', 'delete w1', 'token']);
    expect(run(1, './replace-worker.sh cp1').output).toContain('cp1 is not a worker');
    const cp1 = `'module.control_plane["cp1"].terraform_data.machine'`;
    const tainted = run(0, `terraform taint ${cp1}\n./replace-worker.sh w1 && exit 1\nterraform untaint ${cp1}`);
    expect(tainted).toEqual({ output: expect.stringContaining('has pending changes'), done: [] });

    const files = 'find cluster -type f | sort | xargs cksum';
    const unchanged = `rm -r cluster/nodes\n${files} >../files\nterraform plan -detailed-exitcode\n${files} | cmp - ../files`;
    expect(run(0, unchanged).done).toEqual([]);

    const grow = `sed -i 's/profiles: .*/profiles: [ha]/' cluster/cluster.yaml
printf '    - {name: cp%s, addresses: [10.0.0.1%s]}\\n' 2 2 3 3 >>cluster/cluster.yaml`;
    const grown = run(1, `${grow}\nterraform plan -target module.control_plane`);
    expect(grown).toEqual({ output: expect.stringMatching(/Error: .*a second, empty cluster/), done: [] });
    expect(run(0, 'terraform plan -replace terraform_data.first_settings').output).toContain('["cp3"]');
    expect(run(0, 'terraform destroy -auto-approve').done).toEqual(['delete w1', 'delete cp1']);
  },
);

test.runIf(needTool('tofu'))('the Terraform example and its machines for providers are formatted', () => {
  const checked = spawnSync('tofu', ['fmt', '-check', '-recursive', join(ROOT, 'docs/deploy/terraform/user-data')]);
  expect(checked.status, String(checked.stdout)).toBe(0);
});
